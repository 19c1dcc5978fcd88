//! The memory budget of all large responses. docs/overload.md describes it for operators.
//!
//! An eighth is set aside for short lists and another for watch history, so that neither waits for long lists.
//! The rest is the main share, which lists get in order of arrival. A list holds no [`Room`] while it waits for
//! one, so lists cannot deadlock.

pub(crate) mod memory_limit;
mod metrics;
#[cfg(test)]
mod tests;
mod watches;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::Registry;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::metrics::BudgetMetrics;

/// The most memory with which a response counts as a small read or a short list.
pub(crate) const SHORT_BYTES_MAX: usize = 4 << 20;
/// The least memory that paused streams may keep outside the lists' shares. It is the default for a small machine.
const PAUSED_BYTES_MIN: usize = 32 << 20;
const WAIT_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Budget {
    main_bytes_max: usize,
    /// The size of each of the shares that are set aside.
    side_bytes_max: usize,
    ledger: Mutex<Ledger>,
    /// The number of [`Waiting`] guards.
    waiting: watch::Sender<usize>,
    pub(crate) metrics: BudgetMetrics,
}

#[derive(Default)]
struct Ledger {
    short: Total,
    main: Total,
    exempt: Total,
    /// The waiting lists with their bytes, by ticket. Only the first may take room from the main share.
    queue: BTreeMap<u64, (usize, Arc<Notify>)>,
    next_ticket: u64,
}

#[derive(Default)]
struct Total {
    rooms: usize,
    bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Share {
    Short,
    Main,
    /// For responses that must not wait, and copies of short ones. It reduces the main share, but a list
    /// beside it still counts as alone.
    Exempt,
}

impl Ledger {
    fn total(&mut self, share: Share) -> &mut Total {
        match share {
            Share::Short => &mut self.short,
            Share::Main => &mut self.main,
            Share::Exempt => &mut self.exempt,
        }
    }

    fn main_bytes(&self) -> usize {
        self.main.bytes + self.exempt.bytes
    }

    /// Wakes the first waiting list of each share.
    fn wake_first(&self) {
        let first_short = self.queue.values().find(|(bytes, _)| *bytes <= SHORT_BYTES_MAX);
        for (_, wake) in self.queue.values().take(1).chain(first_short) {
            wake.notify_one();
        }
    }
}

/// Returns the time at which a list that starts to wait now is refused. `deadline` is that of its call.
pub(crate) fn wait_deadline(deadline: Option<Instant>) -> Instant {
    let now = Instant::now();
    now + deadline.map_or(WAIT_MAX, |deadline| WAIT_MAX.min(deadline.saturating_duration_since(now) / 2))
}

impl Budget {
    /// Creates a budget of `bytes`, or of the default size for this process.
    pub(crate) fn new(bytes: Option<usize>, registry: &Registry) -> prometheus::Result<Arc<Budget>> {
        let bytes = bytes.unwrap_or_else(memory_limit::default_budget_bytes);
        let side_bytes_max = bytes / 8;
        Ok(Arc::new(Budget {
            main_bytes_max: bytes - 2 * side_bytes_max,
            side_bytes_max,
            ledger: Mutex::default(),
            waiting: watch::Sender::new(0),
            metrics: BudgetMetrics::register(registry, bytes)?,
        }))
    }

    /// Takes room for a response that must not wait, even if that exceeds the budget.
    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Room {
        self.grant(&mut self.ledger.lock(), Share::Exempt, bytes)
    }

    /// Takes room for a list. Returns `None` if the list has to wait.
    pub(crate) fn try_reserve(self: &Arc<Self>, bytes: usize) -> Option<Room> {
        self.admit(bytes, None)
    }

    /// Waits for room. The caller must hold none, and must poll this future whenever it is woken.
    ///
    /// # Errors
    /// Fails with "too many requests" at `deadline`, if there is one.
    pub(crate) async fn reserve(
        self: &Arc<Self>,
        bytes: usize,
        deadline: impl Into<Option<Instant>>,
    ) -> Result<Room, server::Error> {
        if let Some(room) = self.try_reserve(bytes) {
            return Ok(room);
        }
        let (place, deadline) = (Place::join(self, bytes), deadline.into());
        loop {
            if let Some(room) = self.admit(bytes, Some(place.ticket)) {
                return Ok(room);
            }
            let Some(deadline) = deadline else {
                place.wake.notified().await;
                continue;
            };
            if tokio::time::timeout_at(deadline, place.wake.notified()).await.is_err() {
                self.metrics.refused.inc();
                self.metrics.refused_bytes.inc_by(bytes as u64);
                return Err(server::Error::TooManyRequests);
            }
        }
    }

    /// Counts a list as waiting until the guard is dropped.
    pub(crate) fn begin_waiting(&self, bytes: usize) -> Waiting<'_> {
        self.waiting.send_modify(|count| *count += 1);
        self.metrics.waiting.inc();
        self.metrics.waiting_bytes.add(bytes as i64);
        Waiting { budget: self, bytes }
    }

    /// Resolves as soon as a list waits for room.
    pub(crate) async fn contended(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.waiting.subscribe().wait_for(|count| *count > 0).await;
    }

    /// Returns whether `bytes` would fit if no other response held room.
    pub(crate) fn could_hold(&self, bytes: usize) -> bool {
        bytes <= self.main_bytes_max
    }

