//! Shortens the wait for the first election (`--initial-election-tick-advance`).

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::state::inputs::RaftInput;
use crate::state::shared::{Consensus, Local};

/// Interval and number of a starting member's checks for a connected peer. After these 5 s its election
/// timeout has passed anyway. Source: etcd `server/etcdserver/server.go`.
const ADVANCE_POLL: Duration = Duration::from_millis(50);
const ADVANCE_POLLS: u32 = 100;

/// Skips most of the first election timeout if a peer is connected but no leader is known. Source: etcd
/// `server/etcdserver/server.go`, `adjustTicks`.
pub async fn advance_election(local: Arc<Local>, consensus: Arc<Consensus>) {
    let config = &local.config;
    let others: Vec<_> = {
        let cluster = consensus.cluster.load_full();
        cluster.members().map(|member| member.id).filter(|id| *id != local.member_id).collect()
    };
    if others.is_empty() || !config.initial_election_tick_advance {
        return;
    }
    for _ in 0..ADVANCE_POLLS {
        sleep(ADVANCE_POLL).await;
        if consensus.raft.leader().is_some() {
            return;
        }
        if others.iter().any(|id| local.network.active_for(*id).is_some()) {
            // Leave two ticks, so that the heartbeat of an existing leader can still arrive.
            let ticks = config.election_ticks().saturating_sub(2);
            tracing::info!(
                local_member_id = %local.member_id,
                forward_ticks = ticks,
                "initialized peer connections; fast-forwarding election ticks"
            );
            consensus.to_raft.send(RaftInput::AdvanceTicks(ticks)).ok();
            return;
        }
    }
}
