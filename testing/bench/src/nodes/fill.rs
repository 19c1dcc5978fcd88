//! Loads the objects of further nodes: their pods, and the events of the last hour.

use std::ops::Range;
use std::time::{Duration, Instant};

use proto::etcdserverpb as pb;
use support::failure::Outcome;

use super::model::{
    EVENT_TTL_SECS, EVENTS_PER_LEASE_MAX, EVENTS_PER_POD, Kind, LEASE_REUSE, Object, Objects, PODS_PER_NODE,
};
use crate::http2::Keep;
use crate::load::{Pool, Work};
use crate::server::Server;
use crate::work::{LEASE_GRANT, TXN, revision_of_update, value};

const CLIENTS: usize = 16;
const LEASES_PER_TXN: usize = 100;
const NODES_PER_LEASE: usize = EVENTS_PER_LEASE_MAX as usize / (PODS_PER_NODE * EVENTS_PER_POD);
/// The leases of this many nodes are granted together, just before their events are loaded.
const NODES_PER_ROUND: usize = 10 * NODES_PER_LEASE;

/// Adds nodes until there are `nodes`. The events' leases end at even intervals over the next hour.
pub fn grow(server: &Server, objects: &mut Objects, nodes: usize) -> Outcome {
    let mut pool = Pool::open(&server.endpoint, 4)?;
    let mut reported = Instant::now();
    while objects.nodes() < nodes {
        let round = objects.nodes()..nodes.min(objects.nodes() + NODES_PER_ROUND);
        let first_lease = objects.last_lease + 1;
        for _ in 0..round.len().div_ceil(NODES_PER_LEASE) {
            objects.last_lease += 1;
            let id = objects.last_lease;
            // Multiples of the golden ratio cover an interval evenly, however many of them are taken.
            let share = (id as f64 * 0.618_033_988_75).fract();
            let ttl =
                LEASE_REUSE.as_secs() + (share * (EVENT_TTL_SECS - LEASE_REUSE.as_secs()) as f64) as u64;
            server.call::<pb::LeaseGrantResponse>(
                LEASE_GRANT,
                &pb::LeaseGrantRequest { id, ttl: ttl as i64 },
            )?;
        }
        for (kind, per_node) in [(Kind::Lease, 1), (Kind::Node, 1), (Kind::Pod, PODS_PER_NODE)] {
            objects.slots[kind as usize].resize(round.end * per_node, Object::default());
        }
        let count = round.len() as u64;
        let mut work =
            Round { objects, first_node: round.start, left: round, first_lease, sent: [0; CLIENTS] };
        pool.run(CLIENTS, count, &mut work)?;
        if reported.elapsed() >= Duration::from_secs(10) {
            eprintln!("loaded {} of {nodes} nodes", objects.nodes());
            reported = Instant::now();
        }
    }
    let count = nodes.div_ceil(LEASES_PER_TXN) as u64;
    pool.run(CLIENTS, count, &mut Renewal { objects, next: 0, sent: Default::default() }).map(drop)
}

/// Writes the leases of all nodes. They come last, because no such lease is older than ten seconds.
struct Renewal<'a> {
    objects: &'a mut Objects,
    next: usize,
    /// The nodes that each client has sent last.
    sent: [Range<usize>; CLIENTS],
}

impl Work for Renewal<'_> {
    fn keep(_path: &str) -> Keep {
        Keep::Messages
    }

    fn request(&mut self, client: usize, message: &mut Vec<u8>) -> &'static str {
        self.sent[client] = self.next..self.objects.nodes().min(self.next + LEASES_PER_TXN);
        self.next += LEASES_PER_TXN;
        let success = self.sent[client].clone().map(|node| put(Kind::Lease, node as u64, 0)).collect();
        crate::work::encode(&pb::TxnRequest { success, ..Default::default() }, message);
        TXN
    }

    fn on_response(&mut self, client: usize, message: &[u8]) {
        let revision = revision_of_update(message);
        for lease in &mut self.objects.slots[Kind::Lease as usize][self.sent[client].clone()] {
            lease.mod_revision = revision;
        }
    }
}

fn put(kind: Kind, slot: u64, lease: i64) -> pb::RequestOp {
    let (key, value) = (kind.key(slot, 0).into(), value(kind.value_bytes(), 0).into());
    let put = pb::PutRequest { key, value, lease, ..Default::default() };
    pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
}

/// One transaction per node. It mixes pods and events, as their real order of arrival would.
struct Round<'a> {
    objects: &'a mut Objects,
    first_node: usize,
    left: Range<usize>,
    first_lease: i64,
    /// The node that each client has sent last.
    sent: [usize; CLIENTS],
}

fn pods_of(node: usize) -> Range<usize> {
    node * PODS_PER_NODE..(node + 1) * PODS_PER_NODE
}

impl Work for Round<'_> {
    fn keep(_path: &str) -> Keep {
        Keep::Messages
    }

    fn request(&mut self, client: usize, message: &mut Vec<u8>) -> &'static str {
        let node = self.left.next().expect("the pool sends one request per node");
        self.sent[client] = node;
        let lease = self.first_lease + ((node - self.first_node) / NODES_PER_LEASE) as i64;
        let mut success = vec![put(Kind::Node, node as u64, 0)];
        for pod in pods_of(node) {
            success.push(put(Kind::Pod, pod as u64, 0));
            for _ in 0..EVENTS_PER_POD {
                self.objects.events += 1;
                success.push(put(Kind::Event, self.objects.events, lease));
            }
        }
        crate::work::encode(&pb::TxnRequest { success, ..Default::default() }, message);
        TXN
    }

    fn on_response(&mut self, client: usize, message: &[u8]) {
        let (node, revision) = (self.sent[client], revision_of_update(message));
        let [_, nodes, pods] = &mut self.objects.slots;
        for object in pods[pods_of(node)].iter_mut().chain([&mut nodes[node]]) {
            object.mod_revision = revision;
        }
    }
}
