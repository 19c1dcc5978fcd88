//! Decides when waiting batches are folded into the database file.
//!
//! A fold costs two syncs and several pages, however little it holds, and the log already has the data. So small folds
//! draw on an allowance. Once a steady trickle of writes has used it up, they share one fold every [`EARNING_TIME`].

use std::time::Duration;

use storage::Bucket;

use crate::config::Config;
use crate::state::inputs::Batch;

/// The time from a write to its fold, unless the fold is postponed. Source: etcd `server/storage/backend/backend.go`.
const INTERVAL: Duration = Duration::from_millis(100);

/// This many small folds in a row are made after [`INTERVAL`].
const ALLOWANCE: u32 = 20;
const EARNING_TIME: Duration = Duration::from_secs(5);

/// A fold of this many bytes is not small, because its own pages add little to them.
const LARGE_BYTES: u64 = 256 << 10;
/// A fold of a thousandth of the quota is not small either, because the quota is judged by the file's pages.
const LARGE_QUOTA_DIVISOR: u64 = 1000;

/// How many times per interval the waiting batches are measured.
const POLLS_PER_INTERVAL: u32 = 4;
/// How often the waiting batches are measured while their fold is postponed.
const POSTPONED_POLL: Duration = Duration::from_millis(250);

/// A summary of the waiting batches.
#[derive(Clone, Copy, Default)]
struct Waiting {
    since: Duration,
    operations: usize,
    bytes: u64,
    /// Whether a batch changes more than keys and leases, or starts a compaction.
    is_urgent: bool,
}

pub struct Cadence {
    interval: Duration,
    operations_max: usize,
    large_bytes: u64,
    /// `false` if the operator has chosen the interval.
    may_postpone: bool,
    waiting: Option<Waiting>,
    /// The time at which the allowance will be full again.
    full_at: Duration,
}

impl Cadence {
    pub fn new(config: &Config) -> Cadence {
        Cadence {
            interval: config.backend_batch_interval.unwrap_or(INTERVAL),
            operations_max: config.backend_batch_limit,
            large_bytes: config
                .quota()
                .map_or(LARGE_BYTES, |it| LARGE_BYTES.min(it.unsigned_abs() / LARGE_QUOTA_DIVISOR)),
            may_postpone: config.backend_batch_interval.is_none(),
            waiting: None,
            full_at: Duration::ZERO,
        }
    }

    /// Counts a batch that begins to wait.
    pub fn add(&mut self, batch: &Batch, now: Duration) {
        let waiting = self.waiting.get_or_insert(Waiting { since: now, ..Waiting::default() });
        waiting.operations += batch.operations();
        waiting.bytes +=
            batch.chunk.iter().flat_map(|it| it.records()).map(|it| it.value.len() as u64).sum::<u64>();
        waiting.is_urgent |= batch.compaction.is_some()
            || batch.conf_state.is_some()
            || batch.writes.iter().any(|write| write.bucket != Bucket::Lease);
    }

    /// Notes that only the batches in `rest` are still waiting.
    pub fn restart(&mut self, rest: &[Batch], now: Duration) {
        self.waiting = None;
        rest.iter().for_each(|batch| self.add(batch, now));
    }

    /// Takes one fold from the allowance if the waiting batches need that, and the allowance has one left.
    pub fn charge(&mut self, now: Duration) {
        if self.waiting.is_some_and(|waiting| self.is_small(waiting)) && now >= self.next_allowed() {
            self.full_at = self.full_at.max(now) + EARNING_TIME;
        }
    }

    pub fn is_due(&self, now: Duration) -> bool {
        self.due_at().is_some_and(|due| due <= now)
    }

    /// Returns whether batches have waited for their interval, and only the allowance holds them back.
    pub fn is_postponed(&self, now: Duration) -> bool {
        self.waiting.is_some_and(|waiting| now >= waiting.since.saturating_add(self.interval))
            && !self.is_due(now)
    }

