//! Rebuilds the state of one moment: downloads a base, replays the log onto it, and compares it with a mark.

use std::io::{self, Read};

use jiff::Timestamp;
use mvcc::{Change, Revision};
use raft::Index;
use replay::Replay;
use storage::snapshot::{self, Checksum};

use crate::catalog::{Archive, Catalog, Stored};
use crate::choice::Moment;
use crate::coverage::Span;
use crate::entries::TimedEntry;
use crate::error::Error;
use crate::mark::{Digest, Mark};
use crate::names::{BaseName, MarkName};
use crate::run::{Run, Scratch};
use crate::time;

/// The replay reports its progress after entries of this size.
const REPORT_BYTES: u64 = 256 << 10;
/// Counted for each entry and each change, so that small ones cause reports, too.
const OVERHEAD_BYTES: usize = 64;

pub struct Restored {
    pub replay: Replay,
    /// A time at which the cluster had this state. Only a snapshot that Kelson has not named lacks it.
    pub time: Option<Timestamp>,
    /// The mark that the replay has matched on its way.
    pub compared: Option<MarkName>,
    /// What the user should know about the result, in sentences.
    pub notes: Vec<String>,
}

/// A replay of the log up to `last`, or until it has created `revision`.
pub(crate) struct Stretch<'a> {
    pub catalog: &'a Catalog,
    pub last: Index,
    pub revision: Option<Revision>,
    /// Compared when the replay is at its index.
    pub mark: Option<Mark>,
}

pub(crate) struct Replayed {
    /// The time of the last entry, if there was one.
    pub time: Option<Timestamp>,
    /// The damaged pieces that others have replaced.
    pub damage: Vec<Error>,
}

pub(crate) type OnEntry<'a> = dyn FnMut(&TimedEntry, &[Change]) -> Result<(), Error> + 'a;

impl Archive {
    /// Builds the state at `moment` in `scratch`.
    pub fn restore(
        &self,
        catalog: &Catalog,
        moment: Moment,
        scratch: &Scratch,
        run: &mut Run<'_>,
    ) -> Result<Restored, Error> {
        let span = catalog.span_of(moment)?;
        let mut notes = Vec::new();
        let (last, time) = self.end_of(catalog, &span, moment, &mut notes)?;
        let revision = if let Moment::Revision(revision) = moment { Some(revision) } else { None };
        let mut bases = catalog.bases_in(&span);
        bases.retain(|base| base.name.index <= last && revision.is_none_or(|it| base.name.revision <= it));
        let (base, mut replay) = self.open_first_intact(&bases, scratch, run, &mut notes)?;

        let mut stretch = Stretch { catalog, last, revision, mark: None };
        if run.checks_hashes {
            stretch.mark = self.last_mark(&stretch, base.index, &mut notes)?;
        }
        let replayed = self.replay(&stretch, &mut replay, scratch, run, &mut |_, _| Ok(()))?;
        notes.extend(
            replayed.damage.iter().map(|error| format!("{error}. Another piece held the same entries")),
        );
        if revision.is_some_and(|revision| revision != replay.revision()) {
            let before = Some(Moment::Revision(replay.revision()));
            return Err(crate::ChoiceError::NotCovered { wanted: moment, before, after: None }.into());
        }
        let time = time.or(replayed.time).or(Some(base.time));
        Ok(Restored { replay, time, compared: stretch.mark.map(|mark| mark.name), notes })
    }

    /// Downloads a base into `scratch`, and checks its SHA-256 and its pages.
    pub fn open_base(
        &self,
        base: &Stored<BaseName>,
        scratch: &Scratch,
        run: &mut Run<'_>,
    ) -> Result<Replay, Error> {
        let name = &base.blob.name;
        let replay = open_snapshot(name, self.open(&base.blob)?, Some(base.name.size_bytes), scratch, run)?;
        match replay.applied().index {
            index if index == base.name.index => Ok(replay),
            index => Err(Error::damaged(name, format!("it holds the state after entry {index}"))),
        }
    }

