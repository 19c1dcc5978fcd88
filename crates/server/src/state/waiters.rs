//! The callers that wait for their proposals.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use raft::Term;
use tokio::sync::oneshot;

/// Limit on the bytes of requests that are kept in order to propose them again. Further requests are proposed only once.
const KEPT_BYTES_MAX: usize = 64 << 20;

/// Waiting callers by request id. The apply stage answers them. A caller that gives up removes its own entry.
pub struct Waiters<T> {
    by_id: Mutex<HashMap<u64, Waiter<T>>>,
    kept_bytes: Arc<AtomicUsize>,
}

struct Waiter<T> {
    answer: oneshot::Sender<T>,
    /// The term in which the proposal was passed to raft; zero until then, and again once it is known to be lost.
    term: Term,
    /// The request, if only the leader of `term` can append it.
    kept: Option<Kept>,
}

/// A request that counts against [`KEPT_BYTES_MAX`] until it is dropped.
struct Kept {
    data: Bytes,
    kept_bytes: Arc<AtomicUsize>,
}

impl Drop for Kept {
    fn drop(&mut self) {
        self.kept_bytes.fetch_sub(self.data.len(), Ordering::Relaxed);
    }
}

impl<T> Default for Waiters<T> {
    fn default() -> Waiters<T> {
        Waiters { by_id: Mutex::new(HashMap::new()), kept_bytes: Arc::default() }
    }
}

impl<T: Clone> Waiters<T> {
    pub fn register(&self, id: u64) -> oneshot::Receiver<T> {
        let (answer, receiver) = oneshot::channel();
        let earlier = self.by_id.lock().insert(id, Waiter { answer, term: Term::ZERO, kept: None });
        assert!(earlier.is_none(), "request id {id:x} drawn twice");
        receiver
    }

    /// Records that the proposal is passed to raft in `term`. Returns `false` if its caller has given up. The
    /// proposal must then be dropped, because the caller may have reported it as never proposed.
    ///
    /// Pass the `request` if only the leader of `term` can append it. [`Waiters::take_lost`] may then return it.
    #[must_use]
    pub fn note_proposed(&self, id: u64, term: Term, request: Option<&Bytes>) -> bool {
        let mut by_id = self.by_id.lock();
        let Some(waiter) = by_id.get_mut(&id) else { return false };
        let fits = |data: &&Bytes| self.kept_bytes.load(Ordering::Relaxed) + data.len() <= KEPT_BYTES_MAX;
        waiter.term = term;
        waiter.kept = request.filter(fits).map(|data| {
            self.kept_bytes.fetch_add(data.len(), Ordering::Relaxed);
            Kept { data: data.clone(), kept_bytes: self.kept_bytes.clone() }
        });
        true
    }

    /// Returns the kept requests of terms before `term`, in order of id, and counts them as not proposed. Call this only
    /// once an entry of `term` is applied and all callers of applied entries are answered.
    pub fn take_lost(&self, term: Term) -> Vec<(u64, Bytes)> {
        let mut lost = Vec::new();
        for (id, waiter) in self.by_id.lock().iter_mut().filter(|(_, waiter)| waiter.term < term) {
            if let Some(kept) = waiter.kept.take() {
                waiter.term = Term::ZERO;
                lost.push((*id, kept.data.clone()));
            }
        }
        lost.sort_unstable_by_key(|(id, _)| *id);
        lost
    }

    /// Drops the kept requests, so that none of them is proposed again.
    pub fn drop_requests(&self) {
        self.by_id.lock().values_mut().for_each(|waiter| waiter.kept = None);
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
        assert!(waiters.note_proposed(1, Term(4), None) && waiters.note_proposed(2, Term(5), None));
        assert_eq!(waiters.answer_older(Term(5), &"lost"), 1);
        assert_eq!(receivers[0].try_recv(), Ok("lost"));
        assert!(receivers[1].try_recv().is_err() && receivers[2].try_recv().is_err());
        assert_eq!(waiters.count(), 2);
    }

    #[test]
    fn only_kept_requests_of_older_terms_are_proposed_again() {
        let waiters: Waiters<&str> = Waiters::default();
        let _receivers: Vec<_> = (1..=5).map(|id| waiters.register(id)).collect();
        let half = Bytes::from(vec![0; KEPT_BYTES_MAX / 2]);
        let lost = |term| waiters.take_lost(Term(term)).into_iter().map(|(id, _)| id).collect::<Vec<_>>();
        for (id, term, request) in
            [(1, 4, Some(&half)), (2, 4, None), (3, 5, Some(&half)), (4, 4, Some(&half))]
        {
            assert!(waiters.note_proposed(id, Term(term), request));
        }
        assert_eq!(lost(5), [1], "4 exceeded the limit");
        assert_eq!(waiters.answer_older(Term(5), &"unknown"), 2);
        assert!(waiters.note_proposed(5, Term(5), Some(&half)));
        assert_eq!(lost(6), [3, 5]);
        assert!(waiters.note_proposed(3, Term(6), Some(&half)));
        waiters.drop_requests();
        assert!(lost(7).is_empty());
    }

    #[test]
    fn answer_before_skips_requests_that_were_not_proposed() {
        let waiters: Waiters<&str> = Waiters::default();
        let mut receivers: Vec<_> = (1..=3).map(|id| waiters.register(id)).collect();
        assert!(waiters.note_proposed(2, Term(5), None) && waiters.note_proposed(3, Term(5), None));
        assert_eq!(waiters.answer_before(3, &"unknown"), 1);
        assert_eq!(receivers[1].try_recv(), Ok("unknown"));
        assert!(receivers[0].try_recv().is_err() && receivers[2].try_recv().is_err());
    }

    #[test]
    fn an_abandoned_request_is_never_proposed() {
        let waiters: Waiters<&str> = Waiters::default();
        let _receivers: Vec<_> = (1..=2).map(|id| waiters.register(id)).collect();
        assert!(waiters.note_proposed(1, Term(4), None));
        assert!(!waiters.forget(1), "it may be applied");
        assert!(waiters.forget(2));
        assert!(!waiters.note_proposed(2, Term(4), None));
    }
}
