//! The multi-version key-value store. It keeps every revision of each key since the last compaction.
//!
//! The apply stage is the only writer and owns the [`Store`]. Readers load an immutable [`View`] and take no
//! lock. A record is encoded once, when it is written, and then shared by reference.
//!
//! The crate is a core: no IO, threads, clocks, randomness or unordered maps.

mod change;
mod chunk;
mod compaction;
mod error;
mod hash;
mod history;
mod index;
mod jump_list;
mod key_range;
mod range;
mod range_stream;
mod reader;
mod record;
mod restore;
mod revision;
mod sizes;
mod source;
mod store;
mod txn;
mod view;
pub mod watch;
mod write_txn;

pub use change::{Change, ChangeKind, Committed, LeaseChange};
pub use chunk::{Chunk, PendingRecord};
pub use compaction::{
    CompactionHash, CompactionJob, CompactionPlan, FINISHED_COMPACT_REVISION_KEY,
    SCHEDULED_COMPACT_REVISION_KEY, compact_revision_from_bytes, compact_revision_to_bytes,
};
pub use error::MvccError;
pub use hash::{Checksum, CompactionHashes, KEY_BUCKET, KvHash, hash_kv, hash_kv_with};
pub use history::{History, HistoryLimit, RevisionChanges};
pub use key_range::{Key, KeyRange};
pub use range::{
    RangeQuery, RangeResult, RangeSize, ReadAt, RecordRef, RevisionFilters, Sort, SortOrder, SortTarget, Want,
};
pub use range_stream::{LastChunk, RangeStream, StreamChunk};
pub use record::{MalformedRecord, Record, RecordWriter};
pub use restore::{CompactionsOnFile, Restored, Work, Workers};
pub use revision::{RECORD_KEY_LEN, RecordKey, RecordKeyBytes, Revision, RevisionPair, SUB_MAX};
pub use sizes::{KeySizes, RecordSize, Sizes};
pub use source::{
    FileRef, FindHint, MemorySource, RecordPages, RecordSource, SourceError, Visit, VisitRanked,
};
pub use store::{IndexCompactionState, Store};
pub use txn::{
    Answer, Compare, CompareTarget, DeleteRange, DeleteRangeResult, Op, OpResult, PrevKv, Put, PutLease,
    PutResult, PutValue, Relation, Txn, TxnResult,
};
pub use view::{View, ViewCell};
pub use write_txn::WriteTxn;
