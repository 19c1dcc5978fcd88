//! Finds the entry that belongs to a time, by the stamps of the few pieces around it.

use jiff::{SignedDuration, Timestamp};
use raft::Index;

use crate::catalog::{Archive, Catalog, Stored};
use crate::choice::Moment;
use crate::error::Error;
use crate::names::PieceName;
use crate::piece::Stamp;

/// A writer stamps every 100 ms. A time that is known within this much counts as exact.
const EXACT: SignedDuration = SignedDuration::from_secs(1);
/// The pieces read after the first one that is complete up to the time. Another writer's may have better stamps.
const FURTHER_PIECES: usize = 3;

/// The last entry that is known to be at or before a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    pub index: Index,
    /// When the entry was stamped.
    pub time: Timestamp,
    /// The period around the wanted time in which further entries were committed, if their times are not known.
    pub unknown: Option<(Timestamp, Timestamp)>,
}

/// What the pieces that were read say about one time.
struct Search {
    wanted: Timestamp,
    best: Point,
    later: Vec<Stamp>,
    read: Vec<PieceName>,
    damaged: Vec<(PieceName, Error)>,
}

impl Archive {
    /// Returns the last entry at or before `time`. Fails if no span holds that time.
    pub fn index_at(&self, catalog: &Catalog, time: Timestamp) -> Result<Point, Error> {
        let span = catalog.span_of(Moment::Time(time))?;
        let base = catalog.bases_in(&span).into_iter().map(|base| base.name).find(|base| base.time <= time);
        let (index, began) = base.map_or((span.first_index, span.from), |base| (base.index, base.time));
        let best = Point { index, time: began, unknown: None };
        let mut search =
            Search { wanted: time, best, later: Vec::new(), read: Vec::new(), damaged: Vec::new() };

        let pieces: Vec<_> =
            catalog.pieces.iter().filter(|it| it.name.first <= span.last_index.next()).collect();
        let complete = pieces.partition_point(|piece| piece.name.time < time);
        // An empty piece can only stamp entries that the piece before it left without a time.
        let may_have_stamps = |at: &usize| {
            let (name, before) = (pieces[*at].name, pieces[at.saturating_sub(1)].name);
            !name.is_empty() || !before.is_empty() || name.revision != before.revision
        };
        if let Some(piece) = pieces.get(complete) {
            search.require(self, piece)?;
        }
        for at in (complete + 1..pieces.len()).filter(may_have_stamps).take(FURTHER_PIECES) {
            search.consult(self, pieces[at])?;
        }
        for at in (0..complete).rev().filter(may_have_stamps) {
            if pieces[at].name.last.index > search.best.index {
                search.require(self, pieces[at])?;
            }
        }
        search.finish()
    }
}

impl Search {
    /// Reads the stamps of a piece. Returns the error if the piece is damaged or gone.
    fn consult(&mut self, archive: &Archive, piece: &Stored<PieceName>) -> Result<Option<Error>, Error> {
        let stamps = match archive.read_piece(piece) {
            Ok(piece) => piece.stamps,
            Err(error) if error.is_damage() => return Ok(Some(error)),
            Err(error) => return Err(error),
        };
        self.read.push(piece.name);
        for stamp in stamps {
            if stamp.time > self.wanted {
                self.later.push(stamp);
            } else if stamp.index > self.best.index {
                self.best = Point { index: stamp.index, time: stamp.time, unknown: None };
            }
        }
        Ok(None)
    }

    /// Reads the stamps of a piece, without which the result may be too old.
    fn require(&mut self, archive: &Archive, piece: &Stored<PieceName>) -> Result<(), Error> {
        let damage = self.consult(archive, piece)?.filter(|_| !piece.name.is_empty());
        self.damaged.extend(damage.map(|error| (piece.name, error)));
        Ok(())
    }

    fn finish(self) -> Result<Point, Error> {
        let Search { wanted, best, later, read, damaged } = self;
        let next = best.index.next();
        let is_next_read = read.iter().any(|piece| (piece.first..=piece.last.index).contains(&next));
        let damage = damaged.into_iter().find(|(piece, _)| piece.last.index >= next && !is_next_read);
        if let Some((_, error)) = damage {
            return Err(error);
        }
        let following = later.iter().filter(|stamp| stamp.index >= next).min_by_key(|stamp| stamp.time);
        let inexact = following.filter(|stamp| wanted.duration_since(stamp.since) > EXACT);
        Ok(Point { unknown: inexact.map(|stamp| (stamp.since, stamp.time)), ..best })
    }
}
