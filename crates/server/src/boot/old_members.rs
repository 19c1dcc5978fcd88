//! Corrects, at start, the member records that older releases of etcd left in the database file.
//!
//! etcd 3.5 reads its members from the v2 store, and its database file can be wrong. A 3.6 file may inherit
//! the first two defects:
//!
//! - Until 3.5.20, voters may be marked as learners.
//! - Until 3.5.26, removed members may remain.
//! - Before 3.5.20, records were never updated with names, client URLs or new peer URLs.
//!
//! Raft's configuration in the WAL corrects the first two defects. The v2 store in the `.snap` file and the
//! entries after that snapshot correct the third.

use std::path::Path;

use apply::{Command, Request};
use bolt::Db;
use membership::{Attributes, Cluster, Member, MemberChange, MemberId};
use raft::{ConfChangeV2, ConfState, EntryId, EntryKind, Index};
use storage::{Buckets, Write, v2_store};

use super::{BootError, Dir, LogState, Result};
use crate::stages::apply::member_change_of;
use crate::stages::apply::old_members::{MEMBERS_ARE_RELIABLE, V2_STORE_ENDS, conform, copy_names_and_urls};
use crate::stages::backend::restore;

impl Dir<'_> {
    /// Returns the members in the `.snap` file of the log's snapshot, or no members if that file cannot be read.
    pub(super) fn members_of_snapshot(&self, log: &LogState) -> Vec<Member> {
        let Some(record) = &log.snapshot else { return Vec::new() };
        let id = EntryId::new(record.term, record.index);
        let read = storage::read_v2_store(self.disk.as_ref(), &self.snap_dir, id);
        let members = read.map_err(|error| error.to_string()).and_then(|tree| {
            warn_of_v2_keys(&tree);
            v2_store::members(&tree).map_err(|error| error.to_string())
        });
        members.unwrap_or_else(|error| {
            tracing::warn!(snapshot_index = id.index.0, error, "cannot read the members of a snapshot file");
            Vec::new()
        })
    }
}

fn warn_of_v2_keys(tree: &[u8]) {
    if let Ok(count @ 1..) = v2_store::lasting_keys(tree).map(|keys| keys.len()) {
        tracing::warn!(
            count,
            help = "if you need them, copy the .snap files of the data directory now: new ones will replace them",
            "dropping the keys of the v2 API"
        );
    }
}

/// Returns the corrected members of the database file, and the writes that save the corrections.
pub(super) fn corrected(
    db: &Db,
    path: &Path,
    log: &LogState,
    of_snapshot: impl FnOnce() -> Vec<Member>,
) -> Result<(Cluster, Vec<Write>)> {
    let failed = |error: bolt::Error| BootError::File { path: path.to_owned(), error };
    let tx = db.begin_read();
    let version = storage::storage_version(&tx).map_err(failed)?;
    let mut cluster = restore::cluster(&tx, path).map_err(BootError::Data)?;
    if version.is_some_and(|version| version >= MEMBERS_ARE_RELIABLE) {
        return Ok((cluster, Vec::new()));
    }
    let applied = storage::applied(&tx).map_err(failed)?;
    let Some(mut conf_state) = configuration_at(log, applied.index)? else {
        return Ok((cluster, Vec::new()));
    };
    if !log.reaches(applied) {
        // Keep members that may have joined after the end of the log.
        let unknown = cluster.members().map(|member| member.id.0).filter(|id| !conf_state.contains(*id));
        conf_state.learners.extend(unknown.collect::<Vec<_>>());
    }
    let mut writes = conform(&mut cluster, &conf_state);
    if log.reaches(applied) && version.is_none_or(|version| version < V2_STORE_ENDS) {
        let known = known_at(log, applied.index, &cluster, of_snapshot());
        writes.extend(copy_names_and_urls(&mut cluster, known.members()));
    }
    Ok((cluster, writes))
}