    /// Returns the number of lists that hold room.
    pub(crate) fn lists(&self) -> usize {
        let ledger = self.ledger.lock();
        ledger.short.rooms + ledger.main.rooms
    }

    fn admit(self: &Arc<Self>, bytes: usize, ticket: Option<u64>) -> Option<Room> {
        let mut ledger = self.ledger.lock();
        let is_first = ledger.queue.keys().next().copied() == ticket;
        let share = self.share_for(&ledger, bytes, is_first)?;
        Some(self.grant(&mut ledger, share, bytes))
    }

    fn share_for(&self, ledger: &Ledger, bytes: usize, may_use_main: bool) -> Option<Share> {
        if bytes <= SHORT_BYTES_MAX && ledger.short.bytes + bytes <= self.side_bytes_max {
            return Some(Share::Short);
        }
        let fits = ledger.main.rooms == 0 || ledger.main_bytes() + bytes <= self.main_bytes_max;
        (may_use_main && fits).then_some(Share::Main)
    }

    fn grant(self: &Arc<Self>, ledger: &mut Ledger, share: Share, bytes: usize) -> Room {
        let room = Room { budget: Arc::clone(self), share, bytes };
        room.enter(ledger);
        self.metrics.held_bytes.add(bytes as i64);
        room
    }
}

/// A part of the budget. Dropping it frees the part.
pub(crate) struct Room {
    budget: Arc<Budget>,
    share: Share,
    bytes: usize,
}

/// The condition under which a [`Room`] may grow.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Growth {
    /// No list waits, and half of the main share stays free.
    IfSpare,
    /// The new size fits, or the list is alone.
    IfFits,
    Always,
}

impl Room {
    pub(crate) fn budget(&self) -> &Arc<Budget> {
        &self.budget
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn is_exempt(&self) -> bool {
        self.share == Share::Exempt
    }

    /// Changes the size without waiting. Returns `false` and changes nothing if `growth` forbids it.
    pub(crate) fn resize(&mut self, bytes: usize, growth: Growth) -> bool {
        let budget = &self.budget;
        let mut ledger = budget.ledger.lock();
        self.leave(&mut ledger);
        let share = match growth {
            _ if bytes <= self.bytes => Some(self.share),
            Growth::Always => Some(self.share),
            Growth::IfFits => {
                budget.share_for(&ledger, bytes, self.share == Share::Main || ledger.queue.is_empty())
            }
            Growth::IfSpare => {
                let is_spare =
                    ledger.queue.is_empty() && ledger.main_bytes() + bytes <= budget.main_bytes_max / 2;
                let is_short = self.share != Share::Main && bytes <= SHORT_BYTES_MAX;
                is_spare.then_some(if is_short { Share::Exempt } else { Share::Main })
            }
        };
        if let Some(share) = share {
            budget.metrics.held_bytes.add(bytes as i64 - self.bytes as i64);
            (self.share, self.bytes) = (share, bytes);
            ledger.wake_first();
        }
        self.enter(&mut ledger);
        share.is_some()
    }

    /// Makes the room exempt, with a size of `bytes`, so that it blocks no list. Returns `false` and changes
    /// nothing if the exempt rooms would then exceed an eighth of the budget.
    pub(crate) fn make_exempt(&mut self, bytes: usize) -> bool {
        let budget = &self.budget;
        let mut ledger = budget.ledger.lock();
        self.leave(&mut ledger);
        let fits = ledger.exempt.bytes + bytes <= budget.side_bytes_max.max(PAUSED_BYTES_MIN);
        if fits {
            budget.metrics.held_bytes.add(bytes as i64 - self.bytes as i64);
            (self.share, self.bytes) = (Share::Exempt, bytes);
            ledger.wake_first();
        }
        self.enter(&mut ledger);
        fits
    }

    fn enter(&self, ledger: &mut Ledger) {
        let total = ledger.total(self.share);
        total.rooms += 1;
        total.bytes += self.bytes;
    }

    fn leave(&self, ledger: &mut Ledger) {
        let total = ledger.total(self.share);
        total.rooms -= 1;
        total.bytes -= self.bytes;
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        let mut ledger = self.budget.ledger.lock();
        self.leave(&mut ledger);
        self.budget.metrics.held_bytes.sub(self.bytes as i64);
        ledger.wake_first();
    }
}

/// See [`Budget::begin_waiting`].
pub(crate) struct Waiting<'a> {
    budget: &'a Budget,
    bytes: usize,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.budget.waiting.send_modify(|count| *count -= 1);
        self.budget.metrics.waiting.dec();
        self.budget.metrics.waiting_bytes.sub(self.bytes as i64);
    }
}

/// A list's place in the queue. Dropping it wakes the next list.
struct Place<'a> {
    waiting: Waiting<'a>,
    ticket: u64,
    wake: Arc<Notify>,
}

impl Place<'_> {
    fn join(budget: &Budget, bytes: usize) -> Place<'_> {
        let waiting = budget.begin_waiting(bytes);
        let mut ledger = budget.ledger.lock();
        let (ticket, wake) = (ledger.next_ticket, Arc::default());
        ledger.next_ticket += 1;
        ledger.queue.insert(ticket, (bytes, Arc::clone(&wake)));
        Place { waiting, ticket, wake }
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut ledger = self.waiting.budget.ledger.lock();
        ledger.queue.remove(&self.ticket);
        ledger.wake_first();
    }
}
