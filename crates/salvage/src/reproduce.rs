//! Fills gaps by applying the log once more, and checks records that have no checksum against the result.
//!
//! Above the compact revision, the records up to any revision are the state at that revision. The entry that wrote
//! the last of them, the *anchor*, is found by its key and value. A replay from there counts only if it also
//! reproduces every later record that has survived.

use std::collections::BTreeSet;
use std::sync::Arc;

use apply::Command;
use bytes::Bytes;
use lease::LeaseId;
use mvcc::{Record, RevisionPair};
use raft::Entry;
use storage::{Bucket, Write};

use crate::error::Result;
use crate::image::{AUTH_ENABLED, Image, OPEN_END, Slot, Tables, directly_after, first_after};
use crate::log::Log;
use crate::patch::{LOST_LEASE_TTL_SECS, lease_write};
use crate::replay::Replay;
use crate::requests::{Operations, Writers, changes_admission, command, owned};

/// Each attempt builds a key index, so their number is limited.
const ATTEMPTS_MAX: usize = 12;

/// The most entries that are tried as the writer of one anchor.
const WRITERS_MAX: usize = 3;

/// The most records before a gap that are searched for an anchor.
const ANCHOR_DISTANCE_MAX: usize = 1000;

/// More differences than this mean that the replay is wrong, not the file.
pub(crate) const CORRECTIONS_MAX: usize = 64;

/// The effect of a successful replay.
#[derive(Default)]
pub(crate) struct Reproduced {
    /// The number of records that were missing.
    pub restored: u64,
    /// The keys whose record had no checksum, and was wrong or missing although no page looked bad.
    pub corrected: Vec<Bytes>,
}

pub(crate) fn reproduce(image: &mut Image, log: &Log) -> Result<Reproduced> {
    let run = log.run_to(image.applied().index);
    let (writers, mut attempts) = (Writers::among(run), Vec::new());
    for anchor in anchors(image, &writers) {
        let found = writers.of(&image.records[anchor]);
        attempts.extend(found.iter().take(WRITERS_MAX).map(|writer| (anchor, *writer, found.len() == 1)));
    }
    for (anchor, writer, is_only_writer) in attempts.into_iter().take(ATTEMPTS_MAX) {
        let start = first_after(image.records[anchor].main());
        let attempt =
            Attempt { image, writers: &writers, start, entries: &run[writer + 1..], is_only_writer };
        if let Some(written) = attempt.run()? {
            return Ok(adopt(image, start, written));
        }
    }
    Ok(Reproduced::default())
}

/// Returns the positions of the records after which a replay is worth trying, earliest first.
fn anchors(image: &Image, writers: &Writers) -> BTreeSet<usize> {
    let first = image.position(RevisionPair::new(image.compacted(), 0));
    let is_anchor = |position: &usize| {
        let slot = &image.records[*position];
        let revision = RevisionPair::new(slot.main(), 0)..first_after(slot.main());
        !image.touches_gap(&revision) && !writers.of(slot).is_empty()
    };
    let before = |start| (first..image.position(start)).rev().take(ANCHOR_DISTANCE_MAX).find(is_anchor);
    let mut anchors: BTreeSet<usize> = image.gaps.iter().filter_map(|gap| before(gap.start)).collect();
    if !image.is_checked() {
        // An early record may only repeat the value of a later put, so several are tried.
        anchors.extend((first..image.records.len()).filter(is_anchor).take(2));
    }
    anchors
}

/// Replaces the records from `start` on by those that the replay has written.
fn adopt(image: &mut Image, start: RevisionPair, written: Vec<Slot>) -> Reproduced {
    let mut reproduced = Reproduced::default();
    for slot in &written {
        match image.find(slot.at.revision) {
            None if image.is_in_gap(slot.at.revision) => reproduced.restored += 1,
            Some(found) if is_same_write(found, slot) => {}
            _ => reproduced.corrected.push(owned(slot.record().key)),
        }
    }
    let kept = image.position(start);
    let records = Arc::make_mut(&mut image.records);
    records.truncate(kept);
    records.extend(written);
    image.gaps.retain(|gap| gap.start < start);
    reproduced
}

/// Returns whether two records have the same key, value and lease.
fn is_same_write(one: &Slot, other: &Slot) -> bool {
    let content = |slot| Record { create_revision: 0, version: 0, ..Slot::record(slot) };
    one.at == other.at && content(one) == content(other)
}

struct Attempt<'a> {
    image: &'a Image,
    writers: &'a Writers,
    /// The first revision after the anchor's.
    start: RevisionPair,
    /// The entries after the anchor's, up to the image's applied index.
    entries: &'a [Entry],
    /// Whether no other entry can have written the anchor.
    is_only_writer: bool,
}

