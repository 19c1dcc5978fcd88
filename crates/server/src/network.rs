//! The interface to the other members. `peer` implements it with etcd's HTTP protocol, and the simulator with
//! a network that injects faults.
//!
//! Raft messages are sent without confirmation: one that cannot be sent is dropped, and the peer is reported
//! as unreachable. The `ask_` methods send a request to a URL and wait for the response, up to a timeout.
//! Incoming traffic is handled in `requests/from_peers.rs`.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use lease::LeaseId;
use links::{Packets, Report};
use membership::{ClusterId, Member, MemberId, Version};
use raft::{Message, Term};
use space::Activity;

use crate::state::answers::{HashKvAnswer, KeptHashes};
use crate::state::repair::Fitness;
use crate::state::snapshot_reader::SnapshotReader;

/// The pending response to a request to another member.
pub type Asked<T> = Pin<Box<dyn Future<Output = Result<T, AskError>> + Send>>;

/// Outgoing traffic to the other members. Stages and tasks call it, so no method may block. A slow peer must
/// not delay messages to other peers.
pub trait Network: Send + Sync + 'static {
    /// Sends each raft message to the member in its `to`. Messages on the same channel keep their order. A
    /// message is dropped if its queue is full or its member is unknown.
    fn send(&self, messages: Vec<Message>);

    /// Returns whether the queue to a member has room for a forwarded proposal of this size. If not, the
    /// proposal is rejected instead of being lost silently.
    fn has_room(&self, _to: MemberId, _bytes: u64) -> bool {
        true
    }

    /// Sends each note to its member. A note is dropped unless [`Network::carries_notes`], or if its queue is full.
    fn send_notes(&self, _notes: Vec<(MemberId, Note)>) {}

    /// Returns whether a connection for notes to a member is open. That member may still ignore them.
    fn carries_notes(&self, _to: MemberId) -> bool {
        false
    }

    /// Returns the packets sent to a member since the last call.
    fn take_packets(&self, _to: MemberId) -> Packets {
        Packets::default()
    }

    /// Sends a `Snap` message with a snapshot of the database file. The result must be passed to
    /// `Server::report_snapshot`. Dropping the reader ends its read transaction.
    fn send_snapshot(&self, message: Message, reader: SnapshotReader);

    /// Adds a peer and connects to it, or updates the URLs of a known peer.
    fn set_peer(&self, id: MemberId, peer_urls: &[String]);

    /// Closes the connections to a removed member. If that member connects again, the response says that it
    /// was removed.
    fn remove_peer(&self, id: MemberId);

    /// Returns how long the peer has been continuously active, or `None` if no messages are arriving from it.
    fn active_for(&self, id: MemberId) -> Option<Duration>;

    /// Fetches the member list from the member at `url`. Source: `GET /members`.
    fn ask_members(&self, url: &str, limit: Duration) -> Asked<RemoteCluster>;

    /// Fetches the versions of the member at `url`. Source: `GET /version`.
    fn ask_version(&self, url: &str, limit: Duration) -> Asked<RemoteVersion>;

    /// Asks whether a downgrade is in progress. Source: `GET /downgrade/enabled`.
    fn ask_downgrade_enabled(&self, url: &str, limit: Duration) -> Asked<bool>;

    /// Asks whether the member's disk is nearly full: `GET /kelson/low-disk`. Go's etcd answers with an error.
    fn ask_low_disk(&self, url: &str, limit: Duration) -> Asked<bool>;

    /// Asks which maintenance the member runs or waits to run: `GET /kelson/activity`. Go's etcd answers with an error.
    fn ask_activity(&self, url: &str, limit: Duration) -> Asked<Activity>;

    /// Asks whether the member is damaged or repairing: `GET /kelson/fitness`. Go's etcd answers with status 404.
    fn ask_fitness(&self, url: &str, limit: Duration) -> Asked<Fitness>;

    /// Fetches the hashes of the member's latest compactions: `GET /kelson/hashes`. Go's etcd answers with an error.
    fn ask_kept_hashes(&self, url: &str, limit: Duration) -> Asked<KeptHashes>;

    /// Asks the leader to promote a learner, authorised by the client's `token`. Returns the new member list.
    /// Source: `POST /members/promote/<id>`.
    fn ask_promote(
        &self,
        url: &str,
        id: MemberId,
        token: Option<&[u8]>,
        limit: Duration,
    ) -> Asked<Vec<Member>>;

    /// Asks the leader to renew a lease; the answer is its time to live in seconds. Source: `POST /leases`.
    fn ask_renew(&self, url: &str, lease_id: LeaseId, limit: Duration) -> Asked<i64>;

    /// Sends the leader an encoded `LeaseTimeToLiveRequest`, and returns the encoded
    /// `LeaseTimeToLiveResponse`. Source: `POST /leases/internal`.
    fn ask_lease_times(&self, url: &str, request: Bytes, limit: Duration) -> Asked<Bytes>;

    /// Fetches a member's hash of the keys up to `revision`. A member outside `cluster_id` rejects the
    /// request. Source: `GET /members/hashkv`.
    fn ask_hash_kv(
        &self,
        url: &str,
        cluster_id: ClusterId,
        revision: i64,
        limit: Duration,
    ) -> Asked<HashKvAnswer>;
}

