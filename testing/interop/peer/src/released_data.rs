//! Checks that ours and etcd both read a data directory and a snapshot of Kelson 0.1.0 without loss.
//!
//! The archive holds `data`, `snapshot.db`, and in `expected.txt` the output of [`QUESTIONS`] when they were written.

use std::path::Path;
use std::process::Command;

use support::failure::{Outcome, fail};
use support::member::Member;
use support::process::output;

use crate::Builds;

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/kelson-0.1.0.tar.gz");

const QUESTIONS: [&[&str]; 4] = [
    &["get", "--from-key", "a"],
    &["get", "--from-key", "a", "--rev=20"],
    &["lease", "list"],
    &["user", "get", "reader", "--detail"],
];

pub fn run(builds: &Builds) -> Outcome<String> {
    for programs in [&builds.ours, &builds.etcd_3_7] {
        let root = tempfile::tempdir()?;
        let root = root.path();
        output(Command::new("tar").args(["-xzf", ARCHIVE, "-C"]).arg(root))?;
        let mut unpacked = Member::new("unpacked", programs, root)?;
        unpacked.data_dir = root.join("data");
        check(unpacked, root)?;

        let restored = Member::new("restored", programs, root)?;
        let mut restore = Command::new(&programs.etcdutl);
        restore.args(["snapshot", "restore"]).arg(root.join("snapshot.db"));
        output(restore.arg("--data-dir").arg(&restored.data_dir))?;
        check(restored, root)?;
    }
    Ok("the directory and the snapshot of 0.1.0 open whole in ours and in etcd".to_owned())
}

fn check(mut member: Member, root: &Path) -> Outcome {
    member.start()?;
    member.wait_until_ready()?;
    let found: String =
        QUESTIONS.iter().map(|words| member.etcdctl_until_ok(words)).collect::<Result<_, _>>()?;
    let expected = std::fs::read_to_string(root.join("expected.txt"))?;
    if found != expected {
        return fail(format!(
            "{}, {}: expected\n{expected}found\n{found}",
            member.programs.etcd.display(),
            member.name
        ));
    }
    Ok(())
}
