//! Reads the Kubernetes object that one put has stored.

use k8s::{Encoding, Metadata, ObjectKey};
use mvcc::{Record, RevisionPair, ViewCell};

use crate::counts::{LastRead, Moment, Row};
use crate::groups::Name;
use crate::place::Place;

/// Kubernetes' limit for the name of a field manager.
const WRITER_LEN_MAX: usize = 128;

pub struct Object {
    /// Empty if the key has no place.
    pub name: Name,
    pub writer: Option<String>,
    /// Whether the key may be that of this object. With an `--etcd-prefix` such as `/registry/prod`, a node's key
    /// looks like that of the kind `prod` in the namespace `minions`.
    pub fits_key: bool,
}

impl Object {
    /// Returns `None` if the put is compacted or not an object. Holds a view only for this one read.
    ///
    /// An unreadable record gives `None` too: statistics must not stop a member that can still serve its clients.
    pub fn read(views: &ViewCell, at: RevisionPair) -> Option<Object> {
        let bytes = views.load().record(at).ok()??;
        let record = Record::parse(&bytes).ok()?;
        let metadata = Metadata::read(record.value)?;
        let fits_key = metadata.encoding == Encoding::Encrypted
            || ObjectKey::parse(record.key).is_some_and(|key| key.namespace == metadata.namespace.as_deref());
        let name = Name::of(Place::of(record.key).unwrap_or_default());
        Some(Object { name, writer: metadata.writer.filter(|name| name.len() <= WRITER_LEN_MAX), fits_key })
    }

    /// Reads the newest put of a row, and notes its writer there.
    pub fn read_newest(views: &ViewCell, row: &mut Row, now: Moment) -> Option<Object> {
        let put = row.stored.newest_put?;
        let object = Object::read(views, put);
        let writer = object.as_ref().and_then(|object| object.writer.clone());
        row.last_read = Some(LastRead { at: now.at, put, writer });
        object
    }
}
