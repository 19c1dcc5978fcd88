//! `archive prune`: deletes a timeline. Retention never does that.

use archive::retention::Files;
use archive::{Catalog, time};
use cobra::{Args, Command, Exit, Flag, Invocation, Outcome, print};
use golang::json::Json;
use jiff::Timestamp;
use top::size;

use super::{TIMELINE, failed, is_json, open, timeline};
use crate::commands::confirm;

pub static PRUNE: Command = Command {
    name: "prune",
    usage: "prune --timeline <timeline>",
    short: "Deletes a timeline that has ended",
    flags: &[
        Flag { usage: "Required. The timeline, as \"archive ls\" names it", ..TIMELINE }.required(),
        Flag::bool("dry-run", "Print what would be lost, and delete nothing"),
        Flag::bool("yes", "Do not ask before deleting"),
        Flag::bool("force", "Delete the timeline even if a cluster seems to be writing it"),
    ],
    args: Args::Exactly(0),
    run: Some(run),
    ..Command::EMPTY
};

fn run(Invocation { flags, .. }: Invocation) -> Outcome {
    let (is_json, archive) = (is_json(&flags)?, open(&flags)?);
    let timeline = timeline(&flags)?.expect("the flag is required");
    let files = Files::list(&archive, timeline).map_err(failed)?;
    let (count, size_bytes) = files.count_and_size_bytes();
    if count == 0 {
        let hint = "\"etcdutl archive ls\" shows the timelines".to_owned();
        return Err(Exit::error(format!("the archive has no timeline {timeline}")).with_hint(Some(hint)));
    }
    if let Some(last) = recent_write(&files.catalog, Timestamp::now()).filter(|_| !flags.bool("force")) {
        let error =
            format!("nothing was deleted: timeline {timeline} is still being written ({})", time::show(last));
        let hint = "if its cluster has just stopped for good, wait a few minutes or pass --force".to_owned();
        return Err(Exit::error(error).with_hint(Some(hint)));
    }
    let report =
        format!("Timeline {timeline} has {} in {count} files. {}", size(size_bytes), loss(&files.catalog));
    if !is_json {
        print(format!("{report}\n").as_bytes());
    }
    let (result, text) = if flags.bool("dry-run") {
        ("planned", "This was a dry run. Nothing was deleted.")
    } else {
        if !flags.bool("yes") {
            confirm(is_json.then_some(&report))?;
        }
        files.delete_all(&archive).map_err(failed)?;
        (
            "deleted",
            "Deleted. The scheduled snapshots were kept; etcdctl snapshot prune --delete-timeline deletes them.",
        )
    };
    let json = Json::Object(vec![
        ("result", Json::text(result)),
        ("files", Json::Uint(count as u64)),
        ("storedBytes", Json::Uint(size_bytes)),
    ]);
    print(format!("{}\n", if is_json { json.to_string() } else { text.to_owned() }).as_bytes());
    Ok(())
}

/// Returns the time of the last write, unless it is so long ago that the timeline has ended.
fn recent_write(catalog: &Catalog, now: Timestamp) -> Option<Timestamp> {
    /// Leaves time for a restart of all members, and for clocks that differ.
    const PAUSES: u32 = 3;
    let quiet_since = now.checked_sub(catalog.longest_pause() * PAUSES).unwrap_or(Timestamp::MIN);
    catalog.last_written().filter(|last| *last > quiet_since)
}

fn loss(catalog: &Catalog) -> String {
    let spans = catalog.spans();
    let Some((first, last)) = spans.first().zip(spans.last()) else {
        return "It has no base, so nothing can be restored from it.".to_owned();
    };
    format!(
        "Without it, the moments from {} to {} (revisions {} to {}) cannot be restored.",
        time::show(first.from),
        time::show(last.to),
        first.first_revision,
        last.last_revision
    )
}
