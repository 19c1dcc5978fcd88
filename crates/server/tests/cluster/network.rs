//! Delivers messages directly between members in one process, unless the test has cut their link.

use std::collections::BTreeSet;
use std::sync::Arc;

use membership::MemberId;
use parking_lot::Mutex;
use raft::{Message, MessageType, SnapshotStatus};
use server::{ReceiveError, Server, SnapshotReader};
use support::network::{Directory, Link, MemoryNetwork};

/// The wires between all members.
#[derive(Clone, Default)]
pub struct Wires {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    members: Directory,
    cut: BTreeSet<MemberId>,
    /// Whether the queues to other members reject proposals.
    are_full: bool,
    /// Number of snapshots delivered.
    snapshots: usize,
    /// `Some` while the messages that complete a leadership transfer are delayed.
    delayed_transfers: Option<Vec<Message>>,
    /// The member whose hashes are falsified on their way to other members.
    corrupt: Option<MemberId>,
}

impl Wires {
    pub fn join(&self, url: &str, server: &Server) {
        self.state.lock().members.insert(url, server);
    }

    /// Disconnects a member as if its process had exited.
    pub fn leave(&self, id: MemberId) {
        self.state.lock().members.servers.remove(&id);
    }

    pub fn cut(&self, id: MemberId) {
        self.state.lock().cut.insert(id);
    }

    pub fn fill(&self) {
        self.state.lock().are_full = true;
    }

    pub fn heal(&self) {
        self.state.lock().cut.clear();
    }

    pub fn delay_transfers(&self) {
        self.state.lock().delayed_transfers = Some(Vec::new());
    }

    /// Delivers the delayed messages, even if their sender has been cut off since.
    pub fn deliver_transfers(&self) {
        let delayed = self.state.lock().delayed_transfers.take().expect("transfers are delayed");
        for message in delayed {
            let server = self.state.lock().members.servers[&MemberId(message.to)].clone();
            server.receive(message).expect("accepted");
            server.step_received();
        }
    }

    pub fn corrupt(&self, id: MemberId) {
        self.state.lock().corrupt = Some(id);
    }

    pub fn snapshots(&self) -> usize {
        self.state.lock().snapshots
    }

    pub fn end_of(&self, url: &str) -> MemoryNetwork<WireEnd> {
        MemoryNetwork(WireEnd { wires: self.clone(), own_url: url.to_owned() })
    }
}

/// One member's connections to the others.
pub struct WireEnd {
    wires: Wires,
    own_url: String,
}

impl WireEnd {
    fn reach(&self, id: MemberId) -> Option<Server> {
        let state = self.wires.state.lock();
        let own = state.members.urls.get(&self.own_url);
        if state.cut.contains(&id) || own.is_some_and(|own| state.cut.contains(own)) {
            return None;
        }
        state.members.servers.get(&id).cloned()
    }

    fn own(&self) -> Option<Server> {
        let state = self.wires.state.lock();
        state.members.urls.get(&self.own_url).and_then(|id| state.members.servers.get(id)).cloned()
    }
}

impl Link for WireEnd {
    fn send(&self, message: Message) {
        if message.kind == MessageType::TimeoutNow
            && let Some(delayed) = &mut self.wires.state.lock().delayed_transfers
        {
            delayed.push(message);
            return;
        }
        let to = MemberId(message.to);
        match self.reach(to) {
            Some(server) => {
                // On a real network a removed member learns of its removal when it opens a stream.
                if server.receive(message) == Err(ReceiveError::SenderRemoved)
                    && let Some(own) = self.own()
                {
                    own.report_removed();
                }
                server.step_received();
            }
            None => drop(self.own().map(|own| own.report_unreachable(to))),
        }
    }

    fn has_room(&self) -> bool {
        !self.wires.state.lock().are_full
    }

    fn send_snapshot(&self, message: Message, mut image: SnapshotReader) {
        let to = MemberId(message.to);
        let Some(own) = self.own() else { return };
        let Some(server) = self.reach(to) else { return own.report_snapshot(to, SnapshotStatus::Failed) };
        let wires = self.wires.clone();
        std::thread::spawn(move || {
            let index = message.snapshot.as_ref().expect("it has one").index().0;
            let mut writer = server.receive_snapshot(raft::Index(index)).expect("a file");
            let mut buffer = vec![0; 4096];
            loop {
                match image.read(&mut buffer).expect("readable") {
                    0 => break,
                    len => writer.write(&buffer[..len]).expect("written"),
                }
            }
            writer.finish().expect("durable");
            wires.state.lock().snapshots += 1;
            let status = match server.receive(message) {
                Ok(()) => SnapshotStatus::Finished,
                Err(_) => SnapshotStatus::Failed,
            };
            server.step_received();
            own.report_snapshot(to, status);
        });
    }

    fn connect(&self, url: &str) -> Option<Server> {
        let id = *self.wires.state.lock().members.urls.get(url)?;
        self.reach(id)
    }

    fn receives_from(&self, id: MemberId) -> bool {
        self.reach(id).is_some()
    }

    fn corrupts_hashes_of(&self, id: MemberId) -> bool {
        self.wires.state.lock().corrupt == Some(id)
    }
}
