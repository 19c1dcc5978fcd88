//! Refuses a start while the data directory is marked as having lost data, and finds the [`Origin`] of the
//! log. The mark is the file `member/lost-data`.
//!
//! | start | the mark is obsolete if |
//! |---|---|
//! | without a log | the member has another id now, or all peers that answer list the member as not started |
//! | with a log | the log was missing when the mark was made, the log comes from a restore, or `--force-new-cluster` was set after the mark was made |

use std::path::{Path, PathBuf};

use disk::OpenMode;
use membership::{Member, MemberId};
use raft::Index;
use wal::SnapshotRecord;

use super::restart::RESTORED;
use super::{BootError, Dir, Result, io};
use crate::network::RemoteCluster;
use crate::state::lost_data::{Mark, Origin};

impl Dir<'_> {
    /// Marks the directory of a member that has no log although its cluster has seen it run. Returns the error.
    pub(super) fn already_bootstrapped(&self, me: MemberId) -> BootError {
        let error = BootError::AlreadyBootstrapped(me);
        let mark = Mark {
            member: me,
            listed_as: me,
            evidence: error.to_string(),
            had_log: false,
            was_forced: false,
        };
        mark.save(self.disk.as_ref(), self.config);
        error
    }

    /// Checks that `me` may begin a new log, and removes the files that describe an earlier log.
    pub(super) fn admit_new_log(&self, me: MemberId) -> Result<()> {
        self.check_mark(|mark| mark.member != me)?;
        self.remove_if_present(&self.reset_path())
    }

    /// Removes the mark of a member without a log, if its cluster is being founded anew: some peers have given
    /// `answers`, and all of those list `me` as not started.
    pub(super) fn unmark_if_founded_anew(&self, me: MemberId, answers: &[RemoteCluster]) -> Result<()> {
        let mark = Mark::read(self.disk.as_ref(), self.config).ok().flatten();
        if mark.is_none_or(|mark| mark.had_log) {
            return Ok(());
        }
        let is_new = |member: &Member| member.id == me && member.attributes.client_urls.is_empty();
        let verdicts: Vec<bool> = answers.iter().map(|cluster| cluster.members.iter().any(is_new)).collect();
        self.check_mark(|mark| mark.member != me || (!verdicts.is_empty() && !verdicts.contains(&false)))
    }

    /// Checks that the member may restart from the log that has these `snapshots`, and returns the log's origin.
    pub(super) fn admit_log(&self, snapshots: &[SnapshotRecord]) -> Result<Origin> {
        let is_restored =
            snapshots.iter().any(|record| record.term == RESTORED && record.index > Index::ZERO);
        let is_forced = self.config.force_new_cluster;
        self.check_mark(|mark| !mark.had_log || is_restored || (is_forced && !mark.was_forced))?;
        if self.exists(&self.reset_path())? {
            return Ok(Origin::Reset);
        }
        if is_restored || is_forced {
            self.record_reset();
            return Ok(Origin::Reset);
        }
        let is_complete = snapshots.iter().any(|record| record.index == Index::ZERO);
        Ok(if is_complete { Origin::EmptyDirectory } else { Origin::Unknown })
    }

    /// Removes an obsolete mark, and fails if there is a mark that still holds or is incomplete.
    fn check_mark(&self, is_obsolete: impl FnOnce(&Mark) -> bool) -> Result<()> {
        let path = self.config.lost_data_mark();
        if !self.exists(&path)? {
            return Ok(());
        }
        match Mark::read(self.disk.as_ref(), self.config).map_err(io(format!("read {}", path.display())))? {
            Some(mark) if is_obsolete(&mark) => {
                tracing::warn!(path = %path.display(), evidence = mark.evidence, "removing an obsolete mark of lost data");
                self.remove_if_present(&path)
            }
            Some(mark) => {
                Err(BootError::LostData { listed_as: Some(mark.listed_as), evidence: mark.evidence })
            }
            None => {
                Err(BootError::LostData { listed_as: None, evidence: "the mark is incomplete".to_owned() })
            }
        }
    }

    /// Returns the path of the empty file that records a restore or a forced start. The log shows a restore only
    /// until its first segment is purged, and may not show a forced start at all.
    fn reset_path(&self) -> PathBuf {
        self.config.member_dir().join("restored-or-forced")
    }

    /// Creates the file that records a restore or a forced start. Only logs a failure, so that a full disk
    /// does not prevent a recovery.
    fn record_reset(&self) {
        let path = self.reset_path();
        let made = self.disk.open(&path, OpenMode::Create).and_then(|file| file.sync_data());
        if let Err(error) = made.and_then(|()| self.disk.sync_dir(&self.config.member_dir())) {
            tracing::warn!(path = %path.display(), %error, "failed to record a restore or a forced start");
        }
    }

    pub(super) fn remove_if_present(&self, path: &Path) -> Result<()> {
        if !self.exists(path)? {
            return Ok(());
        }
        let removed = self.disk.remove_file(path).and_then(|()| self.disk.sync_dir(disk::parent_of(path)));
        removed.map_err(io(format!("remove {}", path.display())))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use disk::{Disk, MemDisk};
    use tokio::runtime::Builder;

    use super::*;
    use crate::boot::boot;
    use crate::config::Config;
    use crate::state::environment::Environment;

    fn config() -> Config {
        Config::single("a", "/data".into())
    }

    fn start(disk: &MemDisk, config: &Config) -> Result<Origin> {
        let runtime = Builder::new_current_thread().build().unwrap();
        let environment = Environment { disk: Arc::new(disk.clone()), ..Environment::default() };
        boot(config, &environment, runtime.handle()).map(|booted| booted.origin)
    }

    fn mark(disk: &MemDisk, had_log: bool) {
        let config = config();
        let member =
            MemberId::at_bootstrap(&config.initial_advertise_peer_urls, &config.initial_cluster_token);
        disk::make_dirs(disk, &config.member_dir()).unwrap();
        Mark { member, listed_as: MemberId(7), evidence: String::new(), had_log, was_forced: false }
            .save(disk, &config);
    }

    #[test]
    fn a_mark_without_a_log_stops_only_the_same_member() {
        let disk = MemDisk::new();
        mark(&disk, false);
        let refused = start(&disk, &config());
        assert!(
            matches!(refused, Err(BootError::LostData { listed_as: Some(MemberId(7)), .. })),
            "{refused:?}"
        );
        start(&disk, &Config { initial_cluster_token: "other".to_owned(), ..config() }).unwrap();
        assert!(!disk.exists(&config().lost_data_mark()).unwrap());
    }

    /// The log's disk was not mounted when the mark was made.
    #[test]
    fn a_log_that_returns_clears_the_mark() {
        let disk = MemDisk::new();
        start(&disk, &config()).unwrap();
        mark(&disk, false);
        assert_eq!(start(&disk, &config()).unwrap(), Origin::EmptyDirectory);
        mark(&disk, true);
        assert!(matches!(start(&disk, &config()), Err(BootError::LostData { .. })));
    }

    #[test]
    fn an_incomplete_mark_counts() {
        let disk = MemDisk::new();
        start(&disk, &config()).unwrap();
        disk.open(&config().lost_data_mark(), OpenMode::Create).unwrap();
        assert!(matches!(start(&disk, &config()), Err(BootError::LostData { listed_as: None, .. })));
    }

    #[test]
    fn a_forced_start_is_remembered_until_a_new_log_begins() {
        let disk = MemDisk::new();
        start(&disk, &config()).unwrap();
        start(&disk, &Config { force_new_cluster: true, ..config() }).unwrap();
        assert_eq!(start(&disk, &config()).unwrap(), Origin::Reset);
        disk.remove_dir_all(&config().wal_dir()).unwrap();
        start(&disk, &config()).unwrap();
        assert_eq!(start(&disk, &config()).unwrap(), Origin::EmptyDirectory);
    }
}
