//! Linearizable reads that wait for a read index, or for that index to be applied.
//!
//! The read index is at least the commit index at the arrival of the read. Once the read index is applied,
//! the published view can answer the read. A round is one request for a read index, and serves all reads that
//! are queued when the round starts.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use raft::Index;
use tokio::sync::oneshot;

use crate::error::Error;

/// The event that a read waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// A quorum has confirmed the leader.
    Confirmed,
    /// The leader is confirmed, and this member has applied the read index.
    Applied,
}

/// One waiting read, with the channel to its caller.
pub struct ReadWaiter {
    pub until: Until,
    answer: oneshot::Sender<Result<(), Error>>,
}

impl ReadWaiter {
    pub fn new(until: Until) -> (ReadWaiter, oneshot::Receiver<Result<(), Error>>) {
        let (answer, answered) = oneshot::channel();
        (ReadWaiter { until, answer }, answered)
    }

    /// Returns whether the caller has stopped waiting.
    pub fn is_closed(&self) -> bool {
        self.answer.is_closed()
    }
}

/// Reads that wait for the next request for a read index.
#[derive(Default)]
pub struct ReadQueue {
    waiting: Mutex<Vec<ReadWaiter>>,
}

impl ReadQueue {
    /// Queues a read. Returns `true` if the queue was empty; the caller must then notify the raft stage.
    pub fn enqueue(&self, waiter: ReadWaiter) -> bool {
        let mut waiting = self.waiting.lock();
        waiting.push(waiter);
        waiting.len() == 1
    }

    pub fn take(&self) -> Vec<ReadWaiter> {
        std::mem::take(&mut *self.waiting.lock())
    }

    /// Removes cancelled and timed-out reads.
    pub fn drop_abandoned(&self) {
        self.waiting.lock().retain(|waiter| !waiter.is_closed());
    }
}

/// Reads that wait for their read index to be applied.
#[derive(Default)]
pub struct ApplyWaiters {
    /// Keyed by read index. Several rounds may get the same index.
    by_index: Mutex<BTreeMap<Index, Vec<ReadWaiter>>>,
}

impl ApplyWaiters {
    /// Answers the reads at once if `index` is applied, and otherwise keeps them for [`Self::reached`].
    /// `applied` is called under the lock, so that a concurrent `reached` cannot miss them.
    pub fn wait(&self, index: Index, reads: Vec<ReadWaiter>, applied: impl FnOnce() -> Index) {
        let mut by_index = self.by_index.lock();
        if applied() >= index {
            drop(by_index);
            answer(reads, &Ok(()));
        } else {
            by_index.entry(index).or_default().extend(reads);
        }
    }

    /// Answers the reads whose read index is at most `applied`. Call this after publishing the view.
    pub fn reached(&self, applied: Index) {
        let mut by_index = self.by_index.lock();
        if by_index.first_key_value().is_none_or(|(index, _)| *index > applied) {
            return;
        }
        let later = by_index.split_off(&applied.next());
        let due = std::mem::replace(&mut *by_index, later);
        drop(by_index);
        for reads in due.into_values() {
            answer(reads, &Ok(()));
        }
    }

    /// Removes cancelled and timed-out reads.
    pub fn drop_abandoned(&self) {
        self.by_index.lock().retain(|_, reads| {
            reads.retain(|read| !read.is_closed());
            !reads.is_empty()
        });
    }

    /// Drops all reads; their callers learn that the server stopped.
    pub fn clear(&self) {
        self.by_index.lock().clear();
    }
}

/// Sends `result` to every read that is still waiting.
pub fn answer(reads: Vec<ReadWaiter>, result: &Result<(), Error>) {
    for read in reads {
        read.answer.send(result.clone()).ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_are_answered_once_their_index_is_applied() {
        let waiters = ApplyWaiters::default();
        let (first, mut first_answer) = ReadWaiter::new(Until::Applied);
        let (second, mut second_answer) = ReadWaiter::new(Until::Applied);
        waiters.wait(Index(5), vec![first], || Index(4));
        waiters.wait(Index(6), vec![second], || Index(4));
        waiters.reached(Index(4));
        assert!(first_answer.try_recv().is_err());
        waiters.reached(Index(5));
        assert_eq!(first_answer.try_recv(), Ok(Ok(())));
        assert!(second_answer.try_recv().is_err());
        let (late, mut late_answer) = ReadWaiter::new(Until::Applied);
        waiters.wait(Index(3), vec![late], || Index(5));
        assert_eq!(late_answer.try_recv(), Ok(Ok(())));
        waiters.wait(Index::MAX, vec![ReadWaiter::new(Until::Applied).0], || Index(5));
        waiters.drop_abandoned();
        assert_eq!(waiters.by_index.lock().len(), 1, "one waits for index 6 still");
    }

    #[test]
    fn only_the_first_read_of_a_round_wakes_raft() {
        let queue = ReadQueue::default();
        assert!(queue.enqueue(ReadWaiter::new(Until::Applied).0));
        assert!(!queue.enqueue(ReadWaiter::new(Until::Applied).0));
        assert_eq!(queue.take().len(), 2);
        assert!(queue.enqueue(ReadWaiter::new(Until::Applied).0));
        let (patient, _answer) = ReadWaiter::new(Until::Applied);
        queue.enqueue(patient);
        queue.drop_abandoned();
        assert_eq!(queue.take().len(), 1);
        queue.enqueue(ReadWaiter::new(Until::Applied).0);
        queue.drop_abandoned();
        assert!(queue.enqueue(ReadWaiter::new(Until::Applied).0), "the next one must wake raft");
    }
}
