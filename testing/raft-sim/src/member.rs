//! A simulated member: its disk, its in-memory state and the driver of its raft core.

use std::collections::VecDeque;

use bytes::Bytes;
use raft::{
    Answer, ConfChangeV2, ConfState, Entry, EntryId, HardState, Index, Inquiry, MemoryStorage, Message,
    NodeId, Persist, PersistAck, RawNode, ReadState, Snapshot, Standing, Storage, Synced, Term,
};
use support::random::Rng;

use crate::check::{Violation, fold_hash};
use crate::plan::{Founding, Plan, StorageAppend};

/// The replicated state machine: a hash of all applied entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Machine {
    pub applied: Index,
    pub hash: u64,
    pub conf_state: ConfState,
}

/// The state that survives a crash.
#[derive(Clone, Debug)]
struct Disk {
    log: MemoryStorage,
    hard_state: HardState,
    repair: Option<Repair>,
}

/// The step of a repair, which the server keeps in its marker.
#[derive(Clone, Copy, Debug)]
enum Repair {
    Silent,
    Refilling(Answer),
}

/// A write that the disk has not finished.
struct Write {
    hard_state: Option<HardState>,
    entries: Vec<Entry>,
    snapshot: Option<Snapshot>,
    synced: Synced,
}

/// A durable write that has not been reported to the raft core.
struct Receipt {
    entries: Vec<Entry>,
    snapshot: Option<Snapshot>,
    ack: PersistAck,
}

enum ToApply {
    Entry(Entry),
    /// Must not be installed before it is durable.
    Snapshot {
        snapshot: Snapshot,
        is_durable: bool,
    },
}

pub struct Running {
    pub node: RawNode<MemoryStorage>,
    pub machine: Machine,
    /// Present while the member is silent.
    pub inquiry: Option<Inquiry>,
    writes: VecDeque<Write>,
    receipts: VecDeque<Receipt>,
    to_apply: VecDeque<ToApply>,
}

pub struct Member {
    pub id: NodeId,
    disk: Disk,
    /// The disks that the member had before it was emptied.
    lost_disks: Vec<Disk>,
    pub running: Option<Running>,
    /// Number of starts so far.
    pub incarnation: u64,
    pub has_slow_disk: bool,
    storage_append: StorageAppend,
    refuses_changes: bool,
}

/// The effects collected by [`Member::pump`].
#[derive(Default)]
pub struct Output {
    pub messages: Vec<Message>,
    pub reads: Vec<ReadState>,
    /// Appended entries, each run with the term of the preceding entry. Used by the checker.
    pub appended: Vec<(Term, Vec<Entry>)>,
    pub snapshots_received: u64,
    /// Entries that were handed out to be applied.
    pub committed: Vec<EntryId>,
}

impl Member {
    pub fn new(id: NodeId, plan: &Plan) -> Member {
        let mut disk = Disk::empty(None);
        if id <= plan.founders {
            match plan.founding {
                Founding::Snapshot => found_by_snapshot(&mut disk, plan),
                Founding::Entries => found_by_entries(&mut disk, plan),
            }
        }
        Member {
            id,
            disk,
            lost_disks: Vec::new(),
            running: None,
            incarnation: 0,
            has_slow_disk: false,
            storage_append: plan.storage_append,
            refuses_changes: plan.refuses_changes,
        }
    }

    /// Starts the member from its disk.
    pub fn start(&mut self, plan: &Plan, seed: u64) -> Result<(), raft::StartError> {
        let mut storage = self.disk.log.clone();
        storage.set_hard_state(self.disk.hard_state);
        let machine = self.disk_machine();
        let config = raft::Config { applied: machine.applied, ..plan.config(self.id, seed) };
        let mut node = RawNode::new(config, storage)?;
        node.set_standing(match self.disk.repair {
            None => Standing::Voting,
            Some(Repair::Silent) => Standing::Silent,
            Some(Repair::Refilling(_)) => Standing::Abstaining,
        });
        self.incarnation += 1;
        let inquiry = (node.standing() == Standing::Silent).then(|| Inquiry::new(self.id, self.incarnation));
        self.running = Some(Running {
            node,
            machine,
            inquiry,
            writes: VecDeque::new(),
            receipts: VecDeque::new(),
            to_apply: VecDeque::new(),
        });
        Ok(())
    }

    fn disk_machine(&self) -> Machine {
        match self.disk.log.snapshot() {
            Ok(snapshot) => decode_machine(&snapshot),
            Err(_) => Machine::default(),
        }
    }

