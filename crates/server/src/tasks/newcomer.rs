//! Asks each peer whether it remembers this member, before this member first answers that peer.
//!
//! A member that lost its directory while its peers were unreachable takes itself for a founder of a new cluster. It
//! would then vote with an empty log. So the raft stage of a founder ignores a peer until this task has asked it, or until
//! the member knows a leader. Only then can the member announce itself, and peers list it as started for that reason.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use membership::MemberId;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::network::AskError;
use crate::state::inputs::RaftInput;
use crate::state::lost_data::Loss;
use crate::state::shared::{Consensus, Local};

/// Generous, because a new cluster cannot elect a leader without the answers, however slow its machines are.
const ASK_LIMIT: Duration = Duration::from_secs(10);

pub async fn ask_peers(local: Arc<Local>, consensus: Arc<Consensus>) {
    let mut seen = BTreeSet::from([local.member_id]);
    let mut asking = JoinSet::new();
    while !has_known_leader(&consensus) {
        let cluster = consensus.cluster.load_full();
        let members = cluster.members().map(|member| (member.id, member.peer_urls.clone()));
        for (id, urls) in members.chain(local.repair.callers()).filter(|(id, _)| seen.insert(*id)) {
            asking.spawn(ask(local.clone(), consensus.clone(), id, urls));
        }
        sleep(local.config.heartbeat_interval / 2).await;
    }
}

fn has_known_leader(consensus: &Consensus) -> bool {
    consensus.leader_since.lock().is_some()
}

/// Asks one peer until it answers.
async fn ask(local: Arc<Local>, consensus: Arc<Consensus>, id: MemberId, urls: Vec<String>) {
    for url in urls.iter().cycle() {
        let answers = match local.network.ask_members(url, ASK_LIMIT).await {
            Ok(answer) if answer.cluster_id == local.cluster_id && !answer.members.is_empty() => vec![answer],
            // A proxy before the peer may pass only raft's messages.
            Err(AskError::Refused { status: 400..500, .. }) => Vec::new(),
            _ => {
                sleep(local.config.heartbeat_interval).await;
                continue;
            }
        };
        if let Some((answer, me)) = local.config.find_remembered(&answers)
            && !has_known_leader(&consensus)
        {
            let evidence =
                format!("this member began with an empty directory, but member {id} lists it as started");
            return local.stop_for_lost_data(me.id, evidence, &answer.members, Loss::Directory);
        }
        consensus.to_raft.send(RaftInput::Trust(id)).ok();
        return;
    }
}
