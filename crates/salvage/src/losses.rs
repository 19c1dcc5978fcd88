//! Names the keys that gaps and unapplied entries concern, and withholds values that are known to be outdated.
//!
//! A gap below the last finished compaction held only the newest record of each of its keys, so those keys are missing,
//! and no other key is affected. A later gap may have changed or deleted any key that was last written before it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};
use std::sync::Arc;

use bytes::Bytes;
use lease::LeaseId;
use mvcc::{KeyRange, Record, RecordKey, RevisionPair};
use raft::{Entry, Index};
use storage::{Applied, Bucket};

use crate::error::Result;
use crate::image::{Image, Live, Slot, first_after};
use crate::log::Log;
use crate::replay::Replay;
use crate::report::Fate;
use crate::requests::{Operations, Writers, owned};

/// Why a record is exported instead of restored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// An intact copy from a gap.
    Copy,
    /// The rest of a record in a damaged page.
    Damaged,
    /// An intact record that a lost one has replaced.
    Outdated,
}

#[derive(Default)]
pub(crate) struct Losses {
    pub keys: BTreeMap<Bytes, Fate>,
    pub records: Vec<(Origin, Slot)>,
    /// The entries that were not applied, each with whether its checksum is verified.
    pub entries: BTreeMap<Index, (Entry, bool)>,
    /// The number of lost records that a later record of the same key has replaced.
    pub replaced: u64,
    /// The keys that were last written before a gap, and may have been changed in it.
    pub doubtful: BTreeSet<Bytes>,
}

impl Losses {
    /// Examines the gaps of `image`, and removes the keys whose value is known to be outdated.
    pub fn of_gaps(image: &mut Image, log: &Log) -> Losses {
        let mut losses = Losses { replaced: count_replaced(image), ..Losses::default() };
        let newest = image.newest();
        let mut live = newest.clone();
        live.retain(|_, position| !image.records[*position].at.tombstone);
        losses.name_from_log(image, &newest, &live, log.up_to(image.applied().index));
        losses.name_from_records(image, &newest);
        let doubt_before = image.doubt_before().unwrap_or_default();
        let mut outdated = BTreeSet::new();
        for (key, position) in live {
            let slot = &image.records[position];
            if slot.at.revision >= doubt_before {
                continue;
            }
            // Revoking a lease deletes its keys, so the tombstone of this key is lost.
            if slot.record().lease_id().is_some_and(|id| !has_lease(image, id)) {
                losses.keys.entry(key.clone()).or_insert(Fate::Deleted);
            }
            match losses.keys.get(&key) {
                Some(Fate::Outdated) => {}
                Some(_) => {
                    losses.records.push((Origin::Outdated, slot.clone()));
                    outdated.insert(key);
                }
                None => _ = losses.doubtful.insert(key),
            }
        }
        let revision = image.revision();
        let records = Arc::make_mut(&mut image.records);
        if !outdated.is_empty() {
            records.retain(|slot| !outdated.contains(slot.record().key));
        }
        // Later entries keep their revisions if an empty record holds the last one.
        if records.last().is_none_or(|last| last.main() < revision) {
            records.push(Slot::checked(RecordKey::put(RevisionPair::new(revision, 0)), Bytes::new()));
        }
        losses
    }

    /// Names the keys of the copies and remains in the gaps, unless a later record has replaced them.
    fn name_from_records(&mut self, image: &Image, newest: &BTreeMap<Bytes, usize>) {
        let remains = image.remains.iter().map(|slot| (Origin::Damaged, slot));
        let mut found: Vec<_> = remains.chain(image.copies.iter().map(|slot| (Origin::Copy, slot))).collect();
        found.retain(|(_, slot)| image.is_in_gap(slot.at.revision) && image.find(slot.at.revision).is_none());
        found.sort_by_key(|(_, slot)| slot.at.revision);
        let mut last = BTreeMap::new();
        for (origin, slot) in found {
            let Some(key) = key_in(&slot.value) else { continue };
            let survivor = newest.get(key).map(|position| &image.records[*position]);
            if survivor.is_none_or(|survivor| survivor.at.revision < slot.at.revision) {
                // A copy of the same record tells its value, but not that the image still held it.
                let was_held = origin == Origin::Damaged
                    || last.get(key).is_some_and(|(_, known, was_held): &(_, &Slot, bool)| {
                        *was_held && known.at == slot.at
                    });
                last.insert(key, (origin, slot, was_held));
            }
        }
        for (key, (origin, slot, was_held)) in last {
            let is_live = newest.get(key).is_some_and(|position| !image.records[*position].at.tombstone);
            let fate = match slot.at.tombstone {
                true if is_live => Fate::Deleted,
                true => continue,
                false if was_held || is_live => Fate::Lost,
                false => Fate::LostOrDeleted,
            };
            self.keys.insert(owned(key), fate);
            if !slot.at.tombstone {
                self.records.push((origin, slot.clone()));
            }
        }
    }

