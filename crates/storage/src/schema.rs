//! The buckets of the database file and the keys of `meta`. Source: etcd `server/storage/schema`.

use bolt::{BucketId, Db, Position, ReadTx, WriteTx};
use bytes::Bytes;
use membership::Version;
use mvcc::{CompactionsOnFile, RecordKey, compact_revision_from_bytes};
use raft::{ConfState, Index, Term};
use serde_json::json;

/// A top-level bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Bucket {
    Key,
    Meta,
    Lease,
    Alarm,
    Cluster,
    Members,
    MembersRemoved,
    Auth,
    AuthUsers,
    AuthRoles,
}

impl Bucket {
    pub const ALL: [Bucket; 10] = [
        Bucket::Key,
        Bucket::Meta,
        Bucket::Lease,
        Bucket::Alarm,
        Bucket::Cluster,
        Bucket::Members,
        Bucket::MembersRemoved,
        Bucket::Auth,
        Bucket::AuthUsers,
        Bucket::AuthRoles,
    ];

    pub fn name(self) -> &'static [u8] {
        match self {
            Bucket::Key => b"key",
            Bucket::Meta => b"meta",
            Bucket::Lease => b"lease",
            Bucket::Alarm => b"alarm",
            Bucket::Cluster => b"cluster",
            Bucket::Members => b"members",
            Bucket::MembersRemoved => b"members_removed",
            Bucket::Auth => b"auth",
            Bucket::AuthUsers => b"authUsers",
            Bucket::AuthRoles => b"authRoles",
        }
    }

    fn position(self) -> usize {
        self as usize
    }
}

impl From<membership::Bucket> for Bucket {
    fn from(bucket: membership::Bucket) -> Bucket {
        match bucket {
            membership::Bucket::Members => Bucket::Members,
            membership::Bucket::MembersRemoved => Bucket::MembersRemoved,
            membership::Bucket::Cluster => Bucket::Cluster,
        }
    }
}

impl From<auth::Bucket> for Bucket {
    fn from(bucket: auth::Bucket) -> Bucket {
        match bucket {
            auth::Bucket::Auth => Bucket::Auth,
            auth::Bucket::AuthUsers => Bucket::AuthUsers,
            auth::Bucket::AuthRoles => Bucket::AuthRoles,
        }
    }
}

/// A write to a bucket other than `key`. A `value` of `None` deletes the record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    pub bucket: Bucket,
    pub key: Bytes,
    pub value: Option<Bytes>,
}

impl Write {
    pub fn meta(key: &'static [u8], value: impl Into<Bytes>) -> Write {
        Write { bucket: Bucket::Meta, key: Bytes::from_static(key), value: Some(value.into()) }
    }
}

impl Write {
    pub fn remove_meta(key: &'static [u8]) -> Write {
        Write { bucket: Bucket::Meta, key: Bytes::from_static(key), value: None }
    }
}

impl From<membership::Write> for Write {
    fn from(write: membership::Write) -> Write {
        Write { bucket: write.bucket.into(), key: write.key.into(), value: write.value.map(Bytes::from) }
    }
}

impl From<auth::Write> for Write {
    fn from(write: auth::Write) -> Write {
        Write { bucket: write.bucket.into(), key: write.key, value: write.value }
    }
}

pub const CONSISTENT_INDEX: &[u8] = b"consistent_index";
pub const TERM: &[u8] = b"term";
pub const CONF_STATE: &[u8] = b"confState";
pub const STORAGE_VERSION: &[u8] = b"storageVersion";
pub const SCHEDULED_COMPACT: &[u8] = b"scheduledCompactRev";
pub const FINISHED_COMPACT: &[u8] = b"finishedCompactRev";

const AUTH_REVISION: &[u8] = b"authRevision";

/// The keys of `meta` that the Hash RPC skips, because their values differ between members.
pub const NOT_HASHED: [&[u8]; 3] = [CONSISTENT_INDEX, TERM, STORAGE_VERSION];

/// The last log entry applied to the database file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Applied {
    pub index: Index,
    pub term: Term,
}

/// The bucket ids of one write transaction.
pub struct Buckets {
    ids: [BucketId; Bucket::ALL.len()],
}

impl Buckets {
    /// Opens all buckets, creating any that are missing.
    pub fn open(tx: &mut WriteTx) -> bolt::Result<Buckets> {
        let mut ids = [BucketId::ROOT; Bucket::ALL.len()];
        for bucket in Bucket::ALL {
            ids[bucket.position()] = tx.create_bucket_if_missing(bucket.name())?;
        }
        // Revisions only grow, so inserts go to the last leaf and earlier leaves can be packed densely.
        tx.set_fill_percent(ids[Bucket::Key.position()], bolt::FILL_PERCENT_APPEND)?;
        Ok(Buckets { ids })
    }

