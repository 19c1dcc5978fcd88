//! The times of the entries that are not archived yet. Every member keeps them, because it may have to take over.

use std::collections::VecDeque;

use archive::Stamp;
use jiff::{SignedDuration, Timestamp};
use mvcc::Revision;
use raft::Index;

/// After a longer break, such as an election or a pause of the process, only a quorum can say that a member is current.
const BREAK_MAX: SignedDuration = SignedDuration::from_millis(500);

/// A follower does not know how far it lags, so it asks a quorum this often in any case.
const QUORUM_INTERVAL: SignedDuration = SignedDuration::from_secs(5);

/// Five hours of writes, in 5 MB. Above it every second stamp is dropped.
const STAMPS_MAX: usize = 180_000;

#[derive(Default)]
pub struct Stamps {
    /// Ascending by index.
    list: VecDeque<Stamp>,
    /// The index of the last stamp, which may be forgotten.
    newest: Index,
    /// When the last stamp was last known to be the cluster's newest state.
    confirmed: Timestamp,
    /// When a quorum last said so.
    confirmed_by_quorum: Timestamp,
}

impl Stamps {
    pub fn restore(list: Vec<Stamp>) -> Stamps {
        let (newest, confirmed) = list.last().map(|last| (last.index, last.time)).unwrap_or_default();
        Stamps { list: list.into(), newest, confirmed, confirmed_by_quorum: Timestamp::UNIX_EPOCH }
    }

    /// Adds a stamp if entries were applied since the last one.
    pub fn observe(&mut self, time: Timestamp, index: Index, revision: Revision) {
        if index <= self.newest {
            return;
        }
        self.newest = index;
        self.list.push_back(Stamp { time, index, revision, since: self.confirmed });
        if self.list.len() > STAMPS_MAX {
            let merge = |pair: &[Stamp]| Stamp { since: pair[0].since, ..pair[pair.len() - 1] };
            self.list = self.list.make_contiguous().chunks(2).map(merge).collect();
        }
    }

    /// Notes that the member has applied and stamped all that its cluster had committed at `time`.
    pub fn confirm(&mut self, time: Timestamp) {
        self.confirmed_by_quorum = time;
        // A time in the future was taken before the clock was set back.
        if !is_within(self.confirmed, time, BREAK_MAX) {
            self.confirmed = time;
        }
    }

    /// Notes that the member follows a leader at `time`. Returns whether a quorum should confirm that it is current.
    pub fn follow(&mut self, time: Timestamp) -> bool {
        let is_unbroken = is_within(time, self.confirmed, BREAK_MAX);
        if is_unbroken && is_within(time, self.confirmed_by_quorum, QUORUM_INTERVAL + BREAK_MAX + BREAK_MAX) {
            self.confirmed = time;
        }
        !is_unbroken || !is_within(time, self.confirmed_by_quorum, QUORUM_INTERVAL)
    }

    pub fn count(&self) -> usize {
        self.list.len()
    }

    /// Returns the stamps whose indexes are above `after`, and at most `last`.
    pub fn between(&self, after: Index, last: Index) -> Vec<Stamp> {
        let start = self.list.partition_point(|stamp| stamp.index <= after);
        self.list.range(start..).take_while(|stamp| stamp.index <= last).copied().collect()
    }

    /// Drops the stamps below `index`.
    pub fn forget_before(&mut self, index: Index) {
        self.list.drain(..self.list.partition_point(|stamp| stamp.index < index));
    }
}

/// Returns whether `later` is at most `limit` after `earlier`, and not before it.
fn is_within(later: Timestamp, earlier: Timestamp, limit: SignedDuration) -> bool {
    (SignedDuration::ZERO..=limit).contains(&later.duration_since(earlier))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Timestamp {
        Timestamp::from_second(second as i64).unwrap()
    }

    fn seconds(stamps: &[Stamp]) -> Vec<(i64, i64, u64)> {
        stamps.iter().map(|it| (it.since.as_second(), it.time.as_second(), it.index.0)).collect()
    }

    #[test]
    fn a_stamp_names_how_long_the_member_was_cut_off_before_it() {
        let mut stamps = Stamps::default();
        for (second, index, is_current) in
            [(1, 5, true), (2, 5, true), (3, 5, false), (9, 8, true), (10, 9, true)]
        {
            stamps.observe(at(second), Index(index), Revision::FIRST);
            if is_current {
                stamps.confirm(at(second));
            }
        }
        assert_eq!(seconds(&stamps.between(Index(5), Index(9))), [(2, 9, 8), (9, 10, 9)]);
        stamps.forget_before(Index(8));
        assert_eq!(seconds(&stamps.between(Index::ZERO, Index(8))), [(2, 9, 8)]);
    }

    #[test]
    fn a_member_that_was_paused_is_not_current_just_because_it_has_a_leader() {
        let (mut stamps, at) = (Stamps::default(), |millis| Timestamp::from_millisecond(millis).unwrap());
        stamps.confirm(at(1000));
        assert!(!stamps.follow(at(1100)));
        assert!(stamps.follow(at(4000)), "a quorum is needed");
        stamps.observe(at(4100), Index(5), Revision::FIRST);
        stamps.confirm(at(4050));
        assert!(!stamps.follow(at(4200)));
        stamps.observe(at(4300), Index(6), Revision::FIRST);
        let since: Vec<_> = stamps.between(Index::ZERO, Index::MAX).iter().map(|stamp| stamp.since).collect();
        assert_eq!(since, [at(1100), at(4200)]);
    }

    #[test]
    fn a_long_outage_thins_the_stamps_and_says_so_in_each() {
        let mut stamps = Stamps::default();
        for second in 1..=STAMPS_MAX as u64 + 1 {
            stamps.observe(at(second), Index(second), Revision::FIRST);
            stamps.confirm(at(second));
        }
        assert_eq!(stamps.count(), STAMPS_MAX / 2 + 1);
        assert_eq!(seconds(&stamps.between(Index::ZERO, Index(4))), [(0, 2, 2), (2, 4, 4)]);
    }
}
