//! The simulated network. It delays, drops, duplicates and reorders messages, and its links can be cut.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use links::Packets;
use membership::MemberId;
use parking_lot::Mutex;
use raft::{Message, MessageType, SnapshotStatus, Term};
use server::{Clock, ConnectionLoss, Note, Server, SnapshotReader};
use support::network::{Directory, Link, MemoryNetwork};
use support::random::Rng;

/// Maximum delay of most messages. One in 200 may take up to the long delay.
const DELAY_MICROS_MAX: usize = 3_000;
const LONG_DELAY_MICROS_MAX: usize = 300_000;

/// Packets that a lossy member loses per thousand, and the time after which TCP sends one again.
const PACKET_LOSS: u64 = 200;
const RETRANSMISSION_DELAY: Duration = Duration::from_millis(200);

/// The pause between two examinations of a stranger, as in `peer`.
const EXAMINATION_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub struct Wires {
    pub state: Arc<Mutex<State>>,
}

pub struct State {
    rng: Rng,
    clock: Clock,
    members: Directory,
    /// The cut links, as (from, to).
    cut: BTreeSet<(MemberId, MemberId)>,
    /// The members whose packets are lost and sent again.
    pub lossy: BTreeSet<MemberId>,
    /// The packets that the sender has not yet counted, by (from, to).
    packets: BTreeMap<(MemberId, MemberId), Packets>,
    /// The members that neither send nor read notes, as if they ran etcd.
    pub as_etcd: BTreeSet<MemberId>,
    /// The connections for notes that are closed although raft's messages pass, as (from, to).
    pub closed: BTreeSet<(MemberId, MemberId)>,
    /// The term whose notes with proposals a scripted test keeps in flight.
    pub held_term: Option<Term>,
    in_flight: Vec<InFlight>,
    /// Messages lost per thousand. `duplicates` has the same unit.
    pub loss: u64,
    pub duplicates: u64,
    pub delivered: u64,
    /// The member that has last granted a vote.
    voter: Option<MemberId>,
    /// A member that has founded a cluster by mistake. The operator does not call it.
    pub astray: Option<MemberId>,
    /// When a running member may next examine a stranger, by the ids of both.
    next_examination: BTreeMap<(MemberId, MemberId), Duration>,
    /// Selects the messages that a scripted test keeps in flight.
    holds: Box<dyn Fn(&Message) -> bool + Send>,
}

struct InFlight {
    due: Duration,
    from: MemberId,
    to: MemberId,
    payload: Payload,
}

impl InFlight {
    fn message(&self) -> Option<&Message> {
        match &self.payload {
            Payload::Message(message) => Some(message),
            Payload::Note(_) | Payload::Snapshot(..) | Payload::Lost(_) => None,
        }
    }
}

#[derive(Clone)]
enum Payload {
    Message(Message),
    Note(Note),
    Snapshot(Message, Bytes),
    Lost(ConnectionLoss),
}

impl Wires {
    pub fn new(rng: Rng, clock: Clock) -> Wires {
        let state = State {
            rng,
            clock,
            members: Directory::default(),
            cut: BTreeSet::new(),
            lossy: BTreeSet::new(),
            packets: BTreeMap::new(),
            as_etcd: BTreeSet::new(),
            closed: BTreeSet::new(),
            held_term: None,
            in_flight: Vec::new(),
            loss: 0,
            duplicates: 0,
            delivered: 0,
            voter: None,
            astray: None,
            next_examination: BTreeMap::new(),
            holds: Box::new(|_| false),
        };
        Wires { state: Arc::new(Mutex::new(state)) }
    }

    pub fn join(&self, url: &str, server: &Server) {
        self.state.lock().members.insert(url, server);
    }

    /// Removes a stopped member. Peers with an intact link to it get a refused connection.
    pub fn leave(&self, id: MemberId) {
        let mut state = self.state.lock();
        state.members.servers.remove(&id);
        state.next_examination.retain(|(examiner, _), _| *examiner != id);
        let others: Vec<MemberId> = state.members.servers.keys().copied().collect();
        for other in others {
            if !state.cut.contains(&(id, other)) {
                let due = state.delay();
                let payload = Payload::Lost(ConnectionLoss::Refused);
                state.in_flight.push(InFlight { due, from: id, to: other, payload });
            }
        }
    }

    /// Drops all servers and all messages in flight.
    pub fn shut_down(&self) {
        let mut state = self.state.lock();
        let servers = std::mem::take(&mut state.members.servers);
        state.in_flight.clear();
        drop(state);
        drop(servers);
    }

    /// Returns the running members.
    pub fn servers(&self) -> Vec<Server> {
        self.state.lock().members.servers.values().cloned().collect()
    }

    /// Returns a random member that serves clients.
    pub fn any_server(&self) -> Option<Server> {
        let mut serving = self.servers();
        let mut state = self.state.lock();
        serving.retain(|server| !server.is_repairing() && Some(server.member_id()) != state.astray);
        state.rng.choose(&serving).cloned()
    }

