//! One write transaction: one main revision, a sub revision per change.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use lease::LeaseId;

use crate::change::{Change, ChangeKind, Committed, LeaseChange};
use crate::chunk::PendingRecord;
use crate::error::MvccError;
use crate::index::{Lease, Modification};
use crate::key_range::{Key, KeyRange};
use crate::range::{RangeQuery, RangeResult};
use crate::reader::Reader;
use crate::record::{Record, varint_len};
use crate::revision::{RecordKey, Revision, RevisionPair};
use crate::source::{FindHint, SourceError};
use crate::store::Store;
use crate::txn::{
    Answer, DeleteRange, DeleteRangeResult, Op, OpResult, Path, PrevKv, Put, PutLease, PutResult, PutValue,
    Txn, TxnResult,
};
use crate::view::View;

/// An open write transaction. A rejected request (any [`MvccError`] but `Source`) changes nothing, so the
/// transaction may be dropped. After any change it must be committed, because the index has already been
/// updated. Otherwise the next [`Store::begin`] panics.
pub struct WriteTxn<'s> {
    store: &'s mut Store,
    /// Supplies the records that are already published.
    view: Arc<View>,
    changes: Vec<Change>,
    lease_changes: Vec<LeaseChange>,
}

impl<'s> WriteTxn<'s> {
    pub(crate) fn new(store: &'s mut Store) -> WriteTxn<'s> {
        let view = store.cell.load();
        WriteTxn { store, view, changes: Vec::new(), lease_changes: Vec::new() }
    }

    /// Returns the store's revision until the first change, and the next revision from then on.
    pub fn revision(&self) -> Revision {
        if self.changes.is_empty() { self.store.revision } else { self.store.revision.next() }
    }

    pub fn range(&self, query: &RangeQuery) -> Result<RangeResult, MvccError> {
        self.reader().range(query)
    }

    pub fn put(&mut self, put: &Put, lease_exists: &dyn Fn(LeaseId) -> bool) -> Result<PutResult, MvccError> {
        self.reader().check_put(put, lease_exists)?;
        self.execute_put(put).map_err(MvccError::Source)
    }

    pub fn delete_range(&mut self, delete: &DeleteRange) -> Result<DeleteRangeResult, MvccError> {
        let prev_kvs = match delete.prev_kv {
            PrevKv::Wanted => Some(self.range(&RangeQuery::latest(delete.keys.clone()))?),
            PrevKv::Unwanted => None,
        };
        let keys = self.live_keys(&delete.keys);
        for key in &keys {
            let lease = self.lease_of(self.store.index.get(key).map(|entry| *entry.latest()))?;
            self.delete(key, lease);
        }
        Ok(DeleteRangeResult { revision: self.revision(), deleted: keys.len(), prev_kvs })
    }

    /// Deletes a key whose lease is revoked, if the key exists. Reads no record, and reports no [`LeaseChange`].
    pub fn delete_revoked(&mut self, key: &[u8]) {
        if self.store.index.get(key).is_some_and(|entry| entry.is_live()) {
            self.delete(key, None);
        }
    }

    pub fn txn(
        &mut self,
        txn: &Txn,
        lease_exists: &dyn Fn(LeaseId) -> bool,
        answer: Answer,
    ) -> Result<TxnResult, MvccError> {
        let before = self.reader();
        let path = before.choose_path(txn)?;
        before.check_path(txn, &path, lease_exists)?;
        let mut result = self.execute_txn(txn, &path, answer)?;
        result.revision = self.revision();
        Ok(result)
    }

    pub fn commit(self) -> Committed {
        self.store.revision = self.revision();
        Committed { revision: self.store.revision, changes: self.changes, lease_changes: self.lease_changes }
    }

    fn reader(&self) -> Reader<'_> {
        Reader {
            index: &self.store.index,
            view: &self.view,
            source: self.view.source.strict().unwrap_or(&*self.view.source),
            open: &self.store.open,
            revision: self.revision(),
            compact_revision: self.store.compact_revision,
        }
    }

    fn execute_txn(&mut self, txn: &Txn, path: &Path, answer: Answer) -> Result<TxnResult, MvccError> {
        let mut nested = path.nested.iter();
        let mut responses = Vec::new();
        for op in txn.branch(path.succeeded) {
            responses.push(match op {
                Op::Range(query) => OpResult::Range(match answer {
                    Answer::Wanted => self.range(query)?,
                    Answer::Unwanted => self.reader().empty_result(),
                }),
                Op::Put(put) => OpResult::Put(self.execute_put(put)?),
                Op::DeleteRange(delete) => OpResult::DeleteRange(self.delete_range(delete)?),
                Op::Txn(inner) => {
                    let path = nested.next().expect("choose_path made one path per nested transaction");
                    OpResult::Txn(self.execute_txn(inner, path, answer)?)
                }
            });
        }
        Ok(TxnResult { succeeded: path.succeeded, revision: self.revision(), responses })
    }

