//! Switches a cluster to our etcd, whatever the verdict was, and uses it as its owner would.

use std::process::Command;

use support::failure::{Outcome, ensure, fail};
use support::process::output;

use crate::cluster::{Cluster, KEY, VALUE};
use crate::preparations::BACKUP;

/// Switches one member at a time. Fails if the cluster loses its quorum, a member, its data or a client's API,
/// or if the backup does not hold the data.
pub fn switch(cluster: &mut Cluster<'_>) -> Outcome {
    let count = cluster.members.len();
    let has_v2 = cluster.call_v2(&["ls"]).is_ok();
    for n in 0..count {
        cluster.stop(n)?;
        if count >= 3 {
            call(cluster, (n + 1) % count, &["put", "during", "the restart"])?;
        }
        start_ours(cluster, n)?;
        ensure!(call(cluster, n, &["member", "list"])?.lines().count() >= count, "members were lost");
    }
    if has_v2 && cluster.call_v2(&["ls"]).is_err() {
        return fail("a client of the v2 API fails");
    }
    if std::fs::read_to_string(cluster.path("m0.log"))?.contains("dropping the keys of the v2 API") {
        return fail("keys of the v2 API are lost");
    }
    if cluster.path(BACKUP).exists() {
        cluster.members.iter_mut().for_each(|member| member.kill());
        std::fs::remove_dir_all(cluster.path("m0"))?;
        let mut restore = Command::new(&cluster.builds.ours.etcdutl);
        output(restore.current_dir(&cluster.dir).args(["snapshot", "restore", BACKUP, "--data-dir=m0"]))?;
        start_ours(cluster, 0)?;
    }
    Ok(())
}

fn start_ours(cluster: &mut Cluster<'_>, n: usize) -> Outcome {
    // No container runs here, so this imitates the runtime's error.
    if let Some(program) = cluster.scenario.form.program_outside_image() {
        return fail(format!("exec {program}: not found in the image"));
    }
    cluster.run(n, &cluster.builds.ours)?;
    call(cluster, n, &["put", "after", "the switch"])?;
    match call(cluster, n, &["get", KEY, "--print-value-only"])?.trim() {
        VALUE => Ok(()),
        other => fail(format!("m{n} has the wrong value {other:?}")),
    }
}

fn call(cluster: &mut Cluster<'_>, n: usize, arguments: &[&str]) -> Outcome<String> {
    let scenario = cluster.scenario;
    cluster.retry_unless(n, arguments, |error| scenario.is_symptom(error))
}
