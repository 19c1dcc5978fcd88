//! The parameters of a run. Each seed selects its own subset and mix of faults.

use std::collections::BTreeSet;

use raft::{Config, NodeId};
use support::random::Rng;

/// How a cluster's first members learn of each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Founding {
    /// From an initial snapshot at index 1.
    Snapshot,
    /// From configuration changes at the start of the log, as in etcd.
    Entries,
}

/// When a driver puts entries into the storage that raft reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorageAppend {
    WhenHandedOut,
    WhenDurable,
}

#[derive(Clone, Debug)]
pub struct Plan {
    /// Number of nodes, with ids `1..=members`. The first `founders` form the initial cluster.
    pub members: u64,
    pub founders: u64,
    pub founding: Founding,
    pub storage_append: StorageAppend,
    pub raft: Config,
    /// Members that use etcd's election timing, regardless of [`Config::prompt_elections`].
    pub as_etcd: BTreeSet<NodeId>,
    /// Per mille of messages.
    pub loss: u64,
    pub duplication: u64,
    /// Per mille of deliveries that take a random message instead of an old one.
    pub reordering: u64,
    /// Weight of disk events; ticks have weight 5. A low value leaves many writes pending.
    pub disk_pace: u64,
    /// Per mille of disk events that a slow disk carries out.
    pub slow_disk_speed: u64,
    /// Number of members drawn to start with a slow disk.
    pub slow_disks: u64,
    /// Per mille of apply events in which a snapshot that is durable is installed.
    pub install_speed: u64,
    /// Per mille of append rejections with an unnecessarily low hint, as other versions may send.
    pub low_hints: u64,
    /// The application refuses some committed changes of membership.
    pub refuses_changes: bool,
    /// Election storm: members often campaign simultaneously and restart right after a crash.
    pub is_storm: bool,
    /// A member that reports finished writes to its raft core long after it has sent their messages.
    pub late_receipts: Option<NodeId>,
    /// Per mille of new leaders that at once lose all links, except to the member with late receipts.
    pub isolated_leaders: u64,
    pub weights: Weights,
}

/// How often each kind of event is drawn.
#[derive(Clone, Debug, Default)]
pub struct Weights {
    pub propose: u64,
    pub read: u64,
    pub conf_change: u64,
    pub transfer: u64,
    pub campaign: u64,
    pub forget_leader: u64,
    /// Hints that a leader's process has exited, most of them false.
    pub exit_hint: u64,
    pub compact: u64,
    pub crash: u64,
    pub restart: u64,
    pub partition: u64,
    pub heal: u64,
    pub slow_disk: u64,
    pub pause: u64,
    pub resume: u64,
}

impl Plan {
    pub fn draw(rng: &mut Rng) -> Plan {
        let members = 3 + rng.below(5);
        let founders = if rng.chance(800) { members.min(3 + rng.below(5)) } else { 1 + rng.below(members) };
        let max_size_per_msg = rng.pick(&[0, 40, 200, 1 << 20]);
        let (pre_vote, check_quorum) = (rng.chance(500), rng.chance(600));
        let raft = Config {
            pre_vote,
            check_quorum,
            prompt_elections: pre_vote && check_quorum && rng.chance(700),
            max_size_per_msg,
            max_inflight_msgs: rng.pick(&[1, 2, 8, 256]),
            max_inflight_bytes: rng.pick(&[0, 0, max_size_per_msg.max(100)]),
            max_uncommitted_bytes: rng.pick(&[0, 0, 300]),
            max_committed_bytes_per_ready: rng.pick(&[0, 60, 1 << 20]),
            disable_proposal_forwarding: rng.chance(100),
            step_down_on_removal: rng.chance(500),
            election_ticks: rng.pick(&[5, 10]),
            apply_ahead_entries: rng.pick(&[0, 2, 10_000]),
            ..Config::new(1)
        };
        let plan = Plan {
            members,
            founders,
            founding: rng.pick(&[Founding::Snapshot, Founding::Entries]),
            storage_append: rng.pick(&[StorageAppend::WhenHandedOut, StorageAppend::WhenDurable]),
            raft,
            as_etcd: (1..=members).filter(|_| rng.chance(150)).collect(),
            loss: rng.pick(&[0, 10, 50, 200]),
            duplication: rng.pick(&[0, 10, 100]),
            reordering: rng.pick(&[0, 50, 300, 1000]),
            disk_pace: rng.pick(&[1, 5, 5]),
            slow_disk_speed: rng.pick(&[10, 100]),
            slow_disks: 0,
            install_speed: rng.pick(&[30, 300, 1000]),
            low_hints: rng.pick(&[0, 0, 300]),
            refuses_changes: rng.chance(400),
            is_storm: false,
            late_receipts: rng.chance(200).then_some(1),
            isolated_leaders: 0,
            weights: Weights::draw(rng),
        };
        match rng.below(20) {
            0..9 => plan,
            9..18 => plan.into_storm(rng),
            _ => plan.into_rival_leaders(),
        }
    }

