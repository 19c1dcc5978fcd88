//! The metadata and credentials of a call, and the guard that records its metrics.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use http::HeaderMap;
use parking_lot::Mutex;
use server::Credentials;
use tokio::task::JoinHandle;

use super::framing::Encoding;
use super::metrics::{ByteCounters, MethodMetrics};
use super::status::{Code, Status};
use crate::http2_shim::activity::Activity;
use crate::prompts::PrefixWatchers;
use crate::spans::{Operation, Recording};

/// State shared by all calls on a connection.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) remote: String,
    /// The common name of the client's certificate. Set only with `--client-cert-auth`.
    pub(crate) common_name: Option<String>,
    pub(crate) activity: Arc<Activity>,
    /// The task that serves the connection after an upgrade to WebSocket.
    pub(crate) socket: Mutex<Option<JoinHandle<()>>>,
    pub(crate) prefix_watchers: PrefixWatchers,
}

impl Connection {
    pub(crate) fn new(remote: String, common_name: Option<String>, activity: Arc<Activity>) -> Connection {
        let (socket, prefix_watchers) = Default::default();
        Connection { remote, common_name, activity, socket, prefix_watchers }
    }

    /// Returns the name in the client's certificate, or else its address. The port is left out, because it changes
    /// with each connection.
    pub(crate) fn client_name(&self) -> String {
        match (self.common_name.as_ref().filter(|name| !name.is_empty()), self.remote.parse::<SocketAddr>()) {
            (Some(name), _) => name.clone(),
            (None, Ok(address)) => address.ip().to_canonical().to_string(),
            (None, Err(_)) => "unix socket".to_owned(),
        }
    }
}

/// The metadata and connection of a call, passed to its handler.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) metadata: HeaderMap,
    pub(crate) connection: Arc<Connection>,
    pub(crate) deadline: Option<tokio::time::Instant>,
    pub(crate) encoding: Encoding,
}

impl Call {
    /// Returns the first value of a metadata key, undecoded.
    pub(crate) fn metadata(&self, key: &str) -> Option<&[u8]> {
        self.metadata.get(key).map(http::HeaderValue::as_bytes)
    }

    /// Returns the token and certificate name that the client presented.
    pub(crate) fn credentials(&self) -> Credentials<'_> {
        let token = self.metadata("token").or_else(|| self.metadata("authorization"));
        // Compat: a gateway presents its own certificate, which must not identify the user.
        let is_gateway = self.metadata.contains_key("grpcgateway-accept");
        Credentials {
            token: token.map(|token| token.strip_prefix(b"Bearer ").unwrap_or(token)),
            common_name: self.connection.common_name.as_deref().filter(|_| !is_gateway),
        }
    }
}

/// Records the end of a call in metrics and traces when dropped, so that cancelled calls are counted too.
pub(super) struct CallGuard {
    activity: Arc<Activity>,
    bytes: ByteCounters,
    /// `None` until [`CallGuard::begin`] has counted the call as started.
    method: Option<Arc<MethodMetrics>>,
    begun_at: Option<Instant>,
    outcome: Option<Code>,
    /// Boxed because it is large and most calls are not traced.
    recording: Option<Box<Recording>>,
}

impl CallGuard {
    pub(super) fn new(
        activity: &Arc<Activity>,
        bytes: ByteCounters,
        recording: Option<Recording>,
    ) -> CallGuard {
        activity.begin_call();
        let activity = Arc::clone(activity);
        let recording = recording.map(Box::new);
        CallGuard { activity, bytes, method: None, begun_at: None, outcome: None, recording }
    }

    pub(super) fn begin(&mut self, method: &Arc<MethodMetrics>) {
        method.started.inc();
        self.begun_at = method.handling_seconds.is_some().then(Instant::now);
        self.method = Some(Arc::clone(method));
    }

    pub(super) fn count_sent(&self, payload_len: usize) {
        self.bytes.sent.inc_by(payload_len as u64);
        if let Some(method) = &self.method {
            method.msg_sent.inc();
        }
    }

    /// Starts the child span of a decoded request, if the call is traced.
    pub(super) fn begin_operation(&mut self, describe: impl FnOnce() -> Option<Operation>) {
        if let Some(recording) = &mut self.recording
            && let Some(operation) = describe()
        {
            recording.begin_operation(operation);
        }
    }

    pub(super) fn end(&mut self, outcome: &Status) {
        self.outcome = Some(outcome.code);
        if let Some(recording) = self.recording.take() {
            recording.end(outcome);
        }
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        self.activity.end_call();
        if let Some(recording) = self.recording.take() {
            recording.end(&Status::new(Code::Canceled, "context canceled"));
        }
        let Some(method) = &self.method else { return };
        method.handled(self.outcome.unwrap_or(Code::Canceled)).inc();
        if let (Some(histogram), Some(begun_at)) = (&method.handling_seconds, self.begun_at) {
            histogram.observe(begun_at.elapsed().as_secs_f64());
        }
    }
}
