//! Compares the responses to invalid gRPC requests: malformed bodies, unknown methods and encodings, and
//! oversized messages. Also compares the plain HTTP endpoints.

use std::collections::BTreeSet;
use std::io::{Read, Write};

use bytes::{Bytes, BytesMut};
use prost::Message;
use proto::etcdserverpb as pb;
use support::failure::Outcome;
use support::member::Member;

use crate::options::Options;
use crate::pair::Pair;
use crate::rpc::Rpc;
use crate::wire::{Answer, CallOptions, frame};

const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";
/// HTTP endpoints with bodies that must match.
const PAGES: &[(&str, &str)] = &[
    ("GET", "/health"),
    ("GET", "/health?serializable=true"),
    ("GET", "/health?exclude=NOSPACE"),
    ("POST", "/health"),
    ("GET", "/livez"),
    ("GET", "/livez?verbose"),
    ("GET", "/livez/serializable_read"),
    ("GET", "/livez/nothing"),
    ("GET", "/readyz"),
    ("GET", "/readyz?verbose"),
    ("GET", "/readyz?exclude=linearizable_read&verbose"),
    ("GET", "/readyz/data_corruption"),
    ("POST", "/readyz"),
    ("GET", "/version"),
    ("POST", "/version"),
    ("GET", "/nothing"),
    ("GET", "/config/local/log"),
];

pub async fn run(options: &Options) -> Outcome {
    let mut pair = Pair::start(options, &[]).await?;
    bodies(&mut pair).await?;
    pair.compare(&Rpc::range(&pb::RangeRequest { key: "k".into(), ..Default::default() })).await?;
    for (method, path) in PAGES {
        let theirs = page(&pair.their_server, method, path)?;
        let ours = page(&pair.our_server, method, path)?;
        pair.asked += 1;
        if theirs != ours {
            pair.note(format!("{method} {path}\n  etcd: {theirs:?}\n  ours: {ours:?}"));
        }
    }
    metrics(&mut pair)?;
    pair.verdict("strange")
}

/// Metrics that we do not have: docs/compat.md.
const ABSENT: &[&str] = &["go_", "promhttp_", "process_network_", "etcd_debugging_store_"];

/// Returns the status and the sorted body lines. etcd lists its checks in the random order of a Go map.
fn page(server: &Member, method: &str, path: &str) -> Outcome<(u16, Vec<String>)> {
    let response = server.http(method, path, "")?;
    let mut lines: Vec<String> = response.text().split('\n').map(str::to_owned).collect();
    // Only Kelson lists conditions.
    lines.retain(|line| !line.starts_with("[!]"));
    lines.sort();
    Ok((response.status, lines))
}

/// Checks that ours has all of etcd's metrics, by name and type.
fn metrics(pair: &mut Pair) -> Outcome {
    let names = |server: &Member| -> Outcome<BTreeSet<String>> {
        let page = server.http("GET", "/metrics", "")?.text();
        let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
        let ours_too = |name: &&str| !ABSENT.iter().any(|absent| name.starts_with(absent));
        Ok(types.filter(ours_too).map(str::to_owned).collect())
    };
    let (theirs, ours) = (names(&pair.their_server)?, names(&pair.our_server)?);
    pair.asked += 1;
    let missing: Vec<&String> = theirs.difference(&ours).collect();
    if !missing.is_empty() {
        pair.note(format!("metrics that etcd has and ours has not: {missing:?}"));
    }
    Ok(())
}

