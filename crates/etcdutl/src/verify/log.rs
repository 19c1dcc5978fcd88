//! Checks every record of the write-ahead log, and whether a member could start from the log and the database file.

use std::io::ErrorKind;
use std::path::Path;

use disk::Disk;
use membership::{ClusterId, MemberId};
use prost::Message;
use proto::walpb::Metadata;
use raft::EntryKind;
use wal::{Damage, Evidence, LogCheck, LogSummary, Repair};

use super::database::Contents;
use super::{Report, VerifyError};
use crate::progress::Progress;

const STEP_BYTES: u64 = 8 << 20;

/// Adds the log's findings to `report`. `database` is `None` if the database file is damaged or missing.
pub fn check(
    disk: &dyn Disk,
    dir: &Path,
    database: Option<&Contents>,
    db_path: &Path,
    report: &mut Report,
) -> Result<(), VerifyError> {
    let mut check = match LogCheck::begin(disk, dir, None) {
        Ok(check) => check,
        Err(error) if is_absent(&error) => {
            report.lacks_log = true;
            return Ok(());
        }
        Err(error) => return Err(VerifyError::Log(error)),
    };
    let progress = Progress::of("checking the write-ahead log", 0);
    let mut is_intact = true;
    while !check.is_finished() {
        if let Some(bad) = check.step(disk, STEP_BYTES).map_err(VerifyError::Log)? {
            report.damage.push(bad.error.to_string());
            is_intact = false;
        }
        progress.set(check.checked_bytes());
    }
    let summary = check.summary();
    if let Some(metadata) = summary.metadata.clone().and_then(|bytes| Metadata::decode(bytes).ok()) {
        (report.member_id, report.cluster_id) =
            (Some(MemberId(metadata.node_id)), Some(ClusterId(metadata.cluster_id)));
    }
    if is_intact {
        report.term = Some(summary.hard_state.term);
        report.last_index = Some(summary.last_index);
        // A new commit index is not synced by itself, and only committed entries are applied.
        report.commit_index = Some(summary.hard_state.commit.max(report.applied_index.unwrap_or_default()));
    }
    if let Some(database) = database.filter(|_| is_intact && !report.is_repairing) {
        match check_start(disk, dir, summary, database, db_path, report.member_id) {
            Ok(note) => report.notes.extend(note),
            Err(damage) => report.damage.push(damage),
        }
    }
    Ok(())
}

fn is_absent(error: &wal::Error) -> bool {
    match error {
        wal::Error::Io { source, .. } => source.kind() == ErrorKind::NotFound,
        other => matches!(other, wal::Error::NotFound { .. }),
    }
}

/// Replays the log as a start does. Returns a note about a torn write, or fails with the damage.
fn check_start(
    disk: &dyn Disk,
    dir: &Path,
    summary: &LogSummary,
    database: &Contents,
    db_path: &Path,
    me: Option<MemberId>,
) -> Result<Option<String>, String> {
    let (applied, shown) = (database.applied, db_path.display());
    let is_received =
        |index| disk.exists(&storage::received_snapshot(disk::parent_of(db_path), index)).unwrap_or(false);
    let snapshots = wal::valid_snapshots(disk, dir).map_err(|error| error.to_string())?.into_iter();
    let usable =
        snapshots.filter(|it| it.index <= applied || is_received(it.index)).max_by_key(|it| it.index);
    let from = usable
        .ok_or_else(|| format!("{shown} ends at entry {applied}, before the write-ahead log begins"))?;
    let log = wal::read(disk, dir, from.id()).map_err(|error| error.to_string())?;
    let last_index = from.index.plus(log.entries.len() as u64);
    let others_vote = database.voters.iter().any(|voter| Some(*voter) != me);
    // Only an etcd follower applies entries before it has synced them, and the other members hold those entries.
    let has_lost_entries = applied > last_index && (database.is_signed || !others_vote);
    let Some(Repair { segment, offset, later, .. }) = &summary.cut else {
        return match has_lost_entries {
            true => Err(format!(
                "{shown} has applied entry {applied}, but the write-ahead log ends at entry {last_index}"
            )),
            false => Ok(None),
        };
    };
    let changes_members =
        log.entries.iter().any(|entry| entry.index > applied && entry.kind != EntryKind::Normal);
    let is_lone = || database.voters.len() == 1 && !others_vote && !changes_members;
    match later
        .evidence(last_index, applied, is_lone)
        .or(has_lost_entries.then_some(Evidence::Applied(applied)))
    {
        Some(evidence) => Err(wal::Error::Corrupt {
            path: segment.clone(),
            offset: *offset,
            damage: Damage::Hole(evidence),
        }
        .to_string()),
        None => Ok(Some(format!(
            "{} ends in a torn write at byte {offset}, as after a power cut. The next start cuts it off",
            segment.display()
        ))),
    }
}
