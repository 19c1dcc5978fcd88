//! Results of applied requests, before they are encoded as responses.

use bytes::Bytes;
use lease::LeaseId;
use mvcc::Revision;

use crate::alarms::Alarm;

/// The result of one applied request. Records are encoded `mvccpb.KeyValue`s.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    Range(RangeOutcome),
    Put(PutOutcome),
    DeleteRange(DeleteRangeOutcome),
    Txn {
        /// The revision that the txn created, or the store's current revision if it changed nothing.
        revision: Revision,
        txn: TxnOutcome,
    },
    Compaction,
    LeaseGrant {
        id: LeaseId,
        /// The granted TTL, which may be longer than requested.
        ttl_secs: i64,
    },
    LeaseRevoke {
        revision: Revision,
        /// Number of keys deleted with the lease.
        deletes: u64,
    },
    LeaseCheckpoint,
    /// The alarms that the request listed, raised or disarmed.
    Alarm(Vec<Alarm>),
    /// A membership or version change, which returns no data.
    Done,
    Auth(auth::Answer),
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct RangeOutcome {
    /// The revision for the response header.
    pub revision: Revision,
    pub records: Vec<Bytes>,
    /// Number of keys in the range, ignoring the limit.
    pub count: u64,
    pub more: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct PutOutcome {
    pub revision: Revision,
    pub previous: Option<Bytes>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct DeleteRangeOutcome {
    pub revision: Revision,
    pub deleted: u64,
    /// The deleted records in key order. Empty unless the request set `prev_kv`.
    pub previous: Vec<Bytes>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct TxnOutcome {
    pub succeeded: bool,
    /// One result per operation of the executed branch, in order.
    pub responses: Vec<OpOutcome>,
}

impl TxnOutcome {
    /// Returns the number of keys that were put or deleted.
    pub fn written_keys(&self) -> u64 {
        let written = self.responses.iter().map(|response| match response {
            OpOutcome::Range(_) => 0,
            OpOutcome::Put(_) => 1,
            OpOutcome::DeleteRange(delete) => delete.deleted,
            OpOutcome::Txn(nested) => nested.written_keys(),
        });
        written.sum()
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum OpOutcome {
    Range(RangeOutcome),
    Put(PutOutcome),
    DeleteRange(DeleteRangeOutcome),
    /// Compat: the response to a nested txn has a header, but it is empty.
    Txn(TxnOutcome),
}
