//! Chooses the image that a recovery starts from, and brings it as far as the log allows.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use bolt::Reached;
use bytes::Bytes;
use disk::{Disk, OpenMode};
use mvcc::RevisionPair;
use raft::{Entry, Index, Term};
use storage::snapshot::{self, Checksum};
use storage::{Applied, Bucket, STORAGE_VERSION, Write};

use crate::accounts::{LastEnabled, is_or_will_be_on, shows_auth_off};
use crate::database::{Database, Root};
use crate::error::{Error, Result};
use crate::files;
use crate::image::{Image, OPEN_END, Slot};
use crate::log::Log;
use crate::losses::Losses;
use crate::plan::{Options, Progress};
use crate::report::{Report, count, show_keys};
use crate::reproduce::{CORRECTIONS_MAX, reproduce};
use crate::requests::{Operations, owned};
use crate::{members, patch, replay};

/// The most roots in free pages that are read. Each may take as long as the whole file.
const LOOSE_ROOTS_MAX: usize = 3;

/// The files that a recovery reads.
pub(crate) struct Sources<'a> {
    pub disk: &'a dyn Disk,
    pub options: &'a Options,
    pub log: &'a Log,
    pub database: Option<&'a Database>,
    /// The image of the newest commit.
    pub newest: Option<Image>,
    /// The pages of the newest commit.
    pub reached: Option<Reached>,
    /// The auth revision of the newest commit, if that has authentication on.
    pub enabled_revision: Option<u64>,
    /// The backup, if one was given and may be needed.
    pub backup: Option<&'a Path>,
    /// The archive's newest state.
    pub archived: Option<Image>,
    pub progress: &'a Progress<'a>,
}

struct Candidate {
    image: Image,
    /// The pages of the image, if it is an older state in the database file.
    reached: Option<Reached>,
    is_newest: bool,
}

