//! The proof that a timeline can be restored: a replay into a scratch file, compared with the cluster's marks.
//!
//! The verdict is stored in the name of a file in `proofs`, so that a member without an identity can read it. The same
//! replays write the tables of changes.

use std::fmt;
use std::ops::ControlFlow;
use std::path::Path;

use disk::RealDisk;
use jiff::{SignedDuration, Timestamp};
use raft::Index;

use crate::catalog::{Archive, Catalog, Stored};
use crate::choice::ChoiceError;
use crate::error::Error;
use crate::names::{BaseName, Name, Timeline, fields, parse_index, parse_time, time_text};
use crate::restore::{Stretch, compare};
use crate::run::{Run, Scratch};

/// The name of the scratch file. A killed process leaves it behind, and the next proof replaces it.
pub const SCRATCH_NAME: &str = "proof.scratch";

const MILLISECOND: SignedDuration = SignedDuration::from_millis(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Verified,
    /// The replay has ended in another state than the cluster's.
    Mismatch,
    /// The base, a piece or a mark is damaged or missing.
    Damaged,
}

impl Verdict {
    pub fn is_good(self) -> bool {
        self == Verdict::Verified
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Verdict::Verified => "verified",
            Verdict::Mismatch => "mismatch",
            Verdict::Damaged => "damaged",
        })
    }
}

/// A verdict on a base and the log after it. The file holds the reason for a bad one.
///
/// The last name in a timeline is that of the base which was the newest at the last proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProofName {
    /// When the proof began.
    pub time: Timestamp,
    pub base: Index,
    /// The index of the last mark that the replay was to match.
    pub index: Index,
    pub verdict: Verdict,
}

impl Name for ProofName {
    const FOLDER: &'static str = "proofs";

    fn parse(text: &str) -> Option<ProofName> {
        let [time, base, index, word] = fields(text.strip_suffix(".txt")?)?;
        let verdicts = [Verdict::Verified, Verdict::Mismatch, Verdict::Damaged];
        let verdict = verdicts.into_iter().find(|verdict| verdict.to_string() == word)?;
        Some(ProofName {
            time: parse_time(time)?,
            base: parse_index(base)?,
            index: parse_index(index)?,
            verdict,
        })
    }
}

impl fmt::Display for ProofName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}-{}.txt", time_text(self.time), self.base.0, self.index.0, self.verdict)
    }
}

/// Proves the timeline's newest base on the calling thread, and stores the verdict. See [`prove`].
///
/// `keep_going` is called often, and may sleep. `Break` ends the proof with [`Error::Stopped`].
pub fn run(
    archive: &Archive,
    timeline: Timeline,
    scratch_dir: &Path,
    keep_going: &mut dyn FnMut() -> ControlFlow<()>,
) -> Result<Stored<ProofName>, Error> {
    prove(archive, timeline, scratch_dir, &mut Run::background(&mut |_| keep_going()))
}

