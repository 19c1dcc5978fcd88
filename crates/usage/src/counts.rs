//! The counters of one set of keys.

use std::collections::VecDeque;
use std::ops::AddAssign;
use std::time::Duration;

use mvcc::RevisionPair;

use crate::report::Figures;

/// The last hour consists of the current period and the eleven before it.
const PERIODS: usize = 12;
const PERIOD_SECS: u64 = 300;
/// Rates cover whole turns, and at least this time.
const RATE_WINDOW: Duration = Duration::from_secs(10);

/// The effect of a set of records. For all records of a key, that equals the key's share of the store.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub objects: i64,
    pub live_bytes: i64,
    /// Live bytes plus history.
    pub bytes: u64,
    pub records: u64,
    pub newest_put: Option<RevisionPair>,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Counts) {
        self.objects += other.objects;
        self.live_bytes += other.live_bytes;
        self.bytes += other.bytes;
        self.records += other.records;
        self.newest_put = self.newest_put.max(other.newest_put);
    }
}

/// The time of a turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Moment {
    pub at: Duration,
    /// The newest turn whose writes no longer count for rates.
    pub window_start: Duration,
}

impl Moment {
    /// Returns the number of the five-minute period.
    pub fn period(self) -> usize {
        (self.at.as_secs() / PERIOD_SECS) as usize
    }

    pub fn window(self) -> Duration {
        self.at - self.window_start
    }

    /// Returns the start of the oldest period that counts for the last hour.
    pub fn hour_start(self) -> Duration {
        Duration::from_secs((self.period() + 1).saturating_sub(PERIODS) as u64 * PERIOD_SECS)
    }

    fn has_in_last_hour(self, period: usize) -> bool {
        self.period() < period + PERIODS
    }
}

/// The times of the turns that the rates cover, oldest first.
#[derive(Default)]
pub struct Turns(VecDeque<Duration>);

impl Turns {
    pub fn begin(&mut self, at: Duration) -> Moment {
        self.0.push_back(at);
        while self.0.get(1).is_some_and(|second| *second + RATE_WINDOW <= at) {
            self.0.pop_front();
        }
        Moment { at, window_start: self.0[0] }
    }
}

/// The stored records and the recent writes of one set of keys.
#[derive(Default)]
pub struct Row {
    pub stored: Counts,
    writes: u64,
    /// The periods that had writes, oldest first.
    recent: Vec<Activity>,
    /// The turns within the rates' window that had writes, oldest first, with their numbers of writes.
    latest: Vec<(Duration, u64)>,
    pub last_read: Option<LastRead>,
}

/// What the value of a row's newest put said when it was last read.
pub struct LastRead {
    pub at: Duration,
    pub put: RevisionPair,
    pub writer: Option<String>,
}

struct Activity {
    period: usize,
    writes: u64,
    growth_bytes: i64,
}

impl Row {
    pub fn holding(stored: Counts) -> Row {
        Row { stored, ..Row::default() }
    }

    /// Adds new records.
    pub fn add(&mut self, written: Counts, now: Moment) {
        self.stored += written;
        self.add_activity(written.records, written.live_bytes, now);
    }

    /// Takes the result of a recount. A difference in live bytes comes from writes that were compacted before
    /// the tracker saw them, so it counts as growth.
    pub fn correct(&mut self, stored: Counts, now: Moment) {
        self.add_activity(0, stored.live_bytes - self.stored.live_bytes, now);
        self.stored = stored;
    }

    pub fn add_activity(&mut self, writes: u64, growth_bytes: i64, now: Moment) {
        if writes == 0 && growth_bytes == 0 {
            return;
        }
        self.writes += writes;
        if let Some(last) = self.latest.last_mut().filter(|(at, _)| *at == now.at) {
            last.1 += writes;
        } else {
            self.latest.retain(|(at, _)| *at > now.window_start);
            self.latest.push((now.at, writes));
        }
        if let Some(last) = self.recent.last_mut().filter(|last| last.period == now.period()) {
            last.writes += writes;
            last.growth_bytes += growth_bytes;
        } else {
            self.recent.retain(|old| now.has_in_last_hour(old.period));
            self.recent.push(Activity { period: now.period(), writes, growth_bytes });
        }
    }

    /// Returns the newest put, unless its value has been read.
    pub fn unread_put(&self) -> Option<RevisionPair> {
        self.stored.newest_put.filter(|put| self.last_read.as_ref().is_none_or(|read| read.put != *put))
    }

    pub fn writes_last_hour(&self, now: Moment) -> u64 {
        self.last_hour(now).map(|activity| activity.writes).sum()
    }

    pub fn figures(&self, now: Moment) -> Figures {
        let live_bytes = u64::try_from(self.stored.live_bytes).unwrap_or(0);
        Figures {
            objects: u64::try_from(self.stored.objects).unwrap_or(0),
            live_bytes,
            history_bytes: self.stored.bytes.saturating_sub(live_bytes),
            writes: self.writes,
            writes_last_hour: self.writes_last_hour(now),
            writes_in_window: self
                .latest
                .iter()
                .filter(|(at, _)| *at > now.window_start)
                .map(|(_, writes)| writes)
                .sum(),
            growth_bytes: self.last_hour(now).map(|activity| activity.growth_bytes).sum(),
        }
    }

    fn last_hour(&self, now: Moment) -> impl Iterator<Item = &Activity> {
        self.recent.iter().filter(move |activity| now.has_in_last_hour(activity.period))
    }
}
