//! Migrates a cluster from etcd 3.5 to ours, partly to etcd 3.7, and down to etcd 3.6. Each member in turn is
//! stopped, mostly by SIGKILL, and restarted on its data with the next binary.

use support::failure::{Outcome, ensure, fail};
use support::member::{Member, Programs, WAIT};

use crate::Builds;
use crate::mixed::Cluster;

pub fn run(builds: &Builds) -> Outcome<String> {
    let folder = tempfile::tempdir()?;
    let oldest = ["m0", "m1", "m2"].map(|name| (name, &builds.etcd_3_5, ""));
    let mut cluster = Cluster::of(folder.path(), &oldest)?;
    cluster.start_all()?;
    cluster.write_everywhere()?;
    for n in 0..3 {
        cluster.restart_with(n, &builds.ours)?;
        // In the first two rounds, ours leads members that still run 3.5.
        cluster.move_leader(n)?;
        cluster.write_everywhere()?;
        cluster.wait_for_equal_hashes()?;
    }
    cluster.wait_for_storage_version("3.7.0")?;
    cluster.check_member_lists()?;

    // All logs hold requests of 3.5 that 3.7 cannot read.
    cluster.join_and_leave(builds, folder.path())?;
    cluster.restart_with(0, &builds.etcd_3_7)?;
    cluster.write_everywhere()?;

    cluster.members[1].etcdctl_until_ok(&["downgrade", "enable", "3.6"])?;
    cluster.wait_for_storage_version("3.6.0")?;
    // etcd reports the new version up to 100 ms before its file has it, so only our members may be killed here.
    cluster.members[0].terminate()?;
    cluster.restart_with(0, &builds.etcd_3_6)?;
    cluster.write_everywhere()?;
    for n in 1..3 {
        cluster.restart_with(n, &builds.etcd_3_6)?;
        cluster.write_everywhere()?;
        cluster.wait_for_equal_hashes()?;
    }
    cluster.check_member_lists()?;
    Ok("3.5, ours, 3.7 and 3.6 followed each other in the same folders".to_owned())
}

impl Cluster {
    /// Kills the member if it runs, and starts it with other programs.
    fn restart_with(&mut self, n: usize, programs: &Programs) -> Outcome {
        self.members[n].programs = programs.clone();
        self.start(n)
    }

    /// Waits until all members report this storage version.
    fn wait_for_storage_version(&self, version: &str) -> Outcome {
        (0..self.members.len()).try_for_each(|n| {
            WAIT.until_ok(|| match &self.status(n)?["storageVersion"] {
                found if found == version => Ok(()),
                found => fail(format!("member {n} has the storage version {found}, not {version}")),
            })
        })
    }

    /// Checks that every member lists all members with their names and URLs.
    fn check_member_lists(&self) -> Outcome {
        for asked in &self.members {
            let list = asked.etcdctl_until_ok(&["member", "list"])?;
            for Member { name, peer_url, client_url, .. } in &self.members {
                let line = format!("started, {name}, {peer_url}, {client_url}, false");
                ensure!(list.contains(&line), "{} does not know {name}:\n{list}", asked.name);
            }
        }
        Ok(())
    }
}
