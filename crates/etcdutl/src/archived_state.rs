//! The archive as a source for `recover`: finds the damaged member's timeline, and restores that one's newest state.
//!
//! Another life of the cluster has the same id and the same indexes. So a timeline is used only with a proof: the
//! member's log holds one of its requests, or its replay meets the database file's newest commit.

use std::cell::RefCell;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use archive::options::{self, Values};
use archive::{Archive, BaseName, Catalog, Error, LastEntry, Run, Scratch, Step, Stored};
use cobra::{Exit, Flags, print_diagnostic};
use raft::Index;
use replay::Replay;
use salvage::{Archived, Clues, Commit};
use storage::Bucket;

use crate::progress::Progress;

/// The restored state lies beside the member's directory while the command runs.
const SCRATCH_NAME: &str = "member.from-archive";

pub struct ArchivedState {
    /// The error names a variable with an unusable value.
    archive: Result<Archive, String>,
    data_dir: PathBuf,
    scratch: RefCell<Option<Scratch>>,
    notes: RefCell<Vec<String>>,
}

/// Why a timeline may be the member's.
#[derive(Clone, Copy)]
enum Evidence<'a> {
    /// The log holds one of its requests. They agree up to the entry `last`.
    Log { last: Index },
    /// Only a replay can tell: it must meet this commit.
    Commit(&'a Commit),
}

enum Attempt {
    Restored(Archived),
    NothingNew,
    NotThisTimeline,
}

impl ArchivedState {
    /// Returns `None` if neither a flag nor a variable names an archive. A bad variable does not stop a recovery.
    pub fn named_by(flags: &Flags, data_dir: &Path) -> Result<Option<ArchivedState>, Exit> {
        let has_flag = options::FLAGS.iter().any(|flag| flags.changed(flag.name));
        if matches!(Values::of_tool(flags).place(), Ok(None)) && (!has_flag || !flags.bool(options::S3.name))
        {
            return Ok(None);
        }
        let archive = match options::open(flags) {
            Err(reason) if has_flag => return Err(Exit::bad_args(reason)),
            archive => archive,
        };
        let (scratch, notes) = Default::default();
        Ok(Some(ArchivedState { archive, data_dir: data_dir.to_path_buf(), scratch, notes }))
    }

    /// Prints what the report would have said about the archive, for a recovery that has failed without a report.
    pub fn print_notes(&self) {
        self.notes.borrow().iter().for_each(|note| print_diagnostic(format!("Note: {note}")));
    }

    fn search(&self, archive: &Archive, clues: &Clues<'_>) -> Result<Option<Archived>, Error> {
        let looking = Progress::of("listing the archive", 0);
        let mut timelines = archive.timelines()?;
        timelines.retain(|timeline| clues.cluster_id().is_none_or(|id| id == timeline.cluster_id));
        drop(looking);
        for timeline in timelines.into_iter().rev() {
            let looking = Progress::of("comparing the archive with the log", 0);
            let catalog = archive.catalog(timeline)?;
            let Some(evidence) = evidence(archive, &catalog, clues)? else { continue };
            drop(looking);
            match self.attempt(archive, &catalog, evidence, clues)? {
                Attempt::Restored(archived) => return Ok(Some(archived)),
                Attempt::NothingNew => {
                    self.note("the archive was not needed: it holds no later write".to_owned());
                    return Ok(None);
                }
                Attempt::NotThisTimeline => {}
            }
        }
        self.note(format!(
            "the archive was not used: nothing in this directory shows that a timeline in {} is this member's. \
             etcdutl archive ls lists what can be restored instead",
            archive.blobs
        ));
        Ok(None)
    }

    fn attempt(
        &self,
        archive: &Archive,
        catalog: &Catalog,
        evidence: Evidence<'_>,
        clues: &Clues<'_>,
    ) -> Result<Attempt, Error> {
        let (base_max, limit, mut unmet) = match evidence {
            Evidence::Log { last } => (last, last, None),
            Evidence::Commit(commit) => (commit.index, Index::MAX, Some(commit)),
        };
        let Some(span) = catalog.spans().into_iter().rfind(|span| span.first_index <= base_max) else {
            return Ok(Attempt::NotThisTimeline);
        };
        let (last, mut bases) = (span.last_index.min(limit), catalog.bases_in(&span));
        bases.retain(|base| base.name.index <= base_max);
        if unmet.is_some_and(|commit| last < commit.index || span.first_revision.get() > commit.revision) {
            return Ok(Attempt::NotThisTimeline);
        }
        if clues.whole_at.is_some_and(|whole_at| whole_at >= last) {
            return Ok(Attempt::NothingNew);
        }
        let (scratch, path) = self.create_scratch()?;
        let mut replay = self.open_base(archive, &bases, &scratch)?;
        let mut entries = archive.entries(catalog, replay.applied().index.next()).until(last);
        let (progress, mut done_bytes) = (Progress::of("replaying the archive", 0), 0);
        loop {
            if let Some(commit) = unmet.take_if(|commit| commit.index == replay.applied().index)
                && !meets(&mut replay, commit).map_err(|error| scratch.failed(error))?
            {
                return Ok(Attempt::NotThisTimeline);
            }
            let entry = match entries.next() {
                None => break,
                Some(Ok(timed)) if clues.contradicts(&timed.entry) => return Ok(Attempt::NotThisTimeline),
                Some(Ok(timed)) => timed.entry,
                Some(Err(error)) if unmet.is_some() => return Err(error),
                Some(Err(error)) => {
                    self.note(format!("the archive's later entries were not used: {error}"));
                    break;
                }
            };
            replay.apply(&entry).map_err(|error| scratch.failed(error))?;
            done_bytes += entry.data.len() as u64;
            progress.set(done_bytes);
        }
        let (timeline, revision) = (catalog.timeline, replay.revision().get());
        replay.finish().map_err(|error| scratch.failed(error))?;
        scratch.admit_readers()?;
        self.note(format!("the archive reaches revision {revision}, in its timeline {timeline}"));
        self.scratch.replace(Some(scratch));
        Ok(Attempt::Restored(Archived { path, name: format!("the archive in {}", archive.blobs) }))
    }

