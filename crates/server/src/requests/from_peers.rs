//! Input from other members: raft messages, snapshots and connection events. Called by `peer` and by the
//! simulated network.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use std::{fmt, io};

use disk::{Disk, File, OpenMode};
use golang::number::human_bytes;
use membership::MemberId;
use prometheus::Histogram;
use raft::{Entry, Index, Message, MessageType, SnapshotStatus};

use crate::network::{ConnectionLoss, Note};
use crate::requests::server::Server;
use crate::stages::apply::check_proposed;
use crate::state::inputs::RaftInput;
use crate::state::metrics::DiskMetrics;
use crate::state::repair::Arrival;

/// Messages from peers are dropped while raft's queue holds this many inputs. Raft tolerates the loss.
/// Source: etcd `server/etcdserver/api/rafthttp/peer.go`, whose queue of proposals has the same size.
const INBOX_MAX: usize = 4096;

/// Up to this many queued inputs, the receiving thread runs the raft stage itself instead of waking the
/// stage's thread.
const STEPPED_HERE_MAX: usize = 8;

/// A received snapshot is synced in pieces of this size. A WAL on the same disk stalls for the length of each
/// sync, so one sync of the whole file would delay writes.
const SYNC_BYTES: u64 = 4 << 20;

/// Why a raft message was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReceiveError {
    /// The sender was removed from the cluster.
    SenderRemoved,
    /// The message is addressed to another member.
    NotForThisMember,
    /// The message has a type that a member only sends to itself.
    Local,
    /// The message proposes a malformed entry.
    Unapplicable,
    /// The message is a snapshot, and this member runs without its files.
    Hollow,
    /// The queue of the raft stage is full.
    Full,
    Stopped,
}

impl fmt::Display for ReceiveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ReceiveError::SenderRemoved => "cannot process message from removed member",
            ReceiveError::NotForThisMember => "cannot process message to mismatch member",
            ReceiveError::Local => "cannot process message of a local type",
            ReceiveError::Unapplicable => "cannot process proposal that could not be applied",
            ReceiveError::Hollow => "cannot store a snapshot at this step of a repair",
            ReceiveError::Full => "too many messages wait",
            ReceiveError::Stopped => "server stopped",
        })
    }
}

impl std::error::Error for ReceiveError {}

impl Server {
    /// Queues a raft message without blocking. Call [`Server::step_received`] after the last message of a
    /// batch.
    pub fn receive(&self, message: Message) -> Result<(), ReceiveError> {
        self.admits(&message)?;
        self.enqueue_received(RaftInput::Step(Box::new(message)))
    }

    /// Works like [`Server::receive`].
    pub fn receive_note(&self, from: MemberId, note: Note) -> Result<(), ReceiveError> {
        if let Note::Proposal { data, .. } = &note {
            let entries = vec![Entry { data: data.clone(), ..Entry::default() }];
            self.admits(&Message {
                from: from.0,
                entries,
                ..Message::new(MessageType::Prop, self.member_id().0)
            })?;
        }
        self.enqueue_received(RaftInput::Note { from, note })
    }

    fn enqueue_received(&self, input: RaftInput) -> Result<(), ReceiveError> {
        let to_raft = &self.shared.consensus.to_raft;
        if to_raft.len() >= INBOX_MAX {
            return Err(ReceiveError::Full);
        }
        to_raft.enqueue(input).map_err(|_| ReceiveError::Stopped)
    }

    /// Lets raft process the queued messages. A few are processed on this thread, because waking the raft
    /// stage's thread would cost more.
    pub fn step_received(&self) {
        match self.shared.consensus.to_raft.len() {
            0 => {}
            1..=STEPPED_HERE_MAX => self.shared.consensus.to_raft.turn_here(),
            _ => self.shared.consensus.to_raft.wake(),
        }
    }

    /// Validates a raft message without queueing it.
    pub fn admits(&self, message: &Message) -> Result<(), ReceiveError> {
        if self.is_removed(MemberId(message.from)) {
            tracing::warn!(
                local_member_id = %self.shared.local.member_id,
                removed_member_id = %MemberId(message.from),
                "rejected Raft message from removed member"
            );
            return Err(ReceiveError::SenderRemoved);
        }
        if message.to != self.shared.local.member_id.0 {
            return Err(ReceiveError::NotForThisMember);
        }
        if message.kind == MessageType::ForgetLeader {
            return Err(ReceiveError::Local);
        }
        if message.kind == MessageType::Snap && self.is_hollow() {
            return Err(ReceiveError::Hollow);
        }
        if message.kind == MessageType::Prop
            && let Err(error) = message.entries.iter().try_for_each(check_proposed)
        {
            tracing::warn!(remote_peer_id = %MemberId(message.from), %error, "rejected a malformed proposal");
            return Err(ReceiveError::Unapplicable);
        }
        Ok(())
    }

