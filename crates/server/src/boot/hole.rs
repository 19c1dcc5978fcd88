//! Decides whether the bytes after the last readable record of the WAL may be cut off.
//!
//! After a power cut, every member may have a hole in its last write, with intact records after it. Nothing
//! in that write was acknowledged, so the WAL is cut at the hole. A damaged sector looks the same, but
//! cutting there would drop acknowledged entries. So the member refuses to start if there is evidence that
//! the hole was once synced:
//!
//! | evidence | holds for |
//! |---|---|
//! | the database file has applied an entry after the hole | a file that Kelson wrote last, or a sole voter ([`super::file_ahead`]) |
//! | the same, and the later records come from several of etcd's writes | a file that etcd wrote last |
//! | a later record commits an entry after the hole | a sole voter, which commits only synced entries |
//! | a snapshot record and a further record follow the hole | every member |
//!
//! The number of later records is no evidence, because one write can hold any number of entries and hard states.

use membership::{Cluster, MemberId};
use raft::{ConfChangeV2, Index};
use storage::Applied;
use wal::{Damage, Evidence, LaterRecords, Repair};

use super::{BootError, LogState};
use crate::stages::backend::restore;

/// Returns the error for a hole that was once synced.
pub(super) fn damage(repair: &Repair, evidence: Evidence) -> BootError {
    let (path, offset) = (repair.segment.clone(), repair.offset);
    BootError::Wal(wal::Error::Corrupt { path, offset, damage: Damage::Hole(evidence) })
}

/// Returns the evidence, in the records after a hole, that the hole was once synced. `cluster` and `applied`
/// come from the database file.
pub(super) fn evidence(
    later: &LaterRecords,
    log: &LogState,
    me: MemberId,
    cluster: &Cluster,
    applied: Applied,
) -> Option<Evidence> {
    later.evidence(log.last_index(), applied.index, || is_lone(log, me, cluster, applied.index))
}

/// Returns whether this member was certainly the only voter at the end of the readable log.
fn is_lone(log: &LogState, me: MemberId, cluster: &Cluster, applied: Index) -> bool {
    let mut conf_state = match cluster.members().next() {
        Some(_) => restore::conf_state_of(cluster),
        None => log.conf_state(),
    };
    for entry in log.entries.iter().filter(|entry| entry.index > applied) {
        match ConfChangeV2::from_entry(entry) {
            Ok(None) => {}
            Ok(Some(change)) if entry.index <= log.hard_state.commit => match conf_state.after(&change) {
                // The apply stage may have rejected a removal, so the removal of a voter leaves the voters uncertain.
                Ok(next) if next.voters.len() >= conf_state.voters.len() => conf_state = next,
                _ => return false,
            },
            Ok(Some(_)) | Err(_) => return false,
        }
    }
    conf_state.voters == [me.0]
}
