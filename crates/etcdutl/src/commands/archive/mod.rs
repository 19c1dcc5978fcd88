//! `archive`: the commands that read the archive, and what they share.

mod export;
mod ls;
mod objects;
mod prune;
mod source;
mod verify;

use std::ops::ControlFlow;
use std::time::Duration;

use archive::options::{self, Values};
use archive::{Archive, ChoiceError, Error, Run, Step, Timeline};
use cobra::{Command, Exit, Flag, Flags, exit};
use jiff::{Timestamp, ZonedDateTime};
use top::escape_message;

use super::format;
use crate::output::Format;
use crate::progress::Progress;

pub static ARCHIVE: Command = Command {
    name: "archive",
    usage: "archive <subcommand>",
    short: "Lists, exports and verifies backups, and brings back single objects",
    persistent_flags: options::FLAGS,
    subcommands: &[
        &ls::LS,
        &export::EXPORT,
        &verify::VERIFY,
        &prune::PRUNE,
        &objects::GET,
        &objects::HISTORY,
    ],
    needs_full_name: true,
    ..Command::EMPTY
};

const TIMELINE: Flag =
    Flag::text("timeline", "", "The timeline, as \"archive ls\" names it; needed if several fit");

fn open(flags: &Flags) -> Result<Archive, Exit> {
    options::open(flags).map_err(Exit::bad_args)
}

fn timeline(flags: &Flags) -> Result<Option<Timeline>, Exit> {
    let text = flags.text(TIMELINE.name);
    let invalid =
        || Exit::bad_args(format!("invalid --timeline {text:?}: copy it from \"etcdutl archive ls\""));
    flags.changed(TIMELINE.name).then(|| Timeline::parse(&text).ok_or_else(invalid)).transpose()
}

/// Returns the period within which several timelines make the user choose.
fn retention(flags: &Flags) -> Result<Duration, Exit> {
    Values::of_tool(flags).duration(&options::ARCHIVE_RETENTION, Duration::ZERO).map_err(Exit::bad_args)
}

/// Chooses a timeline for a command that only reads. Of several, it takes that of a restored cluster: the one that began
/// after all others had ended, and has higher revisions than they.
fn choose_current(
    catalogs: &[archive::Catalog],
    named: Option<Timeline>,
    moment: archive::Moment,
    retention: Duration,
) -> Result<&archive::Catalog, Exit> {
    let chosen = archive::choose(catalogs, named, moment, retention);
    let (Err(ChoiceError::Several(fitting)), archive::Moment::Newest) = (&chosen, moment) else {
        return chosen.map_err(failed);
    };
    let successor = fitting.split_last().filter(|((_, last), earlier)| {
        earlier.iter().all(|(_, span)| span.to <= last.from && span.last_revision < last.first_revision)
    });
    let Some(((timeline, _), _)) = successor else { return chosen.map_err(failed) };
    cobra::print_diagnostic(format!(
        "Reading the newest timeline, {timeline}; --timeline chooses an earlier one."
    ));
    archive::choose(catalogs, Some(*timeline), moment, retention).map_err(failed)
}

/// Reads a flag that holds a time, if it is given.
fn time(flags: &Flags, name: &str) -> Result<Option<Timestamp>, Exit> {
    let time = flags.changed(name).then(|| archive::time::parse(&flags.text(name), &ZonedDateTime::now()));
    time.transpose().map_err(|error| Exit::bad_args(format!("--{name}: {error}")))
}

fn is_json(flags: &Flags) -> Result<bool, Exit> {
    match format(flags)? {
        Format::Simple => Ok(false),
        Format::Json => Ok(true),
        _ => Err(Exit::new(exit::BAD_FEATURE, "this command prints only the formats simple and json")),
    }
}

/// Runs `work` on all cores, and shows the progress of each of its tasks.
fn with_progress<T>(work: impl FnOnce(&mut Run<'_>) -> T) -> T {
    let mut running: Option<(&str, Progress)> = None;
    work(&mut Run::foreground(&mut |Step { task, done_bytes, total_bytes }| {
        match &running {
            Some((known, progress)) if *known == task => progress.set(done_bytes),
            _ => running = Some((task, Progress::of(task, total_bytes))),
        }
        ControlFlow::Continue(())
    }))
}

fn failed(error: impl Into<Error>) -> Exit {
    let error = error.into();
    let hint = match &error {
        Error::WrongIdentity { .. } => Some(
            "the file was encrypted for another recipient; pass that one's secret key as --archive-identity",
        ),
        Error::NoIdentity => {
            Some("pass --archive-identity FILE, with the secret key of the members' --archive-recipient")
        }
        Error::Choice(ChoiceError::Empty) => Some("check the bucket and its folder, or --archive-dir"),
        Error::Choice(ChoiceError::UnknownTimeline(_) | ChoiceError::NotCovered { .. }) => {
            Some("\"etcdutl archive ls\" shows what can be restored")
        }
        _ => None,
    };
    let lines: Vec<_> = error.to_string().lines().map(escape_message).collect();
    Exit::error(lines.join("\n")).with_hint(hint.map(str::to_owned))
}

/// Returns a time as JSON has it: RFC 3339, in UTC.
fn json_time(time: Timestamp) -> golang::json::Json {
    golang::json::Json::Text(time.to_string())
}
