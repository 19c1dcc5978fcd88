//! Which moments a timeline can restore, judged by the names of its files.

use std::time::Duration;

use jiff::Timestamp;
use mvcc::Revision;
use raft::Index;

use crate::catalog::{Archive, Catalog, Stored};
use crate::error::Error;
use crate::names::{BaseName, PieceName};

/// A base and the log after it, as far as no entry is missing. The time between two spans is a *gap*.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub from: Timestamp,
    pub to: Timestamp,
    pub first_index: Index,
    pub last_index: Index,
    pub first_revision: Revision,
    /// The revision of the last stamp, so the true one may differ by the writes of 100 ms.
    pub last_revision: Revision,
}

impl Span {
    fn of(base: &BaseName) -> Span {
        let BaseName { time, index, revision, .. } = *base;
        Span {
            from: time,
            to: time,
            first_index: index,
            last_index: index,
            first_revision: revision,
            last_revision: revision,
        }
    }

    fn extend(&mut self, time: Timestamp, index: Index, revision: Revision) {
        self.to = self.to.max(time);
        self.last_index = self.last_index.max(index);
        self.last_revision = self.last_revision.max(revision);
    }
}

impl Archive {
    /// Lists the files of all timelines, oldest first. One without a base has no span, and is not shown to users.
    pub fn catalogs(&self) -> Result<Vec<Catalog>, Error> {
        self.timelines()?.into_iter().map(|timeline| self.catalog(timeline)).collect()
    }
}

impl Catalog {
    /// Returns the spans, oldest first.
    pub fn spans(&self) -> Vec<Span> {
        let mut bases: Vec<BaseName> = self.bases.iter().map(|base| base.name).collect();
        bases.sort_by_key(|base| (base.index, base.time));
        let mut pieces: Vec<PieceName> = self.pieces.iter().map(|piece| piece.name).collect();
        pieces.sort_by_key(|piece| piece.first);
        let mut pieces = pieces.into_iter().peekable();
        let mut spans: Vec<Span> = Vec::new();
        for base in &bases {
            if spans.last().is_none_or(|span| span.last_index < base.index) {
                spans.push(Span::of(base));
            }
            let Some(span) = spans.last_mut() else { continue };
            span.extend(base.time, base.index, base.revision);
            while let Some(piece) = pieces.next_if(|piece| piece.first <= span.last_index.next()) {
                span.extend(piece.time, piece.last.index, piece.revision);
            }
        }
        spans
    }

    /// Returns the bases from which a replay reaches the end of `span`, newest first.
    pub fn bases_in(&self, span: &Span) -> Vec<&Stored<BaseName>> {
        let indexes = span.first_index..=span.last_index;
        let mut bases: Vec<_> = self.bases.iter().filter(|base| indexes.contains(&base.name.index)).collect();
        bases.sort_by_key(|base| std::cmp::Reverse((base.name.index, base.name.time)));
        bases
    }

    /// Returns the time of the newest piece or base.
    pub fn last_written(&self) -> Option<Timestamp> {
        self.pieces.last().map(|piece| piece.name.time).max(self.bases.last().map(|base| base.name.time))
    }

    /// Returns the highest index that a name holds. It lies beyond the last span if a piece is missing.
    pub fn last_index(&self) -> Index {
        let pieces = self.pieces.iter().map(|piece| piece.name.last.index);
        pieces.chain(self.bases.iter().map(|base| base.name.index)).max().unwrap_or_default()
    }

    /// Returns the highest revision that a name holds.
    pub fn last_revision(&self) -> Revision {
        let pieces = self.pieces.iter().map(|piece| piece.name.revision);
        pieces.chain(self.bases.iter().map(|base| base.name.revision)).max().unwrap_or_default()
    }

    /// Returns the longest ordinary time between two pieces. A longer one is an outage, or a jump of the clock.
    pub fn longest_pause(&self) -> Duration {
        const INTERVALS: u32 = 10;
        const SHORTEST: Duration = Duration::from_secs(60);
        let mut pauses: Vec<Duration> =
            self.pieces.windows(2).map(|pair| pause(&pair[0], &pair[1])).collect();
        pauses.sort_unstable();
        let median = pauses.get(pauses.len().saturating_sub(1) / 2).copied().unwrap_or_default();
        SHORTEST.max(median * INTERVALS)
    }
}

pub(crate) fn pause(earlier: &Stored<PieceName>, later: &Stored<PieceName>) -> Duration {
    later.name.time.duration_since(earlier.name.time).try_into().unwrap_or_default()
}
