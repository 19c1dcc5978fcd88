//! Sends the same requests to the peer ports of etcd and ours, and compares the responses.

use std::io::Read;

use membership::MemberId;
use prost::Message as _;
use proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseTimeToLiveRequest};
use proto::leasepb::LeaseInternalRequest;
use raft::{Message, MessageType, Term, codec};
use support::failure::{OrFail, Outcome, fail};
use support::http::{Client, Response, TIMEOUT};
use support::member::{Member, Programs};

use crate::Builds;

/// The peer URL that both servers advertise. It has no listener.
const ADVERTISED: &str = "http://127.0.0.1:23800";

/// Headers that members read, or that belong to the format of errors.
const COMPARED_HEADERS: [&str; 5] =
    ["allow", "content-type", "x-content-type-options", "x-etcd-cluster-id", "x-server-version"];

/// An id that is never in the cluster.
const STRANGER: MemberId = MemberId(0x77);

struct Case {
    name: String,
    method: &'static str,
    path: String,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
}

/// The ids that the requests of one run refer to.
struct Cluster {
    own: MemberId,
    cluster_id: String,
    removed: MemberId,
    learner: MemberId,
    lease: i64,
}

pub fn run(builds: &Builds) -> Outcome<String> {
    let theirs = answers(&builds.etcd_3_7)?;
    let ours = answers(&builds.ours)?;
    let mut differences = Vec::new();
    for ((name, theirs), (_, ours)) in theirs.iter().zip(&ours) {
        if theirs != ours {
            differences.push(format!("{name}\n  theirs {}\n  ours   {}", describe(theirs), describe(ours)));
        }
    }
    match differences.len() {
        0 => Ok(format!("{} requests answered alike", theirs.len())),
        count => fail(format!("{count} of {} differ\n{}", theirs.len(), differences.join("\n"))),
    }
}

fn answers(programs: &Programs) -> Outcome<Vec<(String, Response)>> {
    let folder = tempfile::tempdir()?;
    let mut member = Member::new("m0", programs, folder.path())?;
    member.initial_cluster = Some(format!("m0={ADVERTISED}"));
    member.flag(format!("--initial-advertise-peer-urls={ADVERTISED}")).start()?;
    member.wait_until_ready()?;
    let cluster = prepare(&member)?;
    let mut answers = Vec::new();
    for case in cases(&cluster) {
        let answer = send(&member, &case)?;
        answers.push((case.name.clone(), masked(&cluster, &member, answer)));
    }
    Ok(answers)
}

fn send(member: &Member, case: &Case) -> Outcome<Response> {
    let headers: Vec<_> = case.headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let url = format!("{}{}", member.peer_url, case.path);
    let mut response = Client::new(TIMEOUT).open(case.method, &url, &headers, &case.body)?;
    response.headers.retain(|(name, _)| COMPARED_HEADERS.contains(&name.as_str()));
    let mut body = Vec::new();
    // The body of a raft stream is endless.
    if !(case.path.starts_with("/raft/stream/") && response.status == 200) {
        // etcd deliberately aborts some connections, so a truncated body is compared too.
        let _ = response.body.read_to_end(&mut body);
    }
    Ok(Response { status: response.status, headers: response.headers, body })
}

fn describe(response: &Response) -> String {
    format!("{} {:?} \"{}\"", response.status, response.headers, response.body.escape_ascii())
}

fn prepare(member: &Member) -> Outcome<Cluster> {
    for n in 0..5 {
        member.etcdctl(&["put", &format!("k{n}"), "v"])?;
    }
    member.etcdctl(&["compact", "3"])?;
    let granted = member.etcdctl_json(&["lease", "grant", "600"])?;
    let add = |name: &str, url: &str| {
        let url = format!("--peer-urls={url}");
        let added = member.etcdctl_json(&["member", "add", name, "--learner", &url])?;
        added["member"]["ID"].as_u64().map(MemberId).or_fail(format!("no id in {added}"))
    };
    let removed = add("gone", "http://127.0.0.1:1")?;
    member.etcdctl(&["member", "remove", &removed.to_string()])?;
    let learner = add("learner", "http://127.0.0.1:2")?;
    let own = granted["member_id"].as_u64().or_else(|| granted["header"]["member_id"].as_u64());
    let cluster_id = granted["cluster_id"].as_u64().or_else(|| granted["header"]["cluster_id"].as_u64());
    let lease = granted["id"].as_i64().or_else(|| granted["ID"].as_i64());
    match (own, cluster_id, lease) {
        (Some(own), Some(cluster_id), Some(lease)) => {
            Ok(Cluster { own: MemberId(own), cluster_id: format!("{cluster_id:x}"), removed, learner, lease })
        }
        _ => fail(format!("no ids in {granted}")),
    }
}