async fn bodies(pair: &mut Pair) -> Outcome {
    let put = pb::PutRequest { key: "k".into(), value: "v".into(), ..Default::default() }.encode_to_vec();
    let big = pb::PutRequest { key: "k".into(), value: vec![0; 1_600_000].into(), ..Default::default() };
    let huge = pb::PutRequest { key: "k".into(), value: vec![0; 3_000_000].into(), ..Default::default() };
    let plain = CallOptions::default;
    let with = |name: &'static str, value: &str| CallOptions {
        headers: vec![(name, value.to_owned())],
        ..CallOptions::default()
    };
    let mut twice = BytesMut::from(&frame(0, &put)[..]);
    twice.extend_from_slice(&frame(0, &put));
    let cases: Vec<(&str, &str, Bytes, CallOptions)> = vec![
        ("a field cut short", PUT, frame(0, &[0x0a, 0x05, b'a']), plain()),
        ("an unknown wire type", PUT, frame(0, &[0x0f]), plain()),
        ("an endless number", PUT, frame(0, &[0x18; 12]), plain()),
        ("an unknown field", PUT, frame(0, &[&put[..], &[0xfa, 0x07, 0x01, b'x']].concat()), plain()),
        ("no message", PUT, Bytes::new(), plain()),
        ("two messages", PUT, twice.freeze(), plain()),
        ("a message cut short", PUT, frame(0, &put).slice(..6), plain()),
        ("marked as compressed, without an encoding", PUT, frame(1, &put), plain()),
        ("gzip", PUT, frame(1, &gzip(&put)), with("grpc-encoding", "gzip")),
        ("gzip declared, but not compressed", PUT, frame(0, &put), with("grpc-encoding", "gzip")),
        ("invalid gzip", PUT, frame(1, b"none"), with("grpc-encoding", "gzip")),
        ("an unsupported encoding", PUT, frame(1, &put), with("grpc-encoding", "snappy")),
        ("over the request limit", PUT, frame(0, &big.encode_to_vec()), plain()),
        ("over the message limit", PUT, frame(0, &huge.encode_to_vec()), plain()),
        ("no such method", "/etcdserverpb.KV/Nothing", frame(0, &put), plain()),
        ("no such service", "/etcdserverpb.Nothing/Put", frame(0, &put), plain()),
        ("a path of one part", "/nothing", frame(0, &put), plain()),
        ("a malformed timeout", RANGE, frame(0, &put), with("grpc-timeout", "soon")),
        ("a timeout without unit", RANGE, frame(0, &put), with("grpc-timeout", "100")),
        ("a timeout too long", RANGE, frame(0, &put), with("grpc-timeout", "123456789S")),
        // This put must have no effect, which the revision in the next response verifies.
        ("a zero timeout", PUT, frame(0, &put), with("grpc-timeout", "0n")),
        ("a good timeout", PUT, frame(0, &put), with("grpc-timeout", "20S")),
    ];
    for (name, path, body, call_options) in cases {
        let theirs = send_normalised(&pair.theirs, path, &body, &call_options).await;
        let ours = send_normalised(&pair.ours, path, &body, &call_options).await;
        pair.asked += 1;
        let both_refuse =
            [&theirs, &ours].iter().all(|answer| answer.as_ref().is_ok_and(|answer| !answer.is_ok()));
        if theirs != ours && !(both_refuse && REFUSED.contains(&name)) {
            pair.note(format!("{name}: {path}\n  etcd: {theirs:?}\n  ours: {ours:?}"));
        }
    }
    Ok(())
}

/// Cases that the HTTP layer or a decoder rejects. Both servers must fail, but the errors may differ; see
/// docs/compat.md.
const REFUSED: &[&str] = &[
    "no message",
    "a message cut short",
    "invalid gzip",
    "a malformed timeout",
    "a timeout without unit",
    "a timeout too long",
];

/// Sends a raw request and removes library-specific error text from the response. The status code is kept.
async fn send_normalised(
    wire: &crate::wire::Wire,
    path: &str,
    body: &Bytes,
    call_options: &CallOptions,
) -> Outcome<Answer> {
    let mut answer = wire.raw(path, body.clone(), call_options).await?;
    if let Some((start, _)) = answer.text.split_once("unmarshal") {
        answer.text = start.to_owned();
    }
    for message in &mut answer.messages {
        // Compare compressed messages after decompression, because the two gzip libraries produce different
        // bytes.
        if message.first() == Some(&1) {
            let mut plain = Vec::new();
            let packed = message.get(5..).unwrap_or_default();
            flate2::read::GzDecoder::new(packed).read_to_end(&mut plain)?;
            *message = plain.into();
        }
    }
    answer.broken = answer.broken.map(|_| "broken".to_owned());
    Ok(answer)
}

fn gzip(body: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    let written = encoder.write_all(body).and_then(|()| encoder.finish());
    written.unwrap_or_default()
}
