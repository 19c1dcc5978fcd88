//! Watches: delivers every matching change to each watcher, from its start revision on and in order.
//!
//! ```text
//! apply ── Hub::publish ──▶ range index ──▶ ring of encoded events
//!                               │ hits          ▲ resolved when sent
//!                               ▼               │
//!                     each stream's queue of references ── Stream::poll_next ──▶ api
//!                               ▲
//! watch history stage ── Hub::catch_up: history read from a View, in chunks
//! ```
//!
//! Each event is encoded once and stored in a ring that is bounded in bytes and in events. `prev_kv` comes
//! last, so watchers that do not want it get a prefix of the same bytes. Each stream has a bounded queue of
//! 16-byte references into the ring.
//!
//! If the queue is full, or the ring evicts an event before it is sent, the watcher becomes
//! [`WatcherState::CatchingUp`]. It then reads history from the store, like a watcher that starts in the
//! past. So the publisher never waits, memory is bounded, and no event is lost.
//!
//! Guarantees for each watcher:
//! - Events are sent exactly once and in revision order. The events of one revision are in one batch.
//! - Nothing is sent before its `Created` or after its `Canceled`.
//! - A `Progress` for revision R is sent only after all its events up to R, and never after a later revision.
//!
//! Lock order: hub → one stream's queue → ring, or list of streams that want history. No lock is held while
//! catch-up reads a view or while wakers are called. A publish reads previous values under the hub lock,
//! which delays create, cancel and progress requests but not the delivery of events.

mod catch_up;
mod event;
mod hub;
mod queue;
mod range_index;
mod ring;
mod store_view;
mod stream;
mod watcher;

#[cfg(test)]
mod fake_store;
#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod progress_tests;
#[cfg(test)]
mod real_store;
#[cfg(test)]
mod tests;

pub use event::{EventBatch, fragments};
pub use hub::{Counters, Hub, HubConfig};
pub use store_view::StoreView;
pub use stream::{CancelReason, Output, Stream};
pub use watcher::{CreateError, Created, Filters, WatchId, WatchSpec, WatchStart, WatcherState};