impl Sources<'_> {
    /// Returns the best state that the sources give, and what it lacks. Adds findings and notes to `report`.
    pub fn best_state(&self, report: &mut Report) -> Result<(Image, Losses)> {
        let mut candidates = self.candidates(report)?;
        let rank = |image: &Image| {
            (self.log.reach(image.applied()), image.is_whole(), image.is_checked(), image.applied())
        };
        candidates.sort_by_cached_key(|candidate| Reverse(rank(&candidate.image)));
        let enabled = self.last_enabled(&candidates, report);
        let mut has_lost_auth = false;
        for candidate in &candidates {
            // A rejected candidate must leave nothing in the report.
            let mut trial = report.clone();
            let state = match candidate.image.is_whole() {
                true => self.continued(candidate, &mut trial)?,
                false => {
                    let state = self.patched(candidate, &candidates, &mut trial)?;
                    has_lost_auth |= state.is_none();
                    state
                }
            };
            let Some((image, losses)) = state else { continue };
            has_lost_auth |= enabled.rules_out(&image, self.log);
            // A log that breaks off early would pass for a state in which authentication was still off.
            if !has_lost_auth || image.tables.is_auth_enabled() {
                *report = Report { basis: candidate.image.name.clone(), ..trial };
                return Ok((image, losses));
            }
        }
        if has_lost_auth {
            return Err(Error::AuthLost);
        }
        let (image, losses) = self.without_database(report)?;
        if enabled.rules_out(&image, self.log) { Err(Error::AuthLost) } else { Ok((image, losses)) }
    }

    fn last_enabled(&self, candidates: &[Candidate], report: &Report) -> LastEnabled {
        let images = candidates.iter().map(|candidate| &candidate.image);
        let index = images.filter(|it| it.tables.is_auth_enabled()).map(|it| it.applied().index).max();
        // Without damage, no free page is newer than the newest commit.
        let loose = self.database.filter(|_| !report.findings.is_empty()).and_then(|database| {
            (self.progress)("looking for older commits", 0, 0);
            database.loose_enabled_revision(self.reached.as_ref())
        });
        LastEnabled { index, auth_revision: self.enabled_revision.max(loose) }
    }

    fn candidates(&self, report: &mut Report) -> Result<Vec<Candidate>> {
        let other = |image| Candidate { image, reached: None, is_newest: false };
        let mut candidates: Vec<Candidate> =
            self.newest.iter().map(|image| Candidate { is_newest: true, ..other(image.clone()) }).collect();
        let is_enough = |image: &Image| image.is_whole() && self.log.reach(image.applied()) >= self.log.end;
        let enough = self.newest.as_ref().filter(|image| is_enough(image));
        if enough.is_none_or(|image| !image.is_checked()) && self.log.reach(Applied::default()) > Index::ZERO
        {
            candidates.push(other(Image::empty("the log, from its first entry")));
        }
        let has_both_metas = self.database.is_some_and(|database| database.raw.commits().len() == 2);
        if let Some(database) = self.database.filter(|_| enough.is_none() || !has_both_metas) {
            candidates.extend(self.older_states(database));
        }
        if enough.is_none() {
            candidates.extend(self.received_snapshots()?.into_iter().map(other));
        }
        if let Some(path) = self.backup {
            let image = read_backup(self.disk, path, self.progress)?;
            let is_foreign =
                self.newest.as_ref().is_some_and(|newest| !patch::is_same_history(newest, &image));
            if is_foreign || !self.is_of_this_member(&image)? || !fits(&image, self.log) {
                let reason = "it comes from another cluster, or from before a restore".to_owned();
                return Err(Error::Backup { path: path.to_owned(), reason });
            }
            report.notes.push(format!("the backup is at revision {}", count(image.revision().get())));
            candidates.push(other(image));
        }
        candidates.extend(self.archived.clone().map(other));
        Ok(candidates)
    }

    /// Reads the previous commit and, if the meta pages lead to no intact root, the roots in free pages.
    fn older_states(&self, database: &Database) -> Vec<Candidate> {
        let read = |root, name: String| {
            let total = database.raw.size_bytes();
            let tree =
                database.read(root, name, &|done| (self.progress)("reading an older commit", done, total));
            let image = tree
                .image
                .filter(|image| !image.is_blank() && (image.is_checked() || fits(image, self.log)))?;
            Some(Candidate { image, reached: Some(tree.reached), is_newest: false })
        };
        let name = "the previous commit of the database file";
        let previous = database.raw.commits().get(1).and_then(|it| read(Root::Commit(*it), name.to_owned()));
        if previous.is_some() || (self.newest.is_some() && database.raw.commits().len() == 2) {
            return previous.into_iter().collect();
        }
        let known = self.newest.as_ref().map_or(Index::ZERO, |image| image.applied().index);
        let roots =
            database.loose_roots(self.reached.as_ref()).into_iter().filter(|(index, _)| *index > known);
        let name = |page| format!("the commit whose root is page {page} of the database file");
        roots.take(LOOSE_ROOTS_MAX).filter_map(|(_, page)| read(Root::Loose(page), name(page))).collect()
    }

    fn received_snapshots(&self) -> Result<Vec<Image>> {
        let (paths, mut images) = (&self.options.paths, Vec::new());
        for record in &self.log.snapshots {
            let path = storage::received_snapshot(&paths.snap_dir(), record.index);
            if files::exists(self.disk, &path)? {
                let name = format!("the received snapshot {}", paths.short(&path));
                images.extend(read_whole(self.disk, &path, name, self.progress)?);
            }
        }
        Ok(images)
    }

    /// Returns `false` if the image's cluster does not know this member, although that cluster had it at the time.
    fn is_of_this_member(&self, image: &Image) -> Result<bool> {
        let cluster = members::cluster_of(&image.tables)?;
        let Some(newest) = self.newest.as_ref().filter(|newest| !newest.broken.contains(&Bucket::Members))
        else {
            let lists = |id| cluster.members().any(|member| member.id.0 == id);
            return Ok(self.log.ids.is_none_or(|ids| lists(ids.node_id)));
        };
        let now = members::cluster_of(&newest.tables)?;
        Ok(cluster.members().any(|member| now.member(member.id).is_some() || now.is_removed(member.id)))
    }

    /// Applies the log to a whole image. Returns `None` if the result contradicts what is left of the newest commit.
    fn continued(&self, candidate: &Candidate, report: &mut Report) -> Result<Option<(Image, Losses)>> {
        let mut image = candidate.image.clone();
        if !image.is_checked() {
            (self.progress)("comparing the database file with the log", 0, 0);
            note_corrections(&reproduce(&mut image, self.log)?.corrected, report);
        }
        (self.progress)("applying the log", 0, 0);
        let entries = self.log.continuation(image.applied());
        replay::continue_whole(&mut image, entries)?;
        if let Some(newest) = self.newest.as_ref().filter(|_| !candidate.is_newest) {
            let is_stuck = image.applied().index < self.log.reach(candidate.image.applied());
            let Some(keys) = differences(&image, newest).filter(|_| !is_stuck) else { return Ok(None) };
            note_corrections(&keys, report);
            let restored = newest
                .gaps
                .iter()
                .map(|gap| image.within(gap).len() - newest.within(gap).len().min(image.within(gap).len()));
            report.restored_by_replay = restored.sum::<usize>() as u64;
            // No entry sets the storage version.
            if let Some(version) = newest.tables.get(Bucket::Meta, STORAGE_VERSION) {
                image.tables.apply(Write::meta(STORAGE_VERSION, version.clone()));
            }
        }
        Ok(Some((image, Losses::default())))
    }

    /// Fills the gaps of an image, and applies the log to it. Returns `None` if authentication cannot be kept.
    fn patched(
        &self,
        candidate: &Candidate,
        all: &[Candidate],
        report: &mut Report,
    ) -> Result<Option<(Image, Losses)>> {
        let mut image = candidate.image.clone();
        let applied = image.applied();
        let older = || all.iter().map(|other| &other.image).filter(|other| other.applied() <= applied);
        older().for_each(|other| patch::auth_from(&mut image, other));
        let has_lost_accounts =
            [Bucket::AuthUsers, Bucket::AuthRoles].iter().any(|it| image.broken.contains(it));
        let entries = self.log.continuation(applied);
        if image.broken.contains(&Bucket::Auth) || (has_lost_accounts && is_or_will_be_on(&image, entries)) {
            return Ok(None);
        }
        if has_lost_accounts {
            report.notes.push("some users or roles are lost; authentication was off".to_owned());
        }
        (self.progress)("looking for copies of lost records", 0, 0);
        for other in older().filter(|other| !Arc::ptr_eq(&other.records, &candidate.image.records)) {
            report.restored_from_copies += patch::from_image(&mut image, other);
        }
        if let Some(database) = self.database.filter(|_| !image.gaps.is_empty()) {
            let reached = candidate.reached.as_ref().or(self.reached.as_ref());
            report.restored_from_copies += patch::from_loose_pages(&mut image, database, reached);
        }
        if image.broken.contains(&Bucket::Lease) {
            report.notes.push(format!(
                "some leases are lost; the {} that have keys are granted anew, for {} seconds unless the log has the TTL",
                patch::leases(&mut image, self.log),
                patch::LOST_LEASE_TTL_SECS
            ));
        }
        if image.broken.contains(&Bucket::Members) {
            members::restore_list(self.disk, self.options, self.log, &mut image);
        }
        (self.progress)("applying the log", 0, 0);
        let reproduced = reproduce(&mut image, self.log)?;
        report.restored_by_replay = reproduced.restored;
        note_corrections(&reproduced.corrected, report);
        if image.gaps.is_empty() && !image.broken.contains(&Bucket::Lease) {
            replay::continue_whole(&mut image, entries)?;
            return Ok(Some((image, Losses::default())));
        }
        let mut losses = Losses::of_gaps(&mut image, self.log);
        losses.continue_with_gaps(&mut image, entries)?;
        Ok(Some((image, losses)))
    }

    /// Applies the last entries of the log to an empty store, as all that came before them is lost.
    fn without_database(&self, report: &mut Report) -> Result<(Image, Losses)> {
        let last = self.log.entries.last().map_or(Index::ZERO, |entry| entry.index);
        let entries = self.log.run_to(last);
        let Some(first) = entries.first() else {
            let paths = &self.options.paths;
            return Err(match self.database {
                Some(_) => Error::NoState(paths.database()),
                None => Error::NoData { data_dir: paths.data_dir.clone() },
            });
        };
        if !shows_auth_off(entries) {
            return Err(Error::AuthLost);
        }
        let mut image = Image::empty("");
        image.tables.set_applied(Applied { index: first.index.prev(), term: Term::ZERO });
        image.gaps.push(RevisionPair::default()..OPEN_END);
        image.broken.extend([Bucket::Lease, Bucket::Members]);
        members::restore_list(self.disk, self.options, self.log, &mut image);
        if let Some(database) = self.database {
            patch::from_loose_pages(&mut image, database, None);
        }
        report.basis = format!("an empty store and the log's entries from {} on", count(first.index.0));
        report.notes.push(
            "no state of the database file is left, so most keys, and all users and roles, are lost without a trace: a backup is the better way"
                .to_owned(),
        );
        let mut losses = Losses::of_gaps(&mut image, self.log);
        losses.continue_with_gaps(&mut image, entries)?;
        Ok((image, losses))
    }
}

