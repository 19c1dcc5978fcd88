//! Membership changes during a run: a new member joins as a learner and is promoted, then an old one leaves.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use membership::{Cluster, MemberId};
use parking_lot::Mutex;
use server::{Error, JoinAs, Server};
use tokio::time::sleep;

use crate::network::Wires;

/// Attempts at each step before the change is abandoned.
const TRIES: usize = 20;
const PAUSE: Duration = Duration::from_millis(300);

/// State shared between the membership change task and the simulation loop.
#[derive(Debug, Default)]
pub struct Orders {
    /// The number of an added member that the simulation must start.
    pub start: Option<usize>,
    /// Whether a change is in progress. Only one runs at a time.
    pub is_busy: bool,
    /// The number of members that have lost data, and are not repaired yet.
    pub harmed: usize,
    /// The members whose removal was ordered. A removal that has timed out may still be committed.
    leaving: BTreeSet<MemberId>,
}

impl Orders {
    /// Returns the number of voters that remain after the ordered removals.
    pub fn voters(&self, cluster: &Cluster) -> usize {
        cluster.members().filter(|member| !member.is_learner && !self.leaving.contains(&member.id)).count()
    }

    /// Orders the removal of `id`, unless the voters with intact data might then be no majority.
    fn order_removal(&mut self, id: MemberId, servers: &[Server]) -> bool {
        let is_safe = |server: &Server| self.voters(&server.cluster()) > 2 * self.harmed + 1;
        let may_leave = self.harmed == 0 || servers.iter().all(is_safe);
        self.leaving.extend(may_leave.then_some(id));
        may_leave
    }
}

/// Adds the member `number` at `url`, and removes `leaving` once the new one votes.
pub async fn replace(
    wires: Wires,
    number: usize,
    url: String,
    leaving: Option<MemberId>,
    orders: Arc<Mutex<Orders>>,
) {
    if let Some(id) = add(&wires, number, &url, &orders).await
        && promote(&wires, id).await
        && wait_until_all_know_voter(&wires, id).await
        && let Some(leaving) = leaving
        && orders.lock().order_removal(leaving, &wires.servers())
    {
        remove(&wires, leaving).await;
    }
    orders.lock().is_busy = false;
}

async fn add(wires: &Wires, number: usize, url: &str, orders: &Mutex<Orders>) -> Option<MemberId> {
    for _ in 0..TRIES {
        if let Some(server) = wires.any_server()
            && let Ok(_) | Err(Error::PeerUrlExists) =
                server.member_add(&[url.to_owned()], JoinAs::Learner).await
        {
            let cluster = server.cluster();
            let added = cluster.members().find(|member| member.peer_urls.iter().any(|it| it == url));
            if let Some(added) = added {
                orders.lock().start = Some(number);
                return Some(added.id);
            }
        }
        sleep(PAUSE).await;
    }
    None
}

async fn promote(wires: &Wires, id: MemberId) -> bool {
    for _ in 0..TRIES {
        if let Some(server) = wires.any_server()
            && let Ok(_) | Err(Error::MemberNotLearner) = server.member_promote(id, None).await
        {
            return true;
        }
        sleep(PAUSE).await;
    }
    false
}

/// Waits until every member knows of the new voter. If a leader is removed earlier and stops before the
/// others learn of the change, they wait forever for its vote and need a restore, as in etcd. For the same
/// reason, this returns `false` unless there are at least three voters.
async fn wait_until_all_know_voter(wires: &Wires, id: MemberId) -> bool {
    for _ in 0..TRIES {
        let servers = wires.servers();
        let knows = |server: &Server| {
            let cluster = server.cluster();
            let voters = cluster.members().filter(|member| !member.is_learner).count();
            voters >= 3 && cluster.member(id).is_some_and(|member| !member.is_learner)
        };
        let known_to_all =
            servers.first().is_some_and(|first| servers.len() == first.cluster().members().count());
        if known_to_all && servers.iter().all(knows) {
            return true;
        }
        sleep(PAUSE).await;
    }
    false
}

async fn remove(wires: &Wires, id: MemberId) {
    for _ in 0..TRIES {
        if let Some(server) = wires.any_server()
            && let Ok(_) | Err(Error::MemberNotFound) = server.member_remove(id).await
        {
            return;
        }
        sleep(PAUSE).await;
    }
}
