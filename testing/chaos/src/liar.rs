//! `--lie`: falsifies requests or responses, to test that the checkers detect it.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::operation::{Answer, Call, Event, Outcome, Revision};

/// The kind of falsification. A run has at most one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Lie {
    /// Linearizable reads are sent as serializable reads.
    StaleReads,
    /// One put is recorded as acknowledged but never sent.
    LosePut,
    /// One put is sent twice, and recorded once.
    RepeatPut,
    /// One watch event is dropped.
    DropEvent,
    /// One watch event is duplicated.
    RepeatEvent,
    /// Unasked progress notifications claim one revision too much.
    EarlyProgress,
    /// Unasked progress notifications claim ten revisions too few.
    LateProgress,
    /// Caches serve reads without waiting for the store's revision.
    StaleCache,
}

/// Sequence number of the put or watch response that is falsified.
const VICTIM: u64 = 400;

#[derive(Default)]
pub struct Liar {
    lie: Option<Lie>,
    puts: AtomicU64,
    responses: AtomicU64,
}

impl Liar {
    pub fn new(lie: Option<Lie>) -> Liar {
        Liar { lie, ..Liar::default() }
    }

    /// Returns the request to send instead of `call`, if any.
    pub fn falsify_call(&self, call: &Call) -> Option<Call> {
        match (self.lie?, call) {
            (Lie::StaleReads, Call::Range(range)) => {
                let mut range = range.clone();
                range.serializable = true;
                Some(Call::Range(range))
            }
            (Lie::LosePut, Call::Put(put)) if self.puts.fetch_add(1, Ordering::SeqCst) == VICTIM => {
                // Send a read instead. Its response is later turned into the put's acknowledgement.
                let span = crate::operation::Span::one(put.key.clone());
                Some(Call::Range(crate::operation::Range::of(span)))
            }
            _ => None,
        }
    }

    /// Returns whether to send `call` once more than is recorded.
    pub fn repeats(&self, call: &Call) -> bool {
        matches!((self.lie, call), (Some(Lie::RepeatPut), Call::Put(put)) if !put.ignore_value && put.lease == 0)
            && self.puts.fetch_add(1, Ordering::SeqCst) == VICTIM
    }

    pub fn falsify_outcome(&self, call: &Call, outcome: &mut Outcome) {
        let (Some(Lie::LosePut), Call::Put(_), Outcome::Answered { revision, answer }) =
            (self.lie, call, outcome)
        else {
            return;
        };
        if matches!(answer, Answer::Range { .. }) {
            *revision += 1;
            *answer = Answer::Put { prev: None };
        }
    }

    /// Returns the revision to record for a notification with the watcher's own id.
    pub fn falsify_progress(&self, revision: Revision) -> Revision {
        match self.lie {
            Some(Lie::EarlyProgress) => revision + 1,
            Some(Lie::LateProgress) => revision - 10,
            _ => revision,
        }
    }

    /// Returns the revision that a cache takes its watch to have reached.
    pub fn falsify_reached(&self, revision: Revision) -> Revision {
        if self.lie == Some(Lie::StaleCache) { Revision::MAX } else { revision }
    }

    /// Falsifies the events of a response.
    pub fn falsify_events(&self, events: &mut Vec<Event>) {
        let (Some(lie @ (Lie::DropEvent | Lie::RepeatEvent)), [.., last]) = (self.lie, &events[..]) else {
            return;
        };
        let last = last.clone();
        if self.responses.fetch_add(1, Ordering::SeqCst) != VICTIM {
            return;
        }
        match lie {
            Lie::DropEvent => {
                events.pop();
            }
            _ => events.push(last),
        }
    }
}
