//! Reads what fills a store, for `top` and `ui`.
//!
//! Kelson's members keep counters, which [`counters`] fetches and merges. For any other server, [`estimate`] derives the
//! figures from ordinary reads and a watch. Neither needs a quorum, and neither writes.

mod counters;
mod estimate;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use client::Client;
use cobra::Exit;
use proto::etcdserverpb::{MemberListRequest, StatusResponse};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use top::Reading;

use self::counters::{Members, Round};
use crate::connection::{Session, may_dial};
use crate::hints;

/// The time between two readings.
const INTERVAL: Duration = Duration::from_secs(1);

/// While the figures are estimated, the endpoints are asked for counters this often, in case Kelson has started there.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

const NEEDS_ALL_KEYS: &str = "the usage covers all keys, so pass a --user who may read them all: root, or a user \
    whose role was given \"etcdctl role grant-permission ROLE read '' --prefix\"";

const NO_LEADER: &str = "The member that is read has no leader, so it misses the writes of the other members. If they \
    run, add them to --endpoints.";

/// Publishes about one reading per second until it is dropped.
pub struct Source {
    readings: watch::Receiver<Arc<Reading>>,
    task: JoinHandle<()>,
}

/// An endpoint, and a client that connects only to it.
#[derive(Clone)]
struct Server {
    endpoint: String,
    client: Client,
}

impl Source {
    /// Starts to read on the current runtime. `client` supplies the settings and the token, and `timeout` limits each
    /// call. After an error the source keeps trying.
    pub fn start(client: Client, endpoints: Vec<String>, timeout: Duration) -> Source {
        let (sender, readings) = watch::channel(Arc::default());
        let task = tokio::spawn(async move {
            let client = client.with_timeout(timeout);
            let dial = |endpoint: String| client.dial(&endpoint).map(|client| Server { endpoint, client });
            let error = match endpoints.into_iter().map(dial).collect::<Result<Vec<_>, _>>() {
                Ok(servers) if servers.is_empty() => client::Error::NoEndpoint,
                Ok(servers) => match publish(Members::new(servers), &sender).await {},
                Err(error) => error,
            };
            sender.send_replace(Arc::new(Reading { error: Some(error.to_string()), ..Reading::default() }));
        });
        Source { readings, task }
    }

    /// Returns the channel of the readings. It starts with an empty reading.
    pub fn readings(&self) -> watch::Receiver<Arc<Reading>> {
        self.readings.clone()
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Returns the configured endpoints and, if `is_cluster`, one client URL of each member. Needs no quorum.
pub async fn endpoints(session: &Session, client: &Client, is_cluster: bool) -> Result<Vec<String>, Exit> {
    let mut endpoints = session.endpoints().to_vec();
    if is_cluster {
        let client = client.with_deadline(session.deadline());
        let list = client.member_list(MemberListRequest { linearizable: false }).await.map_err(|error| {
            let error = top::escape_message(&error.to_string());
            Exit::error(format!("failed to fetch endpoints from etcd cluster member list: {error}"))
        })?;
        for member in list.members {
            if !member.client_ur_ls.iter().any(|url| endpoints.contains(url)) {
                endpoints.extend(member.client_ur_ls.into_iter().find(|url| may_dial(&client, url)));
            }
        }
    }
    Ok(endpoints)
}

async fn publish(mut members: Members, sender: &watch::Sender<Arc<Reading>>) -> Infallible {
    loop {
        let reading = match members.ask().await {
            Round::Counted(reading) => *reading,
            Round::Counting => {
                let progress = "The member has just started, and is still counting its keys.";
                Reading { progress: Some(progress.to_owned()), ..Reading::default() }
            }
            Round::Failed(error) => Reading { error: Some(error), ..Reading::clone(&sender.borrow()) },
            Round::NoCounters(servers) => tokio::select! {
                never = estimate::publish(servers, sender) => match never {},
                reading = wait_for_counters(&mut members) => reading,
            },
        };
        sender.send_replace(Arc::new(reading));
        sleep(INTERVAL).await;
    }
}

async fn wait_for_counters(members: &mut Members) -> Reading {
    loop {
        sleep(RECHECK_INTERVAL).await;
        if let Round::Counted(reading) = members.ask().await {
            return *reading;
        }
    }
}

/// Returns false for the empty status that stands for a failed call.
fn lacks_leader(status: &StatusResponse) -> bool {
    status.header.is_some() && status.leader == 0
}

impl Server {
    /// Describes a failed call to this server, with a hint if there is one.
    fn explain(&self, error: &client::Error) -> String {
        let text = error.to_string();
        let is_denied = ["permission denied", "user name is empty"]
            .iter()
            .any(|it| text.contains(&format!("etcdserver: {it}")));
        let hint = match is_denied {
            true => Some(NEEDS_ALL_KEYS.to_owned()),
            false => hints::for_error(&text, Some(&self.endpoint)),
        };
        cobra::hint::append(text, hint)
    }
}
