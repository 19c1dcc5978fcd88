//! Examines a data directory, and plans its recovery.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use apply::Command;
use bolt::{Db, Layout};
use disk::{Disk, File, LockKind, OpenMode};
use membership::Version;
use mvcc::Revision;
use raft::{Index, Term};
use storage::Bucket;

use crate::archived::{self, Archive};
use crate::choice::Sources;
use crate::database::{Database, Root, STORAGE_VERSION_MAX, Tree, storage_version};
use crate::error::{Error, Result};
use crate::files::{self, Paths};
use crate::image::{Image, Live, Slot, revisions_of};
use crate::log::Log;
use crate::losses::Losses;
use crate::members::Identity;
use crate::report::{Report, count, show_revisions};
use crate::requests::{command, owned};
use crate::{accounts, export, install, result};

/// How far the revision and the log index are raised. A disk that ignores syncs may have lost later writes without a
/// trace, and clients must never see one of their revisions again.
const BUMP: u64 = 1_000_000_000;

/// Receives the name of the running task, the bytes done, and the total, which is 0 if unknown.
pub type Progress<'a> = dyn Fn(&'static str, u64, u64) + 'a;

#[derive(Clone, Debug)]
pub struct Options {
    pub paths: Paths,
    /// A snapshot of the same cluster.
    pub backup: Option<PathBuf>,
    pub others: Others,
    /// The member's name, which is needed only if the log is lost.
    pub name: Option<String>,
}

/// What happens to the other members of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Others {
    /// The recovery fails if there is another voter. Learners stay.
    Refuse,
    Remove,
}

/// A recovery that has not changed any file yet. It holds the locks that keep a member from starting.
pub struct Plan {
    pub report: Report,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) paths: Paths,
    pub(crate) image: Image,
    pub(crate) live: Live,
    pub(crate) losses: Losses,
    pub(crate) identity: Identity,
    /// The index at which the new log begins.
    pub(crate) index: Index,
    /// A term above all that the member has seen.
    pub(crate) term: Term,
    _locks: Vec<Arc<dyn File>>,
}

pub enum Diagnosis {
    /// Nothing is damaged, and no member is to be removed. The report describes the data.
    Intact(Box<Report>),
    Damaged(Box<Plan>),
}

/// Reads all files of a stopped member.
pub fn plan(disk: &Arc<dyn Disk>, options: &Options, progress: &Progress<'_>) -> Result<Diagnosis> {
    plan_with(disk, options, None, progress)
}

/// Works like [`plan`], and takes what the files have lost from `archive`.
pub fn plan_with(
    disk: &Arc<dyn Disk>,
    options: &Options,
    archive: Option<&dyn Archive>,
    progress: &Progress<'_>,
) -> Result<Diagnosis> {
    let paths = &options.paths;
    let mut locks = lock_log(&**disk, paths)?;
    let database = match files::exists(&**disk, &paths.database())? {
        true => Some(Database::open(&**disk, &paths.database(), OpenMode::ReadOnly)?),
        false => None,
    };
    if let Some(database) = &database {
        database.file.try_lock(LockKind::Exclusive).map_err(Error::io("lock", &paths.database()))?;
        locks.push(database.file.clone());
    }
    progress("reading the log", 0, 0);
    let log = Log::read(&**disk, &paths.wal_dir)?;
    let mut report = Report::default();
    let tree = read_newest(database.as_ref(), paths, &mut report, progress)?;
    let enabled_revision = tree.as_ref().and_then(|tree| tree.enabled_revision);
    let (newest, reached) = tree.map_or((None, None), |tree| (tree.image, Some(tree.reached)));
    examine_log(&**disk, paths, &log, newest.as_ref(), &mut report)?;
    examine_marks(&**disk, paths, &mut report)?;

    let seal = database.as_ref().and_then(|database| database.raw.commits().first()?.seal());
    let applied = newest.as_ref().map(Image::applied).unwrap_or_default();
    let end = log.end.max(applied.index).max(Index(seal.map_or(0, |seal| seal.position.applied_index)));
    let known_revision = newest.as_ref().map_or(0, |image| image.revision().get());
    let known_revision = known_revision.max(seal.map_or(0, |seal| seal.position.revision));
    let may_need_backup = !report.findings.is_empty() || options.others == Others::Remove;
    let backup = options.backup.as_deref().filter(|_| may_need_backup);
    if options.backup.is_some() && !may_need_backup {
        report.notes.push(explain_unused_backup(&**disk, paths)?);
    }
    let sources = Sources {
        disk: &**disk,
        options,
        log: &log,
        database: database.as_ref(),
        newest,
        reached,
        enabled_revision,
        backup,
        archived: None,
        progress,
    };
    let archive = archive.filter(|_| may_need_backup);
    let (mut image, mut losses) = archived::best_state(sources, archive, end, &mut report)?;
    if let Some(database) = database.as_ref().filter(|_| report.findings.is_empty()) {
        progress("checking the database file", 0, 0);
        report.findings.extend(structural_fault(database, paths));
    }
    let live = image.live();
    losses.add_unapplied(&image, &live, &log);
    describe(&image, &live, &losses, &log, end, &mut report);
    if report.findings.is_empty() && options.others == Others::Refuse {
        return Ok(Diagnosis::Intact(Box::new(report)));
    }
    accounts::note_lost_changes(&image, &log, &mut report);
    let identity = Identity::settle(options, &log, &mut image, &mut report.notes)?;
    report.new_revision = raised_revision(&image, &log, known_revision, end)?;
    report.kept_in = install::vacant_name(&**disk, paths)?;
    let index = end.max(image.applied().index).plus(BUMP);
    let term = log.term.max(applied.term).max(image.applied().term).next().next();
    let (disk, paths) = (disk.clone(), paths.clone());
    let plan = Plan { report, disk, paths, image, live, losses, identity, index, term, _locks: locks };
    Ok(Diagnosis::Damaged(Box::new(plan)))
}

