//! Transactions that a member of etcd 3.6 would apply differently from ours. Ours must refuse them before they reach
//! the log.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use support::failure::{Outcome, fail};
use support::member::Member;

use crate::mixed::Cluster;
use crate::{Builds, gateway};

pub fn run(builds: &Builds) -> Outcome<String> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::new(builds, folder.path())?;
    cluster.start_all()?;
    cluster.write_everywhere()?;
    let ours = &cluster.members[2];
    let ctl = |line: &str| ours.etcdctl_until_ok(&line.split(' ').collect::<Vec<_>>());
    ctl("compaction 3")?;

    let put = json!({"request_put": {"key": STANDARD.encode("refused"), "value": ""}});
    let nested = json!({"request_txn": {"success": [put]}});
    let range =
        |revision: i64| json!({"request_range": {"key": STANDARD.encode("k1"), "revision": revision}});
    let from_key = json!({"request_delete_range": {"key": STANDARD.encode("r"), "range_end": "AA=="}});
    let never = json!([{"key": "AA==", "target": "VERSION", "version": 9}]);
    for (txn, error) in [
        (json!({"success": [put, range(2)]}), "has been compacted"),
        (json!({"success": [range(-5), nested]}), "has been compacted"),
        (json!({"success": [put, range(1000)]}), "is a future revision"),
        (json!({"compare": never, "failure": [put, range(2)]}), "has been compacted"),
    ] {
        expect_refusal(ours, None, &txn, error)?;
    }
    let harmless = json!({"request_put": {"key": STANDARD.encode("accepted"), "value": ""}});
    gateway::post(ours, None, "kv/txn", &json!({"success": [harmless, range(3)], "failure": [range(2)]}))?;

    for line in [
        "user add root:secret",
        "user add writer:secret",
        "role add writer",
        "role grant-permission writer write refused",
        "user grant-role writer writer",
        "auth enable",
    ] {
        ctl(line)?;
    }
    let writer = gateway::log_in(ours, "writer:secret")?;
    expect_refusal(
        ours,
        Some(&writer),
        &json!({"success": [put], "failure": [range(0)]}),
        "permission denied",
    )?;
    ctl("--user=root:secret auth disable")?;

    for member in &cluster.members {
        if !member.etcdctl_until_ok(&["get", "refused"])?.is_empty() {
            return fail(format!("{} has applied a refused transaction", member.name));
        }
    }
    expect_refusal(ours, None, &json!({"success": [from_key, put]}), "duplicate key")?;
    cluster.wait_for_equal_hashes()?;
    Ok("no member applied a transaction that ours refused".to_owned())
}

fn expect_refusal(member: &Member, token: Option<&str>, txn: &Value, error: &str) -> Outcome {
    match gateway::post(member, token, "kv/txn", txn) {
        Err(refusal) if refusal.0.contains(error) => Ok(()),
        other => fail(format!("{txn}: expected {error:?}, got {other:?}")),
    }
}
