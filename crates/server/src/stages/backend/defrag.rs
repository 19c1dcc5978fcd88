//! Defragments the database file while the member keeps serving.
//!
//! A background job copies the live pages of a read transaction. Further passes copy the records folded in
//! the meantime. Folds continue throughout, so the original stays complete, no backlog builds up in memory,
//! and a failed copy can be deleted. The backend thread runs the short last pass itself, so that no fold
//! comes between that pass and the rename.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bolt::{Db, Options};
use disk::Disk;
use golang::number::human_bytes;
use mvcc::Revision;
use storage::{DEFRAG_COPY_NAME, ReplaceError};
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::copy::Copy;
use super::open::options;
use super::{BackendStage, Mode, maintenance_duty_cycle};
use crate::background::{DutyCycle, Job, Pace};
use crate::error::Error;
use crate::state::inputs::DefragReply;

/// The copier stops after a pass of at most this size. The backend thread can copy the remainder quickly.
const NEAR_BYTES: u64 = 1 << 20;

/// Limit on the passes after the first. If writers still outpace the copy after this many passes, the last
/// pass is long, and folds pause during it.
const PASSES_MAX: usize = 16;

/// A request for a defragmentation that has not begun.
pub struct DefragRequest {
    reply: DefragReply,
    /// The newest compaction that was unfinished when the request arrived. The copy waits for that
    /// compaction, or it would contain the history that the caller wants to free. Later compactions do not
    /// delay the copy.
    after_compaction: Option<Revision>,
}

/// A running defragmentation.
pub struct Defrag {
    copier: Job<bolt::Result<Copy>>,
    copy: PathBuf,
    replies: Vec<DefragReply>,
    /// `Some` for an automatic defragmentation, which is cancelled when this channel closes.
    wanted: Option<oneshot::Receiver<()>>,
    started: Instant,
    size_before: i64,
    in_use_before: i64,
}

pub fn io_error(action: &'static str, error: std::io::Error) -> bolt::Error {
    bolt::Error::Io { action, error: Arc::new(error) }
}

/// The inputs of the copying job.
struct Copier {
    db: Db,
    disk: Arc<dyn Disk>,
    path: PathBuf,
    options: Options,
}

impl Copier {
    fn run(self, pace: &mut Pace) -> bolt::Result<Copy> {
        let mut after_slice = || pace.after_slice();
        let tx = self.db.begin_read();
        let mut copy = Copy::make(self.disk.as_ref(), &tx, &self.path, self.options, &mut after_slice)?;
        // An open read transaction keeps the database from reusing freed pages.
        drop(tx);
        for _ in 0..PASSES_MAX {
            if copy.add_records(&self.db.begin_read(), &mut after_slice)? <= NEAR_BYTES {
                break;
            }
        }
        Ok(copy)
    }
}

impl BackendStage {
    pub(super) fn request_defrag(&mut self, reply: DefragReply) {
        let after_compaction = self.last_unfinished_compaction();
        if let Some(revision) = after_compaction {
            tracing::info!(
                compact_revision = revision.get(),
                "defragmentation waits for a compaction to finish"
            );
        }
        self.defrag_requests.push(DefragRequest { reply, after_compaction });
    }

    /// Makes the queued requests wait for the unfinished compaction of a newly installed database file. The
    /// installation has dropped the compactions that they waited for.
    pub(super) fn renew_defrag_requests(&mut self) {
        for request in std::mem::take(&mut self.defrag_requests) {
            self.request_defrag(request.reply);
        }
    }

    /// Starts one defragmentation for all requests that no longer wait for a compaction, or else a requested
    /// automatic defragmentation.
    pub(super) fn start_defrag_when_due(&mut self) {
        if matches!(self.mode, Mode::Serving) {
            let is_due = |request: &&DefragRequest| {
                request.after_compaction.is_none_or(|revision| self.has_compacted(revision))
            };
            let due = self.defrag_requests.iter().take_while(is_due).count();
            let replies = self.defrag_requests.drain(..due).map(|request| request.reply);
            let replies: Vec<_> = replies.filter(|reply| !reply.is_closed()).collect();
            if !replies.is_empty() {
                self.start_defrag(replies, None);
            }
        }
        if let Some(wanted) = self.automatic_request.take()
            && matches!(self.mode, Mode::Serving)
            && !self.caller_waits()
        {
            tracing::info!("starting an automatic defragmentation");
            self.start_defrag(Vec::new(), Some(wanted));
        }
        self.publish_defrag_state();
    }

    /// Publishes whether a defragmentation is running or queued, so that a caller that timed out can poll for
    /// its end.
    fn publish_defrag_state(&self) {
        let is_in_flight = self.mode.defrag().is_some() || !self.defrag_requests.is_empty();
        self.local.metrics.disk.defrag_inflight.set(i64::from(is_in_flight));
        self.files.database.set_defragmenting(is_in_flight);
    }

    pub(super) fn cancel_automatic_defrag_when_unwanted(&mut self) {
        let caller_waits = self.caller_waits();
        let Mode::Defragmenting(Defrag { wanted: Some(wanted), .. }) = &mut self.mode else { return };
        if caller_waits || wanted.try_recv() == Err(TryRecvError::Closed) {
            let reason =
                if caller_waits { "a client waits for other maintenance" } else { "the disk is filling up" };
            tracing::info!(reason, "cancelled the automatic defragmentation");
            self.abandon_defrag();
        }
    }

