//! Finds the changes and values of a few keys in a timeline, and downloads as little as it can.
//!
//! The log from one base to the next is an [`Era`]. Its rows come from tables if they cover it, and otherwise from a
//! replay. A value comes from the one piece that holds its entry, or from the era's base if the key has not changed since.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use mvcc::{Change, Revision};
use raft::Index;

use super::{Action, Row, Selector, TableName, Version, Versions, value_at};
use crate::catalog::{Archive, Catalog, Stored};
use crate::choice::Moment;
use crate::entries::TimedEntry;
use crate::error::Error;
use crate::names::{BaseName, PieceName};
use crate::restore::Stretch;
use crate::run::{Run, Scratch};

/// Requests that run at once. Each may hold a decoded piece in memory.
const PARALLEL_READS: usize = 8;

type Rows = BTreeMap<Bytes, Vec<Row>>;

pub struct Lookup<'a, 'r> {
    archive: &'a Archive,
    catalog: &'a Catalog,
    selectors: Vec<Selector>,
    /// In the order of their first entries.
    tables: Vec<Stored<TableName>>,
    /// Oldest first.
    eras: Vec<Era<'a>>,
    scratch_path: PathBuf,
    run: &'a mut Run<'r>,
    /// What the user should know about the results, in sentences.
    pub notes: Vec<String>,
}

/// A base, and the entries after it up to the next base or to a gap.
struct Era<'a> {
    base: &'a Stored<BaseName>,
    last: Index,
    /// The selected keys in the base, once it has been downloaded.
    versions: Option<Versions>,
    /// The rows of the selected keys, up to the entry `rows_last`.
    rows: Rows,
    rows_last: Index,
}

/// The changes of one key between a base and the next.
pub struct EraRows {
    pub base: BaseName,
    /// Oldest first.
    pub rows: Vec<Row>,
    /// Whether changes between these and the next base are unknown.
    pub ends_in_gap: bool,
}

/// The put that gave a key its value.
struct Put {
    key: Bytes,
    index: Index,
    position: u32,
}

impl<'a, 'r> Lookup<'a, 'r> {
    /// Lists the tables. A base is downloaded to `scratch_path` when one is needed.
    pub fn new(
        archive: &'a Archive,
        catalog: &'a Catalog,
        selectors: Vec<Selector>,
        scratch_path: PathBuf,
        run: &'a mut Run<'r>,
    ) -> Result<Lookup<'a, 'r>, Error> {
        let mut tables = archive.list::<TableName>(catalog.timeline, None)?;
        tables.sort_by_key(|table| table.name.first);
        let mut eras = Vec::new();
        for span in catalog.spans().iter().rev() {
            let mut last = span.last_index;
            for base in catalog.bases_in(span) {
                eras.push(Era { base, last, versions: None, rows: Rows::new(), rows_last: base.name.index });
                last = base.name.index;
            }
        }
        eras.reverse();
        // A base that was uploaded ahead of the log is no gap: the pieces up to it are about to follow.
        let log_end = catalog.pieces.iter().map(|piece| piece.name.time).max();
        if eras.len() > 1 && eras.last().is_some_and(|era| Some(era.base.name.time) > log_end) {
            eras.pop_if(|era| catalog.pieces.iter().all(|piece| piece.name.last.index < era.base.name.index));
        }
        Ok(Lookup { archive, catalog, selectors, tables, eras, scratch_path, run, notes: Vec::new() })
    }

    /// Returns the changes of a selected key in the newest era if `age` is 0, in the one before if it is 1, and so on.
    pub fn rows(&mut self, key: &[u8], age: usize) -> Result<Option<EraRows>, Error> {
        let Some(era) = self.eras.len().checked_sub(age + 1) else { return Ok(None) };
        self.load_rows(era, self.eras[era].last, None)?;
        let Era { base, last, rows, .. } = &self.eras[era];
        let ends_in_gap = self.eras.get(era + 1).is_some_and(|next| next.base.name.index > *last);
        Ok(Some(EraRows { base: base.name, rows: rows.get(key).cloned().unwrap_or_default(), ends_in_gap }))
    }

    /// Returns the selected keys at `moment`, and a revision at which they were so.
    pub fn state(&mut self, moment: Moment) -> Result<(Revision, Versions), Error> {
        let (era, revision) = self.resolve(moment)?;
        let mut keys = Vec::new();
        for selector in self.selectors.clone() {
            match selector {
                Selector::Key(key) => keys.push(key),
                Selector::Parent(_) => {
                    keys.extend(self.base_versions(era)?.keys().cloned());
                    keys.extend(self.eras[era].rows.keys().cloned());
                }
            }
        }
        keys.sort();
        keys.dedup();
        let versions = self.fetch(keys.iter().map(|key| (key, era, revision)))?;
        Ok((revision, keys.into_iter().zip(versions).filter_map(|(key, it)| Some((key, it?))).collect()))
    }

