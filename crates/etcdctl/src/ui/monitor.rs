//! Polls the members in rounds, and publishes a snapshot after each round.
//!
//! Every endpoint has its own connection and at most one call of each kind in flight. A round waits only briefly
//! for its calls, so a hanging member delays no other.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use client::Client;
use proto::etcdserverpb::{Member, MemberListRequest};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use top::{Origin, Reading};

use super::cluster::Cluster;
use super::history::History;
use super::metrics::Metrics;
use super::probe::{self, Answer, Probe, State};
use super::repairs::Repairs;
use crate::connection::may_dial;
use crate::usage::Source;

const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// The time that a round waits for its calls. Later answers count in the next round.
const ROUND_WAIT: Duration = Duration::from_secs(1);
/// The metrics and the member list are read in every second round.
const ROUNDS_PER_SLOW_CALL: u64 = 2;
/// Limit on the endpoints that are taken from the member list.
const ADVERTISED_MAX: usize = 32;
/// A member that has applied this many entries fewer than another is not chosen for reads.
const READER_LAG_MAX: u64 = 1000;

/// The endpoints that the monitor connects to.
#[derive(Clone, Copy, PartialEq)]
pub enum Scope {
    GivenEndpoints,
    AllMembers,
}

pub type Snapshots = watch::Receiver<Arc<Snapshot>>;

#[derive(Default)]
pub struct Snapshot {
    pub cluster: Cluster,
    pub history: History,
    pub reading: Arc<Reading>,
    reader: Option<Reader>,
}

/// The member from which keys are read.
#[derive(Clone)]
pub struct Reader {
    url: String,
    pub client: Client,
}

pub struct Monitor {
    /// Connects to the given endpoints, and has no timeout.
    client: Client,
    timeout: Duration,
    scope: Scope,
    probes: Vec<Probe>,
    members: Vec<Member>,
    cluster_id: Option<u64>,
    reader: Option<Reader>,
    round: u64,
    calls: JoinSet<(String, Outcome)>,
    in_flight: BTreeSet<(String, Call)>,
    /// The source of the usage tables, and its endpoints.
    usage: Option<(Source, Vec<String>)>,
    history: History,
    repairs: Repairs,
    publisher: watch::Sender<Arc<Snapshot>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Call {
    Status,
    Metrics,
    Members,
}

enum Outcome {
    Status(Box<Result<Answer, client::Error>>),
    Metrics(Option<String>),
    Members(Option<Vec<Member>>),
}

impl Monitor {
    /// `timeout` bounds each call.
    pub fn new(
        client: Client,
        endpoints: &[String],
        scope: Scope,
        timeout: Duration,
    ) -> (Monitor, Snapshots) {
        let (publisher, snapshots) = watch::channel(Arc::default());
        let mut seen = BTreeSet::new();
        let distinct = endpoints.iter().filter(|url| seen.insert(*url));
        let monitor = Monitor {
            probes: distinct.map(|url| Probe::new(url, true, &client.with_timeout(timeout))).collect(),
            client,
            timeout,
            scope,
            members: Vec::new(),
            cluster_id: None,
            reader: None,
            round: 0,
            calls: JoinSet::new(),
            in_flight: BTreeSet::new(),
            usage: None,
            history: History::default(),
            repairs: Repairs::default(),
            publisher,
        };
        (monitor, snapshots)
    }

    /// Polls until the future is dropped.
    pub async fn run(mut self) {
        loop {
            let started = Instant::now();
            self.round += 1;
            let is_slow_round = self.members.is_empty() || self.round.is_multiple_of(ROUNDS_PER_SLOW_CALL);
            let all: Vec<String> = self.probes.iter().map(|probe| probe.url.clone()).collect();
            self.poll(&all, Call::Status).await;
            self.choose_reader();
            if is_slow_round {
                self.discover().await;
                let running = self.probes.iter().filter(|probe| matches!(probe.state, State::Answered(_)));
                self.poll(&running.map(|probe| probe.url.clone()).collect::<Vec<_>>(), Call::Metrics).await;
            }
            self.publish();
            tokio::time::sleep_until(started + ROUND_INTERVAL).await;
        }
    }

