//! How much of the log a member keeps for the archive, beyond `--max-wals`. The log is kept in whole segments.

use disk::Capacity;
use raft::Index;

use crate::room::reserved_bytes;

pub struct Log<'a> {
    /// The first index of each segment, oldest first.
    pub segments: &'a [Index],
    pub segment_bytes: u64,
    /// `--max-wals`. 0 keeps all.
    pub segments_max: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Backlog {
    pub kept_from: Index,
    /// How much the log may grow before a needed segment is given up. `None` once one has been.
    pub room_bytes: Option<u64>,
}

/// Keeps the log from the entry `needed` on, as far as `limit_bytes` and the disk allow.
pub fn decide(log: &Log<'_>, needed: Index, limit_bytes: u64, disk: Option<Capacity>) -> Backlog {
    if log.segments_max == 0 {
        let room_bytes = Some(disk.map_or(i64::MAX as u64, |disk| disk.free_bytes));
        return Backlog { kept_from: needed, room_bytes };
    }
    let count = log.segments.len();
    let held_bytes = count.saturating_sub(log.segments_max) as u64 * log.segment_bytes;
    let on_disk = |disk: Capacity| (held_bytes + disk.free_bytes).saturating_sub(reserved_bytes(disk));
    let extra_bytes = limit_bytes.min(disk.map_or(u64::MAX, on_disk));
    let allowed = log.segments_max.saturating_add((extra_bytes / log.segment_bytes) as usize);
    let wanted = count - log.segments.iter().rposition(|first| *first <= needed).unwrap_or(0);
    match allowed.checked_sub(wanted) {
        Some(spare) => {
            Backlog { kept_from: needed, room_bytes: Some((spare as u64).saturating_mul(log.segment_bytes)) }
        }
        None => Backlog { kept_from: log.segments[count - allowed], room_bytes: None },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_kept_within_the_backlog_and_above_the_disks_reserve() {
        let segments = [0, 100, 200, 300, 400].map(Index);
        let log = Log { segments: &segments, segment_bytes: 10, segments_max: 2 };
        let decide = |needed, limit_bytes, free_bytes| {
            let backlog = decide(&log, Index(needed), limit_bytes, Some(Capacity::new(1000, free_bytes)));
            (backlog.kept_from.0, backlog.room_bytes)
        };
        assert_eq!(decide(450, 50, 900), (450, Some(60)));
        assert_eq!(decide(150, 50, 900), (150, Some(30)));
        assert_eq!(decide(150, 20, 900), (150, Some(0)));
        assert_eq!(decide(150, 19, 900), (200, None), "the backlog is full");
        assert_eq!(decide(150, 50, 135), (200, None), "the disk is");
        assert_eq!(decide(150, 50, 0), (300, None), "--max-wals stay in any case");
    }
}
