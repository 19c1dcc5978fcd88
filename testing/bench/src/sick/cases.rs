//! The cases of the row: a fault, the members whose service is measured, and the goals.

use super::figures::{
    EVENT_P99, FAILED_PUTS, LEADER_CHANGES, LONGEST_GAP, NEW_LEADER_AFTER, PUT_P99, READ_P99,
};

/// Members, named by their role at the start of the fault.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Who {
    Leader,
    /// The member after the leader.
    Follower,
    Followers,
    All,
}

impl Who {
    pub fn among(self, count: usize, leader: usize) -> Vec<usize> {
        match self {
            Who::Leader => vec![leader],
            Who::Follower => vec![(leader + 1) % count],
            Who::Followers => (0..count).filter(|at| *at != leader).collect(),
            Who::All => (0..count).collect(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    None,
    SlowSyncs(Who),
    PauseLeader,
    KillLeader,
    /// All packets between the leader and these members vanish.
    CutLeaderFrom(Who),
    /// A fifth of the packets vanish, for each pair of senders and receivers.
    LosePackets(&'static [(Who, Who)]),
}

/// A figure, and the highest value that meets the goal.
pub type Goal = (&'static str, f64);

pub struct Case {
    pub name: &'static str,
    pub title: &'static str,
    pub fault: Fault,
    /// The members whose clients the figures describe.
    pub measured: Who,
    pub goals: &'static [Goal],
}

const ONE_CHANGE: Goal = (LEADER_CHANGES, 1.0);
const NO_CHANGE: &[Goal] = &[(LEADER_CHANGES, 0.0)];
const STAYS_FAST: &[Goal] = &[(PUT_P99, 30.0), (READ_P99, 30.0), (EVENT_P99, 30.0), ONE_CHANGE];
const NO_PUT_FAILS: &[Goal] = &[(FAILED_PUTS, 0.0), ONE_CHANGE];
const HANDS_OVER: &[Goal] = &[(NEW_LEADER_AFTER, 5_000.0), ONE_CHANGE];

const FROM_LEADER: (Who, Who) = (Who::Leader, Who::Followers);
const TO_LEADER: (Who, Who) = (Who::Followers, Who::Leader);

const fn case(
    name: &'static str,
    title: &'static str,
    fault: Fault,
    measured: Who,
    goals: &'static [Goal],
) -> Case {
    Case { name, title, fault, measured, goals }
}

/// One machine is sick. The picture shows these.
pub static FAULTS: [Case; 7] = [
    case(
        "slow-follower",
        "A follower's syncs take 400 ms",
        Fault::SlowSyncs(Who::Follower),
        Who::Follower,
        STAYS_FAST,
    ),
    case(
        "slow-leader",
        "The leader's syncs take 400 ms",
        Fault::SlowSyncs(Who::Leader),
        Who::Leader,
        STAYS_FAST,
    ),
    case("paused", "The leader is paused", Fault::PauseLeader, Who::Followers, NO_PUT_FAILS),
    case(
        "cut-off",
        "The leader is cut off",
        Fault::CutLeaderFrom(Who::Followers),
        Who::Followers,
        NO_PUT_FAILS,
    ),
    case("killed", "The leader is killed", Fault::KillLeader, Who::Followers, NO_PUT_FAILS),
    case(
        "cut-link",
        "A follower's link to the leader is cut",
        Fault::CutLeaderFrom(Who::Follower),
        Who::Follower,
        &[(LONGEST_GAP, 3_000.0), ONE_CHANGE],
    ),
    case(
        "lossy-leader",
        "The leader loses a fifth of its packets",
        Fault::LosePackets(&[FROM_LEADER]),
        Who::Followers,
        HANDS_OVER,
    ),
];

/// No member is better than the leader, so the leadership must stay.
static CONTROLS: [Case; 3] = [
    case("all-slow", "All members' syncs take 400 ms", Fault::SlowSyncs(Who::All), Who::All, NO_CHANGE),
    case(
        "all-lossy",
        "All links lose a fifth of their packets",
        Fault::LosePackets(&[(Who::All, Who::All)]),
        Who::All,
        NO_CHANGE,
    ),
    case("healthy", "No fault", Fault::None, Who::All, NO_CHANGE),
];

/// These run only if `--cases` names them.
static VARIANTS: [Case; 2] = [
    case(
        "lossy-both",
        "A fifth of the packets to and from the leader are lost",
        Fault::LosePackets(&[FROM_LEADER, TO_LEADER]),
        Who::Followers,
        HANDS_OVER,
    ),
    case(
        "lossy-in",
        "A fifth of the packets to the leader are lost",
        Fault::LosePackets(&[TO_LEADER]),
        Who::Followers,
        HANDS_OVER,
    ),
];

/// Returns the cases that run by default.
pub fn usual() -> impl Iterator<Item = &'static Case> {
    FAULTS.iter().chain(&CONTROLS)
}

pub fn all() -> impl Iterator<Item = &'static Case> {
    usual().chain(&VARIANTS)
}

impl Case {
    /// Returns the name under which a figure of this case is saved.
    pub fn figure(&self, name: &str) -> String {
        format!("{}: {name}", self.name)
    }

    /// Describes the measured members.
    pub fn through(&self) -> &'static str {
        match self.measured {
            Who::Leader | Who::Follower => "that member",
            Who::Followers => "the other two",
            Who::All => "all three",
        }
    }
}