fn note_corrections(keys: &[Bytes], report: &mut Report) {
    if !keys.is_empty() {
        report.findings.push(format!(
            "the database file differs from the log, which is right, in records of {}",
            show_keys(keys.iter().collect::<BTreeSet<_>>().into_iter())
        ));
    }
}

/// Returns the keys in which the surviving records of `newest` differ from `image`, or `None` if the differences cannot
/// be damage.
fn differences(image: &Image, newest: &Image) -> Option<Vec<Bytes>> {
    let (compacted, is_as_far) = (image.fully_compacted(), image.applied() >= newest.applied());
    let (mut keys, mut compared) = (Vec::new(), 0);
    for slot in newest.records.iter().filter(|slot| is_as_far || slot.main() <= image.revision()) {
        match image.find(slot.at.revision) {
            None if slot.main() <= compacted => continue,
            Some(found) if (found.at, found.crc) == (slot.at, slot.crc) => {}
            Some(found) if slot.is_checked && !found.is_checked => return None,
            _ if slot.is_checked => return None,
            found => keys.push(owned(found.unwrap_or(slot).record().key)),
        }
        compared += 1;
    }
    // An older page in the place of the last one loses records without leaving a gap.
    if is_as_far && newest.gaps.is_empty() && image.applied() == newest.applied() {
        let lost = image.records.iter().filter(|slot| slot.main() > newest.revision());
        keys.extend(lost.take(1).map(|slot| owned(slot.record().key)));
    }
    (keys.len() <= CORRECTIONS_MAX && keys.len() * 2 <= compared.max(2)).then_some(keys)
}