    pub fn id(&self, bucket: Bucket) -> BucketId {
        self.ids[bucket.position()]
    }

    /// Makes the write. The applied index also goes into the commit's seal.
    pub fn apply(&self, tx: &mut WriteTx, write: &Write) -> bolt::Result<()> {
        if write.bucket == Bucket::Meta && write.key == CONSISTENT_INDEX {
            let index = write.value.as_ref().and_then(|value| value.first_chunk().copied());
            tx.set_position(Position { applied_index: index.map_or(0, u64::from_be_bytes), ..tx.position() });
        }
        match &write.value {
            Some(value) => tx.put(self.id(write.bucket), &write.key, value),
            None => tx.delete(self.id(write.bucket), &write.key).map(|_| ()),
        }
    }

    /// Raises the store's revision, and schedules the compaction of all earlier ones.
    pub fn raise_revision(&self, tx: &mut WriteTx, revision: mvcc::Revision) -> bolt::Result<()> {
        // Compat: an empty record holds the new revision. It decodes to the empty key, which no request can address.
        let at = mvcc::compact_revision_to_bytes(revision);
        tx.put(self.id(Bucket::Key), &at, b"")?;
        tx.set_position(Position { revision: revision.get(), ..tx.position() });
        self.apply(tx, &Write::meta(SCHEDULED_COMPACT, at.to_vec()))
    }
}

/// Checks all pages but the leaves of the `key` bucket, which are checked when the key index is built from them.
pub fn verify_without_keys(tx: &ReadTx) -> bolt::Result<()> {
    tx.verify(Some(Bucket::Key.name()))
}

/// Gives every page a checksum, and puts the file's applied index and revision into the seal. Writes nothing if all
/// that is in place. A page without a checksum is taken as it is, so check the file first. See [`Db::seal`].
pub fn seal(db: &Db) -> bolt::Result<()> {
    let tx = db.begin_read();
    let position = Position { applied_index: applied(&tx)?.index.0, revision: revision(&tx)?.get() };
    drop(tx);
    db.seal(position)
}

/// Returns the revision of the store in the file, which is 0 if nothing was ever written.
pub fn revision(tx: &ReadTx) -> bolt::Result<mvcc::Revision> {
    let last = tx.bucket(Bucket::Key.name())?.map(|keys| keys.cursor().last()).transpose()?.flatten();
    let last = last.and_then(|record| RecordKey::from_bytes(record.key())).map(|key| key.revision.main);
    // A compaction may have deleted the last record.
    let CompactionsOnFile { scheduled, finished } = compactions(tx)?;
    Ok(last.max(scheduled).max(finished).unwrap_or_default())
}

/// Creates any missing buckets and the initial auth revision, as etcd does on its first start. Checks all pages before
/// it writes.
pub fn make_buckets(db: &Db) -> bolt::Result<()> {
    let tx = db.begin_read();
    let mut missing = false;
    for bucket in Bucket::ALL {
        missing |= tx.bucket(bucket.name())?.is_none();
    }
    let auth_revision =
        tx.bucket(Bucket::Auth.name())?.map(|auth| auth.get(AUTH_REVISION)).transpose()?.flatten();
    if !missing && auth_revision.is_some() {
        return Ok(());
    }
    tx.verify(None)?;
    let is_new = auth_revision.is_none();
    drop(tx);
    let mut tx = db.begin_write()?;
    let buckets = Buckets::open(&mut tx)?;
    if is_new {
        tx.put(buckets.id(Bucket::Auth), AUTH_REVISION, &1_u64.to_be_bytes())?;
    }
    tx.commit()
}

/// Reads a key of the `meta` bucket.
pub fn meta<'tx>(tx: &'tx ReadTx, key: &[u8]) -> bolt::Result<Option<&'tx [u8]>> {
    match tx.bucket(Bucket::Meta.name())? {
        None => Ok(None),
        Some(bucket) => bucket.get(key),
    }
}

/// Reads and decodes a key of the `meta` bucket. A value that does not decode is reported as `damage`.
fn decoded_meta<T>(
    tx: &ReadTx,
    key: &[u8],
    damage: &'static str,
    decode: impl FnOnce(&[u8]) -> Option<T>,
) -> bolt::Result<Option<T>> {
    let Some(bucket) = tx.bucket(Bucket::Meta.name())? else { return Ok(None) };
    let Some(value) = bucket.find(key)? else { return Ok(None) };
    let page = value.offset / u64::from(tx.page_size());
    decode(tx.bytes(value)).map(Some).ok_or(bolt::Error::Corrupt { page, what: damage })
}

