//! The callers that wait for their proposals.

use std::collections::HashMap;

use parking_lot::Mutex;
use raft::Term;
use tokio::sync::oneshot;

/// Waiting callers by request id. The apply stage answers them. A caller that gives up removes its own entry.
pub struct Waiters<T> {
    by_id: Mutex<HashMap<u64, Waiter<T>>>,
}

struct Waiter<T> {
    answer: oneshot::Sender<T>,
    /// The term in which the proposal was passed to raft; zero until then.
    term: Term,
}

impl<T> Default for Waiters<T> {
    fn default() -> Waiters<T> {
        Waiters { by_id: Mutex::new(HashMap::new()) }
    }
}

impl<T: Clone> Waiters<T> {
    pub fn register(&self, id: u64) -> oneshot::Receiver<T> {
        let (answer, receiver) = oneshot::channel();
        let earlier = self.by_id.lock().insert(id, Waiter { answer, term: Term::ZERO });
        assert!(earlier.is_none(), "request id {id:x} drawn twice");
        receiver
    }

    /// Records that the proposal is passed to raft in `term`. Returns `false` if its caller has given up. The
    /// proposal must then be dropped, because the caller may have reported it as never proposed.
    #[must_use]
    pub fn note_proposed(&self, id: u64, term: Term) -> bool {
        let mut by_id = self.by_id.lock();
        let waiter = by_id.get_mut(&id);
        waiter.map(|waiter| waiter.term = term).is_some()
    }

    /// Returns whether a local caller waits for `id`. If not, the response need not be built.
    pub fn is_awaited(&self, id: u64) -> bool {
        self.by_id.lock().contains_key(&id)
    }

    pub fn answer(&self, id: u64, answer: T) {
        if let Some(waiter) = self.by_id.lock().remove(&id) {
            // The caller may have just given up.
            waiter.answer.send(answer).ok();
        }
    }

    /// Answers the proposals passed to raft before `term`. Returns their number.
    pub fn answer_older(&self, term: Term, answer: &T) -> usize {
        self.answer_proposed(answer, |_, proposed_in| proposed_in < term)
    }

    /// Answers the proposals passed to raft that have an id below `limit`. Returns their number.
    pub fn answer_before(&self, limit: u64, answer: &T) -> usize {
        self.answer_proposed(answer, |id, _| id < limit)
    }

    /// Answers the matching proposals that were passed to raft, in order of id.
    fn answer_proposed(&self, answer: &T, is_meant: impl Fn(u64, Term) -> bool) -> usize {
        let mut by_id = self.by_id.lock();
        let mut meant: Vec<u64> = by_id
            .iter()
            .filter(|(id, waiter)| waiter.term > Term::ZERO && is_meant(**id, waiter.term))
            .map(|(id, _)| *id)
            .collect();
        meant.sort_unstable();
        for id in &meant {
            if let Some(waiter) = by_id.remove(id) {
                waiter.answer.send(answer.clone()).ok();
            }
        }
        meant.len()
    }

    /// Removes a waiter. Returns `true` if its proposal was not passed to raft; the proposal then never will be.
    pub fn forget(&self, id: u64) -> bool {
        self.by_id.lock().remove(&id).is_some_and(|waiter| waiter.term == Term::ZERO)
    }

    pub fn count(&self) -> usize {
        self.by_id.lock().len()
    }

    /// Drops every waiter. The callers' receivers report that the server stopped.
    pub fn clear(&self) {
        self.by_id.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_term_fails_only_proposals_of_older_terms() {
        let waiters: Waiters<&str> = Waiters::default();
        let mut receivers: Vec<_> = (1..=3).map(|id| waiters.register(id)).collect();
        assert!(waiters.note_proposed(1, Term(4)) && waiters.note_proposed(2, Term(5)));
        assert_eq!(waiters.answer_older(Term(5), &"lost"), 1);
        assert_eq!(receivers[0].try_recv(), Ok("lost"));
        assert!(receivers[1].try_recv().is_err() && receivers[2].try_recv().is_err());
        assert_eq!(waiters.count(), 2);
    }

    #[test]
    fn answer_before_skips_requests_that_were_not_proposed() {
        let waiters: Waiters<&str> = Waiters::default();
        let mut receivers: Vec<_> = (1..=3).map(|id| waiters.register(id)).collect();
        assert!(waiters.note_proposed(2, Term(5)) && waiters.note_proposed(3, Term(5)));
        assert_eq!(waiters.answer_before(3, &"unknown"), 1);
        assert_eq!(receivers[1].try_recv(), Ok("unknown"));
        assert!(receivers[0].try_recv().is_err() && receivers[2].try_recv().is_err());
    }

    #[test]
    fn an_abandoned_request_is_never_proposed() {
        let waiters: Waiters<&str> = Waiters::default();
        let _receivers: Vec<_> = (1..=2).map(|id| waiters.register(id)).collect();
        assert!(waiters.note_proposed(1, Term(4)));
        assert!(!waiters.forget(1), "it may be applied");
        assert!(waiters.forget(2));
        assert!(!waiters.note_proposed(2, Term(4)));
    }
}
