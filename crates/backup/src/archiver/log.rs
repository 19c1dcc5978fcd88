//! The thread that archives the log, in one of three roles.
//!
//! ```text
//! search ── a timeline ends in our log ──▶ standby ── its end stands still ──▶ writer
//!    │                                        ▲────── another member writes ────┘ ▲
//!    └───── none does: begin a new timeline ──────────────────────────────────────┘
//! ```
//!
//! A standby or a writer searches again when the timeline no longer fits its log. Two writers at once do no harm.

use std::time::{Duration, Instant};

use super::search::Search;
use super::standby::Standby;
use super::writer::Writer;
use super::{Context, Failure};

/// The longest pause after a failure, and between two steps of a search.
const RETRY: Duration = Duration::from_secs(2);

pub(super) enum Role {
    Search(Search),
    Standby(Standby),
    Writer(Box<Writer>),
}

/// The result of a turn: the next role, or `None` to stay in this one.
pub(super) type Turn = Result<Option<Role>, Failure>;

pub(super) fn run(context: &Context) {
    let (member, interval) = (&context.member, context.options.interval);
    let mut role = Role::Search(Search::default());
    loop {
        let began = Instant::now();
        let turn = match &mut role {
            Role::Search(_) if !member.server.is_sound() => Ok(None),
            _ if !member.server.is_sound() => Ok(Some(Role::Search(Search::default()))),
            Role::Search(search) => search.turn(context),
            Role::Standby(standby) => standby.turn(context),
            Role::Writer(writer) => writer.turn(context),
        };
        // A missing quorum has a condition of its own.
        let failure = turn.as_ref().err().filter(|failure| !matches!(failure, Failure::Server(_)));
        context.state.lock().failure = failure.map(Failure::to_string);
        let pause = match (&turn, &role) {
            (Ok(Some(Role::Writer(_) | Role::Standby(_))), _) => Duration::ZERO,
            (Err(_) | Ok(Some(_)), _) | (_, Role::Search(_)) => RETRY.min(interval / 2),
            (_, Role::Standby(standby)) => interval.min(standby.patience_left(context)).max(interval / 10),
            (_, Role::Writer(_)) => interval.saturating_sub(began.elapsed()),
        };
        if let Ok(Some(next)) = turn {
            role = next;
            context.state.lock().written = None;
            context.metrics.is_writer.set(matches!(role, Role::Writer(_)).into());
        }
        if member.sleep(pause).is_break() {
            break;
        }
    }
    if let Role::Writer(writer) = &mut role
        && member.server.is_sound()
        && let Err(error) = writer.turn(context)
    {
        tracing::warn!(%error, "failed to archive the last entries; they stay in the write-ahead log");
    }
}
