//! Checks every page and record of a database file, without a mapping.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use bolt::{RawFile, RawRecord, Seen, Trust};
use disk::{Disk, File, OpenMode};
use membership::{Cluster, MemberId};
use mvcc::compact_revision_from_bytes;
use raft::Index;
use storage::snapshot::decode_record;
use storage::{Bucket, CONSISTENT_INDEX, FINISHED_COMPACT, SCHEDULED_COMPACT};

use super::{Report, VerifyError};
use crate::progress::Progress;

/// What the readable pages hold.
#[derive(Default)]
pub struct Contents {
    pub applied: Index,
    pub voters: Vec<MemberId>,
    /// See [`bolt::ReadTx::is_signed`].
    pub is_signed: bool,
    pub has_keys: bool,
}

/// Opens and locks the file, and drops it from the page cache, so that its pages are read from the disk.
pub fn open(disk: &dyn Disk, path: &Path) -> Result<(Arc<dyn File>, RawFile), VerifyError> {
    let file = disk
        .open(path, OpenMode::ReadOnly)
        .map_err(|error| VerifyError::File { path: path.into(), error })?;
    let raw = RawFile::open(file.clone()).map_err(|error| match error {
        bolt::Error::Locked => VerifyError::Locked(path.into()),
        error => VerifyError::Database { path: path.into(), error },
    })?;
    file.drop_cache(0..raw.size_bytes());
    Ok((file, raw))
}

/// Walks the newest commit, and adds its findings to `report`.
pub fn check(raw: &RawFile, path: &Path, report: &mut Report) -> Contents {
    let mut walk = Walk::default();
    let Some(commit) = raw.commits().first() else {
        report.damage.push(format!("{}: neither meta page is valid", path.display()));
        return walk.contents;
    };
    if raw.commits().len() == 1 {
        walk.damage.push(format!("page {}: the meta page is not valid", 1 - commit.meta_page()));
    }
    if commit.is_seal_damaged() {
        walk.damage.push(format!("page {}: the checksums in the meta page are damaged", commit.meta_page()));
    }
    if raw.size_bytes() < commit.size_bytes() {
        walk.damage.push(format!(
            "the file is cut off after {} of {} bytes",
            raw.size_bytes(),
            commit.size_bytes()
        ));
    }
    let progress = Progress::of("checking the database file", 0);
    raw.walk(commit, &mut |seen| {
        walk.visit(seen);
        progress.set(walk.read_bytes);
    });
    let members = walk.members.iter().map(|(key, value)| (membership::Bucket::Members, &key[..], &value[..]));
    match Cluster::restore(members) {
        Ok(cluster) => {
            walk.contents.voters.extend(cluster.members().filter(|it| !it.is_learner).map(|it| it.id))
        }
        Err(_) => walk.damage.push("a record of a member is malformed".to_owned()),
    }
    // The seal repeats both values, which may lie in a bad page.
    let sealed = commit.seal().map(|seal| seal.position).filter(|_| !walk.damage.is_empty());
    let known = |read: u64, sealed: Option<u64>| match walk.damage.is_empty() {
        true => Some(read),
        false => sealed.filter(|sealed| *sealed > 0),
    };
    report.applied_index = known(walk.contents.applied.0, sealed.map(|it| it.applied_index)).map(Index);
    // A store starts at revision 1.
    report.revision = known(walk.revision.max(1), sealed.map(|it| it.revision));
    report.voters = Some(walk.contents.voters.len()).filter(|voters| *voters > 0 && !walk.has_lost_members);
    report.unchecked_values = walk.unchecked_values;
    report.damage.extend(walk.damage.iter().map(|damage| format!("{}: {damage}", path.display())));
    Contents { is_signed: commit.is_signed(), ..walk.contents }
}

#[derive(Default)]
struct Walk {
    contents: Contents,
    revision: u64,
    members: Vec<(Vec<u8>, Vec<u8>)>,
    has_lost_members: bool,
    unchecked_values: u64,
    read_bytes: u64,
    /// The pages with a malformed record, so that each is listed once.
    malformed: BTreeSet<u64>,
    damage: Vec<String>,
}

impl Walk {
    fn visit(&mut self, seen: Seen<'_>) {
        match seen {
            Seen::Bucket { name, .. } => self.contents.has_keys |= name == Bucket::Key.name(),
            Seen::Bad(page) => {
                self.has_lost_members |=
                    page.bucket.as_deref().is_none_or(|name| name == Bucket::Members.name());
                self.damage.push(page.to_string());
            }
            Seen::Corrected { page, .. } => {
                self.damage.push(format!("{page} (one flipped bit, which can be corrected)"))
            }
            // The bad page above these records has been listed.
            Seen::Record { record: RawRecord { trust: Trust::Damaged | Trust::Orphaned, .. }, .. } => {}
            Seen::Record { bucket, record } => {
                self.read_bytes += record.value.len() as u64;
                self.unchecked_values += u64::from(record.trust == Trust::Unchecked);
                if self.read(bucket, record).is_none() && self.malformed.insert(record.page) {
                    self.damage.push(format!("page {}: a record is malformed", record.page));
                }
            }
        }
    }

    /// Returns `None` if the record is malformed.
    fn read(&mut self, bucket: &[u8], RawRecord { key, value, .. }: RawRecord<'_>) -> Option<()> {
        let is_meta = bucket == Bucket::Meta.name();
        if bucket == Bucket::Key.name() {
            self.revision = self.revision.max(decode_record(key, value).ok()?.0.revision.main.get());
        } else if bucket == Bucket::Members.name() {
            self.members.push((key.to_vec(), value.to_vec()));
        } else if is_meta && key == CONSISTENT_INDEX {
            self.contents.applied = Index(u64::from_be_bytes(*value.first_chunk()?));
        } else if is_meta && [SCHEDULED_COMPACT, FINISHED_COMPACT].contains(&key) {
            self.revision = self.revision.max(compact_revision_from_bytes(value)?.get());
        }
        Some(())
    }
}
