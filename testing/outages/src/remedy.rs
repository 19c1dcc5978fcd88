//! Follows the advice that a member has printed.

use support::failure::{Outcome, fail};

use crate::evidence::expect_parts;
use crate::member::Member;

/// Returns the command in `help` that begins with `start`, up to the end of its clause.
pub fn command<'a>(help: &'a str, start: &str) -> Outcome<&'a str> {
    let Some(at) = help.find(start) else { return fail(format!("no {start:?} in the help: {help}")) };
    let rest = &help[at..];
    let end = [", ", "; ", ". "].iter().filter_map(|mark| rest.find(mark)).min();
    Ok(&rest[..end.unwrap_or(rest.len())])
}

/// Follows the steps that replace a member which the cluster still lists.
pub fn replace(help: &str, member: &mut Member, healthy: &Member) -> Outcome {
    healthy.run(command(help, "etcdctl member remove")?)?;
    rejoin(help, member, healthy)
}

/// Follows the steps that bring a removed member back.
pub fn rejoin(help: &str, member: &mut Member, healthy: &Member) -> Outcome {
    let empty = format!("empty the data directory ({})", member.data_dir().display());
    expect_parts(
        help,
        &[&empty, "--initial-cluster-state existing", "--initial-cluster that member add prints"],
    )?;
    member.wipe()?;
    join(command(help, "etcdctl member add")?, member, healthy)
}

/// Adds `member` to the cluster, with an empty data directory.
pub fn add_empty(member: &mut Member, healthy: &Member) -> Outcome {
    member.wipe()?;
    join(&format!("etcdctl member add {} --peer-urls={}", member.name, member.peer_url), member, healthy)
}

/// Runs the command `add`, and starts `member` with the cluster that it prints.
fn join(add: &str, member: &mut Member, healthy: &Member) -> Outcome {
    let mut printed = healthy.run(add)?.stdout;
    if printed.is_empty() {
        // The member was added, but the response was lost in an election.
        let list = healthy.run("etcdctl member list")?.stdout;
        let rows = list.lines().map(|line| line.split(", ").collect::<Vec<_>>());
        let entries =
            rows.map(|row| format!("{}={}", if row[2].is_empty() { member.name } else { row[2] }, row[3]));
        printed = format!("ETCD_INITIAL_CLUSTER={}", entries.collect::<Vec<_>>().join(","));
    }
    let Some(cluster) = printed.lines().find_map(|line| line.strip_prefix("ETCD_INITIAL_CLUSTER=")) else {
        return fail(format!("{add} printed no cluster: {printed}"));
    };
    member
        .flag(format!("--initial-cluster={}", cluster.trim_matches('"')))
        .flag("--initial-cluster-state=existing");
    // The new member may ask a follower that has not applied the addition yet.
    member.serve().or_else(|_| member.serve())
}
