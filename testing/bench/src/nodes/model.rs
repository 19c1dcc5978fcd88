//! The objects of a Kubernetes cluster and the rates at which they change, from published figures of large clusters.

use std::time::Duration;

use crate::work::scatter;

pub const APISERVERS: usize = 3;
pub const PODS_PER_NODE: usize = 9;

/// A pod's life has this many writes. `steps/pod_life.rs` of `testing/kubernetes` records the real ones.
///
/// A slot holds one pod after the other, so the cycle starts with a running pod: it is marked for deletion, reported as
/// ended, given no more grace, and deleted. Its successor is created, bound, reported as starting, and reported as running.
pub const POD_STEPS: u64 = 8;
/// The position of the deletion in that cycle.
pub const POD_DELETION: u64 = 3;

/// kube-apiserver's `--event-ttl`, plus the minute for which it reuses a lease.
pub const EVENT_TTL_SECS: u64 = 3660;
pub const LEASE_REUSE: Duration = Duration::from_secs(60);
pub const EVENTS_PER_LEASE_MAX: u64 = 1000;
/// Five events per second and 1,000 nodes add up to two for each pod within their TTL.
pub const EVENTS_PER_POD: usize = 2;

const NODES_PER_NAMESPACE: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Lease,
    Node,
    Pod,
    Event,
}

impl Kind {
    pub const ALL: [Kind; 4] = [Kind::Lease, Kind::Node, Kind::Pod, Kind::Event];

    pub fn value_bytes(self) -> usize {
        match self {
            Kind::Lease => 869,
            Kind::Node => 15_000,
            Kind::Pod => 10_000,
            Kind::Event => 1_000,
        }
    }

    pub fn writes_per_sec(self, nodes: usize) -> f64 {
        let per_thousand = match self {
            Kind::Lease => 100.0,
            Kind::Node => 1000.0 / 300.0,
            Kind::Pod => POD_STEPS as f64,
            Kind::Event => 5.0,
        };
        per_thousand * nodes as f64 / 1000.0
    }

    /// Returns the bytes of values per second. A deletion has none.
    pub fn bytes_per_sec(self, nodes: usize) -> f64 {
        let puts = if self == Kind::Pod { 1.0 - 1.0 / POD_STEPS as f64 } else { 1.0 };
        self.writes_per_sec(nodes) * puts * self.value_bytes() as f64
    }

    fn prefix(self) -> &'static str {
        match self {
            Kind::Lease => "/registry/leases",
            Kind::Node => "/registry/minions",
            Kind::Pod => "/registry/pods",
            Kind::Event => "/registry/events",
        }
    }

    /// Returns the start and the end of the kind's keys.
    pub fn range(self) -> (String, String) {
        (format!("{}/", self.prefix()), format!("{}0", self.prefix()))
    }

    /// Returns the key of the object in a slot. `generation` tells the successive pods of a slot apart.
    pub fn key(self, slot: u64, generation: u64) -> String {
        let (prefix, name) = (self.prefix(), scatter(slot ^ generation << 40));
        let namespace = name % (100_000 / NODES_PER_NAMESPACE);
        match self {
            Kind::Lease => format!("{prefix}/kube-node-lease/node-{name:016x}"),
            Kind::Node => format!("{prefix}/node-{name:016x}"),
            Kind::Pod => format!("{prefix}/team-{namespace:04}/worker-{name:016x}"),
            Kind::Event => format!("{prefix}/team-{namespace:04}/worker-{name:016x}.{slot:016x}"),
        }
    }
}

/// An object that is updated. Events are only created.
#[derive(Clone, Copy, Default)]
pub struct Object {
    /// Zero while the object does not exist.
    pub mod_revision: i64,
    /// The writes that were sent since the object was loaded.
    pub writes: u32,
    pub is_in_flight: bool,
}

impl Object {
    /// Returns the generation of the pod that the next write goes to.
    pub fn pod_generation(&self) -> u64 {
        (u64::from(self.writes) + POD_STEPS - 1 - POD_DELETION) / POD_STEPS
    }
}

/// What the load generator knows about the store.
#[derive(Default)]
pub struct Objects {
    /// By [`Kind`], without the events.
    pub slots: [Vec<Object>; 3],
    pub events: u64,
    /// The last id given to a lease of the store.
    pub last_lease: i64,
    /// The version of `compact_rev_key`.
    pub compactions: i64,
}

impl Objects {
    pub fn nodes(&self) -> usize {
        self.slots[Kind::Node as usize].len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hundred_thousand_nodes_write_the_published_rates() {
        let sum =
            |rate: fn(Kind, usize) -> f64| Kind::ALL.map(|kind| rate(kind, 100_000)).iter().sum::<f64>();
        assert_eq!((sum(Kind::writes_per_sec) / 100.0).round(), 116.0);
        assert_eq!((sum(Kind::bytes_per_sec) / 1e6).round(), 21.0);
    }

    #[test]
    fn a_pod_gets_a_new_name_after_its_deletion() {
        let generations = (0..13).map(|writes| Object { writes, ..Object::default() }.pod_generation());
        assert_eq!(generations.collect::<Vec<_>>(), [0, 0, 0, 0, 1, 1, 1, 1, 1, 1, 1, 1, 2]);
        assert_ne!(Kind::Pod.key(5, 0), Kind::Pod.key(5, 1));
    }
}
