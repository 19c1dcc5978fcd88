//! Restarts a member from its data directory. Its ids come from the WAL, not from the `--initial-…` flags.

use std::path::PathBuf;

use bolt::Db;
use membership::{Attributes, ClusterId, Member, MemberChange, MemberId};
use prost::Message;
use proto::walpb;
use raft::{ConfChange, ConfChangeV2, Entry, EntryId, HardState, Index, Term};
use wal::{Recovery, SnapshotRecord, Wal};

use super::database::FileAge;
use super::{BootError, Booted, Dir, LogState, Result, old_members};
use crate::stages::backend::restore;

/// The term of a snapshot written by `etcdutl snapshot restore`. In a log that was not restored, this term
/// holds only the entries that add the initial members.
pub(super) const RESTORED: Term = Term(1);

impl Dir<'_> {
    /// Reads and checks everything before it changes the WAL, so that a failed start destroys no evidence.
    pub(super) fn restart(&self) -> Result<Booted> {
        self.scrub_after_unreadable_page()?;
        let snapshots = wal::valid_snapshots(self.disk.as_ref(), &self.wal_dir)?;
        let origin = self.admit_log(&snapshots)?;
        let snapshot = self.newest_usable_snapshot(snapshots)?;
        let from =
            snapshot.as_ref().map_or(EntryId::default(), |record| EntryId::new(record.term, record.index));
        let (recovery, recovered) = Recovery::begin(self.disk.clone(), &self.wal_dir, from, self.log)?;
        let metadata = walpb::Metadata::decode(recovered.metadata.clone())
            .map_err(|error| BootError::Data(format!("metadata of the write-ahead log: {error}")))?;
        let db = self.open_db_for(from.index)?;
        let mut log = LogState {
            hard_state: recovered.hard_state,
            snapshot: snapshot.filter(|record| record.index > Index::ZERO),
            entries: recovered.entries,
        };
        tracing::info!(
            local_member_id = format!("{:x}", metadata.node_id),
            cluster_id = format!("{:x}", metadata.cluster_id),
            commit_index = log.hard_state.commit.0,
            "restarting local member"
        );
        let me = MemberId(metadata.node_id);
        let (cluster, corrections) =
            old_members::corrected(&db, &self.db_path, &log, || self.members_of_snapshot(&log))?;
        self.refuse_lost_entries(&db, &log, recovered.repair.as_ref(), me, &cluster)?;
        let restored = self.read_state(&db, Some(cluster))?;

        let (mut wal, copy) = recovery.finish()?;
        if let Some(repair) = &recovered.repair {
            tracing::warn!(
                segment = %repair.segment.display(),
                offset = repair.offset,
                size_bytes = repair.size_bytes,
                last_log_index = log.last_index().0,
                last_cut_index = Some(repair.later.last_index.0).filter(|index| *index > 0),
                copy = copy.map_or("none: the disk is full".to_owned(), |path| path.display().to_string()),
                "cut a torn record off the end of the write-ahead log"
            );
        }
        self.continue_from_file(&mut wal, restored.applied, &mut log, &restored.state.cluster)?;
        // Save the corrections only now that the WAL reaches the database file. Their commit signs the file,
        // and `refuse_lost_entries` rejects a signed file that is ahead of the WAL.
        old_members::save(&db, &self.db_path, &corrections)?;
        if self.config.force_new_cluster {
            self.force_new_cluster(&mut wal, &db, &mut log, me, ClusterId(metadata.cluster_id))?;
            tracing::warn!(
                help = "remove the flag before you run etcdctl member add, or the next restart splits the cluster",
                "--force-new-cluster removes all other members at every start"
            );
        }
        let booted = self.assemble_restored(wal, db, me, ClusterId(metadata.cluster_id), log, restored)?;
        Ok(Booted { origin, ..booted })
    }

    /// Returns the newest snapshot record whose state is in the database file or in a snapshot file received
    /// from the leader.
    ///
    /// After an interrupted run neither file may hold the state of the newest record. An earlier record is
    /// used then, which works if the WAL still has the entries after that record.
    fn newest_usable_snapshot(&self, mut snapshots: Vec<SnapshotRecord>) -> Result<Option<SnapshotRecord>> {
        snapshots.sort_by_key(|record| record.index);
        let Some(newest) = snapshots.last().map(|record| record.index) else { return Ok(None) };
        let held = self.index_held()?;
        while let Some(record) = snapshots.pop() {
            if record.index <= held || self.exists(&self.received(record.index))? {
                if record.index < newest {
                    tracing::warn!(
                        newest_index = newest.0,
                        usable_index = record.index.0,
                        "the newest snapshot of the log has no file; starting from an earlier one"
                    );
                }
                return Ok(Some(record));
            }
            // A restored member cannot fall back to a record before the restore, because its log has no
            // entries for the restored keys.
            if record.term == RESTORED {
                break;
            }
        }
        Err(self.snapshot_file_missing(newest))
    }

    /// Returns the applied index of the database file, or zero if the file is missing or unborn.
    fn index_held(&self) -> Result<Index> {
        if !self.exists(&self.db_path)? {
            return Ok(Index::ZERO);
        }
        match self.try_open_db() {
            Ok(db) => {
                let applied = storage::applied(&db.begin_read()).map_err(|error| self.file_error(error))?;
                Ok(applied.index)
            }
            Err(bolt::Error::Unborn { .. }) => Ok(Index::ZERO),
            Err(error) => Err(self.file_error(error)),
        }
    }

    fn received(&self, snapshot: Index) -> PathBuf {
        storage::received_snapshot(&self.snap_dir, snapshot)
    }

    /// Implements `--force-new-cluster`: drops uncommitted entries, and appends committed ones that remove
    /// all other members. Source: etcd `server/etcdserver/bootstrap.go`, `createConfChangeEnts`.
    fn force_new_cluster(
        &self,
        wal: &mut Wal,
        db: &Db,
        log: &mut LogState,
        me: MemberId,
        cluster_id: ClusterId,
    ) -> Result<()> {
        let tx = db.begin_read();
        let applied = storage::applied(&tx).map_err(|error| self.file_error(error))?;
        let cluster = restore::cluster(&tx, &self.db_path).map_err(BootError::Data)?;
        let hard_state = log.hard_state_covering(applied);
        let commit = hard_state.commit;
        let dropped = log.entries.iter().filter(|entry| entry.index > commit).count();
        log.entries.retain(|entry| entry.index <= commit);
        let mut conf_state = match cluster.members().next() {
            Some(_) => restore::conf_state_of(&cluster),
            None => log.conf_state(),
        };
        for entry in log.entries.iter().filter(|entry| entry.index > applied.index) {
            let change = ConfChangeV2::from_entry(entry)
                .map_err(|error| BootError::Data(format!("entry {} of the log: {error}", entry.index)))?;
            // Skip invalid changes, as the apply stage does.
            if let Some(change) = change
                && let Ok(next) = conf_state.after(&change)
            {
                conf_state = next;
            }
        }
        let mut changes = Vec::new();
        if !conf_state.voters.contains(&me.0) {
            let context = match conf_state.learners.contains(&me.0) {
                true => MemberChange::promote_context(me),
                false => MemberChange::context(&Member {
                    id: me,
                    peer_urls: self.config.initial_advertise_peer_urls.clone(),
                    is_learner: false,
                    attributes: Attributes::default(),
                }),
            };
            changes.push(ConfChange { context: context.into(), ..ConfChange::add_node(me.0) });
        }
        let others = conf_state.voters.iter().chain(&conf_state.learners).filter(|id| **id != me.0);
        changes.extend(others.map(|&id| ConfChange::remove_node(id)));
        let entries: Vec<Entry> = (1..)
            .zip(&changes)
            .map(|(at, change)| Entry { term: hard_state.term, index: commit.plus(at), ..change.to_entry() })
            .collect();
        let last = entries.last().map_or(commit, |entry| entry.index);
        log.hard_state = HardState { commit: last, ..hard_state };
        wal.append(Some(&log.hard_state), &entries)?;
        wal.sync()?;
        log.entries.extend(entries);
        tracing::info!(
            %cluster_id,
            wal_commit_index = commit.0,
            local_member_id = %me,
            dropped_entries = dropped,
            commit_index = last.0,
            "forcing restart member"
        );
        Ok(())
    }

    /// Opens the database file. If its applied index is below `snapshot`, first replaces it with the snapshot
    /// file received from the leader.
    fn open_db_for(&self, snapshot: Index) -> Result<Db> {
        // Without a snapshot the WAL is complete, so the database file can be rebuilt from it.
        let age = if snapshot == Index::ZERO { FileAge::MayBeUnborn } else { FileAge::Old };
        let received = self.received(snapshot);
        if age == FileAge::Old && !self.exists(&self.db_path)? && !self.exists(&received)? {
            return Err(self.snapshot_file_missing(snapshot));
        }
        let db = self.open_db(age)?;
        let applied = storage::applied(&db.begin_read()).map_err(|error| self.file_error(error))?;
        if applied.index >= snapshot {
            return Ok(db);
        }
        if !self.exists(&received)? {
            return Err(self.snapshot_file_missing(snapshot));
        }
        storage::verify_received(self.disk.as_ref(), &received)
            .map_err(|error| BootError::File { path: received.clone(), error })?;
        tracing::info!(path = %received.display(), "taking over a received snapshot file");
        drop(db);
        self.replace_db_with(&received)?;
        self.open_db(FileAge::Old)
    }

    fn snapshot_file_missing(&self, snapshot: Index) -> BootError {
        BootError::Data(format!(
            "failed to find database snapshot file (snap: snapshot file doesn't exist): {} does not hold \
             the state of the log's snapshot at index {}",
            self.db_path.display(),
            snapshot.0
        ))
    }
}
