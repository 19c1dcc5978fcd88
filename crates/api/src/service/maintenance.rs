//! The Maintenance service: status, alarms, defragmentation, hashes, snapshots, leader transfer and
//! downgrade.

use golang::number::human_bytes;
use membership::MemberId;
use mvcc::Revision;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::downgrade_request::DowngradeAction;
use proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, DefragmentRequest, DefragmentResponse, DowngradeInfo,
    DowngradeRequest, DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest, HashResponse,
    MoveLeaderRequest, MoveLeaderResponse, SnapshotRequest, SnapshotResponse, StatusRequest, StatusResponse,
};
use proto::version::RELEASE;
use server::{DEFAULT_QUOTA_BYTES, Error, FilePin, SnapshotReader, low_priority};
use sha2::{Digest, Sha256};
use tokio::sync::mpsc;

use super::rpcs;
use crate::context::{OnLearner, Services, join_error_status};
use crate::grpc::{Call, Code, Message, Outbound, Router, Status};

const SERVICE: &str = "etcdserverpb.Maintenance";
/// Compat: largest blob of a snapshot message.
const SNAPSHOT_BLOB_BYTES: usize = 32 * 1024;
/// The result of `HashKV` over no records: the CRC-32C of the bucket name `key`.
const HASH_OF_NOTHING: u32 = 1_084_519_789;
/// Blobs read ahead of the client.
const SNAPSHOT_AHEAD: usize = 8;

pub(super) fn register(services: &Services, router: &mut Router) {
    rpcs!(services, router, SERVICE, {
        "Status" => unary(status),
        "Alarm" => unary(alarm),
        "Defragment" => unary(defragment),
        "Hash" => unary(hash),
        "HashKV" => unary(hash_kv),
        "MoveLeader" => unary(move_leader),
        "Downgrade" => unary(downgrade),
        "Snapshot" => server_stream(snapshot),
    });
}

impl Services {
    async fn status(&self, call: Call, request: StatusRequest) -> Result<Message, Status> {
        let is_repairing = self.server.is_repairing();
        if !is_repairing {
            self.admit_unary(&call, OnLearner::Served)?;
        }
        // A repairing member may not know the users. Its status tells no more than its metrics.
        let server = if is_repairing { self.server.clone() } else { self.server_for_user(&call).await? };
        server.update_sizes().await;
        let (raft, file, cluster) = (server.raft(), server.file(), server.cluster());
        let leader = raft.leader();
        let mut errors = Vec::new();
        if is_repairing {
            errors.push(Error::Repairing.to_string());
        } else if leader.is_none() {
            errors.push(Error::NoLeader.to_string());
        }
        for alarm in server.alarms() {
            errors.push(format!("memberID:{} alarm:{}", alarm.member.0, alarm.kind.name()));
        }
        let downgrade = cluster.downgrade();
        let quota = server.config().quota_backend_bytes;
        Ok(Message::encode(&StatusResponse {
            header: Some(self.header_now().to_proto()),
            version: RELEASE.to_owned(),
            db_size: file.size(),
            leader: leader.map_or(0, |leader| leader.0),
            raft_index: raft.committed().0,
            raft_term: raft.term().0,
            raft_applied_index: raft.applied().0,
            errors,
            db_size_in_use: file.size_in_use(),
            is_learner: server.is_learner(),
            storage_version: server.storage_version().map_or_else(String::new, |version| version.to_string()),
            db_size_quota: if quota == 0 { DEFAULT_QUOTA_BYTES } else { quota },
            downgrade_info: Some(DowngradeInfo {
                enabled: downgrade.is_some_and(|job| job.enabled),
                target_version: downgrade.map_or_else(String::new, |job| job.target_version.clone()),
            }),
            conditions: if request.with_conditions { server.current_conditions() } else { Vec::new() },
            last_scrub: if request.with_conditions { server.metrics().scrub.last_finished.get() } else { 0 },
            archive: server.archive_status().filter(|_| request.with_conditions),
        }))
    }

