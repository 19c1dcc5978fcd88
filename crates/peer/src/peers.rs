//! The table of peers. Routes outgoing messages, and starts and stops the tasks of each peer.

use std::collections::BTreeMap;
use std::sync::Arc;

use membership::MemberId;
use parking_lot::RwLock;
use raft::Message;
use server::Note;

use crate::local::Local;
use crate::metrics::UNKNOWN_LABEL;
use crate::outlet::Enqueued;
use crate::peer::{Peer, Standing};
use crate::stream_kind::StreamKind;
use crate::{pipeline, probe, reader};

/// Maximum number of remotes (see [`Standing::Remote`]). At the limit, a new one evicts another.
const REMOTES_MAX: usize = 64;

pub struct Peers {
    local: Arc<Local>,
    table: RwLock<Table>,
}

impl Peers {
    pub fn new(local: Arc<Local>) -> Peers {
        Peers { local, table: RwLock::default() }
    }

    /// Starts the tasks of the members that were added before the server was set.
    pub fn start_all(&self) {
        for peer in self.table.read().known.values() {
            self.start(peer);
        }
    }

    pub fn stop_all(&self) {
        for peer in self.table.write().take_all() {
            peer.stop();
        }
    }

    /// Queues all messages and then flushes, so that messages for the same stream share a write. Never blocks.
    pub fn send(&self, messages: Vec<Message>) {
        for message in messages {
            self.enqueue(message);
        }
        self.table.read().all().for_each(|peer| peer.try_flush());
    }

    /// Works like [`Peers::send`].
    pub fn send_notes(&self, notes: Vec<(MemberId, Note)>) {
        let table = self.table.read();
        for (to, note) in notes {
            if let Some(peer) = table.known.get(&to) {
                peer.enqueue_note(note);
            }
        }
        table.known.values().for_each(|peer| peer.try_flush());
    }

    /// Returns [`Peer::has_room`], or true if there is no such peer.
    pub fn has_room(&self, to: MemberId, bytes: u64) -> bool {
        self.table.read().any(to).is_none_or(|peer| peer.has_room(bytes))
    }

    /// Adds a member or updates its URLs. A remote with this id becomes a known member.
    pub fn set(&self, id: MemberId, peer_urls: &[String]) {
        let mut peers = self.table.write();
        if let Some(peer) = peers.known.get(&id) {
            return peer.set_urls(peer_urls);
        }
        let peer = match peers.remotes.remove(&id) {
            Some(remote) => {
                remote.make_known();
                remote.set_urls(peer_urls);
                remote
            }
            None => Arc::new(Peer::new(id, Standing::Known, peer_urls.to_vec())),
        };
        if self.local.is_serving() {
            self.start(&peer);
        }
        peers.known.insert(id, peer);
    }

    pub fn remove(&self, id: MemberId) {
        let removed = {
            let mut peers = self.table.write();
            peers.known.remove(&id).or_else(|| peers.remotes.remove(&id))
        };
        if let Some(peer) = removed {
            peer.stop();
            if self.local.is_serving() && peer.active_for().is_some() {
                let (me, it) = (self.local.identity().member_id.to_string(), id.to_string());
                self.local.metrics.active_peers.with_label_values(&[&me, &it]).set(0);
            }
            tracing::info!(
                remote_peer_id = %id,
                local_member_id = self.local.identity_if_known().map(|own| own.member_id.to_string()),
                removed_remote_peer_id = %id,
                "removed remote peer"
            );
        }
    }

    pub fn known_or_remote(&self, id: MemberId) -> Option<Arc<Peer>> {
        self.table.read().any(id).cloned()
    }

    pub fn known(&self, id: MemberId) -> Option<Arc<Peer>> {
        self.table.read().known.get(&id).cloned()
    }

    /// Registers an unknown sender as a remote. It may be a new member that this one has not learned of yet.
    pub fn add_remote(&self, id: MemberId, urls: Vec<String>) {
        if urls.is_empty() || id == self.local.identity().member_id {
            return;
        }
        let mut peers = self.table.write();
        if peers.known.contains_key(&id) {
            return;
        }
        if let Some(remote) = peers.remotes.get(&id) {
            remote.mark_seen();
            return remote.set_urls(&urls);
        }
        peers.make_room_for_remote();
        tracing::info!(
            remote_peer_id = %id,
            ?urls,
            local_member_id = %self.local.identity().member_id,
            remote_peer_urls = ?urls,
            "added new remote peer"
        );
        let remote = Arc::new(Peer::new(id, Standing::Remote, urls));
        self.start(&remote);
        peers.remotes.insert(id, remote);
    }

    /// Returns the metric label of a sender. Only known members get their own, because a sender can claim any
    /// id.
    pub fn label_of(&self, id: MemberId) -> String {
        if self.table.read().known.contains_key(&id) { id.to_string() } else { UNKNOWN_LABEL.to_owned() }
    }

    fn enqueue(&self, message: Message) {
        let to = MemberId(message.to);
        let sent = match self.table.read().any(to) {
            Some(peer) => peer.enqueue(message),
            None => {
                tracing::debug!(remote_peer_id = %to, "ignored a message to an unknown member");
                return;
            }
        };
        if sent == Enqueued::Dropped {
            self.local.metrics.sent_failures.with_label_values(&[&to.to_string()]).inc();
            self.local.report_unreachable(to);
        }
    }

    /// Starts a peer's pipeline and, for a known member, its readers and its probe. Skips running tasks.
    fn start(&self, peer: &Arc<Peer>) {
        let local = &self.local;
        if let Some(inbox) = peer.take_pipeline_inbox() {
            pipeline::start(local, peer, inbox);
        }
        if !peer.claim_readers() {
            return;
        }
        let urls = peer.urls();
        tracing::info!(
            local_member_id = %local.identity().member_id,
            remote_peer_id = %peer.id,
            remote_peer_urls = ?urls,
            ?urls,
            "added remote peer"
        );
        for kind in StreamKind::BOTH {
            peer.spawn(local, reader::read_loop(local.clone(), peer.clone(), kind));
        }
        peer.spawn(local, probe::probe_loop(local.clone(), peer.clone()));
    }
}

#[derive(Default)]
struct Table {
    known: BTreeMap<MemberId, Arc<Peer>>,
    remotes: BTreeMap<MemberId, Arc<Peer>>,
}

impl Table {
    fn take_all(&mut self) -> Vec<Arc<Peer>> {
        let known = std::mem::take(&mut self.known).into_values();
        let remotes = std::mem::take(&mut self.remotes).into_values();
        known.chain(remotes).collect()
    }

    fn all(&self) -> impl Iterator<Item = &Arc<Peer>> {
        self.known.values().chain(self.remotes.values())
    }

    /// Evicts the least recently seen remote if the table is full. Its next request adds it again.
    fn make_room_for_remote(&mut self) {
        if self.remotes.len() < REMOTES_MAX {
            return;
        }
        let silent = self.remotes.values().min_by_key(|remote| remote.last_seen()).map(|remote| remote.id);
        if let Some(remote) = silent.and_then(|id| self.remotes.remove(&id)) {
            remote.stop();
        }
    }

    fn any(&self, id: MemberId) -> Option<&Arc<Peer>> {
        self.known.get(&id).or_else(|| self.remotes.get(&id))
    }
}
