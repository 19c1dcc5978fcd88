//! Asks all endpoints for Kelson's counters, and merges their reports.
//!
//! Every member counts the whole store, so one report supplies the tables. But a member knows only the clients that
//! write through it, so the clients of all reports are added up.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::{Code, Error};
use proto::etcdserverpb::MemberListRequest;
use proto::kelsonpb::{UsageReport, UsageRow};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use top::Reading;

use super::{NO_LEADER, Server, lacks_leader};

/// After the first report, the other endpoints get this long to answer.
const GRACE: Duration = Duration::from_millis(300);
/// The wait is longer after any other answer, because a report may still come and would be better.
const GRACE_WITHOUT_REPORT: Duration = Duration::from_secs(1);

/// A member supplies the tables unless it lags by more than this many seconds of writes.
const LAG_SECS_MAX: f64 = 5.0;

/// If the clients explain a smaller share of the writes, a note names the members that were not asked.
const EXPLAINED_SHARE_MIN: f64 = 0.9;

pub enum Round {
    Counted(Box<Reading>),
    /// A member has not finished its first count.
    Counting,
    /// The servers that answered have no counters. They come first in the list, which holds all servers.
    NoCounters(Vec<Server>),
    Failed(String),
}

enum Answer {
    Report {
        report: Box<UsageReport>,
        /// The number of the cluster's members, if it is known.
        members: Option<usize>,
        lacks_leader: bool,
    },
    Counting,
    NoCounters,
    Failed(Error),
}

pub struct Members {
    servers: Vec<Server>,
    /// A slow call continues beyond its round, and its server is not asked again meanwhile.
    calls: JoinSet<(usize, Answer)>,
    pending: BTreeSet<usize>,
}

impl Members {
    pub fn new(servers: Vec<Server>) -> Members {
        Members { servers, calls: JoinSet::new(), pending: BTreeSet::new() }
    }

    /// Asks all servers at once. Waits only a moment for the rest once one has answered.
    pub async fn ask(&mut self) -> Round {
        for (at, server) in self.servers.iter().enumerate() {
            if self.pending.insert(at) {
                let server = server.clone();
                self.calls.spawn(async move { (at, ask(&server).await) });
            }
        }
        let mut answers = BTreeMap::new();
        let mut deadline: Option<Instant> = None;
        loop {
            let joined = match deadline {
                Some(deadline) => timeout_at(deadline, self.calls.join_next()).await.ok().flatten(),
                None => self.calls.join_next().await,
            };
            let Some(Ok((at, answer))) = joined else { return self.conclude(answers) };
            self.pending.remove(&at);
            let grace = match answer {
                Answer::Report { .. } => Some(GRACE),
                Answer::Failed(Error::DeadlineExceeded { .. }) => None,
                Answer::Failed(ref error) if error.code() == Some(Code::Unavailable) => None,
                Answer::Counting | Answer::NoCounters | Answer::Failed(_) => Some(GRACE_WITHOUT_REPORT),
            };
            deadline = deadline.into_iter().chain(grace.map(|grace| Instant::now() + grace)).min();
            answers.insert(at, answer);
        }
    }

    fn conclude(&self, mut answers: BTreeMap<usize, Answer>) -> Round {
        let (mut reports, mut member_count, mut missing) = (Vec::new(), None, Vec::new());
        let (mut is_counting, mut without_counters, mut rest, mut errors) =
            (false, Vec::new(), Vec::new(), Vec::new());
        let mut all_lack_leader = true;
        for (at, server) in self.servers.iter().enumerate() {
            let answer = answers.remove(&at);
            if matches!(answer, Some(Answer::NoCounters)) { &mut without_counters } else { &mut rest }
                .push(server.clone());
            let reason = match answer {
                Some(Answer::Report { report, members, lacks_leader }) => {
                    all_lack_leader &= lacks_leader;
                    reports.push(*report);
                    member_count = member_count.or(members);
                    continue;
                }
                Some(Answer::Counting) => {
                    is_counting = true;
                    "is still counting".to_owned()
                }
                Some(Answer::NoCounters) => "has no counters".to_owned(),
                None => "does not answer".to_owned(),
                Some(Answer::Failed(error)) => {
                    errors.push(server.explain(&error));
                    match error {
                        Error::DeadlineExceeded { .. } => "does not answer".to_owned(),
                        error => format!("fails ({error})"),
                    }
                }
            };
            missing.push(format!("{} {reason}", server.endpoint));
        }
        match merge(reports, member_count, &missing) {
            Some(mut reading) => {
                reading.notes.extend(all_lack_leader.then(|| NO_LEADER.to_owned()));
                Round::Counted(Box::new(reading))
            }
            None if is_counting => Round::Counting,
            None if !without_counters.is_empty() => Round::NoCounters([without_counters, rest].concat()),
            None => {
                errors.dedup();
                Round::Failed(errors.join("; "))
            }
        }
    }
}

async fn ask(Server { endpoint, client }: &Server) -> Answer {
    match client.usage(endpoint).await {
        Ok(report) => {
            let quick = client.with_timeout(GRACE);
            let (list, status) = tokio::join!(
                quick.member_list(MemberListRequest { linearizable: false }),
                quick.own_status()
            );
            Answer::Report {
                report: Box::new(report),
                members: list.ok().map(|list| list.members.len()),
                lacks_leader: lacks_leader(&status.unwrap_or_default()),
            }
        }
        Err(error) => match error.code() {
            Some(Code::Unimplemented) => Answer::NoCounters,
            // A broken connection has the same code.
            Some(Code::Unavailable) if error.message().contains("still counting") => Answer::Counting,
            _ => Answer::Failed(error),
        },
    }
}

