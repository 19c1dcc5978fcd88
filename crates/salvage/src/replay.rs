//! Applies log entries to an image in memory, with the same code as a member.

use std::sync::Arc;
use std::time::Duration;

use apply::{Alarms, CommandError, Request, State};
use bytes::Bytes;
use lease::{CheckpointPolicy, Lessor};
use membership::{MemberChange, MemberId};
use mvcc::{
    Answer, Change, ChangeKind, FileRef, FindHint, Record, RecordKey, RecordSource, SourceError, Store, Visit,
};
use raft::{ConfChangeType, ConfChangeV2, Entry, EntryKind};
use storage::{Applied, Bucket, SCHEDULED_COMPACT, Write};

use crate::error::{Error, Result};
use crate::image::{Image, Slot, Tables};
use crate::members::cluster_of;

pub(crate) struct Replay {
    state: State,
    pub lessor: Lessor,
    /// The tables after the entries applied so far.
    pub tables: Tables,
}

/// The entry cannot be applied.
pub(crate) struct Unappliable;

impl Replay {
    /// Starts from the first `count` of `records`.
    pub fn new(records: &Arc<Vec<Slot>>, count: usize, tables: Tables) -> Result<Replay> {
        let failed = |error: &dyn std::error::Error| Error::Unloadable(error.to_string());
        // The timing only sets the shortest TTL, for which the defaults are assumed.
        let config = lease::Config::for_election(10, Duration::from_millis(100), CheckpointPolicy::Off);
        let leases =
            tables.pairs(Bucket::Lease).filter_map(|(id, lease)| lease::Record::decode(id, lease).ok());
        let mut lessor = Lessor::restore(config, leases);
        let source = Arc::new(Source { records: records.clone(), count });
        let mut attach = |key: &[u8], id| _ = lessor.attach(id, key);
        let restored = Store::restore(source, tables.compactions(), &mut attach).map_err(|it| failed(&it))?;
        let alarms =
            Alarms::restore(tables.pairs(Bucket::Alarm).map(|(key, _)| key)).map_err(|it| failed(&it))?;
        let kinds = [auth::Bucket::Auth, auth::Bucket::AuthUsers, auth::Bucket::AuthRoles];
        let pairs = kinds.map(|kind| tables.pairs(kind.into()).map(move |(key, value)| (kind, key, value)));
        let auth = auth::Store::restore(pairs.into_iter().flatten()).map_err(|it| failed(&it))?;
        let state = State::new(restored.store, alarms, cluster_of(&tables)?, auth);
        Ok(Replay { state, lessor, tables })
    }

    /// Applies one entry. Returns the records that it has written.
    pub fn apply(&mut self, entry: &Entry) -> std::result::Result<Vec<Slot>, Unappliable> {
        if entry.kind != EntryKind::Normal {
            self.change_members(entry).ok_or(Unappliable)?;
        } else if !entry.data.is_empty() {
            match Request::decode(entry.data.clone()) {
                Ok(Request { caller, command, .. }) => {
                    let applied = self.state.apply(&mut self.lessor, &caller, command, Answer::Unwanted);
                    // A rejected request was rejected by the member, too.
                    let _rejected = applied.map_err(|_| Unappliable)?;
                }
                // The keys of the v2 API are no part of the database file.
                Err(CommandError::V2 { .. }) => {}
                Err(_) => return Err(Unappliable),
            }
        }
        let effects = self.state.take_effects();
        for write in effects.writes {
            self.tables.apply(match write {
                apply::Write::Membership(write) => write.into(),
                apply::Write::Auth(write) => write.into(),
                apply::Write::Lease { key, value } => Write { bucket: Bucket::Lease, key, value },
                apply::Write::Alarm { key, value } => Write { bucket: Bucket::Alarm, key, value },
                apply::Write::ScheduledCompaction { value } => Write::meta(SCHEDULED_COMPACT, value),
            });
        }
        Ok(effects.changes.into_iter().map(stored).collect())
    }

    /// Applies a configuration change to the list of members. Returns `None` if the entry is malformed.
    fn change_members(&mut self, entry: &Entry) -> Option<()> {
        let change = ConfChangeV2::from_entry(entry).ok()??;
        let [single] = change.changes[..] else { return Some(()) };
        let change = match single.change {
            ConfChangeType::AddNode => MemberChange::from_add_context(&change.context, false).ok()?,
            ConfChangeType::AddLearnerNode => MemberChange::from_add_context(&change.context, true).ok()?,
            ConfChangeType::UpdateNode => MemberChange::from_update_context(&change.context).ok()?,
            ConfChangeType::RemoveNode => MemberChange::Remove(MemberId(single.node_id)),
        };
        if self.state.cluster.validate(&change, usize::MAX).is_ok() {
            let writes = self.state.cluster.apply(change);
            self.state.record_membership(writes);
        }
        Some(())
    }

    /// Ends the replay, and moves its `records` and its tables into `image`, which is then at `applied`.
    pub fn finish(self, image: &mut Image, records: Vec<Slot>, applied: Applied) {
        let Replay { state, tables, .. } = self;
        // The store shares the image's records, which would be copied otherwise.
        drop(state);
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
