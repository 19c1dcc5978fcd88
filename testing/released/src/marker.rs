//! A release that cannot repair must not start a member in the middle of a repair, and neither must Go's etcd. They
//! would vote with what the member has forgotten.

use std::fs;
use std::path::Path;

use support::cluster;
use support::failure::{Outcome, ensure};

use crate::{Builds, shell};

const MARKER: &str = "member/wal/ffffffffffffffff-ffffffffffffffff.wal";

pub fn check(builds: &Builds, root: &Path) -> Outcome<String> {
    let mut members = cluster::plan::<3>(&builds.new, root)?;
    cluster::start(&mut members)?;
    let [mut witness, mut intact, mut emptied] = members;
    // After this read, the witness lists all members as started.
    witness.etcdctl_until_ok(&["get", "key"])?;
    intact.kill();
    emptied.wipe()?;
    emptied.start()?;
    emptied.wait_for_log("it runs without its files")?;
    emptied.kill();
    witness.kill();
    // Once a refill has begun, the marker stands beside a valid log.
    let copy = format!("cp -a {} data/{MARKER}", emptied.data_dir.join(MARKER).display());
    ensure!(shell(&intact, &copy)?.status.success(), "{copy} failed");

    for member in [&mut emptied, &mut intact] {
        for programs in [&builds.released, &builds.go] {
            member.programs = programs.clone();
            member.start()?;
            let status = member.wait_for_exit()?;
            let has_refused = !status.success() && member.log().contains("ffffffffffffffff.wal");
            ensure!(has_refused, "{}", member.failure("the exit has another cause than the marker"));
            ensure!(
                fs::exists(member.data_dir.join(MARKER))?,
                "{} removed the marker",
                programs.etcd.display()
            );
        }
    }
    Ok("the release and etcd exit on the marker of a repair, with and without a log".to_owned())
}