impl Attempt<'_> {
    /// Returns the records from `start` on, or `None` if the replay contradicts the image or cannot be confirmed.
    fn run(&self) -> Result<Option<Vec<Slot>>> {
        let image = self.image;
        let count = image.position(self.start);
        let (tables, is_admission_known) = self.tables_at_start();
        let mut replay = Replay::new(&image.records, count, tables)?;
        let is_state_known = image.gaps.first().is_none_or(|gap| gap.start >= self.start);
        let mut survivors = image.records[count..].iter().peekable();
        let (mut written, mut corrections): (Vec<Slot>, usize) = (Vec::new(), 0);
        for entry in self.entries {
            if command(entry).is_none_or(|it| changes_admission(&it) || matches!(it, Command::Compaction(_)))
            {
                continue;
            }
            let next = written.last().map_or(self.start, |last| first_after(last.main()));
            let Ok(slots) = replay.apply(entry) else { return Ok(None) };
            let operations = Operations::of(entry);
            // With keys missing, a condition may be decided wrongly, and no survivor shows that within a gap. But if all
            // entries there have written, the number of revisions confirms them.
            let is_guess = operations.has_writes() && (slots.is_empty() || operations.has_alternatives);
            if !is_state_known && is_guess && image.is_in_gap(next) {
                return Ok(None);
            }
            for slot in slots {
                match survivors.next_if(|survivor| survivor.at.revision <= slot.at.revision) {
                    Some(survivor) if (survivor.at, &survivor.value) == (slot.at, &slot.value) => {}
                    Some(survivor) if survivor.is_checked || survivor.at != slot.at => {
                        return Ok(None);
                    }
                    Some(survivor) if is_same_write(survivor, &slot) => {
                        // The version or the create revision is wrong, in this record or in an earlier one.
                        written.push(survivor.clone());
                        continue;
                    }
                    // The log has this record too, so it is intact, and the replay has shifted the revisions.
                    Some(survivor) if !self.writers.of(survivor).is_empty() => return Ok(None),
                    Some(_) if slot.at.tombstone || operations.has_put_of(&slot.record()) => corrections += 1,
                    Some(_) => return Ok(None),
                    None if image.is_in_gap(slot.at.revision) || survivors.peek().is_none() => {}
                    None => return Ok(None),
                }
                written.push(slot);
            }
        }
        let end = written.last().map_or(self.start, |last| directly_after(last.at.revision));
        let revision = written.last().map_or(image.records[count - 1].main(), Slot::main);
        let last_survivor = image.records.last().map_or(self.start, |last| directly_after(last.at.revision));
        let has_open_end = end > last_survivor.max(self.start) || image.is_in_gap(first_after(revision));
        let is_end_confirmed = match image.sealed_revision {
            Some(sealed) => revision == sealed,
            // No survivor follows the last records, so nothing may have been assumed.
            None if has_open_end => {
                let may_lack_end =
                    !image.is_checked() || image.gaps.last().is_some_and(|it| it.end == OPEN_END);
                may_lack_end
                    && is_state_known
                    && is_admission_known
                    && self.is_only_writer
                    && corrections == 0
            }
            None => true,
        };
        let has_few_corrections = corrections <= CORRECTIONS_MAX && corrections * 2 <= written.len();
        Ok((survivors.peek().is_none() && is_end_confirmed && has_few_corrections).then_some(written))
    }

    /// Returns the tables as they were at the anchor, and whether users and alarms are known for that time. If they
    /// are not, every request is admitted.
    fn tables_at_start(&self) -> (Tables, bool) {
        let mut tables = self.image.tables.clone();
        let admission = [Bucket::Alarm, Bucket::Auth, Bucket::AuthUsers, Bucket::AuthRoles];
        let mut is_known = !admission.iter().any(|bucket| self.image.broken.contains(bucket));
        for command in self.entries.iter().rev().filter_map(command) {
            match command {
                Command::LeaseGrant(grant) => {
                    tables.apply(Write { value: None, ..lease_write(LeaseId(grant.id), 0) });
                }
                Command::LeaseRevoke(revoke) => {
                    tables.apply(lease_write(LeaseId(revoke.id), LOST_LEASE_TTL_SECS))
                }
                other => is_known &= !changes_admission(&other),
            }
        }
        if !is_known {
            tables.0.remove(&Bucket::Alarm);
            tables.apply(Write { bucket: Bucket::Auth, key: owned(AUTH_ENABLED), value: None });
        }
        (tables, is_known)
    }
}