fn meta_u64(tx: &ReadTx, key: &[u8]) -> bolt::Result<u64> {
    // Compat: etcd ignores further bytes.
    let decode = |value: &[u8]| value.first_chunk().copied().map(u64::from_be_bytes);
    Ok(decoded_meta(tx, key, "the applied index or its term is malformed", decode)?.unwrap_or(0))
}

pub fn applied(tx: &ReadTx) -> bolt::Result<Applied> {
    Ok(Applied { index: Index(meta_u64(tx, CONSISTENT_INDEX)?), term: Term(meta_u64(tx, TERM)?) })
}

/// Returns the schema version of the database file. A file without one counts as 3.5 if it has a `term` key;
/// otherwise the result is `None`.
pub fn storage_version(tx: &ReadTx) -> bolt::Result<Option<Version>> {
    match meta(tx, STORAGE_VERSION)? {
        Some(text) => Ok(std::str::from_utf8(text).ok().and_then(|text| text.parse().ok())),
        None => Ok(meta(tx, TERM)?.map(|_| Version::new(3, 5))),
    }
}

/// Reads the revisions of the last scheduled and the last finished compaction.
pub fn compactions(tx: &ReadTx) -> bolt::Result<CompactionsOnFile> {
    let revision_at =
        |key| decoded_meta(tx, key, "a compact revision is malformed", compact_revision_from_bytes);
    Ok(CompactionsOnFile {
        scheduled: revision_at(SCHEDULED_COMPACT)?,
        finished: revision_at(FINISHED_COMPACT)?,
    })
}

/// An item visited by [`for_each_item`].
#[derive(Clone, Copy, Debug)]
pub enum Item<'tx> {
    Bucket { name: &'tx [u8] },
    Pair { bucket: &'tx [u8], key: &'tx [u8], value: &'tx [u8] },
}

/// Visits every bucket in name order, each followed by its key-value pairs.
pub fn for_each_item<'tx, E: From<bolt::Error>>(
    tx: &'tx ReadTx,
    mut visit: impl FnMut(Item<'tx>) -> Result<(), E>,
) -> Result<(), E> {
    let mut buckets = tx.root().cursor();
    let mut bucket = buckets.first()?;
    while let Some(entry) = bucket {
        let name = entry.key();
        visit(Item::Bucket { name })?;
        let mut pairs = tx.bucket_at(entry.bucket()?).scan(b"")?;
        while let Some(entry) = pairs.next_entry()? {
            visit(Item::Pair { bucket: name, key: entry.key(), value: entry.value() })?;
        }
        bucket = buckets.next()?;
    }
    Ok(())
}

/// Returns all key-value pairs of a bucket, in key order.
pub fn pairs(tx: &ReadTx, bucket: Bucket) -> bolt::Result<Vec<(&[u8], &[u8])>> {
    let mut pairs = Vec::new();
    let Some(bucket) = tx.bucket(bucket.name())? else { return Ok(pairs) };
    let mut scan = bucket.scan(b"")?;
    while let Some(pair) = scan.next_entry()? {
        pairs.push((pair.key(), pair.value()));
    }
    Ok(pairs)
}

/// Encodes the Raft configuration for the `meta` bucket, as Go's JSON of `raftpb.ConfState`.
pub fn conf_state_json(conf_state: &ConfState) -> Bytes {
    let mut members = serde_json::Map::new();
    let mut list = |name: &str, ids: &[u64]| {
        if !ids.is_empty() {
            members.insert(name.to_owned(), json!(ids));
        }
    };
    list("voters", &conf_state.voters);
    list("learners", &conf_state.learners);
    list("voters_outgoing", &conf_state.voters_outgoing);
    list("learners_next", &conf_state.learners_next);
    members.insert("auto_leave".to_owned(), json!(conf_state.auto_leave));
    // The map sorts its keys; Go writes them in the message's order.
    let order = ["voters", "learners", "voters_outgoing", "learners_next", "auto_leave"];
    let fields: Vec<String> = order
        .iter()
        .filter_map(|name| members.get(*name).map(|value| format!("{}:{value}", json!(name))))
        .collect();
    Bytes::from(format!("{{{}}}", fields.join(",")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conf_state_is_written_as_go_does() {
        let lone = ConfState::of_voters([10276657743932975437]);
        assert_eq!(&conf_state_json(&lone)[..], br#"{"voters":[10276657743932975437],"auto_leave":false}"#);
        let joint = ConfState {
            voters: vec![1, 2],
            learners: vec![3],
            voters_outgoing: vec![1],
            learners_next: vec![4],
            auto_leave: true,
        };
        let text: &[u8] =
            br#"{"voters":[1,2],"learners":[3],"voters_outgoing":[1],"learners_next":[4],"auto_leave":true}"#;
        assert_eq!(&conf_state_json(&joint)[..], text);
    }
}
