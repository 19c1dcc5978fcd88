//! Incoming streams: opens them at a peer, passes their messages to raft, and reconnects when they break.

use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use membership::MemberId;
use raft::{Message, MessageType};
use server::{ConnectionLoss, ReceiveError, Server};
use tokio::time::{Instant, sleep_until, timeout};
use transport::tls::error_text;

use crate::activity::Contact;
use crate::body::Body;
use crate::codec::message::MessageDecoder;
use crate::codec::msgapp::AppendDecoder;
use crate::codec::{Decode, Frame};
use crate::conditions;
use crate::dialer::{DialError, Opened};
use crate::headers::{CLUSTER_ID, Incompatible, RAFT_TO, authority, hex};
use crate::local::Local;
use crate::peer::Peer;
use crate::stream_kind::StreamKind;

/// Minimum interval between the starts of two attempts to open a stream.
/// Source: etcd `server/etcdserver/api/rafthttp/transport.go`, `DialRetryFrequency`.
const RETRY: Duration = Duration::from_millis(100);

/// Within this time after a stream broke, a refused connection is reported as a hint that the peer's process
/// has exited, which lets followers of that peer start an election early. At other times it may only mean
/// that the route to a healthy leader is blocked.
const EXIT_HINT_WINDOW: Duration = Duration::from_secs(1);

/// Maximum number of bytes of an error response that are read and logged.
const ERROR_TEXT_MAX: usize = 1024;

/// How an attempt to read ended.
enum Ended {
    /// The stream broke, or the peer was unreachable.
    Lost(ConnectionLoss, String),
    /// The peer rejected the request or sent a malformed frame.
    Refused(String),
    /// Compat: the reason is logged without the HTTP status, because start scripts match `"error":"cluster ID mismatch"`.
    Incompatible { reason: Incompatible, cluster_id: Option<String> },
    /// The peer reports that this member was removed from the cluster.
    Removed,
}

/// Reads one kind of stream from `peer` and keeps reconnecting, until the peer is stopped or this member is
/// removed.
pub async fn read_loop(local: Arc<Local>, peer: Arc<Peer>, kind: StreamKind) {
    let mut last_logged = String::new();
    let mut last_open: Option<Instant> = None;
    loop {
        let next = Instant::now() + RETRY;
        if let Some(url) = peer.url() {
            let (was_open, ended) = match open(&local, &peer, kind, &url).await {
                Ok(opened) => (true, read(&local, &peer, kind, opened).await),
                Err(ended) => (false, ended),
            };
            if was_open {
                last_open = Some(Instant::now());
            }
            let mut remote_cluster_id = None;
            let why = match ended {
                Ended::Removed => {
                    local.server().report_removed();
                    return;
                }
                Ended::Refused(why) => why,
                Ended::Incompatible { reason, cluster_id } => {
                    if let (Incompatible::ClusterId, Some(cluster_id)) = (reason, &cluster_id) {
                        conditions::report_foreign(&local, cluster_id, &url);
                    }
                    remote_cluster_id = cluster_id;
                    reason.to_string()
                }
                Ended::Lost(loss, why) => {
                    let hints_at_exit = last_open.is_some_and(|last| last.elapsed() < EXIT_HINT_WINDOW);
                    if loss != ConnectionLoss::Refused || hints_at_exit {
                        local.server().connection_lost(peer.id, loss);
                    }
                    why
                }
            };
            if was_open {
                peer.record(&local, Contact::StreamBroke { error: &why });
                tracing::warn!(
                    remote_peer_id = %peer.id,
                    stream_reader_type = kind.name(),
                    error = why,
                    local_member_id = %local.identity().member_id,
                    "lost TCP streaming connection with remote peer"
                );
                last_logged.clear();
            } else {
                peer.record(&local, Contact::AttemptFailed { error: &why });
                peer.rotate_url(&url);
                // Log a repeated failure once, not ten times a second.
                if why != last_logged {
                    tracing::warn!(
                        remote_peer_id = %peer.id,
                        stream_reader_type = kind.name(),
                        url,
                        remote_peer_cluster_id = remote_cluster_id,
                        local_member_id = %local.identity().member_id,
                        local_member_cluster_id = %local.identity().cluster_id,
                        error = why,
                        "{}",
                        open_failure_message(&why)
                    );
                    last_logged = why;
                }
            }
        }
        // Reconnect at once after a long-lived stream breaks. A refused connection then means that the
        // process has exited.
        sleep_until(next).await;
    }
}

/// Returns the log message for a failure to open a stream. Compat: users search for etcd's messages about a
/// cluster ID or version mismatch.
fn open_failure_message(why: &str) -> &'static str {
    match incompatibility(why) {
        Some(Incompatible::ClusterId) => "request sent was ignored by remote peer due to cluster ID mismatch",
        Some(Incompatible::Version) => {
            "request sent was ignored by remote peer due to server version incompatibility"
        }
        None => "failed to open a stream of a peer",
    }
}

fn incompatibility(why: &str) -> Option<Incompatible> {
    [Incompatible::ClusterId, Incompatible::Version]
        .into_iter()
        .find(|reason| why.ends_with(&reason.to_string()))
}

