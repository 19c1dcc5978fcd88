//! Outgoing streams: endless HTTP responses that carry raft messages to the peer that requested them.

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use http::HeaderMap;
use transport::Secured;

use crate::activity::Contact;
use crate::body::Body;
use crate::local::Local;
use crate::meter::Meter;
use crate::outlet::{Framing, Outlet, Timers, Wire};
use crate::peer::Peer;
use crate::stream_kind::StreamKind;

/// Capacity of the pipe between an outlet and hyper.
const PIPE_BYTES: usize = 64 << 10;

/// A stream request that has passed all checks.
pub struct Admitted {
    pub peer: Arc<Peer>,
    pub kind: StreamKind,
    /// The response headers.
    pub headers: HeaderMap,
}

/// Serves a stream directly on a connection taken over from hyper, starting with the response head. Returns
/// when the stream ends.
pub async fn serve_on(local: &Arc<Local>, admitted: Admitted, wire: Secured) {
    let Admitted { peer, kind, headers } = admitted;
    let meter = wire.duplicate_tcp_socket().map(|socket| Arc::new(Meter::new(socket)));
    meter.iter().for_each(|meter| peer.add_meter(meter));
    let outlet = attach(local, &peer, kind, Box::new(wire), head_of_chunks(&headers), Framing::Chunks);
    serve(local, &peer, kind, &outlet).await;
}

/// Starts a stream on a connection that hyper keeps, and returns the response body.
pub fn begin(local: &Arc<Local>, peer: Arc<Peer>, kind: StreamKind) -> Body {
    let (wire, body) = tokio::io::duplex(PIPE_BYTES);
    // Attach before responding: once the peer sees the response, no message may go to the previous stream.
    let outlet = attach(local, &peer, kind, Box::new(wire), BytesMut::new(), Framing::Plain);
    let local = local.clone();
    tokio::spawn(async move { serve(&local, &peer, kind, &outlet).await });
    Body::Pipe(body)
}

fn attach(
    local: &Local,
    peer: &Peer,
    kind: StreamKind,
    wire: Box<dyn Wire>,
    head: BytesMut,
    framing: Framing,
) -> Arc<Outlet> {
    let sent_bytes = local.metrics.sent_bytes.with_label_values(&[&peer.id.to_string()]);
    let outlet = Arc::new(Outlet::new(wire, head, framing, kind.encoder(), sent_bytes));
    peer.record(local, Contact::StreamOpened);
    peer.attach(kind, outlet.clone());
    tracing::info!(
        remote_peer_id = %peer.id,
        stream_writer_type = kind.name(),
        local_member_id = %local.identity().member_id,
        "established TCP streaming connection with remote peer"
    );
    outlet
}

async fn serve(local: &Local, peer: &Peer, kind: StreamKind, outlet: &Arc<Outlet>) {
    let timers = Timers {
        write_timeout: local.config.write_timeout,
        heartbeat_interval: heartbeat_interval(local.config.read_timeout),
    };
    outlet.serve(timers).await;
    let was_current = peer.detach(kind, outlet);
    peer.record(
        local,
        if was_current {
            Contact::StreamBroke { error: "failed to write to its stream" }
        } else {
            Contact::StreamReplaced
        },
    );
    tracing::warn!(
        remote_peer_id = %peer.id,
        stream_writer_type = kind.name(),
        local_member_id = %local.identity().member_id,
        "lost TCP streaming connection with remote peer"
    );
    // Messages that were still queued are lost.
    local.report_unreachable(peer.id);
}

/// Encodes the status line and headers of a chunked response.
fn head_of_chunks(headers: &HeaderMap) -> BytesMut {
    let mut head = BytesMut::from(&b"HTTP/1.1 200 OK\r\n"[..]);
    for (name, value) in headers {
        head.put_slice(title_case(name.as_str()).as_bytes());
        head.put_slice(b": ");
        head.put_slice(value.as_bytes());
        head.put_slice(b"\r\n");
    }
    let date = jiff::Timestamp::now().strftime("%a, %d %b %Y %H:%M:%S GMT");
    head.put_slice(format!("Date: {date}\r\nTransfer-Encoding: chunked\r\n\r\n").as_bytes());
    head
}

/// Capitalises a header name as Go does.
fn title_case(name: &str) -> String {
    let words = name.split('-').map(|word| {
        let (first, rest) = word.split_at(word.len().min(1));
        first.to_ascii_uppercase() + rest
    });
    words.collect::<Vec<_>>().join("-")
}

/// Returns an interval that gives the peer three heartbeats per read timeout.
/// Source: etcd `server/etcdserver/api/rafthttp/stream.go`.
fn heartbeat_interval(read_timeout: Duration) -> Duration {
    read_timeout / 3
}
