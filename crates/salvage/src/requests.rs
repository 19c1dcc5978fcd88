//! Which keys a log entry writes and reads, as far as the entry itself tells.

use std::collections::BTreeMap;

use apply::{Command, Request};
use bytes::Bytes;
use crc32c::crc32c;
use mvcc::{KeyRange, Record};
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{DeleteRangeRequest, PutRequest, TxnRequest, request_op};
use raft::{Entry, EntryKind};

use crate::image::Slot;

/// Returns `None` for an entry that holds no request, or one that does not decode.
pub(crate) fn request(entry: &Entry) -> Option<Request> {
    let has_request = entry.kind == EntryKind::Normal && !entry.data.is_empty();
    has_request.then(|| Request::decode(entry.data.clone()).ok()).flatten()
}

pub(crate) fn command(entry: &Entry) -> Option<Command> {
    request(entry).map(|request| request.command)
}

/// Returns whether a command can change which later commands are refused.
pub(crate) fn changes_admission(command: &Command) -> bool {
    use auth::Command::{Authenticate, RoleGet, RoleList, Status, UserGet, UserList};
    match command {
        Command::Auth(command) => !matches!(
            command,
            Authenticate(_) | Status(_) | UserGet(_) | UserList(_) | RoleGet(_) | RoleList(_)
        ),
        Command::Alarm(request) => request.action != AlarmAction::Get as i32,
        _ => false,
    }
}

/// The operations of an entry, in all branches.
#[derive(Default)]
pub(crate) struct Operations {
    pub puts: Vec<PutRequest>,
    pub deletes: Vec<KeyRange>,
    /// The keys whose state decides what the entry writes.
    pub conditions: Vec<KeyRange>,
    /// Whether a condition chooses between two branches that both write.
    pub has_alternatives: bool,
    pub revoked_lease: Option<i64>,
}

impl Operations {
    pub fn of(entry: &Entry) -> Operations {
        let mut operations = Operations::default();
        match command(entry) {
            Some(Command::Put(put)) => operations.put(put),
            Some(Command::DeleteRange(delete)) => operations.delete(delete),
            Some(Command::Txn(txn)) => operations.txn(txn),
            Some(Command::LeaseRevoke(revoke)) => operations.revoked_lease = Some(revoke.id),
            _ => {}
        }
        operations
    }

    fn put(&mut self, put: PutRequest) {
        if put.ignore_value || put.ignore_lease {
            self.conditions.push(KeyRange::One(put.key.clone()));
        }
        self.puts.push(put);
    }

    fn delete(&mut self, delete: DeleteRangeRequest) {
        self.deletes.push(KeyRange::from_wire(delete.key, delete.range_end));
    }

    fn txn(&mut self, txn: TxnRequest) {
        let failure = if txn.compare.is_empty() { Vec::new() } else { txn.failure };
        let compared = txn.compare.into_iter();
        self.conditions.extend(compared.map(|compare| KeyRange::from_wire(compare.key, compare.range_end)));
        let branches = [txn.success, failure].map(|branch| {
            let before = self.puts.len() + self.deletes.len();
            for operation in branch {
                match operation.request {
                    Some(request_op::Request::RequestPut(put)) => self.put(put),
                    Some(request_op::Request::RequestDeleteRange(delete)) => self.delete(delete),
                    Some(request_op::Request::RequestTxn(nested)) => self.txn(nested),
                    Some(request_op::Request::RequestRange(_)) | None => {}
                }
            }
            self.puts.len() + self.deletes.len() > before
        });
        self.has_alternatives |= branches == [true, true];
    }

    pub fn is_conditional(&self) -> bool {
        !self.conditions.is_empty()
    }

    pub fn has_writes(&self) -> bool {
        !self.puts.is_empty() || !self.deletes.is_empty() || self.revoked_lease.is_some()
    }

    /// Returns whether one of the puts has the key and the value of `record`.
    pub fn has_put_of(&self, record: &Record<'_>) -> bool {
        self.puts.iter().any(|put| put.key == record.key && put.value == record.value)
    }
}

/// Finds the entries that may have written a record, by checksums of its key and value.
pub(crate) struct Writers(BTreeMap<(u32, u32), Vec<usize>>);

impl Writers {
    pub fn among(entries: &[Entry]) -> Writers {
        let mut writers: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for (position, entry) in entries.iter().enumerate() {
            for put in Operations::of(entry).puts {
                writers.entry((crc32c(&put.key), crc32c(&put.value))).or_default().push(position);
            }
        }
        Writers(writers)
    }

    /// Returns positions among the entries, in ascending order.
    pub fn of(&self, slot: &Slot) -> &[usize] {
        let record = slot.record();
        let found = self.0.get(&(crc32c(record.key), crc32c(record.value)));
        found.filter(|_| !slot.at.tombstone).map_or(&[], Vec::as_slice)
    }
}

/// Copies a key out of a mapping or a log segment.
pub(crate) fn owned(key: &[u8]) -> Bytes {
    Bytes::copy_from_slice(key)
}
