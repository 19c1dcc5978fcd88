//! What a member offers to its backups, which run beside it and never hold up a request.

use std::sync::Arc;

use apply::{Alarm, AlarmKind};
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmRequest, ArchiveStatus};
use raft::Index;
use wal::SyncedEnd;

use crate::error::Error;
use crate::requests::server::Server;

impl Server {
    /// Returns whether this member's data may be copied: no repair runs, no damage is suspected, and no alarm names it.
    pub fn is_sound(&self) -> bool {
        let corrupt = Alarm { kind: AlarmKind::Corrupt, member: self.member_id() };
        !self.is_repairing() && self.shared.local.is_file_sound() && !self.alarms().contains(&corrupt)
    }

    /// Returns how far the write-ahead log may be read.
    pub fn synced_log_end(&self) -> Option<SyncedEnd> {
        *self.shared.files.log_health.synced_end.lock()
    }

    /// Keeps the log's segments from the entry `index` on, if [`crate::Config::archives_log`] is set. Older ones are
    /// removed at the next checkpoint, or by [`Server::purge_log`].
    pub fn keep_log_from(&self, index: Index) {
        self.shared.files.kept_log.set_needed(index);
    }

    /// Removes the segments that are not needed. Blocks on the disk.
    pub fn purge_log(&self) {
        self.shared.files.kept_log.purge(&self.shared.local);
    }

    /// Commits an entry that changes nothing, on Go's members too: a listing of the alarms.
    pub async fn commit_nothing(&self) -> Result<(), Error> {
        self.alarm(AlarmRequest { action: AlarmAction::Get as i32, ..AlarmRequest::default() })
            .await
            .map(drop)
    }

    pub fn archive_status(&self) -> Option<ArchiveStatus> {
        self.shared.files.archive.load().as_deref().cloned()
    }

    pub fn set_archive_status(&self, status: ArchiveStatus) {
        self.shared.files.archive.store(Some(Arc::new(status)));
    }
}