/// Returns `None` if there is no report. `missing` says for each other endpoint why it gave none.
fn merge(mut reports: Vec<UsageReport>, member_count: Option<usize>, missing: &[String]) -> Option<Reading> {
    let header = |report: &UsageReport| report.header.unwrap_or_default();
    let mut notes = Vec::new();
    let cluster_id = header(reports.first()?).cluster_id;
    if reports.iter().any(|report| header(report).cluster_id != cluster_id) {
        notes.push(format!(
            "The endpoints belong to different clusters. Only cluster {cluster_id:x} is shown."
        ));
    }
    // Two endpoints can lead to one member.
    let mut seen = BTreeSet::new();
    reports.retain(|report| header(report).cluster_id == cluster_id && seen.insert(header(report).member_id));

    let clients = add_up(reports.iter().flat_map(|report| &report.clients));
    let kinds_by_client = add_up(reports.iter().flat_map(|report| &report.kinds_by_client));
    // The members' estimates differ, so choosing the newest report each time would make the figures jump.
    let newest = reports.iter().max_by_key(|report| header(report).revision)?;
    let rate = newest.total.unwrap_or_default().writes_per_second();
    let oldest_revision = header(newest).revision.saturating_sub((rate * LAG_SECS_MAX) as i64);
    let tables = reports.iter().find(|report| header(report).revision >= oldest_revision).unwrap_or(newest);

    let explained: f64 = clients.iter().map(|row| row.figures.unwrap_or_default().writes_per_second()).sum();
    if !missing.is_empty() {
        notes.push(format!("{}. The clients that write there are missing.", missing.join("; ")));
    } else if member_count.is_some_and(|count| count > reports.len())
        && explained < rate * EXPLAINED_SHARE_MIN
    {
        notes.push(format!(
            "About {:.0} % of the writes came through members that were not asked. To see their clients, pass --cluster.",
            100.0 * (1.0 - explained / rate)
        ));
    }
    Some(Reading {
        report: Some(UsageReport { clients, kinds_by_client, ..tables.clone() }),
        notes,
        ..Reading::default()
    })
}

/// Adds the rates and the growth of the rows that have the same kind and client.
fn add_up<'r>(rows: impl Iterator<Item = &'r UsageRow>) -> Vec<UsageRow> {
    let mut sums = BTreeMap::<(&str, &str), UsageRow>::new();
    for row in rows {
        let add = |sum: &mut UsageRow| {
            let (sum, more) = (sum.figures.get_or_insert_default(), row.figures.unwrap_or_default());
            sum.writes_per_second = Some(sum.writes_per_second() + more.writes_per_second());
            sum.growth_bytes = Some(sum.growth_bytes().saturating_add(more.growth_bytes()));
        };
        sums.entry((&row.kind, &row.client)).and_modify(add).or_insert_with(|| row.clone());
    }
    sums.into_values().collect()
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::ResponseHeader;
    use proto::kelsonpb::UsageFigures;

    use super::*;

    /// Returns the report of a cluster with 100 writes per second, of which `rate` arrive at this member.
    fn report(cluster_id: u64, member_id: u64, revision: i64, rate: f64) -> UsageReport {
        let figures = |rate| Some(UsageFigures { writes_per_second: Some(rate), ..UsageFigures::default() });
        UsageReport {
            header: Some(ResponseHeader { cluster_id, member_id, revision, ..ResponseHeader::default() }),
            total: figures(100.0),
            clients: vec![UsageRow {
                client: "patroni".into(),
                figures: figures(rate),
                ..UsageRow::default()
            }],
            ..UsageReport::default()
        }
    }

    fn member_rate_and_notes(reports: Vec<UsageReport>, member_count: usize) -> (u64, f64, String) {
        let Reading { report, notes, .. } = merge(reports, Some(member_count), &[]).unwrap();
        let report = report.unwrap();
        (
            report.header.unwrap().member_id,
            report.clients[0].figures.unwrap().writes_per_second(),
            notes.join(" "),
        )
    }

    #[test]
    fn each_member_of_one_cluster_adds_its_clients_once() {
        let reports = vec![
            report(7, 1, 50, 30.0),
            report(7, 2, 60, 70.0),
            report(7, 1, 60, 30.0),
            report(8, 3, 9000, 5.0),
        ];
        let (member, rate, notes) = member_rate_and_notes(reports, 3);
        assert_eq!((member, rate), (1, 100.0));
        assert_eq!(notes, "The endpoints belong to different clusters. Only cluster 7 is shown.");
    }

    #[test]
    fn a_lagging_member_does_not_supply_the_tables() {
        assert_eq!(member_rate_and_notes(vec![report(7, 1, 50, 0.0), report(7, 2, 900, 100.0)], 2).0, 2);
    }

    #[test]
    fn writes_without_a_client_are_blamed_only_on_members_that_exist() {
        assert!(
            member_rate_and_notes(vec![report(7, 1, 50, 30.0)], 3).2.starts_with("About 70 % of the writes")
        );
        assert_eq!(member_rate_and_notes(vec![report(7, 1, 50, 30.0)], 1).2, "");
    }
}
