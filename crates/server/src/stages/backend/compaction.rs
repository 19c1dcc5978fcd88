//! Deletes compacted records from the database file, one slice at a time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use golang::number::human_bytes;
use mvcc::{CompactionJob, CompactionPlan, MvccError, RecordKey, Revision, compact_revision_to_bytes};
use storage::{Bucket, Buckets, FINISHED_COMPACT, Write};

use super::{BackendStage, commit, maintenance_duty_cycle};
use crate::background::Job;
use crate::error::Error;
use crate::state::clock::Clock;
use crate::state::shared::{Files, Local, Store};

/// A running compaction.
pub struct Compaction {
    revision: Revision,
    step: Step,
    started: Duration,
    deleted: u64,
    /// Earliest start of the next slice. The pauses leave disk time for other writes.
    pub next_slice: Duration,
}

enum Step {
    /// The records up to the compact revision are hashed before any is deleted. The corruption check compares
    /// this hash, which cannot be computed afterwards.
    Hashing(Job<CompactionJob>),
    Deleting(CompactionJob),
    /// The next slice needs a damaged page.
    Paused(CompactionJob),
}

/// How often to check whether the hash is finished.
const HASH_POLL: Duration = Duration::from_millis(5);

/// How often a paused compaction checks whether the file is sound again.
const DAMAGE_POLL: Duration = Duration::from_millis(100);

impl Compaction {
    /// Resumes an interrupted compaction. Skips the hash, because some records are already deleted.
    pub fn resume(plan: CompactionPlan, clock: &Clock) -> Compaction {
        let now = clock.elapsed();
        Compaction {
            revision: plan.revision(),
            step: Step::Deleting(plan.into_job()),
            started: now,
            deleted: 0,
            next_slice: now,
        }
    }

    fn begin(plan: CompactionPlan, local: Arc<Local>, store: Arc<Store>, files: &Arc<Files>) -> Compaction {
        let now = local.clock.elapsed();
        let revision = plan.revision();
        let view = store.views.load();
        let (background, duty_cycle) = (local.background, maintenance_duty_cycle(files));
        let hasher = background.start_with("hash", duty_cycle, plan, move |plan, pace| {
            let started = Instant::now();
            let mut pause = || pace.after_unstoppable_step();
            let hash = plan.begin_hash(view, &mut pause);
            let job = plan.into_job_with(&mut pause);
            match hash.finish(&mut pause) {
                Ok(hash) => {
                    let took = started.elapsed();
                    tracing::info!(
                        hash = hash.hash,
                        revision = revision.get(),
                        compact_revision = hash.compact_revision.map_or(-1, Revision::to_wire),
                        took = ?took,
                        "storing new hash"
                    );
                    local.metrics.mvcc.hash_rev_duration.observe(took.as_secs_f64());
                    store.compaction_hashes.lock().insert(hash);
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to hash the records; compacting without a hash");
                    local.read_error(MvccError::Source(error));
                }
            }
            job
        });
        let step = match hasher {
            Ok(hasher) => Step::Hashing(hasher),
            Err((error, plan)) => {
                // Without the hash, the corruption check cannot compare this member at this revision.
                tracing::warn!(%error, "failed to start the hash thread; compacting without a hash");
                Step::Deleting(plan.into_job())
            }
        };
        Compaction { revision, step, started: now, deleted: 0, next_slice: now }
    }
}

impl BackendStage {
    pub(super) fn start_compaction(&mut self, plan: CompactionPlan) {
        if self.compaction.is_some() {
            self.next_compactions.push_back(plan);
        } else {
            self.compaction =
                Some(Compaction::begin(plan, self.local.clone(), self.store.clone(), &self.files));
        }
    }

    /// Returns the revision of the newest compaction that is running or queued.
    pub(super) fn last_unfinished_compaction(&self) -> Option<Revision> {
        let running = self.compaction.as_ref().map(|compaction| compaction.revision);
        self.next_compactions.back().map(CompactionPlan::revision).or(running)
    }

    /// Returns whether all compactions up to `revision` have finished.
    pub(super) fn has_compacted(&self, revision: Revision) -> bool {
        self.compaction.as_ref().is_none_or(|running| running.revision > revision)
    }

    pub(super) fn compact_when_due(&mut self) -> bolt::Result<()> {
        let now = self.local.clock.elapsed();
        match &self.compaction {
            Some(compaction) if compaction.next_slice <= now && self.mode.defrag().is_none() => {
                self.compact_slice()
            }
            _ => Ok(()),
        }
    }