    /// Executes a put that has passed `check_put`, so the key exists if the put keeps its value or lease.
    fn execute_put(&mut self, put: &Put) -> Result<PutResult, SourceError> {
        let before =
            if put.keeps() || put.prev_kv == PrevKv::Wanted { self.latest_record(&put.key)? } else { None };
        let kept = match &before {
            Some(bytes) => Record::parse(bytes).map_err(|_| self.malformed(&put.key))?,
            None => Record::default(),
        };
        let value = match &put.value {
            PutValue::Set(value) => value,
            PutValue::Keep => kept.value,
        };
        let lease = match put.lease {
            PutLease::Set(lease) => lease,
            PutLease::Keep => kept.lease_id(),
        };
        let revision = self.put_record(&put.key, value, lease)?;
        let prev_kv = before.filter(|_| put.prev_kv == PrevKv::Wanted);
        Ok(PutResult { revision, prev_kv })
    }

    fn put_record(
        &mut self,
        key: &[u8],
        value: &[u8],
        lease: Option<LeaseId>,
    ) -> Result<Revision, SourceError> {
        let at = self.next_pair();
        let entry = self.store.index.get(key);
        let previous = entry.and_then(|entry| entry.live_at(self.store.revision)).map(Modification::revision);
        let latest = entry.map(|entry| *entry.latest()).filter(|latest| !latest.is_tombstone());
        let old_lease = self.lease_of(latest)?;
        let (create_revision, version) =
            latest.map_or((at.main, 1), |latest| (latest.create_revision, latest.version + 1));
        let record = self.store.writer.write(&Record {
            key,
            create_revision: create_revision.to_wire(),
            mod_revision: at.main.to_wire(),
            version: version as i64,
            value,
            lease: LeaseId::to_wire(lease),
        });
        let has_lease = if lease.is_some() { Lease::Some } else { Lease::None };
        let put = Modification::put(at, create_revision, version, has_lease);
        self.store.index.push(key, put.with_size(record.len()));
        let key = key_in(&record, key.len());
        self.record_lease_change(&key, old_lease, lease);
        self.store.open.push(PendingRecord { key: RecordKey::put(at), value: record.clone() });
        let kind = ChangeKind::Put { created: create_revision == at.main };
        self.changes.push(Change { revision: at, key, kv: record, kind, previous });
        Ok(at.main)
    }

    /// Deletes a key that exists.
    fn delete(&mut self, key: &[u8], old_lease: Option<LeaseId>) {
        let at = self.next_pair();
        let entry = self.store.index.get(key);
        let previous = entry.and_then(|entry| entry.live_at(self.store.revision)).map(Modification::revision);
        let tombstone = self.store.writer.tombstone(key, at.main);
        self.store.index.push(key, Modification::tombstone(at).with_size(tombstone.stored.len()));
        let key = key_in(&tombstone.event, key.len());
        self.record_lease_change(&key, old_lease, None);
        self.store.open.push(PendingRecord { key: RecordKey::tombstone(at), value: tombstone.stored });
        let kind = ChangeKind::Delete;
        self.changes.push(Change { revision: at, key, kv: tombstone.event, kind, previous });
    }

    fn next_pair(&self) -> RevisionPair {
        let sub = u32::try_from(self.changes.len()).unwrap_or(u32::MAX);
        RevisionPair::new(self.store.revision.next(), sub)
    }

    fn live_keys(&self, range: &KeyRange) -> Vec<Key> {
        let mut keys = Vec::new();
        self.store.index.walk(range, &mut |key, entry| {
            if entry.is_live() {
                keys.push(Bytes::copy_from_slice(key));
            }
            ControlFlow::Continue(())
        });
        keys
    }

    fn latest_record(&self, key: &[u8]) -> Result<Option<Bytes>, SourceError> {
        let latest = self.store.index.get(key).filter(|entry| entry.is_live()).map(|entry| entry.latest());
        let Some(latest) = latest else { return Ok(None) };
        let reader = self.reader();
        let found = reader.find(latest.revision(), &mut FindHint::default())?;
        Ok(Some(reader.owned(found)))
    }

    fn lease_of(&self, latest: Option<Modification>) -> Result<Option<LeaseId>, SourceError> {
        match latest {
            Some(latest) if latest.has_lease() => {
                self.reader().with_record(&latest, &mut FindHint::default(), |record| record.lease_id())
            }
            _ => Ok(None),
        }
    }

    fn record_lease_change(&mut self, key: &Key, old: Option<LeaseId>, new: Option<LeaseId>) {
        // Report an unchanged lease too. A restored key may name a missing lease and so be unattached. If
        // that lease is granted later, putting the key again must attach it.
        if old != new || new.is_some() {
            self.lease_changes.push(LeaseChange { key: key.clone(), old, new });
        }
    }

    fn malformed(&self, key: &[u8]) -> SourceError {
        let latest = self.store.index.get(key).map(|entry| entry.latest().revision());
        SourceError::MalformedRecord(latest.unwrap_or_default())
    }
}

/// Returns the key as a slice of a freshly encoded record, where it follows the first tag and length.
fn key_in(record: &Bytes, key_len: usize) -> Key {
    if key_len == 0 {
        return Key::new();
    }
    let start = 1 + varint_len(key_len as u64);
    record.slice(start..start + key_len)
}
