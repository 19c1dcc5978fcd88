//! Reads images from a database file that may be damaged.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use bolt::{BadPage, Commit, RawFile, RawRecord, Reached, Seen, Trust};
use bytes::Bytes;
use crc32c::crc32c;
use disk::{Disk, File, Mapping, OpenMode};
use membership::{Cluster, MemberChange, Version};
use mvcc::{Record, RecordKey, Revision, RevisionPair, compact_revision_from_bytes};
use raft::Index;
use storage::{Bucket, CONSISTENT_INDEX, FINISHED_COMPACT, SCHEDULED_COMPACT, STORAGE_VERSION, TERM, Write};

use crate::error::{Error, Result};
use crate::image::{AUTH_ENABLED, AUTH_REVISION, Gap, Image, OPEN_END, Slot, directly_after, first_after};
use crate::requests::owned;

/// The newest storage version that this release reads.
pub(crate) const STORAGE_VERSION_MAX: Version = Version::new(3, 7);

/// A higher applied index can only come from damage.
const INDEX_MAX: u64 = 1 << 56;

pub(crate) struct Database {
    pub file: Arc<dyn File>,
    pub raw: RawFile,
    /// The mapped file. Only parts that `raw` has read without an error are accessed.
    bytes: Bytes,
    /// The pages that a tree has shown to be damaged. They must not pass for free pages.
    damaged: RefCell<BTreeSet<u64>>,
}

/// The root of a tree in the file.
#[derive(Clone, Copy)]
pub(crate) enum Root {
    Commit(Commit),
    /// A page that no meta page refers to any more.
    Loose(u64),
}

/// The result of reading one tree.
pub(crate) struct Tree {
    /// `None` if the applied index or the compact revision is lost.
    pub image: Option<Image>,
    /// Each bad page, with the gap that it has left in the `key` bucket.
    pub bad_pages: Vec<(u64, Option<Gap>)>,
    /// The pages with one flipped bit, and their right content.
    pub corrected: Vec<(u64, Vec<u8>)>,
    pub reached: Reached,
    /// The auth revision, if the tree shows that authentication is on, even in a damaged page.
    pub enabled_revision: Option<u64>,
}

struct Mapped {
    mapping: Arc<dyn Mapping>,
    len: usize,
}

impl AsRef<[u8]> for Mapped {
    fn as_ref(&self) -> &[u8] {
        self.mapping.bytes(0, self.len)
    }
}

impl Database {
    /// Opens the file with a shared lock.
    pub fn open(disk: &dyn Disk, path: &Path, mode: OpenMode) -> Result<Database> {
        let file = disk.open(path, mode).map_err(Error::io("open", path))?;
        let raw = RawFile::open(file.clone()).map_err(|error| match error {
            bolt::Error::Locked => Error::InUse(path.to_owned()),
            other => Error::Database(other),
        })?;
        let bytes = match raw.size_bytes() {
            0 => Bytes::new(),
            len => {
                let mapping = file.map(len).map_err(Error::io("mmap", path))?;
                Bytes::from_owner(Mapped { mapping, len: len as usize })
            }
        };
        Ok(Database { file, raw, bytes, damaged: RefCell::default() })
    }

