//! Applies one committed request, records its metrics and prepares the answer for its proposer.

use std::time::Instant;

use apply::{ApplyError, Command, Fatal, OpOutcome, Outcome, Request, TxnOutcome};
use bytes::Bytes;
use mvcc::{Answer, MvccError};
use proto::etcdserverpb::alarm_request::AlarmAction;
use raft::Index;

use super::auth_log::AuthChange;
use super::{ApplyStage, V2_REQUESTS_END};
use crate::config::Maintenance;
use crate::error::Error;
use crate::state::quota;
use crate::state::tokens::TokenChange;

impl ApplyStage {
    pub(super) fn apply_request(&mut self, index: Index, data: Bytes) -> Result<(), Fatal> {
        let started = Instant::now();
        // Only clusters older than 3.6 write v2 requests.
        let is_old = self.state.cluster.version().is_none_or(|version| version < V2_REQUESTS_END);
        if is_old && apply::is_v2(&data) {
            self.last_v2_request = Some(index);
        }
        let Request { id, caller, command } = Request::decode(data).map_err(Fatal::Command)?;
        let awaited = self.shared.in_flight.waiters.is_awaited(id);
        let name = command.name();
        let alarm_action = match &command {
            Command::Alarm(request) => AlarmAction::try_from(request.action).ok(),
            _ => None,
        };
        let token_change = TokenChange::of(&command, index);
        let auth_change = AuthChange::of(&command, &self.state.auth);
        let over_quota =
            !quota::has_room(&self.shared.local.config, &self.shared.files, quota::cost(&command));
        let answer = if awaited { Answer::Wanted } else { Answer::Unwanted };
        let applied = {
            let mut lessor = self.shared.store.lessor.lock();
            let applied = self.state.apply(&mut lessor, &caller, command, answer)?;
            if let Ok(Outcome::LeaseGrant { .. }) = applied {
                lessor.start_granted(self.shared.local.clock.now());
            }
            applied
        };
        if let Ok(outcome) = &applied {
            self.count(outcome, alarm_action);
            if let Some(change) = token_change {
                self.shared.accounts.tokens.apply(change, &self.shared.local.clock);
            }
            auth_change.inspect(|change| change.log(&self.state.auth));
        }
        let success = if applied.is_ok() { "true" } else { "false" };
        let metrics = &self.shared.local.metrics.server;
        let took = started.elapsed();
        metrics.apply_duration.with_label_values(&["v3", name, success]).observe(took.as_secs_f64());
        // Timed per request, because a healthy batch of thousands of requests may exceed the threshold of the
        // warning.
        self.shared.local.warn_when_slow(took, "", || (name.to_owned(), None));
        let applied = applied.map_err(answer_error);
        // Compat: etcd logs no failure for a request that names a compacted revision.
        if let Err(error) = &applied
            && *error != Error::Compacted
        {
            tracing::warn!(?took, request = name, response = "", %error, "failed to apply request");
        }
        // Compat: the write is applied even though its proposer gets a quota error. Each member checks its
        // own quota, also for writes proposed elsewhere.
        if over_quota && applied.is_ok() {
            self.shared
                .files
                .no_space_alarm_wanted
                .send_if_modified(|is_wanted| !std::mem::replace(is_wanted, true));
        }
        if !awaited {
            return Ok(());
        }
        let answer = match applied {
            Ok(_) if over_quota => Err(Error::NoSpace),
            applied => applied,
        };
        self.answers.push((id, answer));
        Ok(())
    }

    fn count(&self, outcome: &Outcome, alarm_action: Option<AlarmAction>) {
        let metrics = &self.shared.local.metrics.mvcc;
        match outcome {
            Outcome::Range(_) => metrics.range.inc(),
            Outcome::Put(_) => metrics.put.inc(),
            Outcome::DeleteRange(_) => metrics.delete.inc(),
            Outcome::Txn { txn, .. } => {
                let mut operations = Operations::default();
                operations.add(txn);
                self.count_operations(&operations);
            }
            Outcome::LeaseRevoke { deletes, .. } => {
                self.count_operations(&Operations { deletes: *deletes, ..Operations::default() });
            }
            Outcome::Alarm(alarms) => {
                let is_automatic = self.shared.local.config.maintenance == Maintenance::Auto;
                for alarm in alarms {
                    let labels = [&alarm.member.to_string()[..], alarm.kind.name()];
                    let gauge = self.shared.local.metrics.server.alarms.with_label_values(&labels);
                    match alarm_action {
                        // Compat: counted even if the alarm was already active.
                        Some(AlarmAction::Activate) => gauge.inc(),
                        // Concurrent writes may each raise the alarm and increment the gauge. Reset the
                        // gauge, so that a monitoring alert ends when the alarm is disarmed.
                        Some(AlarmAction::Deactivate) if is_automatic => gauge.set(0),
                        Some(AlarmAction::Deactivate) => gauge.dec(),
                        Some(AlarmAction::Get) | None => {}
                    }
                }
            }
            Outcome::Compaction
            | Outcome::LeaseGrant { .. }
            | Outcome::LeaseCheckpoint
            | Outcome::Done
            | Outcome::Auth(_) => {}
        }
    }

    /// Counts the operations of one transaction. Compat: a single operation does not count as a transaction.
    fn count_operations(&self, Operations { ranges, puts, deletes }: &Operations) {
        let metrics = &self.shared.local.metrics.mvcc;
        metrics.range.inc_by(*ranges);
        metrics.put.inc_by(*puts);
        metrics.delete.inc_by(*deletes);
        if ranges + puts + deletes > 1 {
            metrics.txn.inc();
        }
    }
}

/// Counts of the operations that a transaction executed.
#[derive(Default)]
struct Operations {
    ranges: u64,
    puts: u64,
    deletes: u64,
}

impl Operations {
    fn add(&mut self, txn: &TxnOutcome) {
        for response in &txn.responses {
            match response {
                OpOutcome::Range(_) => self.ranges += 1,
                OpOutcome::Put(_) => self.puts += 1,
                OpOutcome::DeleteRange(_) => self.deletes += 1,
                OpOutcome::Txn(nested) => self.add(nested),
            }
        }
    }
}

fn answer_error(error: ApplyError) -> Error {
    match error {
        ApplyError::Mvcc(MvccError::Compacted { .. }) => Error::Compacted,
        ApplyError::Mvcc(MvccError::FutureRevision { .. }) => Error::FutureRevision,
        ApplyError::Mvcc(MvccError::LeaseNotFound(_)) | ApplyError::LeaseNotFound => Error::LeaseNotFound,
        ApplyError::Mvcc(MvccError::KeyNotFound) => Error::KeyNotFound,
        // `Source` never gets here: a read error while applying stops the member.
        ApplyError::Mvcc(MvccError::Source(_)) | ApplyError::Corrupt => Error::Corrupt,
        ApplyError::LeaseExists => Error::LeaseExists,
        ApplyError::LeaseTtlTooLarge => Error::LeaseTtlTooLarge,
        ApplyError::NoSpace => Error::NoSpace,
        ApplyError::Auth(error) => Error::Auth(error),
    }
}