    /// Returns the last entry that `moment` can need, and the moment's time if that is known before the replay.
    fn end_of(
        &self,
        catalog: &Catalog,
        span: &Span,
        moment: Moment,
        notes: &mut Vec<String>,
    ) -> Result<(Index, Option<Timestamp>), Error> {
        match moment {
            Moment::Newest => {
                if let Some(end) = catalog.last_written().filter(|_| catalog.last_index() > span.last_index) {
                    notes.push(format!(
                        "The log goes on until {}, but entry {} is missing. The writes after {} are left out",
                        time::show(end),
                        span.last_index.next(),
                        time::show(span.to)
                    ));
                }
                Ok((span.last_index, Some(span.to)))
            }
            Moment::Time(wanted) => {
                let point = self.index_at(catalog, wanted)?;
                notes.extend(point.unknown.map(|(from, to)| {
                    format!(
                        "The writes between {} and {} have no exact time, because no member was writing the \
                         archive. They are left out; --to-revision can choose among them",
                        time::show(from),
                        time::show(to)
                    )
                }));
                Ok((point.index, Some(point.time)))
            }
            Moment::Revision(_) => Ok((span.last_index, None)),
        }
    }

    /// Opens the first of `bases` that is not damaged. If all are, fails with the error of the first.
    fn open_first_intact(
        &self,
        bases: &[&Stored<BaseName>],
        scratch: &Scratch,
        run: &mut Run<'_>,
        notes: &mut Vec<String>,
    ) -> Result<(BaseName, Replay), Error> {
        let mut damage = Vec::new();
        for base in bases {
            match self.open_base(base, scratch, run) {
                Ok(replay) => {
                    let time = time::show(base.name.time);
                    notes.extend(
                        damage.iter().map(|error| format!("{error}. The base of {time} took its place")),
                    );
                    return Ok((base.name, replay));
                }
                Err(error) if error.is_damage() => damage.push(error),
                Err(error) => return Err(error),
            }
        }
        Err(damage.into_iter().next().expect("a span begins with a base, which is at or before its moments"))
    }

