//! Requests to the JSON gateway. They cost much less than a run of `etcdctl`.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use support::failure::Outcome;
use support::http;
use support::member::Url;

const PUT: &str = r#"{"key":"aw==","value":"dg=="}"#;
const RANGE: &str = r#"{"key":"aw=="}"#;

/// Sends a request to `/v3/kv/METHOD`, and returns the body of the response, whatever its status.
pub fn post(url: Url, method: &str, body: &str) -> Outcome<String> {
    Ok(http::post(format!("{url}/v3/kv/{method}"), body)?.text())
}

pub fn can_write(url: Url) -> bool {
    matches!(call(url, "put", PUT), Ok(Some(_)))
}

pub fn can_read(url: Url) -> bool {
    matches!(call(url, "range", RANGE), Ok(Some(_)))
}

/// Sends a request to `/v3/kv/METHOD`, and returns the revision of its response. `None` means a refusal.
pub fn call(url: Url, method: &str, body: &str) -> Outcome<Option<u64>> {
    let response = post(url, method, body)?;
    let revision = response.split_once(r#""revision":""#).and_then(|(_, rest)| rest.split('"').next());
    Ok(revision.and_then(|revision| revision.parse().ok()))
}

/// Puts values of about `value_bytes` in one transaction. Returns whether it was accepted.
pub fn put_all(url: Url, keys: impl IntoIterator<Item = String>, value_bytes: usize) -> Outcome<bool> {
    let value = "dnZ2".repeat(value_bytes.div_ceil(3));
    let put = |key| format!(r#"{{"request_put":{{"key":"{}","value":"{value}"}}}}"#, STANDARD.encode(key));
    let puts: Vec<String> = keys.into_iter().map(put).collect();
    Ok(call(url, "txn", &format!(r#"{{"success":[{}]}}"#, puts.join(",")))?.is_some())
}

/// Discards all history, and waits until it has left the database file. Returns whether that succeeded.
pub fn compact_all(url: Url) -> Outcome<bool> {
    let Some(revision) = call(url, "range", RANGE)? else { return Ok(false) };
    Ok(call(url, "compaction", &format!(r#"{{"revision":{revision},"physical":true}}"#))?.is_some())
}

/// Clients that keep writing, reading and probing a member, until this value is dropped.
pub struct Clients {
    _stop: mpsc::Sender<()>,
}

impl Clients {
    pub fn start(url: Url) -> Clients {
        let (stop, stopped) = mpsc::channel();
        thread::spawn(move || {
            while stopped.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
                thread::spawn(move || can_write(url));
                thread::spawn(move || can_read(url));
                for path in ["/health", "/readyz"] {
                    thread::spawn(move || http::get(format!("{url}{path}")));
                }
            }
        });
        Clients { _stop: stop }
    }
}
