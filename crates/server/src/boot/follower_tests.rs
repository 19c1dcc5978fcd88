//! Drives the stages of an assembled follower turn by turn, including orders of inputs that otherwise occur
//! only under load.

use std::sync::Arc;

use apply::{Command, Request};
use auth::Caller;
use bytes::Bytes;
use disk::MemDisk;
use prost::Message as _;
use proto::etcdserverpb::Request as V2Request;
use proto::membershippb::ClusterVersionSetRequest;
use raft::{
    ConfChange, ConfState, Entry, EntryKind, Index, Message, MessageType, NodeId, Snapshot, SnapshotMetadata,
    Term,
};
use tokio::runtime::{Builder, Runtime};

use crate::boot::member::{Stage, Stages};
use crate::config::Config;
use crate::requests::from_peers::ReceiveError;
use crate::requests::server::Server;
use crate::state::clock::Clock;
use crate::state::environment::Environment;
use crate::state::inputs::RaftInput;

const SNAPSHOT: Index = Index(50);

/// A member that joined before the snapshot.
const LATER: NodeId = 7;

struct Follower {
    server: Server,
    stages: Stages,
    /// Keeps the member's runtime handle valid.
    _runtime: Runtime,
    leader: NodeId,
    at_start: ConfState,
    /// `at_start` plus the member [`LATER`].
    of_snapshot: ConfState,
}

impl Follower {
    /// Creates one member of a new three-member cluster.
    fn new() -> Follower {
        let url = |n: u16| format!("http://127.0.0.1:{n}");
        let mut config = Config::single("m1", "/data".into());
        config.initial_advertise_peer_urls = vec![url(1)];
        config.initial_cluster = (1..=3).map(|n| (format!("m{n}"), url(n))).collect();
        let members = membership::initial_members(&config.initial_cluster, &config.initial_cluster_token);
        let ids: Vec<NodeId> = members.expect("three members").iter().map(|member| member.id.0).collect();
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
        let disk = Arc::new(MemDisk::new());
        let environment = Environment { disk, clock: Clock::simulated(), ..Environment::default() };
        let (server, stages) = Stages::assemble(config, environment, runtime.handle()).expect("it starts");
        let leader = *ids.iter().find(|id| **id != server.member_id().0).expect("there are others");
        stages
            .shared
            .consensus
            .to_raft
            .enqueue(RaftInput::Trust(membership::MemberId(leader)))
            .expect("it runs");
        let at_start = ConfState::of_voters(ids.iter().copied());
        let of_snapshot = ConfState::of_voters(ids.into_iter().chain([LATER]));
        Follower { server, stages, _runtime: runtime, leader, at_start, of_snapshot }
    }

    /// Creates a follower that has just received a snapshot.
    fn with_snapshot() -> Follower {
        let mut follower = Follower::new();
        let conf_state = follower.of_snapshot.clone();
        let metadata = SnapshotMetadata { conf_state, index: SNAPSHOT, term: Term(2) };
        let snapshot = Some(Snapshot { data: Bytes::new(), metadata });
        follower.receive_from_leader(Message {
            snapshot,
            ..Message::new(MessageType::Snap, follower.server.member_id().0)
        });
        follower
    }

    /// Delivers one committed entry from the leader, and runs the stages until it is applied.
    fn apply(&mut self, data: Bytes) {
        let last = self.stages.raft.node().last_index();
        let log_term = self.stages.raft.node().entry_term(last).expect("it is there");
        let entry = Entry { index: last.next(), term: Term(2), data, ..Entry::default() };
        self.receive_from_leader(Message {
            index: last,
            log_term,
            commit: entry.index,
            entries: vec![entry],
            ..Message::new(MessageType::App, self.server.member_id().0)
        });
        for _ in 0..3 {
            assert!(Stage::ALL.into_iter().all(|stage| self.stages.turn(stage)));
        }
        assert_eq!(self.stages.shared.consensus.raft.applied(), last.next());
    }

    fn receive_from_leader(&mut self, message: Message) {
        let message = Message { from: self.leader, term: Term(2), ..message };
        self.step(RaftInput::Step(Box::new(message)));
    }

    fn step(&mut self, input: RaftInput) {
        self.stages.shared.consensus.to_raft.enqueue(input).expect("it runs");
        assert!(self.stages.turn(Stage::Raft));
    }
}

#[test]
fn a_change_of_members_from_before_a_snapshot_changes_nothing_any_more() {
    let mut follower = Follower::with_snapshot();
    let expected = follower.at_start.clone();
    let change = ConfChange::remove_node(LATER).into();
    follower.step(RaftInput::ConfChange { index: Index(SNAPSHOT.0 - 10), change, expected });
    let in_force = follower.stages.raft.node().configuration().to_conf_state();
    assert!(in_force.is_equivalent(&follower.of_snapshot), "{in_force:?}");
    assert_eq!(*follower.server.stopping().borrow(), None);
}

#[test]
fn a_malformed_forwarded_proposal_is_rejected() {
    let follower = Follower::with_snapshot();
    let me = follower.server.member_id().0;
    let proposal = |kind, data: &'static [u8]| {
        let entry = Entry { kind, data: Bytes::from_static(data), ..Entry::default() };
        follower.server.receive(Message { entries: vec![entry], ..Message::new(MessageType::Prop, me) })
    };
    assert_eq!(proposal(EntryKind::Normal, b"nonsense"), Err(ReceiveError::Unapplicable));
    assert_eq!(proposal(EntryKind::ConfChange, b"nonsense"), Err(ReceiveError::Unapplicable));
    assert_eq!(proposal(EntryKind::Normal, b""), Ok(()));
}

#[test]
fn a_snapshot_may_be_reported_applied_before_it_is_reported_durable() {
    let mut follower = Follower::with_snapshot();
    let conf_state = follower.of_snapshot.clone();
    follower.step(RaftInput::Applied { index: SNAPSHOT, conf_state });
    assert!(follower.stages.turn(Stage::Log));
    assert!(follower.stages.turn(Stage::Raft));
    assert_eq!(follower.stages.raft.node().basic_status().applied, SNAPSHOT);
}

/// As the leader this member would replicate the v2 requests in its log, and etcd 3.7 panics on them.
#[test]
fn requests_of_the_v2_api_are_forgotten_once_no_member_of_3_5_is_left() {
    let mut follower = Follower::new();
    let put = V2Request { method: "PUT".into(), path: "/0/version".into(), ..V2Request::default() };
    let set = |ver: &str| {
        let command = Command::ClusterVersionSet(ClusterVersionSetRequest { ver: ver.into() });
        Request { id: 7, caller: Caller::default(), command }.encode()
    };
    follower.apply(V2Request { val: "3.5.0".into(), ..put }.encode_to_vec().into());
    let last_old = follower.stages.raft.node().last_index();
    follower.apply(set("3.5.0"));
    assert_eq!(follower.stages.raft.node().first_index(), Index(1), "members of 3.5 can read it");
    follower.apply(set("3.6.0"));
    assert_eq!(follower.stages.raft.node().first_index(), last_old.next());
    follower.apply(set("3.7.0"));
    assert_eq!(follower.stages.raft.node().first_index(), last_old.next(), "the others stay");
}
