//! A mixed load that resembles a Kubernetes control plane: gets, lists, compare-and-swap updates, lease
//! renewals and watches.

use prost::Message;
use proto::etcdserverpb as pb;
use support::failure::Outcome;

use crate::http2::Keep;
use crate::load::{Pool, Work};
use crate::rows::fill;
use crate::server::Server;
use crate::work::{RANGE, Update, WATCH, encode, watch_request};

pub const LEASE_GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
pub const LEASE_KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

/// The number of read-only 1 KiB objects.
const OBJECTS: u64 = 5_000;
const OBJECT_PREFIX: &str = "/registry/configmaps/";
/// The page size of a list, as used by the API server.
const PAGE: i64 = 500;
/// The total number of watch streams. Each receives every update.
const WATCHERS: usize = 12;
const LEASE_SECONDS: i64 = 3_600;

#[derive(Clone, Copy, PartialEq, Eq)]
enum RequestKind {
    /// 40% of requests.
    Update,
    /// 38% of requests.
    Get,
    /// 20% of requests.
    Renew,
    /// 2% of requests.
    List,
}

pub struct Mixture {
    update: Update,
    /// One lease per client.
    leases: Vec<i64>,
    /// The kind of each client's pending request.
    pending: Vec<RequestKind>,
    next: u64,
}

impl Mixture {
    pub fn prepare(server: &Server, clients: usize) -> Outcome<Mixture> {
        fill(server, OBJECT_PREFIX, OBJECTS, 1024)?;
        let mut grants = Grants(Vec::new());
        Pool::open(&server.endpoint, 1)?.run(1, clients as u64, &mut grants)?;
        Ok(Mixture {
            update: Update::new(clients, 1024),
            leases: grants.0,
            pending: vec![RequestKind::Get; clients],
            next: 0,
        })
    }
}

impl Work for Mixture {
    fn keep(_path: &str) -> Keep {
        Keep::Messages
    }

    fn request(&mut self, client: usize, message: &mut Vec<u8>) -> &'static str {
        // The stride is coprime with 100, so it visits every remainder in scattered order.
        self.next += 37;
        let kind = match self.next % 100 {
            0..40 => RequestKind::Update,
            40..78 => RequestKind::Get,
            78..98 => RequestKind::Renew,
            _ => RequestKind::List,
        };
        self.pending[client] = kind;
        match kind {
            RequestKind::Update => self.update.request(client, message),
            RequestKind::Get => {
                let key = format!("{OBJECT_PREFIX}{:012}", self.next * 7919 % OBJECTS).into();
                encode(&pb::RangeRequest { key, ..Default::default() }, message);
                RANGE
            }
            RequestKind::Renew => {
                encode(&pb::LeaseKeepAliveRequest { id: self.leases[client] }, message);
                LEASE_KEEP_ALIVE
            }
            RequestKind::List => {
                let end = OBJECT_PREFIX.replace("configmaps/", "configmaps0");
                let key = format!("{OBJECT_PREFIX}{:012}", self.next * 31 % OBJECTS).into();
                let request =
                    pb::RangeRequest { key, range_end: end.into(), limit: PAGE, ..Default::default() };
                encode(&request, message);
                RANGE
            }
        }
    }

    fn on_response(&mut self, client: usize, message: &[u8]) {
        if self.pending[client] == RequestKind::Update {
            self.update.on_response(client, message);
        }
    }
}

/// Watches all keys that [`Update`] writes. The events are received but not measured.
pub fn open_watchers(pool: &mut Pool) -> Outcome {
    let request = watch_request("/registry/pods/", "/registry/pods0");
    let count = pool.connections.len();
    for watcher in 0..WATCHERS {
        pool.connections[watcher % count].start(usize::MAX, WATCH, &request, Keep::Nothing, false);
    }
    Ok(())
}

struct Grants(Vec<i64>);

impl Work for Grants {
    fn keep(_path: &str) -> Keep {
        Keep::Messages
    }

    fn request(&mut self, _client: usize, message: &mut Vec<u8>) -> &'static str {
        encode(&pb::LeaseGrantRequest { ttl: LEASE_SECONDS, id: 0 }, message);
        LEASE_GRANT
    }

    fn on_response(&mut self, _client: usize, message: &[u8]) {
        self.0.push(pb::LeaseGrantResponse::decode(message).unwrap_or_default().id);
    }
}
