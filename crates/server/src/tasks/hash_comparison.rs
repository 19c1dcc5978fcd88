//! Compares the members' hashes after each compaction, and reports a difference as the condition `HashMismatch`.
//!
//! Every compaction hashes the records that it covers, so the comparison reads no key. Each member fetches those
//! hashes from its peers, and so needs no leader to learn of a difference. Go's etcd and older releases lack the
//! route and are left out: their `/members/hashkv` may hash the whole store, and Go applies nothing meanwhile.
//!
//! Nothing but the condition follows from a difference, because the majority may be the wrong side. The checks that
//! etcd's flags enable, and that raise the CORRUPT alarm, are in [`super::corruption`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use membership::{Cluster, Machine, Member, MemberId, Repair};
use mvcc::{KvHash, Revision};

use crate::network::AskError;
use crate::requests::server::Server;
use crate::state::conditions::{Condition, ConditionKind};
use crate::state::shared::Local;

/// How often this member looks for a new hash of its own.
const POLL: Duration = Duration::from_secs(1);

/// The peers are asked again while one lacks the newest hash or differs. The pause doubles up to this limit.
const RETRY_MAX: Duration = Duration::from_secs(8);

/// The hashes of each member that can be compared, newest first. A peer that is down keeps its last answer.
type Hashes = BTreeMap<MemberId, Vec<KvHash>>;

/// The members that have hashed one compaction, by their hash.
#[derive(Debug, PartialEq, Eq)]
struct Mismatch {
    revision: Revision,
    sides: BTreeMap<u32, Vec<MemberId>>,
}

pub async fn compare_hashes(server: Server, local: Arc<Local>) {
    let mut hashes = Hashes::new();
    let mut pause = POLL;
    // When to ask the peers again; `None` once all of them agree on the newest hash.
    let mut due = None;
    loop {
        local.clock.next_beat(POLL).await;
        let own = server.kept_hashes().hashes;
        let newest = own.first().copied();
        if hashes.insert(local.member_id, own).unwrap_or_default().first() != newest.as_ref() {
            (pause, due) = (POLL, Some(Duration::ZERO));
        }
        if due.is_none_or(|due| local.clock.elapsed() < due) {
            continue;
        }
        let cluster = server.cluster();
        let all_answered = ask_peers(&local, &cluster, &mut hashes).await;
        let mismatch = find_mismatch(local.member_id, &hashes);
        let condition = mismatch.map(|mismatch| describe(&server, &cluster, &mismatch));
        let all_agree = |newest| all_answered && hashes.values().all(|kept| kept.contains(&newest));
        due = (!newest.is_none_or(all_agree)).then(|| local.clock.elapsed() + pause);
        pause = RETRY_MAX.min(2 * pause);
        local.conditions.replace(ConditionKind::HashMismatch, condition);
    }
}

/// Updates the peers' entries in `hashes`. Returns whether every peer was reached.
async fn ask_peers(local: &Local, cluster: &Cluster, hashes: &mut Hashes) -> bool {
    hashes.retain(|id, _| *id == local.member_id || cluster.member(*id).is_some());
    let mut all_answered = true;
    for peer in cluster.members().filter(|member| member.id != local.member_id) {
        match ask_peer(local, peer).await {
            Ok(kept) => drop(hashes.insert(peer.id, kept)),
            Err(AskError::Refused { status: 404, .. }) => drop(hashes.remove(&peer.id)),
            Err(_) => all_answered = false,
        }
    }
    all_answered
}

async fn ask_peer(local: &Local, peer: &Member) -> Result<Vec<KvHash>, AskError> {
    let mut error = AskError::Unreachable("the member is not connected".to_owned());
    for url in peer.peer_urls.iter().filter(|_| local.network.active_for(peer.id).is_some()) {
        match local.network.ask_kept_hashes(url, local.config.request_timeout()).await {
            Ok(kept) if (kept.cluster_id, kept.member_id) == (local.cluster_id, peer.id) => {
                return Ok(kept.hashes);
            }
            Ok(_) => error = AskError::Malformed("another member has answered".to_owned()),
            Err(other) => error = other,
        }
    }
    Err(error)
}

/// Compares `me` with each peer at the newest compaction that both have hashed. Returns the newest of those
/// compactions at which they differ.
fn find_mismatch(me: MemberId, hashes: &Hashes) -> Option<Mismatch> {
    let hash_at = |kept: &[KvHash], at: &KvHash| {
        let is_same = |it: &&KvHash| (it.revision, it.compact_revision) == (at.revision, at.compact_revision);
        kept.iter().find(is_same).map(|it| it.hash)
    };
    let own = hashes.get(&me)?;
    let shared = hashes.values().filter_map(|kept| own.iter().find_map(|at| Some((at, hash_at(kept, at)?))));
    let (at, _) = shared.filter(|(own, theirs)| own.hash != *theirs).max_by_key(|(own, _)| own.revision)?;
    let mut sides = BTreeMap::<_, Vec<_>>::new();
    for (id, kept) in hashes {
        if let Some(hash) = hash_at(kept, at) {
            sides.entry(hash).or_default().push(*id);
        }
    }
    Some(Mismatch { revision: at.revision, sides })
}

