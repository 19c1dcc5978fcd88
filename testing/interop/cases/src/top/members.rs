//! Checks that `top` merges the members' clients, and that it survives their faults.

use std::path::Path;

use support::cluster;
use support::failure::{Outcome, ensure};
use support::member::WAIT;

use super::row;
use super::store::Flood;
use crate::Options;

pub fn check(options: &Options, folder: &Path) -> Outcome {
    let mut members = cluster::plan::<3>(&options.ours, folder)?;
    cluster::start(&mut members)?;
    let flood = Flood::start(&members[1], None);
    WAIT.until_ok(|| {
        let alone = members[0].etcdctl_json(&["top", "--by=client"])?;
        ensure!(
            alone["notes"].to_string().contains("pass --cluster"),
            "the other members are not named: {alone}"
        );
        ensure!(row(&alone, "127.0.0.1").is_err(), "a member knows another one's client: {alone}");
        let all = members[0].etcdctl_json(&["top", "--by=client", "--cluster"])?;
        row(&all, "127.0.0.1").map(drop)
    })?;
    drop(flood);

    // One member hangs and one is dead, so the third has no quorum. Waiting for them would outlast the suite.
    members[0].freeze()?;
    members[1].kill();
    let endpoints = cluster::endpoints_flag(&members);
    let table = WAIT.until_ok(|| {
        let table = members[2].etcdctl_json(&[&endpoints, "top", "--cluster", "--command-timeout=24h"])?;
        ensure!(table["total"]["objects"].as_u64() > Some(0), "no figures without a quorum: {table}");
        ensure!(table["notes"].to_string().contains("has no leader"), "the lost quorum has no note: {table}");
        Ok(table)
    })?;
    for member in &members[..2] {
        let note = format!("{} does not answer", member.client_url);
        ensure!(table["notes"].to_string().contains(&note), "expected the note {note:?}: {table}");
    }
    super::expect_error(
        members[1].etcdctl(&["top", "--command-timeout=1s"]),
        "context deadline exceeded; hint: ",
    )
}
