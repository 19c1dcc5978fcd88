//! Cuts the stream of committed entries into pieces, and names them.

use archive::{LastEntry, Piece, PieceName, Stamp};
use jiff::{SignedDuration, Timestamp};
use mvcc::Revision;
use raft::{Entry, Index};

/// A piece is cut once it has this many bytes of entries.
const PIECE_BYTES: u64 = 16 << 20;

pub struct Cutter {
    /// The last piece. `None` in a new timeline.
    previous: Option<PieceName>,
    /// The index before the first of `entries`.
    cut_at: Index,
    entries: Vec<Entry>,
    size_bytes: u64,
}

/// The log has skipped entries.
#[derive(Debug, PartialEq, Eq)]
pub struct Skipped;

impl Cutter {
    pub fn beginning_after(index: Index) -> Cutter {
        Cutter { previous: None, cut_at: index, entries: Vec::new(), size_bytes: 0 }
    }

    pub fn continuing(previous: PieceName) -> Cutter {
        Cutter { previous: Some(previous), ..Cutter::beginning_after(previous.last.index) }
    }

    pub fn cut_at(&self) -> Index {
        self.cut_at
    }

    pub fn last_index(&self) -> Index {
        self.cut_at.plus(self.entries.len() as u64)
    }

    pub fn is_full(&self) -> bool {
        self.size_bytes >= PIECE_BYTES
    }

    pub fn add(&mut self, entries: Vec<Entry>) -> Result<(), Skipped> {
        for entry in entries {
            if entry.index != self.last_index().next() {
                return Err(Skipped);
            }
            self.size_bytes += entry.encoded_bytes();
            self.entries.push(entry);
        }
        Ok(())
    }

    /// Cuts a piece that ends in the last request at or before `target`, the stamp of this moment. `stamps` are those of
    /// the piece's entries. `confirmed` is a time at which, as a quorum has confirmed, nothing after the target was committed.
    ///
    /// Returns `None` if the piece would add neither entries nor time. A member that is cut off from its cluster must
    /// not claim that nothing has happened.
    pub fn cut(
        &mut self,
        target: Stamp,
        stamps: &[Stamp],
        confirmed: Option<Timestamp>,
    ) -> Option<(PieceName, Piece)> {
        let complete_at = confirmed.filter(|_| self.last_index() >= target.index);
        let request =
            self.entries.iter().rev().filter(|entry| entry.index <= target.index).find_map(LastEntry::of);
        let last =
            request.or(self.previous.filter(|_| complete_at.is_some()).map(|previous| previous.last))?;
        // Times never go back, whatever the clocks of this member and the previous writer say.
        let next = |previous: PieceName| previous.time.checked_add(SignedDuration::from_millis(1)).ok();
        let earliest = self.previous.and_then(next).unwrap_or(Timestamp::UNIX_EPOCH);
        let mut time = earliest;
        let adds_something = |stamp: &&Stamp| request.is_some() || stamp.time >= earliest;
        let in_order = |stamp: &Stamp| {
            time = time.max(stamp.time.min(target.time));
            Stamp { time, index: stamp.index.min(last.index), since: stamp.since.min(time), ..*stamp }
        };
        let stamps: Vec<Stamp> = stamps.iter().filter(adds_something).map(in_order).collect();
        let revision =
            stamps.last().map(|stamp| stamp.revision).or(self.previous.map(|previous| previous.revision));
        let name = PieceName {
            time: time.max(complete_at.unwrap_or(time)),
            first: self.cut_at.next(),
            last,
            revision: revision.unwrap_or(Revision::FIRST),
        };
        let entries: Vec<Entry> =
            self.entries.drain(..last.index.distance_from(self.cut_at) as usize).collect();
        self.size_bytes = self.entries.iter().map(Entry::encoded_bytes).sum();
        (self.previous, self.cut_at) = (Some(name), last.index);
        Some((name, Piece { entries, stamps }))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raft::{EntryKind, Term};

    use super::*;

    fn entry(index: u64, data: &'static str) -> Entry {
        Entry { term: Term(2), index: Index(index), kind: EntryKind::Normal, data: Bytes::from(data) }
    }

    fn stamp(millis: i64, index: u64) -> Stamp {
        let time = Timestamp::from_millisecond(millis).unwrap();
        Stamp { time, index: Index(index), revision: Revision::new(index).unwrap(), since: time }
    }

    /// The time and the range of a piece, and the times and indexes of its stamps.
    type Outline = (i64, u64, u64, Vec<(i64, u64)>);

    fn outline(cut: Option<(PieceName, Piece)>) -> Option<Outline> {
        let (name, piece) = cut?;
        assert!(piece.entries.iter().map(|entry| entry.index.0).eq(name.first.0..=name.last.index.0));
        let stamps = piece.stamps.iter().map(|stamp| (stamp.time.as_millisecond(), stamp.index.0)).collect();
        Some((name.time.as_millisecond(), name.first.0, name.last.index.0, stamps))
    }

    fn confirmed(cutter: &mut Cutter, target: Stamp, stamps: &[Stamp]) -> Option<Outline> {
        outline(cutter.cut(target, stamps, Some(target.time)))
    }

    fn after_one_piece() -> Cutter {
        let mut cutter = Cutter::beginning_after(Index(4));
        cutter.add(vec![entry(5, "put")]).unwrap();
        assert_eq!(
            confirmed(&mut cutter, stamp(1000, 5), &[stamp(900, 5)]),
            Some((1000, 5, 5, vec![(900, 5)]))
        );
        cutter
    }

    #[test]
    fn a_piece_ends_in_a_request_and_an_idle_cluster_writes_empty_ones() {
        let mut cutter = after_one_piece();
        cutter.add(vec![entry(6, "put"), entry(7, "")]).unwrap();
        let election = [stamp(1500, 7)];
        assert_eq!(confirmed(&mut cutter, stamp(2000, 7), &election), Some((2000, 6, 6, vec![(1500, 6)])));
        assert_eq!(confirmed(&mut cutter, stamp(3000, 7), &election), Some((3000, 7, 6, vec![])));
        cutter.add(vec![entry(8, "put"), entry(9, "after the target")]).unwrap();
        assert_eq!(
            confirmed(&mut cutter, stamp(4000, 8), &[stamp(3500, 8)]),
            Some((4000, 7, 8, vec![(3500, 8)]))
        );
    }

    #[test]
    fn a_member_that_is_cut_off_or_behind_claims_no_time_beyond_its_entries() {
        let mut cutter = after_one_piece();
        assert_eq!(outline(cutter.cut(stamp(2000, 5), &[], None)), None);
        assert_eq!(confirmed(&mut cutter, stamp(2000, 9), &[]), None, "its log has not synced 6 to 9");
        cutter.add(vec![entry(6, "put")]).unwrap();
        assert_eq!(
            outline(cutter.cut(stamp(9000, 6), &[stamp(1200, 6)], None)),
            Some((1200, 6, 6, vec![(1200, 6)]))
        );
    }

    #[test]
    fn times_do_not_go_back_with_a_late_clock() {
        let mut cutter = after_one_piece();
        cutter.add(vec![entry(6, "put"), entry(7, "put")]).unwrap();
        let cut = confirmed(&mut cutter, stamp(800, 7), &[stamp(600, 6), stamp(700, 7)]);
        assert_eq!(cut, Some((1001, 6, 7, vec![(1001, 6), (1001, 7)])));
    }

    #[test]
    fn a_jump_in_the_log_is_refused() {
        assert_eq!(after_one_piece().add(vec![entry(7, "put")]), Err(Skipped));
    }
}
