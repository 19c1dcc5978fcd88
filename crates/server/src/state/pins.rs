//! The clients that hold a read transaction of the database file open while they download a response. Each
//! such transaction is a pin.
//!
//! The file cannot reuse a page that such a client may still read, so writes enlarge it. A file that a
//! defragmentation or a snapshot has replaced stays on the disk until its last reader is done.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use crate::state::conditions::{Condition, ConditionKind};
use crate::state::size::size;

/// A pin is reported once its client has read nothing for this long.
const STALL_TIME: Duration = Duration::from_secs(30);
/// While its client still reads, a pin is reported once it is [`STALL_TIME`] old and keeps this many bytes
/// from being freed.
const KEPT_BYTES_MAX: u64 = 64 << 20;

/// All open pins of a member.
#[derive(Default)]
pub struct FilePins {
    pins: Mutex<Vec<Tracked>>,
    /// The freed pages of the current database file, in bytes, that cannot be reused yet because a reader may
    /// still need them.
    pending_bytes: AtomicU64,
}

/// A guard that records one pin until the guard is dropped.
pub struct FilePin(Arc<Holder>);

struct Holder {
    client: String,
    request: &'static str,
    /// Set when the client reads, and cleared by the next [`FilePins::diagnose`].
    has_read: AtomicBool,
}

struct Tracked {
    holder: Weak<Holder>,
    /// When [`FilePins::diagnose`] first saw this pin, and when it last saw that the client had read. `None`
    /// until it first sees the pin.
    seen: Option<(Duration, Duration)>,
    /// The size of the pinned file, once it has been replaced.
    replaced_bytes: Option<u64>,
}

impl FilePin {
    /// Records that the client has taken more of its response.
    pub fn note_read(&self) {
        self.0.has_read.store(true, Ordering::Relaxed);
    }
}

impl FilePins {
    /// Records that the client at the address `client` pins the file. `request` is "snapshot" or "list".
    pub fn pin(&self, client: &str, request: &'static str) -> FilePin {
        let holder =
            Arc::new(Holder { client: client.to_owned(), request, has_read: AtomicBool::new(false) });
        self.pins.lock().push(Tracked { holder: Arc::downgrade(&holder), seen: None, replaced_bytes: None });
        FilePin(holder)
    }

    pub(crate) fn set_pending_bytes(&self, bytes: u64) {
        self.pending_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Records that the current file, of `bytes`, is being replaced by another.
    pub(crate) fn note_replaced(&self, bytes: u64) {
        for pin in self.pins.lock().iter_mut() {
            pin.replaced_bytes.get_or_insert(bytes);
        }
    }

    /// Forgets the pins that have ended, and describes those that are stalled or keep many bytes.
    /// `file_bytes` is the current file's size.
    pub(crate) fn diagnose(&self, now: Duration, file_bytes: u64) -> Vec<Condition> {
        let mut conditions = Vec::new();
        self.pins.lock().retain_mut(|pin| {
            let Some(holder) = pin.holder.upgrade() else { return false };
            let (began, last_read) = pin.seen.get_or_insert((now, now));
            if holder.has_read.swap(false, Ordering::Relaxed) {
                *last_read = now;
            }
            let (age, idle) = (now.saturating_sub(*began), now.saturating_sub(*last_read));
            let kept_bytes = pin.replaced_bytes.unwrap_or(self.pending_bytes.load(Ordering::Relaxed));
            if idle >= STALL_TIME || (age >= STALL_TIME && kept_bytes >= KEPT_BYTES_MAX) {
                let condition = holder
                    .condition()
                    .with("kept", size(kept_bytes))
                    .with("file-size", size(pin.replaced_bytes.unwrap_or(file_bytes)))
                    .with("idle", golang::duration::format(Duration::from_secs(idle.as_secs())));
                conditions.push(condition.aged(age));
            }
            true
        });
        conditions
    }
}

impl Holder {
    fn condition(&self) -> Condition {
        let Holder { client, request, .. } = self;
        let help = format!(
            "let the client at {client} finish reading its {request}, or end it; ss -tnp on its machine names the \
             process. Until then the member cannot free the kept bytes, and writes can enlarge the file"
        );
        Condition::new(ConditionKind::PinnedFile, "a client pins the database file", help)
            .about(client)
            .with("client", client.as_str())
            .with("request", *request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::clock::Clock;
    use crate::state::conditions::Conditions;
    use crate::state::metrics::Metrics;

    const MIB: u64 = 1 << 20;

    /// Returns the conditions at second `now`, as they are printed.
    fn printed(pins: &FilePins, now: u64) -> String {
        let conditions = Conditions::new(Clock::simulated(), Metrics::new().server.condition);
        conditions.replace(ConditionKind::PinnedFile, pins.diagnose(Duration::from_secs(now), 500 * MIB));
        conditions.list().iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_stalled_client_is_reported_until_it_reads_or_leaves() {
        let pins = FilePins::default();
        let pin = pins.pin("10.0.0.7:4242", "snapshot");
        pins.set_pending_bytes(20 * MIB);
        assert_eq!([printed(&pins, 0), printed(&pins, 29)], ["", ""]);
        let facts =
            "client: 10.0.0.7:4242; request: snapshot; kept: 20.0 MiB; file-size: 500.0 MiB; idle: 30s";
        assert!(printed(&pins, 30).contains(facts), "{}", printed(&pins, 30));
        pin.note_read();
        assert_eq!(printed(&pins, 31), "");
        drop(pin);
        assert_eq!(printed(&pins, 100), "");
    }

    #[test]
    fn a_slow_client_is_reported_if_it_keeps_a_replaced_file() {
        let pins = FilePins::default();
        let pin = pins.pin("10.0.0.7:4242", "list");
        assert_eq!(printed(&pins, 0), "");
        pin.note_read();
        assert_eq!(printed(&pins, 40), "");
        pins.note_replaced(900 * MIB);
        pins.note_replaced(500 * MIB);
        assert!(printed(&pins, 41).contains("kept: 900.0 MiB"));
    }
}
