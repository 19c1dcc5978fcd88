//! The times of recent repairs, in the file `member/repairs`. Each line has a Unix time and the term of the refill.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use disk::{Disk, OpenMode};
use raft::Term;

use crate::config::Config;

/// A member that needs more repairs than this within [`PERIOD`] has bad hardware.
const REPAIRS_MAX: usize = 2;
const PERIOD: Duration = Duration::from_secs(24 * 60 * 60);

impl Config {
    pub fn repair_history(&self) -> PathBuf {
        self.member_dir().join("repairs")
    }
}

/// Returns whether the member has used up its repairs. `now` is the Unix time.
pub fn is_exhausted(disk: &dyn Disk, config: &Config, now: Duration) -> bool {
    recent(disk, config, now).len() >= REPAIRS_MAX
}

/// Returns the Unix time at which the newest recorded refill began.
pub fn newest_secs(disk: &dyn Disk, config: &Config) -> Option<u64> {
    read(disk, config).last().map(|(secs, _)| *secs)
}

/// Records the repair that refills in `term`, unless it is recorded already.
pub fn record(disk: &dyn Disk, config: &Config, now: Duration, term: Term) -> io::Result<()> {
    let mut repairs = recent(disk, config, now);
    if repairs.iter().all(|(_, earlier)| *earlier != term.0) {
        repairs.push((now.as_secs(), term.0));
    }
    let text: String = repairs.iter().map(|(secs, term)| format!("{secs} {term}\n")).collect();
    let file = disk.open(&config.repair_history(), OpenMode::Create)?;
    file.write_at(text.as_bytes(), 0)?;
    file.set_len(text.len() as u64)?;
    file.sync_data()?;
    disk.sync_dir(&config.member_dir())
}

/// Returns the time and term of each repair within [`PERIOD`] of `now`.
fn recent(disk: &dyn Disk, config: &Config, now: Duration) -> Vec<(u64, u64)> {
    let mut repairs = read(disk, config);
    repairs.retain(|(secs, _)| secs.abs_diff(now.as_secs()) < PERIOD.as_secs());
    repairs
}

/// Returns the time and term of each recorded repair, oldest first. An unreadable line counts as none.
fn read(disk: &dyn Disk, config: &Config) -> Vec<(u64, u64)> {
    let mut bytes = [0; 512];
    let read =
        disk.open(&config.repair_history(), OpenMode::ReadOnly).and_then(|file| file.read_at(&mut bytes, 0));
    let parse = |line: &str| {
        let (secs, term) = line.split_once(' ')?;
        Some((secs.parse::<u64>().ok()?, term.parse().ok()?))
    };
    let text = String::from_utf8_lossy(&bytes[..read.unwrap_or(0)]);
    text.lines().filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use disk::MemDisk;

    use super::*;

    #[test]
    fn a_resumed_repair_counts_once_and_only_for_a_day() {
        let (disk, config) = (MemDisk::new(), Config::single("a", "/data".into()));
        disk.create_dir_all(&config.member_dir()).unwrap();
        let hours = |count: u64| Duration::from_secs(count * 3600);
        for hour in [100, 101] {
            record(&disk, &config, hours(hour), Term(5)).unwrap();
        }
        assert!(!is_exhausted(&disk, &config, hours(102)));
        record(&disk, &config, hours(102), Term(6)).unwrap();
        assert!(is_exhausted(&disk, &config, hours(123)));
        assert!(!is_exhausted(&disk, &config, hours(124)));
        assert_eq!(newest_secs(&disk, &config), Some(hours(102).as_secs()));
    }
}
