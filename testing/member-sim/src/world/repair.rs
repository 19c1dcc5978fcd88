//! Lost and damaged data, and crashes during the repairs that follow.
//!
//! The faults stay within what `docs/damage.md` promises. These are the exclusions:
//!
//! | exclusion | where |
//! |---|---|
//! | A majority of the voters keeps its data. | [`World::may_harm`], and `admin.rs` before a removal |
//! | The running members list the victim as started. Otherwise an emptied member looks new. | [`World::may_harm`] |
//! | The log does not lose its end in a way that looks like a torn write. | [`Damage::passes_for_torn_write`] |
//! | Earlier damage to the same member has been found. Otherwise the second could destroy its evidence. | [`World::may_harm`] |
//! | No client calls an emptied first member until its peers have stopped it. The program waits for them, too. | [`Harm::is_astray`] |
//! | The database file of a running member is not truncated, because the SIGBUS would end the simulator. | [`World::damage_file`] |
//! | A page does not change within a second after its check. | [`World::damage_file`] |
//! | The operator deletes the record of earlier repairs, and corrects the peers in the flags of a member that cannot join. | [`World::note_harm`], [`World::start_harmed`] |

use std::collections::BTreeMap;
use std::time::Duration;

use disk::{Disk, MemDisk};
use membership::{Member, MemberId};
use server::{BootError, ClusterState, Server};
use storage::repair_marker::{self, Marker};
use tokio::runtime::Handle;

use super::World;
use crate::damage::{self, Damage, Kind, Target};
use crate::member::{Process, Slot};

/// Steps between two faults that harm a member, on average.
const HARM_STEPS: u64 = 10_000;
/// Steps between two crashes of a repairing member, on average.
const CRASH_STEPS: u64 = 12_000;
/// Per mille of granted votes after which the voter is emptied.
const EMPTIED_VOTERS: u64 = 200;
/// Per mille of a repair's changes to the marker, and of the starts that set files aside, that a crash interrupts.
const INTERRUPTED: u64 = 550;
/// The same for a harmed member's other starts, which are far more frequent.
const OTHER_STARTS_INTERRUPTED: u64 = 120;

/// Attempts to find a place for one kind of damage.
const DRAWS_MAX: usize = 4;

/// The supervisor's pause before it starts a harmed member again.
const RESTART_DELAY: Duration = Duration::from_millis(200);
/// A running member is restarted at most this long after damage, because only a start reads all files.
const UNREAD_MILLIS_MAX: u64 = 8_000;
/// The longest delay of the messages that an emptied member has sent before.
const LATE_MILLIS_MAX: u64 = 3_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    Emptied,
    EmptiedAfterVote,
    /// The member's flags list only itself.
    EmptiedFirstMember,
    Stopped(Target, Kind),
    Running(Target, Kind),
}

/// The step that a repair's marker names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    Unmarked,
    Silent,
    Clearing,
    Moving,
    Creating,
    Refilling,
}

impl Step {
    const ALL: [Step; 6] =
        [Step::Unmarked, Step::Silent, Step::Clearing, Step::Moving, Step::Creating, Step::Refilling];

    pub fn of(slot: &Slot) -> Step {
        let bytes = slot.disk.read(&Marker::path(&slot.config.wal_dir())).unwrap_or_default();
        match Marker::parse(&bytes).map(|marker| marker.step) {
            None => Step::Unmarked,
            Some(repair_marker::Step::Silent) => Step::Silent,
            Some(repair_marker::Step::Clearing(_)) => Step::Clearing,
            Some(repair_marker::Step::Moving(_)) => Step::Moving,
            Some(repair_marker::Step::Creating(_)) => Step::Creating,
            Some(repair_marker::Step::Refilling(_)) => Step::Refilling,
        }
    }
}

/// What happened to harmed members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    Harmed(Cause),
    /// The file had no content for this damage, or the damage would have looked like a torn write.
    Excluded,
    CrashedAt(Step),
    /// The other members have refilled the member.
    Repaired,
    /// The damage hit nothing of value, or the member has made up for it alone.
    RecoveredAlone,
}

impl Event {
    /// Returns the events that a long series of runs must reach.
    pub fn expected() -> Vec<Event> {
        let mut causes = vec![Cause::Emptied, Cause::EmptiedAfterVote, Cause::EmptiedFirstMember];
        for target in [Target::Database, Target::Log] {
            causes.extend(
                Kind::ALL
                    .iter()
                    .flat_map(|&kind| [Cause::Stopped(target, kind), Cause::Running(target, kind)]),
            );
        }
        causes.retain(|cause| *cause != Cause::Running(Target::Database, Kind::Truncation));
        let events = causes.into_iter().map(Event::Harmed).chain(Step::ALL.map(Event::CrashedAt));
        events.chain([Event::Repaired, Event::RecoveredAlone]).collect()
    }
}

pub type Events = BTreeMap<Event, u64>;