    async fn alarm(&self, call: Call, request: AlarmRequest) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Refused)?;
        let server = match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Get) => self.server_for_user(&call).await?,
            _ => self.server_for_admin(&call).await?,
        };
        let alarms = server.alarm(request).await?;
        let alarms = alarms
            .into_iter()
            .map(|alarm| AlarmMember { member_id: alarm.member.0, alarm: alarm.kind.to_wire() })
            .collect();
        Ok(Message::encode(&AlarmResponse { header: Some(self.header_now().to_proto()), alarms }))
    }

    async fn defragment(&self, call: Call, _: DefragmentRequest) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Refused)?;
        let server = self.server_for_admin(&call).await?;
        tracing::info!("starting defragment");
        let pause = self.pause();
        // A separate task finishes the defragmentation even if the call is cancelled.
        let defragmenting = tokio::spawn(async move {
            let _pause = pause;
            server.defragment().await.inspect(|()| tracing::info!("finished defragment"))
        });
        defragmenting.await.map_err(join_error_status)??;
        // Compat: etcd sends this response without a header.
        Ok(Message::encode(&DefragmentResponse { header: None }))
    }

    async fn hash(&self, call: Call, _: HashRequest) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Refused)?;
        let answer = self.server_for_admin(&call).await?.hash().await?;
        let header = Some(self.header(answer.revision).to_proto());
        Ok(Message::encode(&HashResponse { header, hash: answer.hash }))
    }

    async fn hash_kv(&self, call: Call, request: HashKvRequest) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Refused)?;
        // Zero means the current revision.
        let at = Revision::from_wire(request.revision).filter(|revision| *revision > Revision::ZERO);
        let answer = self.server_for_admin(&call).await?.hash_kv(at).await?;
        if request.revision < 0 {
            // Compat: for a negative revision, etcd hashes only the bucket's name.
            return Ok(Message::encode(&HashKvResponse {
                header: Some(self.header(answer.revision).to_proto()),
                hash: HASH_OF_NOTHING,
                compact_revision: answer.compact_revision,
                hash_revision: request.revision,
            }));
        }
        Ok(Message::encode(&HashKvResponse {
            header: Some(self.header(answer.revision).to_proto()),
            hash: answer.hash,
            compact_revision: answer.compact_revision,
            hash_revision: answer.hash_revision.to_wire(),
        }))
    }

    async fn move_leader(&self, call: Call, request: MoveLeaderRequest) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Refused)?;
        self.server_for_admin(&call).await?.move_leader(MemberId(request.target_id)).await?;
        // Compat: etcd sends this response without a header.
        Ok(Message::encode(&MoveLeaderResponse { header: None }))
    }

    async fn downgrade(&self, call: Call, request: DowngradeRequest) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Refused)?;
        let server = self.server_for_admin(&call).await?;
        let target = &request.version;
        let version = match DowngradeAction::try_from(request.action) {
            Ok(DowngradeAction::Validate) => server.downgrade_validate(target).await?,
            Ok(DowngradeAction::Enable) => server.downgrade_enable(target).await?,
            Ok(DowngradeAction::Cancel) => server.downgrade_cancel().await?,
            Err(_) => return Err(Error::UnknownMethod.into()),
        };
        let header = Some(self.header_now().to_proto());
        Ok(Message::encode(&DowngradeResponse { header, version: version.major_minor() }))
    }

    /// Streams the database in blobs, followed by its SHA-256. Concatenated, they form a verifiable snapshot
    /// file.
    async fn snapshot(&self, call: Call, _: SnapshotRequest, out: Outbound) -> Result<(), Status> {
        let requirement = self.admit_stream(&call, OnLearner::Served)?;
        let server = self.server_for_admin(&call).await?;
        // Held until the download completes or the client disconnects.
        let _slot = self.snapshots.try_acquire().map_err(|_| Error::TooManyRequests)?;
        let reader = server.snapshot().await?;
        let size = reader.size();
        let storage_version = reader.version.map(|version| version.to_string()).unwrap_or_default();
        let started = std::time::Instant::now();
        let remote = &call.connection.remote;
        tracing::info!(
            "total-bytes" = size,
            remote,
            size = human_bytes(size),
            storage_version,
            "sending database snapshot to client"
        );
        let (queue, mut blobs) = mpsc::channel(SNAPSHOT_AHEAD);
        let pin = server.file().pins.pin(remote, "snapshot");
        // The thread exits after the last blob, or when `blobs` is dropped.
        let reading = low_priority::spawn("snapshot", move || read_snapshot(reader, &pin, &queue));
        if let Err(error) = reading {
            tracing::warn!(%error, "failed to start a thread for a snapshot");
            return Err(Error::TooManyRequests.into());
        }
        let send_all = async {
            while let Some(message) = blobs.recv().await {
                out.send(Message::encode(&message?)).await?;
            }
            Ok(())
        };
        let outcome = tokio::select! {
            outcome = send_all => outcome,
            status = self.forced_end(requirement) => Err(status),
        };
        if outcome.is_ok() {
            tracing::info!(
                "total-bytes" = size,
                remote,
                size = human_bytes(size),
                took = ?started.elapsed(),
                storage_version,
                "successfully sent database snapshot to client"
            );
        }
        outcome
    }
}

fn read_snapshot(
    mut reader: SnapshotReader,
    pin: &FilePin,
    queue: &mpsc::Sender<Result<SnapshotResponse, Status>>,
) {
    let version = reader.version.map_or_else(String::new, |version| version.to_string());
    let mut hash = Sha256::new();
    let mut left = reader.size();
    while left > 0 {
        let mut blob = vec![0; SNAPSHOT_BLOB_BYTES];
        let read = match reader.read(&mut blob) {
            Ok(0) => Err(std::io::ErrorKind::UnexpectedEof.into()),
            other => other,
        };
        let message = match read {
            Ok(len) => {
                blob.truncate(len);
                hash.update(&blob);
                left = left.saturating_sub(len as u64);
                Ok(SnapshotResponse {
                    header: None,
                    remaining_bytes: left,
                    blob: blob.into(),
                    version: version.clone(),
                })
            }
            Err(error) if error.kind() == std::io::ErrorKind::InvalidData => Err(Error::Damaged.into()),
            Err(error) => Err(Status::new(Code::Unknown, error.to_string())),
        };
        let failed = message.is_err();
        if queue.blocking_send(message).is_err() || failed {
            return;
        }
        pin.note_read();
    }
    let blob = hash.finalize().to_vec().into();
    let last = SnapshotResponse { header: None, remaining_bytes: 0, blob, version };
    // Fails only if the call has already ended.
    let _ = queue.blocking_send(Ok(last));
}
