//! `endpoint`: shows the health, status or hash of each endpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use cobra::{Command, Exit, Flag, Invocation, Outcome, exit, print_diagnostic};
use proto::etcdserverpb::{AlarmType, HashKvResponse, MemberListRequest, RangeRequest};
use tokio::task::JoinSet;

use super::group;
use crate::connection::Session;
use crate::output::answer::Health;
use crate::output::{self, Answer, last_scrub};
use crate::{hints, wait};

pub const CLUSTER: Flag = Flag::bool("cluster", "use all endpoints from the cluster member list");

pub static ENDPOINT: Command = Command {
    name: "endpoint",
    usage: "endpoint <subcommand>",
    short: "Endpoint related commands. Use `etcdctl endpoint --help` to see subcommands",
    long: "Endpoint related commands",
    group: Some(group::MAINTENANCE),
    persistent_flags: &[CLUSTER],
    subcommands: &[&HASHKV, &HEALTH, &STATUS],
    ..Command::EMPTY
};

static HASHKV: Command = Command {
    name: "hashkv",
    usage: "hashkv",
    short: "Prints the KV history hash for each endpoint in --endpoints",
    persistent_flags: &[Flag::int("rev", "maximum revision to hash (default: latest revision)")],
    run: Some(|invocation| wait(hashkv(invocation))),
    ..Command::EMPTY
};

static HEALTH: Command = Command {
    name: "health",
    usage: "health",
    short: "Checks the healthiness of endpoints specified in `--endpoints` flag",
    run: Some(|invocation| wait(health(invocation))),
    ..Command::EMPTY
};

static STATUS: Command = Command {
    name: "status",
    usage: "status",
    short: "Prints out the status of endpoints specified in `--endpoints` flag",
    long: "When --write-out is set to simple, this command prints out comma-separated status lists for each endpoint.
The items in the lists are endpoint, ID, version, db size, is leader, is learner, raft term, raft index, raft applied index, errors.
",
    run: Some(|invocation| wait(status(invocation))),
    ..Command::EMPTY
};

/// Returns the configured endpoints or, with `--cluster`, the client URLs of all members.
pub async fn chosen(session: &Session, invocation: &Invocation) -> Result<Vec<String>, Exit> {
    if !invocation.flags.bool("cluster") {
        return Ok(session.endpoints().to_vec());
    }
    // Compat: every connection error exits with code 1 here.
    let client = session.timed_client().await.map_err(|exit| Exit { code: exit::ERROR, ..exit })?;
    let members = client.member_list(MemberListRequest { linearizable: true }).await;
    let members = members.map_err(|error| {
        Exit::error(format!("failed to fetch endpoints from etcd cluster member list: {error}"))
    })?;
    Ok(members.members.into_iter().flat_map(|member| member.client_ur_ls).collect())
}

/// Checks all endpoints concurrently and prints the results in order of completion.
async fn health(mut invocation: Invocation) -> Outcome {
    let session = Session::new(&mut invocation, &[]).await?;
    let endpoints = chosen(&session, &invocation).await?;
    let session = std::sync::Arc::new(session);
    let mut checks = JoinSet::new();
    for endpoint in endpoints {
        checks.spawn(check(session.clone(), endpoint));
    }
    let mut all = Vec::new();
    while let Some(checked) = checks.join_next().await {
        all.push(checked.map_err(Exit::error)?);
    }
    session.format.print(&Answer::EndpointHealth(&all))?;
    match all.iter().any(|health| !health.error.is_empty()) {
        true => Err(Exit::error("unhealthy cluster").with_hint(health_hint(&all))),
        false => Ok(()),
    }
}

/// Joins the distinct hints for the unhealthy endpoints.
fn health_hint(all: &[Health]) -> Option<String> {
    let hints: BTreeSet<String> =
        all.iter().filter_map(|health| hints::for_error(&health.error, Some(&health.endpoint))).collect();
    hints.into_iter().reduce(|all, next| format!("{all}; {next}"))
}

/// Checks that a linearizable read, which needs a quorum, succeeds and that no alarm is active.
async fn check(session: std::sync::Arc<Session>, endpoint: String) -> Health {
    let mut health = Health { endpoint, healthy: false, took: None, error: String::new() };
    let client = match session.client_to(std::slice::from_ref(&health.endpoint)).await {
        Ok(client) => client.with_deadline(session.deadline()),
        Err(exit) => {
            health.error = exit.message.unwrap_or_default();
            return health;
        }
    };
    let start = Instant::now();
    let read = client.range(RangeRequest { key: "health".into(), ..Default::default() }).await;
    health.took = Some(start.elapsed());
    match read {
        // "Permission denied" also proves that a quorum responded.
        Err(error) if !error.is("etcdserver: permission denied") => {
            health.error = error.to_string();
            return health;
        }
        _ => {}
    }
    match super::alarm::all(&client).await {
        Ok(response) if response.alarms.is_empty() => health.healthy = true,
        Ok(response) => {
            health.error = "Active Alarm(s): ".into();
            for alarm in &response.alarms {
                health.error += match alarm.alarm() {
                    AlarmType::Nospace => "NOSPACE ",
                    AlarmType::Corrupt => "CORRUPT ",
                    AlarmType::None => "UNKNOWN ",
                };
            }
        }
        Err(_) => health.error = "Unable to fetch the alarm list".into(),
    }
    health
}

