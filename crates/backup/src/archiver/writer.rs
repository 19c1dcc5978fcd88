//! Writes the pieces of one timeline, until another member does or the log no longer reaches back.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use archive::{Piece, PieceName, Stamp, Timeline};
use jiff::Timestamp;
use raft::Index;

use super::cutter::Cutter;
use super::log::{Role, Turn};
use super::own_log::{OwnLog, Relation};
use super::search::{self, Search};
use super::standby::Standby;
use super::{Context, End, Failure, PATIENCE, now};

/// A timeline whose end lies further in the future is not continued: its times would stand still until then.
const AHEAD_MAX: Duration = Duration::from_secs(3600);

/// The writer looks for a second timeline of its cluster in each of its first turns, and then once in this many.
const TURNS_PER_LOOK: u32 = 60;

pub(super) struct Writer {
    timeline: Timeline,
    /// The last stored piece. `None` in a new timeline.
    stored: Option<PieceName>,
    /// A piece whose upload has failed, although it may have arrived.
    unsent: Option<(PieceName, Piece)>,
    log: OwnLog,
    cutter: Cutter,
    /// The first entry that this writer has to store.
    first: Index,
    turns: u32,
    /// The turn from which on bases may be written.
    settles_at: u32,
}

/// The log does not hold the next entry any more.
struct Lost;

impl Writer {
    /// Begins a timeline with the entries from now on. Returns `None` if the member has no log.
    pub fn begin(context: &Context) -> Result<Option<Writer>, Failure> {
        let (member, began) = (&context.member, now());
        let after = member.server.raft().applied();
        // The first piece needs a request to end in.
        member.ask(member.server.commit_nothing())?;
        let timeline = Timeline {
            began: Timestamp::from_second(began.as_second()).unwrap_or(began),
            cluster_id: member.server.cluster_id(),
            nonce: RandomState::new().hash_one(began) as u16,
        };
        tracing::info!(%timeline, "began a timeline of the archive");
        context.state.lock().needed = after;
        // Another member may be beginning a timeline too.
        let settles_at = if member.rank().1 == 1 { 0 } else { PATIENCE };
        let writer = Writer::new(context, timeline, Cutter::beginning_after(after))?;
        Ok(writer.map(|writer| Writer { settles_at, ..writer }))
    }

    pub fn resume(context: &Context, end: End) -> Result<Option<Writer>, Failure> {
        if is_far_ahead(&end.piece) {
            tracing::warn!(timeline = %end.timeline, end = %end.piece.time, help = "check the members' clocks", "the archive ends in the future");
            return Writer::begin(context);
        }
        tracing::info!(timeline = %end.timeline, after_index = end.piece.last.index.0, "writing the archive");
        let writer = Writer::new(context, end.timeline, Cutter::continuing(end.piece))?;
        Ok(writer.map(|writer| Writer { stored: Some(end.piece), ..writer }))
    }

    fn new(context: &Context, timeline: Timeline, cutter: Cutter) -> Result<Option<Writer>, Failure> {
        let first = cutter.cut_at().next();
        let log = OwnLog::open(&context.member.server, first)?;
        Ok(log.map(|log| Writer {
            timeline,
            stored: None,
            unsent: None,
            log,
            cutter,
            first,
            turns: 0,
            settles_at: 0,
        }))
    }

    pub fn turn(&mut self, context: &Context) -> Turn {
        self.send(context)?;
        if let Some(role) = self.make_way(context)? {
            return Ok(Some(role));
        }
        if let Err(Lost) = self.write_pieces(context)? {
            return Ok(Some(Role::Search(Search::default())));
        }
        self.turns += 1;
        if self.turns >= self.settles_at && self.stored.is_some() {
            context.state.lock().written = Some(self.timeline);
        }
        Ok(None)
    }