    /// Sends a call to each of `urls` that has none of this kind in flight, and waits briefly for the answers.
    async fn poll(&mut self, urls: &[String], call: Call) {
        while let Some(Ok((url, outcome))) = self.calls.try_join_next() {
            self.record(url, outcome);
        }
        let mut awaited = Vec::new();
        for probe in self.probes.iter().filter(|probe| urls.contains(&probe.url)) {
            let Some(client) = probe.client.clone() else { continue };
            let (url, round) = (probe.url.clone(), self.round);
            if self.in_flight.insert((url.clone(), call)) {
                awaited.extend((!matches!(probe.state, State::Failed(_))).then(|| (url.clone(), call)));
                self.calls.spawn(async move { (url, send(&client, call, round).await) });
            }
        }
        let deadline = Instant::now() + ROUND_WAIT;
        while awaited.iter().any(|call| self.in_flight.contains(call)) {
            let Ok(Some(Ok((url, outcome)))) =
                tokio::time::timeout_at(deadline, self.calls.join_next()).await
            else {
                return;
            };
            self.record(url, outcome);
        }
    }

    fn record(&mut self, url: String, outcome: Outcome) {
        let is_other_given = |probe: &Probe| probe.is_given && probe.url != url && probe.answer().is_some();
        let has_other_given = self.probes.iter().any(is_other_given);
        let probe = self.probes.iter_mut().find(|probe| probe.url == url);
        let call = match outcome {
            Outcome::Status(outcome) => {
                if let Some(probe) = probe {
                    // The given endpoints define the cluster, whose id changes with a restore.
                    if let (Ok(answer), true) = (&*outcome, probe.is_given && !has_other_given) {
                        self.cluster_id = answer.status.header.map(|header| header.cluster_id);
                    }
                    probe.record(*outcome, self.cluster_id);
                }
                Call::Status
            }
            Outcome::Metrics(page) => {
                if let Some(probe) = probe.filter(|probe| probe.answer().is_some()) {
                    probe.metrics = page.and_then(|page| Metrics::parse(&page, probe.metrics.as_ref()));
                }
                Call::Metrics
            }
            Outcome::Members(members) => {
                if let Some(members) = members {
                    self.members = members;
                }
                Call::Members
            }
        };
        self.in_flight.remove(&(url, call));
    }

