//! `recover`: salvages the damaged data directory of a stopped member.

use std::cell::RefCell;
use std::sync::Arc;

use cobra::{Args, Command, Exit, Flag, Flags, Invocation, Outcome, exit, print};
use disk::Disk;
use golang::json::Json;
use salvage::{Diagnosis, Options, Others, Paths, Report};

use super::{confirm, format, must_exist, path};
use crate::archived_state::ArchivedState;
use crate::hints;
use crate::output::Format;
use crate::owner::OwnedDisk;
use crate::progress::Progress;

pub static RECOVER: Command = Command {
    name: "recover",
    usage: "recover",
    short: "Salvages the damaged data directory of a stopped member",
    flags: &[
        Flag::text("data-dir", "", "Required. The data directory of a member that is not running").required(),
        Flag::text("wal-dir", "", "The member's WAL directory (default: inside --data-dir)"),
        Flag::text("backup", "", "A snapshot of the same cluster, from which lost records are taken"),
        Flag::bool("dry-run", "Print the report, and change nothing"),
        Flag::bool("yes", "Do not ask before changing the directory"),
        Flag::bool(
            "force-new-cluster",
            "Remove all other members; only if the cluster's majority is lost for good",
        ),
        Flag::text(
            "name",
            "",
            "The member's name; needed only if the WAL is lost and there are several members",
        ),
    ],
    persistent_flags: archive::options::FLAGS,
    args: Args::Exactly(0),
    needs_full_name: true,
    run: Some(run),
    ..Command::EMPTY
};

fn run(invocation: Invocation) -> Outcome {
    let flags = &invocation.flags;
    let is_json = match format(flags)? {
        Format::Simple => false,
        Format::Json => true,
        _ => return Err(Exit::new(exit::BAD_FEATURE, "recover prints only the formats simple and json")),
    };
    let options = options(flags)?;
    let failed = |error: salvage::Error| Exit::error(&error).with_hint(hints::for_recover(&error));
    let disk: Arc<dyn Disk> = Arc::new(OwnedDisk::like(&options.paths).map_err(Exit::error)?);
    let conclude = |result: &str, text: String, report: Option<&Report>| {
        let report = report.map_or(Json::Null, Report::to_json);
        let json = Json::Object(vec![("result", Json::text(result)), ("report", report)]);
        print(format!("{}\n", if is_json { json.to_string() } else { text }).as_bytes());
        Ok(())
    };

    if salvage::is_interrupted(&*disk, &options.paths).map_err(failed)? {
        if flags.bool("dry-run") {
            let text = "An earlier recovery was interrupted. Run the command without --dry-run to finish it.";
            return conclude("interrupted", text.to_owned(), None);
        }
        let kept = salvage::finish_interrupted(&*disk, &options.paths).map_err(failed)?.unwrap_or_default();
        let text = format!(
            "Finished an interrupted recovery. Its report and the old files are in {}.",
            kept.display()
        );
        return conclude("finished", text, None);
    }
    require_wal_dir(&options.paths, !flags.bytes("wal-dir").is_empty())?;
    // Holds the restored file until the command ends.
    let archive = ArchivedState::named_by(flags, &options.paths.data_dir)?;
    let diagnosis = with_progress(|progress| {
        let archive = archive.as_ref().map(|archive| archive as &dyn salvage::Archive);
        salvage::plan_with(&disk, &options, archive, progress)
    });
    if let Some(archive) = archive.as_ref().filter(|_| diagnosis.is_err()) {
        archive.print_notes();
    }
    let plan = match diagnosis.map_err(failed)? {
        Diagnosis::Damaged(plan) => plan,
        Diagnosis::Intact(report) => {
            let dir = path(flags.bytes("data-dir"));
            let dir = dir.display();
            let notes: String = report.notes.iter().map(|note| format!("\n  {note}")).collect();
            let text =
                format!("No damage was found in {dir}, and nothing was changed. {}{notes}", report.summary());
            return conclude("intact", text, Some(&report));
        }
    };
    if !is_json {
        print(format!("{}\n", plan.report).as_bytes());
    }
    plan.check_room().map_err(failed)?;
    if flags.bool("dry-run") {
        return conclude(
            "planned",
            "This was a dry run. Nothing was changed.".to_owned(),
            Some(&plan.report),
        );
    }
    if !flags.bool("yes") {
        confirm(is_json.then_some(&plan.report))?;
    }
    with_progress(|progress| plan.carry_out(progress)).map_err(failed)?;
    let text = "Recovered. Start the member with its usual flags, restart its clients, and save a snapshot.";
    conclude("recovered", text.to_owned(), Some(&plan.report))
}

fn options(flags: &Flags) -> Result<Options, Exit> {
    let given = |name| Some(flags.bytes(name)).filter(|bytes| !bytes.is_empty()).map(path);
    // Absolute, so that a later run finds an interrupted one from any working directory.
    let absolute =
        |dir| std::path::absolute(dir).map_err(|error| Exit::bad_args(format!("invalid directory: {error}")));
    let mut paths = Paths::of(&absolute(path(flags.bytes("data-dir")))?);
    must_exist(&paths.data_dir).map_err(Exit::error)?;
    if let Some(wal_dir) = given("wal-dir") {
        paths.wal_dir = absolute(wal_dir)?;
    }
    let backup = given("backup");
    backup.iter().try_for_each(|backup| must_exist(backup)).map_err(Exit::error)?;
    Ok(Options {
        paths,
        backup,
        others: if flags.bool("force-new-cluster") { Others::Remove } else { Others::Refuse },
        name: Some(flags.text("name")).filter(|name| !name.is_empty()),
    })
}

/// Fails if the log's directory does not exist: a forgotten or mistyped `--wal-dir` must not pass for a lost log.
/// Passing the default path as `--wal-dir` confirms the loss.
fn require_wal_dir(paths: &Paths, is_given: bool) -> Outcome {
    let is_confirmed = is_given && paths.wal_dir == Paths::of(&paths.data_dir).wal_dir;
    // Reading the log reports any other error.
    if is_confirmed || paths.wal_dir.try_exists().unwrap_or(true) {
        return Ok(());
    }
    let dir = paths.wal_dir.display();
    let (check, alternative) = match is_given {
        true => ("check --wal-dir", ""),
        false => ("pass --wal-dir DIR if the member has one", " (or pass --wal-dir with that path)"),
    };
    let hint = format!(
        "{check}, and check that the volumes are mounted. If the log is really lost, create the empty directory \
         {dir}{alternative}, and run the command again"
    );
    Err(Exit::error(format!("nothing was changed: {dir} does not exist")).with_hint(Some(hint)))
}

/// Runs `work`, and shows the progress of each of its tasks.
fn with_progress<T>(work: impl FnOnce(&salvage::Progress<'_>) -> T) -> T {
    let running: RefCell<Option<(&str, Progress)>> = RefCell::new(None);
    work(&|task, done_bytes, total_bytes| match &mut *running.borrow_mut() {
        Some((known, progress)) if *known == task => progress.set(done_bytes),
        other => *other = Some((task, Progress::of(task, total_bytes))),
    })
}
