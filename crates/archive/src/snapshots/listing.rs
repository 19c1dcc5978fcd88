//! The snapshots in one place: their timelines, and which of them retention deletes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use blobs::{Blob, Blobs};
use jiff::{SignedDuration, Timestamp};
use membership::ClusterId;

use super::name::{Position, Series, SnapshotName};
use crate::catalog::Stored;
use crate::error::Error;
use crate::names::Timeline;

pub type Snapshot = Stored<SnapshotName>;

impl Snapshot {
    /// Returns whether the file still has the size that it had when it was checked.
    pub fn is_whole(&self) -> bool {
        self.blob.size_bytes == self.name.size_bytes
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// By timeline, and within a timeline from old to new. The order does not depend on a clock.
    pub snapshots: Vec<Snapshot>,
}

impl Listing {
    /// Lists the snapshots at the top of `blobs`. Files with other names are left out.
    pub fn read(blobs: &dyn Blobs) -> Result<Listing, Error> {
        Ok(Listing::of(blobs.children("")?.blobs))
    }

    pub(super) fn of(blobs: Vec<Blob>) -> Listing {
        let stored = |blob: Blob| Some(Stored { name: SnapshotName::parse(&blob.name)?, blob });
        let mut snapshots: Vec<Snapshot> = blobs.into_iter().filter_map(stored).collect();
        snapshots.sort_by_key(|it| (it.name.timeline, it.name.position, it.name.time));
        Listing { snapshots }
    }

    /// Returns the cluster's last timeline, if a cluster at `position` continues it. Earlier timelines have ended.
    ///
    /// `position` must be at least as new as this listing. Otherwise a lagging member passes for a new cluster.
    pub fn continued(&self, cluster_id: ClusterId, position: Position) -> Option<Timeline> {
        let last = self.last_of(cluster_id)?;
        position.follows(last.position).then_some(last.timeline)
    }

    /// Returns the timeline of a new snapshot, for a writer that does not know the archive's: the one that is
    /// [continued](Listing::continued), or else a new one. Members that begin it in the same slot agree on its name.
    pub fn timeline_for(&self, cluster_id: ClusterId, position: Position, time: Timestamp) -> Timeline {
        self.continued(cluster_id, position).unwrap_or_else(|| {
            // The new timeline must sort last, even if a clock was ahead when the previous one began.
            let second = SignedDuration::from_secs(1);
            let earliest = self.last_of(cluster_id).and_then(|it| it.timeline.began.checked_add(second).ok());
            let time = Timestamp::from_second(time.as_second()).unwrap_or(time);
            Timeline { began: time.max(earliest.unwrap_or(time)), cluster_id, nonce: 0 }
        })
    }

    fn last_of(&self, cluster_id: ClusterId) -> Option<&SnapshotName> {
        self.snapshots.iter().map(|it| &it.name).rfind(|name| name.timeline.cluster_id == cluster_id)
    }

    /// Returns whether the file `name` is there, and whole.
    pub fn holds(&self, name: &SnapshotName) -> bool {
        let name = name.to_string();
        self.snapshots.iter().any(|it| it.blob.name == name && it.is_whole())
    }

    /// Returns the whole snapshots of one series and timeline, from old to new.
    pub fn of_series<'a>(
        &'a self,
        series: &Series,
        timeline: Timeline,
    ) -> impl DoubleEndedIterator<Item = &'a Snapshot> {
        let is_own = move |it: &&Snapshot| it.name.series == *series && it.name.timeline == timeline;
        self.snapshots.iter().filter(is_own).filter(|it| it.is_whole())
    }

    /// Returns the snapshots of one series and timeline that are older than the newest `keep`. 0 keeps all.
    ///
    /// Age is measured by the log index, so neither a wrong clock nor a lagging member displaces newer data. Files
    /// with one time count once, whichever members wrote them. A file that is not whole neither counts nor goes.
    pub fn outdated(&self, series: &Series, timeline: Timeline, keep: usize) -> Vec<&Snapshot> {
        if keep == 0 {
            return Vec::new();
        }
        let newest_at: BTreeMap<Timestamp, Position> =
            self.of_series(series, timeline).map(|it| (it.name.time, it.name.position)).collect();
        let mut times: Vec<Timestamp> = newest_at.keys().copied().collect();
        times.sort_by_key(|time| Reverse((newest_at[time], *time)));
        times.truncate(keep);
        self.of_series(series, timeline).filter(|it| !times.contains(&it.name.time)).collect()
    }

    /// Returns what retention deletes after `written` was checked and stored. That file itself always stays.
    pub fn outdated_by(&self, written: &SnapshotName, keep: usize) -> Vec<String> {
        let outdated = self.outdated(&written.series, written.timeline, keep).into_iter();
        outdated.filter(|it| it.name.time != written.time).map(|it| it.blob.name.clone()).collect()
    }
}
