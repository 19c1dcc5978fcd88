//! An in-memory [`Network`] for members that run in one process.
//!
//! [`MemoryNetwork`] serves requests between members by calling the other [`Server`] directly. Each test
//! supplies a [`Link`], which delivers the raft messages and injects faults. This module uses no clock, thread
//! or randomness, so a deterministic link gives a deterministic network.

use std::collections::BTreeMap;
use std::future::ready;
use std::time::Duration;

use bytes::Bytes;
use links::Packets;
use membership::{ClusterId, Member, MemberId, Version};
use prost::Message as _;
use proto::etcdserverpb::{LeaseTimeToLiveRequest, LeaseTimeToLiveResponse};
use raft::Message;
use server::{
    Activity, AskError, Asked, Error, Fitness, HashKvAnswer, KeptHashes, LeaseKeys, Network, Note,
    RemoteCluster, RemoteVersion, Server, SnapshotReader,
};

/// The age reported for every connection. It is high enough that membership changes need not wait.
const CONNECTION_AGE: Duration = Duration::from_secs(60);

/// The members of a network.
#[derive(Default)]
pub struct Directory {
    /// The running members.
    pub servers: BTreeMap<MemberId, Server>,
    /// Member ids by peer URL. A member gets its network before it has an id.
    pub urls: BTreeMap<String, MemberId>,
}

impl Directory {
    pub fn insert(&mut self, url: &str, server: &Server) {
        self.urls.insert(url.to_owned(), server.member_id());
        self.servers.insert(server.member_id(), server.clone());
    }
}

/// The delivery and fault policy of one member's connections.
pub trait Link: Send + Sync + 'static {
    /// Delivers, delays or drops a raft message.
    fn send(&self, message: Message);

    /// Delivers, delays or drops a note. By default the member behaves like etcd's, which sends none.
    fn send_note(&self, _to: MemberId, _note: Note) {}

    /// Returns whether a connection for notes is open.
    fn carries_notes(&self, _to: MemberId) -> bool {
        false
    }

    /// Returns the packets sent to a member since the last call.
    fn take_packets(&self, _to: MemberId) -> Packets {
        Packets::default()
    }

    /// Transfers a snapshot, and reports the result to the sender.
    fn send_snapshot(&self, message: Message, image: SnapshotReader);

    /// Returns the member at `url`, or `None` if it is stopped or partitioned from this one.
    fn connect(&self, url: &str) -> Option<Server>;

    /// Returns whether messages from `id` currently reach this member.
    fn receives_from(&self, id: MemberId) -> bool;

    /// Returns whether the send queues have room for a proposal.
    fn has_room(&self) -> bool {
        true
    }

    /// Returns whether the hashes that `id` reports are falsified.
    fn corrupts_hashes_of(&self, _id: MemberId) -> bool {
        false
    }

    /// Returns whether hash and downgrade checks reach other members. If not, hash requests fail as unreachable
    /// and downgrades are reported as disabled.
    fn forwards_checks(&self) -> bool {
        true
    }
}

/// One member's network.
pub struct MemoryNetwork<L>(pub L);

impl<L: Link> MemoryNetwork<L> {
    fn connect(&self, url: &str) -> Result<Server, AskError> {
        self.0.connect(url).ok_or_else(|| AskError::Unreachable(url.to_owned()))
    }
}

impl<L: Link> Network for MemoryNetwork<L> {
    fn send(&self, messages: Vec<Message>) {
        messages.into_iter().for_each(|message| self.0.send(message));
    }

    fn send_notes(&self, notes: Vec<(MemberId, Note)>) {
        notes.into_iter().for_each(|(to, note)| self.0.send_note(to, note));
    }

    fn carries_notes(&self, to: MemberId) -> bool {
        self.0.carries_notes(to)
    }

    fn take_packets(&self, to: MemberId) -> Packets {
        self.0.take_packets(to)
    }

    fn has_room(&self, _: MemberId, _: u64) -> bool {
        self.0.has_room()
    }

    fn send_snapshot(&self, message: Message, image: SnapshotReader) {
        self.0.send_snapshot(message, image);
    }

    fn set_peer(&self, _: MemberId, _: &[String]) {}

    fn remove_peer(&self, _: MemberId) {}

    fn active_for(&self, id: MemberId) -> Option<Duration> {
        self.0.receives_from(id).then_some(CONNECTION_AGE)
    }

