//! Finds the timeline of this life of the cluster, or decides to begin one.
//!
//! A cluster that is rebuilt at the same addresses has the same id, and begins again at index 1. So the id only narrows
//! the search: a member continues a timeline only if its own log holds the timeline's last entry.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use archive::Timeline;

use super::log::{Role, Turn};
use super::own_log::{self, Relation};
use super::standby::Standby;
use super::writer::Writer;
use super::{Context, End, Failure, PATIENCE};

/// How long a timeline that moves, but ends before this member's log begins, delays a new one. It is either this
/// cluster's, with a writer that is catching up, or that of a quieter cluster with the same id.
const CATCH_UP_WAIT_MAX: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Search {
    waiting: Option<Waiting>,
}

/// No timeline was found, and this member leaves others the time to continue or begin one.
struct Waiting {
    began: Instant,
    /// The timelines that end before this member's log begins.
    beyond: Vec<End>,
    /// When one of them last moved.
    moved: Instant,
}

impl Search {
    pub fn turn(&mut self, context: &Context) -> Turn {
        let member = &context.member;
        let found = look(context, |_| true)?;
        if let Some(end) = furthest_held(&found) {
            return Ok(Some(Role::Standby(Standby::new(context, end))));
        }
        let having =
            |wanted| found.iter().filter(move |(_, relation)| *relation == wanted).map(|(end, _)| *end);
        if having(Relation::Unknown).next().is_some() || member.server.raft().leader().is_none() {
            self.waiting = None;
            return Ok(None);
        }
        let beyond: Vec<End> = having(Relation::Beyond).collect();
        let waiting = match &mut self.waiting {
            Some(waiting) => waiting,
            None => {
                context.state.lock().needed = member.server.raft().applied();
                if !beyond.is_empty() {
                    // If an idle timeline is ours, its writer now moves its end into our log.
                    member.ask(member.server.commit_nothing())?;
                }
                self.waiting.insert(Waiting {
                    began: Instant::now(),
                    beyond: Vec::new(),
                    moved: Instant::now(),
                })
            }
        };
        if waiting.beyond != beyond {
            (waiting.beyond, waiting.moved) = (beyond, Instant::now());
        }
        if !waiting.is_over(context) {
            return Ok(None);
        }
        let Some(writer) = Writer::begin(context)? else { return Ok(None) };
        if let Some(before) = waiting.beyond.iter().max_by_key(|end| end.piece.time) {
            context.note_gap(before.timeline, before.piece.time, "no member's log reaches back to its end");
        }
        Ok(Some(Role::Writer(Box::new(writer))))
    }
}

impl Waiting {
    fn is_over(&self, context: &Context) -> bool {
        let ((rank, members), interval) = (context.member.rank(), context.options.interval);
        let own_turn = rank * interval / 2;
        if self.beyond.is_empty() || members == 1 {
            return self.began.elapsed() >= own_turn;
        }
        self.moved.elapsed() >= PATIENCE * interval + own_turn
            || self.began.elapsed() >= CATCH_UP_WAIT_MAX.max(PATIENCE * interval) + own_turn
    }
}

/// Returns the ends of the `chosen` timelines that have this cluster's id, and how each relates to this member's log.
pub(super) fn look(
    context: &Context,
    chosen: impl Fn(&Timeline) -> bool,
) -> Result<Vec<(End, Relation)>, Failure> {
    let (archive, server) = (&context.archive, &context.member.server);
    let mut ends = Vec::new();
    for timeline in
        archive.timelines()?.into_iter().filter(|it| it.cluster_id == server.cluster_id() && chosen(it))
    {
        ends.extend(archive.end(timeline)?.map(|piece| End { timeline, piece }));
    }
    if ends.is_empty() {
        return Ok(Vec::new());
    }
    let caught_up = context.member.catch_up();
    ends.into_iter().map(|end| Ok((end, own_log::relation(server, end.piece.last, &caught_up)?))).collect()
}

/// Returns the timeline to continue: the one that reaches furthest, and of equal ones the oldest.
pub(super) fn furthest_held(found: &[(End, Relation)]) -> Option<End> {
    let held = found.iter().filter(|(_, relation)| *relation == Relation::Held).map(|(end, _)| *end);
    held.max_by_key(|end| (end.piece.last.index, Reverse(end.timeline)))
}

/// Returns the end of the timeline if pieces were added to it after `known`.
pub(super) fn newer_end(context: &Context, known: End) -> Result<Option<End>, Failure> {
    let added = context.archive.list(known.timeline, Some(&known.piece))?.into_iter().map(|piece| piece.name);
    let added = added.filter(|piece| *piece != known.piece && piece.last.index >= known.piece.last.index);
    Ok(added.max_by_key(|piece| (piece.last.index, piece.time)).map(|piece| End { piece, ..known }))
}

/// Returns whether `end` contradicts this member's log. That happens when a copy of the cluster, such as a cloned
/// machine, has continued the timeline.
pub(super) fn is_taken(context: &Context, end: End) -> Result<bool, Failure> {
    let (server, caught_up) = (&context.member.server, context.member.catch_up());
    let is_taken = own_log::relation(server, end.piece.last, &caught_up)? == Relation::Foreign;
    if is_taken {
        tracing::warn!(
            timeline = %end.timeline,
            help = "this cluster begins another timeline. If the other is a copy for tests, give it another folder",
            "another cluster has continued this cluster's timeline of the archive"
        );
    }
    Ok(is_taken)
}