/// Proves the timeline's newest base and the log after it, and stores the verdict, good or bad. An error that says
/// nothing about the stored files, such as a network failure or a missing identity, stores nothing.
///
/// Older bases are replayed first if the tables of changes do not cover their log. Only a bad verdict is stored for them.
pub fn prove(
    archive: &Archive,
    timeline: Timeline,
    scratch_dir: &Path,
    run: &mut Run<'_>,
) -> Result<Stored<ProofName>, Error> {
    let plan = Plan::of(archive, timeline)?;
    disk::make_dirs(&RealDisk, scratch_dir).map_err(Error::io("create", scratch_dir))?;
    let scratch = Scratch::create(&scratch_dir.join(SCRATCH_NAME))?;
    let mut older_failures = Vec::new();
    for trial in &plan.older {
        match trial.run(archive, &plan.catalog, &scratch, run) {
            Ok(()) => {}
            Err(error) => match verdict_of(&error) {
                Some(verdict) => older_failures.push((trial, verdict, error.to_string())),
                None if matches!(error, Error::Stopped | Error::Blobs(_)) => return Err(error),
                // For example, the base is encrypted for a former identity.
                None => {}
            },
        }
    }
    let (verdict, reason) = match plan.newest.run(archive, &plan.catalog, &scratch, run) {
        Ok(()) => (Verdict::Verified, String::new()),
        Err(error) => match verdict_of(&error) {
            // Retention may have deleted the files meanwhile.
            Some(verdict) if archive.list(timeline, None)?.contains(&plan.newest.base) => {
                (verdict, error.to_string())
            }
            _ => return Err(error),
        },
    };
    drop(scratch);
    let store = |trial: &Trial, time, verdict, reason: &str| {
        let index =
            plan.catalog.marks_within(trial.base.name.index, trial.last).first().map(|it| it.name.index);
        let base = trial.base.name.index;
        let name = ProofName { time, base, index: index.unwrap_or(base), verdict };
        let size_bytes = archive.write(timeline, &name, reason.as_bytes())?;
        Ok::<_, Error>(Stored {
            name,
            blob: blobs::Blob { name: archive.blob_name(timeline, &name), size_bytes },
        })
    };
    let stored = store(&plan.newest, plan.time, verdict, &reason)?;
    for (trial, verdict, reason) in older_failures {
        store(trial, plan.time - MILLISECOND, verdict, &reason)?;
    }
    Ok(stored)
}

/// Returns the bad verdicts on older bases that the last proof was the first to find.
pub fn newly_failed(proofs: &[Stored<ProofName>]) -> impl Iterator<Item = &Stored<ProofName>> {
    let began = proofs.last().and_then(|last| last.name.time.checked_sub(MILLISECOND).ok());
    let (earlier, last_run) = proofs.split_at(proofs.partition_point(|proof| Some(proof.name.time) < began));
    let was_known =
        |base| earlier.iter().any(|proof| proof.name.base == base && !proof.name.verdict.is_good());
    last_run.iter().filter(move |proof| Some(proof.name.time) == began && !was_known(proof.name.base))
}

/// Returns an estimate of the room that the next proof needs. The log can make the scratch file grow beyond it.
pub fn scratch_bytes(archive: &Archive, timeline: Timeline) -> Result<u64, Error> {
    /// A database file grows in steps of up to 16 MiB, and keeps the pages of its last commits.
    const HEADROOM_BYTES: u64 = 32 << 20;
    let plan = Plan::of(archive, timeline)?;
    let largest = plan
        .older
        .iter()
        .fold(plan.newest.base.name.size_bytes, |it, trial| it.max(trial.base.name.size_bytes));
    Ok(largest.saturating_add(largest / 4 + HEADROOM_BYTES))
}

/// Reads why a verdict is bad. The text is empty for a good one.
pub fn reason(archive: &Archive, proof: &Stored<ProofName>) -> Result<String, Error> {
    Ok(String::from_utf8_lossy(&archive.read(&proof.blob)?).into_owned())
}

/// Returns the newest verdict on `base`, which is one of `bases`. An idle cluster has several bases with one index.
pub fn last_of<'p>(
    base: &BaseName,
    bases: &[Stored<BaseName>],
    proofs: &'p [Stored<ProofName>],
) -> Option<&'p Stored<ProofName>> {
    let next =
        bases.iter().map(|it| it.name).find(|other| other.index == base.index && other.time > base.time);
    proofs.iter().rfind(|proof| {
        let ProofName { time, base: index, .. } = proof.name;
        index == base.index && time >= base.time && next.is_none_or(|next| time < next.time)
    })
}

fn verdict_of(error: &Error) -> Option<Verdict> {
    match error {
        Error::Mismatch { .. } => Some(Verdict::Mismatch),
        error => error.is_damage().then_some(Verdict::Damaged),
    }
}