impl Plan {
    /// Fails if the new files would not fit beside the old ones.
    pub fn check_room(&self) -> Result<()> {
        let (disk, paths) = (&*self.disk, &self.paths);
        let mut needed_bytes = result::size_bytes(self) + export::size_bytes(self);
        if !paths.wal_dir.starts_with(&paths.data_dir) {
            // The old log may have to be copied from another file system.
            let size =
                |path: &PathBuf| disk.open(path, OpenMode::ReadOnly).and_then(|it| it.len()).unwrap_or(0);
            needed_bytes += wal::segment_paths(disk, &paths.wal_dir)?.iter().map(size).sum::<u64>();
        }
        match disk.capacity(&paths.data_dir).map(|capacity| capacity.writable_bytes()) {
            Some(free_bytes) if free_bytes < needed_bytes => {
                Err(Error::NoRoom { path: paths.data_dir.clone(), needed_bytes, free_bytes })
            }
            _ => Ok(()),
        }
    }

    /// Writes the new files and puts them in place. If this is interrupted, either nothing has changed, or no member
    /// starts until [`crate::finish_interrupted`] has run.
    pub fn carry_out(&self, progress: &Progress<'_>) -> Result<()> {
        self.check_room()?;
        install::run(&*self.disk, &self.paths, &self.report.kept_in, |staging| {
            result::write(self, staging, progress)?;
            export::write(self, staging)
        })
    }
}

/// Returns the note for a backup that is not needed. The operator may want it for what an earlier recovery has lost.
fn explain_unused_backup(disk: &dyn Disk, paths: &Paths) -> Result<String> {
    let note = "the backup was not used, because it only replaces damaged data";
    let Some(kept) = install::last_kept(disk, paths)? else { return Ok(note.to_owned()) };
    let (member, kept) = (paths.member_dir(), kept.display());
    let log_step = match paths.wal_dir == Paths::of(&paths.data_dir).wal_dir {
        true => String::new(),
        false => format!(" replace the files in {} with those in {kept}/wal,", paths.wal_dir.display()),
    };
    let member = member.display();
    Ok(format!(
        "{note}. To redo the last recovery with it, which loses all writes since then: move {member} away, run \
         cp -a {kept} {member},{log_step} and repeat this command"
    ))
}

/// Takes the locks that a running member holds on its log, and that keep a second recovery out.
pub(crate) fn lock_log(disk: &dyn Disk, paths: &Paths) -> Result<Vec<Arc<dyn File>>> {
    let lock = |path: &PathBuf| {
        let file = disk.open(path, OpenMode::ReadOnly).map_err(Error::io("open", path))?;
        let locked = file.try_record_lock(LockKind::Shared).and_then(|()| file.try_lock(LockKind::Exclusive));
        locked.map(|()| file).map_err(Error::io("lock", path))
    };
    wal::segment_paths(disk, &paths.wal_dir)?.last().into_iter().map(lock).collect()
}

