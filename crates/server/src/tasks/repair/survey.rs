//! Asks the other members who belongs to the cluster, and which of them can vote.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use membership::{Member, MemberId};

use super::Repairer;
use crate::network::{AskError, RemoteCluster};
use crate::state::repair::{Fitness, Marker};

const ASK_LIMIT_MIN: Duration = Duration::from_secs(1);

/// The cluster's voters, as this member finds them.
pub(super) struct Voters {
    /// The other voters. One that does not answer has no fitness.
    others: Vec<(MemberId, Option<Fitness>)>,
    includes_this_member: bool,
}

impl Voters {
    fn with(&self, fitness: Fitness) -> impl Iterator<Item = MemberId> {
        self.others.iter().filter(move |(_, its)| *its == Some(fitness)).map(|(id, _)| *id)
    }

    fn able_count(&self) -> usize {
        self.with(Fitness::Sound).chain(self.with(Fitness::Damaged)).count()
    }

    fn quorum(&self) -> usize {
        (self.others.len() + usize::from(self.includes_this_member)) / 2 + 1
    }

    /// Returns whether the others can elect a leader. A repairing member may acknowledge entries, and so keep a leader in
    /// office, but it cannot vote for a successor.
    pub fn can_elect(&self) -> bool {
        self.able_count() >= self.quorum()
    }

    pub fn can_elect_with_this_member(&self) -> bool {
        self.able_count() + usize::from(self.includes_this_member) >= self.quorum()
    }

    /// Returns whether starting the unreachable voters could give a majority. So it does while no voter is known.
    pub fn could_elect_if_all_ran(&self) -> bool {
        self.others.is_empty() || self.others.len() - self.with(Fitness::Repairing).count() >= self.quorum()
    }

    pub fn can_refill(&self) -> bool {
        self.can_elect() && self.with(Fitness::Sound).next().is_some()
    }

    /// Returns a voter of this fitness other than `except`. Successive attempts get different voters.
    pub fn pick(&self, fitness: Fitness, except: MemberId, attempt: u32) -> Option<MemberId> {
        let candidates: Vec<MemberId> = self.with(fitness).filter(|id| *id != except).collect();
        candidates.get((attempt as usize).checked_rem(candidates.len())?).copied()
    }

    /// Returns the voters that are unreachable or repairing.
    pub fn unable(&self) -> impl Iterator<Item = (MemberId, Option<Fitness>)> {
        self.others.iter().copied().filter(|(_, fitness)| matches!(fitness, None | Some(Fitness::Repairing)))
    }
}

impl Repairer {
    /// Returns the time that a peer has to answer. Operators raise the election timeout for slow links.
    fn ask_limit(&self) -> Duration {
        self.local.config.election_timeout.max(ASK_LIMIT_MIN)
    }

    pub(super) async fn ask_voters(&self, members: &[Member]) -> Voters {
        let (own, others): (Vec<_>, Vec<_>) = members
            .iter()
            .filter(|member| !member.is_learner)
            .partition(|member| member.id == self.local.member_id);
        let ask = |url: &String| self.local.network.ask_fitness(url, self.ask_limit());
        let asked: Vec<(MemberId, Vec<_>)> =
            others.iter().map(|voter| (voter.id, voter.peer_urls.iter().map(ask).collect())).collect();
        let mut voters = Voters { others: Vec::new(), includes_this_member: !own.is_empty() };
        for (id, answers) in asked {
            let mut fitness = None;
            for answer in answers {
                fitness = fitness.or(match answer.await {
                    Ok(fitness) => Some(fitness),
                    // Go's etcd and earlier releases do not know the request, and never repair.
                    Err(AskError::Refused { status: 404, .. }) => Some(Fitness::Sound),
                    Err(_) => None,
                });
            }
            voters.others.push((id, fitness));
        }
        voters
    }

    /// Asks the marker's members and all callers for the member list, which may have changed since this member's data was
    /// written. Updates the marker and the connections, and returns all lists that are not empty.
    pub(super) async fn update_members(
        &self,
        marker: &mut Marker,
        leader: Option<MemberId>,
    ) -> Vec<RemoteCluster> {
        let local = &self.local;
        let known = marker.members.iter().map(|member| (member.id, member.peer_urls.clone()));
        let peers = known.chain(local.repair.callers()).filter(|(id, _)| *id != local.member_id);
        // The leader's list is the newest, so its answer comes first.
        let urls: BTreeMap<(bool, String), MemberId> = peers
            .flat_map(|(id, urls)| urls.into_iter().map(move |url| ((Some(id) != leader, url), id)))
            .collect();
        let asked: Vec<_> = urls
            .iter()
            .map(|((_, url), id)| (id, local.network.ask_members(url, self.ask_limit())))
            .collect();
        let (mut answers, mut answered) = (Vec::new(), BTreeSet::new());
        for (id, answer) in asked {
            // A peer with several URLs counts once.
            answers
                .extend(answer.await.ok().filter(|answer| !answer.members.is_empty() && answered.insert(id)));
        }
        let lists_this_member = |answer: &&RemoteCluster| {
            answer.cluster_id == local.cluster_id
                && answer.members.iter().any(|member| member.id == local.member_id)
        };
        // Any of the lists may name a leader that the others do not know yet.
        for answer in answers.iter().filter(lists_this_member).rev() {
            for member in answer.members.iter().filter(|member| member.id != local.member_id) {
                local.network.set_peer(member.id, &member.peer_urls);
            }
            // A peer that does not remember this member may have lost its directory too, and knows only the founders.
            if marker.holds_data || local.config.find_remembered(std::slice::from_ref(answer)).is_some() {
                marker.members.clone_from(&answer.members);
            }
        }
        answers
    }
}