/// Masks time-based ids, timestamps and the client URL.
fn masked(cluster: &Cluster, member: &Member, mut answer: Response) -> Response {
    let lease = LeaseKeepAliveRequest { id: cluster.lease }.encode_to_vec();
    if let Some(at) = answer.body.windows(lease.len() - 1).position(|bytes| bytes == &lease[1..]) {
        answer.body.splice(at..at + lease.len() - 1, *b"<lease>");
    }
    let Ok(mut text) = String::from_utf8(answer.body.clone()) else { return answer };
    text = text.replace(&cluster.learner.0.to_string(), "<learner>");
    text = text.replace(&cluster.removed.0.to_string(), "<removed>");
    text = text.replace(&member.client_url.to_string(), "<client>");
    if let Some(list) = text.strip_prefix("[{").and_then(|text| text.strip_suffix("}]\n")) {
        // The server sorts by id, and the ids differ between runs.
        let mut members: Vec<&str> = list.split("},{").collect();
        members.sort_unstable();
        text = members.join("},{");
    }
    if let Some(at) = text.find("\"Now\":\"") {
        let end = text[at + 7..].find('"').map_or(text.len(), |len| at + 7 + len);
        text.replace_range(at + 7..end, "<now>");
    }
    answer.body = text.into_bytes();
    answer
}

/// The requests, in sending order.
#[derive(Default)]
struct Cases(Vec<Case>);

impl Cases {
    fn add(
        &mut self,
        name: impl Into<String>,
        method: &'static str,
        path: &str,
        headers: &[(String, String)],
        body: &[u8],
    ) {
        let (path, headers, body) = (path.to_owned(), headers.to_vec(), body.to_vec());
        self.0.push(Case { name: name.into(), method, path, headers, body });
    }

    /// Adds a case named after its method, path and body.
    fn plain(&mut self, method: &'static str, path: &str, headers: &[(String, String)], body: &[u8]) {
        let name = format!("{method} {path} {}", body.escape_ascii());
        self.add(name, method, path, headers, body);
    }
}

fn cases(cluster: &Cluster) -> Vec<Case> {
    let mut cases = Cases::default();
    add_invalid_requests(&mut cases, cluster);
    add_raft(&mut cases, cluster);
    add_cluster(&mut cases, cluster);
    add_leases(&mut cases, cluster);
    cases.0
}

fn add_invalid_requests(cases: &mut Cases, cluster: &Cluster) {
    let stream = format!("/raft/stream/message/{STRANGER}");
    let late = message(STRANGER, cluster.own);
    for (name, value) in [
        ("X-Etcd-Cluster-ID", Some("1")),
        ("X-Etcd-Cluster-ID", None),
        ("X-Server-Version", Some("2.3.8")),
        ("X-Server-Version", None),
        ("X-Server-Version", Some("4.0.0")),
        ("X-Min-Cluster-Version", Some("3.8.0")),
        ("X-Min-Cluster-Version", Some("3.7.9")),
        ("X-Min-Cluster-Version", None),
    ] {
        let headers = with_header(&peer_headers(cluster, STRANGER), name, value);
        for (method, path, body) in
            [("POST", "/raft", &late[..]), ("POST", "/raft/snapshot", b""), ("GET", &stream, b"")]
        {
            cases.add(format!("{method} {path} with {name}: {value:?}"), method, path, &headers, body);
        }
    }
    for path in ["/raft", "/raft/snapshot", "/members/promote/1", "/leases", "/leases/internal"] {
        for method in ["GET", "PUT", "DELETE"] {
            cases.plain(method, path, &peer_headers(cluster, STRANGER), b"");
        }
    }
    for path in ["/members", "/members/hashkv", "/downgrade/enabled", "/version", &stream] {
        cases.plain("POST", path, &peer_headers(cluster, STRANGER), b"");
    }
}

