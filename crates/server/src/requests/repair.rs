//! What a member tells clients and peers about its repair.

use std::time::Duration;

use membership::{Member, MemberId};

use crate::requests::server::Server;
use crate::state::damage::FileHealth;
use crate::state::repair::Fitness;

const ASK_LIMIT: Duration = Duration::from_secs(1);

impl Server {
    /// Returns whether this member is silent or refilling. Its store may then be empty or old, so it serves no clients.
    pub fn is_repairing(&self) -> bool {
        self.shared.local.repair.is_active()
    }

    /// Returns whether this member runs without its files, which are damaged or lost.
    pub fn is_hollow(&self) -> bool {
        self.shared.local.repair.is_hollow()
    }

    pub fn fitness(&self) -> Fitness {
        if self.is_repairing() {
            return Fitness::Repairing;
        }
        match *self.shared.local.file_health.borrow() {
            FileHealth::Damaged(_) => Fitness::Damaged,
            FileHealth::Sound | FileHealth::Suspect(_) => Fitness::Sound,
        }
    }

    /// Returns the members for a peer that asks whether it has run before. The list of a refilling member may be years
    /// old, so it names none.
    pub fn members_for_peers(&self) -> Vec<Member> {
        let repair = &self.shared.local.repair;
        if repair.resumed.is_some() && repair.is_active() {
            return Vec::new();
        }
        self.cluster().members().cloned().collect()
    }

    /// Returns the connected peers that say that they are repairing, and so do not vote.
    pub(super) async fn repairing_peers(&self) -> Vec<MemberId> {
        let (cluster, network) = (self.cluster(), &self.shared.local.network);
        let connected = cluster.members().filter(|member| network.active_for(member.id).is_some());
        let urls = connected.flat_map(|member| member.peer_urls.iter().map(|url| (member.id, url)));
        let asked: Vec<_> = urls.map(|(id, url)| (id, network.ask_fitness(url, ASK_LIMIT))).collect();
        let mut repairing = Vec::new();
        for (id, answer) in asked {
            repairing.extend((answer.await == Ok(Fitness::Repairing)).then_some(id));
        }
        repairing
    }

    /// Notes a peer of this cluster that is not in the member list. A member without data finds its cluster that way.
    pub fn note_caller(&self, id: MemberId, urls: &[String]) {
        self.shared.local.repair.note_caller(id, urls);
    }
}
