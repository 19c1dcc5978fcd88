//! Detects corruption by comparing the members' hashes, which must be equal at equal revisions.
//!
//! Source: etcd `server/etcdserver/corrupt.go`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use apply::{AlarmKind, Command};
use membership::MemberId;
use mvcc::{KvHash, Revision};
use proto::etcdserverpb::AlarmRequest;
use proto::etcdserverpb::alarm_request::AlarmAction;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use crate::error::Error;
use crate::network::AskError;
use crate::requests::server::Server;
use crate::state::answers::HashKvAnswer;
use crate::state::shared::{Local, Store};

/// How long a member may take to hash its keys. Large stores take seconds.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// The member id in an alarm if no hash has a majority.
const UNKNOWN_MEMBER: MemberId = MemberId(0);

/// One peer's response to a hash request.
struct PeerHash {
    id: MemberId,
    answer: Result<HashKvAnswer, AskError>,
}

/// Checks that all keys are readable and hash to the same value as on the reachable peers. Runs before
/// the stages start, if the feature gate `InitialCorruptCheck` is on.
pub async fn check_at_start(server: &Server, local: &Local) -> Result<(), String> {
    let me = server.member_id();
    tracing::info!(local_member_id = %me, timeout = ?ANSWER_LIMIT, "starting initial corruption check");
    let own = server.hash_kv(None).await.map_err(|error| error.to_string())?;
    let mut differing = 0;
    for PeerHash { id, answer } in peer_hashes(server, local, own.hash_revision).await {
        let answer = match answer {
            Ok(answer) => answer,
            Err(error) => {
                tracing::warn!(
                    local_member_id = %me,
                    remote_peer_id = %id,
                    %error,
                    "failed hash kv request"
                );
                continue;
            }
        };
        if answer.hash == own.hash {
            continue;
        }
        if answer.compact_revision == own.compact_revision {
            differing += 1;
            tracing::warn!(
                local_member_id = %me,
                local_member_hash = own.hash,
                remote_peer_id = %id,
                remote_peer_hash = answer.hash,
                revision = own.hash_revision.get(),
                "found different hash values from remote peer"
            );
        } else {
            tracing::warn!(
                local_member_id = %me,
                remote_peer_id = %id,
                "found different compact revision values from remote peer"
            );
        }
    }
    if differing > 0 {
        return Err(format!("{me} found data inconsistency with peers"));
    }
    tracing::info!(
        local_member_id = %me,
        hash = own.hash,
        "initial corruption checking passed; no corruption"
    );
    Ok(())
}

/// Fetches every peer's hash of the keys up to `revision`.
async fn peer_hashes(server: &Server, local: &Local, revision: Revision) -> Vec<PeerHash> {
    let cluster = server.cluster();
    let mut asked = JoinSet::new();
    for member in cluster.members().filter(|member| member.id != server.member_id()) {
        let (network, cluster_id) = (local.network.clone(), local.cluster_id);
        let (id, urls) = (member.id, member.peer_urls.clone());
        asked.spawn(async move {
            let mut answer = Err(AskError::Unreachable("the member has no peer URL".to_owned()));
            for url in &urls {
                let asking = network.ask_hash_kv(url, cluster_id, revision.to_wire(), ANSWER_LIMIT);
                answer = asking.await;
                if !matches!(answer, Err(AskError::Unreachable(_))) {
                    break;
                }
            }
            PeerHash { id, answer }
        });
    }
    asked.join_all().await
}

async fn raise_corrupt(server: &Server, member: MemberId) {
    tracing::error!(remote_peer_id = %member, "found data corruption; raising an alarm");
    let request = AlarmRequest {
        member_id: member.0,
        action: AlarmAction::Activate as i32,
        alarm: AlarmKind::Corrupt.to_wire(),
    };
    if let Err(error) = server.propose(Command::Alarm(request)).await {
        tracing::warn!(%error, "failed to raise the CORRUPT alarm");
    }
}

/// Runs one periodic check and returns the corrupt members.
async fn compare_keys_once(server: &Server, local: &Local) -> Result<BTreeSet<MemberId>, Error> {
    let before = server.hash_kv(None).await?;
    let peers = peer_hashes(server, local, before.hash_revision).await;
    server.linearizable_view().await?;
    let after = server.hash_kv(None).await?;
    let mut corrupt = BTreeSet::new();
    let is_same_state =
        after.hash_revision == before.hash_revision && after.compact_revision == before.compact_revision;
    if is_same_state && after.hash != before.hash {
        corrupt.insert(server.member_id());
    }
    let number_of_peers_checked = peers.iter().filter(|peer| peer.answer.is_ok()).count();
    for PeerHash { id, answer } in peers {
        let Ok(answer) = answer else { continue };
        // After the linearizable read above, no healthy peer's answer is ahead of this member.
        let is_ahead = answer.revision > after.revision || answer.compact_revision > after.compact_revision;
        let differs = answer.compact_revision == before.compact_revision && answer.hash != before.hash;
        if is_ahead || differs {
            corrupt.insert(id);
        }
    }
    tracing::info!(number_of_peers_checked, "finished peer corruption check");
    Ok(corrupt)
}