    /// Reports that a message to `id` could not be sent.
    pub fn report_unreachable(&self, id: MemberId) {
        self.send_to_raft(RaftInput::Unreachable(id)).ok();
    }

    /// Reports the result of sending a snapshot to `id`.
    pub fn report_snapshot(&self, id: MemberId, status: SnapshotStatus) {
        self.send_to_raft(RaftInput::SnapshotSent { id, status }).ok();
    }

    /// Reports that a connection with `id` broke or could not be opened.
    pub fn connection_lost(&self, id: MemberId, loss: ConnectionLoss) {
        self.send_to_raft(RaftInput::ConnectionLost { id, loss }).ok();
    }

    /// Stops this member because a peer reports that this member was removed from the cluster.
    pub fn report_removed(&self) {
        self.shared.local.stop_as_removed();
    }

    /// Returns whether `id` was removed from the cluster. Its messages are then rejected.
    pub fn is_removed(&self, id: MemberId) -> bool {
        self.shared.consensus.cluster.load().is_removed(id)
    }

    /// Starts receiving a snapshot file. Finish the file before passing its `Snap` message to
    /// [`Server::receive`].
    pub fn receive_snapshot(&self, index: Index) -> io::Result<SnapshotWriter> {
        self.shared
            .in_flight
            .snapshot_begun
            .store(self.shared.in_flight.request_ids.next(), Ordering::Relaxed);
        SnapshotWriter::begin(
            self.shared.local.disk.clone(),
            self.shared.local.config.snap_dir(),
            index,
            &self.shared.local.metrics.disk,
            self.shared.local.repair.arrival.clone(),
        )
    }

    fn send_to_raft(&self, input: RaftInput) -> Result<(), ReceiveError> {
        self.shared.consensus.to_raft.send(input).map_err(|_| ReceiveError::Stopped)
    }
}

/// Writes an incoming snapshot to `tmp<index>-<n>` and renames it to `<index>.snap.db` once it is durable.
/// The installation and a restart look for that name. Dropping the writer before [`SnapshotWriter::finish`]
/// deletes the temporary file.
pub struct SnapshotWriter {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    unfinished: PathBuf,
    path: PathBuf,
    file: Arc<dyn File>,
    written: u64,
    arrival: Arc<Arrival>,
    synced: u64,
    started: Instant,
    /// Total time of all syncs so far. etcd syncs once, so the sum is reported as one sample.
    sync_time: Duration,
    fsync_metric: Histogram,
    save_metric: Histogram,
    /// Whether the temporary file has been renamed.
    is_finished: bool,
}

impl SnapshotWriter {
    fn begin(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        index: Index,
        metrics: &DiskMetrics,
        arrival: Arc<Arrival>,
    ) -> io::Result<SnapshotWriter> {
        let path = storage::received_snapshot(&dir, index);
        // Two members may send the same snapshot, so each transfer has a file of its own.
        let unfinished = (0..)
            .map(|attempt| dir.join(format!("tmp{:016x}-{attempt}", index.0)))
            .find(|path| !disk.exists(path).unwrap_or(false))
            .expect("some number is free");
        let file = disk.open(&unfinished, OpenMode::CreateNew)?;
        Ok(SnapshotWriter {
            disk,
            dir,
            unfinished,
            path,
            file,
            written: 0,
            arrival,
            synced: 0,
            started: Instant::now(),
            sync_time: Duration::ZERO,
            fsync_metric: metrics.snap_db_fsync.clone(),
            save_metric: metrics.snap_db_save_total.clone(),
            is_finished: false,
        })
    }