    /// Reads a tree. `name` is for the report, and `progress` receives the number of bytes read.
    pub fn read(&self, root: Root, name: String, progress: &dyn Fn(u64)) -> Tree {
        let mut reader = Reader { image: Image { name, ..Image::default() }, ..Reader::default() };
        let mut read_bytes = 0;
        let mut visit = |seen: Seen<'_>| {
            if let Seen::Record { record, .. } = &seen {
                read_bytes += record.value.len() as u64;
                progress(read_bytes);
                if record.trust == Trust::Damaged {
                    self.damaged.borrow_mut().insert(record.page);
                }
            }
            reader.note(self, seen);
        };
        let (reached, seal) = match root {
            Root::Commit(commit) => (self.raw.walk(&commit, &mut visit), commit.seal()),
            Root::Loose(page) => (self.raw.walk_loose_root(page, &mut visit), None),
        };
        let revision = seal.and_then(|seal| Revision::new(seal.position.revision));
        reader.image.sealed_revision = revision.filter(|revision| *revision > Revision::ZERO);
        reader.finish(reached)
    }

    /// Returns the pages that were once the root of a commit, with their applied index, highest first.
    pub fn loose_roots(&self, reached: Option<&Reached>) -> Vec<(Index, u64)> {
        let mut roots = Vec::new();
        self.visit_loose_roots(reached, &mut |id, page| {
            let index = inline_value(page, CONSISTENT_INDEX).map_or(0, u64::from_be_bytes);
            if index < INDEX_MAX {
                roots.push((Index(index), id));
            }
        });
        roots.sort_unstable_by(|one, other| other.cmp(one));
        roots
    }

    /// Returns the highest auth revision among the roots outside `reached` that have authentication on.
    pub fn loose_enabled_revision(&self, reached: Option<&Reached>) -> Option<u64> {
        let mut highest = None;
        self.visit_loose_roots(reached, &mut |_, page| highest = highest.max(enabled_revision(page)));
        highest
    }

    fn visit_loose_roots(&self, reached: Option<&Reached>, visit: &mut dyn FnMut(u64, &[u8])) {
        self.raw.loose_leaves(reached, &mut |leaf| {
            if let Some(page) = leaf.lists_buckets.then(|| self.page(leaf.id)).flatten() {
                visit(leaf.id, &page);
            }
        });
    }

    /// Returns `None` if the page cannot be read.
    fn page(&self, id: u64) -> Option<Vec<u8>> {
        let mut page = vec![0; self.raw.page_size() as usize];
        let offset = id.checked_mul(page.len() as u64)?;
        self.file.read_at(&mut page, offset).ok().map(|_| page)
    }

    /// Visits the records of each leaf of the `key` bucket that `reached` lacks, if all are well-formed.
    pub fn loose_records(&self, reached: Option<&Reached>, visit: &mut dyn FnMut(Vec<Slot>)) {
        self.raw.loose_leaves(reached, &mut |leaf| {
            if self.damaged.borrow().contains(&leaf.id) {
                return;
            }
            let slots = leaf.records.iter().map(|record| self.slot(record).filter(|_| is_plausible(record)));
            if let Some(slots) = slots.collect::<Option<Vec<_>>>().filter(|slots| !slots.is_empty()) {
                visit(slots);
            }
        });
    }

    /// Returns `None` if the record's key is no revision.
    fn slot(&self, record: &RawRecord<'_>) -> Option<Slot> {
        let at = RecordKey::from_bytes(record.key).filter(|at| at.revision < OPEN_END)?;
        let value = match record.value_offset {
            Some(offset) => {
                let start = (record.page * u64::from(self.raw.page_size()) + offset) as usize;
                self.bytes.slice(start..start + record.value.len())
            }
            None => owned(record.value),
        };
        let is_checked = matches!(record.trust, Trust::Checked | Trust::Orphaned);
        Some(Slot { at, value, crc: crc32c(record.value), is_checked })
    }
}

/// Finds a value of the small buckets `meta` and `auth`, which are inline in a root page. A value follows its key. This
/// needs no walk, and also works on a page whose header is lost.
fn inline_value<const LEN: usize>(page: &[u8], key: &[u8]) -> Option<[u8; LEN]> {
    page.windows(key.len() + LEN).find_map(|pair| pair.strip_prefix(key)?.first_chunk().copied())
}

/// Returns the auth revision of a root page that has authentication on. A lost revision counts as the highest.
fn enabled_revision(page: &[u8]) -> Option<u64> {
    let revision = || inline_value(page, AUTH_REVISION).map(u64::from_be_bytes).filter(|it| *it > 0);
    (inline_value(page, AUTH_ENABLED) == Some([1])).then(|| revision().unwrap_or(u64::MAX))
}

/// Returns whether etcd or Kelson can have written this record of the `key` bucket.
fn is_plausible(raw: &RawRecord<'_>) -> bool {
    let (Some(at), Ok(record)) = (RecordKey::from_bytes(raw.key), Record::parse(raw.value)) else {
        return false;
    };
    // A restore stores its raised revision in an empty record.
    if raw.value.is_empty() {
        return !at.tombstone;
    }
    let has_numbers = match at.tombstone {
        true => record == Record { key: record.key, ..Record::default() },
        false => {
            record.mod_revision == at.revision.main.to_wire()
                && (1..=record.mod_revision).contains(&record.create_revision)
                && record.version > 0
        }
    };
    has_numbers && !record.key.is_empty() && record.encoded_len() == raw.value.len()
}