/// A member from the loss of data until it takes part in the cluster again.
#[derive(Debug)]
pub struct Harm {
    id: MemberId,
    cause: Cause,
    /// The highest index that any member had applied.
    index: u64,
    /// Whether a start has read the files since.
    is_read: bool,
    /// Whether the member has been repairing since.
    has_repaired: bool,
    /// Whether the member has founded a cluster by mistake, or is about to.
    is_astray: bool,
    /// When to start the member if it is down, or to restart it if its files are unread.
    pub start_at: Duration,
    /// The number of disk operations before the tasks last ran.
    ops_before_tasks: usize,
    /// Why the last start failed.
    pub refusal: Option<BootError>,
}

impl World {
    /// Sometimes harms a member, or crashes one that is repairing.
    pub(super) fn inject_harm(&mut self) {
        if let Some(voter) = self.wires.take_voter()
            && self.rng.chance(EMPTIED_VOTERS)
            && let Some(at) = self.slots.iter().position(|slot| slot.id() == Some(voter))
            && self.may_harm(at)
        {
            self.empty(at, Cause::EmptiedAfterVote);
        }
        if self.rng.one_in(HARM_STEPS) {
            let victims: Vec<usize> = (0..self.slots.len()).filter(|&at| self.may_harm(at)).collect();
            match self.rng.choose(&victims) {
                Some(&at) if self.rng.chance(150) => self.empty(at, Cause::Emptied),
                Some(&at) => self.damage_file(at),
                None => {}
            }
        }
        if self.rng.one_in(CRASH_STEPS)
            && let Some(at) = self.running().into_iter().find(|&at| self.is_repairing(at))
        {
            self.crash_repair(at, self.slots[at].disk.op_count());
        }
    }

    pub(super) fn is_repairing(&self, at: usize) -> bool {
        self.server(at).is_some_and(Server::is_repairing)
    }

    pub(super) fn is_astray(&self, at: usize) -> bool {
        self.harmed.get(&at).is_some_and(|harm| harm.is_astray)
    }

    fn may_harm(&self, at: usize) -> bool {
        let Some(id) = self.slots[at].last_id.filter(|_| !self.slots[at].is_retired) else { return false };
        let earlier = self.harmed.get(&at);
        if earlier.is_some_and(|harm| !harm.is_read || !self.is_repairing(at)) {
            return false;
        }
        let is_witness =
            |other: &usize| *other != at && !self.harmed.contains_key(other) && self.is_member(*other);
        let witnesses = self.running().into_iter().filter(is_witness).filter_map(|other| self.server(other));
        let clusters: Vec<_> = witnesses.map(Server::cluster).collect();
        let (orders, harmed) = (self.orders.lock(), self.harmed.len() + usize::from(earlier.is_none()));
        // A founder has its name from the start. Only its client URLs show its peers that it has run.
        let has_announced = |member: &Member| !member.attributes.client_urls.is_empty();
        !clusters.is_empty()
            && clusters.iter().all(|cluster| {
                cluster.member(id).is_some_and(has_announced) && orders.voters(cluster) > 2 * harmed
            })
    }

    /// Replaces a member's disk with an empty one. The messages that the member has sent may arrive much later.
    pub(super) fn empty(&mut self, at: usize, cause: Cause) {
        let slot = &mut self.slots[at];
        if let Some(id) = slot.id().filter(|_| self.injects_faults && self.rng.chance(500)) {
            self.wires.delay_from(id, Duration::from_millis(self.rng.below(LATE_MILLIS_MAX)));
        }
        slot.replace_disk(&self.wires, MemDisk::new());
        let is_first = slot.config.initial_cluster.len() == 1;
        self.note_harm(at, if is_first { Cause::EmptiedFirstMember } else { cause });
    }

    /// Damages a file of a running or stopped member. Does nothing if no draw gives damage that is possible.
    fn damage_file(&mut self, at: usize) {
        let (target, kind) = (self.rng.pick(&[Target::Database, Target::Log]), self.rng.pick(&Kind::ALL));
        let slot = &mut self.slots[at];
        let older =
            if kind == Kind::DroppedWrite { damage::older_disk(slot, &mut self.rng) } else { MemDisk::new() };
        if slot.disk_fails || (target, kind) == (Target::Database, Kind::Truncation) || self.rng.chance(400) {
            slot.crash(&self.wires, &mut self.rng);
        }
        let mut draws =
            (0..DRAWS_MAX).filter_map(|_| Damage::draw(kind, target, slot, &older, &mut self.rng));
        let Some(damage) =
            draws.find(|damage| target == Target::Database || !damage.passes_for_torn_write(slot))
        else {
            return self.count(Event::Excluded);
        };
        damage.apply(&slot.disk);
        slot.process.iter().for_each(Process::expire_page_checks);
        let cause = if slot.process.is_some() { Cause::Running } else { Cause::Stopped };
        self.note_harm(at, cause(target, kind));
    }

