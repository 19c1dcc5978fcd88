//! Finds out which member a directory belongs to, and makes that member the only voter.

use std::collections::BTreeSet;

use disk::Disk;
use membership::{Attributes, Cluster, ClusterId, Member, MemberChange, MemberId};
use raft::{ConfChangeType, ConfChangeV2, EntryId, Index, Term};
use storage::{Bucket, v2_store};

use crate::error::{Error, Result};
use crate::files;
use crate::image::{Image, Tables};
use crate::log::Log;
use crate::plan::{Options, Others};

/// The peer URL of a member whose record is lost. Source: etcd's `--force-new-cluster`.
const DEFAULT_PEER_URL: &str = "http://localhost:2380";

pub(crate) fn cluster_of(tables: &Tables) -> Result<Cluster> {
    replay::tables::cluster(tables).map_err(|error| Error::Unloadable(error.to_string()))
}

/// Replaces a damaged list of members by the one in the newest readable `.snap` file.
pub(crate) fn restore_list(disk: &dyn Disk, options: &Options, log: &Log, image: &mut Image) {
    let names = files::names(disk, &options.paths.snap_dir()).unwrap_or_default();
    let members = names.iter().rev().find_map(|name| {
        let (term, index) = name.to_str()?.strip_suffix(".snap")?.split_once('-')?;
        let [term, index] = [term, index].map(|digits| u64::from_str_radix(digits, 16).ok());
        let id = EntryId::new(Term(term?), Index(index.filter(|index| *index < u64::MAX)?));
        // A later change that the image has applied would be missing.
        let changes = log.after(id.index).iter().filter(|entry| entry.kind != raft::EntryKind::Normal);
        let is_current = changes.take_while(|entry| entry.index <= image.applied().index).count() == 0;
        let tree = storage::read_v2_store(disk, &options.paths.snap_dir(), id).ok().filter(|_| is_current)?;
        v2_store::members(&tree).ok().filter(|members| !members.is_empty())
    });
    let Some(members) = members else { return };
    image.tables.0.remove(&Bucket::Members);
    let mut cluster = Cluster::default();
    for write in members.into_iter().flat_map(|member| cluster.apply(MemberChange::Add(member))) {
        image.tables.apply(write.into());
    }
    image.broken.remove(&Bucket::Members);
}

/// The recovered member and its cluster.
pub(crate) struct Identity {
    pub member_id: MemberId,
    pub cluster_id: ClusterId,
    pub cluster: Cluster,
}

impl Identity {
    /// Makes this member the only voter in the tables of `image`. Adds what the operator must know to `notes`.
    pub fn settle(
        options: &Options,
        log: &Log,
        image: &mut Image,
        notes: &mut Vec<String>,
    ) -> Result<Identity> {
        let mut cluster = cluster_of(&image.tables)?;
        let (member_id, cluster_id) = match &log.ids {
            Some(ids) => (MemberId(ids.node_id), ClusterId(ids.cluster_id)),
            None => {
                let ids = ids_without_log(&cluster, options)?;
                notes.push(format!(
                    "only the log held the cluster's id; the new one, {}, is the same if the members never changed",
                    ids.1
                ));
                ids
            }
        };
        let others: Vec<Member> =
            cluster.members().filter(|member| member.id != member_id).cloned().collect();
        let mut voters: Vec<String> = others.iter().filter(|other| !other.is_learner).map(describe).collect();
        let is_new =
            |id: &MemberId| *id != member_id && cluster.member(*id).is_none_or(|known| known.is_learner);
        voters.extend(later_voters(log, image.applied().index).filter(is_new).map(|id| id.to_string()));
        let me = cluster.member(member_id).cloned();
        let is_lone = voters.is_empty() && me.is_some() && !image.broken.contains(&Bucket::Members);
        if !is_lone && options.others == Others::Refuse {
            return Err(Error::OtherVoters(voters));
        }
        let mut changes = Vec::new();
        match me {
            Some(me) => changes.extend(me.is_learner.then_some(MemberChange::Promote(member_id))),
            None => {
                notes.push(format!(
                    "the member's peer URL is lost: set it with etcdctl member update {member_id}"
                ));
                let (peer_urls, attributes) = (vec![DEFAULT_PEER_URL.to_owned()], Attributes::default());
                changes.push(MemberChange::Add(Member {
                    id: member_id,
                    peer_urls,
                    is_learner: false,
                    attributes,
                }));
            }
        }
        if options.others == Others::Remove && !others.is_empty() {
            let names: Vec<String> = others.iter().map(describe).collect();
            notes.push(format!("all other members are removed: {}", names.join(", ")));
            changes.extend(others.iter().map(|other| MemberChange::Remove(other.id)));
        }
        for write in changes.into_iter().flat_map(|change| cluster.apply(change)) {
            image.tables.apply(write.into());
        }
        // The member may have been removed itself.
        let key = member_id.to_string().into();
        image.tables.apply(storage::Write { bucket: Bucket::MembersRemoved, key, value: None });
        Ok(Identity { member_id, cluster_id, cluster: cluster_of(&image.tables)? })
    }
}

/// Returns the voters that the log shows after `applied`, for example beyond a hole.
fn later_voters(log: &Log, applied: Index) -> impl Iterator<Item = MemberId> {
    let snapshot =
        log.snapshots.iter().filter(|record| record.index > applied).max_by_key(|record| record.index);
    let conf_state = snapshot.and_then(|record| record.conf_state.as_ref());
    let mut voters: BTreeSet<u64> = conf_state.into_iter().flat_map(|it| it.voters.iter().copied()).collect();
    let entries = log.after(snapshot.map_or(applied, |record| record.index));
    let changes = entries.iter().filter_map(|entry| ConfChangeV2::from_entry(entry).ok()?);
    for single in changes.flat_map(|change| change.changes) {
        match single.change {
            ConfChangeType::AddNode => _ = voters.insert(single.node_id),
            ConfChangeType::RemoveNode => _ = voters.remove(&single.node_id),
            ConfChangeType::AddLearnerNode | ConfChangeType::UpdateNode => {}
        }
    }
    voters.into_iter().map(MemberId)
}

fn ids_without_log(cluster: &Cluster, options: &Options) -> Result<(MemberId, ClusterId)> {
    let mut candidates = cluster.members().filter(|member| match &options.name {
        Some(name) => member.attributes.name == *name,
        None => !member.is_learner,
    });
    match (candidates.next(), candidates.next()) {
        (Some(me), None) => Ok((me.id, cluster.id_at_bootstrap())),
        _ => Err(Error::UnknownMember(cluster.members().map(describe).collect())),
    }
}

fn describe(member: &Member) -> String {
    match member.is_started() {
        true => format!("{} ({})", member.attributes.name.escape_debug(), member.id),
        false => member.id.to_string(),
    }
}
