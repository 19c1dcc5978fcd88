//! Distributed tracing: records a span for each sampled call and exports it to an OpenTelemetry collector.
//!
//! The module `export` explains why OpenTelemetry's SDK is not used.
//!
//! Source: etcd `server/embed/config_tracing.go`; OpenTelemetry's conventions for gRPC; W3C Trace Context.

mod export;
mod parent;

use std::hash::{BuildHasher, RandomState};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use http::HeaderMap;
use proto::otlp::any_value::Value;
use proto::otlp::{AnyValue, KeyValue, Span, SpanKind, SpanStatus, StatusCode};
use tokio::sync::mpsc;

pub(crate) use self::export::Exporter;
use self::parent::Parent;
use crate::grpc::{Code, Status};

/// Capacity of the export queue. When it is full, new spans are dropped.
const QUEUE: usize = 2048;
/// String attributes, such as keys, are truncated to this many bytes.
const TEXT_MAX: usize = 1024;
const MILLION: u64 = 1_000_000;

/// The `--distributed-tracing-*` flags.
#[derive(Clone, Debug)]
pub struct TracingConfig {
    /// `host:port` of a collector that accepts OTLP over gRPC without TLS.
    pub address: String,
    pub service_name: String,
    /// May be empty.
    pub instance_id: String,
    /// The sampling rate of calls without a parent span. Other calls follow their parent's sampling decision.
    pub sampled_per_million: u32,
}

/// Samples calls and starts their spans.
#[derive(Clone)]
pub(crate) struct Tracer {
    ended: mpsc::Sender<Span>,
    sampled_per_million: u32,
}

impl Tracer {
    /// Starts a call's span. Returns `None` if the call is not sampled.
    pub(crate) fn begin(&self, path: &str, metadata: &HeaderMap) -> Option<Recording> {
        let (trace_id, parent_span_id) = match Parent::of(metadata) {
            Some(parent) if parent.is_sampled => (parent.trace_id, parent.span_id),
            Some(_) => return None,
            None => (self.new_trace()?, Bytes::new()),
        };
        let name = path.trim_start_matches('/');
        let attributes = vec![text("rpc.method", name.as_bytes()), text("rpc.system.name", b"grpc")];
        let call = Span {
            trace_id,
            span_id: random(),
            parent_span_id,
            name: name.to_owned(),
            kind: SpanKind::Server as i32,
            start_time_unix_nano: now(),
            attributes,
            ..Span::default()
        };
        Some(Recording { ended: self.ended.clone(), call, operation: None })
    }

    /// Returns a random trace ID, or `None` if it is not sampled. The decision depends only on the ID, so all
    /// services with the same rate agree.
    fn new_trace(&self) -> Option<Bytes> {
        if self.sampled_per_million == 0 {
            return None;
        }
        let (high, low) = (random(), random());
        let share = u64::from_be_bytes(low[..].try_into().expect("`random` returns eight bytes")) >> 1;
        let limit = (1 << 63) / MILLION * u64::from(self.sampled_per_million);
        (share < limit || u64::from(self.sampled_per_million) == MILLION).then(|| [high, low].concat().into())
    }
}

/// The name and attributes of a request's child span.
pub(crate) struct Operation {
    pub(crate) name: &'static str,
    pub(crate) attributes: Vec<KeyValue>,
}

/// The open spans of a call in flight.
pub(crate) struct Recording {
    ended: mpsc::Sender<Span>,
    call: Span,
    operation: Option<Span>,
}

impl Recording {
    /// Starts the child span that covers the handling of the decoded request.
    pub(crate) fn begin_operation(&mut self, operation: Operation) {
        self.operation = Some(Span {
            trace_id: self.call.trace_id.clone(),
            span_id: random(),
            parent_span_id: self.call.span_id.clone(),
            name: operation.name.to_owned(),
            kind: SpanKind::Internal as i32,
            start_time_unix_nano: now(),
            attributes: operation.attributes,
            ..Span::default()
        });
    }

