//! Checks the data directory of the running member, without taking its locks.

use std::path::Path;

use disk::{Capacity, Disk, RealDisk};
use golang::system_error;
use prost::Message;
use proto::walpb::Metadata;
use raft::EntryId;
use wal::ReadLog;

use super::cluster::{self, Cluster, Running};
use super::member::Member;
use super::report::{Check, Report, Status, size};
use super::v2_keys;

/// A concurrent append or purge can look like damage, so a failed read of the log is repeated.
const READS_MAX: usize = 3;
/// The room for the next segment of the log.
const FREE_BYTES_MIN: u64 = 64 << 20;

/// Returns the member's id, if its directory is usable and belongs to `cluster`.
pub fn check(member: &Member, cluster: Option<&Cluster>, report: &mut Report) -> Option<u64> {
    let Member { launch, settings } = member;
    let data_dir = Path::new(&settings.data_dir_or_default()).to_owned();
    let db = report.require(Check::DataDir, launch.locate(data_dir.join("member/snap/db")))?;
    let data_dir = launch.locate(&data_dir).unwrap_or(data_dir);
    let space = check_space(&data_dir, &db, report).map_err(|error| {
        let error = system_error::on_path("stat", &db, &error);
        format!("{error}: run the check as root on the member's machine, and check --data-dir")
    });
    report.require(Check::DataDir, space)?;
    let shown = data_dir.display();
    if data_dir.join("proxy").exists() {
        report.fail(
            Check::DataDir,
            format!("{shown} holds the directory proxy, which stops a start: remove it"),
        );
    }
    let log = launch.locate(settings.wal_dir_or_default()).and_then(|dir| {
        let read = (1..READS_MAX).fold(read_log(&dir), |read, _| read.or_else(|_| read_log(&dir)));
        read.map_err(|why| format!("the member cannot restart from its write-ahead log: {why}"))
    });
    let (metadata, log) = report.require(Check::DataDir, log)?;
    let cluster = cluster?;
    let owner =
        cluster.members.iter().find(|it| it.id == metadata.node_id && cluster.id == metadata.cluster_id);
    let owner = owner.ok_or(format!("{shown} belongs to no member of the cluster at these endpoints"));
    let owner = report.require(Check::DataDir, owner)?;
    let name = cluster::name(owner);
    if name != settings.name {
        let text = format!(
            "{shown} holds the data of member {name}, but the name is {}: check --data-dir",
            settings.name
        );
        report.warn(Check::DataDir, text);
    }
    if cluster.find(owner.id).is_some_and(Running::is_3_5) {
        v2_keys::check(disk::parent_of(&db), &log, report);
    }
    report.ok(Check::DataDir, format!("the write-ahead log of member {name} is intact"));
    Some(owner.id)
}

/// Reads the log as a restart does, which verifies its checksums.
fn read_log(dir: &Path) -> Result<(Metadata, ReadLog), Box<dyn std::error::Error>> {
    let newest = wal::valid_snapshots(&RealDisk, dir)?.into_iter().max_by_key(|record| record.index);
    let from = newest.map_or(EntryId::default(), |record| EntryId::new(record.term, record.index));
    let log = wal::read(&RealDisk, dir, from)?;
    Ok((Metadata::decode(log.metadata.clone())?, log))
}

/// Checks the room for two copies of the database: a snapshot from the leader, and a defragmentation.
fn check_space(data_dir: &Path, db: &Path, report: &mut Report) -> std::io::Result<()> {
    let (db_bytes, shown) = (db.metadata()?.len(), data_dir.display());
    match RealDisk.capacity(db) {
        Some(disk) => {
            let (status, room, needed) = judge_space(disk, db_bytes);
            let text =
                format!("{room} in {shown} (needs {}, has {})", size(needed), size(disk.writable_bytes()));
            report.push(Check::Space, status, text);
        }
        None => {
            report.warn(Check::Space, format!("the file system of {shown} does not report its free space"))
        }
    }
    Ok(())
}

/// Returns the verdict, its text and the bytes needed.
fn judge_space(disk: Capacity, db_bytes: u64) -> (Status, &'static str, u64) {
    let needed = (2 * db_bytes).max(FREE_BYTES_MIN);
    match disk.writable_bytes() {
        ..FREE_BYTES_MIN => (Status::Fail, "no room for the log to grow", needed),
        free if free < needed => (Status::Warn, "no room for the database twice", needed),
        _ => (Status::Ok, "room for the database twice", needed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_disk_without_room_for_the_log_fails() {
        let verdict = |free_bytes| judge_space(Capacity::new(100 << 30, free_bytes), 500 << 20).0;
        assert_eq!([1 << 20, 900 << 20, 1000 << 20].map(verdict), [Status::Fail, Status::Warn, Status::Ok]);
    }
}
