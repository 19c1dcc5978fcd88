//! Handles a database file that is ahead of the WAL: the WAL ends too early, or ends in superseded entries.
//!
//! Kelson only applies entries that are durable in the WAL. An etcd follower applies committed entries while
//! it is still writing them (`server/etcdserver/raft.go`), so killing that follower can leave the database
//! file ahead. Other members committed those entries, so the file is treated like a snapshot from the leader.
//!
//! Kelson's commits to the database file carry a signature where bbolt writes zeros. If a signed file is
//! ahead, the WAL has lost entries, perhaps including later ones that the leader relies on. Such a member
//! must not vote, so it refuses to start. A member with an unsigned file that is ahead also refuses if there
//! is no other voter.

use bolt::Db;
use disk::OpenMode;
use membership::{Cluster, MemberId};
use raft::{HardState, Term};
use storage::{Applied, SnapFile, v2_store};
use wal::{Evidence, Repair, SnapshotRecord, Wal};

use super::{BootError, Dir, LogState, Result, hole, io};
use crate::stages::backend::restore;

impl Dir<'_> {
    /// Fails if the WAL has lost entries that were once synced. `repair` describes the bytes after the WAL's
    /// last readable record.
    pub(super) fn refuse_lost_entries(
        &self,
        db: &Db,
        log: &LogState,
        repair: Option<&Repair>,
        me: MemberId,
        cluster: &Cluster,
    ) -> Result<()> {
        let tx = db.begin_read();
        let applied = storage::applied(&tx).map_err(|error| self.file_error(error))?;
        if let Some(repair) = repair.filter(|_| !self.config.force_new_cluster)
            && let Some(evidence) = hole::evidence(&repair.later, log, me, cluster, applied)
        {
            return Err(hole::damage(repair, evidence));
        }
        if log.reaches(applied) {
            return Ok(());
        }
        let others_vote = cluster.members().any(|member| member.id != me && !member.is_learner);
        // With `--force-new-cluster` no other member relies on the lost entries, and the database file is the
        // only data left.
        let will_do = self.config.force_new_cluster || (others_vote && !tx.is_signed());
        if will_do && applied.term != Term::ZERO {
            return Ok(());
        }
        Err(match repair {
            Some(repair) => hole::damage(repair, Evidence::Applied(applied.index)),
            None => BootError::Data(format!(
                "{} holds the state up to log index {}, but the write-ahead log in {} ends at {}: it has lost \
                 entries; restore the member from a snapshot or from the other members",
                self.db_path.display(),
                applied.index,
                self.wal_dir.display(),
                log.last_index()
            )),
        })
    }

    /// Makes the WAL continue from the database file if the file is ahead. Call [`Dir::refuse_lost_entries`] first.
    pub(super) fn continue_from_file(
        &self,
        wal: &mut Wal,
        applied: Applied,
        log: &mut LogState,
        cluster: &Cluster,
    ) -> Result<()> {
        if log.reaches(applied) {
            return Ok(());
        }
        tracing::warn!(
            applied_index = applied.index.0,
            last_log_index = log.last_index().0,
            "the write-ahead log ends before the applied index of the database file; continuing from the file"
        );
        // The killed process may have left its last commit in the page cache only.
        let file = self.disk.open(&self.db_path, OpenMode::ReadWrite);
        file.and_then(|file| file.sync_data()).map_err(io(format!("sync {}", self.db_path.display())))?;
        let conf_state = restore::conf_state_of(cluster);
        // Compat: etcd needs a `.snap` file to start from the snapshot record written below.
        SnapFile::new(applied, &conf_state, &v2_store::dump(cluster, applied.index))
            .save(self.disk.as_ref(), &self.snap_dir)
            .map_err(io(format!("save a .snap file in {}", self.snap_dir.display())))?;
        let (index, term) = (applied.index, applied.term);
        // Votes are synced before they are sent, so this member has not voted in a term that the WAL lacks.
        let vote = log.hard_state.vote.filter(|_| log.hard_state.term >= term);
        let hard_state = HardState { term: log.hard_state.term.max(term), vote, commit: index };
        // Write the hard state first: a snapshot record is valid only once the commit index has reached the
        // record's index.
        wal.append(Some(&hard_state), &[])?;
        let record = SnapshotRecord { index, term, conf_state: Some(conf_state) };
        wal.save_snapshot(&record)?;
        *log = LogState { hard_state, snapshot: Some(record), entries: Vec::new() };
        Ok(())
    }
}
