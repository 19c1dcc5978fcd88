//! Data directories and snapshots of the release open whole in the new build and in Go's etcd. Those of the new build
//! open whole in the release and in Go's etcd, and in the new build again after those have written to them.

use std::fs;
use std::path::Path;

use support::failure::{Outcome, fail};
use support::member::{Member, Programs};

use crate::{Builds, shell};

/// Writes history, a compaction, deletions, a value of many pages, a lease and users. The log gets snapshot records.
const WRITE: &str = r#"
    for batch in 1 2 3 4 5 6 7 8; do
        { echo; seq -f "put /key/%g value-$batch" $batch 3 300; echo; echo; } | etcdctl txn
    done
    seq 100000 | etcdctl put /large
    etcdctl del /key/2 --prefix
    etcdctl compaction 5 --physical
    curl -fsS $CLIENT/v3/lease/grant -d '{"ID":4660,"TTL":100000}'
    etcdctl put /held value --lease=1234
    etcdctl user add root:secret; etcdctl user add reader:secret; etcdctl role add readers
    etcdctl role grant-permission readers read /key --prefix; etcdctl user grant-role reader readers
    etcdctl put /last value
    etcdctl auth enable
"#;

/// The header's ids and term differ after a restore or a restart.
const READ: &str = r#"
    export ETCDCTL_USER=root:secret
    for revision in 0 5 8; do etcdctl get / --prefix --rev=$revision -w fields > answer; grep -v 'ID" :\|RaftTerm' answer; done
    etcdctl get /last --rev=4 2>&1 | grep -q 'has been compacted'
    etcdctl endpoint hashkv; etcdctl lease list; etcdctl user get reader --detail
    ETCDCTL_USER=reader:secret etcdctl get /key/1
"#;

pub fn check(builds: &Builds, root: &Path) -> Outcome<String> {
    check_writer(&builds.released, [&builds.new, &builds.go], &builds.new, &root.join("released"))?;
    check_writer(&builds.new, [&builds.released, &builds.go], &builds.new, &root.join("new"))?;
    Ok("a killed and a stopped member's directory and a snapshot open whole, in both directions and in etcd"
        .to_owned())
}

fn check_writer(writer: &Programs, readers: [&Programs; 2], new: &Programs, root: &Path) -> Outcome {
    let mut member = Member::new("a", writer, root)?;
    member.flag("--snapshot-count=7").flag("--bcrypt-cost=4");
    start(&mut member)?;
    succeed(&member, WRITE)?;
    let expected = succeed(&member, READ)?;
    member.kill();
    succeed(&member, "cp -a data killed")?;
    start(&mut member)?;
    succeed(&member, "etcdctl --user=root:secret snapshot save backup.db")?;
    member.terminate()?;
    succeed(&member, "cp -a data stopped")?;

    for reader in readers {
        for prepare in
            ["cp -a killed data", "cp -a stopped data", "etcdutl snapshot restore backup.db --data-dir data"]
        {
            member.wipe()?;
            member.programs = reader.clone();
            succeed(&member, prepare)?;
            start(&mut member)?;
            // The same `etcdctl` prints both answers.
            member.programs = writer.clone();
            let found = succeed(&member, READ)?;
            if found != expected {
                let [writer, reader] = [writer, reader].map(|programs| programs.etcd.display());
                fs::write(member.dir.join("expected"), expected)?;
                fs::write(member.dir.join("found"), found)?;
                let difference = succeed(&member, "diff expected found | head -20")?;
                return fail(format!(
                    "after `{prepare}`, {reader} answers differently from {writer}:\n{difference}"
                ));
            }
            if writer.etcd == new.etcd {
                check_return(&mut member)?;
            }
        }
    }
    Ok(())
}

/// Lets the running program write, which removes some of the pages' checksums. `member.programs` must then add them
/// again, and find no damage.
fn check_return(member: &mut Member) -> Outcome {
    succeed(member, "etcdctl --user=root:secret put /key/3 again")?;
    let expected = succeed(member, READ)?;
    member.terminate()?;
    let sealings = |member: &Member| member.log().matches("added checksums to the database file").count();
    let before = sealings(member);
    start(member)?;
    if succeed(member, READ)? != expected || sealings(member) != before + 1 {
        return Err(member.failure("the data has changed, or has got no checksums".to_owned()));
    }
    member.terminate()?;
    succeed(member, "etcdutl snapshot status data/member/snap/db").map(drop)
}

fn start(member: &mut Member) -> Outcome {
    member.start()?;
    member.wait_until_ready()
}

fn succeed(member: &Member, script: &str) -> Outcome<String> {
    let output = shell(member, script)?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(member.failure(format!("{script}: {}", String::from_utf8_lossy(&output.stderr)))),
    }
}