/// Reads the newest commit, and notes its damage in `report`.
fn read_newest(
    database: Option<&Database>,
    paths: &Paths,
    report: &mut Report,
    progress: &Progress<'_>,
) -> Result<Option<Tree>> {
    let (file, findings) = (paths.short(&paths.database()), &mut report.findings);
    let Some(database) = database else {
        findings.push(format!("{file} is missing"));
        return Ok(None);
    };
    let size_bytes = database.raw.size_bytes();
    let Some(&commit) = database.raw.commits().first() else {
        findings.push(format!("{file} has {} bytes and no valid meta page", count(size_bytes)));
        return Ok(None);
    };
    if commit.size_bytes() > size_bytes {
        findings.push(format!(
            "{file} is cut off after {} of {} bytes",
            count(size_bytes),
            count(commit.size_bytes())
        ));
    }
    if commit.is_seal_damaged() {
        findings.push(format!("meta page {} of {file} is damaged", commit.meta_page()));
    }
    let report_progress = |done| progress("reading the database file", done, size_bytes);
    let mut tree = database.read(Root::Commit(commit), "the database file".to_owned(), &report_progress);
    if tree.image.take_if(|image| image.is_blank()).is_some() {
        findings.push(format!("{file} has applied no log entry, so it counts as missing"));
        return Ok(Some(tree));
    }
    for (page, _) in &tree.corrected {
        findings.push(format!("page {page} of {file} has one flipped bit, which its checksum corrects"));
    }
    for pages in tree.bad_pages.chunk_by(|one, next| one.1 == next.1 && (one.1.is_some() || one.0 == next.0))
    {
        let (page, gap) = &pages[0];
        let (subject, they) = match pages.iter().filter(|(other, _)| other != page).count() {
            0 => (format!("page {page} of {file} is"), "it"),
            more => (format!("page {page} and {} more of {file} are", count(more as u64)), "they"),
        };
        let held = gap.as_ref().map(|gap| format!("; {they} held {}", show_revisions(revisions_of(gap))));
        findings.push(format!("{subject} damaged{}", held.unwrap_or_default()));
    }
    let Some(image) = &tree.image else {
        findings.push(format!("the newest commit of {file} has lost its applied index"));
        return Ok(Some(tree));
    };
    if let Some(version) = storage_version(image).filter(|version| *version > STORAGE_VERSION_MAX) {
        return Err(Error::NewerRelease(version.to_string()));
    }
    let explained: BTreeSet<_> =
        tree.bad_pages.iter().filter_map(|(_, gap)| Some(gap.as_ref()?.start)).collect();
    for gap in image.gaps.iter().filter(|gap| !explained.contains(&gap.start)) {
        findings.push(format!("{file} lacks records of {}", show_revisions(revisions_of(gap))));
    }
    for bucket in &image.broken {
        findings.push(format!("the bucket \"{}\" of {file} has lost records", bucket.name().escape_ascii()));
    }
    Ok(Some(tree))
}

/// Returns a fault that would stop a member, although every record is readable.
fn structural_fault(database: &Database, paths: &Paths) -> Option<String> {
    let options = bolt::Options { read_only: true, layout: Layout::Flat, ..bolt::Options::default() };
    let checked =
        |db: Db| bolt::check(&db.begin_read()).into_iter().find(|it| !it.is_leak()).map(|it| it.to_string());
    let opened = database.raw.open_db(database.raw.commits().first()?, options);
    let fault = opened.map_or_else(|error| Some(error.to_string()), checked)?;
    Some(format!("{} is damaged: {fault}", paths.short(&paths.database())))
}

fn examine_log(
    disk: &dyn Disk,
    paths: &Paths,
    log: &Log,
    newest: Option<&Image>,
    report: &mut Report,
) -> Result<()> {
    let findings = &mut report.findings;
    let known = findings.len();
    if log.segments.is_empty() {
        findings.push(format!("{} holds no log, so the log counts as lost", paths.short(&paths.wal_dir)));
        return Ok(());
    }
    let name = |segment: wal::SegmentName| paths.short(&segment.path_in(&paths.wal_dir));
    for bit in &log.flipped_bits {
        let (file, offset) = (name(bit.segment), count(bit.offset));
        findings.push(format!("byte {offset} of {file} has one flipped bit, which its checksum corrects"));
    }
    for hole in log.holes.iter().filter(|hole| !hole.is_tail) {
        findings.push(format!("the log has a hole at byte {} of {}", count(hole.offset), name(hole.segment)));
    }
    if findings.len() > known {
        return Ok(());
    }
    let snapshot = match wal::valid_snapshots(disk, &paths.wal_dir) {
        Ok(snapshots) => snapshots.into_iter().max_by_key(|record| record.index),
        Err(error) => {
            findings.push(error.to_string());
            return Ok(());
        }
    };
    let Some(snapshot) = snapshot else {
        findings.push("the log has no snapshot record to start from".to_owned());
        return Ok(());
    };
    if let Err(error) = wal::read(disk, &paths.wal_dir, snapshot.id()) {
        findings.push(error.to_string());
    }
    let Some(image) = newest else { return Ok(()) };
    let (applied, last) = (image.applied().index, log.entries.last().map_or(snapshot.index, |it| it.index));
    let is_received = files::exists(disk, &storage::received_snapshot(&paths.snap_dir(), snapshot.index))?;
    if applied > last.max(snapshot.index) || log.end > last.max(snapshot.index) {
        findings.push(format!(
            "the log ends at entry {}, but once reached {}",
            count(last.0),
            count(applied.max(log.end).0)
        ));
    } else if applied < snapshot.index && !is_received {
        let (applied, needed) = (count(applied.0), count(snapshot.index.0));
        findings
            .push(format!("the database file is at entry {applied}, but had reached entry {needed} before"));
    }
    let needs_snap_file = storage_version(image).is_none_or(|version| version < Version::new(3, 7));
    if needs_snap_file && snapshot.index > Index::ZERO {
        let fault = storage::read_v2_store(disk, &paths.snap_dir(), snapshot.id()).err();
        let file = paths.short(&paths.snap_dir().join(wal::snap::file_name(snapshot.id())));
        findings.extend(
            fault.map(|error| format!("{file}, which etcd 3.6 and older need, is unreadable: {error}")),
        );
    }
    Ok(())
}

