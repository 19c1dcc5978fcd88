//! The writes that the log stage has not yet reported as durable, and what they show about the disk.

use std::collections::VecDeque;
use std::time::Duration;

use raft::{Acknowledgement, Index};

/// Limit on the pending writes. The leader's window limits their entries, but even an empty append makes a write.
const WRITES_MAX: usize = 8_192;

/// A disk is stalled if a write takes this many times as long as on a follower. If all disks are equally slow, it takes
/// at most twice as long: the rest of one sync, and the whole next one.
const STALLED_FACTOR: u32 = 4;

#[derive(Default)]
pub struct Unsynced {
    /// Oldest first.
    writes: VecDeque<Write>,
    /// The time from the start to the end of the last finished write.
    last_took: Duration,
}

struct Write {
    since: Duration,
    acknowledgement: Option<Acknowledgement>,
    last_entry: Option<Index>,
    /// The time after which a follower had this write's entries on its disk.
    follower_took: Option<Duration>,
}

impl Unsynced {
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.writes.len() >= WRITES_MAX
    }

    pub fn begin(
        &mut self,
        now: Duration,
        last_entry: Option<Index>,
        acknowledgement: Option<Acknowledgement>,
    ) {
        self.writes.push_back(Write { since: now, acknowledgement, last_entry, follower_took: None });
    }

    /// Removes the oldest write. Returns the acknowledgement that it has released.
    pub fn finish(&mut self, now: Duration) -> Option<Acknowledgement> {
        let write = self.writes.pop_front().expect("each receipt has a pending write");
        self.last_took = now.saturating_sub(write.since);
        write.acknowledgement
    }

    /// Returns the age of the oldest pending write, or the duration of the last finished one if that is longer.
    pub fn latency(&self, now: Duration) -> Duration {
        let waiting = self.writes.front().map_or(Duration::ZERO, |write| now.saturating_sub(write.since));
        waiting.max(self.last_took)
    }

    /// Records that a follower has the entries up to `matched` on its disk.
    pub fn note_replicated(&mut self, matched: Index, now: Duration) {
        for write in self.writes.iter_mut().filter(|write| write.last_entry.is_some_and(|it| it <= matched)) {
            write.follower_took.get_or_insert(now.saturating_sub(write.since));
        }
    }

    /// Returns how long the oldest entries have waited, if a follower's disk was much faster.
    pub fn stalled_for(&self, now: Duration) -> Option<Duration> {
        let write = self.writes.iter().find(|write| write.last_entry.is_some())?;
        let waiting = now.saturating_sub(write.since);
        (waiting >= write.follower_took? * STALLED_FACTOR).then_some(waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_stalled_only_beside_a_much_faster_one() {
        let millis = Duration::from_millis;
        // With syncs of 1.2 s, a write takes 1.2 s on the luckiest member, and 2.4 s on the unluckiest.
        for (follower_took, stalled) in [(1_200, None), (100, Some(millis(2_400)))] {
            let mut unsynced = Unsynced::default();
            unsynced.begin(millis(0), None, None);
            unsynced.begin(millis(0), Some(Index(7)), None);
            unsynced.note_replicated(Index(6), millis(50));
            assert_eq!(unsynced.stalled_for(millis(2_400)), None, "no follower has the entry");
            unsynced.note_replicated(Index(7), millis(follower_took));
            unsynced.note_replicated(Index(7), millis(2_400));
            assert_eq!(unsynced.stalled_for(millis(2_400)), stalled);
        }
    }
}