    fn create_scratch(&self) -> Result<(Scratch, PathBuf), Error> {
        let create = |path: PathBuf| Scratch::create(&path).map(|scratch| (scratch, path));
        // A dry run may be looking at a directory that is mounted read-only.
        let elsewhere = || std::env::temp_dir().join(format!("{SCRATCH_NAME}.{}", std::process::id()));
        create(self.data_dir.join(SCRATCH_NAME)).or_else(|_| create(elsewhere()))
    }

    /// Opens the first of `bases` that is not damaged. There must be at least one.
    fn open_base(
        &self,
        archive: &Archive,
        bases: &[&Stored<BaseName>],
        scratch: &Scratch,
    ) -> Result<Replay, Error> {
        let (base, older) = bases.split_first().expect("a span begins with a base");
        let progress = Progress::of("reading a base of the archive", base.name.size_bytes);
        let mut report = |step: Step| {
            progress.set(if step.total_bytes > 0 { step.done_bytes } else { base.name.size_bytes });
            ControlFlow::Continue(())
        };
        match archive.open_base(base, scratch, &mut Run::foreground(&mut report)) {
            Err(error) if error.is_damage() && !older.is_empty() => {
                drop(progress);
                self.note(format!("{error}; an older base takes its place"));
                self.open_base(archive, older, scratch)
            }
            opened => opened,
        }
    }

    fn note(&self, note: String) {
        self.notes.borrow_mut().push(note);
    }
}

impl salvage::Archive for ArchivedState {
    fn restore(&self, clues: &Clues<'_>, notes: &mut Vec<String>) -> Option<Archived> {
        let archive = self.archive.as_ref().map_err(String::clone);
        let found =
            archive.and_then(|archive| self.search(archive, clues).map_err(|error| error.to_string()));
        if let Err(reason) = &found {
            self.note(format!(
                "the archive was not used: {reason}. If it holds lost data, fix that, and repeat the recovery from the old files"
            ));
        }
        notes.extend(self.notes.borrow().iter().cloned());
        found.ok().flatten()
    }
}

/// Returns `None` if the timeline is another life's, or if nothing can show that it is not.
fn evidence<'a>(
    archive: &Archive,
    catalog: &Catalog,
    clues: &'a Clues<'_>,
) -> Result<Option<Evidence<'a>>, Error> {
    let agrees = |end: &LastEntry| Some(LastEntry::of(clues.entry(end.index)?) == Some(*end));
    let ends = || catalog.pieces.iter().map(|piece| piece.name.last);
    let shared = ends().filter(|end| agrees(end) == Some(true)).map(|end| end.index).max();
    // A copy of the directory may have lived on by itself.
    let parts_later = ends().any(|end| Some(end.index) > shared && agrees(&end) == Some(false));
    if parts_later {
        return Ok(shared.map(|last| Evidence::Log { last }));
    }
    // The log's last entries lie within a piece, so its name tells nothing about them.
    let (mut shared, log_end) = (shared, clues.last_index());
    let from = shared.map_or(log_end, Index::next);
    if from > Index::ZERO && from <= log_end.min(catalog.last_index()) {
        for timed in archive.entries(catalog, from).until(log_end.min(catalog.last_index())) {
            let entry = match timed {
                Ok(timed) => timed.entry,
                Err(error) if error.is_damage() => break,
                Err(error) => return Err(error),
            };
            if clues.contradicts(&entry) {
                return Ok(shared.map(|last| Evidence::Log { last }));
            }
            if LastEntry::of(&entry).is_some() && clues.entry(entry.index).is_some() {
                shared = Some(entry.index);
            }
        }
    }
    Ok(shared.map(|_| Evidence::Log { last: Index::MAX }).or(clues.commit.as_ref().map(Evidence::Commit)))
}

/// Returns whether a replay that is at the commit's index has its revision and its record.
fn meets(replay: &mut Replay, commit: &Commit) -> Result<bool, replay::Error> {
    let (tx, (key, value)) = (replay.commit()?, &commit.record);
    let found = tx.bucket(Bucket::Key.name())?.map(|keys| keys.get(&key.to_bytes())).transpose()?.flatten();
    Ok(replay.revision().get() == commit.revision && found == Some(value))
}