impl Mismatch {
    /// Returns the members whose hash differs from that of a majority of the `voters`, or `None` if no hash has such
    /// a majority.
    fn odd_members(&self, voters: &[MemberId]) -> Option<Vec<MemberId>> {
        let is_majority =
            |side: &&Vec<MemberId>| 2 * side.iter().filter(|id| voters.contains(id)).count() > voters.len();
        let majority = self.sides.values().find(is_majority)?;
        Some(self.sides.values().filter(|side| *side != majority).flatten().copied().collect())
    }
}

fn describe(server: &Server, cluster: &Cluster, mismatch: &Mismatch) -> Condition {
    let names = |ids: &[MemberId]| ids.iter().map(|id| server.member_name(*id)).collect::<Vec<_>>();
    let voters: Vec<_> =
        cluster.members().filter(|member| !member.is_learner).map(|member| member.id).collect();
    let odd = mismatch.odd_members(&voters);
    let only_odd = odd.as_deref().filter(|odd| odd.len() == 1).and_then(|odd| cluster.member(odd[0]));
    let machine = only_odd.map_or_else(Machine::unknown, |member| {
        Machine::remote(&server.member_name(member.id), &member.peer_urls.join(","))
    });
    let repair = server.refill(&machine.name).map_or_else(
        || {
            let replace = Repair::Replace { id: only_odd.map(|member| member.id), machine };
            format!("save a snapshot of that member, {replace}")
        },
        |refill| refill.to_string(),
    );
    let (summary, caution) = match &odd {
        Some(odd) => (
            format!("the majority differs from {}", names(odd).join(" and ")),
            "the majority may be the wrong side, so first compare the keys that each member serves",
        ),
        None => (
            "no hash has a majority".to_owned(),
            "compare the keys that each member serves to find the wrong side",
        ),
    };
    let help = format!(
        "{caution} (etcdctl get --prefix \"\" --consistency=s). To discard the data of {}: {repair}",
        only_odd.map_or_else(|| "one member at a time".to_owned(), |member| server.member_name(member.id))
    );
    let side = |(hash, ids): (&u32, &Vec<MemberId>)| format!("{hash} on {}", names(ids).join(" and "));
    Condition::new(ConditionKind::HashMismatch, "the members' data differ", help)
        .summarised(summary)
        .with("revision", mismatch.revision.get())
        .with("hashes", mismatch.sides.iter().map(side).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns what member 1 concludes. Each member has a list of revisions and hashes; the first three members vote.
    fn verdict(members: &[&[(u64, u32)]]) -> Option<(u64, Option<Vec<u64>>)> {
        let hash = |&(revision, hash): &(u64, u32)| KvHash {
            hash,
            revision: Revision::new(revision).unwrap(),
            compact_revision: None,
        };
        let hashes = (1..).zip(members).map(|(id, kept)| (MemberId(id), kept.iter().map(hash).collect()));
        let mismatch = find_mismatch(MemberId(1), &hashes.collect())?;
        let odd = mismatch.odd_members(&[1, 2, 3].map(MemberId));
        Some((mismatch.revision.get(), odd.map(|odd| odd.iter().map(|id| id.0).collect())))
    }

    #[test]
    fn only_hashes_of_the_same_compaction_can_differ() {
        assert_eq!(verdict(&[&[(9, 1), (5, 2)], &[(5, 2)], &[]]), None, "one lags, and one has restarted");
        assert_eq!(verdict(&[&[], &[(5, 2)], &[(5, 3)]]), None);
        let at = |compact_revision, hash| vec![KvHash { hash, revision: Revision::MAX, compact_revision }];
        let hashes = Hashes::from([(MemberId(1), at(None, 1)), (MemberId(2), at(Some(Revision::FIRST), 2))]);
        assert_eq!(find_mismatch(MemberId(1), &hashes), None);
    }

    #[test]
    fn a_majority_of_the_voters_names_the_odd_members() {
        assert_eq!(verdict(&[&[(5, 1)], &[(5, 1)], &[(5, 2)]]), Some((5, Some(vec![3]))));
        assert_eq!(verdict(&[&[(5, 2)], &[(5, 1)], &[(5, 1)]]), Some((5, Some(vec![1]))));
        assert_eq!(verdict(&[&[(5, 1)], &[(5, 1)], &[(5, 1)], &[(5, 2)]]), Some((5, Some(vec![4]))));
        assert_eq!(verdict(&[&[(5, 1)], &[(5, 2)], &[(5, 3)]]), Some((5, None)));
        assert_eq!(
            verdict(&[&[(5, 1)], &[(5, 2)], &[], &[(5, 1)]]),
            Some((5, None)),
            "a learner is no voter"
        );
    }

    #[test]
    fn a_mismatch_lasts_until_the_odd_member_agrees_on_a_later_compaction() {
        let right: &[_] = &[(9, 7), (5, 1)];
        assert_eq!(verdict(&[right, right, &[(5, 2)]]), Some((5, Some(vec![3]))));
        assert_eq!(verdict(&[right, right, &[(9, 7), (5, 2)]]), None);
    }
}
