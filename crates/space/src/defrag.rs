//! Starts automatic defragmentations, on one member after the other.

use std::time::Duration;

use crate::level::Level;
use crate::policy::{Action, Observation, Streak};
use crate::room::Room;

/// A copy must be wanted for this long. The other members learn of it meanwhile, and further deletes may follow.
const SETTLING_TIME: Duration = Duration::from_secs(10);
/// A member stays busy for this long after a copy, while its disk frees the old file.
const COOLING_TIME: Duration = Duration::from_secs(3);
/// A member waits at most this long for the others, because one of them may be stuck.
const WAIT_MAX: Duration = Duration::from_secs(30 * 60);
const ROUTINE_INTERVAL: Duration = Duration::from_secs(3600);
const RESERVE_INTERVAL: Duration = Duration::from_secs(10 * 60);
const GAIN_BYTES_MIN: u64 = 256 << 20;
/// Source: the kubelet evicts pods below `imagefs.available<15%`.
const FREE_PERCENT_MIN: u64 = 15;

/// The maintenance that a member reports to the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Activity {
    #[default]
    Idle,
    /// It waits for its turn to defragment.
    Waiting,
    /// It compacts or defragments.
    Busy,
}

impl Activity {
    /// Returns its name in the peer protocol.
    pub fn name(self) -> &'static str {
        ["idle", "waiting", "busy"][self as usize]
    }

    pub fn from_name(name: &[u8]) -> Option<Activity> {
        [Activity::Idle, Activity::Waiting, Activity::Busy]
            .into_iter()
            .find(|it| it.name().as_bytes() == name)
    }
}

#[derive(Default)]
pub(crate) struct Defrags {
    pub activity: Activity,
    pub wanted: Streak,
    busy_until: Duration,
    next_routine: Duration,
    next_in_reserve: Duration,
    /// Compactions up to this revision have ended the reserve, or were followed by a copy.
    handled_compaction: u64,
    /// Whether the running defragmentation is an automatic one.
    is_running: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// Returns the file's free pages to the disk.
    Routine,
    /// Closes the gaps that a compaction has left inside pages, which count as used.
    EndReserve,
}

impl Defrags {
    pub fn decide(&mut self, seen: &Observation) -> Option<Action> {
        let now = seen.now;
        if seen.is_defragmenting {
            self.busy_until = now + COOLING_TIME;
        }
        if seen.level == Level::Normal {
            self.handled_compaction = seen.compact_revision;
        }
        // The quarter is for the writes during the copy.
        let copy_bytes = seen.room.live_bytes + seen.room.live_bytes / 4;
        let purpose = self.purpose(seen).filter(|_| !seen.is_defragmenting && fits(&seen.room, copy_bytes));
        let is_settled = self.wanted.lasts(purpose.is_some(), now, SETTLING_TIME);
        self.activity = match purpose {
            _ if seen.is_compacting || now < self.busy_until => Activity::Busy,
            Some(_) => Activity::Waiting,
            None => Activity::Idle,
        };
        self.is_running &= seen.is_defragmenting;
        if self.is_running && !fits(&seen.room, 0) {
            self.is_running = false;
            return Some(Action::CancelDefragmentation);
        }
        if !is_settled || seen.is_compacting || !(has_turn(seen) || self.wanted.lasts(true, now, WAIT_MAX)) {
            return None;
        }
        if purpose == Some(Purpose::Routine) {
            self.next_routine = now + ROUTINE_INTERVAL;
        } else {
            (self.next_in_reserve, self.handled_compaction) = (now + RESERVE_INTERVAL, seen.compact_revision);
        }
        (self.is_running, self.activity, self.busy_until) = (true, Activity::Busy, now + COOLING_TIME);
        self.wanted = Streak::default();
        Some(Action::Defragment)
    }

    fn purpose(&self, seen: &Observation) -> Option<Purpose> {
        if seen.level >= Level::Reserve {
            let is_due = seen.compact_revision > self.handled_compaction && seen.now >= self.next_in_reserve;
            return is_due.then_some(Purpose::EndReserve);
        }
        let Room { file_bytes, live_bytes, .. } = seen.room;
        let quota = seen.quota_bytes.unwrap_or(u64::MAX);
        let gain = file_bytes - live_bytes;
        // A Go member raises the alarm by the size of its file, also of one that it has received as a snapshot.
        let is_large = gain >= live_bytes || file_bytes > quota - quota / 10;
        (gain >= GAIN_BYTES_MIN.min(quota / 20) && is_large && seen.now >= self.next_routine)
            .then_some(Purpose::Routine)
    }
}

/// Returns whether `bytes` more leave enough of the file's disk free. A store below a thousandth of its disk is too
/// small to cause an eviction.
fn fits(room: &Room, bytes: u64) -> bool {
    room.file_disk.is_none_or(|disk| {
        if room.live_bytes > disk.total_bytes / 1000 {
            disk.free_bytes >= bytes + disk.total_bytes / 100 * FREE_PERCENT_MIN
        } else {
            disk.writable_bytes() >= bytes + room.low_limit(disk)
        }
    })
}

/// Returns whether no other member is busy or waits ahead of this one. Followers go by id, and the leader last.
fn has_turn(seen: &Observation) -> bool {
    let place = |member: u64| (Some(member) == seen.leader, member);
    seen.peers.iter().all(|&(peer, activity)| match activity {
        Activity::Idle => true,
        Activity::Waiting => place(peer) > place(seen.member),
        Activity::Busy => false,
    })
}
