//! Transactions: compares choose a branch, its operations are checked, then executed.
//!
//! All compares, including nested ones, and all checks see the state before the transaction. Operations see
//! the writes of earlier operations. Nothing is executed unless every operation will succeed.

use std::cmp::Ordering;
use std::ops::ControlFlow;

use bytes::Bytes;
use lease::LeaseId;

use crate::error::MvccError;
use crate::index::Modification;
use crate::key_range::{Key, KeyRange};
use crate::range::{RangeQuery, RangeResult};
use crate::reader::Reader;
use crate::record::Record;
use crate::revision::Revision;
use crate::source::{FindHint, SourceError};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// All must hold for `success` to be chosen.
    pub compares: Vec<Compare>,
    pub success: Vec<Op>,
    pub failure: Vec<Op>,
}

impl Txn {
    /// Returns whether both branches contain only ranges, so that [`crate::View::read_txn`] can run the
    /// transaction. A nested transaction always counts as a write.
    pub fn is_read_only(&self) -> bool {
        self.success.iter().chain(&self.failure).all(|op| matches!(op, Op::Range(_)))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    Range(RangeQuery),
    Put(Put),
    DeleteRange(DeleteRange),
    Txn(Box<Txn>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Put {
    pub key: Key,
    pub value: PutValue,
    pub lease: PutLease,
    pub prev_kv: PrevKv,
}

impl Put {
    /// Returns whether the put keeps the old value or lease, which requires the key to exist.
    pub(crate) fn keeps(&self) -> bool {
        self.value == PutValue::Keep || self.lease == PutLease::Keep
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PutValue {
    Set(Bytes),
    /// `ignore_value`: the key must exist.
    Keep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PutLease {
    Set(Option<LeaseId>),
    /// `ignore_lease`: the key must exist.
    Keep,
}

/// Whether the response includes the previous records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PrevKv {
    #[default]
    Unwanted,
    Wanted,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteRange {
    pub keys: KeyRange,
    pub prev_kv: PrevKv,
}

/// A condition that must be true for every key of the range. The stored value is the left operand: `Greater`
/// means stored > given. If the range has no keys, numeric targets count as zero and value comparisons are
/// false.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    pub keys: KeyRange,
    pub relation: Relation,
    pub target: CompareTarget,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    Equal,
    Greater,
    Less,
    NotEqual,
    /// Compat: an unknown enum value. The compare is true (`etcdserver/txn/txn.go`, compareKV), except for
    /// the value of a missing key.
    Undefined,
}

/// The field to compare, and its operand. An operand missing on the wire is zero or empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompareTarget {
    Version(i64),
    Create(i64),
    Mod(i64),
    Value(Bytes),
    Lease(i64),
    /// Compat: an unknown enum value. It always compares as equal.
    Undefined,
}

/// Whether a client of this member needs the results of a transaction's ranges. If not, the reads are
/// skipped, which does not affect the resulting state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    Wanted,
    Unwanted,
}

#[derive(Clone)]
pub struct TxnResult {
    pub succeeded: bool,
    /// The store's revision after the transaction, for the response header. The header of a nested
    /// transaction stays empty on the wire.
    pub revision: Revision,
    /// One per operation of the chosen branch.
    pub responses: Vec<OpResult>,
}

#[derive(Clone)]
pub enum OpResult {
    Range(RangeResult),
    Put(PutResult),
    DeleteRange(DeleteRangeResult),
    Txn(TxnResult),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutResult {
    pub revision: Revision,
    /// The previous encoded record. `None` if the key did not exist or `prev_kv` was not requested.
    pub prev_kv: Option<Bytes>,
}

#[derive(Clone)]
pub struct DeleteRangeResult {
    /// The transaction's revision, or the store's if the transaction has changed nothing so far.
    pub revision: Revision,
    pub deleted: usize,
    /// `None` unless `prev_kv` was requested.
    pub prev_kvs: Option<RangeResult>,
}

/// The branch chosen by a transaction's compares, and the paths of the transactions nested in that branch, in
/// order.
pub(crate) struct Path {
    pub succeeded: bool,
    pub nested: Vec<Path>,
}

impl Txn {
    pub(crate) fn branch(&self, succeeded: bool) -> &[Op] {
        if succeeded { &self.success } else { &self.failure }
    }
}

impl Reader<'_> {
    pub fn choose_path(&self, txn: &Txn) -> Result<Path, SourceError> {
        let succeeded = self.compares_hold(txn)?;
        let mut nested = Vec::new();
        for op in txn.branch(succeeded) {
            if let Op::Txn(inner) = op {
                nested.push(self.choose_path(inner)?);
            }
        }
        Ok(Path { succeeded, nested })
    }

    fn compares_hold(&self, txn: &Txn) -> Result<bool, SourceError> {
        for compare in &txn.compares {
            if !self.compare(compare)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// See [`crate::View::creations`].
    pub fn creations<'a>(&self, op: &'a Op) -> Result<Vec<&'a Put>, SourceError> {
        let (mut creations, mut waiting) = (Vec::new(), vec![op]);
        while let Some(op) = waiting.pop() {
            match op {
                Op::Put(put) if !put.keeps() && !self.exists(&put.key) => creations.push(put),
                Op::Txn(txn) => waiting.extend(txn.branch(self.compares_hold(txn)?)),
                Op::Put(_) | Op::Range(_) | Op::DeleteRange(_) => {}
            }
        }
        Ok(creations)
    }

    pub fn exists(&self, key: &[u8]) -> bool {
        self.index.get(key).is_some_and(|entry| entry.is_live())
    }

    /// Checks the operations on the path and returns the error of the first one that would fail.
    pub fn check_path(
        &self,
        txn: &Txn,
        path: &Path,
        lease_exists: &dyn Fn(LeaseId) -> bool,
    ) -> Result<(), MvccError> {
        self.check_branch(txn, path, lease_exists, &mut None)
    }

    /// Checks one branch. Earlier operations delete all keys from `deleted_from` on. Only such open-ended
    /// deletes are tracked, because a valid transaction never puts a key into any other range that it
    /// deletes.
    fn check_branch<'a>(
        &self,
        txn: &'a Txn,
        path: &Path,
        lease_exists: &dyn Fn(LeaseId) -> bool,
        deleted_from: &mut Option<&'a Key>,
    ) -> Result<(), MvccError> {
        let mut nested = path.nested.iter();
        for op in txn.branch(path.succeeded) {
            match op {
                Op::Range(query) => self.check_in_txn(query.at)?,
                Op::Put(put) if put.keeps() && deleted_from.is_some_and(|from| put.key >= *from) => {
                    return Err(MvccError::KeyNotFound);
                }
                Op::Put(put) => self.check_put(put, lease_exists)?,
                Op::DeleteRange(DeleteRange { keys: KeyRange::From(start), .. }) => {
                    *deleted_from = (*deleted_from).into_iter().chain([start]).min();
                }
                Op::DeleteRange(_) => {}
                Op::Txn(inner) => {
                    let path = nested.next().expect("choose_path made one path per nested transaction");
                    self.check_branch(inner, path, lease_exists, deleted_from)?;
                }
            }
        }
        Ok(())
    }

    pub fn check_put(&self, put: &Put, lease_exists: &dyn Fn(LeaseId) -> bool) -> Result<(), MvccError> {
        if let PutLease::Set(Some(lease)) = put.lease
            && !lease_exists(lease)
        {
            return Err(MvccError::LeaseNotFound(lease));
        }
        if put.keeps() && !self.exists(&put.key) { Err(MvccError::KeyNotFound) } else { Ok(()) }
    }

    pub fn read_txn(&self, txn: &Txn) -> Result<TxnResult, MvccError> {
        assert!(txn.is_read_only(), "a view cannot execute writes");
        let path = self.choose_path(txn)?;
        self.check_path(txn, &path, &|_| false)?;
        let mut responses = Vec::new();
        for op in txn.branch(path.succeeded) {
            if let Op::Range(query) = op {
                responses.push(OpResult::Range(self.range(query)?));
            }
        }
        Ok(TxnResult { succeeded: path.succeeded, revision: self.revision, responses })
    }

    fn compare(&self, compare: &Compare) -> Result<bool, SourceError> {
        let mut hint = FindHint::default();
        let mut outcome = Ok(true);
        let mut found = false;
        self.index.walk_live(&compare.keys, self.revision, &mut |_, entry| {
            let Some(latest) = Some(entry.latest()).filter(|_| entry.is_live()) else {
                return ControlFlow::Continue(());
            };
            found = true;
            outcome = self.compare_one(compare, latest, &mut hint);
            if matches!(outcome, Ok(true)) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        if found { outcome } else { Ok(compare_missing(compare)) }
    }

    fn compare_one(
        &self,
        compare: &Compare,
        latest: &Modification,
        hint: &mut FindHint,
    ) -> Result<bool, SourceError> {
        let ordering = match &compare.target {
            CompareTarget::Version(given) => (latest.version as i64).cmp(given),
            CompareTarget::Create(given) => latest.create_revision.to_wire().cmp(given),
            CompareTarget::Mod(given) => latest.main().to_wire().cmp(given),
            CompareTarget::Lease(given) if !latest.has_lease() => 0.cmp(given),
            CompareTarget::Lease(given) => {
                self.with_record(latest, hint, |record| record.lease.cmp(given))?
            }
            CompareTarget::Value(given) => {
                self.with_record(latest, hint, |record| record.value.cmp(&given[..]))?
            }
            CompareTarget::Undefined => Ordering::Equal,
        };
        Ok(compare.relation.holds(ordering))
    }

    pub fn with_record<R>(
        &self,
        at: &Modification,
        hint: &mut FindHint,
        read: impl FnOnce(&Record<'_>) -> R,
    ) -> Result<R, SourceError> {
        let found = self.find(at.revision(), hint)?;
        match Record::parse(self.bytes(&found)) {
            Ok(record) => Ok(read(&record)),
            Err(_) => Err(SourceError::MalformedRecord(at.revision())),
        }
    }
}

fn compare_missing(compare: &Compare) -> bool {
    match &compare.target {
        CompareTarget::Version(given)
        | CompareTarget::Create(given)
        | CompareTarget::Mod(given)
        | CompareTarget::Lease(given) => compare.relation.holds(0.cmp(given)),
        // Compat: the wire cannot distinguish a missing value from an empty one, so a missing key never
        // matches.
        CompareTarget::Value(_) => false,
        CompareTarget::Undefined => compare.relation.holds(Ordering::Equal),
    }
}

impl Relation {
    fn holds(self, stored_to_given: Ordering) -> bool {
        match self {
            Relation::Equal => stored_to_given.is_eq(),
            Relation::Greater => stored_to_given.is_gt(),
            Relation::Less => stored_to_given.is_lt(),
            Relation::NotEqual => stored_to_given.is_ne(),
            Relation::Undefined => true,
        }
    }
}
