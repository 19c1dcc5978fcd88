//! Measures the disk alone: the latency that writes would have in a store that does nothing but write their bytes.
//!
//! One thread appends the bytes that are due to a log and syncs it. Another appends the same bytes to a second file ten
//! times a second, with the two syncs of a commit. Nothing is read, compacted or zeroed.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{FallocateFlags, fallocate};
use support::failure::{Failure, Outcome};

use super::writes::TICK;
use crate::histogram::Histogram;

const COMMIT_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the latencies from each tick to the end of the sync that covers its bytes.
pub fn measure(folder: &Path, bytes_per_sec: f64, length: Duration) -> Outcome<Histogram> {
    let (log, database) = (tempfile::tempfile_in(folder)?, tempfile::tempfile_in(folder)?);
    fallocate(&log, FallocateFlags::empty(), 0, (bytes_per_sec * length.as_secs_f64()) as u64 + 1)?;
    let commit = |file: &File| {
        file.sync_data()?;
        file.write_all_at(&[1; 4096], 0)?;
        file.sync_data()
    };
    thread::scope(|scope| {
        let commits = scope.spawn(|| append(&database, bytes_per_sec, COMMIT_INTERVAL, length, commit));
        let latencies = append(&log, bytes_per_sec, TICK, length, File::sync_data);
        commits.join().map_err(|_| Failure("the thread of the commits panicked".to_owned()))??;
        latencies
    })
}

fn append(
    file: &File,
    bytes_per_sec: f64,
    interval: Duration,
    length: Duration,
    sync: impl Fn(&File) -> std::io::Result<()>,
) -> Outcome<Histogram> {
    let bytes = vec![b'v'; (bytes_per_sec * interval.as_secs_f64()) as usize];
    let (started, mut latencies, mut next) = (Instant::now(), Histogram::default(), 0);
    while interval * next < length {
        thread::sleep((interval * next).saturating_sub(started.elapsed()));
        let due = next..=started.elapsed().min(length).div_duration_f64(interval) as u32;
        for tick in due.clone() {
            file.write_all_at(&bytes, u64::from(tick) * bytes.len() as u64)?;
            next = tick + 1;
        }
        sync(file)?;
        due.for_each(|tick| latencies.record(started.elapsed().saturating_sub(interval * tick)));
    }
    Ok(latencies)
}
