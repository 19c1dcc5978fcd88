//! Fills the gaps of an image with copies of its records. A revision's record never changes, so any copy will do.
//!
//! But a compaction deletes the records of deleted keys together with their tombstones. So a copy at or below the
//! compact revision is restored only from a source that shows the key's state at that revision. Other such copies go to
//! [`Image::copies`], and are exported.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use apply::Command;
use bolt::Reached;
use lease::LeaseId;
use mvcc::RevisionPair;
use storage::{Bucket, Write};

use crate::database::Database;
use crate::image::{AUTH_REVISION, Gap, Image, OPEN_END, Slot, directly_after, first_after, overlaps};
use crate::log::Log;
use crate::requests::{command, owned};

/// The TTL of a lease whose record is lost, unless the log holds its grant.
pub(crate) const LOST_LEASE_TTL_SECS: i64 = 3600;

/// A free page has no checksum. This many zeros in one of its values are taken for a lost sector.
const SECTOR_BYTES: usize = 512;

/// Fills gaps from another state of the same history: an older commit, or a backup. Returns the number of records
/// restored.
pub(crate) fn from_image(image: &mut Image, other: &Image) -> u64 {
    let compacted = image.compacted();
    if other.compacted() > compacted || !is_same_history(image, other) {
        return 0;
    }
    finish_compaction(image, other);
    let floor = first_after(compacted);
    let uncompacted = first_after(other.fully_compacted())..floor;
    let knows_compacted_state = other.revision() >= compacted && !other.touches_gap(&uncompacted);
    let mut newest = BTreeMap::new();
    if knows_compacted_state {
        let early = &other.records[..other.position(floor)];
        newest.extend(early.iter().map(|slot| (slot.record().key, slot.at)));
    }
    let mut found = Vec::new();
    for slot in image.gaps.iter().flat_map(|gap| other.within(gap)) {
        if slot.main() > compacted || newest.get(slot.record().key) == Some(&slot.at) {
            found.push(slot.clone());
        } else if !knows_compacted_state {
            image.copies.push(slot.clone());
        }
    }
    let start = if knows_compacted_state { RevisionPair::default() } else { floor };
    let covered = start..first_after(other.revision());
    let inner = overlaps(&other.gaps, &covered);
    let mut uncovered: Vec<Gap> =
        std::iter::once(RevisionPair::default()..covered.start).chain(inner).collect();
    uncovered.push(covered.end.max(covered.start)..OPEN_END);
    image.gaps = image.gaps.iter().flat_map(|gap| overlaps(&uncovered, gap)).collect();
    image.insert(found)
}

/// Deletes the records that `other` has compacted away, and `image` not yet. `other` lacks their tombstones, so it
/// cannot replace one that `image` has lost.
fn finish_compaction(image: &mut Image, other: &Image) {
    let finished = other.fully_compacted();
    if finished > image.fully_compacted() {
        let is_needed =
            |at: RevisionPair| at.main > finished || other.find(at).is_some() || other.is_in_gap(at);
        Arc::make_mut(&mut image.records).retain(|slot| is_needed(slot.at.revision));
    }
}

/// Returns whether nearly all records that both images hold are equal. After a restore, revisions are used again.
pub(crate) fn is_same_history(image: &Image, other: &Image) -> bool {
    let pairs = image.records.iter().filter_map(|slot| Some((slot, other.find(slot.at.revision)?)));
    let (mut equal, mut different) = (0, 0);
    for (one, other) in pairs {
        match (one.at, one.crc) == (other.at, other.crc) {
            true => equal += 1,
            false if one.is_checked && other.is_checked => return false,
            false => different += 1,
        }
    }
    different * 8 <= equal
}

