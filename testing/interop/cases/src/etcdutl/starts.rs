//! Checks that members start from etcdutl's output and still have their data.

use std::process::Command;

use support::cluster;
use support::failure::{During, Outcome, ensure, fail};
use support::member::{Member, Programs, WAIT};
use support::process::output;
use tempfile::TempDir;

use super::fixture::{Content, Fixture, copy, hash_at};
use crate::Options;
use crate::cluster::{Urls, plan};

pub const CLUSTER_SIZE: usize = 3;

/// The value of `--bump-revision`.
const BUMP: i64 = 1_000_000;

struct Restored<'a> {
    title: String,
    tool: &'a Programs,
    servers: &'a Programs,
    bumped: bool,
}

/// Checks restore, defrag and migrate across both implementations. Returns the first failure.
pub fn check(options: &Options, origin: &str, fixture: &Fixture, urls: &[Urls]) -> Outcome {
    let (theirs, ours) = (&options.theirs, &options.ours);
    for (by, at, tool, servers) in [
        ("our etcdutl", "etcd", ours, theirs),
        ("our etcdutl", "our etcd", ours, ours),
        ("etcd's etcdutl", "our etcd", theirs, ours),
    ] {
        for bumped in [false, true] {
            let what = if bumped { "restored and bumped" } else { "restored" };
            let title = format!("{origin}, {what} by {by}, at {at}");
            let restored = Restored { title, tool, servers, bumped };
            restored.check(options, fixture, urls).during(&restored.title)?;
        }
    }
    for (title, words, tool, servers) in [
        ("defragmented by ours, at etcd", &["defrag"][..], ours, theirs),
        ("defragmented by etcd's, at ours", &["defrag"], theirs, ours),
        ("moved to 3.5 by ours, at etcd", &["migrate", "--target-version=3.5"], ours, theirs),
        ("moved to 3.5 by etcd's, at ours", &["migrate", "--target-version=3.5"], theirs, ours),
    ] {
        starts_after(options, words, tool, servers, fixture, urls[0]).during(format!("{origin}, {title}"))?;
    }
    Ok(())
}

impl Restored<'_> {
    /// Restores three members, one of them with a separate `--wal-dir`, starts them and checks their data.
    fn check(&self, options: &Options, fixture: &Fixture, urls: &[Urls]) -> Outcome {
        let folder = TempDir::new()?;
        let mut members = plan(self.servers, &options.theirs, &urls[..CLUSTER_SIZE], folder.path())?;
        let initial = cluster::initial(&members);
        for (n, member) in members.iter_mut().enumerate() {
            let mut restore = Command::new(&self.tool.etcdutl);
            restore.args(["snapshot", "restore"]).arg(fixture.folder().join("snapshot.db"));
            restore.args(["--name", &member.name, "--initial-cluster", &initial]);
            restore.args(["--initial-cluster-token=interop", "--initial-advertise-peer-urls"]);
            restore.arg(member.peer_url.to_string()).arg("--data-dir").arg(&member.data_dir);
            if n == 1 {
                let wal_dir = folder.path().join("elsewhere");
                member.flag(format!("--wal-dir={}", wal_dir.display()));
                restore.arg("--wal-dir").arg(wal_dir);
            }
            if self.bumped {
                restore.arg(format!("--bump-revision={BUMP}")).arg("--mark-compacted");
            }
            output(&mut restore)?;
        }
        cluster::start(&mut members)?;
        self.check_content(&members, &fixture.content)
    }

    fn check_content(&self, members: &[Member], before: &Content) -> Outcome {
        WAIT.until_ok(|| members[0].etcdctl(&["put", "after", "1"]))?;
        let next = before.revision + 1 + if self.bumped { BUMP } else { 0 };
        let mut hashes = Vec::new();
        for member in members {
            let name = &member.name;
            let after = member.etcdctl_json(&["get", "after"])?;
            let revision = after["header"]["revision"].as_i64();
            ensure!(revision == Some(next), "{name} is at revision {revision:?}, not {next}");
            hashes.push(hash_at(member, next)?);
            let old = before.revision.to_string();
            let at_old = member.etcdctl_json(&["get", "", "--from-key", "--rev", &old]);
            match (self.bumped, at_old) {
                (true, Err(error)) if error.0.contains("required revision has been compacted") => {}
                (true, response) => return fail(format!("{name} has revision {old}: {response:?}")),
                (false, response) => {
                    let keys = response?["kvs"].take();
                    let hash = hash_at(member, before.revision)?;
                    if keys != before.keys || hash != before.hash {
                        return fail(format!("{name} has different keys or a different hash"));
                    }
                }
            }
            let removed = member.etcdctl_json(&["get", "", "--from-key", "--rev", &(next - 1).to_string()]);
            if self.bumped && removed.map(|mut response| response["kvs"].take())? != before.keys {
                return fail(format!("{name} has other keys than before"));
            }
        }
        let equal = hashes.windows(2).all(|pair| pair[0] == pair[1]);
        if equal { Ok(()) } else { fail(format!("hashes differ: {hashes:?}")) }
    }
}

/// Runs etcdutl on a copy of the data directory, and checks that the `etcd` of `servers` starts from it with unchanged data.
fn starts_after(
    options: &Options,
    words: &[&str],
    tool: &Programs,
    servers: &Programs,
    fixture: &Fixture,
    urls: Urls,
) -> Outcome {
    let folder = TempDir::new()?;
    let mut members = plan(servers, &options.theirs, &[urls], folder.path())?;
    let data_dir = &members[0].data_dir;
    copy(&fixture.folder().join("data.etcd"), data_dir)?;
    output(Command::new(&tool.etcdutl).args(words).arg("--data-dir").arg(data_dir))?;
    cluster::start(&mut members)?;
    let content = Content::of(&members[0])?;
    if content == fixture.content { Ok(()) } else { fail("different keys or a different hash") }
}