fn add_raft(cases: &mut Cases, cluster: &Cluster) {
    let learner = peer_headers(cluster, cluster.learner);
    let good = message(cluster.learner, cluster.own);
    cases.add("a message", "POST", "/raft", &learner, &good);
    let elsewhere = message(cluster.learner, STRANGER);
    cases.add("a message to somebody else", "POST", "/raft", &learner, &elsewhere);
    cases.add("no message", "POST", "/raft", &learner, b"\xff\xff\xff");
    let removed = peer_headers(cluster, cluster.removed);
    let late = message(cluster.removed, cluster.own);
    cases.add("a message of a removed member", "POST", "/raft", &removed, &late);
    for (who, id) in [("learner", cluster.learner), ("removed", cluster.removed), ("stranger", STRANGER)] {
        let headers = peer_headers(cluster, id);
        for kind in ["message", "msgapp"] {
            let path = format!("/raft/stream/{kind}/{id}");
            cases.add(format!("stream {kind} for {who}"), "GET", &path, &headers, b"");
        }
        for (to, name) in [(None, "nobody"), (Some("1"), "another")] {
            let headers = with_header(&headers, "X-Raft-To", to);
            let path = format!("/raft/stream/message/{id}");
            cases.add(format!("stream for {who} from {name}"), "GET", &path, &headers, b"");
        }
    }
    for end in ["message/zz", "message/", "x/1", "message/1/2"] {
        let headers = peer_headers(cluster, STRANGER);
        cases.plain("GET", &format!("/raft/stream/{end}"), &headers, b"");
    }
    let framed = [&(good.len() as u64).to_be_bytes(), &good[..]].concat();
    cases.add("a heartbeat sent as a snapshot", "POST", "/raft/snapshot", &learner, &framed);
}

fn add_cluster(cases: &mut Cases, cluster: &Cluster) {
    for path in ["/", "/nothing", "/raft/", "/raft/nothing", "/raft/probing", "/raft/probing/x"] {
        cases.plain("GET", path, &[], b"");
    }
    for path in ["/members", "/version", "/downgrade/enabled"] {
        cases.plain("GET", path, &[], b"");
    }
    cases.plain("POST", "/raft/probing", &[], b"");
    for id in ["1", "abc", "", "+1", &cluster.own.0.to_string()] {
        cases.plain("POST", &format!("/members/promote/{id}"), &[], b"");
    }
    let path = format!("/members/promote/{}", cluster.learner.0);
    cases.add("promote a learner that is not ready", "POST", &path, &[], b"");
    for body in [
        "{\"revision\":4}",
        "{\"revision\":0}",
        "{}",
        "null",
        "{\"revision\":2}",
        "{\"revision\":99}",
        "",
        "[]",
        "{\"revision\":\"4\"}",
        "nonsense",
    ] {
        cases.plain("GET", "/members/hashkv", &[], body.as_bytes());
    }
    for id in ["1", &cluster.cluster_id] {
        let headers = [("X-Etcd-Cluster-ID".to_owned(), id.to_owned())];
        let name = format!("hash in cluster {id}");
        cases.add(name, "GET", "/members/hashkv", &headers, b"{\"revision\":4}");
    }
}

fn add_leases(cases: &mut Cases, cluster: &Cluster) {
    let renew = |id| LeaseKeepAliveRequest { id }.encode_to_vec();
    let asked = LeaseTimeToLiveRequest { id: 5, keys: true };
    let times = LeaseInternalRequest { lease_time_to_live_request: Some(asked) }.encode_to_vec();
    let too_long = vec![0; (64 << 10) + 1];
    cases.add("renew", "POST", "/leases", &[], &renew(cluster.lease));
    cases.add("renew an unknown lease", "POST", "/leases", &[], &renew(5));
    cases.add("times of an unknown lease", "POST", "/leases/internal", &[], &times);
    for path in ["/leases", "/leases/internal"] {
        cases.add(format!("{path}: no request"), "POST", path, &[], b"\xff");
        cases.add(format!("{path}: too long"), "POST", path, &[], &too_long);
    }
}

fn with_header(headers: &[(String, String)], name: &str, value: Option<&str>) -> Vec<(String, String)> {
    let mut changed: Vec<_> = headers.iter().filter(|(key, _)| key != name).cloned().collect();
    changed.extend(value.map(|value| (name.to_owned(), value.to_owned())));
    changed
}

fn peer_headers(cluster: &Cluster, from: MemberId) -> Vec<(String, String)> {
    let header = |name: &str, value: String| (name.to_owned(), value);
    vec![
        header("X-Server-From", from.to_string()),
        header("X-Server-Version", "3.7.5".to_owned()),
        header("X-Min-Cluster-Version", "3.0.0".to_owned()),
        header("X-Etcd-Cluster-ID", cluster.cluster_id.clone()),
        header("X-Raft-To", cluster.own.to_string()),
    ]
}

/// Encodes a heartbeat from an old term, which has no effect.
fn message(from: MemberId, to: MemberId) -> Vec<u8> {
    let message = Message { from: from.0, term: Term(1), ..Message::new(MessageType::Heartbeat, to.0) };
    codec::encode_message(&message).to_vec()
}