    pub(super) fn note_harm(&mut self, at: usize, cause: Cause) {
        let slot = &self.slots[at];
        if slot.disk.exists(&slot.config.repair_history()).is_ok_and(|exists| exists) {
            damage::remove(&slot.disk, &slot.config.repair_history()).expect("no disk fault is armed");
        }
        let wait_millis = if slot.process.is_some() { self.rng.below(UNREAD_MILLIS_MAX) } else { 0 };
        let harm = Harm {
            id: slot.last_id.expect("only a member that has run is harmed"),
            cause,
            index: self.applied.last_key_value().map_or(0, |(index, _)| *index),
            is_read: false,
            has_repaired: false,
            is_astray: cause == Cause::EmptiedFirstMember,
            start_at: self.clock.elapsed() + Duration::from_millis(wait_millis),
            ops_before_tasks: slot.disk.op_count(),
            refusal: None,
        };
        self.harmed.insert(at, harm);
        self.share_harm();
        self.count(Event::Harmed(cause));
    }

    /// Tells the operator's task about the harmed members.
    fn share_harm(&self) {
        self.orders.lock().harmed = self.harmed.len();
        self.wires.state.lock().astray = self.harmed.values().find(|harm| harm.is_astray).map(|harm| harm.id);
    }

    /// Starts a harmed member, or crashes it between two disk operations of the start. The start may fail, for example
    /// while no peer answers.
    pub(super) fn start_harmed(&mut self, at: usize) {
        let (listed, first_op) = (self.listed_members(), self.slots[at].disk.op_count());
        let (slot, Some(harm)) = (&mut self.slots[at], self.harmed.get_mut(&at)) else { return };
        harm.start_at = self.clock.elapsed() + RESTART_DELAY;
        let sets_aside = (Step::Clearing..=Step::Creating).contains(&Step::of(slot));
        let assembled = slot.assemble(&self.wires, &self.clock, &Handle::current());
        if self.interrupts_repairs
            && self.rng.chance(if sets_aside { INTERRUPTED } else { OTHER_STARTS_INTERRUPTED })
        {
            return self.crash_repair(at, first_op);
        }
        match assembled {
            Ok((server, stages)) => {
                (harm.is_read, harm.refusal) = (true, None);
                harm.is_astray &= !server.is_repairing();
                harm.ops_before_tasks = slot.disk.op_count();
                slot.launch(server, stages, &self.wires, &Handle::current());
                self.share_harm();
            }
            Err(error) => {
                harm.refusal = Some(error);
                if slot.config.initial_cluster_state == ClusterState::Existing && listed.contains(&at) {
                    slot.name_members(&listed);
                }
            }
        }
    }

    /// Cuts a member's power at a random point between the disk operation `first_op` and now.
    fn crash_repair(&mut self, at: usize, first_op: usize) {
        let slot = &mut self.slots[at];
        let point = first_op + self.rng.index(slot.disk.op_count() - first_op + 1);
        slot.crash_at(point, &self.wires, &mut self.rng);
        self.count(Event::CrashedAt(Step::of(&self.slots[at])));
    }

    /// Remembers how far the harmed members have written. Call this before the tasks run.
    pub(super) fn note_ops_before_tasks(&mut self) {
        for (at, harm) in &mut self.harmed {
            harm.ops_before_tasks = self.slots[*at].disk.op_count();
        }
    }

    /// Starts harmed members, interrupts their changes to the marker, and notes when they are sound again.
    pub(super) fn supervise_harmed(&mut self) -> Result<(), String> {
        for at in self.harmed.keys().copied().collect::<Vec<_>>() {
            let is_repairing = self.is_repairing(at);
            let Some(harm) = self.harmed.get_mut(&at) else { continue };
            harm.has_repaired |= is_repairing;
            let slot = &self.slots[at];
            let (first_op, is_due) = (harm.ops_before_tasks, harm.start_at <= self.clock.elapsed());
            let is_running = slot.process.is_some();
            // No stage has taken a turn since these operations, so no other member has learnt of them.
            if is_running
                && slot.disk.op_count() > first_op
                && self.interrupts_repairs
                && self.rng.chance(INTERRUPTED)
            {
                self.crash_repair(at, first_op);
            } else if is_due && !(is_running && harm.is_read) && !slot.is_retired {
                self.slots[at].crash(&self.wires, &mut self.rng);
                self.start_harmed(at);
            }
            self.note_if_sound(at)?;
        }
        Ok(())
    }

    /// Ends a member's harm once the member follows a leader again, or was removed.
    fn note_if_sound(&mut self, at: usize) -> Result<(), String> {
        let harm = &self.harmed[&at];
        let takes_part = self.server(at).is_some_and(|server| {
            !server.is_repairing()
                && server.raft().leader().is_some()
                && server.raft().applied().0 >= harm.index
        });
        if self.slots[at].is_retired || self.newest_server().is_some_and(|server| server.is_removed(harm.id))
        {
            self.slots[at].is_retired = true;
            self.slots[at].end(&self.wires);
        } else if !takes_part || !harm.is_read || harm.is_astray {
            return Ok(());
        } else if harm.has_repaired {
            self.count(Event::Repaired);
        } else if let Cause::Stopped(..) | Cause::Running(..) = harm.cause {
            self.count(Event::RecoveredAlone);
        } else {
            return Err(format!("member {at} was emptied, but votes without a repair"));
        }
        self.harmed.remove(&at);
        self.share_harm();
        Ok(())
    }

    fn count(&mut self, event: Event) {
        *self.report.repairs.entry(event).or_default() += 1;
    }
}
