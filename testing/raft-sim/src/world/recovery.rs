//! The end of a run: all faults stop, and the cluster must become available again.

use raft::{ConfChangeV2, NodeId, VoteResult};

use super::World;
use crate::check::Violation;
use crate::member::Member;

/// Fault-free rounds within which the cluster must recover. Spans many election timeouts.
const RECOVERY_ROUNDS: u64 = 2_000;

#[derive(Debug, Default)]
struct Goal {
    rounds_with_leader: u64,
    read_from: NodeId,
}

impl World {
    /// Stops all faults and checks that the cluster recovers.
    pub(super) fn recover(&mut self) -> Result<(), Violation> {
        self.plan.isolated_leaders = 0;
        self.resume()?;
        self.network.heal();
        self.plan.loss = 0;
        self.plan.duplication = 0;
        self.plan.reordering = 0;
        self.plan.low_hints = 0;
        if !self.plan.raft.pre_vote {
            // Without pre-vote and check-quorum, raft can livelock. A member with an old configuration keeps
            // its term above that of the only electable member, and a learner that saw a later term ignores
            // its leader. So restart all members with both options on, as etcd's defaults have them.
            self.plan.raft.pre_vote = true;
            self.plan.raft.check_quorum = true;
            (0..self.members.len()).for_each(|at| self.crash(at));
        }
        let mut goal = Goal::default();
        for round in 0..RECOVERY_ROUNDS {
            if round % 20 == 0 {
                self.run_exactly_the_members();
            }
            self.healthy_round()?;
            if self.advance_recovery(&mut goal, round)? {
                return Ok(());
            }
        }
        if self.is_stranded() {
            self.report.stranded += 1;
            return Ok(());
        }
        Err(Violation {
            property: "liveness",
            what: format!("no recovery within {RECOVERY_ROUNDS} healthy rounds"),
        })
    }

    /// Acts as the operator: starts all nodes, and stops the removed ones once every remaining voter has
    /// applied the latest configuration.
    fn run_exactly_the_members(&mut self) {
        for at in 0..self.members.len() {
            self.members[at].has_slow_disk = false;
            self.restart(at);
        }
        if !self.newest_voters().all(|member| self.knows_newest_membership(member)) {
            return;
        }
        for at in 0..self.members.len() {
            if !self.newest_membership.1.contains(self.members[at].id) {
                self.crash(at);
            }
        }
    }

    fn healthy_round(&mut self) -> Result<(), Violation> {
        for at in 0..self.members.len() {
            self.tick(at)?;
            self.pump(at)?;
        }
        // Enough iterations to complete the requests, writes and responses of one tick.
        for _ in 0..8 {
            for _ in 0..self.network.len() {
                self.deliver_one()?;
            }
            for at in 0..self.members.len() {
                self.pump(at)?;
                let messages = self.members[at].finish_writes(usize::MAX);
                self.send_all(at, messages)?;
                self.members[at].deliver_receipts(usize::MAX)?;
                self.pump(at)?;
                while self.members[at].has_entry_to_apply() {
                    self.apply_one(at)?;
                    self.pump(at)?;
                }
            }
        }
        Ok(())
    }

    /// Advances the recovery check. Returns true once there is a leader, all members are up to date and a
    /// read has succeeded.
    fn advance_recovery(&mut self, goal: &mut Goal, round: u64) -> Result<bool, Violation> {
        let Some(leader) = self.leader() else { return Ok(false) };
        let at = leader as usize - 1;
        let Some(running) = &self.members[at].running else { return Ok(false) };
        let configuration = running.node.configuration().clone();
        if configuration.voters.is_joint() {
            if !configuration.auto_leave {
                self.with_node(at, |node, _| drop(node.propose_conf_change_v2(&ConfChangeV2::leave_joint())));
            } else if round.is_multiple_of(10) {
                // Compat: a leadership transfer can block the automatic exit from a joint configuration. The
                // leader retries only when it applies another entry.
                self.propose(at);
            }
            return Ok(false);
        }
        let last = running.node.last_index();
        let conf_state = configuration.to_conf_state();
        goal.rounds_with_leader += 1;
        if goal.read_from == 0 && goal.rounds_with_leader % 10 == 5 {
            self.propose(at);
        }
        let is_level = |member: &Member| {
            let level =
                member.running.as_ref().is_some_and(|it| it.machine.applied == last) && member.votes();
            level || !conf_state.contains(member.id)
        };
        if goal.rounds_with_leader < 10 || !self.members.iter().all(is_level) {
            return Ok(false);
        }
        // Read through a voter. An unanswered read is retried in the next round, as etcd retries.
        let reads_before = self.checker.reads_answered;
        let voter = conf_state.voters[goal.rounds_with_leader as usize % conf_state.voters.len()];
        goal.read_from = voter;
        self.read(voter as usize - 1);
        self.pump(voter as usize - 1)?;
        self.healthy_round()?;
        Ok(self.checker.reads_answered > reads_before)
    }

    /// Returns whether no member can be elected, a known limit of etcd-raft's algorithm.
    ///
    /// It occurs when a leader removes or demotes itself and leaves before all remaining voters learn of the
    /// commit. Voters on the old configuration need its vote, but it is stopped or has a longer log. Voters
    /// on the new configuration have logs too short to win.
    ///
    /// An emptied member needs a new leader. So it is stranded too if only the present leader could be elected.
    fn is_stranded(&self) -> bool {
        let leader = self.leader();
        let awaits_repair = |member: &Member| !member.votes() && self.newest_membership.1.contains(member.id);
        (leader.is_none() || self.members.iter().any(awaits_repair))
            && !self.members.iter().any(|member| Some(member.id) != leader && self.can_win(member))
    }

    /// Returns whether the candidate's log is up to date enough to win a quorum of running voters.
    fn can_win(&self, candidate: &Member) -> bool {
        let Some(last) = candidate.last_entry() else { return false };
        let Some(running) = &candidate.running else { return false };
        let voters = &running.node.configuration().voters;
        let votes = voters.vote_result(|id| {
            let their_last =
                self.members.iter().find(|member| member.id == id && member.votes())?.last_entry()?;
            Some((their_last.term, their_last.index) <= (last.term, last.index))
        });
        candidate.votes() && voters.contains(candidate.id) && votes == VoteResult::Won
    }

    fn newest_voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| self.newest_membership.1.voters.contains(&member.id))
    }

    fn knows_newest_membership(&self, member: &Member) -> bool {
        member.running.as_ref().is_some_and(|running| running.machine.applied >= self.newest_membership.0)
    }
}