    /// Returns the member that has last granted a vote, if any has since the last call.
    pub fn take_voter(&self) -> Option<MemberId> {
        self.state.lock().voter.take()
    }

    /// Delays the raft messages that `from` has in flight.
    pub fn delay_from(&self, from: MemberId, delay: Duration) {
        let mut state = self.state.lock();
        for in_flight in state.in_flight.iter_mut().filter(|it| it.from == from && it.message().is_some()) {
            in_flight.due += delay;
        }
    }

    /// Keeps the messages that `holds` selects in flight, and releases all others.
    #[cfg(test)]
    pub fn hold(&self, holds: impl Fn(&Message) -> bool + Send + 'static) {
        self.state.lock().holds = Box::new(holds);
    }

    /// Returns whether a message of this kind is in flight.
    #[cfg(test)]
    pub fn carries(&self, kind: MessageType) -> bool {
        self.state.lock().in_flight.iter().filter_map(InFlight::message).any(|message| message.kind == kind)
    }

    pub fn cut(&self, from: MemberId, to: MemberId) {
        self.state.lock().cut.insert((from, to));
    }

    pub fn heal(&self) {
        let mut state = self.state.lock();
        state.cut.clear();
        state.lossy.clear();
    }

    /// Reports to `to` that `about` refused a connection, whether or not it is running.
    pub fn hint(&self, about: MemberId, to: MemberId) {
        let mut state = self.state.lock();
        let due = state.delay();
        state.in_flight.push(InFlight {
            due,
            from: about,
            to,
            payload: Payload::Lost(ConnectionLoss::Refused),
        });
    }

    /// Delivers a random message that is due. Returns `false` if none is due.
    pub fn deliver_one(&self) -> bool {
        let (in_flight, server) = {
            let mut state = self.state.lock();
            let now = state.clock.elapsed();
            let is_due = |it: &InFlight| it.due <= now && !state.is_held(it);
            let due: Vec<usize> =
                (0..state.in_flight.len()).filter(|&at| is_due(&state.in_flight[at])).collect();
            let Some(&at) = state.rng.choose(&due) else { return false };
            let in_flight = state.in_flight.swap_remove(at);
            let is_cut = state.cut.contains(&(in_flight.from, in_flight.to));
            let server = if is_cut { None } else { state.members.servers.get(&in_flight.to).cloned() };
            state.delivered += 1;
            (in_flight, server)
        };
        self.arrive(in_flight, server);
        true
    }

    fn arrive(&self, in_flight: InFlight, server: Option<Server>) {
        let InFlight { from, to, payload, .. } = in_flight;
        let sender = self.state.lock().members.servers.get(&from).cloned();
        match (payload, server) {
            (Payload::Message(message), Some(server)) => {
                self.note_caller(&server, from);
                server.receive(message).ok();
            }
            (Payload::Message(_), None) => {
                if let Some(sender) = sender {
                    sender.report_unreachable(to);
                }
            }
            (Payload::Note(note), Some(server)) if !self.state.lock().as_etcd.contains(&to) => {
                server.receive_note(from, note).ok();
            }
            (Payload::Note(_), _) => {}
            (Payload::Lost(loss), Some(server)) => server.connection_lost(from, loss),
            (Payload::Lost(_), None) => {}
            (Payload::Snapshot(message, file), server) => {
                let taken = server.is_some_and(|server| deliver_snapshot(&server, message, &file));
                let status = if taken { SnapshotStatus::Finished } else { SnapshotStatus::Failed };
                if let Some(sender) = sender {
                    sender.report_snapshot(to, status);
                }
            }
        }
    }

    /// Tells `server` of a sender outside its member list, and lets it examine a stranger, as `peer` does.
    fn note_caller(&self, server: &Server, from: MemberId) {
        if server.cluster().member(from).is_some() || server.is_removed(from) {
            return;
        }
        let mut state = self.state.lock();
        let urls = state.members.urls.iter().filter(|(_, id)| **id == from);
        let urls: Vec<String> = urls.map(|(url, _)| url.clone()).collect();
        server.note_caller(from, &urls);
        let now = state.clock.elapsed();
        let next = state.next_examination.entry((server.member_id(), from)).or_default();
        if *next <= now && server.is_stranger(from) {
            *next = now + EXAMINATION_PAUSE;
            let server = server.clone();
            tokio::spawn(async move { server.examine_stranger(from, &urls).await });
        }
    }

    pub fn end_of(&self, url: &str) -> MemoryNetwork<WireEnd> {
        MemoryNetwork(WireEnd { wires: self.clone(), own_url: url.to_owned() })
    }
}

fn deliver_snapshot(server: &Server, message: Message, file: &[u8]) -> bool {
    let index = message.snapshot.as_ref().map_or(0, |snapshot| snapshot.index().0);
    let written = server.receive_snapshot(raft::Index(index)).and_then(|mut writer| {
        for piece in file.chunks(64 << 10) {
            writer.write(piece)?;
        }
        writer.finish()
    });
    written.is_ok() && server.receive(message).is_ok()
}

