//! Reads the selected keys from a store.

use std::collections::BTreeMap;

use bytes::Bytes;
use mvcc::{KeyRange, MvccError, RangeQuery, ReadAt, Record, Revision, View, Want};

use super::Selector;

/// The value of a key, and the revision of its last put.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    pub value: Bytes,
    pub mod_revision: Revision,
}

pub type Versions = BTreeMap<Bytes, Version>;

/// Returns the selected keys as they were at `revision`.
pub fn select(view: &View, selectors: &[Selector], revision: Revision) -> Result<Versions, MvccError> {
    let read = |keys, want| {
        view.range(&RangeQuery { at: ReadAt::Revision(revision), want, ..RangeQuery::latest(keys) })
    };
    let mut keys = Vec::new();
    for selector in selectors {
        match selector {
            Selector::Key(key) => keys.push(key.clone()),
            Selector::Parent(_) => {
                let all = read(KeyRange::all(), Want::Keys)?;
                let all = all.iter().map(|record| parse(record).key);
                keys.extend(all.filter(|key| selector.contains(key)).map(Bytes::copy_from_slice));
            }
        }
    }
    let mut versions = Versions::new();
    for key in keys {
        if let Some(record) = read(KeyRange::One(key.clone()), Want::Records)?.iter().next().map(parse) {
            let mod_revision = Revision::from_wire(record.mod_revision).unwrap_or_default();
            versions.insert(key, Version { value: Bytes::copy_from_slice(record.value), mod_revision });
        }
    }
    Ok(versions)
}

fn parse(record: &[u8]) -> Record<'_> {
    Record::parse(record).expect("each record was parsed when the key index was built")
}