    /// Returns the time until the batches should be looked at again, or `None` if none waits.
    pub fn next_check_in(&self, now: Duration) -> Option<Duration> {
        let prompt = self.waiting?.since.saturating_add(self.interval);
        Some(match self.due_at()? {
            due if due <= prompt => due.saturating_sub(now).min(self.interval / POLLS_PER_INTERVAL),
            _ if now < prompt => prompt - now,
            due => due.saturating_sub(now).min(POSTPONED_POLL),
        })
    }

    fn due_at(&self) -> Option<Duration> {
        let waiting = self.waiting?;
        let prompt = waiting.since.saturating_add(self.interval);
        Some(match waiting {
            _ if waiting.operations >= self.operations_max => waiting.since,
            _ if self.is_small(waiting) => prompt.max(self.next_allowed()),
            _ => prompt,
        })
    }

    fn is_small(&self, waiting: Waiting) -> bool {
        self.may_postpone && !waiting.is_urgent && waiting.bytes < self.large_bytes
    }

    fn next_allowed(&self) -> Duration {
        self.full_at.saturating_sub(EARNING_TIME * (ALLOWANCE - 1))
    }
}

#[cfg(test)]
mod tests {
    use storage::{Applied, Write};

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn cadence(interval: Option<Duration>) -> Cadence {
        Cadence::new(&Config { backend_batch_interval: interval, ..Config::single("m", "/".into()) })
    }

    fn batch(bucket: Bucket) -> Batch {
        let writes = vec![Write { bucket, key: "k".into(), value: None }];
        Batch {
            chunk: None,
            writes,
            applied: Applied::default(),
            conf_state: None,
            compaction: None,
            unfolded: None,
        }
    }

    /// Adds a batch every 200 ms in `span_ms`, and returns the times of the folds in ms.
    fn trickle(cadence: &mut Cadence, span_ms: std::ops::Range<u32>) -> Vec<u32> {
        let mut folds_at = |ms: &u32| {
            let now = MS * *ms;
            if ms.is_multiple_of(200) {
                cadence.add(&batch(Bucket::Lease), now);
            }
            let is_due = cadence.is_due(now);
            if is_due {
                cadence.charge(now);
                cadence.restart(&[], now);
            }
            is_due
        };
        span_ms.filter(|ms| folds_at(ms)).collect()
    }

    #[test]
    fn twenty_folds_are_prompt_and_one_more_is_earned_every_five_seconds() {
        let mut cadence = cadence(None);
        let prompt: Vec<u32> = (0..20).map(|count| 100 + 200 * count).collect();
        assert_eq!(trickle(&mut cadence, 0..15_101), [&prompt[..], &[5_100, 10_100, 15_100]].concat());
        // However long the rest was, the allowance is twenty again.
        assert_eq!(trickle(&mut cadence, 1_000_000..1_005_000).len(), 20);
    }

    #[test]
    fn an_interval_that_the_operator_has_set_is_always_kept() {
        assert_eq!(trickle(&mut cadence(Some(INTERVAL)), 0..20_000).len(), 100);
    }

    #[test]
    fn many_bytes_many_operations_and_changes_of_members_end_a_postponement() {
        let changes: [fn(&mut Cadence); 3] = [
            |cadence| cadence.waiting.as_mut().unwrap().bytes = LARGE_BYTES,
            |cadence| cadence.waiting.as_mut().unwrap().operations = 10_000,
            |cadence| cadence.add(&batch(Bucket::Members), MS * 6_000),
        ];
        for change in changes {
            let (mut cadence, now) = (cadence(None), MS * 6_000);
            trickle(&mut cadence, 0..6_000);
            assert!(cadence.is_postponed(now) && !cadence.is_due(now));
            assert_eq!(cadence.next_check_in(now), Some(POSTPONED_POLL));
            change(&mut cadence);
            assert!(cadence.is_due(now) && !cadence.is_postponed(now));
        }
    }
}
