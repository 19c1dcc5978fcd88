//! `archive export`: writes one moment of the archive, or a scheduled snapshot, as an ordinary snapshot.

use std::path::{Path, PathBuf};

use archive::{Error, Finishing, MarkName, Moment, Restored, Scratch, Timeline, time};
use cobra::{Args, Command, Exit, Flag, Flags, Invocation, Outcome, print, print_diagnostic};
use golang::json::Json;
use jiff::Timestamp;
use membership::Version;
use mvcc::Revision;
use top::{escape_message, size};

use super::source::Source;
use super::{TIMELINE, failed, is_json, json_time, time, with_progress};
use crate::commands::path;
use crate::migrate::{NEWEST, OLDEST};

pub static EXPORT: Command = Command {
    name: "export",
    usage: "export -o <filename> [--to-time <time> | --to-revision <revision> | --snapshot <name>]",
    short: "Writes the state of one moment as an ordinary snapshot; by default the newest",
    flags: &[
        Flag::text("output", "", "Required. The snapshot file to create").short('o').required(),
        Flag::text(
            "to-time",
            "",
            "The moment: 04:10, '2026-12-23 04:10:00' or '10m ago'; local unless a zone follows",
        ),
        Flag::uint("to-revision", 0, "The moment at which this revision was created"),
        Flag::text("snapshot", "", "A scheduled snapshot: its name in \"archive ls\", or a local file"),
        TIMELINE,
        Flag::uint(
            "bump-revision",
            1_000_000_000,
            "Raise the revision this far above the newest in the archive, and mark the history as compacted; \
             0 keeps revisions and history",
        ),
        Flag::text(
            "etcd-version",
            "",
            "Write the snapshot for this release of etcd, such as 3.6 (default: the cluster's)",
        ),
        Flag::bool("skip-hash-check", "Export even if a SHA-256 differs, or the cluster's own hash"),
    ],
    args: Args::Exactly(0),
    run: Some(run),
    ..Command::EMPTY
};

/// What was exported.
struct Report {
    target: PathBuf,
    timeline: Option<Timeline>,
    revision: Revision,
    raised: Option<Revision>,
    time: Option<Timestamp>,
    compared: Option<MarkName>,
    size_bytes: u64,
    notes: Vec<String>,
}

fn run(Invocation { flags, .. }: Invocation) -> Outcome {
    let (is_json, moment, version) = (is_json(&flags)?, moment(&flags)?, version(&flags)?);
    let target = target(&flags)?;
    let source = Source::find(&flags, moment)?;
    let mut unfinished = target.clone().into_os_string();
    unfinished.push(".unfinished");
    let scratch = Scratch::create(unfinished.as_ref()).map_err(failed)?;
    let report = with_progress(|run| {
        run.checks_hashes = !flags.bool("skip-hash-check");
        let Restored { replay, time, compared, notes } =
            source.restore(&scratch, run).map_err(export_failed)?;
        let revision = replay.revision();
        let raised = raised(revision.max(source.newest_revision), flags.uint("bump-revision"))?;
        let finishing = Finishing { revision: raised, version };
        let size_bytes = archive::export(replay, scratch, finishing, &target, run).map_err(export_failed)?;
        Ok::<_, Exit>(Report {
            target,
            timeline: source.timeline(),
            revision,
            raised,
            time,
            compared,
            size_bytes,
            notes,
        })
    })?;
    match is_json {
        true => print(format!("{}\n", report.to_json()).as_bytes()),
        false => report.print(),
    }
    Ok(())
}

fn moment(flags: &Flags) -> Result<Moment, Exit> {
    let given: Vec<_> =
        ["to-time", "to-revision", "snapshot"].into_iter().filter(|it| flags.changed(it)).collect();
    if let [one, other, ..] = given[..] {
        return Err(Exit::bad_args(format!("--{one} and --{other} cannot be combined")));
    }
    if flags.changed("to-revision") {
        let revision = Revision::new(flags.uint("to-revision")).filter(|it| *it >= Revision::FIRST);
        return revision
            .map(Moment::Revision)
            .ok_or_else(|| Exit::bad_args("--to-revision is not a revision"));
    }
    Ok(time(flags, "to-time")?.map_or(Moment::Newest, Moment::Time))
}

