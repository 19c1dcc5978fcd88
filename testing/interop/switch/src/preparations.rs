//! Brings a running cluster of Go's etcd into the state that a scenario needs.

use std::fs;
use std::io::Read;
use std::os::unix::fs::FileExt;

use support::failure::Outcome;
use support::ports;
use support::process::output;

use crate::cluster::{Cluster, KEY, VALUE, WAIT};
use crate::scenarios::PLAIN;

pub const BACKUP: &str = "before.db";

pub fn save_backup(cluster: &mut Cluster<'_>) -> Outcome {
    cluster.retry(0, &["snapshot", "save", BACKUP]).map(drop)
}

pub fn save_cut_backup(cluster: &mut Cluster<'_>) -> Outcome {
    save_backup(cluster)?;
    Ok(fs::File::options().write(true).open(cluster.path(BACKUP))?.set_len(16384)?)
}

pub fn save_foreign_backup(cluster: &mut Cluster<'_>) -> Outcome {
    let mut other = Cluster::start(cluster.builds, &cluster.path("pki"), &PLAIN)?;
    other.retry(0, &["put", KEY, "foreign"])?;
    save_backup(&mut other)?;
    Ok(fs::rename(other.path(BACKUP), cluster.path(BACKUP))?)
}

/// Changes the first letter of each [`VALUE`] in the first megabyte of a file.
pub fn damage(cluster: &Cluster<'_>, name: &str) -> Outcome {
    let file = fs::File::options().read(true).write(true).open(cluster.path(name))?;
    let mut bytes = Vec::new();
    (&file).take(1 << 20).read_to_end(&mut bytes)?;
    for (at, _) in (0..).zip(bytes.windows(VALUE.len())).filter(|(_, part)| *part == VALUE.as_bytes()) {
        // More than one bit, which a start would correct.
        file.write_all_at(b"WR", at)?;
    }
    Ok(())
}

pub fn damage_database(cluster: &mut Cluster<'_>) -> Outcome {
    cluster.retry(0, &["get", KEY])?;
    cluster.stop(0)?;
    damage(cluster, "m0/member/snap/db")?;
    cluster.run_theirs(0)?;
    cluster.retry(0, &["get", KEY]).map(drop)
}

/// Restarts the other two members with a peer certificate that only Go accepts.
pub fn shorten_keys_of_others(cluster: &mut Cluster<'_>) -> Outcome {
    for n in [1, 2] {
        cluster.stop(n)?;
        cluster
            .add_flags(n, "--peer-cert-file=/cluster/pki/short.crt --peer-key-file=/cluster/pki/short.key")?;
        cluster.run_theirs(n)?;
        cluster.retry(n, &["get", KEY])?;
    }
    Ok(())
}

/// Overwrites the members' peer certificate. Their open connections keep working.
pub fn replace_peer_certificate(cluster: &mut Cluster<'_>) -> Outcome {
    for extension in ["crt", "key"] {
        let path = |name| cluster.path(name).with_extension(extension);
        fs::copy(path("pki/root"), path("pki/peer"))?;
    }
    Ok(())
}

/// Leaves two keys of the v2 API in a snapshot, and turns that API off.
pub fn leave_v2_keys(cluster: &mut Cluster<'_>) -> Outcome {
    for arguments in [&["set", "a", "1"][..], &["set", "b/c", "2"], &["set", "d", "3"], &["rm", "d"]] {
        cluster.call_v2(arguments)?;
    }
    for _ in 0..4 {
        cluster.retry(0, &["put", KEY, VALUE])?;
    }
    cluster.stop(0)?;
    cluster.add_flags(0, "--enable-v2=false --snapshot-count=1000")?;
    cluster.run_theirs(0)?;
    cluster.retry(0, &["get", KEY]).map(drop)
}

pub fn fill_quota(cluster: &mut Cluster<'_>) -> Outcome {
    let value = "x".repeat(100_000);
    WAIT.until("a full quota", || match output(cluster.etcdctl(0).args(["put", "large", &value])) {
        Err(error) if error.0.contains("database space exceeded") => Ok(Some(())),
        _ => Ok(None),
    })
}

pub fn compact_at_the_current_revision(cluster: &mut Cluster<'_>) -> Outcome {
    let response: serde_json::Value = serde_json::from_str(&cluster.retry(0, &["get", KEY, "-w=json"])?)?;
    once(cluster, &["compaction", &response["header"]["revision"].to_string()])
}

pub fn enable_auth(cluster: &mut Cluster<'_>) -> Outcome {
    once(cluster, &["user", "add", "root", "--no-password"])?;
    once(cluster, &["auth", "enable"])
}

pub fn exceed_learner_limit(cluster: &mut Cluster<'_>) -> Outcome {
    let [port] = ports::free_array()?;
    once(cluster, &["member", "add", "new", "--learner", &format!("--peer-urls=http://127.0.0.1:{port}")])?;
    cluster.add_flags(0, "--max-learners=0")
}

/// Makes a call that cannot be repeated.
fn once(cluster: &Cluster<'_>, arguments: &[&str]) -> Outcome {
    output(cluster.etcdctl(0).arg("--command-timeout=60s").args(arguments)).map(drop)
}