    pub(crate) fn end(mut self, outcome: &Status) {
        self.call.attributes.push(text("rpc.response.status_code", code_name(outcome.code).as_bytes()));
        if is_server_error(outcome.code) {
            let message = outcome.message.clone().into_owned();
            self.call.status = Some(SpanStatus { message, code: StatusCode::Error as i32 });
        }
        for mut span in self.operation.into_iter().chain([self.call]) {
            span.end_time_unix_nano = now();
            // Drop the span if the queue is full. Clients must not wait for a slow collector.
            let _ = self.ended.try_send(span);
        }
    }
}

fn random() -> Bytes {
    // Each `RandomState` has different keys, so each hash differs.
    Bytes::copy_from_slice(&RandomState::new().hash_one(()).to_be_bytes())
}

fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }) }
}

pub(crate) fn number(key: &str, value: i64) -> KeyValue {
    attribute(key, Value::IntValue(value))
}

pub(crate) fn boolean(key: &str, value: bool) -> KeyValue {
    attribute(key, Value::BoolValue(value))
}

pub(crate) fn text(key: &str, value: &[u8]) -> KeyValue {
    let value = String::from_utf8_lossy(&value[..value.len().min(TEXT_MAX)]);
    attribute(key, Value::StringValue(value.into_owned()))
}

/// Returns whether the code indicates a server error rather than a client error.
fn is_server_error(code: Code) -> bool {
    use Code::{DataLoss, DeadlineExceeded, Internal, Unavailable, Unimplemented, Unknown};
    matches!(code, Unknown | DeadlineExceeded | Unimplemented | Internal | Unavailable | DataLoss)
}

/// Returns the code's name in OpenTelemetry's spelling, such as `NOT_FOUND`.
fn code_name(code: Code) -> String {
    match code {
        Code::Ok => return "OK".to_owned(),
        Code::Canceled => return "CANCELLED".to_owned(),
        _ => {}
    }
    let mut name = String::new();
    for letter in code.name().chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tracer(sampled_per_million: u32) -> (Tracer, mpsc::Receiver<Span>) {
        let (ended, spans) = mpsc::channel(QUEUE);
        (Tracer { ended, sampled_per_million }, spans)
    }

    #[test]
    fn a_call_with_a_sampled_parent_is_traced() {
        let (tracer, mut spans) = tracer(0);
        let from = |flags: &str| {
            let parent = format!("00-{:032x}-{:016x}-{flags}", 7, 9);
            HeaderMap::from_iter([("traceparent".parse().unwrap(), parent.parse().unwrap())])
        };
        assert!(tracer.begin("/a.B/C", &from("00")).is_none());
        assert!(tracer.begin("/a.B/C", &HeaderMap::new()).is_none());
        let recording = tracer.begin("/a.B/C", &from("01")).unwrap();
        recording.end(&Status::new(Code::NotFound, "no such thing"));
        let span = spans.try_recv().unwrap();
        assert_eq!((span.name.as_str(), span.trace_id[15], span.parent_span_id[7]), ("a.B/C", 7, 9));
        assert_eq!(span.attributes[2], text("rpc.response.status_code", b"NOT_FOUND"));
        assert_eq!(span.status, None, "a client error does not fail the span");
        assert!(span.end_time_unix_nano >= span.start_time_unix_nano);
    }

    #[test]
    fn calls_without_a_parent_follow_the_sampling_rate() {
        let count = |per_million| {
            let (tracer, _spans) = tracer(per_million);
            (0..2000).filter(|_| tracer.begin("/a.B/C", &HeaderMap::new()).is_some()).count()
        };
        assert_eq!((count(0), count(1_000_000)), (0, 2000));
        // Fifteen standard deviations on either side.
        assert!((665..1335).contains(&count(500_000)));
    }
}