    fn ask_members(&self, url: &str, _: Duration) -> Asked<RemoteCluster> {
        let answer = self.connect(url).map(|server| RemoteCluster {
            cluster_id: server.cluster_id(),
            members: server.members_for_peers(),
        });
        Box::pin(ready(answer))
    }

    fn ask_version(&self, url: &str, _: Duration) -> Asked<RemoteVersion> {
        let answer = self
            .connect(url)
            .map(|server| RemoteVersion { server: Version::new(3, 7), cluster: server.cluster().version() });
        Box::pin(ready(answer))
    }

    fn ask_downgrade_enabled(&self, url: &str, _: Duration) -> Asked<bool> {
        if !self.0.forwards_checks() {
            return Box::pin(ready(Ok(false)));
        }
        let server = self.connect(url);
        Box::pin(async move { server?.is_downgrading().await.map_err(|error| refused(500, &error)) })
    }

    fn ask_low_disk(&self, url: &str, _: Duration) -> Asked<bool> {
        Box::pin(ready(self.connect(url).map(|server| server.is_low_on_disk())))
    }

    fn ask_activity(&self, url: &str, _: Duration) -> Asked<Activity> {
        Box::pin(ready(self.connect(url).map(|server| server.activity())))
    }

    fn ask_fitness(&self, url: &str, _: Duration) -> Asked<Fitness> {
        Box::pin(ready(self.connect(url).map(|server| server.fitness())))
    }

    fn ask_kept_hashes(&self, url: &str, _: Duration) -> Asked<KeptHashes> {
        Box::pin(ready(self.connect(url).map(|server| {
            let (mut kept, is_corrupt) =
                (server.kept_hashes(), self.0.corrupts_hashes_of(server.member_id()));
            kept.hashes.iter_mut().for_each(|kept| kept.hash ^= u32::from(is_corrupt));
            kept
        })))
    }

    fn ask_promote(&self, url: &str, id: MemberId, _: Option<&[u8]>, _: Duration) -> Asked<Vec<Member>> {
        let server = self.connect(url);
        Box::pin(async move {
            server?.member_promote(id, None).await.map_err(|error| match error {
                Error::MemberNotFound => refused(404, &error),
                Error::MemberNotLearner | Error::LearnerNotReady => refused(412, &error),
                _ => refused(500, &error),
            })
        })
    }

    fn ask_renew(&self, url: &str, lease_id: lease::LeaseId, _: Duration) -> Asked<i64> {
        let server = self.connect(url);
        Box::pin(async move {
            match server?.renew_here(lease_id).await {
                Ok(Some(ttl_secs)) => Ok(ttl_secs),
                Ok(None) => Err(refused(404, &Error::LeaseNotFound)),
                Err(error) => Err(refused(400, &error)),
            }
        })
    }

    fn ask_lease_times(&self, url: &str, request: Bytes, _: Duration) -> Asked<Bytes> {
        let server = self.connect(url);
        Box::pin(async move {
            let request = LeaseTimeToLiveRequest::decode(request)
                .map_err(|error| AskError::Malformed(error.to_string()))?;
            let keys = if request.keys { LeaseKeys::Listed } else { LeaseKeys::Omitted };
            match server?.lease_times_here(lease::LeaseId(request.id), keys).await {
                Ok(Some(times)) => {
                    let answer = LeaseTimeToLiveResponse {
                        id: request.id,
                        ttl: times.remaining_secs,
                        granted_ttl: times.granted_secs,
                        keys: times.keys,
                        ..Default::default()
                    };
                    Ok(answer.encode_to_vec().into())
                }
                Ok(None) => Err(refused(404, &Error::LeaseNotFound)),
                Err(error) => Err(refused(500, &error)),
            }
        })
    }

    fn ask_hash_kv(&self, url: &str, _: ClusterId, revision: i64, _: Duration) -> Asked<HashKvAnswer> {
        let Some(server) = self.0.connect(url).filter(|_| self.0.forwards_checks()) else {
            return Box::pin(ready(Err(AskError::Unreachable(url.to_owned()))));
        };
        let is_corrupt = self.0.corrupts_hashes_of(server.member_id());
        Box::pin(async move {
            let at = mvcc::Revision::from_wire(revision);
            let mut answer = server.hash_kv(at).await.map_err(|error| refused(400, &error))?;
            answer.hash ^= u32::from(is_corrupt);
            Ok(answer)
        })
    }
}

fn refused(status: u16, error: &Error) -> AskError {
    AskError::Refused { status, text: error.to_string() }
}