/// Returns whether a member can load this record of a bucket other than `key`.
fn is_loadable(bucket: Bucket, key: &[u8], value: &[u8]) -> bool {
    let of_cluster = |kind| Cluster::restore([(kind, key, value)]).is_ok();
    let of_auth = |kind| auth::Store::restore([(kind, key, value)]).is_ok();
    match bucket {
        Bucket::Meta if key == CONSISTENT_INDEX || key == TERM => {
            value.first_chunk().is_some_and(|number| u64::from_be_bytes(*number) < INDEX_MAX)
        }
        Bucket::Meta if key == SCHEDULED_COMPACT || key == FINISHED_COMPACT => {
            compact_revision_from_bytes(value).is_some()
        }
        Bucket::Key | Bucket::Meta => true,
        Bucket::Lease => lease::Record::decode(key, value).is_ok(),
        Bucket::Alarm => apply::Alarms::restore([key]).is_ok(),
        Bucket::Cluster => of_cluster(membership::Bucket::Cluster),
        // etcd panics at its start if the id in a record differs from the record's key.
        Bucket::Members => matches!(
            MemberChange::from_add_context(value, false),
            Ok(MemberChange::Add(member)) if member.id.to_string().as_bytes() == key && !member.peer_urls.is_empty()
        ),
        Bucket::MembersRemoved => of_cluster(membership::Bucket::MembersRemoved),
        // Damage that hides the switch must not turn authentication off.
        Bucket::Auth if key == AUTH_ENABLED => matches!(value, [0 | 1]),
        Bucket::Auth => key == AUTH_REVISION && of_auth(auth::Bucket::Auth),
        Bucket::AuthUsers => of_auth(auth::Bucket::AuthUsers),
        Bucket::AuthRoles => of_auth(auth::Bucket::AuthRoles),
    }
}

/// Returns the storage version in the table `meta`, if it has a valid one.
pub(crate) fn storage_version(image: &Image) -> Option<Version> {
    std::str::from_utf8(image.tables.get(Bucket::Meta, STORAGE_VERSION)?).ok()?.parse().ok()
}

fn bucket_named(name: &[u8]) -> Option<Bucket> {
    Bucket::ALL.into_iter().find(|bucket| bucket.name() == name)
}

/// Collects what a walk meets.
#[derive(Default)]
struct Reader {
    image: Image,
    records: Vec<Slot>,
    listed: BTreeSet<Bucket>,
    /// The start of the gap that the next good record ends, and the pages that caused it.
    open_gap: Option<(RevisionPair, Vec<u64>)>,
    bad_pages: Vec<(u64, Option<Gap>)>,
    corrected: Vec<(u64, Vec<u8>)>,
    /// The auth revision in a damaged root page that has authentication on.
    enabled_revision: Option<u64>,
}

impl Reader {
    fn note(&mut self, database: &Database, seen: Seen<'_>) {
        match seen {
            Seen::Bucket { name, trust: Trust::Checked | Trust::Unchecked } => {
                self.listed.extend(bucket_named(name));
            }
            Seen::Bucket { .. } => {}
            Seen::Corrected { page, bytes } => self.corrected.push((page.id, bytes.to_vec())),
            Seen::Bad(page) => {
                if page.bucket.is_none() {
                    let found = database.page(page.id).and_then(|bytes| enabled_revision(&bytes));
                    self.enabled_revision = self.enabled_revision.max(found);
                }
                self.bad_page(page);
            }
            Seen::Record { bucket, record } => match bucket_named(bucket) {
                Some(Bucket::Key) => self.key_record(database, record),
                Some(bucket) if matches!(record.trust, Trust::Checked | Trust::Unchecked) => {
                    if is_loadable(bucket, record.key, record.value) {
                        let (key, value) = (owned(record.key), Some(owned(record.value)));
                        self.image.tables.apply(Write { bucket, key, value });
                    } else {
                        self.image.broken.insert(bucket);
                        self.bad_pages.push((record.page, None));
                    }
                }
                _ => {}
            },
        }
    }