/// Compares the members' keys every `--corrupt-check-time`, while this member leads.
pub async fn compare_keys(server: Server, local: Arc<Local>) {
    let Some(pause) = local.config.corrupt_check_interval else { return };
    tracing::info!(
        local_member_id = %server.member_id(),
        interval = golang::duration::format(pause),
        "enabled corruption checking"
    );
    let mut ticks = interval(pause);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Skip the first tick, which fires at once: the member has just read its data at start.
    ticks.tick().await;
    loop {
        ticks.tick().await;
        if !server.is_leader() {
            continue;
        }
        match compare_keys_once(&server, &local).await {
            Ok(corrupt) => {
                for member in corrupt {
                    raise_corrupt(&server, member).await;
                }
            }
            Err(error) => tracing::warn!(%error, "failed to check hash KV"),
        }
    }
}

/// Compares the hashes that the members computed while compacting (feature gate `CompactHashCheck`). This
/// needs no extra scan of the keys.
pub async fn compare_compactions(server: Server, local: Arc<Local>, store: Arc<Store>) {
    let Some(pause) = local.config.compact_hash_check_interval else { return };
    let mut ticks = interval(pause);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks.tick().await;
    let mut compared = Revision::ZERO;
    loop {
        ticks.tick().await;
        if !server.is_leader() {
            continue;
        }
        tracing::info!(
            local_member_id = %server.member_id(),
            timeout = ?ANSWER_LIMIT,
            "starting compact hash check"
        );
        let hashes = store.compaction_hashes.lock().newer_than(compared);
        let mut looked_at = 0;
        for own in hashes {
            looked_at += 1;
            let peers = peer_hashes(&server, &local, own.revision).await;
            let Some(verdict) = find_corrupt_members(server.member_id(), &own, &peers) else { continue };
            // Only a match advances `compared`. The next check finds a mismatch again, so a disarmed alarm is
            // raised again.
            if verdict.is_empty() {
                tracing::info!(
                    number_of_peers_checked = peers.len(),
                    revision = own.revision.get(),
                    compactRevision = own.compact_revision.map_or(-1, Revision::to_wire),
                    "successfully checked hash on whole cluster"
                );
                compared = own.revision;
            }
            for member in verdict {
                raise_corrupt(&server, member).await;
            }
            break;
        }
        tracing::info!(number_of_hashes_checked = looked_at, "finished compaction hash check");
    }
}

/// Returns the members that disagree with the majority's hash of one compaction. Returns `None` if all
/// comparable hashes agree but some peer gave no comparable hash.
fn find_corrupt_members(me: MemberId, own: &KvHash, peers: &[PeerHash]) -> Option<Vec<MemberId>> {
    let own_compact = own.compact_revision.map_or(-1, Revision::to_wire);
    let mut by_hash = BTreeMap::from([(own.hash, vec![me])]);
    let mut comparable = 0;
    for PeerHash { id, answer } in peers {
        match answer {
            Ok(answer) if answer.compact_revision == own_compact => {
                comparable += 1;
                by_hash.entry(answer.hash).or_default().push(*id);
            }
            Ok(_) => {
                tracing::warn!(
                    leader_id = %me,
                    peer_id = %id,
                    reason = "its compact revision differs",
                    "Skipped peer's hash"
                )
            }
            Err(error) => tracing::warn!(
                leader_id = %me,
                peer_id = %id,
                reason = %error,
                "Skipped peer's hash"
            ),
        }
    }
    if by_hash.len() == 1 {
        return (comparable == peers.len()).then(Vec::new);
    }
    for (hash, members) in &by_hash {
        tracing::error!(revision = own.revision.get(), hash, ?members, "Detected compaction hash mismatch");
    }
    let members = peers.len() + 1;
    let quorum = members / 2 + 1;
    let right = by_hash.iter().find(|(_, members)| members.len() >= quorum).map(|(hash, _)| *hash);
    match right {
        Some(right) => {
            by_hash.remove(&right);
            Some(by_hash.into_values().flatten().collect())
        }
        None => Some(vec![UNKNOWN_MEMBER]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: MemberId = MemberId(1);

    fn own(hash: u32) -> KvHash {
        KvHash { hash, revision: Revision::FIRST, compact_revision: None }
    }

    fn peer(id: u64, hash: u32) -> PeerHash {
        let answer = HashKvAnswer {
            hash,
            compact_revision: -1,
            hash_revision: Revision::FIRST,
            revision: Revision::FIRST,
        };
        PeerHash { id: MemberId(id), answer: Ok(answer) }
    }

    fn silent(id: u64) -> PeerHash {
        PeerHash { id: MemberId(id), answer: Err(AskError::Unreachable(String::new())) }
    }

    #[test]
    fn members_outside_the_majority_are_corrupt() {
        assert_eq!(find_corrupt_members(ME, &own(7), &[peer(2, 7), peer(3, 7)]), Some(vec![]));
        assert_eq!(find_corrupt_members(ME, &own(7), &[peer(2, 7), silent(3)]), None);
        assert_eq!(find_corrupt_members(ME, &own(7), &[peer(2, 7), peer(3, 8)]), Some(vec![MemberId(3)]));
        assert_eq!(find_corrupt_members(ME, &own(7), &[peer(2, 8), peer(3, 8)]), Some(vec![ME]));
        assert_eq!(find_corrupt_members(ME, &own(7), &[peer(2, 8), peer(3, 9)]), Some(vec![UNKNOWN_MEMBER]));
        assert_eq!(find_corrupt_members(ME, &own(7), &[peer(2, 8), silent(3)]), Some(vec![UNKNOWN_MEMBER]));
    }
}