    /// Returns the next role if this member should stop writing. Of two writers, the one with the older piece stops; of
    /// two timelines, the younger one does.
    fn make_way(&self, context: &Context) -> Turn {
        let Some(piece) = self.stored else { return Ok(None) };
        if is_far_ahead(&piece) {
            return Ok(Writer::resume(context, End { timeline: self.timeline, piece })?
                .map(Box::new)
                .map(Role::Writer));
        }
        if let Some(end) = search::newer_end(context, End { timeline: self.timeline, piece })? {
            if search::is_taken(context, end)? {
                return Ok(Some(Role::Search(Search::default())));
            }
            tracing::info!(timeline = %self.timeline, "another member writes the archive");
            return Ok(Some(Role::Standby(Standby::relieved(context, end))));
        }
        if !(1..2 * PATIENCE).contains(&self.turns) && self.turns % TURNS_PER_LOOK != TURNS_PER_LOOK - 1 {
            return Ok(None);
        }
        let older = search::look(context, |timeline| *timeline < self.timeline)?;
        let is_written = |(end, relation): &&(End, Relation)| {
            *relation == Relation::Held && end.piece.last.index >= self.first
        };
        let Some((end, _)) = older.iter().find(is_written) else { return Ok(None) };
        tracing::info!(timeline = %end.timeline, "another member writes the archive, in an older timeline");
        // A bucket may forbid deletes. Users never see a timeline without a base.
        self.discard_timeline(context).ok();
        Ok(Some(Role::Standby(Standby::relieved(context, *end))))
    }

    /// Deletes this timeline unless it has a base, without which nothing can be restored from it.
    fn discard_timeline(&self, context: &Context) -> Result<(), Failure> {
        let catalog = context.archive.catalog(self.timeline)?;
        if catalog.bases.is_empty() {
            let blobs = catalog
                .pieces
                .into_iter()
                .map(|it| it.blob)
                .chain(catalog.marks.into_iter().map(|it| it.blob));
            context.archive.blobs.delete(&blobs.map(|blob| blob.name).collect::<Vec<_>>())?;
        }
        Ok(())
    }

    /// Stores the entries that the member has applied by now.
    fn write_pieces(&mut self, context: &Context) -> Result<Result<(), Lost>, Failure> {
        let asked = now();
        let confirmed = context.member.catch_up().ok().map(|()| asked);
        let target = context.stamp();
        loop {
            // The entries before a lost one are stored too. Otherwise the search would find this timeline again.
            let read = self.read_up_to(context, target)?;
            let (is_full, last) = (self.cutter.is_full(), self.cutter.last_index().min(target.index));
            let stamps = context.stamps.lock().between(self.cutter.cut_at(), last);
            self.unsent = self.cutter.cut(target, &stamps, confirmed);
            let has_more = is_full && last < target.index && self.unsent.is_some();
            self.send(context)?;
            if !has_more || read.is_err() {
                return Ok(read);
            }
        }
    }

    /// Reads until the cutter has the target or a full piece, or the synced log ends.
    fn read_up_to(&mut self, context: &Context, target: Stamp) -> Result<Result<(), Lost>, Failure> {
        let server = &context.member.server;
        while self.cutter.last_index() < target.index && !self.cutter.is_full() {
            let Some(followed) = self.log.read(server)? else { return Ok(Err(Lost)) };
            if self.cutter.add(followed.entries).is_err() {
                return Ok(Err(Lost));
            }
            if followed.is_at_end {
                break;
            }
        }
        Ok(Ok(()))
    }

    fn send(&mut self, context: &Context) -> Result<(), Failure> {
        if let Some((name, piece)) = &self.unsent {
            context.metrics.sent_bytes.inc_by(context.archive.write_piece(self.timeline, name, piece)?);
            context.note_end(End { timeline: self.timeline, piece: *name });
            self.stored = self.unsent.take().map(|(name, _)| name);
        }
        Ok(())
    }
}

fn is_far_ahead(piece: &PieceName) -> bool {
    Duration::try_from(piece.time.duration_since(now())).is_ok_and(|ahead| ahead > AHEAD_MAX)
}
