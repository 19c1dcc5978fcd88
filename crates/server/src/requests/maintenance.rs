//! Compaction, alarms, defragmentation, hashes and snapshots.

use std::time::Duration;

use apply::{Alarm, Command, Outcome};
use mvcc::{ReadAt, Revision, View};
use proto::etcdserverpb::{AlarmRequest, CompactionRequest};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::error::Error;
use crate::requests::server::Server;
use crate::state::answers::{HashKvAnswer, KeptHashes};
use crate::state::file_hash::FileHash;
use crate::state::inputs::BackendInput;
use crate::state::read_waiters::Until;
use crate::state::shared::Shared;
use crate::state::snapshot_reader::SnapshotReader;

/// The longest wait for current sizes. `Status` must also answer while the disk hangs.
const SIZES_WAIT_MAX: Duration = Duration::from_millis(250);

impl Server {
    /// Brings the sizes of the database file up to date, if their writes wait for a postponed fold.
    pub async fn update_sizes(&self) {
        if self.file().is_fold_postponed() {
            let (done, finished) = oneshot::channel();
            self.to_backend(BackendInput::Fold(done)).ok();
            tokio::time::timeout(SIZES_WAIT_MAX, finished).await.ok();
        }
    }

    /// Compacts the history. A physical compaction also waits until the records are deleted from the database
    /// file.
    pub async fn compact(&self, request: CompactionRequest) -> Result<(), Error> {
        let physical = request.physical;
        self.propose(Command::Compaction(request)).await?;
        if physical {
            let (done, finished) = oneshot::channel();
            self.to_backend(BackendInput::AwaitCompaction(done))?;
            // The backend also drops the waiter if a damaged page pauses the compaction.
            let is_stopping = || self.shared.local.stop.borrow().is_some();
            let is_damaged = || !is_stopping() && !self.shared.local.is_file_sound();
            finished.await.map_err(|_| if is_damaged() { Error::Damaged } else { Error::Stopped })?;
        }
        Ok(())
    }

    pub fn alarms(&self) -> Vec<Alarm> {
        self.shared.store.alarms.load().list(None)
    }

    /// Lists, raises or disarms alarms, as the request says.
    pub async fn alarm(&self, request: AlarmRequest) -> Result<Vec<Alarm>, Error> {
        match self.propose(Command::Alarm(request)).await? {
            Outcome::Alarm(alarms) => Ok(alarms),
            other => unreachable!("an alarm request was answered {other:?}"),
        }
    }

    /// Rewrites the database file without its free pages, once the compactions acknowledged before this call
    /// have finished. The member keeps serving meanwhile.
    pub async fn defragment(&self) -> Result<(), Error> {
        // Catch up first, because another member may have acknowledged a compaction that this member has not
        // applied yet. A member without a quorum defragments anyway.
        if !self.shared.consensus.is_alone() && self.shared.consensus.raft.leader().is_some() {
            self.read_index(Until::Applied).await.ok();
        }
        let (done, finished) = oneshot::channel();
        self.to_backend(BackendInput::Defragment(done))?;
        finished.await.map_err(|_| Error::Stopped)?
    }

    /// Hashes every bucket of the database file.
    pub async fn hash(&self) -> Result<FileHash, Error> {
        let (done, taken) = oneshot::channel();
        self.to_backend(BackendInput::Hash(done))?;
        let hasher = taken.await.map_err(|_| Error::Stopped)?;
        let local = self.shared.local.clone();
        self.shared.local.background.run("hash", move || hasher.hash(&local)).await?
    }

    /// Hashes the keys up to `at`, or up to the current revision.
    pub async fn hash_kv(&self, at: Option<Revision>) -> Result<HashKvAnswer, Error> {
        let view = self.view();
        let shared = self.shared.clone();
        let hashed = self.shared.local.background.run("hash", move || {
            let started = Instant::now();
            let answer = hash_kv(&shared, &view, at);
            shared.local.metrics.mvcc.hash_rev_duration.observe(started.elapsed().as_secs_f64());
            answer
        });
        hashed.await?
    }

    /// Returns the hashes of the latest compactions. Reads no key.
    pub fn kept_hashes(&self) -> KeptHashes {
        let hashes = self.shared.store.compaction_hashes.lock().newer_than(Revision::ZERO);
        KeptHashes { cluster_id: self.cluster_id(), member_id: self.member_id(), hashes }
    }

    /// Returns a consistent snapshot of the database file with everything applied before the call.
    pub async fn snapshot(&self) -> Result<SnapshotReader, Error> {
        let (done, finished) = oneshot::channel();
        self.to_backend(BackendInput::Snapshot(done))?;
        finished.await.map_err(|_| Error::Stopped)?
    }

    fn to_backend(&self, input: BackendInput) -> Result<(), Error> {
        self.shared.files.to_backend.send(input).map_err(|_| Error::Stopped)
    }
}

/// Hashes the keys of `view` up to `at`, or returns the hash that a compaction at that revision has computed.
fn hash_kv(shared: &Shared, view: &View, at: Option<Revision>) -> Result<HashKvAnswer, Error> {
    let kept = at.and_then(|at| shared.store.compaction_hashes.lock().get(at));
    let read_at = at.map_or(ReadAt::Latest, ReadAt::Revision);
    let hashed = match kept {
        Some(hash) => hash,
        None => mvcc::hash_kv(view, read_at).map_err(|error| shared.local.read_error(error))?,
    };
    Ok(HashKvAnswer {
        hash: hashed.hash,
        compact_revision: hashed.compact_revision.map_or(-1, Revision::to_wire),
        hash_revision: hashed.revision,
        revision: view.revision(),
    })
}
