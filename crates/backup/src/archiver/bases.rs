//! Takes bases and marks. A base waits in `member/archive/bases` until it is uploaded, also across a restart.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::time::Duration;

use archive::{Archive, BaseName, Digest, Mark, MarkName, PieceName, Timeline};
use blobs::{Blob, Blobs, Directory};
use disk::{Disk, RealDisk};
use jiff::SignedDuration;
use raft::Index;

use super::upkeep::Lists;
use super::{Context, Failure, age, now};
use crate::copy::{CopyError, Snapshot};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// A new base follows when the log since the last one is this many times its size, both compressed.
const LOG_PER_BASE: u64 = 4;

/// Less log than this is replayed in an instant, however small the base is.
const LOG_BYTES_MIN: u64 = 1 << 20;

/// How often a mark is begun again because a compaction came between its snapshot and its hash.
const MARK_ATTEMPTS: u32 = 5;

pub fn is_outgrown(base_age: Duration, base_bytes: u64, log_bytes: u64) -> bool {
    base_age >= DAY || log_bytes >= LOG_BYTES_MIN.max(base_bytes.saturating_mul(LOG_PER_BASE))
}

/// Follows the pieces since a base: their size, and whether one is missing.
#[derive(Default)]
pub(super) struct Growth {
    base: Option<BaseName>,
    counted: Option<PieceName>,
    reached: Index,
    pub log_bytes: u64,
    /// Nothing after a missing piece can be restored until another base follows.
    pub has_hole: bool,
}

impl Growth {
    pub fn update(&mut self, context: &Context, timeline: Timeline, base: BaseName) -> Result<(), Failure> {
        if self.base != Some(base) {
            let counted = context.state.lock().end.map(|end| PieceName { time: base.time, ..end.piece });
            *self = Growth { base: Some(base), counted, reached: base.index, ..Growth::default() };
        }
        let mut added = context.archive.list(timeline, self.counted.as_ref())?;
        added.retain(|piece| Some(piece.name) != self.counted && piece.name.last.index > base.index);
        let (mut reached, mut skips) = (self.reached, false);
        for piece in &added {
            skips |= piece.name.first > reached.next();
            reached = reached.max(piece.name.last.index);
        }
        // The pieces of two writers may be out of order, so only the whole list proves a hole.
        if skips && !self.has_hole {
            let spans = context.archive.catalog(timeline)?.spans();
            if let Some(span) = spans.last().filter(|span| span.last_index < reached) {
                self.has_hole = true;
                context.note_gap(timeline, span.to, "a piece of the log is missing");
            }
        }
        self.log_bytes += added.iter().map(|piece| piece.blob.size_bytes).sum::<u64>();
        (self.reached, self.counted) = (reached, added.last().map(|piece| piece.name).or(self.counted));
        Ok(())
    }
}

fn dir(context: &Context) -> PathBuf {
    context.member.work_dir().join("bases")
}

/// Returns the local copy that waits for its upload, under the name of its blob. Discards any that is no longer wanted.
pub(super) fn pending(context: &Context, timeline: Timeline, lists: &Lists) -> Result<Option<Blob>, Failure> {
    let local =
        Archive { blobs: std::sync::Arc::new(Directory::new(dir(context))), ..context.archive.clone() };
    let newest = lists.bases.last().map(|base| base.name.time);
    let is_wanted = |name: &BaseName| Some(name.time) > newest && age(name.time) < DAY;
    let copy = local.list::<BaseName>(timeline, None)?.pop().filter(|copy| is_wanted(&copy.name));
    // A recipient may have been set since.
    let copy = copy.filter(|copy| copy.blob.name == context.archive.blob_name(timeline, &copy.name));
    if copy.is_none() {
        discard_pending(context);
    }
    Ok(copy.map(|copy| copy.blob))
}

fn discard_pending(context: &Context) {
    let dir = dir(context);
    for copy in Directory::new(&dir).list("", None).unwrap_or_default() {
        // Parts that stay behind cost only space.
        context.archive.blobs.abandon(&copy.name, &dir.join(&copy.name)).ok();
    }
    RealDisk.remove_dir_all(&dir).ok();
}