    /// Names the keys that the entries of the gaps write. `entries` are those that the image has applied.
    fn name_from_log(
        &mut self,
        image: &Image,
        newest: &BTreeMap<Bytes, usize>,
        live: &Live,
        entries: &[Entry],
    ) {
        let writers = Writers::among(entries);
        let spans = spans_of_gaps(image, &writers, entries.len());
        let (mut last, mut revoked) = (BTreeMap::<Bytes, LastWrite<'_>>::new(), BTreeMap::new());
        for (position, entry) in entries.iter().enumerate() {
            let span = spans.get(spans.partition_point(|span| span.entries.end <= position));
            let span = span.filter(|span| span.entries.contains(&position));
            let operations = Operations::of(entry);
            let write =
                |span, lease| LastWrite { position, span, lease, is_certain: !operations.is_conditional() };
            for range in &operations.deletes {
                // Only a key that has no older value becomes unremarkable by a later delete.
                let gone: Vec<Bytes> = keys_in(&last, range).filter(|key| !live.contains_key(key)).collect();
                gone.iter().for_each(|key| _ = last.remove(key));
                if let Some(span) = span {
                    last.extend(keys_in(live, range).map(|key| (key, write(span, None))));
                }
            }
            revoked.extend(operations.revoked_lease.map(|id| (id, position)));
            if let Some(span) = span {
                last.extend(
                    operations.puts.iter().map(|put| (put.key.clone(), write(span, Some(put.lease)))),
                );
            }
        }
        for (key, LastWrite { position, span, lease, is_certain }) in last {
            let is_superseded = |slot: &Slot| {
                // A span may begin before its gap, so the survivor may come from a later entry of the span.
                slot.at.revision >= span.gap_end
                    || span.gap_end <= first_after(image.fully_compacted())
                    || writers.of(slot).iter().any(|writer| (position..span.entries.end).contains(writer))
            };
            let is_revoked = lease.and_then(|id| revoked.get(&id)).is_some_and(|at| *at > position);
            let fate = match (lease, is_certain, live.contains_key(&key)) {
                _ if newest.get(&key).is_some_and(|position| is_superseded(&image.records[*position])) => {
                    continue;
                }
                (_, _, false) if is_revoked => continue,
                (_, false, true) => Fate::Outdated,
                (None, ..) => Fate::Deleted,
                (Some(_), true, _) => Fate::Lost,
                (Some(_), false, false) => Fate::LostOrDeleted,
            };
            self.keys.insert(key, fate);
            self.entries.insert(entries[position].index, (entries[position].clone(), true));
        }
    }

    /// Applies `entries` to an image with gaps. Skips and exports each entry whose effect depends on a key that may be
    /// wrong.
    pub fn continue_with_gaps(&mut self, image: &mut Image, entries: &[Entry]) -> Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        let mut live = image.live();
        // An absent key may be a lost one. A key that the entries write may get another revision than it had.
        let mut certain: BTreeSet<Bytes> = live.keys().cloned().collect();
        certain.retain(|key| !self.doubtful.contains(key) && !self.keys.contains_key(key));
        let mut replay = Replay::new(&image.records, image.records.len(), image.tables.clone())?;
        let (mut records, mut applied) = (Vec::new(), image.applied());
        for entry in entries {
            let operations = Operations::of(entry);
            let is_certain = |range: &KeyRange| matches!(range, KeyRange::One(key) if certain.contains(key));
            let has_lease = |id| LeaseId::from_wire(id).is_none_or(|id| replay.machine.lessor.contains(id));
            let may_lack_lease = image.broken.contains(&Bucket::Lease)
                && !operations.puts.iter().all(|put| has_lease(put.lease));
            if may_lack_lease || !operations.conditions.iter().all(is_certain) {
                self.skip(entry, true, &live, &mut |key| _ = certain.remove(key));
            } else {
                let Ok(written) = replay.apply(entry) else { break };
                for range in operations.deletes.iter().filter(|_| !operations.is_conditional()) {
                    keys_in(&self.keys, range)
                        .collect::<Vec<_>>()
                        .iter()
                        .for_each(|key| _ = self.keys.remove(key));
                }
                for slot in written {
                    let key = slot.record().key;
                    // The key's lost write may have detached it from the lease.
                    if self.keys.remove(key).is_some() && operations.revoked_lease.is_some() {
                        self.keys.insert(owned(key), Fate::LostOrDeleted);
                    }
                    self.doubtful.remove(key);
                    certain.remove(key);
                    // Only the keys of `live` are used from here on.
                    match slot.at.tombstone {
                        true => live.remove(key),
                        false => live.insert(owned(key), 0),
                    };
                    records.push(slot);
                }
            }
            applied = Applied { index: entry.index, term: entry.term };
        }
        replay.finish(image, records, applied);
        Ok(())
    }