async fn status(mut invocation: Invocation) -> Outcome {
    let session = Session::new(&mut invocation, &[]).await?;
    let mut all = Vec::new();
    let mut failed = false;
    for endpoint in chosen(&session, &invocation).await? {
        let client = session.client_to(std::slice::from_ref(&endpoint)).await?;
        match client.with_deadline(session.deadline()).status(&endpoint).await {
            Ok(response) => all.push((endpoint, response)),
            Err(error) => {
                failed = true;
                let message = format!("Failed to get the status of endpoint {endpoint} ({error})");
                print_diagnostic(hints::explain_at(&endpoint, &message));
            }
        }
    }
    session.format.print(&Answer::EndpointStatus(&all))?;
    if session.format.is_for_people() {
        for (endpoint, response) in &all {
            if let Some(time) = last_scrub(response) {
                print_diagnostic(format!("Last scrub of {endpoint}: finished at {time}"));
            }
            if let Some(archive) = &response.archive {
                print_diagnostic(format!("Archive of {endpoint}: {}", output::archive::describe(archive)));
            }
            for condition in &response.conditions {
                print_diagnostic(format!("Condition of {endpoint}: {condition}"));
            }
        }
    }
    if failed { Err(Exit::silent(exit::ERROR)) } else { Ok(()) }
}

async fn hashkv(mut invocation: Invocation) -> Outcome {
    let session = Session::new(&mut invocation, &[]).await?;
    let revision = invocation.flags.int("rev");
    let mut all = Vec::new();
    let mut failure = None;
    for endpoint in chosen(&session, &invocation).await? {
        let client = session.client_to(std::slice::from_ref(&endpoint)).await?;
        match client.with_deadline(session.deadline()).hash_kv(&endpoint, revision).await {
            Ok(response) => all.push((endpoint, response)),
            Err(error) => {
                print_diagnostic(format!("Failed to get the hash of endpoint {endpoint} ({error})"));
                failure = Some(error);
            }
        }
    }
    session.format.print(&Answer::EndpointHashKv(&all))?;
    differences(&all, revision).into_iter().for_each(print_diagnostic);
    failure.map_or(Ok(()), |error| Err(error.into()))
}

/// Returns a warning for each group of responses that must have the same hash, but do not: those of one cluster, one
/// revision and one compaction. `requested` is the value of `--rev`.
fn differences(all: &[(String, HashKvResponse)], requested: i64) -> Vec<String> {
    let mut groups = BTreeMap::<_, BTreeMap<u32, Vec<&str>>>::new();
    for (endpoint, response) in all {
        let header = response.header.unwrap_or_default();
        // Compat: etcd 3.5 does not say which revision it has hashed.
        let revision = [response.hash_revision, requested].into_iter().find(|revision| *revision != 0);
        let group = (header.cluster_id, revision.unwrap_or(header.revision), response.compact_revision);
        groups.entry(group).or_default().entry(response.hash).or_default().push(endpoint);
    }
    let warning = |((_, revision, _), sides): ((u64, i64, i64), BTreeMap<u32, Vec<&str>>)| {
        let sides: Vec<_> =
            sides.iter().map(|(hash, on)| format!("{hash} on {}", on.join(" and "))).collect();
        format!(
            "Warning: the hashes differ at revision {revision}: {}. The majority may be the wrong side: compare the \
             keys that each member serves, and save a snapshot of a member before you replace it",
            sides.join(", ")
        )
    };
    groups.into_iter().filter(|(_, sides)| sides.len() > 1).map(warning).collect()
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::ResponseHeader;

    use super::*;

    #[test]
    fn only_hashes_of_one_cluster_revision_and_compaction_are_compared() {
        let answer = |endpoint: &str, cluster_id, revision, compact_revision, hash| {
            let header = Some(ResponseHeader { cluster_id, revision, ..ResponseHeader::default() });
            (endpoint.to_owned(), HashKvResponse { header, hash, compact_revision, hash_revision: 0 })
        };
        let mut all = vec![
            answer("a", 1, 9, 4, 1),
            answer("b", 2, 9, 4, 2),
            answer("c", 1, 8, 4, 3),
            answer("d", 1, 9, 5, 4),
        ];
        assert_eq!(differences(&all, 0), [""; 0]);
        assert!(differences(&all, 7)[0].contains("at revision 7: 1 on a, 3 on c. "));
        all.extend([answer("e", 1, 9, 4, 1), answer("f", 1, 9, 4, 5)]);
        assert!(differences(&all, 0)[0].contains("at revision 9: 1 on a and e, 5 on f. "));
    }
}
