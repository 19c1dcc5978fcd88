//! A member's durable state and its volatile state.

use crate::position::{Index, NodeId, Term};

/// State that must be durable before any message that depends on it is sent. Only `commit` may be written
/// lazily, because the leader sends it again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    pub term: Term,
    /// The candidate that this member voted for in `term`. Losing this could elect two leaders.
    pub vote: Option<NodeId>,
    pub commit: Index,
}

impl HardState {
    /// Returns true for a member that has never run.
    pub fn is_empty(&self) -> bool {
        *self == HardState::default()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    #[default]
    Follower,
    /// Runs a pre-vote, which changes no member's term.
    PreCandidate,
    Candidate,
    Leader,
}

/// State that is reported to the driver, but never persisted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SoftState {
    pub leader: Option<NodeId>,
    pub role: Role,
}

/// How far a member takes part in raft. To the others, a member that does not vote only seems to lose messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    #[default]
    Voting,
    /// The member follows a leader and acknowledges entries, but neither votes nor campaigns.
    Abstaining,
    /// The member ignores all messages and ticks, as if it were paused.
    Silent,
}
