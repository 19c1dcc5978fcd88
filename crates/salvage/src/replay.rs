//! Applies log entries to an image in memory, with the same code as a member.

use std::sync::Arc;

use bytes::Bytes;
use mvcc::{Change, ChangeKind, FileRef, FindHint, Record, RecordKey, RecordSource, SourceError, Visit};
use raft::Entry;
use replay::Machine;
use replay::tables::file_write;
use storage::{Applied, Bucket};

use crate::error::{Error, Result};
use crate::image::{Image, Slot, Tables};

pub(crate) struct Replay {
    pub machine: Machine,
    /// The tables after the entries applied so far.
    pub tables: Tables,
}

/// The entry cannot be applied.
pub(crate) struct Unappliable;

impl Replay {
    /// Starts from the first `count` of `records`.
    pub fn new(records: &Arc<Vec<Slot>>, count: usize, tables: Tables) -> Result<Replay> {
        let leases = tables
            .pairs(Bucket::Lease)
            .filter_map(|(id, lease)| lease::Record::decode(id, lease).ok())
            .collect();
        let source = Arc::new(Source { records: records.clone(), count });
        let restored =
            Machine::restore(&tables, leases, source, tables.compactions(), &|_, work| work(&mut || ()));
        let (machine, _) = restored.map_err(|error| Error::Unloadable(error.to_string()))?;
        Ok(Replay { machine, tables })
    }

    /// Applies one entry. Returns the records that it has written.
    pub fn apply(&mut self, entry: &Entry) -> std::result::Result<Vec<Slot>, Unappliable> {
        let effects = self.machine.apply(entry).map_err(|_| Unappliable)?;
        effects.writes.into_iter().for_each(|write| self.tables.apply(file_write(write)));
        Ok(effects.changes.into_iter().map(stored).collect())
    }

    /// Ends the replay, and moves its `records` and its tables into `image`, which is then at `applied`.
    pub fn finish(self, image: &mut Image, records: Vec<Slot>, applied: Applied) {
        let Replay { machine, tables } = self;
        // The store shares the image's records, which would be copied otherwise.
        drop(machine);
        Arc::make_mut(&mut image.records).extend(records);
        image.tables = tables;
        image.tables.set_applied(applied);
    }
}

/// Applies `entries` to an image without gaps. Stops before an entry that cannot be applied.
pub(crate) fn continue_whole(image: &mut Image, entries: &[Entry]) -> Result<()> {
    if entries.is_empty() {
        return Ok(());
    }
    let mut replay = Replay::new(&image.records, image.records.len(), image.tables.clone())?;
    let (mut records, mut applied) = (Vec::new(), image.applied());
    for entry in entries {
        let Ok(written) = replay.apply(entry) else { break };
        records.extend(written);
        applied = Applied { index: entry.index, term: entry.term };
    }
    replay.finish(image, records, applied);
    Ok(())
}

/// Returns the record that the database file holds for a change.
fn stored(change: Change) -> Slot {
    match change.kind {
        ChangeKind::Put { .. } => Slot::checked(RecordKey::put(change.revision), change.kv),
        ChangeKind::Delete => {
            let mut value = Vec::new();
            Record { key: &change.key, ..Record::default() }.encode(&mut value);
            Slot::checked(RecordKey::tombstone(change.revision), Bytes::from(value))
        }
    }
}

/// The first `count` records of an image. The offset of a [`FileRef`] is a record's position.
struct Source {
    records: Arc<Vec<Slot>>,
    count: usize,
}

impl Source {
    fn position(&self, key: &[u8]) -> usize {
        self.records[..self.count].partition_point(|slot| *slot.at.to_bytes() < *key)
    }
}

impl RecordSource for Source {
    fn find(&self, key: &[u8], _: &mut FindHint) -> std::result::Result<Option<FileRef>, SourceError> {
        let position = self.position(key);
        let slot = self.records[..self.count].get(position).filter(|slot| *slot.at.to_bytes() == *key);
        Ok(slot.map(|slot| FileRef { offset: position as u64, len: slot.value.len() as u32 }))
    }

    fn bytes(&self, at: FileRef) -> &[u8] {
        &self.records[at.offset as usize].value[..at.len as usize]
    }

    fn scan(&self, from: &[u8], visit: &mut Visit<'_>) -> std::result::Result<(), SourceError> {
        let slots = &self.records[self.position(from)..self.count];
        let _stopped = slots.iter().try_for_each(|slot| visit(&slot.at.to_bytes(), &slot.value));
        Ok(())
    }
}
