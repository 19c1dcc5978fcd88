//! Sends and receives snapshots. One request carries the raft message followed by the database file.
//!
//! Source: etcd `server/etcdserver/api/rafthttp/snapshot_sender.go` and `http.go`. The body is the message's
//! length (8 bytes, big-endian), the message, and then the file to the end of the body.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use golang::number::human_bytes;
use http::header::{CONTENT_TYPE, HOST, HeaderValue};
use http::{Method, Request, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use membership::MemberId;
use prometheus::Gauge;
use raft::{Message, MessageType, SnapshotStatus, codec};
use server::{SnapshotReader, SnapshotWriter, low_priority};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::activity::Contact;
use crate::body::{Body, Piece};
use crate::dialer::Opened;
use crate::headers::authority;
use crate::in_flight::IN_FLIGHT_MAX;
use crate::local::Local;
use crate::peer::Peer;
use crate::peers::Peers;
use crate::reader::describe_error;

/// A transfer without progress for this long is aborted, because an open snapshot keeps the database file
/// from reusing free pages.
const STALL: Duration = Duration::from_secs(30);

/// Number of [`STALL`] periods to wait for the response after the last byte. The receiver syncs the file in
/// that time.
const STALLS_AT_END_MAX: u32 = 10;

/// Size of one read from the file, and the number of pieces buffered between disk and network.
const PIECE_BYTES: usize = 256 << 10;
const PIECES: usize = 16;

/// Maximum size of the raft message that precedes the file. Enough for a v2 store with thousands of members.
const ENVELOPE_BYTES_MAX: u64 = 64 << 20;

const LEN_BYTES: usize = 8;

/// Increments a gauge, and decrements it on drop.
struct Counted(Gauge);

impl Counted {
    fn new(gauge: Gauge) -> Counted {
        gauge.inc();
        Counted(gauge)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// An outgoing transfer. Reports its status to raft on drop, so also when its task is aborted.
struct Outgoing {
    local: Arc<Local>,
    to: MemberId,
    status: SnapshotStatus,
    _in_flight: Counted,
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        self.local.server().report_snapshot(self.to, self.status);
    }
}

/// Sends a snapshot in the background and reports the outcome to raft.
pub fn send(local: &Arc<Local>, peer: &Arc<Peer>, message: Message, image: SnapshotReader) {
    let in_flight = local.metrics.snapshot_send_inflights.with_label_values(&[&peer.id.to_string()]);
    let outgoing = Outgoing {
        local: local.clone(),
        to: peer.id,
        status: SnapshotStatus::Failed,
        _in_flight: Counted::new(in_flight),
    };
    peer.spawn(local, send_and_report(outgoing, peer.clone(), message, image));
}

async fn send_and_report(mut outgoing: Outgoing, peer: Arc<Peer>, message: Message, image: SnapshotReader) {
    let local = outgoing.local.clone();
    let metrics = &local.metrics;
    let to = peer.id.to_string();
    let started = Instant::now();
    let outcome = match local.snapshots_out.try_acquire() {
        Some(_slot) => send_whole(&local, &peer, &message, image).await,
        None => Err(format!("{IN_FLIGHT_MAX} snapshots are on their way already")),
    };
    match outcome {
        Ok(bytes) => {
            outgoing.status = SnapshotStatus::Finished;
            peer.record(&local, Contact::MessageAccepted);
            metrics.snapshot_send_success.with_label_values(&[&to]).inc();
            metrics.snapshot_send_duration.with_label_values(&[&to]).observe(started.elapsed().as_secs_f64());
            metrics.sent_bytes.with_label_values(&[&to]).inc_by(bytes as f64);
            tracing::info!(
                remote_peer_id = to,
                bytes,
                took = ?started.elapsed(),
                size = human_bytes(bytes),
                snapshot_index = message.snapshot.as_ref().map(|snapshot| snapshot.index().0),
                "sent database snapshot"
            );
        }
        Err(error) => {
            metrics.snapshot_send_failures.with_label_values(&[&to]).inc();
            metrics.sent_failures.with_label_values(&[&to]).inc();
            tracing::warn!(remote_peer_id = to, error, "failed to send database snapshot");
            local.report_unreachable(peer.id);
        }
    }
}

async fn send_whole(
    local: &Arc<Local>,
    peer: &Peer,
    message: &Message,
    image: SnapshotReader,
) -> Result<u64, String> {
    let url = peer.url().ok_or("the member has no peer URL")?;
    let envelope = codec::encode_message(message);
    let total = LEN_BYTES as u64 + envelope.len() as u64 + image.size();
    let (out, pieces) = mpsc::channel(PIECES);
    let progress = Arc::new(Progress::default());
    let begun = progress.clone();
    // Reads may block, so a low-priority thread does them. The channel bounds its read-ahead.
    let reading =
        tokio::spawn(low_priority::run("snapshot-out", move || read_image(envelope, image, &out, &begun)));
    let mut request = Request::builder()
        .method(Method::POST)
        .uri("/raft/snapshot")
        .header(HOST, authority(&url))
        .header(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"))
        .body(Body::Pieces(pieces))
        .map_err(|error| error.to_string())?;
    local.identity().add_headers(request.headers_mut());
    // The duration depends on the file size, so only stalls time out.
    let sent = tokio::select! {
        sent = local.dialer.open(&url, request) => sent.map_err(|error| error.to_string()),
        () = progress.stalled(STALL) => Err("i/o timeout".to_owned()),
    };
    // Dropping `_connection` on return closes the connection and discards unsent data.
    let Opened { response, connection: _connection } = sent.inspect_err(|_| peer.rotate_url(&url))?;
    match response.status() {
        // The peer may respond before it has read the whole body, so keep sending.
        StatusCode::NO_CONTENT => tokio::select! {
            read = reading => match read {
                Ok(Ok(read)) => read.map(|()| total),
                Ok(Err(error)) => Err(error.to_string()),
                Err(error) => Err(error.to_string()),
            },
            () = progress.stalled(STALL) => Err("i/o timeout".to_owned()),
        },
        status => Err(describe_error(local, status, response.into_body()).await),
    }
}

/// Progress of an outgoing transfer.
#[derive(Default)]
struct Progress {
    pieces: AtomicU64,
    is_whole: AtomicBool,
}

impl Progress {
    /// Resolves after one `pause` without progress, or after [`STALLS_AT_END_MAX`] pauses once the whole file
    /// is read.
    async fn stalled(&self, pause: Duration) {
        let mut seen = None;
        let mut silences_at_end = 0;
        loop {
            let now = self.pieces.load(Ordering::Relaxed);
            if self.is_whole.load(Ordering::Relaxed) {
                silences_at_end += 1;
                if silences_at_end > STALLS_AT_END_MAX {
                    return;
                }
            } else if seen.replace(now) == Some(now) {
                return;
            }
            sleep(pause).await;
        }
    }
}

fn read_image(
    envelope: Bytes,
    mut image: SnapshotReader,
    out: &mpsc::Sender<Piece>,
    progress: &Progress,
) -> Result<(), String> {
    let hand_over = |piece| {
        out.blocking_send(piece).map_err(|_| "the connection broke".to_owned())?;
        progress.pieces.fetch_add(1, Ordering::Relaxed);
        Ok::<(), String>(())
    };
    let mut head = BytesMut::with_capacity(LEN_BYTES + envelope.len());
    head.extend_from_slice(&(envelope.len() as u64).to_be_bytes());
    head.extend_from_slice(&envelope);
    hand_over(Piece::Bytes(head.freeze()))?;
    let mut left = image.size();
    while left > 0 {
        let mut piece = vec![0; PIECE_BYTES.min(usize::try_from(left).unwrap_or(PIECE_BYTES))];
        let read = match image.read(&mut piece) {
            Ok(0) => Err("the file ended too early".to_owned()),
            Ok(len) => Ok(len),
            Err(error) => Err(error.to_string()),
        };
        match read {
            Ok(len) => {
                piece.truncate(len);
                left -= len as u64;
                hand_over(Piece::Bytes(piece.into()))?;
            }
            Err(error) => {
                // Abort the request, so that the receiver does not accept a truncated file.
                hand_over(Piece::Broken)?;
                return Err(error);
            }
        }
    }
    progress.is_whole.store(true, Ordering::Relaxed);
    Ok(())
}

/// The status and text of the response that rejects a snapshot.
pub struct Rejection(pub StatusCode, pub String);

/// Receives a snapshot: makes the database file durable, then passes the message to raft.
pub async fn receive(
    local: &Arc<Local>,
    peers: &Peers,
    from: MemberId,
    body: Incoming,
) -> Result<(), Rejection> {
    let label = peers.label_of(from);
    let metrics = &local.metrics;
    let started = Instant::now();
    let in_flight = Counted::new(metrics.snapshot_receive_inflights.with_label_values(&[&label]));
    let outcome = receive_whole(local, peers, from, body).await;
    drop(in_flight);
    match &outcome {
        Ok(()) => {
            metrics.snapshot_receive_success.with_label_values(&[&label]).inc();
            metrics
                .snapshot_receive_duration
                .with_label_values(&[&label])
                .observe(started.elapsed().as_secs_f64());
        }
        Err(Rejection(status, error)) => {
            metrics.snapshot_receive_failures.with_label_values(&[&label]).inc();
            tracing::warn!(remote_peer_id = %from, %status, error, "failed to receive database snapshot");
        }
    }
    outcome
}

async fn receive_whole(
    local: &Arc<Local>,
    peers: &Peers,
    from: MemberId,
    body: Incoming,
) -> Result<(), Rejection> {
    let mut inflow = Inflow { body, bytes: BytesMut::new(), read_timeout: local.config.read_timeout };
    let undecodable = |error: String| {
        Rejection(StatusCode::BAD_REQUEST, format!("failed to decode raft message ({error})"))
    };
    let announced = inflow.fill(LEN_BYTES).await.map_err(undecodable)?;
    let announced = u64::from_be_bytes(announced[..].try_into().expect("eight bytes"));
    if announced > ENVELOPE_BYTES_MAX {
        return Err(undecodable(format!("{announced} bytes are too many")));
    }
    let envelope = inflow.fill(announced as usize).await.map_err(undecodable)?;
    let message = codec::decode_message(envelope).map_err(|error| undecodable(error.to_string()))?;
    if message.kind != MessageType::Snap {
        return Err(Rejection(StatusCode::BAD_REQUEST, "wrong raft message type".to_owned()));
    }
    let unprocessed = |error: String| {
        Rejection(StatusCode::INTERNAL_SERVER_ERROR, format!("failed to process raft message ({error})"))
    };
    if message.from != from.0 {
        return Err(unprocessed("it is not its sender's".to_owned()));
    }
    // Check first, to avoid downloading a file for a message that would be rejected.
    local.server().admits(&message).map_err(|error| unprocessed(error.to_string()))?;
    let index = message.snapshot.as_ref().map_or(0, |snapshot| snapshot.index().0);
    tracing::info!(
        remote_snapshot_sender_id = %from,
        incoming_snapshot_index = index,
        local_member_id = %local.identity().member_id,
        "receiving database snapshot"
    );
    let unsaved = |error: String| {
        Rejection(StatusCode::INTERNAL_SERVER_ERROR, format!("failed to save KV snapshot ({error})"))
    };
    // Acquire the slot only now, so that idle connections cannot use up the slots.
    let Some(_slot) = local.snapshots_in.try_acquire() else {
        return Err(unsaved(format!("{IN_FLIGHT_MAX} snapshots are on their way already")));
    };
    let started = Instant::now();
    let bytes = inflow.save(local, index).await.map_err(unsaved)?;
    local.metrics.received_bytes.with_label_values(&[&peers.label_of(from)]).inc_by(bytes as f64);
    tracing::info!(
        remote_snapshot_sender_id = %from,
        incoming_snapshot_index = index,
        bytes,
        local_member_id = %local.identity().member_id,
        incoming_snapshot_size_bytes = bytes,
        incoming_snapshot_size = human_bytes(bytes),
        download_took = ?started.elapsed(),
        "received and saved database snapshot"
    );
    let taken = local.server().receive(message);
    local.server().step_received();
    taken.map_err(|error| unprocessed(error.to_string()))
}

/// A buffered reader of a request body.
struct Inflow {
    body: Incoming,
    bytes: BytesMut,
    /// Time limit for each read.
    read_timeout: Duration,
}

impl Inflow {
    /// Returns the next piece, or `None` at the end of the body.
    async fn next(&mut self) -> Result<Option<Bytes>, String> {
        match timeout(self.read_timeout, self.body.frame()).await {
            Ok(Some(Ok(frame))) => Ok(Some(frame.into_data().unwrap_or_default())),
            Ok(Some(Err(error))) => Err(error.to_string()),
            Ok(None) => Ok(None),
            Err(_) => Err("i/o timeout".to_owned()),
        }
    }

    async fn fill(&mut self, len: usize) -> Result<Bytes, String> {
        while self.bytes.len() < len {
            match self.next().await? {
                Some(bytes) => self.bytes.extend_from_slice(&bytes),
                None if self.bytes.is_empty() => return Err("EOF".to_owned()),
                None => return Err("unexpected EOF".to_owned()),
            }
        }
        Ok(self.bytes.split_to(len).freeze())
    }

    /// Writes the rest of the body to the snapshot file and returns its size.
    async fn save(mut self, local: &Arc<Local>, index: u64) -> Result<u64, String> {
        let server = local.server().clone();
        let (pieces, inbox) = mpsc::channel(PIECES);
        // Write on another thread, so that a slow disk does not block the streams on this one. A member that needs a
        // snapshot has nothing more urgent to do.
        let writing = tokio::spawn(low_priority::run_at_normal_priority("snapshot-in", move || {
            let writer = server.receive_snapshot(raft::Index(index)).map_err(|error| error.to_string())?;
            write_image(writer, inbox)
        }));
        let first = std::mem::take(&mut self.bytes).freeze();
        let mut next = Some(first);
        let mut outcome = Ok(());
        while let Some(bytes) = next.take() {
            if !bytes.is_empty() && pieces.send(Some(bytes)).await.is_err() {
                break; // the writer failed and returns the error
            }
            match self.next().await {
                Ok(more) => next = more,
                Err(error) => {
                    outcome = Err(error);
                    break;
                }
            }
        }
        if outcome.is_ok() {
            // `None` marks the file as complete.
            pieces.send(None).await.ok();
        }
        drop(pieces);
        let written = writing.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        outcome.and(written)
    }
}

/// Writes pieces until `None` marks the end. If the channel closes before that, no file is left.
fn write_image(mut writer: SnapshotWriter, mut inbox: mpsc::Receiver<Option<Bytes>>) -> Result<u64, String> {
    loop {
        match inbox.blocking_recv() {
            Some(Some(bytes)) => writer.write(&bytes).map_err(|error| error.to_string())?,
            Some(None) => {
                let written = writer.written();
                return writer.finish().map(|()| written).map_err(|error| error.to_string());
            }
            None => return Err("unexpected EOF".to_owned()),
        }
    }
}
