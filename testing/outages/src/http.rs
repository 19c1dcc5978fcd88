//! Plain HTTP clients. They cost much less than a run of `etcdctl`.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use support::failure::Outcome;

const PUT: (&str, &str) = ("POST /v3/kv/put", r#"{"key":"aw==","value":"dg=="}"#);
const RANGE: (&str, &str) = ("POST /v3/kv/range", r#"{"key":"aw=="}"#);

/// Returns the response with its head, whatever its status. `target` is a method and a path.
pub fn request(port: u16, target: &str, body: &str) -> Outcome<String> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    let head = format!("{target} HTTP/1.0\r\nHost: 127.0.0.1\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

pub fn can_write(port: u16) -> bool {
    request(port, PUT.0, PUT.1).is_ok_and(|response| response.contains("\"revision\""))
}

pub fn can_read(port: u16) -> bool {
    request(port, RANGE.0, RANGE.1).is_ok_and(|response| response.contains("\"revision\""))
}

/// Sends a request to `/v3/kv/METHOD`, and returns the revision of its response. `None` means a refusal.
pub fn call(port: u16, method: &str, body: &str) -> Outcome<Option<u64>> {
    let response = request(port, &format!("POST /v3/kv/{method}"), body)?;
    let revision = response.split_once(r#""revision":""#).and_then(|(_, rest)| rest.split('"').next());
    Ok(revision.and_then(|revision| revision.parse().ok()))
}

/// Puts values of about `value_bytes` in one transaction. Returns whether it was accepted.
pub fn put_all(port: u16, keys: impl IntoIterator<Item = String>, value_bytes: usize) -> Outcome<bool> {
    let value = "dnZ2".repeat(value_bytes.div_ceil(3));
    let put = |key| format!(r#"{{"request_put":{{"key":"{}","value":"{value}"}}}}"#, STANDARD.encode(key));
    let puts: Vec<String> = keys.into_iter().map(put).collect();
    Ok(call(port, "txn", &format!(r#"{{"success":[{}]}}"#, puts.join(",")))?.is_some())
}

/// Discards all history, and waits until it has left the database file. Returns whether that succeeded.
pub fn compact_all(port: u16) -> Outcome<bool> {
    let Some(revision) = call(port, "range", RANGE.1)? else { return Ok(false) };
    Ok(call(port, "compaction", &format!(r#"{{"revision":{revision},"physical":true}}"#))?.is_some())
}

/// Clients that keep writing, reading and probing a member, until this value is dropped.
pub struct Clients {
    _stop: mpsc::Sender<()>,
}

impl Clients {
    pub fn start(port: u16) -> Clients {
        let (stop, stopped) = mpsc::channel();
        thread::spawn(move || {
            while stopped.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
                for (target, body) in [PUT, RANGE, ("GET /health", ""), ("GET /readyz", "")] {
                    thread::spawn(move || request(port, target, body));
                }
            }
        });
        Clients { _stop: stop }
    }
}