struct Plan {
    catalog: Catalog,
    time: Timestamp,
    older: Vec<Trial>,
    newest: Trial,
}

/// One base, and the log after it up to the entry `last`.
struct Trial {
    base: Stored<BaseName>,
    last: Index,
}

impl Plan {
    fn of(archive: &Archive, timeline: Timeline) -> Result<Plan, Error> {
        let now = Timestamp::now();
        let catalog = archive.catalog(timeline)?;
        let proofs = archive.list::<ProofName>(timeline, None)?;
        let base = catalog.bases.last().ok_or(ChoiceError::UnknownTimeline(timeline))?.clone();
        // Whatever the members' clocks say, the verdict sorts after its base and after the earlier verdicts.
        let last_proof = proofs.last().and_then(|proof| proof.name.time.checked_add(MILLISECOND * 2).ok());
        let time = now.max(base.name.time).max(last_proof.unwrap_or(now));
        let time = Timestamp::from_millisecond(time.as_millisecond()).unwrap_or(time);

        let tables = tabled(archive, timeline)?;
        let spans = catalog.spans();
        let older = catalog.bases.windows(2).filter_map(|pair| {
            let (base, next) = (&pair[0], pair[1].name.index);
            let last = spans.iter().find(|span| span.last_index >= base.name.index)?.last_index.min(next);
            let proof = last_of(&base.name, &catalog.bases, &proofs);
            let has_failed = proof.is_some_and(|proof| !proof.name.verdict.is_good());
            let is_due = !has_failed && first_untabled(&tables, base.name.index.next()) <= last;
            is_due.then(|| Trial { base: base.clone(), last })
        });
        let (older, newest) = (older.collect(), Trial { base, last: catalog.last_index() });
        Ok(Plan { catalog, time, older, newest })
    }
}

/// Returns the first and the last entry of each table of changes, in order.
fn tabled(archive: &Archive, timeline: Timeline) -> Result<Vec<(Index, Index)>, Error> {
    let tables = archive.list::<crate::changes::TableName>(timeline, None)?;
    let mut ranges: Vec<_> = tables.iter().map(|table| (table.name.first, table.name.last)).collect();
    ranges.sort_unstable();
    Ok(ranges)
}

fn first_untabled(tables: &[(Index, Index)], from: Index) -> Index {
    tables
        .iter()
        .fold(from, |next, (first, last)| if (first..=last).contains(&&next) { last.next() } else { next })
}

impl Trial {
    /// Compares the base with its own mark, and the replay with the last mark that it reaches.
    fn run(
        &self,
        archive: &Archive,
        catalog: &Catalog,
        scratch: &Scratch,
        run: &mut Run<'_>,
    ) -> Result<(), Error> {
        let BaseName { time, index, .. } = self.base.name;
        let marks = catalog.marks_within(index, self.last);
        let own = marks.iter().find(|mark| mark.name == crate::MarkName { time, index });
        let own = own.ok_or_else(|| Error::damaged(&self.base.blob.name, "its mark is missing"))?;
        let own = archive.read_mark(own)?;
        let mark = marks.first().filter(|last| last.name.index > index);
        let mark = mark.map(|last| archive.read_mark(last)).transpose()?;

        let mut replay = archive.open_base(&self.base, scratch, run)?;
        compare(&mut replay, &own, scratch, run)?;
        let stretch = Stretch { catalog, last: self.last, revision: None, mark };
        let mut table = crate::changes::Builder::new(archive, catalog.timeline)?;
        let mut add = |timed: &crate::TimedEntry, changes: &[mvcc::Change]| {
            table.add(&timed.entry, timed.time, changes)
        };
        match archive.replay(&stretch, &mut replay, scratch, run, &mut add) {
            Ok(_) => table.finish(),
            Err(error @ Error::Mismatch { .. }) => table.discard().and(Err(error)),
            Err(error) => Err(error),
        }
    }
}
