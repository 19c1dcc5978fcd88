//! The kinds of faults, and their order and timing, drawn from the seed.

use std::time::Duration;

use support::namespaces::{Cut, Unplug};
use support::random::Rng;
use support::slow_disk::Disk;

use crate::cluster::Program;

/// Trouble on a link delays a hand-over for up to 10 s. The sick selection waits that out before a fault of the network.
const CALM: Duration = Duration::from_secs(10);

/// The target of a fault. The leader is looked up when the fault is injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Who {
    Leader,
    Follower,
}

/// The shape of a partition between members. Clients can still reach all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    LeaderAlone,
    /// A minority with the leader in it.
    LeaderInMinority,
    LeaderInMajority,
    /// Every member is isolated.
    Shattered,
    /// Packets from the leader are lost.
    LeaderMute,
    /// Packets to the leader are lost.
    LeaderDeaf,
    /// Two disconnected sides, and one member that reaches both.
    Bridge,
    /// The leader and one follower are disconnected, and all other links work.
    OneLink,
    /// The leader is repeatedly isolated and reconnected.
    Flapping,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    Kill {
        who: Who,
    },
    KillAll,
    Pause {
        who: Who,
    },
    Unplug {
        who: Who,
        how: Unplug,
    },
    Partition {
        shape: Shape,
        how: Cut,
    },
    SlowLinks {
        late: Option<Duration>,
        bytes_per_sec: u64,
    },
    /// Loses a share of the packets that the target sends to other members, and perhaps of those that it receives.
    PacketLoss {
        who: Who,
        percent: u32,
        is_both_ways: bool,
    },
    /// Slows a follower's syncs. Halfway, the leader is paused, so that this follower is needed for a quorum.
    SlowSurvivor {
        disk: Disk,
    },
    SlowDisk {
        who: Who,
        disk: Disk,
    },
    FullDisk {
        who: Who,
    },
    /// Restarts all members at once, with SIGTERM.
    RestartAll,
    /// Restarts the members one by one, with SIGTERM.
    RestartEach,
    MoveLeader,
    /// Adds and promotes a learner, then removes the target.
    Replace {
        who: Who,
    },
    /// Keeps a follower down until it needs a snapshot.
    FarBehind,
    /// Restarts a member with another program on the same data.
    Change {
        slot: usize,
        program: Program,
    },
    /// Enables a downgrade to this version.
    Downgrade {
        version: String,
    },
}

impl Fault {
    /// Returns whether the fault hits one machine, and its clients should hardly notice.
    fn is_sickness(&self) -> bool {
        matches!(
            self,
            Fault::Kill { who: Who::Leader }
                | Fault::Pause { who: Who::Leader }
                | Fault::Partition {
                    shape: Shape::LeaderAlone | Shape::LeaderDeaf | Shape::LeaderMute | Shape::OneLink,
                    ..
                }
                | Fault::PacketLoss { who: Who::Leader, .. }
                | Fault::SlowDisk { .. }
                | Fault::SlowSurvivor { .. }
        )
    }

    /// Returns the name that groups this fault in the availability table.
    pub fn kind(&self) -> String {
        let who = |who: &Who| if *who == Who::Leader { "leader" } else { "follower" };
        match self {
            Fault::Kill { who: whom } => format!("kill {}", who(whom)),
            Fault::KillAll => "kill all".to_owned(),
            Fault::Pause { who: whom } => format!("pause {}", who(whom)),
            Fault::Unplug { who: whom, .. } => format!("unplug {}", who(whom)),
            Fault::Partition { shape, .. } => format!("partition: {}", shape.name()),
            Fault::SlowLinks { .. } => "slow links".to_owned(),
            Fault::PacketLoss { who: whom, .. } => format!("packet loss of {}", who(whom)),
            Fault::SlowSurvivor { .. } => "slow survivor".to_owned(),
            Fault::SlowDisk { who: whom, .. } => format!("slow disk of {}", who(whom)),
            Fault::FullDisk { who: whom } => format!("full disk of {}", who(whom)),
            Fault::RestartAll => "restart all".to_owned(),
            Fault::RestartEach => "restart each".to_owned(),
            Fault::MoveLeader => "move leader".to_owned(),
            Fault::Replace { who: whom } => format!("replace {}", who(whom)),
            Fault::FarBehind => "far behind".to_owned(),
            Fault::Change { program, .. } => format!("change to {}", program.name),
            Fault::Downgrade { .. } => "downgrade".to_owned(),
        }
    }
}

impl Shape {
    fn name(self) -> &'static str {
        match self {
            Shape::LeaderAlone => "leader alone",
            Shape::LeaderInMinority => "leader in minority",
            Shape::LeaderInMajority => "leader in majority",
            Shape::Shattered => "shattered",
            Shape::LeaderMute => "leader mute",
            Shape::LeaderDeaf => "leader deaf",
            Shape::Bridge => "bridge",
            Shape::OneLink => "one link",
            Shape::Flapping => "flapping",
        }
    }
}

/// A fault, how long it lasts, and the quiet time before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Turn {
    pub quiet: Duration,
    pub fault: Fault,
    pub hold: Duration,
}

/// The faults from which a run draws.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Selection {
    All,
    /// One sick machine: a slow disk, a lost leader, a cut link or packet loss
    Sick,
}

/// The optional faults that a cluster supports.
#[derive(Clone, Copy, Debug)]
pub struct Capabilities {
    pub selection: Selection,
    /// Proxied links can be slowed, and direct ones can lose packets.
    pub has_proxy: bool,
    /// Whether any member supports disk faults.
    pub has_disks: bool,
}

/// Draws faults at random, using each kind once before repeating any.
pub struct Schedule {
    rng: Rng,
    capabilities: Capabilities,
    deck: Vec<Fault>,
}