async fn open(local: &Local, peer: &Peer, kind: StreamKind, url: &str) -> Result<Opened, Ended> {
    let mut request = Request::builder()
        .method(Method::GET)
        .uri(format!("{}/{}", kind.path(), local.server().member_id()))
        .header(http::header::HOST, authority(url))
        .body(Body::empty())
        .map_err(|error| Ended::Refused(error.to_string()))?;
    local.identity().add_headers(request.headers_mut());
    request.headers_mut().insert(RAFT_TO, hex(peer.id.0));
    let opening =
        timeout(local.config.dial_timeout + local.config.read_timeout, local.dialer.open(url, request));
    let opened = match opening.await {
        Ok(Ok(opened)) => opened,
        Ok(Err(DialError { loss, why, .. })) => return Err(Ended::Lost(loss, why)),
        Err(_) => return Err(Ended::Lost(ConnectionLoss::Silent, "no answer in time".to_owned())),
    };
    // Compat: etcd answers an unknown sender with this status.
    peer.set_disowns_us(opened.response.status() == StatusCode::NOT_FOUND);
    match opened.response.status() {
        StatusCode::OK => Ok(opened),
        StatusCode::GONE => Err(Ended::Removed),
        status => {
            let cluster_id =
                opened.response.headers().get(CLUSTER_ID).and_then(|id| id.to_str().ok()).map(str::to_owned);
            let why = describe_error(local, status, opened.response.into_body()).await;
            Err(match incompatibility(&why) {
                Some(reason) => Ended::Incompatible { reason, cluster_id },
                None => Ended::Refused(why),
            })
        }
    }
}

async fn read(local: &Arc<Local>, peer: &Peer, kind: StreamKind, opened: Opened) -> Ended {
    let Opened { response, connection: _connection } = opened;
    let own_id = local.server().member_id();
    peer.record(local, Contact::StreamOpened);
    tracing::info!(
        remote_peer_id = %peer.id,
        stream_reader_type = kind.name(),
        local_member_id = %local.identity().member_id,
        "established TCP streaming connection with remote peer"
    );
    let decoder: Box<dyn Decode> = match kind {
        StreamKind::Message => Box::new(MessageDecoder::default()),
        StreamKind::Append => Box::new(AppendDecoder::new(own_id, peer.id)),
    };
    read_frames(local, peer, response.into_body(), decoder).await
}

async fn read_frames(
    local: &Arc<Local>,
    peer: &Peer,
    mut body: Incoming,
    mut decoder: Box<dyn Decode>,
) -> Ended {
    let received_bytes = local.metrics.received_bytes.with_label_values(&[&peer.id.to_string()]);
    loop {
        let bytes = match timeout(local.config.read_timeout, body.frame()).await {
            Ok(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
            Ok(Some(Err(error))) => return Ended::Lost(ConnectionLoss::Closed, error_text(&error)),
            Ok(None) => return Ended::Lost(ConnectionLoss::Closed, "EOF".to_owned()),
            Err(_) => return Ended::Lost(ConnectionLoss::Silent, "i/o timeout".to_owned()),
        };
        received_bytes.inc_by(bytes.len() as f64);
        peer.record(local, Contact::BytesRead);
        decoder.feed(bytes);
        let decoded = loop {
            match decoder.next() {
                Ok(None) => break Ok(()),
                Ok(Some(Frame::Heartbeat)) => {}
                Ok(Some(Frame::Message(message))) => deliver(local, peer.id, *message),
                Ok(Some(Frame::Note(note))) => {
                    if local.server().receive_note(peer.id, note).is_err() {
                        local.metrics.received_failures.with_label_values(&[&peer.id.to_string()]).inc();
                    }
                }
                Err(error) => break Err(error),
            }
        };
        // Step raft once for all messages of this read.
        local.server().step_received();
        if let Err(error) = decoded {
            local.metrics.received_failures.with_label_values(&[&peer.id.to_string()]).inc();
            return Ended::Refused(error.to_string());
        }
    }
}

/// Calls [`enqueue_for_raft`] and counts a failure. Also logs it, unless the queue was merely full.
pub fn deliver(local: &Local, sender: MemberId, message: Message) {
    let kind = message.kind;
    if let Err(error) = enqueue_for_raft(local.server(), sender, message) {
        if error != ReceiveError::Full {
            tracing::warn!(remote_peer_id = %sender, ?kind, %error, "failed to process Raft message");
        }
        local.metrics.received_failures.with_label_values(&[&sender.to_string()]).inc();
    }
}

/// Checks that `sender` may send `message`, and queues it for the raft stage.
pub fn enqueue_for_raft(server: &Server, sender: MemberId, message: Message) -> Result<(), ReceiveError> {
    // A forwarded request may name another member in `from`. Every other message must name its sender.
    let has_valid_sender = match message.kind {
        MessageType::Prop | MessageType::ReadIndex | MessageType::TransferLeader => true,
        _ => message.from == sender.0,
    };
    // A snapshot must arrive at `/raft/snapshot`, together with its database file.
    if !has_valid_sender || message.kind == MessageType::Snap {
        return Err(ReceiveError::Local);
    }
    server.receive(message)
}

/// Formats an error response as its status and the start of its body.
pub async fn describe_error(local: &Local, status: StatusCode, body: Incoming) -> String {
    match timeout(local.config.read_timeout, read_error_body(body)).await {
        Ok(text) => format!("{status}: {text}"),
        Err(_) => status.to_string(),
    }
}

async fn read_error_body(mut body: Incoming) -> String {
    let mut text = Vec::new();
    while let Some(Ok(frame)) = body.frame().await {
        text.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data));
        if text.len() >= ERROR_TEXT_MAX {
            text.truncate(ERROR_TEXT_MAX);
            break;
        }
    }
    String::from_utf8_lossy(&text).trim_end().to_owned()
}