    /// Returns a selected key at each of the revisions, or `None` where it did not exist.
    pub fn versions(&mut self, key: &Bytes, revisions: &[Revision]) -> Result<Vec<Option<Version>>, Error> {
        let mut wanted = Vec::new();
        for revision in revisions {
            let (era, revision) = self.load_revision(*revision)?;
            wanted.push((key, era, revision));
        }
        self.fetch(wanted)
    }

    /// Loads the rows up to `moment`. Returns its era, and a revision at which the selected keys were as at that moment.
    fn resolve(&mut self, moment: Moment) -> Result<(usize, Revision), Error> {
        let index = match moment {
            Moment::Revision(revision) => return self.load_revision(revision),
            Moment::Newest => self.catalog.span_of(moment)?.last_index,
            Moment::Time(time) => {
                let point = self.archive.index_at(self.catalog, time)?;
                self.notes.extend(point.unknown.map(|(from, to)| {
                    let [from, to] = [from, to].map(crate::time::show);
                    format!("The writes between {from} and {to} have no exact time, and are left out")
                }));
                point.index
            }
        };
        let era = self.eras.partition_point(|era| era.base.name.index <= index).saturating_sub(1);
        self.load_rows(era, index.min(self.eras[era].last), None)?;
        let rows = self.eras[era].rows.values().flatten().filter(|row| row.index <= index);
        Ok((era, rows.map(|row| row.revision).max().unwrap_or(self.eras[era].base.name.revision)))
    }

    fn load_revision(&mut self, revision: Revision) -> Result<(usize, Revision), Error> {
        let era = self.eras.iter().rposition(|era| era.base.name.revision <= revision);
        // The names of pieces may lag behind the rows that were read from them.
        let is_known = |era: &usize| {
            self.eras[*era].rows.values().filter_map(|rows| rows.last()).any(|row| row.revision >= revision)
        };
        if let Some(era) = era.filter(is_known) {
            return Ok((era, revision));
        }
        self.catalog.span_of(Moment::Revision(revision))?;
        let era = era.expect("a span begins with a base");
        let Era { base, last, .. } = self.eras[era];
        if revision > base.name.revision {
            let table = self.tables.iter().find(|table| table.name.revision >= revision);
            self.load_rows(era, table.map_or(last, |table| table.name.last.min(last)), Some(revision))?;
        }
        Ok((era, revision))
    }

    /// Loads an era's rows up to the entry `last`. A replay ends earlier if it reaches `revision`.
    fn load_rows(&mut self, era: usize, last: Index, revision: Option<Revision>) -> Result<(), Error> {
        let first = self.eras[era].rows_last.next();
        if first > last {
            return Ok(());
        }
        let Some(tables) = cover(&self.tables, first, last) else { return self.replay(era, last, revision) };
        self.run.begin("reading the tables of changes", 0)?;
        let (archive, selectors) = (self.archive, &self.selectors);
        match in_parallel(&tables, |table| archive.read_rows(table, selectors)) {
            Ok(found) => {
                let Era { rows, rows_last, .. } = &mut self.eras[era];
                for (table, table_rows) in tables.iter().zip(found) {
                    let new = rows_last.next()..=table.name.last.min(last);
                    for (key, key_rows) in table_rows {
                        rows.entry(key)
                            .or_default()
                            .extend(key_rows.iter().filter(|row| new.contains(&row.index)));
                    }
                    *rows_last = *new.end();
                }
                Ok(())
            }
            Err(error) if error.is_damage() => {
                self.notes.push(format!("{error}. The log was replayed instead"));
                self.replay(era, last, revision)
            }
            Err(error) => Err(error),
        }
    }

    /// Downloads an era's base, takes the selected keys from it, and replays the log up to `last` or `revision`.
    fn replay(&mut self, era: usize, last: Index, revision: Option<Revision>) -> Result<(), Error> {
        let era = &mut self.eras[era];
        let scratch = Scratch::create_unnamed(&self.scratch_path)?;
        let mut replay = self.archive.open_base(era.base, &scratch, self.run)?;
        let versions = super::select(&replay.view(), &self.selectors, era.base.name.revision);
        era.versions = Some(versions.map_err(|error| Error::damaged(&era.base.blob.name, error))?);

        let mut rows = Rows::new();
        let mut collect = |timed: &TimedEntry, changes: &[Change]| {
            let selected =
                changes.iter().filter(|change| self.selectors.iter().any(|it| it.contains(&change.key)));
            for (key, row) in Row::all_of(&timed.entry, timed.time, selected) {
                rows.entry(Bytes::copy_from_slice(key)).or_default().push(row);
            }
            Ok(())
        };
        let stretch = Stretch { catalog: self.catalog, last, revision, mark: None };
        self.archive.replay(&stretch, &mut replay, &scratch, self.run, &mut collect)?;
        if replay.applied().index > era.rows_last {
            (era.rows, era.rows_last) = (rows, replay.applied().index);
        }
        Ok(())
    }

    fn base_versions(&mut self, era: usize) -> Result<&Versions, Error> {
        if self.eras[era].versions.is_none() {
            self.replay(era, self.eras[era].base.name.index, None)?;
        }
        Ok(self.eras[era].versions.get_or_insert_default())
    }