pub(super) fn save(db: &Db, path: &Path, writes: &[Write]) -> Result<()> {
    if writes.is_empty() {
        return Ok(());
    }
    let failed = |error: bolt::Error| BootError::File { path: path.to_owned(), error };
    let mut tx = db.begin_write().map_err(failed)?;
    let buckets = Buckets::open(&mut tx).map_err(failed)?;
    writes.iter().try_for_each(|write| buckets.apply(&mut tx, write)).map_err(failed)?;
    tx.commit().map_err(failed)
}

/// Returns the members as etcd 3.5 sees them at `index`. Starts from the snapshot's records, or else those of
/// the database file, and replays the log.
fn known_at(log: &LogState, index: Index, of_file: &Cluster, of_snapshot: Vec<Member>) -> Cluster {
    let mut known = of_file.clone();
    // Skip members that were removed after the snapshot.
    for member in of_snapshot.into_iter().filter(|member| of_file.member(member.id).is_some()) {
        known.apply(MemberChange::Add(member));
    }
    for entry in log.entries.iter().filter(|entry| entry.index <= index) {
        if entry.kind != EntryKind::Normal {
            if let Ok(Some(change @ MemberChange::UpdatePeerUrls { .. })) = member_change_of(entry)
                && known.validate(&change, usize::MAX).is_ok()
            {
                known.apply(change);
            }
            continue;
        }
        let request = Request::decode(entry.data.clone()).map(|request| request.command);
        if let Ok(Command::MemberAttrSet(request)) = request {
            let published = request.member_attributes.unwrap_or_default();
            let attributes = Attributes { name: published.name, client_urls: published.client_urls };
            known.set_attributes(MemberId(request.member_id), attributes);
        }
    }
    known
}

/// Returns raft's configuration at `index`, or `None` if the log does not record it.
fn configuration_at(log: &LogState, index: Index) -> Result<Option<ConfState>> {
    let mut conf_state = match &log.snapshot {
        None => ConfState::default(),
        // Snapshot records before 3.5 have no configuration.
        Some(record) => match &record.conf_state {
            Some(conf_state) => conf_state.clone(),
            None => return Ok(None),
        },
    };
    for entry in log.entries.iter().filter(|entry| entry.index <= index) {
        let change = ConfChangeV2::from_entry(entry)
            .map_err(|error| BootError::Data(format!("entry {} of the log: {error}", entry.index)))?;
        // Replaying a rejected change is harmless: it concerns no member in the database file.
        if let Some(change) = change
            && let Ok(next) = conf_state.after(&change)
        {
            conf_state = next;
        }
    }
    Ok(if conf_state.is_empty() { None } else { Some(conf_state) })
}

#[cfg(test)]
mod tests {
    use auth::Caller;
    use disk::{Disk, MemDisk, OpenMode};
    use proto::membershippb::{self, ClusterMemberAttrSetRequest};
    use raft::{ConfChange, Entry, HardState, Index, Term};

    use super::*;

    fn member(id: u64, is_learner: bool) -> Member {
        Member {
            id: MemberId(id),
            peer_urls: vec![format!("http://m{id}:2380")],
            is_learner,
            attributes: Attributes::default(),
        }
    }

