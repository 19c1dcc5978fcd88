//! Tables of changes: which keys the entries of a stretch of the log put or deleted.
//!
//! An entry alone does not tell that, because the outcome of a transaction or a revoke depends on the state. The
//! nightly proof replays the log anyway, and feeds a [`Builder`]. A table holds no values: a [`Row`] points into its entry.

mod builder;
mod lookup;
mod select;
mod table;
#[cfg(test)]
mod tests;

use std::fmt;

use apply::{Command, Request};
use bytes::Bytes;
use jiff::Timestamp;
use mvcc::{Change, ChangeKind, Record, Revision};
use proto::etcdserverpb::PutRequest;
use proto::etcdserverpb::request_op::Request as Op;
use raft::{Entry, Index};

pub use builder::Builder;
pub use lookup::{EraRows, Lookup};
pub use select::{Version, Versions, select};

use crate::names::{Name, fields, parse_index, parse_time, time_text};

/// A table with all changes of the entries `first..=last`. Tables may overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableName {
    /// The time of the last entry.
    pub time: Timestamp,
    pub first: Index,
    pub last: Index,
    /// The revision of the newest change, or zero if the table has none.
    pub revision: Revision,
    /// The size of the directory, with which the file ends.
    directory_bytes: u64,
}

impl Name for TableName {
    const FOLDER: &'static str = "changes";

    fn parse(text: &str) -> Option<TableName> {
        let [time, first, last, revision, directory_bytes] = fields(text.strip_suffix(".table")?)?;
        let (first, last) = (parse_index(first)?, parse_index(last)?);
        let (time, directory_bytes) = (parse_time(time)?, directory_bytes.parse().ok()?);
        let revision = Revision::from_wire(revision.parse().ok()?)?;
        (first <= last).then_some(TableName { time, first, last, revision, directory_bytes })
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TableName { time, first, last, revision, directory_bytes } = *self;
        write!(f, "{}-{}-{}-{revision}-{directory_bytes}.table", time_text(time), first.0, last.0)
    }
}

/// The keys that a lookup asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selector {
    Key(Bytes),
    /// All keys with this [`parent`].
    Parent(Bytes),
}

impl Selector {
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Selector::Key(one) => one == key,
            Selector::Parent(name) => name == parent(key),
        }
    }
}

/// Returns the part of a key between its last two slashes. In Kubernetes' keys that is the namespace, if they have one.
pub fn parent(key: &[u8]) -> &[u8] {
    key.rsplit(|byte| *byte == b'/').nth(1).unwrap_or_default()
}

/// One change of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    pub index: Index,
    pub revision: Revision,
    /// The first time at which the entry is known to have been committed.
    pub time: Timestamp,
    pub action: Action,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Delete,
    /// A put with `ignore_value`: the value is that of the row before.
    Keep,
    /// The value is that of the entry's put at `position`, counted over all its branches.
    Put {
        position: u32,
        is_creation: bool,
    },
}

impl Row {
    /// Returns the rows of changes that `entry` made, with their keys.
    fn all_of<'a>(
        entry: &Entry,
        time: Timestamp,
        changes: impl IntoIterator<Item = &'a Change>,
    ) -> impl Iterator<Item = (&'a Bytes, Row)> {
        let mut entry_puts = None;
        changes.into_iter().map(move |change| {
            let action = match change.kind {
                ChangeKind::Delete => Action::Delete,
                ChangeKind::Put { created } => {
                    let value = Record::parse(&change.kv).expect("apply wrote the record").value;
                    let is_source =
                        |put: &PutRequest| !put.ignore_value && put.key == change.key && put.value == value;
                    let position = entry_puts.get_or_insert_with(|| puts(entry)).iter().position(is_source);
                    position
                        .map_or(Action::Keep, |at| Action::Put { position: at as u32, is_creation: created })
                }
            };
            (&change.key, Row { index: entry.index, revision: change.revision.main, time, action })
        })
    }
}

/// Returns the value of an [`Action::Put`], or `None` if the entry has no put of `key` at that position.
fn value_at(entry: &Entry, position: u32, key: &[u8]) -> Option<Bytes> {
    let put = puts(entry).into_iter().nth(position as usize).filter(|put| put.key == key)?;
    // A slice would keep the entry's whole piece in memory.
    Some(Bytes::copy_from_slice(&put.value))
}

/// Returns the puts in all branches of an entry. Their order is part of the tables' format.
fn puts(entry: &Entry) -> Vec<PutRequest> {
    let mut txns = match Request::decode(entry.data.clone()).map(|request| request.command) {
        Ok(Command::Put(put)) => return vec![put],
        Ok(Command::Txn(txn)) => vec![txn],
        _ => Vec::new(),
    };
    let mut puts = Vec::new();
    while let Some(txn) = txns.pop() {
        for op in txn.success.into_iter().chain(txn.failure).filter_map(|op| op.request) {
            match op {
                Op::RequestPut(put) => puts.push(put),
                Op::RequestTxn(nested) => txns.push(nested),
                Op::RequestRange(_) | Op::RequestDeleteRange(_) => {}
            }
        }
    }
    puts
}