    /// Returns each key as it was at a revision, up to which the rows of its era are loaded.
    fn fetch<'k>(
        &mut self,
        wanted: impl IntoIterator<Item = (&'k Bytes, usize, Revision)>,
    ) -> Result<Vec<Option<Version>>, Error> {
        let (mut versions, mut puts) = (Vec::new(), Vec::new());
        for (key, era, revision) in wanted {
            let rows = self.eras[era].rows.get(key).map_or(&[][..], Vec::as_slice);
            let rows = &rows[..rows.partition_point(|row| row.revision <= revision)];
            let mod_revision = rows.last().map(|row| row.revision);
            let version = match rows.iter().rfind(|row| row.action != Action::Keep).copied() {
                Some(Row { index, revision, action: Action::Put { position, .. }, .. }) => {
                    puts.push((versions.len(), Put { key: key.clone(), index, position }));
                    Some(Version { value: Bytes::new(), mod_revision: revision })
                }
                Some(_deletion) => None,
                None => self.base_versions(era)?.get(key).cloned(),
            };
            versions.push(
                version.map(|it| Version { mod_revision: mod_revision.unwrap_or(it.mod_revision), ..it }),
            );
        }
        puts.sort_by_key(|(_, put)| put.index);
        let (places, puts): (Vec<_>, Vec<_>) = puts.into_iter().unzip();
        for (at, value) in places.into_iter().zip(self.read_values(&puts)?) {
            versions[at].as_mut().expect("a put makes a version").value = value;
        }
        Ok(versions)
    }

    /// Returns the values of puts, which are in the order of their entries. Reads each piece once.
    fn read_values(&mut self, mut puts: &[Put]) -> Result<Vec<Bytes>, Error> {
        let (archive, catalog) = (self.archive, self.catalog);
        let holds = |piece: &Stored<PieceName>, put: &Put| {
            (piece.name.first..=piece.name.last.index).contains(&put.index)
        };
        let mut batches = Vec::new();
        while let [first, ..] = puts {
            let pieces: Vec<_> = catalog.pieces.iter().filter(|piece| holds(piece, first)).collect();
            let is_in_all = |put: &&Put| pieces.iter().all(|piece| holds(piece, put));
            let batch;
            (batch, puts) = puts.split_at(puts.iter().take_while(is_in_all).count());
            batches.push((pieces, batch));
        }
        self.run.begin("reading the values", 0)?;
        let values = in_parallel(&batches, |(pieces, batch)| {
            let mut result = Err(Error::MissingEntry(batch[0].index));
            for piece in pieces {
                if result.as_ref().is_err_and(Error::is_damage) {
                    result = values_in(archive, piece, batch);
                }
            }
            result
        })?;
        Ok(values.concat())
    }
}

impl Scratch {
    /// Creates the file and removes its name at once, so that not even a kill leaves its Secrets behind.
    pub fn create_unnamed(path: &Path) -> Result<Scratch, Error> {
        let scratch = Scratch::create(path)?;
        std::fs::remove_file(path).map_err(Error::io("remove", path))?;
        Ok(scratch)
    }
}

fn values_in(archive: &Archive, piece: &Stored<PieceName>, puts: &[Put]) -> Result<Vec<Bytes>, Error> {
    let entries = archive.read_piece(piece)?.entries;
    let value = |put: &Put| {
        let entry = &entries[(put.index.0 - piece.name.first.0) as usize];
        let reason = || format!("entry {} lacks the put that the table of changes names", put.index);
        value_at(entry, put.position, &put.key).ok_or_else(|| Error::damaged(&piece.blob.name, reason()))
    };
    puts.iter().map(value).collect()
}

/// Returns tables that hold the entries `next..=last`, each reaching further than the one before.
fn cover(tables: &[Stored<TableName>], mut next: Index, last: Index) -> Option<Vec<&Stored<TableName>>> {
    let mut chosen = Vec::new();
    for table in tables {
        if next <= last && (table.name.first..=table.name.last).contains(&next) {
            next = table.name.last.next();
            chosen.push(table);
        }
    }
    (next > last).then_some(chosen)
}

/// Returns the result for each item, in order. No further item is begun after an error.
fn in_parallel<T: Sync, R: Send>(
    items: &[T],
    read: impl Fn(&T) -> Result<R, Error> + Sync,
) -> Result<Vec<R>, Error> {
    let next = AtomicUsize::new(0);
    let work = || {
        let taken = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let results = taken.map_while(|at| Some(read(items.get(at)?).map(|result| (at, result))));
        results.collect::<Result<Vec<_>, _>>().inspect_err(|_| next.store(items.len(), Ordering::Relaxed))
    };
    std::thread::scope(|scope| {
        let spawn = |_| std::thread::Builder::new().name("fetch".to_owned()).spawn_scoped(scope, work).ok();
        let threads: Vec<_> = (1..PARALLEL_READS.min(items.len())).filter_map(spawn).collect();
        let mut results = work()?;
        for thread in threads {
            results.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        results.sort_by_key(|(at, _)| *at);
        Ok(results.into_iter().map(|(_, result)| result).collect())
    })
}
