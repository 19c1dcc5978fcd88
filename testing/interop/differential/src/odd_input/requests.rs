//! HTTP, JSON and WebSocket traffic as scripts, monitors and small client libraries send it.
//!
//! Requests are written by hand, because no HTTP library would send most of them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use serde_json::Value;
use support::member::Member;
use tempfile::TempDir;
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::{self, Message};

use super::{Outcome, Tally, text};
use crate::options::Options;
use crate::server;

/// Paths below `/v3/` and bodies. The last request reads back all that was stored.
const JSON: &[(&str, &str)] = &[
    ("kv/put", r#"{"key":"Zm9v\n","value":"YmFy\r\nYmF6\n"}"#),
    ("kv/put", r#"{"key":"YQ\n","value":"_-8\u000a\n"}"#),
    ("kv/put", r#"{"key":"Yh==","value":"\/\/8=","lease":null,"Value":1}"#),
    (
        "kv/txn",
        r#"{"compare":null,"success":[{"requestPut":{"key":"dHhu\n","value":"\n"},"request_range":null}]}"#,
    ),
    ("kv/range", r#"{"key":"AA","range_end":"AA","limit":"2.0","sort_order":2.0}"#),
    ("kv/range", r#"{"key":"AA","range_end":"AA","limit":1e0,"revision":-0,"sort_order":"descend"}"#),
    ("kv/range", "\r\n\t{\"key\":\"Zm9v\",\"other\":1e999}\0 trailing"),
    ("lease/grant", r#"{"ID":"9.007199254740993e15","TTL":"6e2"}"#),
    ("lease/grant", r#"{"ID":9223372036854775807,"TTL":600.0}"#),
    ("kv/range", r#"{"key":"AA==","range_end":"AA=="}"#),
];

const HTTP: &[&str] = &[
    "GET /health HTTP/1.0\n\n",
    "GET /health HTTP/1.1\r\nhost:\r\nconnection:CLOSE\r\n\r\n",
    "GET http://127.0.0.1/health HTTP/1.0\r\n\r\n",
    "GET /%68ealth HTTP/1.0\r\n\r\n",
    "GET /health?&a=%zz;b={c}|\u{e9} HTTP/1.0\r\nUser-Agent: caf\u{e9}\r\n\r\n",
    "GET /health HTTP/1.0\r\nContent-Length: 1\r\nContent-Length: 1\r\n\r\nx",
    "GET /health HTTP/1.1\r\nHost: a\r\nConnection: close, Upgrade\r\nUpgrade: h2c\r\n\r\n",
    "OPTIONS * HTTP/1.0\r\n\r\n",
    "HEAD /metrics HTTP/1.0\r\n\r\n",
    "POST /v3/auth/%73tatus HTTP/1.0\r\n\r\n",
    "POST /v3/auth/status?a=b HTTP/1.0\r\nContent-Type: nonsense;;\r\nAccept: text/html\r\nAuthorization:\r\n\r\n",
];

pub fn run(options: &Options, tally: &mut Tally) -> Result<(), String> {
    let dir = TempDir::new().map_err(text)?;
    let theirs = server::start(&options.etcd(), &dir.path().join("theirs"), &["--metrics=extensive"])?;
    let ours = server::start(&options.ours, &dir.path().join("ours"), &["--metrics=extensive"])?;
    let mut compare = |name: &str, probe: &dyn Fn(u16) -> Outcome| {
        tally.compare(name, probe(theirs.client_url.port()), probe(ours.client_url.port()))
    };
    for (path, body) in JSON {
        let request = format!("POST /v3/{path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        compare(&body.escape_debug().to_string(), &|port| response(send(port, &request)?, "200"));
    }
    for request in HTTP {
        compare(&format!("{request:?}"), &|port| response(send(port, request)?, "200"));
    }
    let headers: String = (0..1000).map(|n| format!("X-{n}: a\r\n")).collect();
    compare("1,000 headers", &|port| {
        response(send(port, &format!("GET /health HTTP/1.0\r\n{headers}\r\n"))?, "200")
    });
    compare("HTTP/1.1 without Host is rejected", &|port| {
        response(send(port, "GET /health HTTP/1.1\r\nConnection: close\r\n\r\n")?, "400")
    });
    compare("a client that closes its sending side", &|port| {
        let stream = send(port, "GET /debug/vars HTTP/1.1\r\nHost: a\r\n\r\n")?;
        stream.shutdown(Shutdown::Write).map_err(text)?;
        response(stream, "200").map(|_| String::new())
    });
    for code in [None, Some(1000), Some(4000)] {
        compare(&format!("WebSocket close with {code:?}"), &|port| close_socket(port, code));
    }
    let (their_bounds, mut our_bounds) = (bucket_bounds(&theirs)?, bucket_bounds(&ours)?);
    for (name, theirs) in their_bounds.into_iter().filter(|(name, _)| !name.starts_with("go_")) {
        let ours = our_bounds.remove(&name).unwrap_or_default();
        tally.compare(&name, Ok(theirs.into_iter().collect()), Ok(ours.into_iter().collect()));
    }
    Ok(())
}

fn send(port: u16, request: &str) -> Result<TcpStream, String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).map_err(text)?;
    stream.set_read_timeout(Some(Duration::from_secs(30))).map_err(text)?;
    stream.write_all(request.as_bytes()).map_err(text)?;
    Ok(stream)
}

/// Returns the body of a response with the expected status. JSON is reformatted.
fn response(mut stream: TcpStream, status: &str) -> Outcome {
    let mut page = String::new();
    stream.read_to_string(&mut page).map_err(text)?;
    match page.split_once("\r\n\r\n") {
        Some((head, body)) if head.split(' ').nth(1) == Some(status) => {
            Ok(serde_json::from_str::<Value>(body).map_or_else(|_| body.to_owned(), text))
        }
        _ => Err(format!("expected status {status}: {page:?}")),
    }
}

/// Closes a WebSocket that has a watch, and returns the server's close frame.
fn close_socket(port: u16, code: Option<u16>) -> Outcome {
    let (mut socket, _) =
        tungstenite::client(format!("ws://127.0.0.1:{port}/v3/watch"), send(port, "")?).map_err(text)?;
    socket.send(Message::text(r#"{"create_request":{"key":"Zm9v"}}"#)).map_err(text)?;
    socket.read().map_err(text)?;
    socket.close(code.map(|code| CloseFrame { code: code.into(), reason: "".into() })).map_err(text)?;
    Ok(format!("{:?}", socket.read().map_err(text)?))
}

/// Returns the `le` labels of each histogram, one line for each.
fn bucket_bounds(server: &Member) -> Result<BTreeMap<String, BTreeSet<String>>, String> {
    let page = server.http("GET", "/metrics", "")?.text();
    let mut bounds: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (name, labels) in page.lines().filter_map(|line| line.split_once("_bucket{")) {
        let bound = labels.rsplit('"').nth(1).ok_or("a bucket without a bound")?;
        bounds.entry(name.to_owned()).or_default().insert(format!("{bound}\n"));
    }
    if bounds.is_empty() { Err("no histograms".to_owned()) } else { Ok(bounds) }
}
