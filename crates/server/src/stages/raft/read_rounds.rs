//! Rounds of linearizable reads. A round requests one read index for all reads queued before it began.

use std::collections::VecDeque;
use std::time::Duration;

use crate::state::read_waiters::ReadWaiter;

/// An unanswered read index request is repeated after this time.
/// Source: etcd `server/etcdserver/v3_server.go`.
pub const RETRY: Duration = Duration::from_millis(500);

/// After this time an unanswered round may be lost, and no longer delays the next round.
const LATE: Duration = Duration::from_millis(50);

/// Rounds in flight, oldest first. They are sent again to a new leader, so reads survive a failover.
#[derive(Default)]
pub struct ReadRounds {
    rounds: VecDeque<Round>,
}

struct Round {
    /// Identifies the round's request and its answer. Never reused, so that a late answer to another round
    /// cannot complete this round.
    context: u64,
    asked: Duration,
    waiters: Vec<ReadWaiter>,
}

impl ReadRounds {
    /// Returns whether the newest round is unanswered and was sent less than [`LATE`] ago.
    pub fn is_under_way(&self, now: Duration) -> bool {
        self.rounds.back().is_some_and(|round| now.saturating_sub(round.asked) < LATE)
    }

    pub fn begin(&mut self, context: u64, now: Duration, waiters: Vec<ReadWaiter>) {
        self.rounds.push_back(Round { context, asked: now, waiters });
    }

    /// Removes and returns the reads of the answered round and of all earlier rounds. Returns no reads for a
    /// duplicate answer.
    pub fn answered(&mut self, context: u64) -> Vec<ReadWaiter> {
        match self.rounds.iter().position(|round| round.context == context) {
            None => Vec::new(),
            Some(at) => self.rounds.drain(..=at).flat_map(|round| round.waiters).collect(),
        }
    }

    /// Returns the context to send again if an answer is overdue. Also drops abandoned rounds.
    pub fn due(&mut self, now: Duration) -> Option<u64> {
        self.forget_abandoned();
        let oldest = self.rounds.front()?;
        if now.saturating_sub(oldest.asked) < RETRY { None } else { self.ask_again(now) }
    }

    /// Returns the context to send to a new leader, if any read is still waiting.
    pub fn for_new_leader(&mut self, now: Duration) -> Option<u64> {
        self.forget_abandoned();
        self.ask_again(now)
    }

    /// Drops rounds without waiters. They would pile up while callers retry against an isolated leader.
    fn forget_abandoned(&mut self) {
        self.rounds.retain(|round| !round.waiters.iter().all(ReadWaiter::is_closed));
    }

    /// Restarts the timers of all rounds and returns the newest round's context. The answer to that round
    /// completes all rounds, so an isolated member with a hundred pending rounds repeats only one request.
    fn ask_again(&mut self, now: Duration) -> Option<u64> {
        for round in &mut self.rounds {
            round.asked = now;
        }
        self.rounds.back().map(|round| round.context)
    }

    /// Removes all rounds. Returns their number and their reads.
    pub fn take(&mut self) -> (usize, Vec<ReadWaiter>) {
        let rounds = std::mem::take(&mut self.rounds);
        (rounds.len(), rounds.into_iter().flat_map(|round| round.waiters).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::read_waiters::Until;

    #[test]
    fn an_answer_completes_earlier_rounds_and_a_late_one_is_ignored() {
        let mut rounds = ReadRounds::default();
        let receivers: Vec<_> = (1..=3)
            .map(|context| {
                let (waiter, receiver) = ReadWaiter::new(Until::Applied);
                rounds.begin(context, Duration::ZERO, vec![waiter]);
                receiver
            })
            .collect();
        assert_eq!(rounds.answered(2).len(), 2);
        assert!(rounds.answered(1).is_empty());
        assert_eq!(rounds.due(RETRY), Some(3));
        assert_eq!(rounds.due(RETRY), None, "asked a moment ago");
        assert_eq!(rounds.for_new_leader(RETRY), Some(3));
        drop(receivers);
        assert_eq!(rounds.for_new_leader(RETRY), None, "nobody waits");
    }

    #[test]
    fn only_the_newest_late_round_is_retried() {
        let mut rounds = ReadRounds::default();
        let mut receivers = Vec::new();
        let mut asked_again = Vec::new();
        // Ten rounds per second, none of them answered.
        for nth in 0..20 {
            let now = Duration::from_millis(100) * nth;
            asked_again.extend(rounds.due(now));
            let (waiter, receiver) = ReadWaiter::new(Until::Applied);
            rounds.begin(u64::from(nth), now, vec![waiter]);
            receivers.push(receiver);
        }
        assert_eq!(asked_again, [4, 9, 14]);
        assert_eq!(rounds.answered(14).len(), 15, "its answer serves those before it, too");
    }
}
