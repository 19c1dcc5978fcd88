//! Keeps a database file in step with a [`Machine`].

use std::sync::Arc;

use bolt::{Db, Layout, Options, Position, ReadTx, WriteTx};
use disk::File;
use membership::Cluster;
use mvcc::{
    Change, Chunk, CompactionPlan, IndexCompactionState, KvHash, MvccError, ReadAt, Revision, RevisionPair,
    View, Workers, compact_revision_to_bytes,
};
use raft::Entry;
use storage::{
    Applied, Bucket, Buckets, CONF_STATE, CONSISTENT_INDEX, FINISHED_COMPACT, FileSource, TERM, Write,
    conf_state_json,
};

use crate::error::Error;
use crate::machine::Machine;
use crate::tables::{self, STORAGE_VERSION_MAX};

/// The records and writes in memory are folded into the file once they have this size.
const UNFOLDED_BYTES_MAX: usize = 4 << 20;
/// Counted for each record and write, beside its content.
const OVERHEAD_BYTES: usize = 128;
/// The records that a compaction deletes in one commit, and the keys that it visits in one step.
const COMPACTION_SLICE: usize = 4096;

/// A database file to which entries are applied. Memory holds the key index, and a few MiB besides.
///
/// No commit is synced, so the file is worthless after a crash. After an error the replay must be dropped.
pub struct Replay {
    pub(crate) db: Db,
    machine: Machine,
    applied: Applied,
    unfolded: Unfolded,
}

#[derive(Default)]
struct Unfolded {
    /// The store holds further records, until it publishes them.
    chunks: Vec<Arc<Chunk>>,
    writes: Vec<Write>,
    size_bytes: usize,
}

impl Replay {
    /// Opens a database file, checks all its pages, and builds the key index on `workers`.
    pub fn open(file: Arc<dyn File>, workers: &Workers<'_>) -> Result<Replay, Error> {
        let db = Db::open(file, Options { no_sync: true, layout: Layout::Flat, ..Options::default() })?;
        let tx = db.begin_read();
        if let Some(version) = storage::storage_version(&tx)?.filter(|it| *it > STORAGE_VERSION_MAX) {
            return Err(Error::TooNew(version));
        }
        storage::verify_without_keys(&tx)?;
        let (applied, compactions) = (storage::applied(&tx)?, storage::compactions(&tx)?);
        let source = Arc::new(FileSource::new(tx.clone())?);
        let (machine, resumed) = Machine::restore(&tx, tables::leases(&tx)?, source, compactions, workers)?;
        drop(tx);
        let mut replay = Replay { db, machine, applied, unfolded: Unfolded::default() };
        if let Some(plan) = resumed {
            replay.compact(plan, &mut || ())?;
        }
        Ok(replay)
    }

    pub fn applied(&self) -> Applied {
        self.applied
    }

    pub fn revision(&self) -> Revision {
        self.machine.state.store.revision()
    }

    pub fn cluster(&self) -> &Cluster {
        &self.machine.state.cluster
    }

    /// Applies the next entry, and returns its changes of keys. Skips an entry that the file holds already.
    pub fn apply(&mut self, entry: &Entry) -> Result<Vec<Change>, Error> {
        self.apply_with(entry, &mut || ())
    }

    /// Works like [`Replay::apply`], and calls `pause` after each small step of a compaction.
    pub fn apply_with(&mut self, entry: &Entry, pause: &mut dyn FnMut()) -> Result<Vec<Change>, Error> {
        if entry.index <= self.applied.index {
            return Ok(Vec::new());
        }
        if entry.index != self.applied.index.next() {
            let reason = format!("the last applied entry is {}", self.applied.index);
            return Err(Error::Entry { index: entry.index, reason });
        }
        let effects = self.machine.apply(entry)?;
        self.applied = Applied { index: entry.index, term: entry.term };
        let unfolded = &mut self.unfolded;
        let records = effects.changes.iter().map(|change| change.kv.len() + OVERHEAD_BYTES);
        unfolded.size_bytes += records.sum::<usize>();
        unfolded.size_bytes += effects.writes.len() * (entry.data.len() + OVERHEAD_BYTES);
        unfolded.writes.extend(effects.writes.into_iter().map(tables::file_write));
        if effects.cluster_changed {
            let conf_state = tables::conf_state_of(&self.machine.state.cluster);
            unfolded.writes.push(Write::meta(CONF_STATE, conf_state_json(&conf_state)));
        }
        match effects.compaction {
            Some(plan) => self.compact(plan, pause)?,
            None if unfolded.size_bytes >= UNFOLDED_BYTES_MAX => self.fold()?,
            None => {}
        }
        Ok(effects.changes)
    }

