//! Follows the advice that a member has printed.

use std::fs;

use support::failure::{Outcome, ensure, fail};

use crate::evidence::expect_parts;
use crate::gateway;
use crate::member::{Member, WAIT};

/// Returns the command in `help` that begins with `start`, up to the end of its clause.
pub fn command<'a>(help: &'a str, start: &str) -> Outcome<&'a str> {
    let rest = from(help, start)?;
    let end = [", ", "; ", ". "].iter().filter_map(|mark| rest.find(mark)).min();
    Ok(&rest[..end.unwrap_or(rest.len())])
}

/// Returns the end of `help` that begins with `start`.
fn from<'a>(help: &'a str, start: &str) -> Outcome<&'a str> {
    match help.find(start) {
        Some(at) => Ok(&help[at..]),
        None => fail(format!("no {start:?} in the help: {help}")),
    }
}

/// Follows the steps that replace a member which the cluster still lists.
pub fn replace(help: &str, member: &mut Member, healthy: &Member) -> Outcome {
    remove(help, member, healthy)?;
    join(help, member, healthy)
}

/// Follows the first step of a replacement.
pub fn remove(help: &str, member: &Member, healthy: &Member) -> Outcome {
    let mut remove = command(help, "etcdctl member remove")?.to_owned();
    if remove.ends_with(" ID") {
        remove = remove.replace("ID", &healthy.id_of(member)?);
    }
    healthy.run(&remove).map(drop)
}

/// Follows the steps that make `member` a new member of the cluster.
pub fn join(help: &str, member: &mut Member, healthy: &Member) -> Outcome {
    move_data_away(help, member)?;
    add(help, member, healthy)
}

fn move_data_away(help: &str, member: &mut Member) -> Outcome {
    member.kill();
    let files = command(from(help, "point etcdctl")?, " move ")?;
    let dir = match files.trim_start_matches(" move ").trim_end_matches(" away") {
        "its data directory and any --wal-dir" => member.data_dir.clone(),
        path => member.dir.join(path),
    };
    ensure!(dir.starts_with(&member.data_dir), "{} is not in the data directory: {help}", dir.display());
    Ok(fs::rename(dir, tempfile::tempdir_in(&member.dir)?.keep())?)
}

/// Adds `member`, starts it with the cluster that `member add` prints, and promotes it.
fn add(help: &str, member: &mut Member, healthy: &Member) -> Outcome {
    expect_parts(help, &["--initial-cluster-state existing", "--initial-cluster that member add prints"])?;
    let add = command(help, "etcdctl member add")?
        .replace(" NAME ", &format!(" {} ", member.name))
        .replace("=URL", &format!("={}", member.peer_url));
    let cluster = initial_cluster_after(&add, member, healthy)?;
    // The cluster must keep its quorum while the new member is down, even if `healthy` is its only voter.
    WAIT.until_true("a write before the new member starts", || Ok(gateway::can_write(healthy.client_url)))?;
    member.flag(format!("--initial-cluster={cluster}")).join()?;
    healthy.run(&command(help, "etcdctl member promote")?.replace("ID", &healthy.id_of(member)?))?;
    member.wait_for_write()
}

/// Runs the command `add`, and returns the `--initial-cluster` that it prints.
fn initial_cluster_after(add: &str, member: &Member, healthy: &Member) -> Outcome<String> {
    let printed = healthy.run(add)?.stdout;
    if printed.is_empty() {
        // The member was added, but the response was lost in an election.
        let list = healthy.run("etcdctl member list")?.stdout;
        let rows = list.lines().map(|line| line.split(", ").collect::<Vec<_>>());
        let entries = rows.map(|row| {
            format!("{}={}", if row[2].is_empty() { member.name.as_str() } else { row[2] }, row[3])
        });
        return Ok(entries.collect::<Vec<_>>().join(","));
    }
    match printed.lines().find_map(|line| line.strip_prefix("ETCD_INITIAL_CLUSTER=")) {
        Some(cluster) => Ok(cluster.trim_matches('"').to_owned()),
        None => fail(format!("{add} printed no cluster: {printed}")),
    }
}
