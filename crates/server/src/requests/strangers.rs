//! Examines strangers: peers that have this member's cluster id, but are not in its member list.
//!
//! Ids derive from the flags. So a member with only itself in its flags founds a cluster with the old id after it loses
//! its directory, and a restore with those flags does the same. In both cases the old peers keep calling.

use std::time::Duration;

use membership::{ClusterId, Member, MemberId, Repair};

use crate::requests::server::Server;
use crate::state::conditions::{Condition, ConditionKind};
use crate::state::lost_data::{Loss, Origin};

const ASK_LIMIT: Duration = Duration::from_secs(5);
/// The condition `ForeignPeers` ends if no stranger has listed this member for this long.
const LIFETIME: Duration = Duration::from_secs(10);
/// A stranger is not authenticated, so only this many of its URLs are tried, and each is cut to this length in messages.
const URLS_MAX: usize = 4;
const URL_CHARS_MAX: usize = 200;

impl Server {
    /// Returns whether this member is the only voter, and certain that `id` has never been in its cluster. A
    /// member that is not the only voter cannot be certain, because it may not have applied the addition of
    /// `id` yet.
    pub fn is_stranger(&self, id: MemberId) -> bool {
        // The member list is current only once an entry of the present term has been applied.
        if !self.is_leader() || self.raft().applied_term() != self.raft().term() {
            return false;
        }
        let cluster = self.cluster();
        let is_sole_voter =
            cluster.members().all(|member| member.is_learner || member.id == self.member_id());
        is_sole_voter && cluster.member(id).is_none() && !cluster.is_removed(id)
    }

    /// Asks a stranger at its `urls` whether it lists this member. If the stranger's list proves that this
    /// member has lost data, stops this member. If it lists this member without such proof, reports a
    /// condition.
    pub async fn examine_stranger(&self, id: MemberId, urls: &[String]) {
        for url in urls.iter().take(URLS_MAX) {
            let Ok(remote) = self.shared.local.network.ask_members(url, ASK_LIMIT).await else { continue };
            let own_urls = &self.config().initial_advertise_peer_urls;
            let has_own_url = |member: &&Member| member.peer_urls.iter().any(|url| own_urls.contains(url));
            if remote.cluster_id == self.cluster_id()
                && self.is_stranger(id)
                && let Some(listed) = remote.members.iter().find(has_own_url)
            {
                // A list without a second voter is no proof: the stranger may be a forgotten learner of a
                // cluster in which only this member voted.
                let has_other_voter =
                    remote.members.iter().any(|other| !other.is_learner && other.id != listed.id);
                let is_proof = has_other_voter && !listed.attributes.client_urls.is_empty();
                let url: String = url.chars().take(URL_CHARS_MAX).collect();
                self.note_listed_by(&url, listed, &remote.members, is_proof);
            }
            return;
        }
    }

    /// Stops this member for lost data, or reports the condition `ForeignPeers`. `is_proof` says whether the
    /// stranger lists this member as started, beside another voter.
    fn note_listed_by(&self, url: &str, listed: &Member, members: &[Member], is_proof: bool) {
        let shared = &self.shared;
        let was_founded_alone = shared.local.origin == Origin::EmptyDirectory
            && shared.local.cluster_id == ClusterId::of([shared.local.member_id]);
        if was_founded_alone && shared.consensus.may_be_alone_by_mistake() && is_proof {
            let evidence = format!(
                "this member founded cluster {} alone in an empty directory, but the member at {url} has that cluster \
                 id, and lists this one as started",
                shared.local.cluster_id
            );
            return shared.local.stop_for_lost_data(listed.id, evidence, members, Loss::Directory);
        }
        let help = format!(
            "members of another cluster with this id still run, and list this member's URL. Compare the keys on both \
             sides first. If this member holds the right data, as after a restore: stop them, and let each join this cluster as a new member. If they hold \
             it, as after a start with an empty directory and old flags, save a snapshot of this member, then {}",
            Repair::Replace { id: Some(listed.id), machine: self.config().machine() }
        );
        let condition =
            Condition::new(ConditionKind::ForeignPeers, "peers of an earlier cluster", help).with("url", url);
        shared.local.conditions.report(condition.about(shared.local.cluster_id), LIFETIME);
    }
}
