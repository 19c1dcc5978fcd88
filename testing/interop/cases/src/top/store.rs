//! A store like those of Kubernetes, Patroni and APISIX, and the controllers that write it.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use support::failure::Outcome;
use support::http;
use support::member::Member;

pub const FLOODED: &str = "configmaps";
pub const FLOODER: &str = "runaway-operator";

/// A prefix that would set the terminal's title and reverse the line, and its form in the output.
const HOSTILE: &str = "/\x1b]0;owned\x07\u{202e}/";
pub const HOSTILE_ESCAPED: &str = r"/\x1b]0;owned\x07\u{202e}/";

const NAMESPACES: usize = 5;
const PUTS_PER_TXN: usize = 100;
const WRITE_INTERVAL: Duration = Duration::from_millis(5);

pub struct Kind {
    pub name: &'static str,
    pub objects: usize,
    /// The least size of a value.
    pub bytes: usize,
    /// Empty for the keys of other programs.
    writer: &'static str,
    /// The kind's writes in one round of the flood.
    writes: usize,
}

const fn kind(name: &'static str, objects: usize, bytes: usize, writer: &'static str, writes: usize) -> Kind {
    Kind { name, objects, bytes, writer, writes }
}

pub const KINDS: [Kind; 10] = [
    kind("/service/main/", 3, 200, "", 1),
    kind(FLOODED, 6, 9000, FLOODER, 30),
    kind("events", 1200, 600, "kubelet", 3),
    kind("wgpolicyk8s.io/policyreports", 300, 3000, "kyverno-reports-controller", 2),
    kind("pods", 100, 5000, "kubelet", 2),
    kind("leases", 10, 300, "kube-controller-manager", 2),
    kind("replicasets", 60, 2500, "kube-controller-manager", 0),
    kind("secrets", 25, 4000, "cert-manager", 0),
    kind("/apisix/routes/", 40, 400, "", 0),
    kind("/apisix/upstreams/", 3, 200, "", 0),
];

impl Kind {
    fn put(&self, number: usize) -> Value {
        let padding = "x".repeat(self.bytes);
        if self.writer.is_empty() {
            return put(&format!("{}{number}", self.name), &padding);
        }
        let (namespace, name) = (format!("team-{}", number % NAMESPACES), format!("object-{number}"));
        let fields =
            [json!({ "manager": self.writer, "operation": "Update", "time": "2026-01-01T00:00:00Z" })];
        let metadata = json!({ "namespace": namespace, "name": name, "managedFields": fields });
        let object = json!({ "apiVersion": "v1", "kind": "Object", "metadata": metadata }).to_string();
        let value = format!("{},\"spec\":\"{padding}\"}}", &object[..object.len() - 1]);
        put(&format!("/registry/{}/{namespace}/{name}", self.name), &value)
    }
}

fn put(key: &str, value: &str) -> Value {
    json!({ "key": BASE64_STANDARD.encode(key), "value": BASE64_STANDARD.encode(value) })
}

/// Stores `scale` times the objects of each kind.
pub fn fill(member: &Member, scale: usize) -> Outcome {
    for kind in &KINDS {
        let puts: Vec<Value> =
            (0..kind.objects * scale).map(|number| json!({ "request_put": kind.put(number) })).collect();
        for puts in puts.chunks(PUTS_PER_TXN) {
            member.call("kv/txn", &json!({ "success": puts }))?;
        }
    }
    Ok(())
}

/// Stores a value of nearly the largest size, a hostile key, and a key without a prefix.
pub fn add_oddities(member: &Member) -> Outcome {
    let puts =
        [put("/blobs/large", &"x".repeat(1_500_000)), put(&format!("{HOSTILE}a"), "1"), put("plain", "1")];
    puts.iter().try_for_each(|put| member.call("kv/put", put).map(drop))
}

/// Updates the first objects of the kinds until it is dropped. Ignores errors, because the member may be down.
pub struct Flood {
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Flood {
    /// If `compaction_interval` is given, the store is compacted each time it has had so many writes.
    pub fn start(member: &Member, compaction_interval: Option<usize>) -> Flood {
        let (url, (stop, stopped)) = (member.client_url, channel());
        let thread = std::thread::spawn(move || {
            let client = http::Client::new(http::TIMEOUT);
            let call = |method: &str, request: &Value| {
                let response =
                    client.send("POST", format!("{url}/v3/kv/{method}"), &[], request.to_string().as_bytes());
                response.map(|response| response.json()).unwrap_or_default()
            };
            let puts = KINDS.iter().flat_map(|kind| (0..kind.writes).map(|number| kind.put(number % 2)));
            for (written, put) in puts.collect::<Vec<_>>().iter().cycle().enumerate() {
                let response = call("put", put);
                if compaction_interval.is_some_and(|interval| written % interval == 0) {
                    call("compaction", &json!({ "revision": response["header"]["revision"] }));
                }
                if stopped.recv_timeout(WRITE_INTERVAL) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        });
        Flood { stop, thread: Some(thread) }
    }
}

impl Drop for Flood {
    fn drop(&mut self) {
        self.stop.send(()).ok();
        self.thread.take().map(JoinHandle::join);
    }
}
