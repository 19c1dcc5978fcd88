//! Keeps the times of recent revisions across restarts, in the file `member/revision-times`. The space policy
//! needs them to choose a revision to compact at. The file exists only while kube-apiserver compacts the
//! store.
//!
//! Each line has a Unix time in seconds and the revision at that time. The file is not synced, because a lost line
//! only delays a compaction.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use disk::{Disk, OpenMode};
use space::Sample;

use crate::state::shared::Local;

const FILE_NAME: &str = "revision-times";
/// The most bytes read from the file: several times what the space policy's samples take.
const FILE_BYTES_MAX: usize = 64 << 10;

/// Returns the saved samples up to the time and revision `now`, or `None` if there is no readable file.
pub async fn load(local: &Local, now: Sample) -> Option<Vec<Sample>> {
    let read = |disk: &dyn Disk, path: PathBuf| {
        let mut bytes = vec![0; FILE_BYTES_MAX];
        let len = disk.open(&path, OpenMode::ReadOnly)?.read_at(&mut bytes, 0)?;
        Ok(String::from_utf8_lossy(&bytes[..len]).into_owned())
    };
    match with_file(local, read).await {
        Ok(text) => Some(parse(&text, now)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => {
            tracing::warn!(%error, "failed to read member/{FILE_NAME}; a full store may need etcdctl compaction");
            None
        }
    }
}

/// Writes `samples` to the file, or removes the file if `samples` is `None`. `now` is the current time on the
/// samples' clock. The samples' times are converted to the wall clock, which may have been adjusted since the
/// member started.
pub async fn save(local: &Local, samples: Option<Vec<Sample>>, now: Duration) {
    let wall_now = local.clock.unix_time();
    // Rounding up keeps a revision from seeming older than it is.
    let secs = move |time: Duration| (wall_now + time).saturating_sub(now).as_secs() + 1;
    let write = move |disk: &dyn Disk, path: PathBuf| {
        let Some(samples) = samples else { return disk.remove_file(&path) };
        let text: String =
            samples.iter().map(|(time, revision)| format!("{} {revision}\n", secs(*time))).collect();
        let file = disk.open(&path, OpenMode::Create)?;
        // Truncate first, because a torn overwrite could pair an old time with a newer revision.
        file.set_len(0)?;
        file.write_at(text.as_bytes(), 0)
    };
    if let Err(error) = with_file(local, write).await {
        tracing::warn!(%error, "failed to update member/{FILE_NAME}; a restart may delay the compaction of a full store");
    }
}

/// Runs `work` in the background, because it blocks on the disk.
async fn with_file<T: Send + 'static>(
    local: &Local,
    work: impl FnOnce(&dyn Disk, PathBuf) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (disk, path) = (local.disk.clone(), local.config.data_dir.join("member").join(FILE_NAME));
    let work = move || work(disk.as_ref(), path);
    local.background.run(FILE_NAME, work).await.map_err(io::Error::other)?
}

/// Returns the samples in `text`. Stops at the first line that is malformed, out of order or later than
/// `now`.
fn parse(text: &str, now: Sample) -> Vec<Sample> {
    let sample = |line: &str| {
        let (secs, revision) = line.strip_suffix('\n')?.split_once(' ')?;
        Some((Duration::from_secs(secs.parse().ok()?), revision.parse().ok()?))
    };
    let is_ordered = |first: Sample, second: Sample| first.0 <= second.0 && first.1 <= second.1;
    let mut samples = Vec::new();
    for next in text.split_inclusive('\n').map_while(sample) {
        if !is_ordered(next, now) || samples.last().is_some_and(|last| !is_ordered(*last, next)) {
            break;
        }
        samples.push(next);
    }
    samples
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_ordered_lines_from_the_past_are_read() {
        let at = |secs, revision| (Duration::from_secs(secs), revision);
        for rest in ["", "30 7", "30\n", "\0\0 7\n30 7\n", "19 7\n", "30 5\n", "101 7\n", "30 51\n"] {
            let samples = parse(&format!("10 5\n20 6\n{rest}"), at(100, 50));
            assert_eq!(samples, [at(10, 5), at(20, 6)], "{rest:?}");
        }
    }
}
