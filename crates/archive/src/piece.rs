//! A piece of the log: consecutive committed entries, and their times.
//!
//! Pieces may overlap, and equal indexes hold equal entries. The content is the protobuf message [`Body`] in one zstd
//! frame, whose checksum covers it.

use bytes::Bytes;
use jiff::Timestamp;
use mvcc::Revision;
use prost::Message;
use proto::etcdserverpb::{InternalAuthenticateRequest, InternalRaftRequest};
use raft::{Entry, EntryKind, Index, codec};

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
            entries: self.entries.iter().map(encode_without_token).collect(),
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

/// The one field of an `InternalRaftRequest` that marks a login. Decoding it skips all other fields.
#[derive(Clone, PartialEq, Message)]
struct Login {
    #[prost(message, optional, tag = "1012")]
    authenticate: Option<InternalAuthenticateRequest>,
}

/// A login's entry holds a token that may still be valid. It changes no stored state, so it is archived without it.
fn encode_without_token(entry: &Entry) -> Bytes {
    let is_login = entry.kind == EntryKind::Normal
        && Login::decode(entry.data.clone()).is_ok_and(|login| login.authenticate.is_some());
    let Some(mut request) = is_login.then(|| InternalRaftRequest::decode(entry.data.clone()).ok()).flatten()
    else {
        return codec::encode_entry(entry);
    };
    request.authenticate = request
        .authenticate
        .map(|login| InternalAuthenticateRequest { name: login.name, ..Default::default() });
    codec::encode_entry(&Entry { data: request.encode_to_vec().into(), ..entry.clone() })
}

#[cfg(test)]
mod tests {
    use raft::Term;

    use super::*;
    use crate::names::{LastEntry, Name};

    fn login(index: u64, token: &str) -> Entry {
        let login = InternalAuthenticateRequest {
            name: "root".to_owned(),
            simple_token: token.to_owned(),
            ..Default::default()
        };
        let data =
            InternalRaftRequest { authenticate: Some(login), ..Default::default() }.encode_to_vec().into();
        Entry { term: Term(3), index: Index(index), kind: EntryKind::Normal, data }
    }

    #[test]
    fn a_piece_keeps_all_but_login_tokens_and_must_match_its_name() {
        let name = PieceName::parse("20261223T041000.250Z-7-8-3-0000beef-5.log").unwrap();
        assert_eq!(name.to_string(), "20261223T04/20261223T041000.250Z-7-8-3-0000beef-5.log");
        let stamps = vec![Stamp {
            time: name.time,
            index: Index(8),
            revision: name.revision,
            since: Timestamp::UNIX_EPOCH,
        }];
        let election = Entry { data: Bytes::new(), ..login(7, "") };
        let piece =
            |token| Piece { entries: vec![election.clone(), login(8, token)], stamps: stamps.clone() };
        let stored = Bytes::from(piece("ZWZqsaOyBhcZmVwR").encode());
        assert_eq!(Piece::decode(&name, stored.clone()), Ok(piece("")));
        let other_term = PieceName { last: LastEntry { term: Term(4), ..name.last }, ..name };
        for other in [PieceName { first: Index(6), ..name }, other_term] {
            assert!(Piece::decode(&other, stored.clone()).is_err());
        }
    }
}