    /// Exports the entries after the image's applied index, and names their keys.
    pub fn add_unapplied(&mut self, image: &Image, live: &Live, log: &Log) {
        let applied = image.applied().index;
        let verified = log.after(applied).iter().map(|entry| (entry, true));
        let is_missing = |entry: &&Entry| entry.index > applied && log.term_at(entry.index).is_none();
        let mut revoked = BTreeSet::new();
        for (entry, is_verified) in
            verified.chain(log.unverified.iter().filter(is_missing).map(|it| (it, false)))
        {
            self.skip(entry, is_verified, live, &mut |_| {});
            revoked.extend(Operations::of(entry).revoked_lease);
        }
        for (key, position) in live.iter().filter(|_| !revoked.is_empty()) {
            if revoked.contains(&image.records[*position].record().lease) {
                self.keys.insert(key.clone(), Fate::Outdated);
            }
        }
    }

    /// Exports an entry instead of applying it. Names the keys that it writes, and passes each to `on_key`.
    fn skip(&mut self, entry: &Entry, is_verified: bool, live: &Live, on_key: &mut dyn FnMut(&Bytes)) {
        let operations = Operations::of(entry);
        let deleted = operations.deletes.iter().flat_map(|range| keys_in(live, range));
        for key in deleted.chain(operations.puts.iter().map(|put| put.key.clone())) {
            on_key(&key);
            let fate = if live.contains_key(&key) { Fate::Outdated } else { Fate::LostOrDeleted };
            self.keys.insert(key, fate);
        }
        if !entry.data.is_empty() {
            self.entries.insert(entry.index, (entry.clone(), is_verified));
        }
    }
}

fn has_lease(image: &Image, id: LeaseId) -> bool {
    image.tables.get(Bucket::Lease, &lease::Record::key(id)).is_some()
}

fn keys_in<'m, V>(map: &'m BTreeMap<Bytes, V>, range: &'m KeyRange) -> impl Iterator<Item = Bytes> + 'm {
    let from = map.range::<Bytes, _>((Bound::Included(range.start()), Bound::Unbounded));
    from.map(|(key, _)| key).take_while(|key| range.contains(key)).cloned()
}

/// Returns the key of a record, even if its later fields are damaged.
pub(crate) fn key_in(mut value: &[u8]) -> Option<&[u8]> {
    const KEY_TAG: u8 = 0x0a;
    value = value.strip_prefix(&[KEY_TAG])?;
    let len = prost::encoding::decode_varint(&mut value).ok()?;
    let (key, rest) = value.split_at_checked(usize::try_from(len).ok()?)?;
    // No tag is zero, so the key has run into a lost sector.
    let is_cut = rest.first() == Some(&0) || (rest.is_empty() && key.last() == Some(&0));
    (!key.is_empty() && !is_cut).then_some(key)
}

/// The entries that may have written the records of one gap, or of several that cannot be told apart.
struct Span {
    /// Positions in the log.
    entries: Range<usize>,
    gap_end: RevisionPair,
}

/// The last write to a key within the spans.
struct LastWrite<'s> {
    position: usize,
    span: &'s Span,
    /// The lease of a put, which is 0 for none. `None` for a delete.
    lease: Option<i64>,
    /// Whether the entry has no condition.
    is_certain: bool,
}

/// Brackets each gap by the entries of the puts around it. Leaves out a gap that is older than the log.
fn spans_of_gaps(image: &Image, writers: &Writers, entry_count: usize) -> Vec<Span> {
    let is_put = |slot: &&Slot| !slot.at.tombstone && !slot.value.is_empty();
    let mut spans: Vec<Span> = Vec::new();
    for gap in &image.gaps {
        let end = match image.records[image.position(gap.end)..].iter().find(is_put) {
            Some(after) => writers.of(after).last().map_or(0, |writer| writer + 1),
            None => entry_count,
        };
        let before = image.records[..image.position(gap.start)].iter().rfind(is_put);
        let start =
            before.and_then(|before| writers.of(before).first().copied()).filter(|start| *start < end);
        let mut entries = start.unwrap_or(0)..end;
        while let Some(earlier) =
            spans.pop_if(|earlier| !entries.is_empty() && earlier.entries.end > entries.start)
        {
            entries = earlier.entries.start.min(entries.start)..earlier.entries.end.max(entries.end);
        }
        if !entries.is_empty() {
            spans.push(Span { entries, gap_end: gap.end });
        }
    }
    spans
}

/// Counts the records that are missing before a surviving record of the same key, going by the versions.
fn count_replaced(image: &Image) -> u64 {
    let compacted = image.compacted();
    let mut versions: BTreeMap<&[u8], (i64, i64)> = BTreeMap::new();
    let mut replaced = 0;
    for slot in image.records.iter().filter(|slot| !slot.value.is_empty()) {
        let Record { key, create_revision, version, .. } = slot.record();
        let previous = versions.insert(key, (create_revision, version));
        if slot.main() <= compacted {
            continue;
        }
        replaced += match previous {
            None | Some((0, _)) if slot.at.tombstone => 1,
            _ if slot.at.tombstone => 0,
            Some((created, earlier)) if created == create_revision => {
                version.saturating_sub(earlier).saturating_sub(1)
            }
            // Of the records before the compaction, only one was left.
            _ if create_revision <= compacted.to_wire() => 1,
            _ => version - 1,
        }
        .max(0) as u64;
    }
    replaced
}
