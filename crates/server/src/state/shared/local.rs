//! The local member: its ids, configuration and environment, and the signal that stops it.

use std::sync::{Arc, Once};
use std::time::Duration;

use disk::Disk;
use membership::{ClusterId, Member, MemberId};
use mvcc::{MvccError, SourceError};
use tokio::sync::watch;

use crate::background::{Background, Bell};
use crate::config::Config;
use crate::error::Error;
use crate::network::Network;
use crate::state::clock::Clock;
use crate::state::conditions::Conditions;
use crate::state::damage::FileHealth;
use crate::state::failure::{Failure, FailureKind};
use crate::state::lost_data::Origin;
use crate::state::metrics::Metrics;
use crate::state::page_checks::PageChecks;
use crate::state::repair::RepairState;

/// The state that every part of a member needs. None of it is replicated.
pub struct Local {
    pub config: Config,
    pub member_id: MemberId,
    pub cluster_id: ClusterId,
    pub origin: Origin,
    /// Whether the member must ask its peers before it answers them (`tasks/newcomer.rs`). It has founded a cluster, has
    /// heard of no later term, and may repair itself.
    pub is_newcomer: bool,
    pub clock: Clock,
    pub disk: Arc<dyn Disk>,
    pub network: Arc<dyn Network>,
    pub background: Background,
    pub metrics: Metrics,
    pub page_checks: PageChecks,
    pub conditions: Conditions,
    pub file_health: watch::Sender<FileHealth>,
    /// Wakes the scrubber when `file_health` has a new suspicion.
    pub suspicion_bell: Bell,
    pub repair: RepairState,
    /// `Some` once the member begins to stop.
    pub stop: watch::Sender<Option<StopReason>>,
    /// Completes when the member has stopped for lost data.
    pub loss_reported: Once,
}

/// Why the member stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    Asked,
    Failed(Failure),
    /// The member was removed from its cluster.
    Removed,
    /// A repair continues at the next start, which should follow at once.
    Restart,
}

impl Local {
    /// Signals a fatal error. The owner of the member must then stop it and end the process.
    pub fn fail(&self, kind: FailureKind, error: String) {
        tracing::error!(reason = error, "the member stops, because it cannot go on without risking data");
        self.stop_with(StopReason::Failed(Failure { kind, error }));
    }

    /// Stops a member that was removed from its cluster. Compat: start scripts wait for the error's text.
    pub fn stop_as_removed(&self) {
        if self.stop.borrow().is_none() {
            let error = "the member has been permanently removed from the cluster";
            tracing::warn!(local_member_id = %self.member_id, error, "server error");
            tracing::warn!("data-dir used by this member must be removed");
        }
        self.stop_with(StopReason::Removed);
    }

    /// Signals the member to stop. Keeps the first reason if called again.
    pub fn stop_with(&self, reason: StopReason) {
        self.stop.send_if_modified(|stop| match stop {
            Some(_) => false,
            None => {
                *stop = Some(reason);
                true
            }
        });
    }

    /// Converts the error of a failed read. Reports a damaged page, and stops the member if intact pages
    /// contradict the key index.
    pub fn read_error(&self, error: MvccError) -> Error {
        match error {
            MvccError::Compacted { .. } => Error::Compacted,
            MvccError::FutureRevision { .. } => Error::FutureRevision,
            MvccError::LeaseNotFound(_) => Error::LeaseNotFound,
            MvccError::KeyNotFound => Error::KeyNotFound,
            MvccError::Source(SourceError::Unreadable(error)) => self.file_error(&error),
            MvccError::Source(error) => {
                self.fail(FailureKind::Database, format!("read the database file: {error}"));
                Error::Corrupt
            }
        }
    }

    /// Reports a page that a read could not use. Returns the error for the client.
    pub fn file_error(&self, error: &dyn std::fmt::Display) -> Error {
        self.suspect_damage(error.to_string());
        Error::Damaged
    }

    /// Returns whether no damage in the database file is suspected or confirmed.
    pub fn is_file_sound(&self) -> bool {
        matches!(*self.file_health.borrow(), FileHealth::Sound)
    }

    /// Counts and logs a request that exceeded `--warning-apply-duration` while it was applied or read.
    /// The time from arrival to answer has its own limit, `--warning-unary-request-duration`, which `api` checks.
    ///
    /// `describe` returns the request and the response as text. That can be costly, so `describe` runs only
    /// for a slow request.
    pub fn warn_when_slow(
        &self,
        took: Duration,
        prefix: &str,
        describe: impl FnOnce() -> (String, Option<String>),
    ) {
        let expected = self.config.warning_apply_duration;
        if took > expected {
            self.metrics.server.slow_apply.inc();
            let (request, response) = describe();
            tracing::warn!(
                ?took,
                expected_duration = ?expected,
                prefix,
                request,
                response,
                "apply request took too long"
            );
        }
    }

    /// Registers a new member, or its new URLs, with the network and the metrics.
    pub fn note_peer(&self, member: &Member) {
        let (me, id) = (self.member_id.to_string(), member.id.to_string());
        self.metrics.server.known_peers.with_label_values(&[&me, &id]).set(1);
        if member.id != self.member_id {
            self.network.set_peer(member.id, &member.peer_urls);
        }
    }

    /// Disconnects a removed member and updates the metrics.
    pub fn forget_peer(&self, id: MemberId) {
        let (me, gone) = (self.member_id.to_string(), id.to_string());
        self.metrics.server.known_peers.with_label_values(&[&me, &gone]).set(0);
        if id != self.member_id {
            self.network.remove_peer(id);
        }
    }
}