    /// Returns the keys after the last applied entry. The file cannot reuse pages while the view is held.
    pub fn view(&mut self) -> Arc<View> {
        let store = &mut self.machine.state.store;
        self.unfolded.chunks.extend(store.publish());
        store.cell().load()
    }

    /// Returns the hash that `HashKV` gives after the last applied entry. Calls `pause` after each small step.
    pub fn hash(&mut self, pause: &mut dyn FnMut()) -> Result<KvHash, Error> {
        mvcc::hash_kv_with(&self.view(), ReadAt::Latest, pause).map_err(|error| match error {
            MvccError::Source(error) => error.into(),
            other => unreachable!("the newest revision can be read: {other}"),
        })
    }

    /// Writes all applied entries to the file, and returns a reader of the result.
    pub fn commit(&mut self) -> Result<ReadTx, Error> {
        self.fold()?;
        Ok(self.db.begin_read())
    }

    /// Writes all applied entries to the file, and hands it over. The caller must sync it.
    pub fn finish(mut self) -> Result<Db, Error> {
        self.fold()?;
        Ok(self.db)
    }

    fn fold(&mut self) -> Result<(), Error> {
        self.unfolded.chunks.extend(self.machine.state.store.publish());
        let Unfolded { chunks, mut writes, .. } = std::mem::take(&mut self.unfolded);
        writes.push(Write::meta(CONSISTENT_INDEX, self.applied.index.0.to_be_bytes().to_vec()));
        writes.push(Write::meta(TERM, self.applied.term.0.to_be_bytes().to_vec()));
        let folded = chunks.last().map(|chunk| chunk.last()).unwrap_or_default();
        let revision = self.revision().get();
        self.write(folded, |tx, buckets| {
            for record in chunks.iter().flat_map(|chunk| chunk.records()) {
                tx.put(buckets.id(Bucket::Key), &record.key.to_bytes(), &record.value)?;
            }
            tx.set_position(Position { revision, ..tx.position() });
            writes.iter().try_for_each(|write| buckets.apply(tx, write))
        })
    }

    /// Deletes a compaction's garbage from the file and from the key index.
    fn compact(&mut self, plan: CompactionPlan, pause: &mut dyn FnMut()) -> Result<(), Error> {
        self.fold()?;
        let mut job = plan.into_job_with(pause);
        while let garbage @ [_, ..] = job.next_slice(COMPACTION_SLICE) {
            self.write(RevisionPair::default(), |tx, buckets| {
                garbage.iter().try_for_each(|key| {
                    pause();
                    tx.delete(buckets.id(Bucket::Key), &key.to_bytes()).map(drop)
                })
            })?;
        }
        while self.machine.state.store.compact_index(COMPACTION_SLICE) == IndexCompactionState::Unfinished {
            pause();
        }
        let finished = compact_revision_to_bytes(job.revision()).to_vec();
        self.unfolded.writes.push(Write::meta(FINISHED_COMPACT, finished));
        Ok(())
    }

    /// Commits `change`, and lets the store read the records up to `folded` from the file.
    fn write(
        &self,
        folded: RevisionPair,
        change: impl FnOnce(&mut WriteTx, &Buckets) -> bolt::Result<()>,
    ) -> Result<(), Error> {
        let mut tx = self.db.begin_write()?;
        let buckets = Buckets::open(&mut tx)?;
        change(&mut tx, &buckets)?;
        tx.commit()?;
        let source = FileSource::new(self.db.begin_read())?;
        self.machine.state.store.cell().rebase(Arc::new(source), folded);
        Ok(())
    }
}
