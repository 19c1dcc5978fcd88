//! The published figures.

use std::cmp::Reverse;
use std::ops::AddAssign;
use std::time::Duration;

use mvcc::Revision;
use proto::kelsonpb::UsageReport;

/// Maximum number of rows in the ranking of kinds.
pub const RANKED_MAX: usize = 200;

/// The name under which the unranked kinds appear.
pub const OTHER: &str = "other";

/// The store's contents at one revision. Only `total` and `kinds` may be shown without a login.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Report {
    pub revision: Revision,
    /// The newest compaction that is subtracted from the history, or zero.
    pub compact_revision: Revision,
    pub total: Figures,
    /// Largest first.
    pub kinds: Ranking,
    /// The time from which growth is counted.
    pub growth_since: Duration,
    /// All tables, with the names of namespaces, keys, writers and clients. Lacks the header and the file's sizes.
    pub details: UsageReport,
}

/// At most 200 kinds, and the rest of the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ranking {
    pub rows: Vec<(String, Figures)>,
    pub other: Figures,
}

/// The figures of a set of keys. Bytes are those of the encoded records: key, value and revisions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    pub objects: u64,
    pub live_bytes: u64,
    /// Bytes of superseded records and tombstones, which a compaction frees.
    pub history_bytes: u64,
    /// Puts and deletes since tracking of this set began.
    pub writes: u64,
    pub writes_last_hour: u64,
    /// Puts and deletes in about the last ten seconds.
    pub writes_in_window: u64,
    /// The change of `live_bytes` in the last hour.
    pub growth_bytes: i64,
}

impl Report {
    /// Iterates over the ranked kinds, followed by `other`.
    pub fn kinds_and_other(&self) -> impl Iterator<Item = (&str, Figures)> {
        let ranked = self.kinds.rows.iter().map(|(kind, figures)| (kind.as_str(), *figures));
        ranked.chain([(OTHER, self.kinds.other)])
    }
}

impl Ranking {
    /// Keeps the largest rows. The remainder of `total` becomes `other`.
    pub(crate) fn new(mut rows: Vec<(&str, Figures)>, total: Figures) -> Ranking {
        rows.retain(|(_, figures)| figures.is_of_interest());
        rows.sort_by_key(|(_, figures)| Reverse(figures.bytes()));
        rows.truncate(RANKED_MAX);
        Ranking {
            other: rows.iter().fold(total, |rest, (_, figures)| rest.without(figures)),
            rows: rows.into_iter().map(|(name, figures)| (name.to_owned(), figures)).collect(),
        }
    }
}

impl AddAssign for Figures {
    fn add_assign(&mut self, other: Figures) {
        self.objects += other.objects;
        self.live_bytes += other.live_bytes;
        self.history_bytes += other.history_bytes;
        self.writes += other.writes;
        self.writes_last_hour += other.writes_last_hour;
        self.writes_in_window += other.writes_in_window;
        self.growth_bytes += other.growth_bytes;
    }
}

impl Figures {
    /// Returns the live bytes plus the bytes of history.
    pub fn bytes(&self) -> u64 {
        self.live_bytes + self.history_bytes
    }

    pub(crate) fn is_of_interest(&self) -> bool {
        self.bytes() > 0 || self.writes_last_hour > 0
    }

    /// Subtracts `part`, and stops at zero.
    fn without(self, part: &Figures) -> Figures {
        Figures {
            objects: self.objects.saturating_sub(part.objects),
            live_bytes: self.live_bytes.saturating_sub(part.live_bytes),
            history_bytes: self.history_bytes.saturating_sub(part.history_bytes),
            writes: self.writes.saturating_sub(part.writes),
            writes_last_hour: self.writes_last_hour.saturating_sub(part.writes_last_hour),
            writes_in_window: self.writes_in_window.saturating_sub(part.writes_in_window),
            growth_bytes: self.growth_bytes - part.growth_bytes,
        }
    }
}
