//! `verify`: checks a stopped member's files or a snapshot, and prints the damage and the member's position.

use std::path::Path;

use cobra::{Command, Exit, Flag, Invocation, Outcome, print};
use disk::RealDisk;
use golang::json::Json;
use membership::{Machine, Repair};

use super::{format, must_exist, path};
use crate::hints;
use crate::output::{Answer, Format, Shown};
use crate::verify::{self, Report};

pub static VERIFY: Command = Command {
    name: "verify",
    usage: "verify {--data-dir <directory> | <snapshot file>}",
    short: "Checks a stopped member's data directory or a snapshot file for damage",
    flags: &[
        Flag::text("data-dir", "", "Path to the data directory of a stopped member"),
        Flag::text("wal-dir", "", "Path to the member's write-ahead log (default: inside --data-dir)"),
    ],
    needs_full_name: true,
    run: Some(run),
    ..Command::EMPTY
};

fn run(invocation: Invocation) -> Outcome {
    let flags = &invocation.flags;
    let format = format(flags)?;
    let (data_dir, wal_dir) = (flags.bytes("data-dir"), flags.bytes("wal-dir"));
    let target = match (&invocation.args[..], data_dir) {
        ([], [_, ..]) => path(data_dir),
        ([target], []) => path(target),
        _ => return Err(Exit::bad_args("verify needs either --data-dir or one snapshot file")),
    };
    let (report, next_step) = if !data_dir.is_empty() || target.is_dir() {
        let wal_dir = (!wal_dir.is_empty()).then(|| path(wal_dir));
        let default = target.join("member").join("wal");
        let report = verify::data_dir(&RealDisk, &target, wal_dir.as_ref().unwrap_or(&default))?;
        let next_step = next_step(&report, &target, wal_dir.as_deref());
        (report, next_step)
    } else if wal_dir.is_empty() {
        must_exist(&target).map_err(Exit::error)?;
        let otherwise =
            || "do not restore it: use another backup, or save a snapshot of a healthy member".to_owned();
        (verify::snapshot(&RealDisk, &target)?, hints::for_file(&target).unwrap_or_else(otherwise))
    } else {
        return Err(Exit::bad_args("--wal-dir needs --data-dir"));
    };
    show(format, &report)?;
    let problem = match report.damage.len() {
        _ if report.is_repairing => "belongs to a member whose repair is unfinished".to_owned(),
        0 => return Ok(()),
        1 => "is damaged in 1 place".to_owned(),
        places => format!("is damaged in {places} places"),
    };
    Err(Exit::error(format!("{} {problem}", target.display())).with_hint(Some(next_step)))
}

/// Returns the advice for a data directory that is not sound.
fn next_step(report: &Report, data_dir: &Path, wal_dir: Option<&Path>) -> String {
    let wal_flag = wal_dir.map_or_else(String::new, |dir| format!(" --wal-dir {}", dir.display()));
    let recover = format!("etcdutl recover --data-dir {}{wal_flag}", data_dir.display());
    let start = "start the member while a majority of the voters runs without it, and it repairs itself";
    let step = match report.voters {
        _ if report.is_waiting_with_data => {
            return format!(
                "{start}. If no such majority is left, prefer an undamaged member to rebuild the cluster from. \
                 Otherwise see what this one still holds: run {recover} --force-new-cluster --dry-run"
            );
        }
        _ if report.is_repairing => {
            return format!("{start}. Do not rebuild a cluster from it: it lacks data");
        }
        Some(1) => format!("run {recover}"),
        Some(2) => format!(
            "one of two voters cannot repair itself. If the other member is intact, {}. Then, for this member: {}",
            Repair::ForceNewCluster,
            Repair::Join(Machine::unknown())
        ),
        Some(_) => {
            format!("{start}. If no such majority is left, choose an undamaged member, or else run {recover}")
        }
        None => format!("if the cluster has other members, {start}. Otherwise run {recover}"),
    };
    match report.lacks_log && wal_dir.is_none() {
        true => format!(
            "if the member runs with --wal-dir, repeat this command with that flag. Otherwise: {step}"
        ),
        false => step,
    }
}

fn show(format: Format, report: &Report) -> Outcome {
    let id = |id: Option<String>| id.map_or(Json::Null, Json::Text);
    let number = |number: Option<u64>| number.map_or(Json::Null, Json::Uint);
    let shown = |heading, field, member, json| Shown { heading, field, member, json, cell: None };
    let mut values = vec![
        shown("MEMBER ID", "Member ID", "memberId", id(report.member_id.map(|id| id.to_string()))),
        shown("CLUSTER ID", "Cluster ID", "clusterId", id(report.cluster_id.map(|id| id.to_string()))),
        shown("TERM", "Term", "term", number(report.term.map(|term| term.0))),
        shown(
            "LAST LOG INDEX",
            "Last log index",
            "lastLogIndex",
            number(report.last_index.map(|index| index.0)),
        ),
        shown(
            "COMMIT INDEX",
            "Commit index",
            "commitIndex",
            number(report.commit_index.map(|index| index.0)),
        ),
        shown(
            "APPLIED INDEX",
            "Applied index",
            "appliedIndex",
            number(report.applied_index.map(|index| index.0)),
        ),
        shown("REVISION", "Revision", "revision", number(report.revision)),
    ];
    if !matches!(format, Format::Simple | Format::Table) {
        values.extend([
            shown("", "Repairing", "repairing", Json::Bool(report.is_repairing)),
            shown("", "Unchecked values", "uncheckedValues", Json::Uint(report.unchecked_values)),
            shown("", "Notes", "notes", Json::texts(&report.notes)),
            shown("", "Damage", "damage", Json::texts(&report.damage)),
        ]);
        return format.print(&Answer { values });
    }
    values.retain(|shown| !matches!(shown.json, Json::Null));
    let mut lines = Vec::new();
    if format == Format::Simple {
        lines.extend(
            values.iter().map(|shown| format!("{:<16}{}", shown.field.to_lowercase() + ":", shown.text())),
        );
    } else if !values.is_empty() {
        format.print(&Answer { values })?;
    }
    lines.extend(report.notes.iter().map(|note| format!("note: {note}")));
    if report.unchecked_values > 0 {
        lines.push(format!(
            "note: {} values have no checksum, because etcd or an older Kelson wrote them. A changed byte in one of \
             them goes unnoticed",
            report.unchecked_values
        ));
    }
    lines.extend(report.damage.iter().map(|damage| format!("damage: {damage}")));
    lines.extend((report.damage.is_empty() && !report.is_repairing).then(|| "no damage found".to_owned()));
    print(lines.iter().map(|line| format!("{line}\n")).collect::<String>().as_bytes());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_step_depends_on_the_number_of_voters() {
        let step = |report: Report| next_step(&report, "/d".as_ref(), Some("/w".as_ref()));
        let of = |voters| step(Report { voters, ..Report::default() });
        assert_eq!(of(Some(1)), "run etcdutl recover --data-dir /d --wal-dir /w");
        assert!(of(Some(2)).contains("--force-new-cluster") && of(Some(3)).starts_with("start the member"));
        assert!(of(None).contains("repairs itself. Otherwise run etcdutl recover"));
        let waiting = Report { is_repairing: true, is_waiting_with_data: true, ..Report::default() };
        assert!(step(waiting).ends_with("--wal-dir /w --force-new-cluster --dry-run"));
        assert!(
            !step(Report { is_repairing: true, voters: Some(1), ..Report::default() }).contains("recover")
        );
    }
}
