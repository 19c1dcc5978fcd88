//! Shows how snapshots fare, in metrics and in a condition, and paces the retries.

use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};
use server::{Condition, ConditionKind};

use super::{Context, Failure};
use crate::copy::CopyError;
use crate::member::Member;
use crate::metrics::register;

const RETRY_MIN: Duration = Duration::from_secs(1);
const UPLOAD_RETRY_MAX: Duration = Duration::from_secs(60);
/// Longer, because each attempt may write the whole database.
const COPY_RETRY_MAX: Duration = Duration::from_secs(5 * 60);

/// A start or an election leaves a member without a leader for less than this.
const ELECTION_PATIENCE: Duration = Duration::from_secs(30);

pub struct Metrics {
    pub next: IntGauge,
    last_success: IntGaugeVec,
    failures: IntCounterVec,
}

impl Metrics {
    pub fn new(registry: &Registry) -> Metrics {
        let opts = |name, help| Opts::new(format!("kelson_snapshot_{name}"), help);
        let next = opts("next_timestamp_seconds", "When the next scheduled snapshot is due.");
        let last_success = opts(
            "last_success_timestamp_seconds",
            "The time of the newest scheduled snapshot in this place, as far as this member knows; 0 without one.",
        );
        let failures = opts("failures_total", "Failed attempts to store a scheduled snapshot in this place.");
        Metrics {
            next: register(registry, IntGauge::with_opts(next)),
            last_success: register(registry, IntGaugeVec::new(last_success, &["place"])),
            failures: register(registry, IntCounterVec::new(failures, &["place"])),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Local,
    Remote,
}

impl Place {
    fn label(self) -> &'static str {
        match self {
            Place::Local => "local",
            Place::Remote => "remote",
        }
    }
}

/// The outcomes in one place.
pub struct Health {
    member: Arc<Member>,
    place: Place,
    last_success: IntGauge,
    failures: IntCounter,
    failing_since: Option<Instant>,
}

impl Health {
    pub fn new(context: &Context, place: Place) -> Health {
        let last_success = context.metrics.last_success.with_label_values(&[place.label()]);
        let failures = context.metrics.failures.with_label_values(&[place.label()]);
        Health { member: context.member.clone(), place, last_success, failures, failing_since: None }
    }

    /// Notes that the place holds a snapshot of this time.
    pub fn note_stored(&self, time: Timestamp) {
        self.last_success.set(time.as_second());
    }

    pub fn note_success(&mut self) {
        self.failing_since = None;
        self.member.server.conditions().end(ConditionKind::Snapshots, self.place.label());
    }

    /// Raises the condition. Returns the pause before the next attempt, which is as long as the failures have lasted.
    pub fn note_failure(&mut self, failure: &Failure) -> Duration {
        let lasted = self.failing_since.get_or_insert_with(Instant::now).elapsed();
        let lacks_quorum = matches!(failure, Failure::Copy(CopyError::Server(_)));
        if self.member.check_stop().is_break() || (lacks_quorum && lasted < ELECTION_PATIENCE) {
            return RETRY_MIN;
        }
        self.failures.inc();
        self.member.report(self.describe(failure));
        let is_copy = self.place == Place::Local && !lacks_quorum;
        lasted.clamp(RETRY_MIN, if is_copy { COPY_RETRY_MAX } else { UPLOAD_RETRY_MAX })
    }

    fn describe(&self, failure: &Failure) -> Condition {
        let message = match self.place {
            Place::Local => "a scheduled snapshot has failed",
            Place::Remote => "uploading or pruning snapshots has failed",
        };
        let help = match failure {
            Failure::Copy(CopyError::Unsound | CopyError::Server(_)) => {
                "see this member's other conditions. It takes a snapshot only of current and intact data"
            }
            Failure::Copy(CopyError::NoRoom { .. }) => {
                "free space there, or move --snapshot-dir to another disk; --snapshot-compress makes the copy \
                 smaller. etcdctl snapshot ls --snapshot-dir=DIR shows whether ended timelines take room"
            }
            Failure::Copy(CopyError::Io { .. }) | Failure::Files(_) => "fix what the error names",
        };
        let help = format!("{help}; the member tries again by itself, and keeps its last good snapshot");
        Condition::new(ConditionKind::Snapshots, message, help)
            .about(self.place.label())
            .summarised(failure.to_string())
    }
}
