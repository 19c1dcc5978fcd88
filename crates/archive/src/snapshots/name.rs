//! The name of a snapshot's file. It begins as in k3s, with `<name>-<member>-<unix time>`:
//!
//! ```text
//! etcd-snapshot-cp_1-1798027200-20261223T041000Z-cdf818194e3a8c32-9f3a-7-51200310-48213377-402653216.db.zst
//! series        member time     timeline                               term, index, revision, size   encoding
//! ```

use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;
use mvcc::Revision;
use raft::{Index, Term};

use crate::encoding::Encoding;
use crate::names::{Timeline, parse_index};

/// With these limits, a name fits into the 255 bytes that file systems allow.
const SERIES_LEN_MAX: usize = 64;
const MEMBER_LEN_MAX: usize = 40;

/// By how much `etcdutl recover` raises the index. The recovered cluster may lack data that older snapshots hold.
const RECOVERY_JUMP: u64 = 1_000_000_000;

/// The value of `--snapshot-name`. Retention counts and deletes the snapshots of one series.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Series(String);

impl FromStr for Series {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Series, Self::Err> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        let begins_well = text.starts_with(|c: char| c.is_ascii_alphanumeric());
        match begins_well && text.len() <= SERIES_LEN_MAX && text.chars().all(is_allowed) {
            true => Ok(Series(text.to_owned())),
            false => Err("expected 1 to 64 letters, digits, '.', '_' or '-', the first a letter or digit"),
        }
    }
}

impl fmt::Display for Series {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// How far a cluster had come. Within one life of a cluster, positions sort from old to new.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub index: Index,
    pub term: Term,
    pub revision: Revision,
}

impl Position {
    /// Returns whether a cluster that was at `earlier` can have come here by applying entries.
    ///
    /// Nothing goes back then, and each entry adds at most one revision. That also exposes a restore that has raised
    /// the revision, and most new clusters that have overtaken the old one's revision.
    pub fn follows(self, earlier: Position) -> bool {
        let entries = self.index.0.checked_sub(earlier.index.0).filter(|entries| *entries < RECOVERY_JUMP);
        let revisions = self.revision.get().checked_sub(earlier.revision.get());
        self.term >= earlier.term && entries.zip(revisions).is_some_and(|(entries, added)| added <= entries)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotName {
    pub series: Series,
    /// For people only. The file's name has `_` in place of all but letters, digits and `.`.
    pub member: String,
    /// In whole seconds. The snapshots that members take for one slot have the slot's time.
    pub time: Timestamp,
    pub timeline: Timeline,
    pub position: Position,
    /// The size of the encoded file. A file of another size was cut off or changed after its check.
    pub size_bytes: u64,
    pub encoding: Encoding,
}

impl SnapshotName {
    /// Returns `None` unless Kelson would write exactly this name.
    pub fn parse(text: &str) -> Option<SnapshotName> {
        let (stem, encoding) = Encoding::split(text);
        let fields: Vec<&str> = stem.strip_suffix(".db")?.rsplitn(10, '-').collect();
        let [size_bytes, revision, index, term, nonce, cluster_id, began, time, member, series] = fields[..]
        else {
            return None;
        };
        let position = Position {
            index: parse_index(index)?,
            term: Term(term.parse().ok()?),
            revision: Revision::from_wire(revision.parse().ok()?)?,
        };
        let name = SnapshotName {
            series: series.parse().ok()?,
            member: member.to_owned(),
            time: Timestamp::from_second(time.parse().ok()?).ok()?,
            timeline: Timeline::parse(&format!("{began}-{cluster_id}-{nonce}"))?,
            position,
            size_bytes: size_bytes.parse().ok()?,
            encoding,
        };
        (name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for SnapshotName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SnapshotName { series, member, time, timeline, position, size_bytes, encoding } = self;
        // Without `-` in the member, the series `a` of the member `b-c` differs from the series `a-b` of `c`.
        let safe = |c: char| if c.is_ascii_alphanumeric() || c == '.' { c } else { '_' };
        let member: String = member.chars().take(MEMBER_LEN_MAX).map(safe).collect();
        write!(f, "{series}-{member}-{}-{timeline}-", time.as_second().max(0))?;
        let Position { index, term, revision } = position;
        write!(f, "{}-{}-{}-{size_bytes}.db{}", term.0, index.0, revision.get(), encoding.suffix())
    }
}