fn version(flags: &Flags) -> Result<Option<Version>, Exit> {
    if !flags.changed("etcd-version") {
        return Ok(None);
    }
    let text = flags.text("etcd-version");
    let digits = text.strip_prefix('v').unwrap_or(&text);
    let version = digits.parse().or_else(|_| format!("{digits}.0").parse()).map(Version::without_patch);
    let (oldest, newest) = (OLDEST.major_minor(), NEWEST.major_minor());
    match version {
        Ok(version) if (OLDEST..=NEWEST).contains(&version) => Ok(Some(version)),
        _ => Err(Exit::bad_args(format!("invalid --etcd-version {text:?}: expected {oldest} to {newest}"))),
    }
}

fn target(flags: &Flags) -> Result<PathBuf, Exit> {
    let target = path(flags.bytes("output"));
    if target.file_name().is_none() || target == Path::new("-") || flags.bytes("output").ends_with(b"/") {
        return Err(Exit::bad_args("--output must name a file, because the snapshot is built in place"));
    }
    if target.symlink_metadata().is_ok() {
        let hint = "choose another name with -o, or move that file away".to_owned();
        return Err(Exit::error(format!("{} exists already", target.display())).with_hint(Some(hint)));
    }
    Ok(target)
}

/// Returns the revision `amount` above `newest`, or `None` if `amount` is 0. Fails unless writes can follow it.
fn raised(newest: Revision, amount: u64) -> Result<Option<Revision>, Exit> {
    match newest.get().checked_add(amount).and_then(Revision::new) {
        _ if amount == 0 => Ok(None),
        Some(raised) if raised < Revision::MAX => Ok(Some(raised)),
        _ => Err(Exit::bad_args(format!("--bump-revision is too large: the newest revision is {newest}"))),
    }
}

fn export_failed(error: Error) -> Exit {
    let hint = match &error {
        Error::LogEnds { revision, .. } => Some(format!("--to-revision={revision} exports the last state before that")),
        Error::Mismatch { .. } => Some(
            "export an earlier moment or a scheduled snapshot. If nothing else is left, --skip-hash-check exports \
             this state, which may be wrong"
                .to_owned(),
        ),
        Error::Damaged { .. } => Some("\"etcdutl archive ls\" shows other moments and the snapshots".to_owned()),
        Error::NoRoom { .. } => Some("pass -o with a file on a larger disk".to_owned()),
        _ => None,
    };
    failed(error).with_hint(hint)
}

impl Report {
    fn print(&self) {
        self.notes.iter().for_each(|note| print_diagnostic(format!("Warning: {}.", escape_message(note))));
        let now = Timestamp::now();
        let time =
            self.time.map(|time| format!(", {}", time::brief(time, "%H:%M:%S", now))).unwrap_or_default();
        let compared = self.compared.map(|mark| time::brief(mark.time, "%H:%M", self.time.unwrap_or(now)));
        let compared =
            compared.map(|time| format!("; hash equal to the cluster's at {time}")).unwrap_or_default();
        print(format!("revision {}{time}, {}{compared}\n", self.revision, size(self.size_bytes)).as_bytes());
        let raised =
            self.raised.map(|it| format!("the revision was raised to {it}. Next, ")).unwrap_or_default();
        let target = escape_message(&self.target.to_string_lossy());
        cobra::hint::print(format!(
            "{raised}restore it on each member of the new cluster: etcdutl snapshot restore {target} --data-dir DIR \
             --name NAME --initial-cluster NAME=URL,… --initial-advertise-peer-urls URL"
        ));
    }

    fn to_json(&self) -> Json {
        Json::Object(vec![
            ("file", Json::text(&self.target.to_string_lossy())),
            ("timeline", Json::pointer(self.timeline.as_ref(), |timeline| Json::Text(timeline.to_string()))),
            ("revision", Json::Uint(self.revision.get())),
            ("raisedRevision", Json::pointer(self.raised.as_ref(), |raised| Json::Uint(raised.get()))),
            ("time", self.time.map_or(Json::Null, json_time)),
            ("sizeBytes", Json::Uint(self.size_bytes)),
            ("hashEqualAt", self.compared.map_or(Json::Null, |mark| json_time(mark.time))),
            ("warnings", Json::texts(&self.notes)),
        ])
    }
}
