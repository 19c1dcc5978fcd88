//! A member with a trickle of writes, whose folds are postponed and whose log has reserved little space.

use std::fs;

use serde_json::json;
use support::failure::{OrFail, Outcome, ensure};

use crate::member::{Member, WAIT, cluster};
use crate::{Scenario, Site};

pub const SCENARIOS: &[Scenario] = &[
    ("quiet-survivor", |site| survivor(site, None)),
    ("quiet-slow-survivor", |site| survivor(site, Some("slow-wal"))),
    ("quiet-log-on-etcd", log_on_etcd),
];

/// Twice the allowance of prompt folds.
const PUTS: u64 = 40;

/// Puts new keys one by one, each after the member has had time for a fold.
fn trickle(member: &Member) -> Outcome {
    for number in 0..PUTS {
        WAIT.until_true("a put", || Ok(member.etcdctl(&["put", &format!("quiet/{number}"), "v"]).is_ok()))?;
        std::thread::sleep(std::time::Duration::from_millis(110));
    }
    Ok(())
}

fn ensure_all_keys(member: &Member) -> Outcome {
    let count = member.etcdctl_json(&["get", "--prefix", "quiet/"])?["count"].as_u64();
    ensure!(count == Some(PUTS), "{count:?} of {PUTS} keys are left");
    Ok(())
}

/// `--force-new-cluster` cuts the log at its commit index, which no later write has carried here. No fold can help.
/// A member with a slow log learns of the commit while its own sync is pending.
fn survivor(site: &Site, fault: Option<&str>) -> Outcome {
    let [mut a, b, c] = cluster(site, &["--backend-batch-interval=1h"])?;
    fault.map(|fault| a.inject(fault)).transpose()?;
    trickle(&a)?;
    let committed = a.metric("etcd_server_proposals_committed_total", &[])? as u64;
    ensure!(committed < 128, "the commit index {committed} takes more than one byte");
    let segment = a.wal_dir().join("0000000000000000-0000000000000000.wal");
    // The commit index is the last field of a hard state, and the last record may be padded with zeros.
    WAIT.until_true("the commit index in the log", || {
        let bytes = fs::read(&segment)?;
        let end = bytes.iter().rposition(|byte| *byte != 0).or_fail("an empty log")? + 1;
        Ok(bytes[end - 2] == 0x18 && u64::from(bytes[end - 1]) >= committed)
    })?;
    drop((b, c));
    a.kill();
    a.flag("--force-new-cluster").serve()?;
    ensure_all_keys(&a)
}

/// Go's etcd continues a short segment past its end, and Kelson reads the result.
fn log_on_etcd(site: &Site) -> Outcome {
    let [mut member] = cluster(site, &[])?;
    trickle(&member)?;
    let segment = member.wal_dir().join("0000000000000000-0000000000000000.wal");
    let short_bytes = fs::metadata(&segment)?.len();
    ensure!(short_bytes <= 8_000_000, "a quiet log has reserved {short_bytes} bytes");
    for programs in [&site.etcd_programs, &site.programs] {
        member.kill();
        member.programs = programs.clone();
        member.serve()?;
        ensure_all_keys(&member)?;
        let before = fs::metadata(&segment)?.len();
        WAIT.every(std::time::Duration::ZERO).until_true("the log grows", || {
            member.call("kv/put", &json!({"key": "bGFyZ2U=", "value": "eHh4".repeat(300_000)})).ok();
            Ok(fs::metadata(&segment)?.len() > before)
        })?;
    }
    Ok(())
}
