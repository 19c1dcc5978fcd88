//! Updates, reads and lists of objects with the sizes of a Kubernetes cluster.
//!
//! The optimisation profile must not be recorded on these loads: they show the speed on traffic that the profile lacks.

use proto::etcdserverpb as pb;
use support::failure::Outcome;

use crate::http2::Keep;
use crate::load::{Pool, Work};
use crate::work::{RANGE, TXN, compare_and_put, encode, revision_of_update, scatter, value};

const PAGE: i64 = 100;

/// Percentages of the requests. The rest are reads of one object.
#[derive(Clone, Copy)]
pub struct Shares {
    pub updates: u64,
    pub lists: u64,
}

impl Shares {
    pub const UPDATES: Shares = Shares { updates: 100, lists: 0 };
}

pub struct Objects {
    shares: Shares,
    /// The mod revision of each object. Client `c` updates objects `c`, `c + clients` and so on.
    revisions: Vec<i64>,
    /// The object of each client's pending or next update.
    cursors: Vec<usize>,
    next: u64,
}

impl Objects {
    /// Stores `count` objects, rounded up to the same number per client.
    pub fn create(pool: &mut Pool, clients: usize, count: usize, shares: Shares) -> Outcome<Objects> {
        let each = count.div_ceil(clients);
        let (revisions, cursors) = (vec![0; each * clients], (0..clients).collect());
        let mut objects = Objects { shares: Shares::UPDATES, revisions, cursors, next: 0 };
        for _ in 0..each {
            pool.run(clients, clients as u64, &mut objects)?;
        }
        Ok(Objects { shares, ..objects })
    }
}

impl Work for Objects {
    fn keep(path: &str) -> Keep {
        if path == TXN { Keep::Messages } else { Keep::Nothing }
    }

    fn request(&mut self, client: usize, message: &mut Vec<u8>) -> &'static str {
        self.next += 1;
        let random = scatter(self.next);
        if random % 100 < self.shares.updates {
            let object = self.cursors[client];
            let value = value(size_bytes(object), self.next);
            encode(&compare_and_put(key(object), self.revisions[object], value), message);
            return TXN;
        }
        let object = (random / 100) as usize % self.revisions.len();
        let mut range = pb::RangeRequest { key: key(object).into(), ..Default::default() };
        if random % 100 < self.shares.updates + self.shares.lists {
            (range.range_end, range.limit) = ("/registry/objects0".into(), PAGE);
        }
        encode(&range, message);
        RANGE
    }

    fn on_response(&mut self, client: usize, message: &[u8]) {
        let object = self.cursors[client];
        self.revisions[object] = revision_of_update(message);
        self.cursors[client] = (object + self.cursors.len()) % self.revisions.len();
    }
}

fn key(object: usize) -> String {
    format!("/registry/objects/team-{:02}/object-{object}", object % 37)
}

fn size_bytes(object: usize) -> usize {
    match scatter(object as u64) % 100 {
        0..30 => 410,       // leases
        30..55 => 1_500,    // events and services
        55..85 => 6 << 10,  // pods
        85..97 => 16 << 10, // nodes
        _ => 70 << 10,      // resource definitions
    }
}