    /// Chooses the fittest member for reads. The present reader wins a tie, so that watches stay where they are.
    fn choose_reader(&mut self) {
        let applied =
            self.probes.iter().filter_map(Probe::answer).map(|answer| answer.status.raft_applied_index);
        let newest = applied.max().unwrap_or(0);
        let fitness = |probe: &Probe| match &probe.state {
            State::Answered(answer) => {
                let status = &answer.status;
                let serves =
                    !status.is_learner && status.conditions.iter().all(|one| one.r#type != "Repairing");
                let is_current = newest - status.raft_applied_index < READER_LAG_MAX;
                Some([serves, answer.round == self.round, status.leader != 0, is_current])
            }
            // A user who may not read the status may still read some keys.
            State::Refused(_) if probe.is_given => Some([false; 4]),
            State::Refused(_) | State::Pending | State::Failed(_) => None,
        };
        let is_present = |probe: &Probe| self.reader.as_ref().is_some_and(|reader| reader.url == probe.url);
        let candidates =
            self.probes.iter().rev().filter_map(|probe| Some((fitness(probe)?, is_present(probe), probe)));
        let best = candidates.max_by_key(|&(fitness, is_present, _)| (fitness, is_present));
        self.reader = best
            .and_then(|(_, _, probe)| Some(Reader { url: probe.url.clone(), client: probe.client.clone()? }));
    }

    /// Reads the member list, and probes the members that no given endpoint leads to.
    async fn discover(&mut self) {
        let reader = self.reader.iter().map(|reader| reader.url.clone()).collect::<Vec<_>>();
        self.poll(&reader, Call::Members).await;
        let given: Vec<_> =
            self.probes.iter().filter(|probe| probe.is_given).filter_map(|probe| probe.member_id).collect();
        let others = self
            .members
            .iter()
            .filter(|member| self.scope == Scope::AllMembers && !given.contains(&member.id));
        let urls = others.flat_map(|member| &member.client_ur_ls).filter(|url| may_dial(&self.client, url));
        let wanted: Vec<String> = urls.take(ADVERTISED_MAX).cloned().collect();
        self.probes.retain(|probe| probe.is_given || wanted.contains(&probe.url));
        let mut added = Vec::new();
        for url in wanted {
            if self.probes.iter().all(|probe| probe.url != url) {
                self.probes.push(Probe::new(&url, false, &self.client.with_timeout(self.timeout)));
                added.push(url);
            }
        }
        self.poll(&added, Call::Status).await;
    }

    fn publish(&mut self) {
        let reading = self.read_usage();
        if reading.origin == Origin::Sample && self.publisher.borrow().reading.origin != Origin::Sample {
            // The first note says what is read from a server that has no counters.
            reading.notes.iter().take(1).for_each(|note| cobra::print_diagnostic(top::escape_message(note)));
        }
        let mut cluster = Cluster::new(self.cluster_id, &self.members, &self.probes);
        self.repairs.update(&mut cluster, UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
        self.history.add(&cluster, &reading);
        let snapshot =
            Snapshot { cluster, history: self.history.clone(), reading, reader: self.reader.clone() };
        self.publisher.send_replace(Arc::new(snapshot));
    }

    /// Returns the newest usage figures. Restarts their source when a member is first reached, or is removed.
    fn read_usage(&mut self) -> Arc<Reading> {
        let known = self.probes.iter().filter(|probe| probe.is_given || probe.member_id.is_some());
        let endpoints: Vec<String> = known.map(|probe| probe.url.clone()).collect();
        if self.usage.as_ref().is_none_or(|(_, earlier)| *earlier != endpoints) {
            self.usage =
                Some((Source::start(self.client.clone(), endpoints.clone(), self.timeout), endpoints));
        }
        self.usage.as_ref().map_or_else(Arc::default, |(source, _)| source.readings().borrow().clone())
    }
}

async fn send(client: &Client, call: Call, round: u64) -> Outcome {
    match call {
        Call::Status => {
            let sent = Instant::now();
            let status = client.own_status().await;
            Outcome::Status(Box::new(status.map(|status| Answer { status, took: sent.elapsed(), round })))
        }
        Call::Metrics => Outcome::Metrics(client.metrics().await.ok()),
        Call::Members => {
            let list = client.member_list(MemberListRequest { linearizable: false }).await;
            Outcome::Members(list.ok().map(|list| list.members))
        }
    }
}

/// Returns the member to read from. Waits until every given endpoint has answered or failed once.
pub async fn reader(snapshots: &Snapshots) -> Result<Reader, String> {
    let mut snapshots = snapshots.clone();
    let settled =
        snapshots.wait_for(|snapshot| snapshot.reader.is_some() || snapshot.cluster.is_settled).await;
    let reader = settled.ok().and_then(|snapshot| snapshot.reader.clone());
    reader.ok_or_else(|| "No member answers. The overview shows why.".to_owned())
}

/// Returns once `reader` is no longer the member to read from.
pub async fn replaced(snapshots: &mut Snapshots, reader: &Reader) {
    let is_replaced =
        |snapshot: &Arc<Snapshot>| snapshot.reader.as_ref().is_none_or(|now| now.url != reader.url);
    if snapshots.wait_for(is_replaced).await.is_err() {
        // The monitor has ended, and the process is about to exit.
        std::future::pending::<()>().await;
    }
}

impl Reader {
    pub fn explain(&self, error: &client::Error) -> String {
        probe::explain(&self.url, error)
    }
}