    #[test]
    fn members_of_an_old_file_agree_with_the_log() {
        let path = Path::new("db");
        let db = Db::open(MemDisk::new().open(path, OpenMode::CreateNew).unwrap(), bolt::Options::default());
        let db = db.unwrap();
        storage::make_buckets(&db).unwrap();
        let mut tx = db.begin_write().unwrap();
        let buckets = Buckets::open(&mut tx).unwrap();
        let mut cluster = Cluster::default();
        // According to the log, member 2 was promoted since, and member 3 has left.
        let added = [member(1, false), member(2, true), member(3, false), member(4, true)];
        let mut writes: Vec<Write> = Vec::new();
        for member in added {
            writes.extend(cluster.apply(MemberChange::Add(member)).into_iter().map(Write::from));
        }
        writes.push(Write::meta(storage::CONSISTENT_INDEX, 7_u64.to_be_bytes().to_vec()));
        writes.push(Write::meta(storage::TERM, 1_u64.to_be_bytes().to_vec()));
        writes.iter().for_each(|write| buckets.apply(&mut tx, write).unwrap());
        tx.commit().unwrap();

        let changes = [
            ConfChange::add_node(1),
            ConfChange::add_learner(2),
            ConfChange::add_node(3),
            ConfChange::add_learner(4),
            ConfChange::add_node(2),
            ConfChange::remove_node(3),
            ConfChange { node_id: 0, ..ConfChange::remove_node(1) },
            // Not applied yet.
            ConfChange::remove_node(4),
        ];
        let entries = (1..).zip(changes);
        let entries =
            entries.map(|(at, change)| Entry { index: Index(at), term: Term(1), ..change.to_entry() });
        let log = LogState { hard_state: HardState::default(), snapshot: None, entries: entries.collect() };
        for _ in 0..2 {
            let (_, writes) = corrected(&db, path, &log, Vec::new).unwrap();
            save(&db, path, &writes).unwrap();
            let cluster = restore::cluster(&db.begin_read(), path).unwrap();
            let found: Vec<_> = cluster.members().map(|member| (member.id.0, member.is_learner)).collect();
            assert_eq!(found, [(1, false), (2, false), (4, true)]);
            assert!(cluster.is_removed(MemberId(3)));
        }
    }

    /// The situation of the first member that is upgraded from etcd 3.5.15.
    #[test]
    fn names_and_urls_come_from_the_snapshot_and_later_entries() {
        let mut cluster = Cluster::default();
        for id in 1..=3 {
            cluster.apply(MemberChange::Add(member(id, false)));
        }
        let named =
            |id| Attributes { name: format!("m{id}"), client_urls: vec![format!("http://m{id}:2379")] };
        let moved = |id| Member { peer_urls: vec![format!("http://moved{id}:2380")], ..member(id, false) };
        let tree = {
            let mut cluster = Cluster::default();
            cluster.apply(MemberChange::Add(Member { attributes: named(1), ..member(1, false) }));
            cluster.apply(MemberChange::Add(moved(2)));
            cluster.apply(MemberChange::Add(Member { attributes: named(9), ..member(9, false) }));
            v2_store::dump(&cluster, Index(10))
        };

        let publish = |id, attributes: Attributes| {
            let request = ClusterMemberAttrSetRequest {
                member_id: id,
                member_attributes: Some(membershippb::Attributes {
                    name: attributes.name,
                    client_urls: attributes.client_urls,
                }),
            };
            let request =
                Request { id: 7, caller: Caller::default(), command: Command::MemberAttrSet(request) };
            Entry { data: request.encode(), ..Entry::default() }
        };
        let change =
            ConfChange { context: MemberChange::context(&moved(3)).into(), ..ConfChange::update_node(3) };
        let entries = [publish(2, named(2)), change.to_entry(), publish(3, named(3)), publish(1, named(7))];
        let entries = (11..).zip(entries).map(|(at, entry)| Entry { index: Index(at), ..entry }).collect();
        let log = LogState { hard_state: HardState::default(), snapshot: None, entries };

        let known = known_at(&log, Index(13), &cluster, v2_store::members(&tree).unwrap());
        assert!(!copy_names_and_urls(&mut cluster, known.members()).is_empty());
        let expected = [
            Member { attributes: named(1), ..member(1, false) },
            Member { attributes: named(2), ..moved(2) },
            Member { attributes: named(3), ..moved(3) },
        ];
        assert!(cluster.members().eq(&expected), "{cluster:?}");
        assert!(copy_names_and_urls(&mut cluster, known.members()).is_empty());
    }
}
