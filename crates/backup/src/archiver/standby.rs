//! Watches the end of the timeline that another member writes, and takes over when it stands still.

use std::time::{Duration, Instant};

use archive::LastEntry;
use mvcc::Revision;

use super::log::{Role, Turn};
use super::search::{self, Search};
use super::writer::Writer;
use super::{Context, End, PATIENCE, age};

/// The end is compared with this member's log once in this many intervals. That reads up to one segment.
const INTERVALS_PER_COMPARISON: u32 = 6;

pub(super) struct Standby {
    end: End,
    /// When the end was last seen to move, and how old it was then.
    moved: (Instant, Duration),
    /// This member's revision at its last turn.
    revision: Revision,
    compared: (Instant, LastEntry),
}

impl Standby {
    /// Takes an end that this member's log holds.
    pub fn new(context: &Context, end: End) -> Standby {
        context.note_end(end);
        let is_alone = context.member.rank().1 == 1;
        let moved = (Instant::now(), if is_alone { Duration::MAX } else { age(end.piece.time) });
        Standby { end, moved, revision: Revision::ZERO, compared: (Instant::now(), end.piece.last) }
    }

    /// Takes the end that another member has just written.
    pub fn relieved(context: &Context, end: End) -> Standby {
        Standby { moved: (Instant::now(), Duration::ZERO), ..Standby::new(context, end) }
    }

    pub fn patience_left(&self, context: &Context) -> Duration {
        let (seen, age) = self.moved;
        (PATIENCE * context.options.interval).saturating_sub(seen.elapsed().saturating_add(age))
    }

    pub fn turn(&mut self, context: &Context) -> Turn {
        let revision = context.member.server.view().revision();
        if let Some(end) = search::newer_end(context, self.end)? {
            // Empty pieces count only while they say what this member sees: that nothing is being written.
            if end.piece.last.index > self.end.piece.last.index || end.piece.revision >= self.revision {
                self.moved = (Instant::now(), Duration::ZERO);
            }
            self.end = end;
            context.note_end(end);
        }
        self.revision = revision;
        if self.patience_left(context).is_zero() {
            return self.take_over(context);
        }
        let (compared, last) = self.compared;
        if last != self.end.piece.last
            && compared.elapsed() >= INTERVALS_PER_COMPARISON * context.options.interval
        {
            self.compared = (Instant::now(), self.end.piece.last);
            if search::is_taken(context, self.end)? {
                return Ok(Some(Role::Search(Search::default())));
            }
        }
        Ok(None)
    }

    /// Looks at all timelines again, because the others may have begun a new one.
    fn take_over(&self, context: &Context) -> Turn {
        let role = match search::furthest_held(&search::look(context, |_| true)?) {
            Some(end) if end.timeline != self.end.timeline => Some(Role::Standby(Standby::new(context, end))),
            Some(end) => Writer::resume(context, end)?.map(|writer| Role::Writer(Box::new(writer))),
            None => None,
        };
        Ok(role.or_else(|| Some(Role::Search(Search::default()))))
    }
}