    /// Appends bytes. May block on the disk.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_at(bytes, self.written)?;
        self.written += bytes.len() as u64;
        self.arrival.note(self.file.as_ref(), self.written);
        if self.written - self.synced >= SYNC_BYTES {
            self.sync()?;
        }
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        let started = Instant::now();
        self.file.sync_data()?;
        self.sync_time += started.elapsed();
        self.synced = self.written;
        Ok(())
    }

    /// Returns the number of bytes written so far.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Checks the file's pages, and makes it durable under its final name. May block on the disk.
    ///
    /// If that name exists, another transfer finished first. The directory is synced again in case that
    /// transfer stopped before doing so.
    pub fn finish(mut self) -> io::Result<()> {
        self.sync()?;
        self.fsync_metric.observe(self.sync_time.as_secs_f64());
        if !self.disk.exists(&self.path)? {
            // Once raft has the snapshot, it drops the log, so a damaged one must be rejected here.
            storage::verify_received(self.disk.as_ref(), &self.unfinished)
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            self.disk.rename(&self.unfinished, &self.path)?;
            self.is_finished = true;
        }
        self.disk.sync_dir(&self.dir)?;
        tracing::info!(
            path = %self.path.display(),
            bytes = self.written,
            size = human_bytes(self.written),
            "saved database snapshot to disk"
        );
        self.save_metric.observe(self.started.elapsed().as_secs_f64());
        Ok(())
    }
}

impl Drop for SnapshotWriter {
    fn drop(&mut self) {
        self.arrival.end();
        if !self.is_finished {
            // If the removal fails, the next start removes the file.
            self.disk.remove_file(&self.unfinished).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use disk::mem::{Fault, FaultPoint, MemDisk};

    use super::*;

    fn disk() -> Arc<MemDisk> {
        let disk = MemDisk::new();
        disk.create_dir_all("/snap".as_ref()).unwrap();
        Arc::new(disk)
    }

    fn begin(disk: &Arc<MemDisk>) -> SnapshotWriter {
        let mut writer = SnapshotWriter::begin(
            disk.clone(),
            "/snap".into(),
            Index(5),
            &crate::state::metrics::Metrics::new().disk,
            Arc::default(),
        )
        .unwrap();
        writer.write(&image()).unwrap();
        writer
    }

    fn image() -> Vec<u8> {
        let file = MemDisk::new().open("db".as_ref(), OpenMode::CreateNew).unwrap();
        let db = bolt::Db::open(file, bolt::Options::default()).unwrap();
        storage::make_buckets(&db).unwrap();
        let mut image = Vec::new();
        io::Read::read_to_end(&mut bolt::copy::snapshot(&db.begin_read()), &mut image).unwrap();
        image
    }

    #[test]
    fn the_progress_is_known_from_the_first_page_on() {
        let (image, arrival) = (image(), Arc::<Arrival>::default());
        let metrics = crate::state::metrics::Metrics::new().disk;
        let mut writer =
            SnapshotWriter::begin(disk(), "/snap".into(), Index(5), &metrics, arrival.clone()).unwrap();
        writer.write(&image[..10]).unwrap();
        assert_eq!(arrival.progress(), None);
        writer.write(&image[10..4096]).unwrap();
        assert_eq!(arrival.progress(), Some((4096, image.len() as u64)));
        drop(writer);
        assert_eq!(arrival.progress(), None);
    }

    #[test]
    fn a_damaged_snapshot_is_rejected() {
        let disk = disk();
        let writer = begin(&disk);
        let at = image().windows(12).position(|bytes| bytes == b"authRevision").unwrap();
        writer.file.write_at(b"A", at as u64).unwrap();
        assert!(writer.finish().unwrap_err().to_string().contains("does not match its checksum"));
        assert!(files(&disk).is_empty());
    }

    fn files(disk: &MemDisk) -> Vec<PathBuf> {
        disk.list("/snap".as_ref()).unwrap()
    }

    /// The first transfer may have stopped before it synced the directory.
    #[test]
    fn a_duplicate_snapshot_syncs_the_directory_again() {
        let disk = disk();
        disk.inject(Fault::eio(FaultPoint::SyncDir));
        assert!(begin(&disk).finish().is_err());
        assert_eq!(files(&disk).len(), 1);
        let before = disk.calls(FaultPoint::SyncDir);
        begin(&disk).finish().unwrap();
        assert_eq!(disk.calls(FaultPoint::SyncDir), before + 1);
        assert_eq!(files(&disk).len(), 1);
    }

    #[test]
    fn a_failed_snapshot_leaves_no_file() {
        for point in [FaultPoint::Sync, FaultPoint::Rename] {
            let disk = disk();
            let writer = begin(&disk);
            disk.inject(Fault::eio(point));
            assert!(writer.finish().is_err(), "{point:?}");
            assert!(files(&disk).is_empty(), "{point:?}");
        }
    }
}