    fn compact_slice(&mut self) -> bolt::Result<()> {
        let Some(mut compaction) = self.compaction.take() else { return Ok(()) };
        let (pause, began) = (Instant::now(), self.local.clock.elapsed());
        let mut job = match compaction.step {
            Step::Hashing(hasher) if !hasher.is_finished() => {
                compaction.step = Step::Hashing(hasher);
                compaction.next_slice = self.local.clock.elapsed() + HASH_POLL;
                self.compaction = Some(compaction);
                return Ok(());
            }
            Step::Hashing(hasher) => hasher.join(),
            Step::Paused(job) if !self.local.is_file_sound() => {
                self.pause_compaction(Compaction { step: Step::Paused(job), ..compaction });
                return Ok(());
            }
            Step::Deleting(job) | Step::Paused(job) => job,
        };
        let limit = self.local.config.compaction_batch_limit;
        let slice = job.next_slice(limit).to_vec();
        if slice.is_empty() {
            let took = self.local.clock.elapsed() - compaction.started;
            return self.finish_compaction(job.revision(), compaction.deleted, took);
        }
        match self.delete_records(&slice) {
            Err(error) if error.is_damage() && self.db.poison().is_none() => {
                tracing::warn!(%error, "the compaction pauses, because it needs a damaged page");
                self.local.suspect_damage(error.to_string());
                job.put_back(slice.len());
                self.pause_compaction(Compaction { step: Step::Paused(job), ..compaction });
                return Ok(());
            }
            deleted => deleted?,
        }
        self.rebase_views()?;
        compaction.step = Step::Deleting(job);
        compaction.deleted += slice.len() as u64;
        let sleep = self.local.config.compaction_sleep_interval.mul_f64(slice.len() as f64 / limit as f64);
        let now = self.local.clock.elapsed();
        compaction.next_slice = now + sleep.max(self.files.space.pause_after(now - began));
        let metrics = &self.local.metrics.mvcc;
        metrics.db_compaction_keys.inc_by(slice.len() as u64);
        metrics.db_compaction_pause.observe(pause.elapsed().as_secs_f64() * 1000.0);
        self.compaction = Some(compaction);
        Ok(())
    }

    fn delete_records(&self, records: &[RecordKey]) -> bolt::Result<()> {
        let keys: Vec<_> = records.iter().map(|key| key.to_bytes()).collect();
        let mut tx = self.db.begin_write()?;
        if let Some(bucket) = self.db.begin_read().bucket(Bucket::Key.name())? {
            bucket.prefetch(keys.iter().map(|key| &key[..]))?;
        }
        let buckets = Buckets::open(&mut tx)?;
        for key in &keys {
            tx.delete(buckets.id(Bucket::Key), key)?;
        }
        commit::measured(tx, &self.local.metrics.disk, &self.files.database_syncs)
    }

    /// Keeps a paused compaction for later, and fails the requests that would wait for it.
    fn pause_compaction(&mut self, mut compaction: Compaction) {
        if let Step::Paused(job) = &mut compaction.step {
            // The pause may last for days, and each queued plan holds a copy of the key index.
            self.next_compactions.drain(..).for_each(|plan| job.absorb(plan.into_job()));
            compaction.revision = job.revision();
        }
        compaction.next_slice = self.local.clock.elapsed() + DAMAGE_POLL;
        self.compaction = Some(compaction);
        self.compaction_waiters.clear();
        self.refuse_defrags(Error::Damaged);
    }

    /// Marks the compaction as finished in the database file, so that a restart does not resume it.
    fn finish_compaction(&mut self, revision: Revision, deleted: u64, took: Duration) -> bolt::Result<()> {
        let write = Write::meta(FINISHED_COMPACT, compact_revision_to_bytes(revision).to_vec());
        self.enqueue_own_write(write);
        // Keep revision order: start a queued compaction before the fold below can start a newer one.
        if let Some(plan) = self.next_compactions.pop_front() {
            self.start_compaction(plan);
        }
        self.fold()?;
        self.files.space.update(|counts| counts.tombstones.compacted(revision.get()));
        let metrics = &self.local.metrics.mvcc;
        metrics.db_compaction_total.observe(took.as_secs_f64() * 1000.0);
        metrics.db_compaction_last.set(self.local.clock.unix_time().as_secs() as i64);
        self.log_finished(revision, deleted, took);
        Ok(())
    }

    fn log_finished(&self, revision: Revision, deleted: u64, took: Duration) {
        let file = &self.files.database;
        let hash = self.store.compaction_hashes.lock().get(revision).map(|hash| hash.hash);
        tracing::info!(
            compact_revision = revision.get(),
            deleted,
            took = ?took,
            current_db_size_bytes = file.size(),
            current_db_size = human_bytes(file.size().unsigned_abs()),
            current_db_size_in_use_bytes = file.size_in_use(),
            current_db_size_in_use = human_bytes(file.size_in_use().unsigned_abs()),
            number_of_keys_compacted = deleted,
            hash,
            "finished scheduled compaction"
        );
    }

    /// Answers requests for a physical compaction once no compaction is running or queued.
    pub(super) fn answer_compaction_waiters(&mut self) {
        let is_planned = self.waiting.iter().any(|batch| batch.compaction.is_some());
        if self.compaction.is_none() && self.next_compactions.is_empty() && !is_planned {
            for waiter in self.compaction_waiters.drain(..) {
                waiter.send(()).ok();
            }
        }
    }
}
