//! Gives the sending of lists a low priority on the runtime, which has no priorities of its own.
//!
//! Encoding and encrypting a batch of pieces takes about 100 µs. With a hundred lists in the run queue, each step
//! of a small call would wait 10 ms. So when there are many lists, they take turns outside the run queue, and
//! each turn begins by yielding to all other ready tasks. A turn ends before the pieces are sent, so it never
//! waits for a client.

use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, ready};

use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

use crate::budget::Budget;
use crate::grpc::message::PIECE_BYTES;
use crate::http2_shim::BATCH_BYTES;

/// Up to this many lists are sent without turns, which cost a system call each.
const UNPACED_LISTS_MAX: usize = 12;
const PIECES_PER_TURN: usize = BATCH_BYTES / PIECE_BYTES;

static TURNS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(std::thread::available_parallelism().map_or(1, usize::from).div_ceil(2)));

pub(super) struct Pacing {
    budget: Arc<Budget>,
    pieces_left: usize,
    /// A task of its own, because a list that is no longer polled would otherwise keep its turn from all others.
    turn: Option<JoinHandle<()>>,
}

impl Pacing {
    pub(super) fn new(budget: Arc<Budget>) -> Pacing {
        Pacing { budget, pieces_left: PIECES_PER_TURN, turn: None }
    }

    /// Polls for permission to send one piece.
    pub(super) fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.pieces_left == 0 {
            self.pieces_left = PIECES_PER_TURN;
            if self.budget.lists() > UNPACED_LISTS_MAX {
                self.turn = Some(tokio::spawn(async {
                    let _turn = TURNS.acquire().await;
                    tokio::task::yield_now().await;
                }));
            }
        }
        if let Some(turn) = &mut self.turn {
            ready!(Pin::new(turn).poll(cx)).ok();
            self.turn = None;
        }
        self.pieces_left -= 1;
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[tokio::test]
    async fn lists_yield_only_when_there_are_many() {
        let budget = Budget::new(Some(1 << 30), &prometheus::Registry::new()).unwrap();
        let mut pacing = Pacing::new(Arc::clone(&budget));
        let mut yields =
            || (0..10).any(|_| pacing.poll_turn(&mut Context::from_waker(Waker::noop())).is_pending());
        let mut rooms: Vec<_> = (0..UNPACED_LISTS_MAX).map(|_| budget.try_reserve(1)).collect();
        assert!(!yields());
        rooms.push(budget.try_reserve(1));
        assert!(yields());

        // The list is not polled again, and still gives up its turn.
        tokio::time::timeout(std::time::Duration::from_secs(60), pacing.turn.unwrap())
            .await
            .unwrap()
            .unwrap();
    }
}
