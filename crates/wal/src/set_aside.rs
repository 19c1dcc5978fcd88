//! Takes a damaged segment out of a log that is in use.
//!
//! A start reads all segments, and accepts no gap between them. So the segments before the damaged one go too. Each
//! is renamed to `<segment>.aside.broken`, a name that etcd ignores.

use std::path::Path;

use raft::Index;

use crate::error::{Context, Error};
use crate::name::{SegmentName, segments};
use crate::wal::Wal;

const SUFFIX: &str = ".aside.broken";

impl Wal {
    /// Renames `damaged` and all earlier segments, if a start from the snapshot record at `snapshot` needs none of
    /// them, and returns whether it did. Removes the segments that an earlier call has set aside.
    ///
    /// The state of that snapshot must be durable. To set the current segment aside, call [`Wal::leave_segment`]
    /// first, and then save a snapshot record for a later entry.
    pub fn set_aside(&mut self, damaged: SegmentName, snapshot: Index) -> Result<bool, Error> {
        let (disk, dir) = (self.disk.clone(), self.dir.clone());
        let all = segments(&*disk, &dir)?;
        let (old, kept) = all.split_at(all.partition_point(|name| *name <= damaged));
        if kept.first().is_none_or(|next| next.first_index > snapshot) {
            return Ok(false);
        }
        if !old.is_empty() {
            for name in disk.list(&dir).context("list", &dir)?.iter().filter(|name| is_set_aside(name)) {
                let path = dir.join(name);
                disk.remove_file(&path).context("remove", &path)?;
            }
        }
        self.held.retain(|(name, _)| *name > damaged);
        // Oldest first and one at a time, so that a power cut leaves no gap.
        for name in old {
            let aside = dir.join(format!("{name}{SUFFIX}"));
            disk.rename(&name.path_in(&dir), &aside).context("rename to", &aside)?;
            disk.sync_dir(&dir).context("sync", &dir)?;
        }
        Ok(true)
    }
}

fn is_set_aside(name: &Path) -> bool {
    let segment = name.to_str().and_then(|name| name.strip_suffix(SUFFIX));
    segment.is_some_and(|segment| SegmentName::parse(Path::new(segment)).is_some())
}
