//! One caller that asks for much or stops reading, and a large snapshot for a member of etcd.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread;

use serde_json::{Value, json};
use support::failure::{Outcome, fail};
use support::member::sum_of_metric;

use crate::beside_etcd::{Service, compare};
use crate::evidence::{Condition, expect_parts};
use crate::member::{Member, WAIT, cluster, initial_cluster, plan, start_all};
use crate::{Scenario, Site, gateway};

pub const SCENARIOS: &[Scenario] = &[
    ("txn-range-compare", |site| compare(site, Service::Right, txn_range_compare)),
    ("stalled-snapshot", |site| compare(site, Service::Right, stalled_snapshot)),
    ("free-pages-to-etcd", |site| compare(site, Service::Right, free_pages_to_etcd)),
];

const PINNED_FILE: Condition = Condition("PinnedFile", "a client pins the database file");
const MIB: usize = 1 << 20;

// The keys and values of JSON requests are written in base64. Any four letters or digits are three bytes.

fn post(member: &Member, method: &str, request: &Value) -> Outcome<String> {
    gateway::post(member.client_url, method, &request.to_string())
}

/// Puts a value, and retries while the machine is overloaded.
fn put(member: &Member, key: &str, value: &str) -> Outcome {
    write(member, "put", &json!({ "key": key, "value": value }))
}

fn write(member: &Member, method: &str, request: &Value) -> Outcome {
    WAIT.until_true(method, || Ok(post(member, method, request)?.contains("\"revision\"")))
}

/// Writes a value of 192 KiB to `key(n)` for each `n`, `mib` in all.
fn fill(member: &Member, mib: usize, key: impl Fn(usize) -> String) -> Outcome {
    let value = "AAAA".repeat(1 << 16);
    (0..mib * 16 / 3).try_for_each(|n| put(member, &key(n), &value))
}

/// A get is answered while more txns compare ranges than the machine has cores.
fn txn_range_compare(site: &Site) -> Outcome<Service> {
    let [a] = cluster(site, &[])?;
    for batch in 0..40 {
        let put = |n| json!({ "request_put": { "key": format!("keys{batch:04}{n:04}"), "value": "AAAA" } });
        write(&a, "txn", &json!({ "success": (0..128).map(put).collect::<Vec<_>>() }))?;
    }
    let compare = json!({ "key": "keys", "range_end": "keyt", "target": "VALUE", "value": "AAAA" });
    let count = thread::available_parallelism()?.get() + 1;
    // The txns may end before the get is sent, so one success is enough. They grow until then.
    for round in 0..20 {
        let txn = json!({ "compare": vec![&compare; 4 << round.min(5)] });
        let (is_served, responses) = thread::scope(|scope| {
            let txns: Vec<_> = (0..count).map(|_| scope.spawn(|| post(&a, "txn", &txn))).collect();
            let is_served = serves_beside_txns(&a, count, || txns.iter().any(|txn| txn.is_finished()));
            (is_served, txns.into_iter().map(|txn| txn.join()).collect::<Vec<_>>())
        });
        for response in responses {
            let Ok(response) = response else { return fail("a client panicked") };
            if !response?.contains(r#""succeeded":true"#) {
                return Ok(Service::Wrong);
            }
        }
        if is_served? {
            return Ok(Service::Right);
        }
    }
    Ok(Service::Refused)
}

/// Returns whether the member ran all `count` txns both before and after it answered a get.
fn serves_beside_txns(member: &Member, count: usize, has_one_ended: impl Fn() -> bool) -> Outcome<bool> {
    while running_txns(member)? < count {
        if has_one_ended() {
            return Ok(false);
        }
    }
    let response = post(member, "range", &json!({ "key": "keys00000000", "serializable": true }))?;
    Ok(response.contains(r#""value":"AAAA""#) && running_txns(member)? >= count)
}

fn running_txns(member: &Member) -> Outcome<usize> {
    let page = member.page("/metrics")?;
    let sum = |name| sum_of_metric(&page, name, &[r#"grpc_method="Txn""#]) as usize;
    Ok(sum("grpc_server_started_total").saturating_sub(sum("grpc_server_handled_total")))
}

/// Writes pass beside a client that stops reading its snapshot, and the client can resume.
fn stalled_snapshot(site: &Site) -> Outcome<Service> {
    let [mut a] = cluster(site, &[])?;
    // More than the sockets buffer.
    fill(&a, 12, |n| format!("keys{n:04}"))?;
    let mut client = TcpStream::connect(a.client_url.address)?;
    client.write_all(
        b"POST /v3/maintenance/snapshot HTTP/1.0\r\nHost: 127.0.0.1\r\nContent-Length: 2\r\n\r\n{}",
    )?;
    client.read_exact(&mut [0; 1024])?;
    put(&a, "keys0000", "AAAA")?;
    if site.is_kelson() {
        // The replaced file stays on the disk.
        a.run("etcdctl defrag")?;
        let address = format!(r#""client":"{}""#, client.local_addr()?);
        a.shows(PINNED_FILE, &[&address, r#""request":"snapshot""#, r#""kept":"12."#])?;
    }
    let mut rest = String::new();
    client.read_to_string(&mut rest)?;
    if site.is_kelson() {
        a.recovers(PINNED_FILE)?;
    }
    Ok(Service::right_if(rest.len() > 16 * MIB && !rest.contains(r#""error""#)))
}

/// A member of etcd receives a file that is mostly free pages, and larger than its quota. The remedy in
/// docs/mixed-clusters.md ends its alarm.
///
/// The member joins with an empty log, because only that guarantees a snapshot: both programs drop the first entry at
/// their first snapshot. A returning member may get entries instead. A leader keeps all new entries for 30 s after it
/// has sent a snapshot, and any member that starts slowly receives one here.
fn free_pages_to_etcd(site: &Site) -> Outcome<Service> {
    let mut members = plan(site)?;
    let founders = initial_cluster(&members[..2]);
    for member in &mut members[..2] {
        member.flag(&founders);
        member.flag("--snapshot-count=1").flag("--snapshot-catchup-entries=1");
        // The leader must keep its free pages.
        if site.is_kelson() {
            member.flag("--maintenance=etcd");
        }
    }
    start_all(&mut members[..2])?;
    let [a, _b, mut c] = members;
    fill(&a, 2, |_| "aw==".to_owned())?;
    let deleted: Value = serde_json::from_str(&a.run("etcdctl del k -w json")?.stdout)?;
    a.run(&format!("etcdctl compaction --physical {}", deleted["header"]["revision"]))?;
    a.run(&format!("etcdctl member add c --peer-urls={}", c.peer_url))?;
    c.programs.clone_from(&site.etcd_programs);
    c.flag(format!("--quota-backend-bytes={MIB}")).join()?;
    c.wait_for_lines(1, &["applied snapshot"])?;
    WAIT.until("the alarm", || {
        gateway::can_write(c.client_url);
        a.run("etcdctl alarm list").map(|alarms| alarms.stdout.contains("NOSPACE").then_some(()))
    })?;
    c.run("etcdctl defrag")?;
    expect_parts(&a.run("etcdctl alarm disarm")?.stdout, &["NOSPACE"])?;
    c.wait_for_write()?;
    Ok(Service::right_if(a.run("etcdctl alarm list")?.stdout.is_empty()))
}
