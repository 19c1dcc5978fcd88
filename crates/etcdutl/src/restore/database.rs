//! Rewrites the copied database for a new cluster.
//!
//! The new members replace the old cluster's current and removed members, and the applied index is set to
//! match the new WAL. Keys, leases, alarms, users and the cluster version are kept.

use std::path::Path;

use bolt::{Db, Layout, Options, ReadTx};
use disk::{Disk, OpenMode};
use membership::{Cluster, ClusterId, Member, MemberChange};
use mvcc::{Record, Revision};
use storage::{Applied, Bucket, Buckets, CONSISTENT_INDEX, TERM, Write, snapshot};

use super::{Contents, Restore, RestoreError, RevisionBump};
use crate::log::{self, Level, Value};
use crate::progress::Progress;

const CALLER: &str = "restore/database.rs";

/// Address space reserved beyond the file's size for our writes, even if a smaller mapping was requested.
const HEADROOM_BYTES: u64 = 64 << 20;

/// Checks the database at `path` and rewrites it for `members`, in one transaction. Then seals it.
pub(super) fn rewrite_for_cluster(
    disk: &dyn Disk,
    path: &Path,
    restore: &Restore,
    members: &[Member],
    cluster_id: ClusterId,
    applied: Applied,
) -> Result<Contents, RestoreError> {
    let file = disk.open(path, OpenMode::ReadWrite).map_err(RestoreError::io("open", path))?;
    let size = file.len().map_err(RestoreError::io("stat", path))?;
    if size == 0 {
        return Err(RestoreError::Database(bolt::Error::Unborn { file_size_bytes: 0 }));
    }
    let defaults = Options { layout: Layout::Flat, ..Options::default() };
    let options = match restore.initial_memory_map_size_bytes {
        0 => defaults,
        asked => Options { reserve_bytes: asked.max(size.saturating_add(HEADROOM_BYTES)), ..defaults },
    };
    let db = Db::open(file, options)?;
    let (latest, contents) = survey(&db.begin_read())?;

    let mut tx = db.begin_write()?;
    log::line(Level::Info, CALLER, "Trimming membership information from the backend...", &[]);
    for bucket in [Bucket::Members, Bucket::MembersRemoved] {
        match tx.delete_bucket(bucket.name()) {
            Ok(()) | Err(bolt::Error::BucketNotFound) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let buckets = Buckets::open(&mut tx)?;
    if let Some(bump) = restore.bump {
        buckets.raise_revision(&mut tx, bumped(latest, bump)?)?;
    }
    let mut cluster = Cluster::default();
    for member in members {
        for write in cluster.apply(MemberChange::Add(member.clone())) {
            buckets.apply(&mut tx, &write.into())?;
        }
        log_added_member(member, cluster_id);
    }
    buckets.apply(&mut tx, &Write::meta(CONSISTENT_INDEX, applied.index.0.to_be_bytes().to_vec()))?;
    buckets.apply(&mut tx, &Write::meta(TERM, applied.term.0.to_be_bytes().to_vec()))?;
    tx.commit()?;
    storage::seal(&db)?;
    // The previous commit may still be that of the old cluster.
    db.forget_previous_commit()?;
    db.close()?;
    Ok(contents)
}

/// Verifies the database, so that damage fails the restore instead of the member's start. Returns the store's
/// revision and contents.
fn survey(tx: &ReadTx) -> Result<(Revision, Contents), RestoreError> {
    let _progress = Progress::of("checking the snapshot", 0);
    let mut is_kubernetes = false;
    let latest = snapshot::verify(tx, |record| is_kubernetes = is_kubernetes || is_from_kubernetes(record))?;
    let members = storage::pairs(tx, Bucket::Members)?.len();
    let has_alarm = !storage::pairs(tx, Bucket::Alarm)?.is_empty();
    Ok((latest, Contents { members, has_alarm, is_kubernetes }))
}

/// Recognises the apiserver's default key prefix and, for other prefixes, the magic number of its encoding.
fn is_from_kubernetes(record: &Record<'_>) -> bool {
    record.key.starts_with(b"/registry/") || record.value.starts_with(b"k8s\0")
}

/// Returns the bumped revision. Fails unless at least one higher revision remains for writes.
fn bumped(latest: Revision, bump: RevisionBump) -> Result<Revision, RestoreError> {
    let RevisionBump { amount } = bump;
    let bumped = latest.get().checked_add(amount).and_then(Revision::new);
    let bumped = bumped
        .filter(|bumped| *bumped < Revision::MAX)
        .ok_or(RestoreError::BumpTooLarge { latest: latest.to_wire(), amount })?;
    let fields = [
        ("latest-revision", Value::int(latest.get())),
        ("bump-amount", Value::int(amount)),
        ("new-latest-revision", Value::int(bumped.get())),
    ];
    log::line(Level::Info, CALLER, "bumping latest revision", &fields);
    let fields = [("revision", Value::int(bumped.get()))];
    log::line(Level::Info, CALLER, "marking revision compacted", &fields);
    Ok(bumped)
}

fn log_added_member(member: &Member, cluster_id: ClusterId) {
    let fields = [
        ("cluster-id", Value::text(cluster_id)),
        ("local-member-id", Value::text(0)),
        ("added-peer-id", Value::text(member.id)),
        ("added-peer-peer-urls", Value::Texts(member.peer_urls.clone())),
        ("added-peer-is-learner", Value::Bool(member.is_learner)),
    ];
    log::line(Level::Info, CALLER, "added member", &fields);
}
