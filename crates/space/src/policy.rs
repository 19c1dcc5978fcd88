//! Turns observations into actions.

use std::time::Duration;

use crate::compaction::{Compactions, Retention, Sample};
use crate::defrag::{Activity, Defrags};
use crate::level::Level;
use crate::room::Room;

/// An alarm is disarmed once it has been needless for this long.
const DISARM_AFTER: Duration = Duration::from_secs(10);

/// The state of a member, as it sees itself.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// Unix time that does not jump.
    pub now: Duration,
    pub member: u64,
    pub leader: Option<u64>,
    pub quota_bytes: Option<u64>,
    pub level: Level,
    pub room: Room,
    /// The members with a NOSPACE alarm.
    pub alarms: Vec<u64>,
    /// Those of `alarms` that are not in the cluster.
    pub orphaned_alarms: Vec<u64>,
    pub revision: u64,
    /// 0 if the store was never compacted.
    pub compact_revision: u64,
    /// The revision at which kube-apiserver last announced a compaction; 0 if it has not since the member became ready.
    pub apiserver_revision: u64,
    pub is_compacting: bool,
    pub is_defragmenting: bool,
    /// The members that answered. Needed only if [`Policy::needs_peers`].
    pub peers: Vec<(u64, Activity)>,
}

impl Observation {
    pub(crate) fn is_leader(&self) -> bool {
        self.leader == Some(self.member)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Disarm this member's NOSPACE alarm.
    Disarm(u64),
    /// Make one attempt to hand leadership to a voter with room on its disk.
    HandOver,
    Compact(u64),
    Defragment,
    CancelDefragmentation,
    /// Keep these samples for the next start, or none.
    Save(Option<Vec<Sample>>),
}

pub struct Policy {
    compactions: Compactions,
    defrags: Defrags,
    needless_alarm: Streak,
    /// Whether a hand-over was attempted since the disk became low.
    has_handed_over: bool,
}

impl Policy {
    /// `saved` is the content of the last [`Action::Save`] before this start.
    pub fn new(retention: Retention, saved: Option<Vec<Sample>>, now: Duration) -> Policy {
        let compactions = Compactions::new(retention, saved, now);
        Policy {
            compactions,
            defrags: Defrags::default(),
            needless_alarm: Streak::default(),
            has_handed_over: false,
        }
    }

    /// Returns the actions that are due. Call this about once a second.
    pub fn decide(&mut self, seen: &Observation) -> Vec<Action> {
        let mut actions = Vec::new();
        let has_room = seen.level < Level::UpperReserve;
        let own = seen.alarms.iter().filter(|member| has_room && **member == seen.member);
        let needless: Vec<_> = own.chain(seen.orphaned_alarms.iter().filter(|_| seen.is_leader())).collect();
        // Without a leader a proposal would wait, and might take effect when its reason has passed.
        if self.needless_alarm.lasts(seen.leader.is_some() && !needless.is_empty(), seen.now, DISARM_AFTER) {
            self.needless_alarm = Streak::default();
            actions.extend(needless.into_iter().copied().map(Action::Disarm));
        }
        if seen.room.low().is_none() {
            self.has_handed_over = false;
        } else if seen.is_leader() && !std::mem::replace(&mut self.has_handed_over, true) {
            actions.push(Action::HandOver);
        }
        self.compactions.decide(seen, &mut actions);
        actions.extend(self.defrags.decide(seen));
        actions
    }

    /// Returns the answer to other members that ask.
    pub fn activity(&self) -> Activity {
        self.defrags.activity
    }

    /// Returns whether the next decision depends on the other members.
    pub fn needs_peers(&self) -> bool {
        self.defrags.wanted.since.is_some() || self.compactions.due.since.is_some()
    }
}

/// Measures how long something has been true without a break.
#[derive(Default)]
pub(crate) struct Streak {
    pub since: Option<Duration>,
}

impl Streak {
    /// Records one observation. Returns whether all observations have been true for at least `time`.
    pub fn lasts(&mut self, is_true: bool, now: Duration, time: Duration) -> bool {
        self.since = is_true.then(|| self.since.unwrap_or(now));
        self.since.is_some_and(|since| now >= since + time)
    }
}
