//! Injects one fault at a random time and measures the outage.

use raft::{Config, NodeId, Role};
use support::random::Rng;

use super::{Conditions, Micros, SECOND, Timeline};
use crate::check::Violation;
use crate::plan::Plan;

/// How long a cluster is watched after the fault.
const WATCHED: Micros = 6 * SECOND;

/// The election timing that the members use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cluster {
    /// All members use etcd's timing.
    AsEtcd,
    /// All members use [`raft::Config::prompt_elections`].
    Prompt,
    /// A majority uses prompt elections, the others etcd's timing.
    Mixed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The leader's process ends; its machine refuses connections.
    ProcessEnds,
    /// The leader and one follower exit together.
    TwoProcessesEnd,
    /// The leader exits while the follower that would campaign first has a lagging log.
    ProcessEndsBeforeLaggard,
    /// The process of a follower ends.
    FollowerEnds,
    /// The leader is paused, which only a timeout can detect.
    Freezes,
    /// The leader is partitioned from all other members.
    Isolated,
    DiskStalls,
    /// The leader is asked to hand over.
    Transfer,
    /// The leader is asked to hand over to a paused follower.
    TransferToFrozen,
    /// The link between the leader and one follower is cut in both directions.
    LinkBroken,
    /// Messages from the leader to one follower are lost; the other direction works.
    LinkDeaf,
    /// Like `LinkBroken`, but connections are refused, as by a firewall.
    LinkRefused,
    /// One follower repeatedly gets the false hint that the leader has exited.
    FalseHint,
    /// The largest possible minority gets that false hint.
    FalseHintToMinority,
    /// All members get that false hint, including the leader.
    FalseHintToAll,
}

impl Fault {
    /// Returns whether the leader keeps a majority, and must therefore remain leader in the same term.
    pub fn keeps_leader(self) -> bool {
        match self {
            Fault::FollowerEnds
            | Fault::LinkBroken
            | Fault::LinkDeaf
            | Fault::LinkRefused
            | Fault::FalseHint
            | Fault::FalseHintToMinority => true,
            Fault::ProcessEnds
            | Fault::ProcessEndsBeforeLaggard
            | Fault::TwoProcessesEnd
            | Fault::Freezes
            | Fault::Isolated
            | Fault::DiskStalls
            | Fault::Transfer
            | Fault::TransferToFrozen
            | Fault::FalseHintToAll => false,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Scenario {
    pub members: u64,
    pub cluster: Cluster,
    pub fault: Fault,
    pub conditions: Conditions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The longest time without an acknowledged write.
    pub outage: Micros,
    /// Increase of the term during the run. More than 1 indicates split votes.
    pub terms: u64,
    pub leader_stayed: bool,
    /// Time from the fault until the old leader stepped down.
    pub stepped_down_after: Option<Micros>,
}

impl Scenario {
    pub fn run(&self, seed: u64) -> Result<Outcome, Violation> {
        let mut rng = Rng::new(seed ^ 0x7131_ED00);
        let plan = self.plan(&mut rng);
        let mut timeline = Timeline::new(seed, plan, self.conditions.clone());
        timeline.campaign(1 + rng.below(self.members))?;
        timeline.run_until(SECOND + rng.below(SECOND))?;
        let Some((term, leader)) = timeline.leader() else { return Err(no_leader("before the fault")) };
        timeline.watch_outages();
        let begin = timeline.now;
        self.inject_fault(&mut timeline, &mut rng, leader)?;
        let mut stepped_down_after = None;
        while timeline.now < begin + WATCHED {
            timeline.run_until(timeline.now + SECOND / 100)?;
            if stepped_down_after.is_none() && timeline.role(leader) != Some(Role::Leader) {
                stepped_down_after = Some(timeline.now - begin);
            }
        }
        let outage = timeline.longest_outage();
        // Paused members resume and must rejoin a cluster that has moved on.
        timeline.heal();
        timeline.run_until(timeline.now + 3 * SECOND)?;
        let Some((last_term, last_leader)) = timeline.leader() else { return Err(no_leader("in the end")) };
        self.check_outcome(Outcome {
            outage,
            terms: last_term.0 - term.0,
            leader_stayed: (last_term, last_leader) == (term, leader),
            stepped_down_after,
        })
    }

    fn plan(&self, rng: &mut Rng) -> Plan {
        let prompt_elections = self.cluster != Cluster::AsEtcd;
        let mut plan = Plan::quiet(self.members, Config { prompt_elections, ..Config::new(1) });
        if self.cluster == Cluster::Mixed {
            while plan.as_etcd.len() < (self.members as usize - 1) / 2 {
                plan.as_etcd.insert(1 + rng.below(self.members));
            }
        }
        plan
    }

    fn inject_fault(&self, timeline: &mut Timeline, rng: &mut Rng, leader: NodeId) -> Result<(), Violation> {
        let follower = 1 + (leader + rng.below(self.members - 1)) % self.members;
        assert!(follower != leader, "{follower} of {} members follows itself", self.members);
        match self.fault {
            Fault::ProcessEnds => timeline.end_process(leader),
            Fault::TwoProcessesEnd => {
                timeline.end_process(leader);
                timeline.end_process(follower);
            }
            Fault::ProcessEndsBeforeLaggard => {
                let first = if leader == 1 { 2 } else { 1 };
                timeline.cut_link(leader, first);
                timeline.run_until(timeline.now + SECOND / 2)?;
                timeline.end_process(leader);
            }
            Fault::FollowerEnds => timeline.end_process(follower),
            Fault::Freezes => timeline.freeze(leader),
            Fault::Isolated => {
                (1..=self.members).filter(|&id| id != leader).for_each(|id| timeline.cut_link(leader, id));
            }
            Fault::DiskStalls => timeline.stall_disk(leader),
            Fault::Transfer => timeline.transfer_leader(leader, follower)?,
            Fault::TransferToFrozen => {
                timeline.freeze(follower);
                timeline.transfer_leader(leader, follower)?;
            }
            Fault::LinkBroken => timeline.cut_link(leader, follower),
            Fault::LinkDeaf => timeline.cut.push((leader, follower)),
            Fault::LinkRefused => {
                timeline.cut_link(leader, follower);
                timeline.report_refused(follower, leader);
                timeline.report_refused(leader, follower);
            }
            Fault::FalseHint => timeline.report_refused(follower, leader),
            Fault::FalseHintToMinority => {
                let followers = (0..self.members - 1).map(|offset| 1 + (leader + offset) % self.members);
                let receivers = (self.members as usize - 1) / 2;
                followers.take(receivers).for_each(|id| timeline.report_refused(id, leader));
            }
            Fault::FalseHintToAll => (1..=self.members).for_each(|id| timeline.report_refused(id, leader)),
        }
        Ok(())
    }

    fn check_outcome(&self, outcome: Outcome) -> Result<Outcome, Violation> {
        if self.fault.keeps_leader() && !outcome.leader_stayed {
            let what = format!("{outcome:?} although a majority heard the leader");
            return Err(Violation { property: "leader stability", what });
        }
        Ok(outcome)
    }
}

fn no_leader(when: &str) -> Violation {
    Violation { property: "liveness", what: format!("no leader {when}") }
}