/// Fills gaps from free pages, and from the pages below a bad branch. Returns the number of records restored.
pub(crate) fn from_loose_pages(image: &mut Image, database: &Database, reached: Option<&Reached>) -> u64 {
    let floor = first_after(image.compacted());
    let (mut found, mut spans) = (std::mem::take(&mut image.copies), Vec::new());
    database.loose_records(reached, &mut |leaf| {
        let span = leaf[0].at.revision..directly_after(leaf[leaf.len() - 1].at.revision);
        // Such a leaf is damaged, or is left from a history that a restore has abandoned.
        let contradicts = |slot: &Slot| {
            image.find(slot.at.revision).is_some_and(|it| (it.at, it.crc) != (slot.at, slot.crc))
        };
        if image.touches_gap(&span) && !leaf.iter().any(|slot| lost_a_sector(slot) || contradicts(slot)) {
            spans.push(span);
            found.extend(leaf.into_iter().filter(|slot| image.is_in_gap(slot.at.revision)));
        }
    });
    found.sort_by_key(|slot| (slot.at, !slot.is_checked));
    found.dedup_by_key(|slot| slot.at);
    // A page may be left from a commit that was interrupted. Its entries are applied later.
    let last = image.records.last().map_or(floor, |slot| directly_after(slot.at.revision));
    let is_applied =
        |slot: &Slot| slot.at.revision < last || image.gaps.last().is_some_and(|it| it.end < OPEN_END);
    let (restored, copies) =
        found.into_iter().partition(|slot| slot.at.revision >= floor && is_applied(slot));
    image.copies = copies;
    // A leaf holds all records between its first and its last. Between two leaves, a revision may have had more.
    spans.sort_by_key(|span| span.start);
    let (mut spans, mut covered_to) = (spans.into_iter().peekable(), RevisionPair::default());
    for gap in image.gaps.iter_mut().filter(|gap| gap.start >= floor && gap.end < OPEN_END) {
        gap.start = gap.start.max(covered_to);
        while let Some(span) = spans.next_if(|span| span.start <= gap.start) {
            covered_to = covered_to.max(span.end);
            gap.start = gap.start.max(covered_to);
        }
    }
    image.gaps.retain(|gap| !gap.is_empty());
    image.insert(restored)
}

fn lost_a_sector(slot: &Slot) -> bool {
    !slot.is_checked && slot.value.split(|&byte| byte != 0).any(|zeros| zeros.len() >= SECTOR_BYTES)
}

/// Takes lost users and roles from `other`, if they have not changed in between.
pub(crate) fn auth_from(image: &mut Image, other: &Image) {
    let revision = image.tables.get(Bucket::Auth, AUTH_REVISION);
    if revision.is_none() || revision != other.tables.get(Bucket::Auth, AUTH_REVISION) {
        return;
    }
    for bucket in [Bucket::AuthUsers, Bucket::AuthRoles] {
        if !other.broken.contains(&bucket) && image.broken.remove(&bucket) {
            image.tables.0.insert(bucket, other.tables.0.get(&bucket).cloned().unwrap_or_default());
        }
    }
}

/// Creates the lost leases that keys are attached to, so that those keys still expire. Returns their number.
pub(crate) fn leases(image: &mut Image, log: &Log) -> usize {
    let attached =
        image.live().into_values().filter_map(|position| image.records[position].record().lease_id());
    let is_lost = |id: &LeaseId| image.tables.get(Bucket::Lease, &lease::Record::key(*id)).is_none();
    let lost: BTreeSet<LeaseId> = attached.filter(is_lost).collect();
    let grants = log.up_to(image.applied().index).iter().filter_map(|entry| match command(entry)? {
        Command::LeaseGrant(grant) => Some((LeaseId(grant.id), grant.ttl)),
        _ => None,
    });
    let granted: BTreeMap<LeaseId, i64> = grants.filter(|(id, _)| lost.contains(id)).collect();
    for &id in &lost {
        image.tables.apply(lease_write(id, granted.get(&id).copied().unwrap_or(LOST_LEASE_TTL_SECS)));
    }
    lost.len()
}

pub(crate) fn lease_write(id: LeaseId, ttl_secs: i64) -> Write {
    let value = lease::Record { id, ttl_secs, remaining_ttl_secs: 0 }.value();
    Write { bucket: Bucket::Lease, key: owned(&lease::Record::key(id)), value: Some(value) }
}