impl State {
    fn delay(&mut self) -> Duration {
        let limit = if self.rng.chance(5) { LONG_DELAY_MICROS_MAX } else { DELAY_MICROS_MAX };
        self.clock.elapsed() + Duration::from_micros(self.rng.index(limit) as u64)
    }

    fn is_held(&self, in_flight: &InFlight) -> bool {
        match &in_flight.payload {
            Payload::Note(Note::Proposal { term, .. }) => self.held_term == Some(*term),
            _ => in_flight.message().is_some_and(&self.holds),
        }
    }

    /// Counts one message as a packet, and returns the delay of its retransmissions.
    fn transmit(&mut self, from: MemberId, to: MemberId) -> Duration {
        let mut resent = 0;
        while (self.lossy.contains(&from) || self.lossy.contains(&to)) && self.rng.chance(PACKET_LOSS) {
            resent += 1;
        }
        let packets = self.packets.entry((from, to)).or_default();
        *packets = packets.plus(Packets { sent: 1 + resent, resent });
        RETRANSMISSION_DELAY * resent
    }

    fn enqueue(&mut self, from: MemberId, payload: &Payload, to: MemberId) {
        if self.cut.contains(&(from, to)) || self.rng.chance(self.loss) {
            return;
        }
        // Never duplicate a proposal. It would be applied twice, which is why real members never resend one in a term.
        let is_proposal = matches!(payload, Payload::Message(message) if message.kind == MessageType::Prop)
            || matches!(payload, Payload::Note(Note::Proposal { .. }));
        let count = 1 + usize::from(!is_proposal && self.rng.chance(self.duplicates));
        for _ in 0..count {
            let due = self.delay() + self.transmit(from, to);
            self.in_flight.push(InFlight { due, from, to, payload: payload.clone() });
        }
    }
}

/// One member's connections to the others.
pub struct WireEnd {
    wires: Wires,
    own_url: String,
}

impl WireEnd {
    fn own_id(&self) -> Option<MemberId> {
        self.wires.state.lock().members.urls.get(&self.own_url).copied()
    }
}

impl Link for WireEnd {
    fn send(&self, message: Message) {
        let mut state = self.wires.state.lock();
        assert!(message.kind != MessageType::Snap, "a snapshot without its file");
        let (from, to) = (MemberId(message.from), MemberId(message.to));
        // A forwarded message names its original sender, but travels over this member's link.
        let from = state.members.urls.get(&self.own_url).copied().unwrap_or(from);
        if message.kind == MessageType::VoteResp && !message.reject {
            state.voter = Some(from);
        }
        state.enqueue(from, &Payload::Message(message), to);
    }

    fn send_note(&self, to: MemberId, note: Note) {
        let Some(from) = self.own_id() else { return };
        let mut state = self.wires.state.lock();
        if !state.as_etcd.contains(&from) && !state.closed.contains(&(from, to)) {
            state.enqueue(from, &Payload::Note(note), to);
        }
    }

    /// A cut link drops packets silently, so its connection stays open.
    fn carries_notes(&self, to: MemberId) -> bool {
        let Some(from) = self.own_id() else { return false };
        let state = self.wires.state.lock();
        state.members.servers.contains_key(&to) && !state.closed.contains(&(from, to))
    }

    fn take_packets(&self, to: MemberId) -> Packets {
        self.own_id().and_then(|from| self.wires.state.lock().packets.remove(&(from, to))).unwrap_or_default()
    }

    fn send_snapshot(&self, message: Message, mut image: SnapshotReader) {
        let mut file = Vec::new();
        let mut buffer = vec![0; 64 << 10];
        loop {
            match image.read(&mut buffer) {
                Ok(0) | Err(_) => break,
                Ok(len) => file.extend_from_slice(&buffer[..len]),
            }
        }
        let (Some(from), to) = (self.own_id(), MemberId(message.to)) else { return };
        let mut state = self.wires.state.lock();
        let due = state.delay();
        let payload = Payload::Snapshot(message, file.into());
        state.in_flight.push(InFlight { due, from, to, payload });
    }

    /// Returns the member at `url`, or `None` if it is stopped or the link is cut in either direction.
    fn connect(&self, url: &str) -> Option<Server> {
        let state = self.wires.state.lock();
        let to = *state.members.urls.get(url)?;
        if let Some(&from) = state.members.urls.get(&self.own_url)
            && (state.cut.contains(&(from, to)) || state.cut.contains(&(to, from)))
        {
            return None;
        }
        state.members.servers.get(&to).cloned()
    }

    fn receives_from(&self, id: MemberId) -> bool {
        let Some(own) = self.own_id() else { return false };
        let state = self.wires.state.lock();
        state.members.servers.contains_key(&id) && !state.cut.contains(&(id, own))
    }

    /// The simulator compares the members' hashes itself, and never downgrades.
    fn forwards_checks(&self) -> bool {
        false
    }
}
