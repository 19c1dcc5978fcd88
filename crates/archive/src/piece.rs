//! A piece of the log: consecutive committed entries, and their times.
//!
//! Pieces may overlap, and equal indexes hold equal entries. The content is the protobuf message [`Body`] in one zstd
//! frame, whose checksum covers it.

use bytes::Bytes;
use jiff::Timestamp;
use mvcc::Revision;
use prost::Message;
use raft::{Entry, Index, codec};

use crate::names::PieceName;

/// Rises when an older reader would misread a piece. New fields alone do not raise it.
const FORMAT: u32 = 1;

/// Says that the entries up to `index` were committed at `time`. A writer stamps every 100 ms in which it applied some.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    pub time: Timestamp,
    pub index: Index,
    /// The revision at `index`, or one of the next few: the writer reads the two one after the other.
    pub revision: Revision,
    /// The last time at which the stamp before this one was known to be the newest. It is 100 ms before `time`, or
    /// more if the writer was down or cut off in between.
    pub since: Timestamp,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Piece {
    pub entries: Vec<Entry>,
    /// In order, and none beyond the last entry. Entries after the last stamp get their time from a later piece.
    pub stamps: Vec<Stamp>,
}

#[derive(Clone, PartialEq, Message)]
struct Body {
    #[prost(uint32, tag = "1")]
    format: u32,
    /// The version of Kelson that wrote the piece.
    #[prost(string, tag = "2")]
    writer: String,
    /// Each is a `raftpb.Entry`.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    entries: Vec<Bytes>,
    #[prost(message, repeated, tag = "4")]
    stamps: Vec<StampBody>,
}

#[derive(Clone, PartialEq, Message)]
struct StampBody {
    #[prost(int64, tag = "1")]
    unix_millis: i64,
    #[prost(uint64, tag = "2")]
    index: u64,
    #[prost(int64, tag = "3")]
    revision: i64,
    #[prost(int64, tag = "4")]
    since_unix_millis: i64,
}

impl Piece {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let stamp = |stamp: &Stamp| StampBody {
            unix_millis: stamp.time.as_millisecond(),
            index: stamp.index.0,
            revision: stamp.revision.to_wire(),
            since_unix_millis: stamp.since.as_millisecond(),
        };
        let body = Body {
            format: FORMAT,
            writer: env!("CARGO_PKG_VERSION").to_owned(),
            entries: self.entries.iter().map(codec::encode_entry).collect(),
            stamps: self.stamps.iter().map(stamp).collect(),
        };
        body.encode_to_vec()
    }

    /// Fails unless the piece holds exactly the entries that `name` announces.
    pub(crate) fn decode(name: &PieceName, bytes: Bytes) -> Result<Piece, String> {
        let body = Body::decode(bytes).map_err(|error| error.to_string())?;
        if body.format != FORMAT {
            return Err(format!(
                "Kelson {:?} wrote it in format {}: read it with that version",
                body.writer, body.format
            ));
        }
        let entries = body.entries.into_iter().map(codec::decode_entry).collect::<Result<Vec<_>, _>>();
        let entries = entries.map_err(|error| error.to_string())?;
        let ends_as_named = entries.last().is_none_or(|last| last.term == name.last.term);
        if !ends_as_named || entries.iter().map(|entry| entry.index.0).ne(name.first.0..=name.last.index.0) {
            return Err("it holds other entries than its name says".to_owned());
        }
        let stamp = |stamp: StampBody| {
            Some(Stamp {
                time: Timestamp::from_millisecond(stamp.unix_millis).ok()?,
                index: Index(stamp.index),
                revision: Revision::from_wire(stamp.revision)?,
                since: Timestamp::from_millisecond(stamp.since_unix_millis).ok()?,
            })
        };
        let stamps =
            body.stamps.into_iter().map(stamp).collect::<Option<_>>().ok_or("a stamp is malformed")?;
        Ok(Piece { entries, stamps })
    }
}