/// Returns whether the log agrees with the last put of an image, as far as the log can tell. A tree without checksums
/// may have pages of later commits, and a backup may come from another history.
fn fits(image: &Image, log: &Log) -> bool {
    let applied = image.applied();
    if applied.term > Term::ZERO && log.term_at(applied.index).is_some_and(|term| term != applied.term) {
        return false;
    }
    let is_put = |slot: &&Slot| !slot.at.tombstone && !slot.value.is_empty();
    let Some(last) = image.records.iter().rfind(is_put) else { return true };
    let wrote = |entry: &Entry| Operations::of(entry).has_put_of(&last.record());
    let surely_put = |entry: &Entry| {
        let operations = Operations::of(entry);
        !operations.is_conditional() && operations.puts.iter().any(|put| put.lease == 0)
    };
    let earlier = log.run_to(applied.index);
    // Above the compact revision, the last put of the log is the last one of the image.
    let is_last_put =
        last.main() > image.compacted() && image.gaps.last().is_none_or(|gap| gap.end <= last.at.revision);
    earlier.iter().rev().any(wrote)
        || !(log.after(applied.index).iter().any(wrote) || (is_last_put && earlier.iter().any(surely_put)))
}

/// Reads the newest commit of a file. Returns `None` unless it is whole.
pub(crate) fn read_whole(
    disk: &dyn Disk,
    path: &Path,
    name: String,
    progress: &Progress<'_>,
) -> Result<Option<Image>> {
    let database = Database::open(disk, path, OpenMode::ReadOnly)?;
    let Some(commit) = database.raw.commits().first() else { return Ok(None) };
    let total = database.raw.size_bytes();
    let tree =
        database.read(Root::Commit(*commit), name, &|done| progress("reading a snapshot", done, total));
    Ok(tree.image.filter(Image::is_whole))
}

fn read_backup(disk: &dyn Disk, path: &Path, progress: &Progress<'_>) -> Result<Image> {
    let refusal = |reason: &str| Error::Backup { path: path.to_owned(), reason: reason.to_owned() };
    let file = disk.open(path, OpenMode::ReadOnly).map_err(Error::io("open", path))?;
    let total = file.len().map_err(Error::io("stat", path))?;
    let checksum = snapshot::read_database(
        |buffer, at| file.read_at(buffer, at).map_err(Error::io("read", path)),
        |_, at| {
            progress("checking the backup", at, total);
            Ok(())
        },
    )?;
    if matches!(checksum, Checksum::Differs { .. }) {
        return Err(refusal("it does not match its checksum"));
    }
    let image = read_whole(disk, path, format!("the backup {}", path.display()), progress)?;
    image.ok_or_else(|| refusal("it is damaged, or is no snapshot"))
}
