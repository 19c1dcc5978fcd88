//! The write-ahead log, byte-compatible in both directions with etcd 3.5 to 3.7.
//!
//! The log is a member's source of truth; the database file is a checkpoint of it. The log is a directory of
//! segments. The checksums of their records form one chain across all segments:
//!
//! | segment | records, in order |
//! |---|---|
//! | `0000000000000000-0000000000000000.wal` | crc(0), metadata, snapshot(0, 0), then entries, states and snapshots |
//! | every later one | crc(chain so far), metadata, state, then the same |
//!
//! - **Writing**: [`Wal::append`] only encodes. [`Wal::sync`] makes all appended records durable with one
//!   write and one flush. After any error the log refuses further use: the state on disk is unknown, so the
//!   member must stop and recover.
//! - **Space**: the last segment's file grows ahead of the records, as [`Reserving`] says.
//! - **End of a segment**: a zero length field ends the segment. Normally only zeros follow.
//! - **Torn tail**: a power cut may interrupt a write. A record of the last segment is torn if it extends
//!   past the end of the file. It is also torn if it is invalid and either one of its 512-byte sectors is
//!   zero, or the file is zero from its last bytes on. Any other damage is [`Error::Corrupt`].
//! - **Recovery** has two steps. [`Recovery::begin`] only reads. It describes the bytes after the last readable
//!   record ([`Repair`]), so that the caller can distinguish a torn write from damage. [`Recovery::finish`] saves
//!   those bytes in a `.broken` file and cuts them off.
//! - **Following**: a [`LogFollower`] reads the committed entries while the log is being written.
//! - **Salvage**: [`survey`] reads past holes, and corrects single flipped bits.
//!
//! This crate has no threads and no clock, and does not interpret entries or metadata. The caller decides
//! when to sync, snapshot and purge.

mod check;
mod directory;
mod error;
mod follow;
mod frame;
mod name;
mod open;
mod prepare;
mod probe;
mod purge;
mod read;
mod record;
mod remainder;
mod segment_reader;
mod set_aside;
pub mod snap;
mod survey;
mod wal;

pub use check::{BadSegment, LogCheck, LogSummary, SyncedEnd};
pub use directory::check_vacant;
pub use error::{Damage, Error, Evidence};
pub use follow::{Followed, LogFollower};
pub use name::{DAMAGED_DIR, REPAIR_MARKER, SegmentName, segments};
pub use open::{Recovered, Recovery, Repair};
pub use prepare::{Preparation, Reserving};
pub use probe::{Presence, discard_unborn, probe, sync_and_drop_cache};
pub use purge::{purge, purge_before};
pub use read::{ReadLog, find_metadata, read, valid_snapshots};
pub use record::SnapshotRecord;
pub use remainder::LaterRecords;
pub use survey::{Found, segment_paths, survey};
pub use wal::{Options, Wal};