    /// Simulates a power cut. A random prefix of the pending writes survives, and possibly part of the next
    /// one. Returns the number of lost writes.
    pub fn crash(&mut self, rng: &mut Rng) -> u64 {
        let Some(mut running) = self.running.take() else { return 0 };
        let survivors = rng.index(running.writes.len() + 1);
        for write in running.writes.drain(..survivors) {
            self.disk.write(&write);
        }
        if let Some(torn) = running.writes.front()
            && torn.snapshot.is_none()
            && !torn.entries.is_empty()
        {
            let count = rng.index(torn.entries.len());
            self.disk.log.append(&torn.entries[..count]);
        }
        running.writes.len() as u64
    }

    /// Stops the member, and replaces its disk with an empty one. The next start is silent.
    pub fn empty(&mut self) {
        self.running = None;
        self.lost_disks.push(std::mem::replace(&mut self.disk, Disk::empty(Some(Repair::Silent))));
    }

    /// Stops a silent member, and prepares the log that the leader of `answer` refills.
    pub fn begin_refill(&mut self, answer: Answer) {
        self.running = None;
        self.disk = Disk { hard_state: answer.hard_state(), ..Disk::empty(Some(Repair::Refilling(answer))) };
    }

    /// Ends the refill and returns `true` if the answer's index is applied, and is committed on the disk.
    pub fn end_refill(&mut self) -> bool {
        let (Some(Repair::Refilling(answer)), Some(running)) = (self.disk.repair, &self.running) else {
            return false;
        };
        let is_done = running.machine.applied.min(self.disk.hard_state.commit) >= answer.index;
        self.disk.repair.take_if(|_| is_done).is_some()
    }

    /// Returns `false` during a repair.
    pub fn votes(&self) -> bool {
        self.disk.repair.is_none()
    }

    pub fn has_write(&self) -> bool {
        self.running.as_ref().is_some_and(|running| !running.writes.is_empty())
    }

    pub fn writes_waiting(&self) -> usize {
        self.running.as_ref().map_or(0, |running| running.writes.len())
    }

    /// Returns whether an entry or a durable snapshot is next in the apply queue.
    pub fn has_entry_to_apply(&self) -> bool {
        match self.running.as_ref().and_then(|running| running.to_apply.front()) {
            Some(ToApply::Snapshot { is_durable, .. }) => *is_durable,
            Some(ToApply::Entry(_)) => true,
            None => false,
        }
    }

    pub fn has_snapshot_to_install(&self) -> bool {
        let front = self.running.as_ref().and_then(|running| running.to_apply.front());
        matches!(front, Some(ToApply::Snapshot { .. }))
    }

    /// Returns the id of the last log entry, or `None` if the member is down.
    pub fn last_entry(&self) -> Option<EntryId> {
        let node = &self.running.as_ref()?.node;
        let index = node.last_index();
        Some(EntryId { term: node.entry_term(index)?, index })
    }

    /// Completes the oldest `count` writes with one sync. Returns the messages that waited for them.
    pub fn finish_writes(&mut self, count: usize) -> Vec<Message> {
        let Some(running) = &mut self.running else { return Vec::new() };
        let count = count.min(running.writes.len());
        let mut messages = Vec::new();
        for write in running.writes.drain(..count) {
            self.disk.write(&write);
            let Write { entries, snapshot, synced, .. } = write;
            messages.extend(synced.messages);
            running.receipts.push_back(Receipt { entries, snapshot, ack: synced.ack });
        }
        messages
    }

    pub fn receipts_waiting(&self) -> usize {
        self.running.as_ref().map_or(0, |running| running.receipts.len())
    }

    /// Reports the oldest `count` finished writes to the raft core. Fails if that changes an entry of its log,
    /// which means that the core dropped its own copy while a superseded write was still to come.
    pub fn deliver_receipts(&mut self, count: usize) -> Result<(), Violation> {
        let Some(running) = &mut self.running else { return Ok(()) };
        for _ in 0..count {
            let Some(Receipt { entries, snapshot, ack }) = running.receipts.pop_front() else { break };
            let before = running.ids_at(&entries);
            if self.storage_append == StorageAppend::WhenDurable {
                put_into_storage(running.node.storage_mut(), &entries, snapshot.as_ref());
            }
            if let Some(durable) = &snapshot {
                running.note_durable(durable.index());
            }
            running.node.persisted(ack);
            // An entry that was applied ahead of its receipt may be compacted.
            let mut kept = before.iter().filter(|id| id.index >= running.node.first_index());
            if let Some(lost) = kept.find(|id| running.node.entry_term(id.index) != Some(id.term)) {
                let what =
                    format!("a superseded write replaced entry {lost} in the log of member {}", self.id);
                return Err(Violation { property: "stable log", what });
            }
        }
        Ok(())
    }

