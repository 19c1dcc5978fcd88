//! etcd's database file: a B+tree in bbolt's format, always left in a state that bbolt opens.
//!
//! A single writer changes the tree by copy-on-write, so readers keep seeing the state they began with. The
//! file is mapped once, with address space reserved for growth, so growing it never waits for readers. The
//! kernel's page cache is the only cache.
//!
//! A commit writes the changed pages, syncs, writes one of the two meta pages, and syncs again: a power
//! cut leaves either the state before or the state after. The freelist is not stored with every commit;
//! opening finds the free pages by walking the branch pages, or reads the list that [`Db::close`] left.
//!
//! Each page's CRC-32C is stored in its parent, and the root's in the meta page's [`Seal`]. bbolt ignores these bytes.
//! A page is checked when it is entered; see [`Checks`]. [`Db::seal`] adds the CRCs that bbolt's commits left out,
//! [`Scrub`] compares the disk's content with them, and [`RawFile`] reads what is left of a damaged file.
//!
//! The file's content is untrusted: damage yields [`Error::Corrupt`]. bbolt checks the whole tree when it opens a
//! file. To read each leaf only once, those checks are made by [`Bucket::leaves`] here. Before relying on a file,
//! read every bucket that way, or call [`ReadTx::verify`].

mod arena;
mod check;
mod checked;
mod checksum;
pub mod copy;
mod cursor;
mod db;
mod error;
mod find_near;
mod find_sorted;
mod freelist;
mod leaves;
mod meta;
mod node;
mod order;
mod page;
mod page_reader;
mod raw;
mod reach;
mod read;
mod read_ahead;
mod reservation;
mod scan;
mod scrub;
mod seal;
mod write;

pub use check::{Finding, check};
pub use checked::{CheckExpiry, Checks};
pub use cursor::Cursor;
pub use db::{Db, Layout, Options, Stats};
pub use error::{Error, Result};
pub use leaves::Leaves;
pub use page::ValueRef;
pub use page_reader::{BadPage, ReadAt};
pub use raw::{Commit, LooseLeaf, RawFile, RawRecord, Reached, Seen, Trust};
pub use read::{Bucket, BucketHandle, Entry, ReadTx};
pub use scan::Scan;
pub use scrub::{Damage, Rewrite, Scrub, ScrubStep};
pub use seal::{Position, Seal};
pub use write::{BucketId, CommitPhase, FILL_PERCENT_APPEND, WriteTx};

/// A key is not empty and at most this long.
pub const KEY_SIZE_MAX: usize = 32 << 10;
/// A value is at most this long.
pub const VALUE_SIZE_MAX: usize = (1 << 31) - 2;
