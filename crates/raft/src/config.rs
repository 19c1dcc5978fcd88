//! The raft settings of one member.

use crate::error::ConfigError;
use crate::position::{Index, NodeId};

/// How a leader proves that it still leads before it answers a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadOnlyOption {
    /// By a round of heartbeats that a quorum answers.
    #[default]
    Safe,
    /// By its lease, which is unsafe if clocks drift. Requires `check_quorum`.
    LeaseBased,
}

/// All sizes are in bytes, all times in ticks.
#[derive(Clone, Debug)]
pub struct Config {
    /// Must not be 0.
    pub id: NodeId,
    /// A follower campaigns after this long without a message from the leader. Randomised up to twice the
    /// value.
    pub election_ticks: u32,
    pub heartbeat_ticks: u32,
    pub pre_vote: bool,
    /// If true, a leader steps down when no quorum has responded for `election_ticks`, and followers of a
    /// live leader ignore vote requests.
    pub check_quorum: bool,
    /// Elects faster than etcd, using the same messages. Requires `pre_vote` and `check_quorum`.
    ///
    /// - Followers time out in the order of their ids, not at random.
    /// - A failed pre-vote is retried soon.
    /// - The driver may report that the leader's process has exited.
    /// - A leader without a quorum steps down after `election_ticks`, not up to twice that.
    pub prompt_elections: bool,
    /// Maximum size of the entries in one `App`. With 0, each `App` carries one entry.
    pub max_size_per_msg: u64,
    /// Maximum number of unacknowledged `App`s per follower. At the limit, replication pauses. Must not be 0.
    pub max_inflight_msgs: usize,
    /// Maximum unacknowledged payload per follower; 0 means no limit. Without a limit, a lagging follower
    /// gets its backlog in one burst, which delays traffic with the other followers.
    pub max_inflight_bytes: u64,
    /// Maximum uncommitted payload in the leader's log; 0 means no limit. Further proposals are dropped.
    pub max_uncommitted_bytes: u64,
    /// Maximum size of the entries handed out and not yet reported as applied. 0 means `max_size_per_msg`.
    pub max_committed_bytes_per_ready: u64,
    /// How many committed entries may be handed out for applying before they are durable on this member. Above 0, the
    /// driver must store no applied state past [`crate::RawNode::durable_commit`].
    pub apply_ahead_entries: u64,
    /// On a restart, the last index that the application has already applied.
    pub applied: Index,
    pub read_only: ReadOnlyOption,
    /// Followers drop proposals instead of sending them to the leader.
    pub disable_proposal_forwarding: bool,
    /// A leader steps down as soon as it applies its own removal or demotion.
    pub step_down_on_removal: bool,
    /// Proposed configuration changes are not checked against the current configuration.
    pub disable_conf_change_validation: bool,
    /// Seed of the random election timeouts. Each member of a cluster needs a different one.
    pub seed: u64,
}

impl Config {
    /// Returns etcd's settings, with an election timeout of ten heartbeats.
    pub fn new(id: NodeId) -> Config {
        Config {
            id,
            election_ticks: 10,
            heartbeat_ticks: 1,
            pre_vote: true,
            check_quorum: true,
            prompt_elections: false,
            max_size_per_msg: 1 << 20,
            max_inflight_msgs: 512,
            max_inflight_bytes: 0,
            max_uncommitted_bytes: 0,
            max_committed_bytes_per_ready: 0,
            apply_ahead_entries: 0,
            applied: Index::ZERO,
            read_only: ReadOnlyOption::Safe,
            disable_proposal_forwarding: false,
            step_down_on_removal: false,
            disable_conf_change_validation: false,
            seed: id,
        }
    }

    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        if self.id == 0 {
            return Err(ConfigError::IdIsZero);
        }
        if self.heartbeat_ticks == 0 {
            return Err(ConfigError::HeartbeatTicksAreZero);
        }
        if self.election_ticks <= self.heartbeat_ticks {
            return Err(ConfigError::ElectionNotLongerThanHeartbeat {
                election_ticks: self.election_ticks,
                heartbeat_ticks: self.heartbeat_ticks,
            });
        }
        if self.prompt_elections && !(self.pre_vote && self.check_quorum) {
            return Err(ConfigError::PromptElectionsWithoutPreVoteAndCheckQuorum);
        }
        if self.max_inflight_msgs == 0 {
            return Err(ConfigError::NoInflightMessages);
        }
        if self.max_inflight_bytes != 0 && self.max_inflight_bytes < self.max_size_per_msg {
            return Err(ConfigError::InflightBytesBelowMessageSize {
                max_inflight_bytes: self.max_inflight_bytes,
                max_size_per_msg: self.max_size_per_msg,
            });
        }
        if self.read_only == ReadOnlyOption::LeaseBased && !self.check_quorum {
            return Err(ConfigError::LeaseWithoutCheckQuorum);
        }
        Ok(())
    }

    pub(crate) fn uncommitted_bytes_max(&self) -> u64 {
        or_unlimited(self.max_uncommitted_bytes)
    }

    pub(crate) fn inflight_bytes_max(&self) -> u64 {
        or_unlimited(self.max_inflight_bytes)
    }

    pub(crate) fn applying_bytes_max(&self) -> u64 {
        let limit = match self.max_committed_bytes_per_ready {
            0 => self.max_size_per_msg,
            limit => limit,
        };
        // A limit of 0 would block forever. A limit of 1 passes one entry at a time.
        limit.max(1)
    }
}

fn or_unlimited(limit: u64) -> u64 {
    if limit == 0 { u64::MAX } else { limit }
}
