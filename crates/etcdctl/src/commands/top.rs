//! `top`: shows what fills the store and who writes it.

use std::io::{IsTerminal, stderr};
use std::sync::Arc;
use std::time::Duration;

use cobra::{Args, Command, Exit, Invocation, Outcome, print_diagnostic};
use tokio::sync::watch::Receiver;
use tokio::time::Instant;
use top::{By, Options, Origin, Reading, Sort, Table, View, escape_message, flags};

use super::endpoint::CLUSTER;
use super::group;
use crate::connection::Session;
use crate::usage::{self, Source};
use crate::wait;

/// A shorter wait is not reported.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

pub static TOP: Command = Command {
    name: "top",
    usage: "top",
    short: "Shows what fills the store and who writes it",
    long: "Shows what fills the store and who writes it, by kind, namespace, key, writer or client.

On a terminal the table is live; press ? for its keys. Otherwise it is printed once.
Kelson answers from its counters. On any other etcd the figures are estimated from paced reads and a watch.
The user must be allowed to read all keys.
",
    group: Some(group::MAINTENANCE),
    flags: &[flags::BY, CLUSTER, flags::KIND, flags::LIMIT, flags::NAMESPACE, flags::ONCE, flags::SORT],
    args: Args::Exactly(0),
    needs_full_name: true,
    run: Some(run),
    ..Command::EMPTY
};

fn run(invocation: Invocation) -> Outcome {
    // The errors of readings already have their hints, to which `wait` would add more.
    let mut outcome = Ok(());
    wait(async {
        let (source, options) = start(invocation).await?;
        outcome = match options.is_live() {
            true => show(source.readings(), options).await,
            false => print_once(source.readings(), &options).await,
        };
        Ok(())
    })
    .and(outcome)
    .map_err(|exit| Exit { message: exit.message.as_deref().map(escape_message), ..exit })
}

async fn start(mut invocation: Invocation) -> Result<(Source, Options), Exit> {
    let mut session = Session::new(&mut invocation, &[]).await?;
    let flags = &invocation.flags;
    let options = Options::read(flags)?;
    session.silence_retries();
    let client = session.client_to(session.endpoints()).await?;
    let endpoints = usage::endpoints(&session, &client, flags.bool("cluster")).await?;
    Ok((Source::start(client, endpoints, flags.duration("command-timeout")), options))
}

/// Opens the screen, unless the first attempt to read fails. Later errors appear on the screen.
async fn show(mut readings: Receiver<Arc<Reading>>, options: Options) -> Outcome {
    next(&mut readings).await?;
    let screen = tokio::task::spawn_blocking(move || top::show(&options, || readings.borrow().clone()));
    Ok(screen.await.map_err(Exit::error)??)
}

/// Prints the first complete reading.
async fn print_once(mut readings: Receiver<Arc<Reading>>, options: &Options) -> Outcome {
    // A program may read stderr together with the JSON, which holds the notes too.
    let tell = |text: &str| {
        if !options.is_json() || stderr().is_terminal() {
            print_diagnostic(escape_message(text));
        }
    };
    let (mut announcement, mut reported) = (None, Instant::now());
    loop {
        let reading = next(&mut readings).await?;
        if reading.is_complete() {
            options.print(&reading);
            reading
                .notes
                .iter()
                .filter(|note| Some(*note) != announcement.as_ref())
                .for_each(|note| tell(note));
            reading.quota_warning().as_deref().into_iter().for_each(tell);
            return Ok(());
        }
        if reading.origin == Origin::Sample && announcement.is_none() {
            announcement = reading.notes.first().cloned();
            announcement.as_deref().into_iter().for_each(tell);
        }
        if reported.elapsed() >= PROGRESS_INTERVAL {
            reported = Instant::now();
            tell(&progress(&reading));
        }
    }
}

/// Waits for a new reading, and fails if it holds an error.
async fn next(readings: &mut Receiver<Arc<Reading>>) -> Result<Arc<Reading>, Exit> {
    readings.changed().await.map_err(Exit::error)?;
    let reading = readings.borrow_and_update().clone();
    reading.error.clone().map_or(Ok(reading), |error| Err(Exit::error(error)))
}

/// Describes the progress. Names the busiest kind, which is known long before a large store is counted.
fn progress(reading: &Reading) -> String {
    let mut text = reading.progress.clone().unwrap_or_default();
    let table = Table::new(reading, &View { by: By::Kind, ..View::default() }, Sort::Writes);
    if let Some(row) = table.rows.first().filter(|row| row.is_busy) {
        let writer =
            row.most_writes_by.as_ref().map(|writer| format!(", most by {writer}")).unwrap_or_default();
        text += &format!(" (busiest: {}, {:.0} writes/s{writer})", row.name, row.figures.writes_per_second());
    }
    text
}
