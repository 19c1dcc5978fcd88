//! Propagates a change of role or leader to the rest of the member.

use membership::MemberId;
use raft::{Role, SoftState, Term};

use super::RaftStage;
use crate::error::Error;

impl RaftStage {
    pub(super) fn change_role(&mut self, state: SoftState) {
        let before = self.role.replace(state);
        let me = self.local.member_id;
        let term = self.consensus.raft.term();
        let metrics = &self.local.metrics.server;
        let led = before.is_some_and(|before| before.role == Role::Leader);
        let leads = state.role == Role::Leader;
        metrics.is_leader.set(i64::from(leads));
        metrics.has_leader.set(i64::from(state.leader.is_some()));
        if before.map(|before| before.role) != Some(state.role) {
            log_role(me, state.role, term);
        }
        if state.role == Role::Candidate {
            // Announce the term now, so that the voters know of it when they forward their first proposals.
            self.report_links(self.local.clock.elapsed());
        }
        let leader = state.leader.map(MemberId);
        let leader_before = before.and_then(|before| before.leader).map(MemberId);
        // Publish the leader before demoting the lessor, or the apply stage could promote the lessor again.
        self.consensus.raft.set_leader(leader);
        if led && !leads {
            self.store.lessor.demote();
            // Compat: the reads of a deposed leader fail. Reads on other members are retried with the next
            // leader.
            self.fail_reads(&Error::LeaderChanged);
        }
        if leader_before == leader && before.is_some() {
            return;
        }
        match (leader_before, leader) {
            (Some(old), Some(leader)) => {
                self.local.metrics.server.leader_changes_seen.inc();
                tracing::info!(
                    logger = "raft",
                    "raft.node: {me} changed leader from {old} to {leader} at term {term}"
                );
            }
            (None, Some(leader)) => {
                self.local.metrics.server.leader_changes_seen.inc();
                tracing::info!(logger = "raft", "raft.node: {me} elected leader {leader} at term {term}");
            }
            (Some(lost), None) => {
                tracing::info!(logger = "raft", "raft.node: {me} lost leader {lost} at term {term}");
            }
            (None, None) => {}
        }
        self.unconnected_since = None;
        self.consensus.note_leader(leader);
        if leader.is_some() {
            self.trusted = None;
            self.propose_parked();
            self.release_changes();
            self.ask_new_leader_for_reads();
        }
    }
}

/// Logs a new role. Compat: these are the texts of etcd's raft library.
fn log_role(me: MemberId, role: Role, term: Term) {
    let name = match role {
        Role::Follower => "follower",
        Role::PreCandidate => {
            tracing::info!(logger = "raft", "{me} is starting a new election at term {term}");
            "pre-candidate"
        }
        Role::Candidate => "candidate",
        Role::Leader => "leader",
    };
    tracing::info!(logger = "raft", "{me} became {name} at term {term}");
}