/// A message between members that is not raft's. etcd ignores it. It may be lost, but is never delivered twice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    Report(Report),
    /// A forwarded request that only the leader of `term` may append.
    Proposal {
        term: Term,
        data: Bytes,
    },
}

/// A cluster as reported by one of its members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteCluster {
    pub cluster_id: ClusterId,
    /// Sorted by id.
    pub members: Vec<Member>,
}

/// The versions of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteVersion {
    /// The version of the member's binary.
    pub server: Version,
    /// The cluster version; `None` until it is decided.
    pub cluster: Option<Version>,
}

/// Why a request to another member failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AskError {
    /// No response arrived in time. The request may still have been delivered.
    Unreachable(String),
    /// The member answered with an error: HTTP status and text.
    Refused { status: u16, text: String },
    /// The response cannot be decoded.
    Malformed(String),
}

impl fmt::Display for AskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AskError::Unreachable(why) => write!(f, "member not reached: {why}"),
            AskError::Refused { status, text } => write!(f, "member refused with status {status}: {text}"),
            AskError::Malformed(why) => write!(f, "unreadable answer of a member: {why}"),
        }
    }
}

impl std::error::Error for AskError {}

/// How a connection to a peer was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionLoss {
    /// The connection was refused, so the peer's process has exited.
    Refused,
    /// The peer closed or reset the connection. It may be restarting or stopping.
    Closed,
    /// Reading timed out, or nothing could be sent.
    Silent,
}

/// A network without peers: it drops all messages and fails all requests.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoNetwork;

fn no_network<T: Send + 'static>() -> Asked<T> {
    Box::pin(std::future::ready(Err(AskError::Unreachable("this member has no network".to_owned()))))
}

impl Network for NoNetwork {
    fn send(&self, _: Vec<Message>) {}

    fn send_snapshot(&self, _: Message, _: SnapshotReader) {}

    fn set_peer(&self, _: MemberId, _: &[String]) {}

    fn remove_peer(&self, _: MemberId) {}

    fn active_for(&self, _: MemberId) -> Option<Duration> {
        None
    }

    fn ask_members(&self, _: &str, _: Duration) -> Asked<RemoteCluster> {
        no_network()
    }

    fn ask_version(&self, _: &str, _: Duration) -> Asked<RemoteVersion> {
        no_network()
    }

    fn ask_downgrade_enabled(&self, _: &str, _: Duration) -> Asked<bool> {
        no_network()
    }

    fn ask_low_disk(&self, _: &str, _: Duration) -> Asked<bool> {
        no_network()
    }

    fn ask_activity(&self, _: &str, _: Duration) -> Asked<Activity> {
        no_network()
    }

    fn ask_fitness(&self, _: &str, _: Duration) -> Asked<Fitness> {
        no_network()
    }

    fn ask_kept_hashes(&self, _: &str, _: Duration) -> Asked<KeptHashes> {
        no_network()
    }

    fn ask_promote(&self, _: &str, _: MemberId, _: Option<&[u8]>, _: Duration) -> Asked<Vec<Member>> {
        no_network()
    }

    fn ask_renew(&self, _: &str, _: LeaseId, _: Duration) -> Asked<i64> {
        no_network()
    }

    fn ask_lease_times(&self, _: &str, _: Bytes, _: Duration) -> Asked<Bytes> {
        no_network()
    }

    fn ask_hash_kv(&self, _: &str, _: ClusterId, _: i64, _: Duration) -> Asked<HashKvAnswer> {
        no_network()
    }
}