    fn bad_page(&mut self, page: &BadPage) {
        match page.bucket.as_deref().and_then(bucket_named) {
            Some(Bucket::Key) => self.begin_gap(page.id, RevisionPair::from_bytes(&page.low)),
            bucket => {
                self.image.broken.extend(bucket);
                self.bad_pages.push((page.id, None));
            }
        }
    }

    fn key_record(&mut self, database: &Database, mut record: RawRecord<'_>) {
        if self.corrected.last().is_some_and(|(page, _)| *page == record.page) {
            record.value_offset = None;
        }
        let slot = database.slot(&record);
        let is_good = record.trust == Trust::Checked || is_plausible(&record);
        match (record.trust, slot) {
            (Trust::Orphaned, Some(slot)) if is_good => self.image.copies.push(slot),
            (Trust::Orphaned | Trust::Damaged, slot) => self.image.remains.extend(slot),
            (_, Some(slot)) if is_good && slot.at.revision >= self.next() => {
                self.end_gap(slot.at.revision);
                self.records.push(slot);
            }
            (_, slot) => {
                self.begin_gap(record.page, None);
                // The record's own revision may be the damaged part.
                let revision = self.next();
                let placed = slot.map(|slot| Slot { at: RecordKey { revision, ..slot.at }, ..slot });
                self.image.remains.extend(placed);
            }
        }
    }

    /// Returns the lowest revision that the next record can have.
    fn next(&self) -> RevisionPair {
        self.records.last().map_or(RevisionPair::default(), |last| directly_after(last.at.revision))
    }

    fn begin_gap(&mut self, page: u64, first: Option<RevisionPair>) {
        let start = first.unwrap_or_default().max(self.next());
        self.open_gap.get_or_insert((start, Vec::new())).1.push(page);
    }

    fn end_gap(&mut self, end: RevisionPair) {
        let Some((start, mut pages)) = self.open_gap.take() else { return };
        // A parent without a checksum may name a wrong first key.
        let gap = if start < end { start } else { self.next().min(end) }..end;
        pages.dedup();
        self.bad_pages.extend(pages.into_iter().map(|page| (page, Some(gap.clone()))));
        self.image.gaps.extend(Some(gap).filter(|gap| !gap.is_empty()));
    }

    fn finish(mut self, reached: Reached) -> Tree {
        if !self.listed.contains(&Bucket::Key) {
            self.image.gaps.push(RevisionPair::default()..OPEN_END);
        }
        let sealed_end = self.image.sealed_revision.map(first_after);
        self.end_gap(sealed_end.filter(|end| *end > self.next()).unwrap_or(OPEN_END));
        let Reader { mut image, records, listed, bad_pages, corrected, enabled_revision, .. } = self;
        image.records = Arc::new(records);
        let unlisted = Bucket::ALL.into_iter().filter(|bucket| !listed.contains(bucket));
        image.broken.extend(unlisted.filter(|bucket| *bucket != Bucket::Key));
        add_missing_revisions(&mut image);
        let intact = image.tables.is_auth_enabled().then(|| image.tables.auth_revision().unwrap_or(u64::MAX));
        let has_position = image.applied().index > Index::ZERO || image.records.is_empty();
        let image = (has_position && !image.broken.contains(&Bucket::Meta)).then_some(image);
        Tree { image, bad_pages, corrected, reached, enabled_revision: enabled_revision.max(intact) }
    }
}

/// Adds a gap wherever a revision above the compact revision is skipped. Without checksums, only this shows that an
/// older page stands in the place of a newer one.
fn add_missing_revisions(image: &mut Image) {
    let floor = first_after(image.compacted());
    let mut previous: Option<&Slot> = None;
    let mut missing = Vec::new();
    for slot in &image.records[image.position(floor)..] {
        let at = slot.at.revision;
        let start = previous.map_or(floor, |previous| directly_after(previous.at.revision));
        let is_next = at == start || previous.is_some_and(|previous| at == first_after(previous.main()));
        let is_known = image.gaps.binary_search_by_key(&at, |gap| gap.end).is_ok();
        let is_checked = slot.is_checked && previous.is_none_or(|previous| previous.is_checked);
        if !(is_next || is_known || is_checked) {
            missing.push(start..at);
        }
        previous = Some(slot);
    }
    image.gaps.extend(missing);
    image.gaps.sort_by_key(|gap| gap.start);
}
