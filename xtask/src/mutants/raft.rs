//! Bugs in the raft core, which `raft-sim` must find.

use super::{Check, Mutant};

/// A mutant must be found within the seeds that `cargo xtask ci` runs.
const CHAOS: Check = Check::Simulation(&["--seeds", "5000"]);
const OUTAGES: Check = Check::Simulation(&["outages", "--seeds", "20", "--only", "fast Prompt"]);

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "votes are asked for before the sync",
        file: "raft/src/consensus/mod.rs",
        from: "MessageType::Vote => self.after_persist.push(message),",
        to: "MessageType::Vote => self.messages.push(message),",
        check: CHAOS,
    },
    Mutant {
        name: "votes are given before the sync",
        file: "raft/src/consensus/mod.rs",
        from: "            MessageType::AppResp | MessageType::VoteResp | MessageType::PreVoteResp => {\n                self.after_persist.push(message);\n            }\n",
        to: "            MessageType::VoteResp if message.to != self.id => self.messages.push(message),\n            MessageType::AppResp | MessageType::VoteResp | MessageType::PreVoteResp => {\n                self.after_persist.push(message);\n            }\n",
        check: CHAOS,
    },
    Mutant {
        name: "entries are acknowledged before the sync",
        file: "raft/src/consensus/mod.rs",
        from: "            MessageType::AppResp | MessageType::VoteResp | MessageType::PreVoteResp => {\n                self.after_persist.push(message);\n            }\n",
        to: "            MessageType::AppResp if message.to != self.id => self.messages.push(message),\n            MessageType::AppResp | MessageType::VoteResp | MessageType::PreVoteResp => {\n                self.after_persist.push(message);\n            }\n",
        check: CHAOS,
    },
    Mutant {
        name: "a heartbeat commits past what matches",
        file: "raft/src/consensus/replication.rs",
        from: "let commit = progress.matched.min(self.log.committed());",
        to: "let commit = self.log.committed();",
        check: CHAOS,
    },
    Mutant {
        name: "an append commits past what matches",
        file: "raft/src/log.rs",
        from: "self.commit_to(leader_commit.min(last_new));",
        to: "self.commit_to(leader_commit.min(self.last_index()));",
        check: CHAOS,
    },
    Mutant {
        name: "a write counts as stable in spite of a new term",
        file: "raft/src/raw_node.rs",
        from: "            && term == self.raft.hard_state().term\n",
        to: "            && term <= self.raft.hard_state().term\n",
        check: CHAOS,
    },
    Mutant {
        name: "entries of older terms are committed by counting",
        file: "raft/src/consensus/leading.rs",
        from: "let at = EntryId { term: self.term, index: self.tracker.committed_index() };",
        to: "let index = self.tracker.committed_index();\n        let at = EntryId { term: self.log.term(index).unwrap_or(self.term), index };",
        check: CHAOS,
    },
    Mutant {
        name: "two votes in one term",
        file: "raft/src/consensus/election.rs",
        from: "|| (self.vote.is_none() && self.leader.is_none())",
        to: "|| self.leader.is_none()",
        check: CHAOS,
    },
    Mutant {
        name: "votes for shorter logs",
        file: "raft/src/log.rs",
        from: "(other.term == ours.term && other.index >= ours.index)",
        to: "other.term == ours.term",
        check: CHAOS,
    },
    Mutant {
        name: "a joint configuration counts its new half alone",
        file: "raft/src/quorum.rs",
        from: "self.incoming.committed_index(&acked).min(self.outgoing.committed_index(&acked))",
        to: "self.incoming.committed_index(&acked)",
        check: CHAOS,
    },
    Mutant {
        name: "reads before the first commit of a term",
        file: "raft/src/consensus/reads.rs",
        from: "if self.has_committed_in_term() {\n            self.start_read_round(message);",
        to: "if self.role == Role::Leader {\n            self.start_read_round(message);",
        check: CHAOS,
    },
    Mutant {
        name: "reads confirmed by answers to earlier heartbeats",
        file: "raft/src/read_only.rs",
        from: "*acked = count.max(*acked);",
        to: "*acked = (count + 1).max(*acked);",
        check: CHAOS,
    },
    Mutant {
        name: "entries are applied before they are durable here",
        file: "raft/src/log.rs",
        from: "self.committed.min(self.unstable.offset().prev())",
        to: "self.committed",
        check: CHAOS,
    },
    Mutant {
        name: "a hint skips the pre-vote",
        file: "raft/src/consensus/succession.rs",
        from: "if self.succession.attempt_in == Some(0) {\n            self.attempt();",
        to: "if self.succession.attempt_in == Some(0) {\n            self.config.pre_vote = false;\n            self.attempt();\n            self.config.pre_vote = true;",
        check: OUTAGES,
    },
    Mutant {
        name: "a hint about any member ends the lease",
        file: "raft/src/consensus/succession.rs",
        from: "self.role == Role::Follower && self.leader == Some(leader);",
        to: "self.role == Role::Follower && self.leader.is_some();",
        check: OUTAGES,
    },
    Mutant {
        name: "no lease",
        file: "raft/src/consensus/election.rs",
        from: "if asks_vote && !by_transfer && self.is_in_lease() {",
        to: "if asks_vote && !by_transfer && self.is_in_lease() && self.role == Role::Leader {",
        check: OUTAGES,
    },
];
