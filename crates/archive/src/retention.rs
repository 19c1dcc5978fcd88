//! Deletes the files of a timeline that are no longer needed.
//!
//! Bases go first, because a base is what makes moments visible. So an interrupted run leaves only files that nothing
//! refers to, and the next run deletes them. Two members may run at once: each keeps what the other relies on.

use std::time::Duration;

use jiff::Timestamp;

use crate::catalog::{Archive, Catalog, Stored};
use crate::changes::TableName;
use crate::coverage::pause;
use crate::error::Error;
use crate::names::{BaseName, Timeline};
use crate::proof::{self, ProofName, Verdict};

/// Deletes what no moment of the last `retention` needs. Always keeps the newest base, and the newest verified base
/// with all that follows it. Returns the number of deleted files.
pub fn apply(
    archive: &Archive,
    timeline: Timeline,
    now: Timestamp,
    retention: Duration,
) -> Result<usize, Error> {
    let files = Files::list(archive, timeline)?;
    let Some(oldest) = files.oldest_base_to_keep(now, retention) else { return Ok(0) };
    let Files { catalog, proofs, tables } = &files;
    let is_before = |time, index| time < oldest.time && index <= oldest.index;
    // Writers continue from the last piece, and members report the last proof.
    let (pieces, proofs) = (all_but_last(&catalog.pieces), all_but_last(proofs));
    let rest = [
        names(pieces, |piece| is_before(piece.time, piece.last.index)),
        names(&catalog.marks, |mark| is_before(mark.time, mark.index)),
        names(tables, |table| table.last <= oldest.index),
        names(proofs, |proof| proof.base < oldest.index || is_before(proof.time, proof.base)),
    ];
    delete(archive, &names(&catalog.bases, |base| is_before(base.time, base.index)), &rest.concat())
}

/// The files of a timeline, without those whose names are not ours.
pub struct Files {
    pub catalog: Catalog,
    pub proofs: Vec<Stored<ProofName>>,
    tables: Vec<Stored<TableName>>,
}

impl Files {
    pub fn list(archive: &Archive, timeline: Timeline) -> Result<Files, Error> {
        let (proofs, tables) = (archive.list(timeline, None)?, archive.list(timeline, None)?);
        Ok(Files { catalog: archive.catalog(timeline)?, proofs, tables })
    }

    /// Returns the number of files, and their size.
    pub fn count_and_size_bytes(&self) -> (usize, u64) {
        let blobs: Vec<_> =
            self.catalog.bases.iter().map(|it| &it.blob).chain(self.all_but_bases()).collect();
        (blobs.len(), blobs.iter().map(|blob| blob.size_bytes).sum())
    }

    /// Deletes the whole timeline. Returns the number of deleted files.
    pub fn delete_all(&self, archive: &Archive) -> Result<usize, Error> {
        let rest: Vec<_> = self.all_but_bases().map(|blob| blob.name.clone()).collect();
        delete(archive, &names(&self.catalog.bases, |_| true), &rest)
    }

    fn all_but_bases(&self) -> impl Iterator<Item = &blobs::Blob> {
        let (pieces, marks) = (self.catalog.pieces.iter(), self.catalog.marks.iter());
        let (tables, proofs) = (self.tables.iter().map(|it| &it.blob), self.proofs.iter().map(|it| &it.blob));
        pieces.map(|it| &it.blob).chain(marks.map(|it| &it.blob)).chain(tables).chain(proofs)
    }

    /// Returns `None` if the timeline has no base that is old enough to replace the ones before it.
    fn oldest_base_to_keep(&self, now: Timestamp, retention: Duration) -> Option<BaseName> {
        let bases = &self.catalog.bases;
        let verdict = |base: &BaseName| proof::last_of(base, bases, &self.proofs).map(|it| it.name.verdict);
        let horizon = horizon(&self.catalog, retention)?.min(now.checked_sub(retention).ok()?);
        let old: Vec<BaseName> = bases.iter().map(|it| it.name).filter(|base| base.time <= horizon).collect();
        // An older base can take the place of one that has failed its proof.
        let usable = old.iter().rfind(|base| verdict(base).is_none_or(|it| it == Verdict::Verified));
        let verified = bases.iter().map(|it| &it.name).rfind(|base| verdict(base) == Some(Verdict::Verified));
        let needed = usable.or(old.last())?;
        Some(*verified.map_or(needed, |verified| verified.min(needed)))
    }
}

/// Returns the time after which the timeline was written for `retention`, or `None` if it is younger.
///
/// A clock that jumps ahead would make the whole archive look old. So the age is the sum of the times between pieces,
/// of which each counts only up to an ordinary pause.
fn horizon(catalog: &Catalog, retention: Duration) -> Option<Timestamp> {
    let (longest, mut age) = (catalog.longest_pause(), Duration::ZERO);
    catalog.pieces.windows(2).rev().find_map(|pair| {
        age += pause(&pair[0], &pair[1]).min(longest);
        (age >= retention).then_some(pair[0].name.time)
    })
}

fn all_but_last<T>(files: &[T]) -> &[T] {
    &files[..files.len().saturating_sub(1)]
}

fn names<N>(files: &[Stored<N>], is_obsolete: impl Fn(&N) -> bool) -> Vec<String> {
    files.iter().filter(|file| is_obsolete(&file.name)).map(|file| file.blob.name.clone()).collect()
}

fn delete(archive: &Archive, bases: &[String], rest: &[String]) -> Result<usize, Error> {
    for names in [bases, rest].into_iter().filter(|names| !names.is_empty()) {
        archive.blobs.delete(names)?;
    }
    Ok(bases.len() + rest.len())
}