/// Stores a mark of this moment, and copies the state at that mark to a local file.
pub(super) fn copy(context: &Context, timeline: Timeline) -> Result<Blob, Failure> {
    let (snapshot, mark) = take_marked(context)?;
    let (time, index) = (mark.name.time, mark.name.index);
    let base = BaseName { time, index, revision: snapshot.revision, size_bytes: snapshot.size_bytes() };
    let name = context.archive.blob_name(timeline, &base);
    let path = dir(context).join(&name);
    snapshot.write_to(&context.member, &path, context.archive.keys.encoding())?;
    // A base without its mark is not uploaded.
    store_mark(context, timeline, &mark).inspect_err(|_| discard_pending(context))?;
    let size_bytes = std::fs::metadata(&path).map_err(archive::Error::io("measure", &path))?.len();
    Ok(Blob { name, size_bytes })
}

pub(super) fn upload(context: &Context, timeline: Timeline, base: Blob) -> Result<(), Failure> {
    let mut progress =
        |_| if context.writes(timeline) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) };
    context.archive.blobs.upload(&base.name, &dir(context).join(&base.name), &mut progress)?;
    context.metrics.sent_bytes.inc_by(base.size_bytes);
    tracing::info!(name = base.name, size = server::size(base.size_bytes), "stored a base of the archive");
    RealDisk.remove_dir_all(&dir(context)).ok();
    Ok(())
}

/// Stores a mark of this moment.
pub(super) fn mark(context: &Context, timeline: Timeline) -> Result<MarkName, Failure> {
    let (_, mark) = take_marked(context)?;
    store_mark(context, timeline, &mark)?;
    Ok(mark.name)
}

fn store_mark(context: &Context, timeline: Timeline, mark: &Mark) -> Result<(), Failure> {
    // Pieces end in requests, so on an idle cluster they might never reach the mark.
    context.member.ask(context.member.server.commit_nothing())?;
    context.metrics.sent_bytes.inc_by(context.archive.write_mark(timeline, mark)?);
    Ok(())
}

/// Opens the cluster's present state, and computes its digest.
fn take_marked(context: &Context) -> Result<(Snapshot, Mark), Failure> {
    let (member, unsound) = (&context.member, |_| CopyError::Unsound);
    for _ in 0..MARK_ATTEMPTS {
        member.catch_up()?;
        let snapshot = Snapshot::take(member)?;
        // With a late clock, a later state would pass for that of an earlier moment.
        let after_end = context
            .state
            .lock()
            .end
            .and_then(|end| end.piece.time.checked_add(SignedDuration::from_millis(1)).ok());
        let time = now().max(after_end.unwrap_or_default());
        let (name, view) = (MarkName { time, index: snapshot.applied.index }, member.server.view());
        let compactions = storage::compactions(snapshot.reader.tx()).map_err(unsound)?;
        // Without any key, the hash covers the garbage that a compaction has yet to delete.
        let is_stable = view.key_count() > 0 || compactions.finished == compactions.scheduled;
        if is_stable && view.compact_revision() == compactions.scheduled {
            let keys = mvcc::hash_kv(&view, mvcc::ReadAt::Revision(snapshot.revision));
            let keys = keys.map_err(|error| member.server.read_error(error))?;
            let digest = Digest::of(snapshot.reader.tx(), keys).map_err(unsound)?;
            return Ok((snapshot, Mark { name, digest }));
        }
        drop((snapshot, view));
        let _stopped = member.sleep(Duration::from_millis(200));
    }
    Err(server::Error::Compacted.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_base_is_outgrown_by_four_times_its_size_or_after_a_day() {
        let (young, base) = (DAY - Duration::from_secs(1), 10 << 20);
        assert!(!is_outgrown(young, base, 4 * base - 1));
        assert!(is_outgrown(young, base, 4 * base));
        assert!(is_outgrown(DAY, base, 0));
        assert!(!is_outgrown(young, 1000, 100_000));
    }
}