    /// Switches to leaders that reach only one follower, as in figure 8 of the Raft paper. They replace and
    /// restore each other's entries there, while the receipt for the first write is still pending.
    fn into_rival_leaders(mut self) -> Plan {
        // The three members without the last leader's entries can elect its rival.
        self.members = 5;
        self.founders = 5;
        self.late_receipts = Some(1);
        self.isolated_leaders = 700;
        self.disk_pace = 5;
        // Little traffic and few other faults let elections follow each other quickly.
        self.raft.election_ticks = 10;
        self.loss = self.loss.min(10);
        self.reordering = self.reordering.min(50);
        self.weights = Weights {
            propose: 30,
            read: 10,
            compact: self.weights.compact,
            crash: 1,
            restart: 800,
            ..Weights::default()
        };
        self
    }

    /// Switches to few members and constant elections, which exposes lost votes and wrong commits of old
    /// entries.
    fn into_storm(mut self, rng: &mut Rng) -> Plan {
        self.is_storm = true;
        self.members = 3 + rng.below(3);
        self.founders = self.members.min(3 + rng.below(3));
        self.raft.pre_vote = rng.chance(150);
        self.raft.check_quorum = rng.chance(150);
        self.raft.prompt_elections &= self.raft.pre_vote && self.raft.check_quorum;
        self.weights.read = rng.pick(&[80, 400]);
        self.weights.campaign = rng.pick(&[10, 40, 150]);
        self.weights.crash = rng.pick(&[0, 20, 80, 300]);
        self.weights.restart = 800;
        self.weights.partition = rng.pick(&[0, 30, 100]);
        self.weights.heal = 60;
        self.weights.conf_change = rng.pick(&[0, 0, 60]);
        if rng.chance(400) {
            // With slow disks, a log is overwritten repeatedly before any of it is durable. A crash also
            // exposes any vote or acknowledgement that was sent before its write.
            self.slow_disks = 1 + rng.below(2);
            self.weights.slow_disk = 0;
            self.weights.crash = rng.pick(&[0, 10, 300]);
            self.weights.campaign = rng.pick(&[40, 150]);
            self.disk_pace = 5;
        }
        self
    }

    /// Returns a plan without faults, for callers that inject their own.
    pub fn quiet(members: u64, raft: Config) -> Plan {
        Plan {
            members,
            founders: members,
            founding: Founding::Entries,
            storage_append: StorageAppend::WhenHandedOut,
            raft,
            as_etcd: BTreeSet::new(),
            loss: 0,
            duplication: 0,
            reordering: 0,
            disk_pace: 1,
            slow_disk_speed: 0,
            slow_disks: 0,
            install_speed: 1000,
            low_hints: 0,
            refuses_changes: false,
            is_storm: false,
            late_receipts: None,
            isolated_leaders: 0,
            weights: Weights::default(),
        }
    }

    pub fn config(&self, id: NodeId, seed: u64) -> Config {
        let prompt_elections = self.raft.prompt_elections && !self.as_etcd.contains(&id);
        Config { id, seed, prompt_elections, ..self.raft.clone() }
    }
}

impl Weights {
    fn draw(rng: &mut Rng) -> Weights {
        let exit_hint = rng.pick(&[0, 10, 150]);
        let mut maybe = |weight: u64| if rng.chance(650) { weight } else { 0 };
        Weights {
            propose: 250,
            read: 80,
            conf_change: maybe(25),
            transfer: maybe(8),
            campaign: maybe(8),
            forget_leader: maybe(4),
            exit_hint,
            compact: maybe(30),
            crash: maybe(20),
            restart: 40,
            partition: maybe(10),
            heal: 12,
            slow_disk: maybe(10),
            pause: maybe(8),
            resume: 8,
        }
    }
}