    /// Applies the next entry or snapshot.
    pub fn apply_next(&mut self) -> Option<(Entry, Index)> {
        let refuses_changes = self.refuses_changes;
        let running = self.running.as_mut()?;
        match running.to_apply.pop_front()? {
            ToApply::Snapshot { snapshot, is_durable } => {
                assert!(is_durable, "snapshot {} is installed before it is durable", snapshot.index());
                running.machine = decode_machine(&snapshot);
                None
            }
            ToApply::Entry(entry) => {
                let index = entry.index;
                assert!(
                    index == running.machine.applied.next(),
                    "member {} applies {index} after {}",
                    self.id,
                    running.machine.applied
                );
                let mut is_conf_change = false;
                if let Ok(Some(mut change)) = ConfChangeV2::from_entry(&entry) {
                    is_conf_change = true;
                    if refuses_changes && is_refused(&entry) {
                        // As in etcd, a rejected change is applied with node id 0, which has no effect.
                        change.changes.iter_mut().for_each(|single| single.node_id = 0);
                    }
                    // All members reject an invalid change in the same way.
                    if let Ok(conf_state) = running.node.apply_conf_change(change) {
                        running.machine.conf_state = conf_state;
                    }
                }
                running.machine.apply(&entry);
                running.node.applied(index);
                if is_conf_change {
                    // The snapshot sent to a new member must include it in the configuration.
                    self.take_snapshot(0);
                }
                Some((entry, index))
            }
        }
    }

    /// Snapshots the applied state. If `drop_log` is not 0, also compacts the log, keeping `drop_log - 1`
    /// applied entries. Returns false if no snapshot was made, for example because the commit index is not
    /// durable yet.
    pub fn take_snapshot(&mut self, drop_log: u64) -> bool {
        let Some(running) = &mut self.running else { return false };
        let machine = &running.machine;
        let index = machine.applied;
        if index == Index::ZERO || self.disk.hard_state.commit < index {
            return false;
        }
        if running.receipts.iter().any(|receipt| receipt.snapshot.is_some()) {
            // The disk already holds a newer snapshot from the leader.
            return false;
        }
        if self.storage_append == StorageAppend::WhenDurable && running.node.durable_commit() < Some(index) {
            // The storage may still hold the entries that the applied ones have replaced.
            return false;
        }
        let (conf_state, data) = (machine.conf_state.clone(), encode_machine(machine));
        let storage = running.node.storage_mut();
        if storage.last_index() < index
            || storage.create_snapshot(index, conf_state.clone(), data.clone()).is_err()
        {
            return false;
        }
        let made = self.disk.log.create_snapshot(index, conf_state, data);
        assert!(made.is_ok(), "the disk of {} is ahead of its memory: {made:?}", self.id);
        if drop_log > 0 {
            let up_to = Index(index.0.saturating_sub(drop_log - 1));
            let _ = running.node.storage_mut().compact(up_to);
            let _ = self.disk.log.compact(up_to);
        }
        true
    }

    /// Returns a snapshot of the current state, for an outgoing snapshot message.
    pub fn fresh_snapshot(&self) -> Option<Snapshot> {
        let running = self.running.as_ref()?;
        let machine = &running.machine;
        let term = running.node.entry_term(machine.applied)?;
        let mut snapshot = Snapshot { data: encode_machine(machine), ..Snapshot::default() };
        snapshot.metadata.index = machine.applied;
        snapshot.metadata.term = term;
        snapshot.metadata.conf_state = machine.conf_state.clone();
        Some(snapshot)
    }

    /// Drains the raft core: queues its writes and committed entries, and returns the other effects.
    pub fn pump(&mut self) -> Output {
        let mut output = Output::default();
        let Some(running) = &mut self.running else { return output };
        while running.node.has_ready() {
            let ready = running.node.ready();
            output.messages.extend(ready.send_now);
            output.reads.extend(ready.read_states);
            if let Some(persist) = ready.persist {
                running.start_write(persist, self.storage_append, &mut output);
            }
            output.committed.extend(ready.committed.iter().map(Entry::id));
            running.to_apply.extend(ready.committed.into_iter().map(ToApply::Entry));
        }
        output
    }

    /// Returns whether the disk rules out any other vote in `term`: it holds this vote or a later term.
    pub fn has_voted_durably(&self, term: Term, candidate: NodeId) -> bool {
        let durable = self.disk.hard_state;
        durable.term > term || (durable.term == term && durable.vote == Some(candidate))
    }

    /// Returns whether the disk holds this entry or a snapshot that covers it.
    pub fn holds_durably(&self, index: Index, term: Term) -> bool {
        self.disk.holds(index, term)
    }

