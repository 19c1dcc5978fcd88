//! Reads what a damaged data directory still tells about its member. Nothing here writes, and no error is final.

use apply::{Command, Request};
use bolt::{Db, ReadTx};
use disk::OpenMode;
use membership::{Cluster, ClusterId, Member, MemberChange, MemberId};
use prost::Message;
use proto::walpb;
use raft::{Entry, EntryId, EntryKind, Index};
use storage::{Bucket, v2_store};
use wal::{Presence, ReadLog};

use super::Dir;
use super::restart::RESTORED;
use crate::stages::apply::member_change_of;
use crate::stages::backend::{self, restore};

#[derive(Default)]
pub(super) struct Remains {
    /// From the header of a log segment.
    pub ids: Option<(MemberId, ClusterId)>,
    /// Empty if no file names the members.
    pub members: Vec<Member>,
    /// The highest index that the files show as committed.
    pub commit: Index,
    /// Whether the log is readable, and reaches the database file.
    pub is_log_intact: bool,
    /// Whether the data comes from a restore, and no leader has continued it.
    pub is_restored: bool,
}

impl Dir<'_> {
    pub(super) fn remains(&self) -> Remains {
        let metadata = wal::find_metadata(self.disk.as_ref(), &self.wal_dir);
        let metadata = metadata.and_then(|bytes| walpb::Metadata::decode(bytes).ok());
        let ids = metadata.map(|metadata| (MemberId(metadata.node_id), ClusterId(metadata.cluster_id)));
        let mut remains = Remains { ids, ..Remains::default() };

        let mut listed = None;
        if let Some(db) = self.open_db_to_read() {
            let tx = db.begin_read();
            let applied = storage::applied(&tx).unwrap_or_default();
            // In a log that was not restored, this term holds no client's write.
            remains.is_restored = applied.term == RESTORED && has_keys(&tx);
            remains.commit = applied.index;
            let cluster = restore::cluster(&tx, &self.db_path).ok();
            listed =
                cluster.filter(|cluster| cluster.members().next().is_some()).map(|it| (it, applied.index));
        }
        remains.commit = remains.commit.max(self.sealed_index().unwrap_or_default());
        let (mut cluster, listed_at) =
            listed.or_else(|| self.members_of_newest_snap_file()).unwrap_or_default();
        if let Some(log) = self.read_log() {
            remains.is_restored |= is_restored(&log);
            let last = log.entries.last().map_or(log.snapshot.index, |entry| entry.index);
            remains.is_log_intact = last >= remains.commit && !log.hard_state.is_empty();
            remains.commit = remains.commit.max(log.hard_state.commit);
            let is_new = |entry: &&Entry| listed_at < entry.index && entry.index <= log.hard_state.commit;
            for entry in log.entries.iter().filter(is_new).filter(|entry| entry.kind != EntryKind::Normal) {
                if let Ok(Some(change)) = member_change_of(entry)
                    && cluster.validate(&change, usize::MAX).is_ok()
                {
                    cluster.apply(change);
                }
            }
        }
        remains.members = cluster.members().cloned().collect();
        remains
    }

    /// Returns whether a newer release wrote the database file. The start then fails, although nothing is damaged.
    pub(super) fn is_of_newer_release(&self) -> bool {
        self.open_db_to_read().is_some_and(|db| restore::is_too_new(&db.begin_read(), &self.db_path))
    }

    /// Returns whether the log is that of a restore which no leader has continued.
    pub(super) fn has_restored_log(&self) -> bool {
        self.read_log().is_some_and(|log| is_restored(&log))
    }

    /// Returns `false` only if the database file has no keys, and the log is absent, or is complete and holds nothing but
    /// the members' own announcements.
    pub(super) fn may_hold_client_writes(&self) -> bool {
        if self.open_db_to_read().is_some_and(|db| has_keys(&db.begin_read())) {
            return true;
        }
        if matches!(wal::probe(self.disk.as_ref(), &self.wal_dir), Ok(Presence::Absent)) {
            return false;
        }
        let Ok(log) = wal::read(self.disk.as_ref(), &self.wal_dir, EntryId::default()) else { return true };
        let mut requests =
            log.entries.iter().filter(|entry| entry.kind == EntryKind::Normal && !entry.data.is_empty());
        requests.any(|entry| {
            let command = Request::decode(entry.data.clone()).map(|request| request.command);
            !matches!(command, Ok(Command::MemberAttrSet(_) | Command::ClusterVersionSet(_)))
        })
    }

    /// Returns the applied index in the newest seal, which survives damage to all other pages.
    fn sealed_index(&self) -> Option<Index> {
        let file = bolt::RawFile::open(self.disk.open(&self.db_path, OpenMode::ReadOnly).ok()?).ok()?;
        file.commits().iter().find_map(|commit| Some(Index(commit.seal()?.position.applied_index)))
    }

    fn open_db_to_read(&self) -> Option<Db> {
        if self.has_unreadable_page() {
            return None;
        }
        let file = self.disk.open(&self.db_path, OpenMode::ReadOnly).ok()?;
        Db::open(file, bolt::Options { read_only: true, ..backend::options(self.config) }).ok()
    }

    fn read_log(&self) -> Option<ReadLog> {
        let snapshots = wal::valid_snapshots(self.disk.as_ref(), &self.wal_dir).ok()?;
        let newest = snapshots.iter().max_by_key(|record| record.index)?;
        wal::read(self.disk.as_ref(), &self.wal_dir, EntryId::new(newest.term, newest.index)).ok()
    }

    /// Returns the members in the newest readable `.snap` file, and its index.
    fn members_of_newest_snap_file(&self) -> Option<(Cluster, Index)> {
        self.disk.list(&self.snap_dir).ok()?.iter().rev().find_map(|name| {
            let (term, index) = name.to_str()?.strip_suffix(".snap")?.split_once('-')?;
            let [term, index] = [term, index].map(|digits| u64::from_str_radix(digits, 16).ok());
            let id = EntryId::new(raft::Term(term?), Index(index?));
            let tree = storage::read_v2_store(self.disk.as_ref(), &self.snap_dir, id).ok()?;
            let mut cluster = Cluster::default();
            for member in v2_store::members(&tree).ok()? {
                cluster.apply(MemberChange::Add(member));
            }
            Some((cluster, id.index))
        })
    }
}

fn has_keys(tx: &ReadTx) -> bool {
    let keys = tx.bucket(Bucket::Key.name()).ok().flatten();
    keys.is_some_and(|keys| !matches!(keys.cursor().first(), Ok(None)))
}

fn is_restored(log: &ReadLog) -> bool {
    log.hard_state.term == RESTORED && log.snapshot.index > Index::ZERO
}