    fn start_defrag(&mut self, replies: Vec<DefragReply>, wanted: Option<oneshot::Receiver<()>>) {
        let copy = self.path.with_file_name(DEFRAG_COPY_NAME);
        let copier = Copier {
            db: self.db.clone(),
            disk: self.local.disk.clone(),
            path: copy.clone(),
            options: options(&self.local.config),
        };
        let duty_cycle = if wanted.is_some() { maintenance_duty_cycle(&self.files) } else { DutyCycle::Full };
        let copier = match self.local.background.start("defrag", duty_cycle, move |pace| copier.run(pace)) {
            Ok(copier) => copier,
            Err(error) => return refuse(replies, &copy, &io_error("start a thread", error)),
        };
        let file = &self.files.database;
        tracing::info!(
            path = %self.path.display(),
            current_db_size_bytes = file.size(),
            current_db_size = human_bytes(file.size().unsigned_abs()),
            current_db_size_in_use_bytes = file.size_in_use(),
            current_db_size_in_use = human_bytes(file.size_in_use().unsigned_abs()),
            "defragmenting"
        );
        let (size_before, in_use_before) = (file.size(), file.size_in_use());
        self.mode = Mode::Defragmenting(Defrag {
            copier,
            copy,
            replies,
            wanted,
            started: Instant::now(),
            size_before,
            in_use_before,
        });
    }

    pub(super) fn finish_defrag_when_copied(&mut self) -> bolt::Result<()> {
        if !self.mode.defrag().is_some_and(|defrag| defrag.copier.is_finished()) {
            return Ok(());
        }
        let Some(Defrag { copier, copy: path, replies, wanted, started, size_before, in_use_before }) =
            self.mode.take_defrag()
        else {
            return Ok(());
        };
        // Fold first, so that the copy includes the waiting batches.
        self.fold()?;
        let copied = copier.join();
        let completed = copied.and_then(|copy| copy.complete(&self.db.begin_read()));
        let is_smaller = |copy: &Db| copy.stats().size_bytes() < self.db.stats().size_bytes();
        if wanted.is_some() && completed.as_ref().is_ok_and(|copy| !is_smaller(copy)) {
            tracing::info!("the automatic defragmentation gains nothing; discarding its copy");
            self.local.disk.remove_file(&path).ok();
            return Ok(());
        }
        let replaced = match completed {
            Ok(db) => match storage::replace_database(self.local.disk.as_ref(), &path, &self.path) {
                Ok(()) => Ok(db),
                Err(ReplaceError::Rename(error)) => Err(io_error("rename the copy", error)),
                // A power cut could still undo the rename. Neither the copy nor the original may be written
                // to, so the member stops.
                Err(ReplaceError::SyncDir(error)) => {
                    self.publish_defrag_state();
                    return Err(io_error("sync the snap directory", error));
                }
            },
            Err(error) => Err(error),
        };
        self.publish_defrag_state();
        match replaced {
            Ok(db) => {
                self.switch_to(db);
                self.rebase_views()?;
                self.note_defragmented(started.elapsed(), size_before, in_use_before);
                answer(replies, &Ok(()));
            }
            Err(error) if error.is_damage() => {
                tracing::error!(%error, path = %path.display(), "failed to defragment");
                self.local.disk.remove_file(&path).ok();
                answer(replies, &Err(self.local.file_error(&error)));
            }
            Err(error) => {
                // The original is untouched, so the member keeps serving.
                tracing::error!(%error, path = %path.display(), "failed to defragment");
                self.local.disk.remove_file(&path).ok();
                refuse(replies, &path, &error);
            }
        }
        Ok(())
    }

    fn note_defragmented(&self, took: Duration, size_before: i64, in_use_before: i64) {
        let file = &self.files.database;
        self.local.metrics.disk.backend_defrag.observe(took.as_secs_f64());
        tracing::info!(
            path = %self.path.display(),
            current_db_size_bytes_diff = file.size() - size_before,
            current_db_size_bytes = file.size(),
            took = ?took,
            current_db_size = human_bytes(file.size().unsigned_abs()),
            current_db_size_in_use_bytes = file.size_in_use(),
            current_db_size_in_use = human_bytes(file.size_in_use().unsigned_abs()),
            current_db_size_in_use_bytes_diff = file.size_in_use() - in_use_before,
            "finished defragmenting directory"
        );
    }

    /// Cancels a running defragmentation and deletes its copy. Its requests are queued again.
    pub(super) fn abandon_defrag(&mut self) {
        if let Some(defrag) = self.mode.take_defrag() {
            match defrag.copier.stop() {
                Ok(_) | Err(bolt::Error::Stopped) => {}
                // If the database file is damaged and stays in use, the next defragmentation reports that.
                Err(error) => tracing::error!(%error, path = %defrag.copy.display(), "failed to defragment"),
            }
            self.local.disk.remove_file(&defrag.copy).ok();
            defrag.replies.into_iter().for_each(|reply| self.request_defrag(reply));
        }
    }

    /// Fails all queued requests.
    pub(super) fn refuse_defrags(&mut self, error: Error) {
        let replies = self.defrag_requests.drain(..).map(|request| request.reply).collect();
        self.publish_defrag_state();
        answer(replies, &Err(error));
    }
}

fn answer(replies: Vec<DefragReply>, result: &Result<(), Error>) {
    for reply in replies {
        reply.send(result.clone()).ok();
    }
}

fn refuse(replies: Vec<DefragReply>, copy: &Path, error: &bolt::Error) {
    let reason = format!("defragment into {}: {error}", copy.display());
    answer(replies, &Err(Error::DefragmentFailed { reason }));
}
