//! What a running member knows about damage in its write-ahead log.
//!
//! A running member never reads its log, so the damage would only stop the next start. The member therefore takes a
//! checkpoint, which makes the damaged segment obsolete, and sets that segment aside:
//!
//! | who | does |
//! |---|---|
//! | the scrubber | reports the segment |
//! | `tasks::damaged_log` | asks for a checkpoint, and proposes an entry that changes nothing, until the report is gone |
//! | the log stage | begins a new segment if the damaged one is being written |
//! | the apply stage | starts the checkpoint after its next batch |
//! | the log stage | saves the checkpoint, sets the segment aside if a start no longer needs it, and clears the report |

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use wal::{SegmentName, SyncedEnd};

use crate::state::shared::Local;

/// The newest damaged segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDamage {
    pub segment: SegmentName,
    pub evidence: String,
}

#[derive(Default)]
pub struct LogHealth {
    /// Written by the log stage. The scrubber reads no further.
    pub synced_end: Mutex<Option<SyncedEnd>>,
    damage: Mutex<Option<LogDamage>>,
    wants_checkpoint: AtomicBool,
}

impl LogHealth {
    pub fn damage(&self) -> Option<LogDamage> {
        self.damage.lock().clone()
    }

    pub fn damaged_segment(&self) -> Option<SegmentName> {
        self.damage.lock().as_ref().map(|damage| damage.segment)
    }

    /// Records `damage`, unless a later segment is known to be damaged.
    pub fn report(&self, damage: LogDamage) {
        let mut known = self.damage.lock();
        if known.as_ref().is_none_or(|known| known.segment < damage.segment) {
            *known = Some(damage);
        }
    }

    /// Forgets the damage of `segment`, which has left the log.
    pub fn clear(&self, segment: SegmentName) {
        self.damage.lock().take_if(|damage| damage.segment == segment);
    }

    pub fn request_checkpoint(&self) {
        self.wants_checkpoint.store(true, Ordering::Relaxed);
    }

    /// Returns whether a checkpoint was requested since the last call.
    pub fn take_checkpoint_request(&self) -> bool {
        self.wants_checkpoint.swap(false, Ordering::Relaxed)
    }
}

impl Local {
    /// Returns whether a damaged segment may be set aside. A damaged database file is no checkpoint, and its salvage
    /// needs what is left of the log.
    pub fn may_set_log_aside(&self) -> bool {
        self.config.auto_repair && self.is_file_sound()
    }
}