    /// Returns the last intact mark that a replay of `stretch` from the entry `base` is sure to pass.
    fn last_mark(
        &self,
        stretch: &Stretch<'_>,
        base: Index,
        notes: &mut Vec<String>,
    ) -> Result<Option<Mark>, Error> {
        let Stretch { catalog, last, revision, .. } = *stretch;
        for stored in catalog.marks_within(base, last) {
            match self.read_mark(stored) {
                Ok(mark) => {
                    let is_before = revision.is_none_or(|revision| mark.digest.revision < revision.to_wire());
                    if is_before || mark.name.index == base {
                        return Ok(Some(mark));
                    }
                }
                Err(error) if error.is_damage() => notes.push(format!("{error}. That mark was not compared")),
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Applies the entries of `stretch`, and passes each to `on_entry`.
    pub(crate) fn replay(
        &self,
        stretch: &Stretch<'_>,
        replay: &mut Replay,
        scratch: &Scratch,
        run: &mut Run<'_>,
        on_entry: &mut OnEntry<'_>,
    ) -> Result<Replayed, Error> {
        let mut entries = self.entries(stretch.catalog, replay.applied().index.next()).until(stretch.last);
        let (mut time, mut unreported_bytes) = (None, 0);
        run.begin("replaying the log", 0)?;
        loop {
            if let Some(mark) = stretch.mark.filter(|mark| mark.name.index == replay.applied().index) {
                compare(replay, &mark, scratch, run)?;
            }
            if stretch.revision.is_some_and(|revision| replay.revision() >= revision) {
                break;
            }
            let Some(timed) = entries.next() else { break };
            let applied = timed.and_then(|timed| {
                let changes = replay.apply_with(&timed.entry, &mut || run.pause());
                Ok((timed, changes.map_err(|error| scratch.failed(error))?))
            });
            let (timed, changes) = applied.map_err(|error| error.after(replay.revision()))?;
            on_entry(&timed, &changes)?;
            time = Some(timed.time);
            unreported_bytes += (timed.entry.data.len() + (1 + changes.len()) * OVERHEAD_BYTES) as u64;
            if unreported_bytes >= REPORT_BYTES {
                run.wrote(scratch, std::mem::take(&mut unreported_bytes))?;
            }
        }
        run.advance(unreported_bytes)?;
        Ok(Replayed { time, damage: entries.into_damage() })
    }
}

impl Catalog {
    /// Returns the marks from the entry `first` to the entry `last`, newest first.
    pub(crate) fn marks_within(&self, first: Index, last: Index) -> Vec<&Stored<MarkName>> {
        let mut marks: Vec<_> =
            self.marks.iter().filter(|it| (first..=last).contains(&it.name.index)).collect();
        marks.sort_by_key(|mark| std::cmp::Reverse((mark.name.index, mark.name.time)));
        marks
    }
}

/// Copies a decoded snapshot into `scratch`, and checks its SHA-256 and its pages. `name` is for messages.
pub fn open_snapshot(
    name: &str,
    mut snapshot: impl Read,
    size_bytes: Option<u64>,
    scratch: &Scratch,
    run: &mut Run<'_>,
) -> Result<Replay, Error> {
    let size_bytes = size_bytes.unwrap_or(0);
    scratch.clear_for(size_bytes)?;
    run.begin("reading the snapshot", size_bytes)?;
    let read =
        |buffer: &mut [u8], _| fill(&mut snapshot, buffer).map_err(|error| Error::of_reader(name, error));
    let checksum = snapshot::read_database(read, |bytes, at| {
        scratch.file.write_at(bytes, at).map_err(Error::io("write", &scratch.path))?;
        run.wrote(scratch, bytes.len() as u64)
    })?;
    if scratch.file.is_empty().map_err(Error::io("stat", &scratch.path))? {
        return Err(Error::damaged(name, "it is empty"));
    }
    match checksum {
        Checksum::Differs { .. } if run.checks_hashes => {
            return Err(Error::damaged(name, "its SHA-256 differs"));
        }
        Checksum::Missing if run.checks_hashes => {
            return Err(Error::damaged(name, "it does not end in a SHA-256"));
        }
        _ => {}
    }
    run.begin("checking the snapshot", 0)?;
    let replay = run.open_replay(scratch).map_err(|error| match error {
        replay::Error::Database(bolt::Error::Io { .. } | bolt::Error::Full { .. }) => scratch.failed(error),
        replay::Error::TooNew(_) => Error::io("read", name.as_ref())(io::Error::other(error)),
        error => Error::damaged(name, error),
    })?;
    run.advance(0)?;
    Ok(replay)
}

/// Reads until `buffer` is full or the input ends, because a decoder returns little at a time.
fn fill(input: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match input.read(&mut buffer[filled..]) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

/// Fails unless the replay's state is that of the mark.
pub(crate) fn compare(
    replay: &mut Replay,
    mark: &Mark,
    scratch: &Scratch,
    run: &mut Run<'_>,
) -> Result<(), Error> {
    let keys = replay.hash(&mut || run.pause()).map_err(|error| scratch.failed(error))?;
    let tx = replay.commit().map_err(|error| scratch.failed(error))?;
    let (ours, theirs) = (Digest::of(&tx, keys).map_err(|error| scratch.failed(error))?, mark.digest);
    run.advance(0)?;
    let parts = [
        ("revision", ours.revision != theirs.revision),
        ("compact revision", ours.compact_revision != theirs.compact_revision),
        ("keys", ours.keys != theirs.keys),
        ("leases", ours.leases != theirs.leases),
        ("users", ours.users != theirs.users),
        ("roles", ours.roles != theirs.roles),
    ];
    let parts: Vec<_> = parts.into_iter().filter_map(|(part, differs)| differs.then_some(part)).collect();
    if parts.is_empty() { Ok(()) } else { Err(Error::Mismatch { mark: mark.name, parts }) }
}
