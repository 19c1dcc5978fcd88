//! `archive verify`: runs the members' nightly proof by hand.

use archive::{Encoding, Moment, proof};
use cobra::{Args, Command, Exit, Flag, Invocation, Outcome, print};
use golang::json::Json;
use top::escape_message;

use super::{
    TIMELINE, choose_current, failed, is_json, json_time, ls, open, retention, timeline, with_progress,
};
use crate::commands::path;

pub static VERIFY: Command = Command {
    name: "verify",
    usage: "verify",
    short: "Restores the newest base and its log into a scratch file, and stores the verdict",
    flags: &[
        TIMELINE,
        Flag::text("scratch-dir", ".", "Directory for the scratch file, which is as large as the database"),
    ],
    args: Args::Exactly(0),
    run: Some(run),
    ..Command::EMPTY
};

fn run(Invocation { flags, .. }: Invocation) -> Outcome {
    let (is_json, named, mut archive) = (is_json(&flags)?, timeline(&flags)?, open(&flags)?);
    let catalogs = archive.catalogs().map_err(failed)?;
    let catalog = choose_current(&catalogs, named, Moment::Newest, retention(&flags)?)?;
    let timeline = catalog.timeline;
    // The proof stores a table with the names of keys.
    if catalog.bases.last().is_some_and(|base| Encoding::split(&base.blob.name).1.is_encrypted) {
        archive.keys = archive.keys.encrypting().map_err(failed)?;
    }
    let dir = path(flags.bytes("scratch-dir"));
    let proof = with_progress(|run| proof::prove(&archive, timeline, &dir, run)).map_err(failed)?;
    for older in proof::newly_failed(&archive.list(timeline, None).map_err(failed)?) {
        let reason = escape_message(&ls::describe(&archive, older));
        cobra::print_diagnostic(format!("Warning: the log after an older base is {reason}"));
    }
    let description = ls::describe(&archive, &proof);
    let text = format!("timeline {timeline} is {}", escape_message(&description));
    let is_good = proof.name.verdict.is_good();
    if is_json {
        let json = Json::Object(vec![
            ("timeline", Json::Text(timeline.to_string())),
            ("time", json_time(proof.name.time)),
            ("verdict", Json::Text(proof.name.verdict.to_string())),
            ("verification", Json::Text(description)),
        ]);
        print(format!("{json}\n").as_bytes());
    } else if is_good {
        print(format!("{text}\n").as_bytes());
    }
    let hint = "if the cluster is running, save a snapshot now with \"etcdctl snapshot save FILE\"";
    if is_good { Ok(()) } else { Err(Exit::error(text).with_hint(Some(hint.to_owned()))) }
}