/// Notes the marks that a member leaves when it finds damage or lost data.
fn examine_marks(disk: &dyn Disk, paths: &Paths, report: &mut Report) -> Result<()> {
    if files::exists(disk, &paths.member_dir().join("lost-data"))? {
        report.findings.push("the member has marked its directory as having lost data".to_owned());
    }
    if !files::exists(disk, &paths.wal_dir.join(wal::REPAIR_MARKER))? {
        return Ok(());
    }
    report.findings.push("the member was being repaired from the other members".to_owned());
    let damaged = paths.member_dir().join(wal::DAMAGED_DIR);
    let places = [damaged.join("snap"), damaged.join("wal"), paths.wal_dir.join(wal::DAMAGED_DIR)];
    if places.iter().any(|place| disk.exists(place).unwrap_or(false)) {
        report.notes.push(format!(
            "the refill had begun, so this directory may hold only part of the data: prefer any other member's. \
             This member's earlier files are in {}",
            paths.short(&damaged)
        ));
    }
    Ok(())
}

/// Fills in what the recovered state holds and lacks. `end` is the last index that the member is known to have had.
fn describe(image: &Image, live: &Live, losses: &Losses, log: &Log, end: Index, report: &mut Report) {
    report.lost_revisions = image.gaps.iter().map(revisions_of).collect();
    report.replaced = losses.replaced;
    report.keys.clone_from(&losses.keys);
    let unnamed = || live.iter().filter(|(key, _)| !losses.keys.contains_key(*key));
    report.doubtful_keys = unnamed().filter(|(key, _)| losses.doubtful.contains(*key)).count() as u64;
    report.kept_keys = live.len() as u64;
    report.whole_keys = unnamed().count() as u64 - report.doubtful_keys;
    report.unchecked_keys = unnamed().filter(|(_, at)| !image.records[**at].is_checked).count() as u64;
    let applied = image.applied().index;
    (report.applied_index, report.revision) = (applied.0, image.revision().get());
    let last = image.records.iter().rev().map(Slot::record).find(|record| !record.key.is_empty());
    report.last_key = last.map(|record| owned(record.key));
    report.last_index = end.max(applied).0;
    report.unreadable_entries = report.last_index - applied.0 - log.after(applied).len() as u64;
    (report.exported_entries, report.exported_records) =
        (losses.entries.len() as u64, losses.records.len() as u64);
    if image.tables.pairs(Bucket::Alarm).next().is_some() {
        report.notes.push("an alarm is active: after the start, see etcdctl alarm list".to_owned());
    }
}

/// Returns a revision above all that any source shows. `end` is the last index that the member is known to have had.
fn raised_revision(image: &Image, log: &Log, known: u64, end: Index) -> Result<Revision> {
    let compactions = log.entries.iter().filter_map(|entry| match command(entry)? {
        // A client may have asked for a revision in the future.
        Command::Compaction(request) => u64::try_from(request.revision).ok().filter(|it| *it < BUMP * BUMP),
        _ => None,
    });
    let copies = image.copies.iter().map(|slot| slot.main().get());
    let is_unknown = image.gaps.last().is_some_and(|gap| revisions_of(gap).1.is_none());
    let hints = compactions.chain(copies).filter(|_| is_unknown).max().unwrap_or(0);
    // An entry adds at most one revision, and a recovery raises the index as far as the revision.
    let by_index = if is_unknown || end > image.applied().index { end.0 } else { 0 };
    let latest = image.revision().get().max(known).max(hints).max(by_index);
    let raised = latest.checked_add(BUMP).and_then(Revision::new).filter(|raised| *raised < Revision::MAX);
    raised.ok_or(Error::RevisionTooLarge(latest))
}
