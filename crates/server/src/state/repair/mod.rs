//! The state of a repair from the other members. `docs/damage.md` describes the repair for operators.
//!
//! | step | the member | code |
//! |---|---|---|
//! | silent | neither votes nor acknowledges, until a leader of a later term has answered its [`raft::Inquiry`] | `tasks/repair/silence.rs` |
//! | clearing, moving, creating | sets its files aside, and begins an empty log | `boot/refill.rs` |
//! | refilling | follows the leader, but abstains until it has applied the answer's index | `tasks/repair/refill.rs` |
//!
//! The process restarts between these rows, and the [`Marker`] tells each start where to continue. So a planned restart
//! and a crash take the same path. A member whose files are unusable is *hollow* while it is silent: it runs on an empty
//! store in memory, in order to answer probes and to talk to its peers.

pub mod history;
mod obstacle;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use disk::{Disk, File};
use membership::MemberId;
use parking_lot::Mutex;

use crate::config::Config;

pub use obstacle::Obstacle;
pub use storage::repair_marker::{Marker, Step, is_marked};

/// Callers are not authenticated, so only this many of them, and of each one's URLs, are kept.
const CALLERS_MAX: usize = 16;
const URLS_MAX: usize = 4;

impl Config {
    pub fn repair_marker(&self) -> PathBuf {
        self.wal_dir().join(wal::REPAIR_MARKER)
    }

    /// Returns the directory in which a repair keeps the old files.
    pub fn damaged_dir(&self) -> PathBuf {
        self.member_dir().join("damaged")
    }
}

/// What a member tells its peers about its data. Go's etcd has no such answer, and counts as sound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fitness {
    Sound,
    /// The member votes, but cannot send a snapshot.
    Damaged,
    /// The member does not vote.
    Repairing,
}

impl Fitness {
    pub fn name(self) -> &'static str {
        match self {
            Fitness::Sound => "sound",
            Fitness::Damaged => "damaged",
            Fitness::Repairing => "repairing",
        }
    }

    pub fn parse(name: &[u8]) -> Option<Fitness> {
        [Fitness::Sound, Fitness::Damaged, Fitness::Repairing]
            .into_iter()
            .find(|it| it.name().as_bytes() == name)
    }
}

/// A repair that was under way when the member started.
pub struct Resumed {
    pub marker: Marker,
    /// A hollow member's lock on the real database file, which keeps `etcdutl` and other members away.
    pub _lock: Option<Arc<dyn File>>,
}

/// The received and the total bytes of the snapshot that is arriving.
#[derive(Debug, Default)]
pub struct Arrival(Mutex<Option<(u64, u64)>>);

impl Arrival {
    /// Notes that `file` has grown to `received_bytes`. A transfer announces no size, so it is read from the first page.
    pub fn note(&self, file: &dyn File, received_bytes: u64) {
        let read_total = || {
            let mut head = [0; 128];
            let len = file.read_at(&mut head, 0).ok()?;
            bolt::copy::snapshot_size(&head[..len])
        };
        let total_bytes = self.progress().map(|(_, total_bytes)| total_bytes).or_else(read_total);
        *self.0.lock() = total_bytes.map(|total_bytes| (received_bytes, total_bytes));
    }

    pub fn end(&self) {
        *self.0.lock() = None;
    }

    pub fn progress(&self) -> Option<(u64, u64)> {
        *self.0.lock()
    }
}

pub struct RepairState {
    /// The disk of the data directory. The other disk of a hollow member is in memory.
    pub disk: Arc<dyn Disk>,
    pub resumed: Option<Resumed>,
    pub arrival: Arc<Arrival>,
    is_active: AtomicBool,
    /// The peer URLs of members that have called this one, but are not in its member list.
    callers: Mutex<BTreeMap<MemberId, Vec<String>>>,
}

impl RepairState {
    pub fn new(disk: Arc<dyn Disk>, resumed: Option<Resumed>) -> RepairState {
        let is_active = AtomicBool::new(resumed.is_some());
        RepairState { disk, resumed, arrival: Arc::default(), is_active, callers: Mutex::default() }
    }

    /// Returns whether the member is silent or refilling. It then serves no clients.
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::SeqCst)
    }

    pub fn set_active(&self, on: bool) {
        self.is_active.store(on, Ordering::SeqCst);
    }

    pub fn is_hollow(&self) -> bool {
        self.resumed.as_ref().is_some_and(|resumed| resumed.marker.step == Step::Silent)
    }

    pub fn note_caller(&self, id: MemberId, urls: &[String]) {
        let mut callers = self.callers.lock();
        if callers.len() >= CALLERS_MAX && !callers.contains_key(&id) {
            callers.pop_first();
        }
        callers.insert(id, urls.iter().take(URLS_MAX).cloned().collect());
    }

    pub fn callers(&self) -> BTreeMap<MemberId, Vec<String>> {
        self.callers.lock().clone()
    }
}
