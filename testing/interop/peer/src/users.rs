//! Checks that users and roles created at one member apply at all, in a cluster of etcd 3.7, etcd 3.6 and
//! ours.

use serde_json::json;
use support::failure::{During, Outcome, ensure, fail};
use support::member::{Member, WAIT};
use support::process;

use crate::mixed::{Cluster, USER};
use crate::{Builds, gateway};

const ROOT: &str = "root:r";

pub fn run(builds: &Builds) -> Outcome<String> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::new(builds, folder.path())?;
    for member in &mut cluster.members {
        // Every etcdctl call logs in, so keep hashing cheap.
        member.flag("--bcrypt-cost=4");
    }
    cluster.start_all()?;
    for (member, words) in cluster.members.iter().zip([
        ["user", "add", ROOT].as_slice(),
        ["user", "grant-role", "root", "root"].as_slice(),
        ["auth", "enable"].as_slice(),
    ]) {
        member.etcdctl_until_ok(words)?;
    }
    cluster.act_as(Some(ROOT));
    let count = cluster.members.len();
    let mut users = 0;
    for leader in 0..count {
        cluster.move_leader(leader)?;
        for member in &cluster.members {
            users += 1;
            add_user(member, users)?;
            for asked in &cluster.members {
                check_permissions(asked, users)?;
            }
        }
        cluster.write_everywhere()?;
        // Snapshots must carry the users too.
        let behind = (leader + 1) % count;
        cluster.catch_up_by_snapshot(behind)?;
        check_permissions(&cluster.members[behind], users)?;
    }
    for at in 0..count {
        cluster.start(at)?;
        cluster.wait_for_equal_hashes()?;
        check_permissions(&cluster.members[at], users)?;
    }
    same_everywhere(&cluster.members)?;
    check_tokens_everywhere(&cluster.members)?;
    cluster.members[2].etcdctl_until_ok(&["auth", "disable"])?;
    cluster.act_as(None);
    cluster.write_everywhere()?;
    Ok(format!(
        "{users} users made at each of etcd 3.7, etcd 3.6 and ours work at every member, under every leader"
    ))
}

/// Adds a user that may read the prefix `<name>/` and write the key `<name>/own`.
fn add_user(member: &Member, number: usize) -> Outcome {
    let (user, role) = (format!("u{number}"), format!("r{number}"));
    for words in [
        ["user", "add", &format!("{user}:p")].as_slice(),
        ["role", "add", &role].as_slice(),
        ["role", "grant-permission", &role, "read", &format!("{user}/"), "--prefix"].as_slice(),
        ["role", "grant-permission", &role, "readwrite", &format!("{user}/own")].as_slice(),
        ["user", "grant-role", &user, &role].as_slice(),
    ] {
        member.etcdctl(words)?;
    }
    Ok(())
}

fn check_permissions(member: &Member, number: usize) -> Outcome {
    let user = format!("u{number}");
    let (own, other) = (format!("{user}/own"), format!("{user}/other"));
    let run_as = |asker: Option<&str>, words: &[&str]| {
        process::output(member.etcdctl_command(words).env_remove(USER).envs(asker.map(|asker| (USER, asker))))
    };
    let (right, wrong) = (format!("{user}:p"), format!("{user}:q"));
    let as_user = Some(right.as_str());
    WAIT.until_ok(|| run_as(as_user, &["put", &own, "x"]))?;
    WAIT.until_ok(|| run_as(as_user, &["get", &format!("{user}/"), "--prefix"]))?;
    for (asker, words, refusal) in [
        (as_user, ["put", &other, "x"].as_slice(), "permission denied"),
        (as_user, ["get", "k"].as_slice(), "permission denied"),
        (as_user, ["get", "k", "--consistency=s"].as_slice(), "permission denied"),
        (as_user, ["compaction", "1"].as_slice(), "permission denied"),
        (Some(wrong.as_str()), ["get", &own].as_slice(), "authentication failed"),
        (None, ["get", &own].as_slice(), "user name is empty"),
        (None, ["put", &own, "x"].as_slice(), "user name is empty"),
    ] {
        match run_as(asker, words) {
            Err(error) if error.0.contains(refusal) => {}
            response => return fail(format!("{}: {words:?} of {asker:?}: {response:?}", member.name)),
        }
    }
    Ok(())
}

fn same_everywhere(members: &[Member]) -> Outcome {
    for words in [["user", "list"].as_slice(), &["role", "list"], &["role", "get", "r1"], &["auth", "status"]]
    {
        let response: Outcome<Vec<String>> =
            members.iter().map(|member| member.etcdctl_until_ok(words)).collect();
        let response = response?;
        ensure!(!response.windows(2).any(|pair| pair[0] != pair[1]), "{words:?}: {response:?}");
    }
    Ok(())
}

/// Checks that every member accepts the tokens issued by the others.
fn check_tokens_everywhere(members: &[Member]) -> Outcome {
    for member in members {
        let token = gateway::log_in(member, "u1:p")?;
        for asked in members {
            // Retry, because Go members do not wait until they have applied the token's entry. The key is `u1/own`.
            WAIT.until_ok(|| gateway::post(asked, Some(&token), "kv/range", &json!({"key": "dTEvb3du"})))
                .during(format!("a token of {}", member.name))?;
        }
    }
    Ok(())
}