impl Schedule {
    pub fn new(seed: u64, capabilities: Capabilities) -> Schedule {
        Schedule { rng: Rng::new(seed ^ 0xFA), capabilities, deck: Vec::new() }
    }

    pub fn next_turn(&mut self) -> Turn {
        if self.deck.is_empty() {
            self.deck = self.all();
            self.deck.retain(|fault| self.capabilities.selection == Selection::All || fault.is_sickness());
        }
        let index = self.rng.index(self.deck.len());
        let fault = self.deck.swap_remove(index);
        let is_of_network =
            matches!(fault, Fault::Partition { shape: Shape::OneLink, .. } | Fault::PacketLoss { .. });
        let needs_calm = is_of_network && self.capabilities.selection == Selection::Sick;
        let quiet = self.milliseconds(700, 2_500) + if needs_calm { CALM } else { Duration::ZERO };
        let hold = match &fault {
            // Shorter and longer than the election timeout of a second.
            Fault::Pause { .. } if self.rng.chance(400) => self.milliseconds(200, 900),
            Fault::Kill { .. } if self.rng.chance(400) => Duration::ZERO,
            Fault::FarBehind | Fault::Replace { .. } | Fault::MoveLeader => Duration::ZERO,
            Fault::RestartAll | Fault::RestartEach => Duration::ZERO,
            // Long enough for the members to work around the fault, and to serve that way.
            _ if is_of_network || matches!(fault, Fault::SlowSurvivor { .. }) => {
                self.milliseconds(5_000, 8_000)
            }
            _ => self.milliseconds(1_500, 7_000),
        };
        Turn { quiet, fault, hold }
    }

    fn milliseconds(&mut self, least: u64, most: u64) -> Duration {
        Duration::from_millis(least + self.rng.below(most - least))
    }

    /// Returns one fault of each supported kind, with random parameters.
    fn all(&mut self) -> Vec<Fault> {
        let rng = &mut self.rng;
        let both = [Who::Leader, Who::Follower];
        let mut faults =
            vec![Fault::KillAll, Fault::RestartAll, Fault::RestartEach, Fault::MoveLeader, Fault::FarBehind];
        for who in both {
            let how = rng.pick(&[Unplug::Cable, Unplug::Port]);
            faults.extend([
                Fault::Kill { who },
                Fault::Pause { who },
                Fault::Unplug { who, how },
                Fault::Replace { who },
            ]);
        }
        for shape in [
            Shape::LeaderAlone,
            Shape::LeaderInMinority,
            Shape::LeaderInMajority,
            Shape::Shattered,
            Shape::LeaderMute,
            Shape::LeaderDeaf,
            Shape::Bridge,
            Shape::OneLink,
            Shape::Flapping,
        ] {
            faults.push(Fault::Partition { shape, how: rng.pick(&[Cut::Silent, Cut::Refused]) });
        }
        if self.capabilities.has_proxy {
            let late = Duration::from_millis(20 + rng.below(180));
            faults.push(Fault::SlowLinks { late: Some(late), bytes_per_sec: 0 });
            faults.push(Fault::SlowLinks { late: None, bytes_per_sec: 20_000 + rng.below(100_000) });
        } else {
            for who in both {
                faults.push(Fault::PacketLoss {
                    who,
                    percent: rng.pick(&[5, 20, 20, 40]),
                    is_both_ways: rng.one_in(2),
                });
            }
        }
        if self.capabilities.has_disks {
            for who in both {
                let sync_delay_ms = 20 + rng.below(600) as u32;
                let write_delay_ms = rng.below(30) as u32;
                faults.push(Fault::SlowDisk {
                    who,
                    disk: Disk { sync_delay_ms, write_delay_ms, ..Disk::default() },
                });
                faults.push(Fault::FullDisk { who });
            }
            faults.push(Fault::SlowSurvivor { disk: Disk { wal_sync_delay_ms: 400, ..Disk::default() } });
        }
        faults
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_seed_repeats_and_every_kind_comes_before_any_comes_again() {
        let capabilities = Capabilities { selection: Selection::All, has_proxy: true, has_disks: true };
        let deal = |seed| {
            let mut schedule = Schedule::new(seed, capabilities);
            (0..29).map(|_| schedule.next_turn()).collect::<Vec<_>>()
        };
        assert_eq!(deal(7), deal(7));
        assert_ne!(deal(7), deal(8));
        let kinds: BTreeSet<String> = deal(7).iter().map(|turn| turn.fault.kind()).collect();
        assert_eq!(kinds.len(), 28, "slow links come late and narrow: {kinds:?}");
    }

    #[test]
    fn the_sick_selection_has_each_fault_of_one_machine() {
        let mut schedule =
            Schedule::new(1, Capabilities { selection: Selection::Sick, has_proxy: false, has_disks: true });
        let kinds: BTreeSet<String> = (0..30).map(|_| schedule.next_turn().fault.kind()).collect();
        assert_eq!(kinds.len(), 10, "{kinds:?}");
        assert!(
            kinds.contains("packet loss of leader") && kinds.contains("partition: one link"),
            "{kinds:?}"
        );
    }

    #[test]
    fn unsupported_faults_are_not_scheduled() {
        let mut schedule =
            Schedule::new(1, Capabilities { selection: Selection::All, has_proxy: false, has_disks: false });
        for _ in 0..100 {
            let fault = schedule.next_turn().fault;
            let needs_more = matches!(
                fault,
                Fault::SlowLinks { .. }
                    | Fault::SlowDisk { .. }
                    | Fault::FullDisk { .. }
                    | Fault::SlowSurvivor { .. }
            );
            assert!(!needs_more, "{fault:?}");
        }
    }
}
