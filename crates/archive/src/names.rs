//! The names of a timeline's files. Within a folder they sort by time.

use std::fmt;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use membership::ClusterId;
use mvcc::Revision;
use raft::{Entry, EntryKind, Index, Term};

/// One life of a cluster: `20261223T041000Z-cdf818194e3a8c32-9f3a`. Timelines sort by their beginning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timeline {
    /// In whole seconds.
    pub began: Timestamp,
    pub cluster_id: ClusterId,
    /// Tells apart two clusters with one id that began in the same second.
    pub nonce: u16,
}

impl Timeline {
    pub fn parse(text: &str) -> Option<Timeline> {
        let [began, cluster_id, nonce] = fields(text)?;
        let timeline = Timeline {
            began: parse_time(began)?,
            cluster_id: ClusterId(u64::from_str_radix(cluster_id, 16).ok()?),
            nonce: u16::from_str_radix(nonce, 16).ok()?,
        };
        (timeline.to_string() == text).then_some(timeline)
    }
}

impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:x}-{:04x}", self.began.strftime("%Y%m%dT%H%M%SZ"), self.cluster_id.0, self.nonce)
    }
}

/// The name of one kind of file. It displays as its path below [`Name::FOLDER`], without the encoding's suffix.
pub trait Name: fmt::Display + Sized {
    const FOLDER: &'static str;

    /// Reads the last part of a displayed name.
    fn parse(text: &str) -> Option<Self>;
}

/// Identifies the entry in which a piece ends. A member continues a timeline only if its own log holds that entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LastEntry {
    pub index: Index,
    pub term: Term,
    pub checksum: u32,
}

impl LastEntry {
    /// Returns `None` unless the entry is a request. Only a request has an id that another life of the cluster does not
    /// repeat, so a piece always ends in one.
    pub fn of(entry: &Entry) -> Option<LastEntry> {
        let is_request = entry.kind == EntryKind::Normal && !entry.data.is_empty();
        is_request.then(|| LastEntry {
            index: entry.index,
            term: entry.term,
            checksum: crc32c::crc32c(&entry.data),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PieceName {
    /// The time up to which the timeline is complete with this piece.
    pub time: Timestamp,
    /// One more than the last index if the piece is empty.
    pub first: Index,
    pub last: LastEntry,
    /// The revision of the last [`crate::Stamp`] so far.
    pub revision: Revision,
}

impl PieceName {
    pub fn is_empty(&self) -> bool {
        self.first > self.last.index
    }
}

impl Name for PieceName {
    const FOLDER: &'static str = "log";

    fn parse(text: &str) -> Option<PieceName> {
        let [time, first, index, term, checksum, revision] = fields(text.strip_suffix(".log")?)?;
        let checksum = u32::from_str_radix(checksum, 16).ok()?;
        let last = LastEntry { index: parse_index(index)?, term: Term(term.parse().ok()?), checksum };
        let first = parse_index(first).filter(|first| (1..=last.index.0 + 1).contains(&first.0))?;
        Some(PieceName { time: parse_time(time)?, first, last, revision: parse_revision(revision)? })
    }
}

impl fmt::Display for PieceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LastEntry { index, term, checksum } = self.last;
        write!(f, "{}/{}-", self.time.strftime("%Y%m%dT%H"), time_text(self.time))?;
        write!(f, "{}-{}-{}-{checksum:08x}-{}.log", self.first.0, index.0, term.0, self.revision.get())
    }
}

/// A snapshot with the state after the entry `index`. A mark with the same index belongs to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BaseName {
    pub time: Timestamp,
    pub index: Index,
    pub revision: Revision,
    /// The size of the snapshot once it is decoded.
    pub size_bytes: u64,
}

impl Name for BaseName {
    const FOLDER: &'static str = "bases";

    fn parse(text: &str) -> Option<BaseName> {
        let [time, index, revision, size_bytes] = fields(text.strip_suffix(".db")?)?;
        let (revision, size_bytes) = (parse_revision(revision)?, size_bytes.parse().ok()?);
        Some(BaseName { time: parse_time(time)?, index: parse_index(index)?, revision, size_bytes })
    }
}

impl fmt::Display for BaseName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}-{}.db", time_text(self.time), self.index.0, self.revision.get(), self.size_bytes)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MarkName {
    pub time: Timestamp,
    pub index: Index,
}

impl Name for MarkName {
    const FOLDER: &'static str = "marks";

    fn parse(text: &str) -> Option<MarkName> {
        let [time, index] = fields(text.strip_suffix(".json")?)?;
        Some(MarkName { time: parse_time(time)?, index: parse_index(index)? })
    }
}

impl fmt::Display for MarkName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}.json", time_text(self.time), self.index.0)
    }
}

pub(crate) fn fields<const COUNT: usize>(text: &str) -> Option<[&str; COUNT]> {
    text.split('-').collect::<Vec<_>>().try_into().ok()
}

/// Writes a time in UTC, to the millisecond.
pub(crate) fn time_text(time: Timestamp) -> impl fmt::Display {
    time.strftime("%Y%m%dT%H%M%S%.3fZ")
}

pub(crate) fn parse_time(text: &str) -> Option<Timestamp> {
    Offset::UTC.to_timestamp(DateTime::strptime("%Y%m%dT%H%M%S%.fZ", text).ok()?).ok()
}

/// Rejects an index so large that arithmetic on it could overflow.
pub(crate) fn parse_index(text: &str) -> Option<Index> {
    Some(Index(text.parse::<i64>().ok()?.try_into().ok()?))
}

fn parse_revision(text: &str) -> Option<Revision> {
    Revision::from_wire(text.parse().ok()?)
}
