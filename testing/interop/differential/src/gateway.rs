//! Compares the JSON gateways: statuses, headers and bodies.
//!
//! Requests are written by hand, because the shared HTTP client sends a head and its body in separate writes.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use http::HeaderValue;
use http::header::SEC_WEBSOCKET_PROTOCOL;
use serde_json::Value;
use support::failure::{During, Failure, Outcome};
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{self, Message};

use crate::options::Options;
use crate::pair::Pair;

/// Sent to both servers in order. Keys and values are base64: `Zm9v` is `foo`.
const REQUESTS: &[(&str, &str)] = &[
    ("/v3/kv/put", r#"{"key":"Zm9v","value":"YmFy"}"#),
    ("/v3/kv/put", r#"{"key":"Zm9v","value":"YmF6","prev_kv":true}"#),
    ("/v3/kv/put", r#"{"key":"Zm9v","value":"YmF6","prevKv":true,"unknown":[{}]}"#),
    ("/v3/kv/put", r#"{"key":"_-8","value":"_-8="}"#),
    ("/v3/kv/put", "{}"),
    ("/v3/kv/put", ""),
    ("/v3/kv/put", r#"{"key":"Zm9v"} {"key":"YQ=="}"#),
    ("/v3/kv/put", r#"{"key":"Zm9v","lease":"77"}"#),
    ("/v3beta/kv/range", r#"{"key":"Zm9v"}"#),
    ("/v3/kv/range", r#"{"key":"AA==","range_end":"AA=="}"#),
    (
        "/v3/kv/range",
        r#"{"key":"AA==","range_end":"AA==","sort_order":"DESCEND","sort_target":1,"limit":"1"}"#,
    ),
    ("/v3/kv/range", r#"{"key":"AA==","range_end":"AA==","count_only":true}"#),
    ("/v3/kv/range", r#"{"key":"AA==","range_end":"AA==","keys_only":true,"revision":2}"#),
    ("/v3/kv/range", r#"{"key":"Zm9v","revision":"1000"}"#),
    ("/v3/kv/range", r#"{"key":"Zm9v","serializable":null}"#),
    (
        "/v3/kv/txn",
        r#"{"compare":[{"target":"CREATE","result":"EQUAL","key":"Zm9v","create_revision":"0"}],
            "success":[{"request_put":{"key":"Zm9v","value":"eA=="}}],
            "failure":[{"request_range":{"key":"Zm9v"}},{"requestDeleteRange":{"key":"eHh4"}}]}"#,
    ),
    (
        "/v3/kv/txn",
        r#"{"compare":[{"target":"VALUE","result":"NOT_EQUAL","key":"Zm9v","value":""}],
            "success":[{"request_txn":{"success":[{"request_put":{"key":"YQ==","value":"YQ=="}}]}}]}"#,
    ),
    ("/v3/kv/txn", r#"{"success":[{}]}"#),
    ("/v3/kv/txn", r#"{"success":[{"request_put":{"key":"YQ=="}},{"request_put":{"key":"YQ=="}}]}"#),
    ("/v3/kv/deleterange", r#"{"key":"YQ==","prev_kv":true}"#),
    ("/v3/kv/deleterange", r#"{"key":"YQ=="}"#),
    ("/v3/kv/compaction", r#"{"revision":"3","physical":true}"#),
    ("/v3/kv/compaction", r#"{"revision":"3"}"#),
    ("/v3/kv/compaction", r#"{"revision":"3000"}"#),
    ("/v3/kv/range", r#"{"key":"Zm9v","revision":"1"}"#),
    ("/v3/lease/grant", r#"{"ID":"77","TTL":"100"}"#),
    ("/v3/lease/grant", r#"{"ID":77,"TTL":100}"#),
    ("/v3/kv/put", r#"{"key":"bGVhc2Vk","lease":"77"}"#),
    ("/v3/lease/keepalive", r#"{"ID":"77"}"#),
    ("/v3/lease/keepalive", r#"{"ID":"77"}{"ID":"78"} {"ID":"77"}"#),
    ("/v3/lease/keepalive", ""),
    ("/v3/lease/leases", "{}"),
    ("/v3/kv/lease/leases", ""),
    ("/v3/lease/revoke", r#"{"ID":"77"}"#),
    ("/v3/kv/lease/revoke", r#"{"ID":"77"}"#),
    ("/v3/lease/timetolive", r#"{"ID":"77","keys":true}"#),
    ("/v3/cluster/member/list", "{}"),
    ("/v3/cluster/member/list", r#"{"linearizable":true}"#),
    ("/v3/cluster/member/remove", r#"{"ID":"5"}"#),
    ("/v3/cluster/member/promote", r#"{"ID":"5"}"#),
    ("/v3/maintenance/alarm", "{}"),
    ("/v3/maintenance/alarm", r#"{"action":"ACTIVATE","alarm":"NOSPACE","memberID":"5"}"#),
    ("/v3/kv/put", r#"{"key":"Zm9v"}"#),
    ("/v3/maintenance/alarm", r#"{"action":"DEACTIVATE","alarm":"NOSPACE","memberID":"5"}"#),
    ("/v3/maintenance/defragment", "{}"),
    ("/v3/maintenance/hashkv", "{}"),
    ("/v3/maintenance/transfer-leadership", r#"{"targetID":"5"}"#),
    ("/v3/maintenance/downgrade", r#"{"action":"VALIDATE","version":"3.6.0"}"#),
    ("/v3/maintenance/downgrade", r#"{"action":"VALIDATE","version":"x"}"#),
    ("/v3/lock/unlock", r#"{"key":"eHh4"}"#),
    ("/v3/election/leader", r#"{"name":"eHh4"}"#),
    ("/v3/election/proclaim", "{}"),
    ("/v3/auth/status", "{}"),
    ("/v3/auth/user/add", r#"{"name":"root","password":"r"}"#),
    ("/v3/auth/user/add", r#"{"name":"ann","options":{"no_password":true}}"#),
    ("/v3/auth/role/add", r#"{"name":"reader"}"#),
    (
        "/v3/auth/role/grant",
        r#"{"name":"reader","perm":{"permType":"READWRITE","key":"Zm9v","range_end":"AA=="}}"#,
    ),
    ("/v3/auth/role/get", r#"{"role":"reader"}"#),
    ("/v3/auth/role/list", "{}"),
    ("/v3/auth/user/grant", r#"{"user":"root","role":"root"}"#),
    ("/v3/auth/user/get", r#"{"name":"root"}"#),
    ("/v3/auth/user/list", "{}"),
    ("/v3/auth/authenticate", r#"{"name":"root","password":"r"}"#),
    ("/v3/nothing", "{}"),
    ("/v3/", "{}"),
    ("/v3/kv/range/", "{}"),
    ("/v3alpha/kv/range", "{}"),
    ("//v3/kv/range?a=b", "{}"),
    ("/v3//kv/range", "{}"),
    ("/v3", "{}"),
];

/// Sent last, because they enable authentication.
const GUARDED: &[(&str, &str)] = &[
    ("/v3/auth/enable", "{}"),
    ("/v3/kv/range", r#"{"key":"Zm9v"}"#),
    ("/v3/auth/authenticate", r#"{"name":"root","password":"x"}"#),
    ("/v3/auth/authenticate", r#"{"name":"root","password":"r"}"#),
    ("/v3/auth/disable", "{}"),
];

/// Malformed bodies. The error messages depend on the JSON library and are not compared.
const UNREADABLE: &[(&str, &str)] = &[
    ("/v3/kv/put", "[]"),
    ("/v3/kv/put", "null"),
    ("/v3/kv/put", "{"),
    ("/v3/kv/put", "x"),
    ("/v3/kv/put", r#"{"key":"Zm9v","#),
    ("/v3/kv/put", r#"{"key":7}"#),
    ("/v3/kv/put", r#"{"key":"?"}"#),
    ("/v3/kv/range", r#"{"key":"Zm9v","limit":"x"}"#),
    ("/v3/kv/range", r#"{"key":"Zm9v","limit":1.5}"#),
    ("/v3/kv/range", r#"{"key":"Zm9v","sort_order":"SIDEWAYS"}"#),
    ("/v3/maintenance/snapshot", "x"),
];

/// Watch requests, each with the number of responses to read from its endless stream.
const WATCHES: &[(&str, usize)] = &[
    (r#"{"create_request":{"key":"Zm9v","start_revision":"4"}}"#, 2),
    (r#"{"create_request":{"key":"Zm9v","start_revision":"1","watch_id":"9"}}"#, 2),
    (
        r#"{"create_request":{"key":"AA==","range_end":"AA==","start_revision":"4","filters":["NODELETE"],"prev_kv":true}}"#,
        2,
    ),
    (r#"{"create_request":{"key":"Zm9v"}}{"cancel_request":{"watch_id":"0"}}"#, 2),
];

/// WebSocket cases: path, subprotocol, messages, and the number of responses to read.
const SOCKETS: &[(&str, &str, &[&str], usize)] = &[
    ("/v3/watch", "", &[r#"{"create_request":{"key":"Zm9v","start_revision":"4"}}"#], 2),
    (
        "/v3/watch",
        "",
        &[
            r#"{"create_request":{"key":"Zm9v"}}"#,
            r#"{"create_request":{"key":"YQ=="}}"#,
            r#"{"cancel_request":{}}"#,
        ],
        3,
    ),
    ("/v3/lease/keepalive", "", &[r#"{"ID":"#, r#""78"}{"ID":"79"}"#], 2),
    ("/v3/nothing", "", &[], 1),
    ("/v3/watch", "Bearer, no-token", &[r#"{"create_request":{"key":"Zm9v"}}"#], 1),
];

const HEADERS: &[&str] =
    &["content-type", "grpc-metadata-content-type", "www-authenticate", "trailer", "location"];

pub async fn run(options: &Options) -> Outcome {
    let mut pair = Pair::start(options, &[]).await?;
    for (path, request) in REQUESTS {
        compare(&mut pair, path, request, usize::MAX, |page| page)?;
    }
    for (path, request) in UNREADABLE {
        compare(&mut pair, path, request, usize::MAX, Page::without_messages)?;
    }
    for (request, lines) in WATCHES {
        compare(&mut pair, "/v3/watch", request, *lines, |page| page)?;
    }
    for (path, protocol, requests, answers) in SOCKETS {
        let exchange = |port| {
            exchange_over_websocket(port, path, protocol, requests, *answers)
                .during(format!("{path} {requests:?}"))
        };
        let (theirs, ours) =
            (exchange(pair.their_server.client_url.port())?, exchange(pair.our_server.client_url.port())?);
        pair.asked += 1;
        if theirs != ours {
            pair.note(format!("WebSocket {path} {requests:?}\n  etcd: {theirs:?}\n  ours: {ours:?}"));
        }
    }
    for (path, request) in GUARDED {
        compare(&mut pair, path, request, usize::MAX, |page| page)?;
    }
    pair.verdict("gateway")
}

/// Sends `requests` over a WebSocket. Returns the negotiated subprotocol, then the responses.
fn exchange_over_websocket(
    port: u16,
    path: &str,
    protocol: &str,
    requests: &[&str],
    answers: usize,
) -> Outcome<Vec<Value>> {
    let stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    let url = format!("ws://127.0.0.1:{port}{path}");
    let mut request = url.into_client_request()?;
    if !protocol.is_empty() {
        let protocol = HeaderValue::from_str(protocol)?;
        request.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, protocol);
    }
    let (mut socket, accepted) = tungstenite::client(request, stream)?;
    let mut responses = vec![Value::from(format!("{:?}", accepted.headers().get(SEC_WEBSOCKET_PROTOCOL)))];
    for request in requests {
        socket.send(Message::text(*request))?;
    }
    for _ in 0..answers {
        let answer =
            socket.read().map_err(|error| Failure(format!("{error}, after {responses:?}")))?.to_string();
        responses.push(object(&answer));
    }
    Ok(responses)
}

#[derive(Debug, PartialEq)]
struct Page {
    status: String,
    headers: Vec<String>,
    objects: Vec<Value>,
}

impl Page {
    fn without_messages(mut self) -> Page {
        for object in &mut self.objects {
            let object = if object.get("error").is_some() { &mut object["error"] } else { object };
            object["message"] = Value::Null;
        }
        self
    }
}

fn compare(pair: &mut Pair, path: &str, request: &str, lines: usize, view: fn(Page) -> Page) -> Outcome {
    let page =
        |port| post(port, path, request, lines).map(view).during(format!("{path} {request} at port {port}"));
    let (theirs, ours) =
        (page(pair.their_server.client_url.port())?, page(pair.our_server.client_url.port())?);
    pair.asked += 1;
    if theirs != ours {
        pair.note(format!("{path} {request}\n  etcd: {theirs:?}\n  ours: {ours:?}"));
    }
    Ok(())
}

/// Sends a POST and reads at most `lines` lines of the response body.
fn post(port: u16, path: &str, request: &str, lines: usize) -> std::io::Result<Page> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    // HTTP/1.0 avoids a chunked response. Use a single write: etcd answers some requests without reading
    // them, and resets the connection if the rest arrives later.
    let request = format!(
        "POST {path} HTTP/1.0\r\nHost: 127.0.0.1\r\nContent-Length: {}\r\n\r\n{request}",
        request.len()
    );
    stream.write_all(request.as_bytes())?;
    let mut answer = BufReader::new(stream);
    let mut status = String::new();
    answer.read_line(&mut status)?;
    let mut headers = Vec::new();
    loop {
        let mut line = String::new();
        if answer.read_line(&mut line)? == 0 || line.trim().is_empty() {
            break;
        }
        let name = line.split(':').next().unwrap_or_default().to_ascii_lowercase();
        if HEADERS.contains(&name.as_str()) {
            headers.push(line.trim().to_owned());
        }
    }
    headers.sort();
    let mut body = String::new();
    if lines == usize::MAX {
        answer.read_to_string(&mut body)?;
    } else {
        for _ in 0..lines {
            answer.read_line(&mut body)?;
        }
    }
    let objects = body.lines().map(object);
    Ok(Page { status: status.trim().to_owned(), headers, objects: objects.collect() })
}

/// Parses a response line and masks its auth token, which differs between servers.
fn object(line: &str) -> Value {
    let mut object = serde_json::from_str(line).unwrap_or_else(|_| Value::from(line));
    if let Some(token) = object.get_mut("token") {
        *token = Value::Null;
    }
    object
}
