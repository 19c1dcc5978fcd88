//! The lock around the lessor. The apply stage holds the lock for the whole of each request.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lease::Lessor;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;
use tokio::time::sleep;

/// A task blocks on the lock for at most `BLOCK_MAX`, then yields its thread for `PAUSE`.
const BLOCK_MAX: Duration = Duration::from_millis(1);
const PAUSE: Duration = Duration::from_millis(1);

pub struct SharedLessor {
    lessor: Mutex<Lessor>,
    /// Set if leadership was lost and the lessor has not been demoted yet.
    demotion_is_due: AtomicBool,
    /// Lets only one task at a time block on the lock.
    line: Semaphore,
}

impl SharedLessor {
    pub fn new(lessor: Lessor) -> SharedLessor {
        SharedLessor {
            lessor: Mutex::new(lessor),
            demotion_is_due: AtomicBool::new(false),
            line: Semaphore::new(1),
        }
    }

    /// Blocks until the lessor is free. Async tasks use [`Self::with_lock`] instead.
    pub fn lock(&self) -> MutexGuard<'_, Lessor> {
        self.demote_if_due(self.lessor.lock())
    }

    /// Runs a closure on the lessor without blocking a runtime thread for long. The apply stage may hold the
    /// lock while it deletes a million keys.
    pub async fn with_lock<T>(&self, action: impl FnOnce(&mut Lessor) -> T) -> T {
        if let Some(lessor) = self.lessor.try_lock() {
            return action(&mut self.demote_if_due(lessor));
        }
        let _first_in_line = self.line.acquire().await.expect("it is never closed");
        loop {
            if let Some(lessor) = self.lessor.try_lock_for(BLOCK_MAX) {
                return action(&mut self.demote_if_due(lessor));
            }
            sleep(PAUSE).await;
        }
    }

    /// Demotes the lessor without blocking the raft stage. If the lessor is locked, the next holder of the
    /// lock performs the demotion.
    pub fn demote(&self) {
        self.demotion_is_due.store(true, Ordering::SeqCst);
        if let Some(lessor) = self.lessor.try_lock() {
            drop(self.demote_if_due(lessor));
        }
    }

    fn demote_if_due<'a>(&self, mut lessor: MutexGuard<'a, Lessor>) -> MutexGuard<'a, Lessor> {
        if self.demotion_is_due.swap(false, Ordering::SeqCst) {
            lessor.demote();
        }
        lessor
    }
}
