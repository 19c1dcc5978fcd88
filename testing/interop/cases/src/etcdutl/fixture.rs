//! Intact and damaged files of a member, as input for etcdutl.
//!
//! | name | content |
//! |---|---|
//! | `data.etcd` | the directory of a member that was stopped |
//! | `snapshot.db` | the output of `etcdctl snapshot save` |
//! | `bare.db` | the member's database file, which has no trailing hash |
//! | `bent.db` | the snapshot with a wrong trailing hash |
//! | `cut.db` | the first half of the snapshot |
//! | `empty.db`, `text.db` | files that are not databases |

use std::fs;
use std::io::{Seek, Write};
use std::path::Path;

use serde_json::Value;
use support::failure::{Failure, OrFail, Outcome};
use support::member::{Member, Programs};
use support::{cluster, process};
use tempfile::TempDir;

use crate::cluster::{Urls, plan};

/// Puts per transaction.
const BATCH: usize = 100;
const BATCHES: usize = 5;

pub struct Fixture {
    folder: TempDir,
    /// The member's data when it was stopped.
    pub content: Content,
}

/// A member's data, as reported by Go's etcdctl.
#[derive(Clone, Debug, PartialEq)]
pub struct Content {
    pub keys: Value,
    pub revision: i64,
    /// HashKV at that revision.
    pub hash: u64,
}

impl Content {
    pub fn of(member: &Member) -> Outcome<Content> {
        let all = member.etcdctl_json(&["get", "", "--from-key"])?;
        let revision = all["header"]["revision"].as_i64().or_fail("the response has no revision")?;
        let hash = hash_at(member, revision)?;
        Ok(Content { keys: all["kvs"].clone(), revision, hash })
    }
}

pub fn hash_at(member: &Member, revision: i64) -> Outcome<u64> {
    let hash = member.etcdctl_json(&["endpoint", "hashkv", "--rev", &revision.to_string()])?;
    hash[0]["HashKV"]["hash"].as_u64().or_fail(format!("the response has no hash: {hash}"))
}

impl Fixture {
    /// Creates the files by running the server of `servers` and writing to it with Go's etcdctl.
    pub fn make(servers: &Programs, theirs: &Programs, urls: Urls) -> Outcome<Fixture> {
        let folder = TempDir::new()?;
        let running = TempDir::new()?;
        let mut members = plan(servers, theirs, &[urls], running.path())?;
        cluster::start(&mut members)?;
        let member = &mut members[0];
        write_history(member)?;
        let path = |name: &str| folder.path().join(name);
        let snapshot = path("snapshot.db").to_string_lossy().into_owned();
        member.etcdctl(&["snapshot", "save", &snapshot])?;
        let content = Content::of(member)?;
        member.terminate()?;
        copy(&member.data_dir, &path("data.etcd"))?;
        copy(&path("data.etcd").join("member").join("snap").join("db"), &path("bare.db"))?;

        let mut bytes = fs::read(&snapshot)?;
        fs::write(path("cut.db"), &bytes[..bytes.len() / 2])?;
        if let Some(last) = bytes.last_mut() {
            *last ^= 1;
        }
        fs::write(path("bent.db"), &bytes)?;
        fs::write(path("empty.db"), "")?;
        fs::write(path("text.db"), "this is no database\n".repeat(1000))?;
        Ok(Fixture { folder, content })
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }
}

/// Writes a history with new, overwritten, deleted and leased keys, and a compaction that frees space.
fn write_history(member: &Member) -> Outcome {
    for batch in 0..BATCHES {
        let value = "x".repeat(600 + batch);
        let puts = (0..BATCH).map(|n| format!("put many/{batch}/{n:03} {value}\n"));
        let mut input = tempfile::tempfile()?;
        write!(input, "\n{}\n\n\n", puts.collect::<String>())?;
        input.rewind()?;
        process::output(member.etcdctl_command(&["txn"]).stdin(input))?;
    }
    for n in 0..10 {
        member.etcdctl(&["put", &format!("key/{n}"), &format!("value of {n}")])?;
        member.etcdctl(&["put", "counter", &n.to_string()])?;
    }
    let granted = member.etcdctl_json(&["lease", "grant", "100000"])?;
    let lease = format!("{:x}", granted["ID"].as_i64().or_fail("the response has no lease id")?);
    member.etcdctl(&["put", "leased", "x", "--lease", &lease])?;
    member.etcdctl(&["del", "key/3"])?;
    member.etcdctl(&["del", "--prefix", "many/1/"])?;
    member.etcdctl(&["put", "key/3", "again"])?;
    member.etcdctl(&["del", "counter"])?;
    member.etcdctl(&["compaction", "20", "--physical"])?;
    member.etcdctl(&["del", "--prefix", "many/2/"])?;
    member.etcdctl(&["put", "last", "one"]).map(drop)
}

/// Copies a file, or a directory recursively.
pub fn copy(from: &Path, to: &Path) -> Outcome {
    let failed =
        |error: std::io::Error| Failure(format!("copy {} to {}: {error}", from.display(), to.display()));
    if !from.is_dir() {
        return fs::copy(from, to).map(drop).map_err(failed);
    }
    fs::create_dir_all(to).map_err(failed)?;
    fs::set_permissions(to, fs::metadata(from).map_err(failed)?.permissions()).map_err(failed)?;
    for entry in fs::read_dir(from).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        copy(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(())
}