    /// Like [`Member::holds_durably`], but also counts lost disks, whose acknowledgements may still be in flight.
    pub fn has_held_durably(&self, index: Index, term: Term) -> bool {
        self.holds_durably(index, term) || self.lost_disks.iter().any(|disk| disk.holds(index, term))
    }
}

impl Running {
    /// Returns the ids that the core's log holds at the indexes of `entries`.
    fn ids_at(&self, entries: &[Entry]) -> Vec<EntryId> {
        let id_at = |index| Some(EntryId { term: self.node.entry_term(index)?, index });
        entries.iter().filter_map(|entry| id_at(entry.index)).collect()
    }

    fn note_durable(&mut self, index: Index) {
        for waiting in &mut self.to_apply {
            if let ToApply::Snapshot { snapshot, is_durable } = waiting {
                *is_durable |= snapshot.index() <= index;
            }
        }
    }

    fn start_write(&mut self, persist: Persist, append: StorageAppend, output: &mut Output) {
        if let Some(first) = persist.entries.first() {
            let before = self.node.entry_term(first.index.prev()).unwrap_or(Term::ZERO);
            output.appended.push((before, persist.entries.clone()));
        }
        if append == StorageAppend::WhenHandedOut {
            put_into_storage(self.node.storage_mut(), &persist.entries, persist.snapshot.as_ref());
        }
        if let Some(snapshot) = &persist.snapshot {
            output.snapshots_received += 1;
            self.to_apply.push_back(ToApply::Snapshot { snapshot: snapshot.clone(), is_durable: false });
        }
        self.writes.push_back(Write {
            hard_state: persist.hard_state,
            entries: persist.entries.clone(),
            snapshot: persist.snapshot.clone(),
            synced: persist.synced(),
        });
    }
}

impl Disk {
    fn empty(repair: Option<Repair>) -> Disk {
        Disk { log: MemoryStorage::new(), hard_state: HardState::default(), repair }
    }

    fn holds(&self, index: Index, term: Term) -> bool {
        index < self.log.first_index() || self.log.term(index) == Ok(term)
    }

    fn write(&mut self, write: &Write) {
        put_into_storage(&mut self.log, &write.entries, write.snapshot.as_ref());
        if let Some(hard_state) = write.hard_state {
            self.hard_state = hard_state;
        }
    }
}

impl Machine {
    fn apply(&mut self, entry: &Entry) {
        self.applied = entry.index;
        self.hash = fold_hash(self.hash, &raft::codec::encode_entry(entry));
    }
}

fn put_into_storage(storage: &mut MemoryStorage, entries: &[Entry], snapshot: Option<&Snapshot>) {
    if let Some(snapshot) = snapshot {
        let applied = storage.apply_snapshot(snapshot.clone());
        assert!(applied.is_ok(), "snapshot {} is not newer: {applied:?}", snapshot.index());
    }
    storage.append(entries);
}

fn found_by_snapshot(disk: &mut Disk, plan: &Plan) {
    let machine = Machine { applied: Index(1), hash: 0, conf_state: ConfState::of_voters(1..=plan.founders) };
    let mut snapshot = Snapshot { data: encode_machine(&machine), ..Snapshot::default() };
    snapshot.metadata.index = Index(1);
    snapshot.metadata.term = Term(1);
    snapshot.metadata.conf_state = machine.conf_state;
    put_into_storage(&mut disk.log, &[], Some(&snapshot));
    disk.hard_state = HardState { term: Term(1), vote: None, commit: Index(1) };
}

fn found_by_entries(disk: &mut Disk, plan: &Plan) {
    let entries: Vec<Entry> = (1..=plan.founders)
        .map(|id| Entry { term: Term(1), index: Index(id), ..raft::ConfChange::add_node(id).to_entry() })
        .collect();
    disk.log.append(&entries);
    disk.hard_state = HardState { term: Term(1), vote: None, commit: Index(plan.founders) };
}

fn encode_machine(machine: &Machine) -> Bytes {
    Bytes::copy_from_slice(&machine.hash.to_le_bytes())
}

fn decode_machine(snapshot: &Snapshot) -> Machine {
    let hash = <[u8; 8]>::try_from(&snapshot.data[..]).map(u64::from_le_bytes).unwrap_or(0);
    Machine { applied: snapshot.index(), hash, conf_state: snapshot.metadata.conf_state.clone() }
}

/// Returns whether the application rejects this configuration change. The result is the same on all members.
fn is_refused(entry: &Entry) -> bool {
    fold_hash(entry.index.0, &entry.data).is_multiple_of(3)
}
