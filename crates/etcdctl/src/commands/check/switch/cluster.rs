//! Surveys the running cluster, and judges its health. Apart from a login, no call enters the raft log.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

use client::Client;
use proto::etcdserverpb::{Member, MemberListRequest, RangeRequest, StatusResponse};
use tokio::task::JoinSet;

use super::report::{Check, Report};
use crate::connection::Session;
use crate::hints;

/// Errors of a cluster with auth, for a caller without the necessary role.
const DENIALS: [&str; 2] = ["etcdserver: permission denied", "etcdserver: user name is empty"];

pub struct Cluster {
    pub id: u64,
    pub members: Vec<Member>,
    /// The result of each endpoint.
    probes: BTreeMap<String, Result<Running, String>>,
}

/// A member that has responded.
pub struct Running {
    pub id: u64,
    pub endpoint: String,
    pub revision: i64,
    pub status: StatusResponse,
    pub serves_v2: bool,
    pub program: Program,
    pub client: Client,
}

/// The program that a member runs. Both report a version of etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Program {
    Kelson,
    Etcd,
    /// The member's metrics cannot be read at its client URL.
    Unknown,
}

impl Program {
    /// Reads the name of the compiler, which every release of Kelson and of etcd exports.
    fn from_metrics(metrics: &str) -> Program {
        let label = "etcd_server_go_version{server_go_version=\"";
        match metrics.lines().find_map(|line| line.strip_prefix(label)) {
            Some(compiler) if compiler.starts_with("rustc") => Program::Kelson,
            Some(_) => Program::Etcd,
            None => Program::Unknown,
        }
    }
}

impl Running {
    pub fn is_3_5(&self) -> bool {
        self.status.version.starts_with("3.5.")
    }
}

impl Cluster {
    /// Lists the members, and probes their client URLs and the session's endpoints concurrently.
    pub async fn survey(session: &Arc<Session>) -> Result<Cluster, String> {
        let failed = |why: String| format!("cannot list the members: {}", explain(why, None));
        let client = session.timed_client().await.map_err(|exit| failed(exit.message.unwrap_or_default()))?;
        let list = client.member_list(MemberListRequest { linearizable: false }).await;
        let list = list.map_err(|error| match error.to_string() {
            text if text.contains("not supported for learner") => {
                failed("this member is a learner: pass a voter's URL in --endpoints".to_owned())
            }
            text => failed(text),
        })?;
        let advertised = list.members.iter().flat_map(|member| &member.client_ur_ls);
        let mut probes = JoinSet::new();
        for endpoint in advertised.chain(session.endpoints()).cloned().collect::<BTreeSet<String>>() {
            let session = session.clone();
            probes.spawn(async move {
                let result = probe(&session, &endpoint).await.map_err(|why| explain(why, Some(&endpoint)));
                (endpoint, result)
            });
        }
        let probes = probes.join_all().await.into_iter().collect();
        Ok(Cluster { id: list.header.unwrap_or_default().cluster_id, members: list.members, probes })
    }

    /// Returns the members that have responded, each with its name.
    pub fn running(&self) -> impl Iterator<Item = (String, &Running)> {
        self.members.iter().filter_map(|member| Some((name(member), self.find(member.id)?)))
    }

    pub fn find(&self, id: u64) -> Option<&Running> {
        self.probes.values().flatten().find(|running| running.id == id)
    }

    /// Returns the highest revision of any member, or `None` if none has responded.
    pub fn revision(&self) -> Option<i64> {
        self.running().map(|(_, running)| running.revision).max()
    }

    pub fn check_health(&self, report: &mut Report) {
        for member in self.members.iter().filter(|member| self.find(member.id).is_none()) {
            let why = match member.client_ur_ls.first().map(|url| &self.probes[url]) {
                None => "it has never started: start or remove it",
                Some(Ok(_)) => "its client URL leads to another member: list all members in --endpoints",
                Some(Err(why)) => why,
            };
            report.fail(Check::Members, format!("member {} is not healthy: {why}", name(member)));
        }
        for error in self.running().flat_map(|(_, running)| &running.status.errors) {
            let error = error.split_whitespace().collect::<Vec<_>>().join(" ");
            report.fail(Check::Members, format!("the cluster reports \"{error}\": resolve that first"));
        }
        let releases: BTreeSet<&str> = self.running().map(|(_, it)| it.status.version.as_str()).collect();
        let (count, releases) = (self.members.len(), Vec::from_iter(releases).join(" and "));
        report.ok(Check::Members, format!("{count} of {count} members healthy, etcd {releases}"));
        if self.members.iter().filter(|member| !member.is_learner).count() < 3 {
            report.warn(
                Check::Members,
                "with fewer than 3 voters, the cluster is unavailable while one restarts",
            );
        }
    }
}

pub fn name(member: &Member) -> String {
    if member.name.is_empty() { format!("{:x}", member.id) } else { member.name.clone() }
}

async fn probe(session: &Session, endpoint: &str) -> Result<Running, String> {
    let client =
        session.client_to(&[endpoint.to_owned()]).await.map_err(|exit| exit.message.unwrap_or_default())?;
    let timed = client.with_deadline(session.deadline());
    let mut status = timed.status(endpoint).await.map_err(|error| error.to_string())?;
    if !status.is_learner {
        catch_up(&timed).await.map_err(|error| error.to_string())?;
        status = timed.status(endpoint).await.map_err(|error| error.to_string())?;
    }
    let (id, revision) = status.header.as_ref().map_or((0, 0), |header| (header.member_id, header.revision));
    // Every release of Kelson reports 3.7.
    let program = match status.version.starts_with("3.7.") {
        true => client.metrics().await.map_or(Program::Unknown, |metrics| Program::from_metrics(&metrics)),
        false => Program::Etcd,
    };
    let mut running =
        Running { id, endpoint: endpoint.to_owned(), revision, status, serves_v2: false, program, client };
    running.serves_v2 = running.is_3_5() && running.client.page("/v2/stats/self").await.is_ok();
    Ok(running)
}

/// Waits until a voter has applied all committed entries. Fails if it has no quorum.
pub async fn catch_up(client: &Client) -> Result<(), client::Error> {
    match client.range(RangeRequest { key: "health".into(), count_only: true, ..Default::default() }).await {
        // Permissions are checked after the wait.
        Err(error) if DENIALS.iter().any(|denial| error.is(denial)) => Ok(()),
        read => read.map(drop),
    }
}

/// Adds the remedy to an error of `endpoint`, or of all endpoints if it is `None`.
pub fn explain(error: impl Display, endpoint: Option<&str>) -> String {
    let text = error.to_string();
    let hint = match DENIALS.iter().chain(&["user name not found"]).any(|denial| text.contains(denial)) {
        true => Some("pass --user, or --cert and --key, of a user with the role root".to_owned()),
        false => hints::for_error(&text, endpoint),
    };
    cobra::hint::append(&text, hint)
}
