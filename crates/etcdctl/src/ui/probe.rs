//! What the monitor knows about one endpoint, and the wording of failed calls.

use std::time::Duration;

use client::Client;
use proto::etcdserverpb::StatusResponse;

use super::metrics::Metrics;
use crate::hints;

pub struct Probe {
    pub url: String,
    /// Whether the operator named the endpoint. The others come from the member list.
    pub is_given: bool,
    /// Connects to this endpoint only. `None` if the client could not be made; `state` then has the reason.
    pub client: Option<Client>,
    pub state: State,
    /// The member that last answered here.
    pub member_id: Option<u64>,
    pub metrics: Option<Metrics>,
}

pub enum State {
    /// The first call has not ended yet.
    Pending,
    Answered(Box<Answer>),
    /// The member runs, but the caller may not read its status.
    Refused(String),
    Failed(String),
}

#[derive(Clone, Default)]
pub struct Answer {
    pub status: StatusResponse,
    pub took: Duration,
    /// The monitor's round in which the call was sent.
    pub round: u64,
}

impl Probe {
    pub fn new(url: &str, is_given: bool, client: &Client) -> Probe {
        let (client, state) = match client.dial(url) {
            Ok(client) => (Some(client), State::Pending),
            Err(error) => (None, State::Failed(error.to_string())),
        };
        Probe { url: url.to_owned(), is_given, client, state, member_id: None, metrics: None }
    }

    pub fn answer(&self) -> Option<&Answer> {
        match &self.state {
            State::Answered(answer) => Some(answer),
            State::Pending | State::Refused(_) | State::Failed(_) => None,
        }
    }

    /// Records the outcome of a Status call. An answer from a cluster other than `cluster_id` counts as a failure.
    pub fn record(&mut self, outcome: Result<Answer, client::Error>, cluster_id: Option<u64>) {
        self.state = match outcome {
            Ok(answer) => match answer.status.header.unwrap_or_default() {
                header if cluster_id.is_some_and(|id| id != header.cluster_id) => {
                    self.member_id = None;
                    State::Failed(format!(
                        "{} belongs to another cluster ({:x})",
                        self.url, header.cluster_id
                    ))
                }
                header => {
                    self.member_id = Some(header.member_id);
                    State::Answered(Box::new(answer))
                }
            },
            Err(error) if is_refusal(&error) => State::Refused(explain(&self.url, &error)),
            Err(error) => State::Failed(explain(&self.url, &error)),
        };
        if matches!(self.state, State::Failed(_)) {
            self.metrics = None;
        }
    }
}

/// Returns whether a member rejected the caller's credentials, or found them insufficient.
pub fn is_refusal(error: &client::Error) -> bool {
    const TEXTS: [&str; 5] = [
        "permission denied",
        "user name is empty",
        "user name not found",
        "invalid auth token",
        "authentication failed",
    ];
    let text = error.to_string();
    TEXTS.iter().any(|part| text.contains(&format!("etcdserver: {part}")))
}

/// Describes the failure of a call to `url`, with the hint that other commands give.
pub fn explain(url: &str, error: &client::Error) -> String {
    let message = error.to_string();
    match hints::for_error(&message, Some(url)) {
        // This hint names the endpoint and the cause, so the error's own text adds nothing.
        Some(hint) if matches!(error, client::Error::DeadlineExceeded { .. }) => hint,
        Some(hint) => format!("{message}: {hint}"),
        None if is_refusal(error) => {
            format!(
                "{message}: start \"etcdctl ui\" with the --user or --cert of a user who has the permission"
            )
        }
        None => message,
    }
}
