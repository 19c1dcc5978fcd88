//! The lessor: replicated leases and their keys, plus the leader's [`Schedule`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;

use crate::schedule::{Checkpoint, Now, Schedule};
use crate::{LeaseId, Record};

/// Longest TTL that a client may request, in seconds. Source: etcd `server/lease/lessor.go`.
pub const TTL_SECS_MAX: i64 = 9_000_000_000;

/// Maximum number of leases returned by one call of [`Lessor::expired`]. The server calls it twice a second,
/// which gives etcd's rate of 1000 a second. Later calls return the rest.
pub const EXPIRED_LEN_MAX: usize = 500;

/// A new leader spreads out the deadlines if there are at least this many leases.
pub const REVOKE_RATE_PER_SEC: usize = 1000;

/// Expiries per second after spreading. It is below the revoke rate, so that other leases can expire
/// meanwhile.
pub const SPREAD_RATE_PER_SEC: usize = 750;

/// Maximum number of checkpoints in one proposal.
pub const CHECKPOINT_LEN_MAX: usize = 1000;

/// How often the remaining TTL of a long lease is replicated.
pub const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Whether the leader proposes checkpoints (etcd's feature gate `LeaseCheckpoint`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckpointPolicy {
    Off,
    /// At this interval, propose a checkpoint for each lease that has more than the interval left.
    Every(Duration),
}

#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// Grants below this are raised to it: ceil(1.5 × election timeout), so that no lease ends while the
    /// cluster elects a leader. In seconds, at least 1.
    pub ttl_secs_min: i64,
    pub checkpoint_policy: CheckpointPolicy,
}

impl Config {
    /// Derives the minimum TTL from an election timeout of `ticks` ticks. Source: etcd
    /// `server/etcdserver/server.go`, which rounds down to whole ticks first.
    #[must_use]
    pub fn for_election(ticks: u32, tick: Duration, checkpoint_policy: CheckpointPolicy) -> Config {
        let millis = (u128::from(ticks) * 3 / 2).saturating_mul(tick.as_millis());
        let secs = i64::try_from(millis.div_ceil(1000)).unwrap_or(TTL_SECS_MAX);
        Config { ttl_secs_min: secs.clamp(1, TTL_SECS_MAX), checkpoint_policy }
    }
}

/// The lease never existed or has been revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseNotFound {
    pub id: LeaseId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrantError {
    /// The id is zero, which etcd reports as "not found". The server chooses an id before it proposes.
    NoId,
    Exists {
        id: LeaseId,
    },
    TtlTooLarge {
        ttl_secs: i64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RenewError {
    /// Only the primary renews leases. Forward the request to the leader.
    NotPrimary,
    NotFound {
        id: LeaseId,
    },
    /// The deadline has passed and the revoke is pending, so a renewal could not keep the keys alive. Retry
    /// after the revoke is applied ([`RenewError::NotFound`]) or this member is demoted
    /// ([`RenewError::NotPrimary`]).
    Expired {
        id: LeaseId,
    },
}

/// The result of a successful keep-alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Renewed {
    /// The granted TTL, for the response.
    pub ttl_secs: i64,
    /// Whether the lease's checkpoint is now stale. If so, the caller proposes a [`Checkpoint`] of zero.
    pub clear_checkpoint: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeToLive {
    /// Seconds left, truncated toward zero; zero or less between the deadline and the revoke; `i64::MAX`
    /// where this member is not primary.
    pub remaining_secs: i64,
    pub granted_secs: i64,
}

/// Totals since the start, for the metrics `etcd_debugging_lease_*_total`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    pub granted: u64,
    pub revoked: u64,
    pub renewed: u64,
}

#[derive(Debug)]
struct Lease {
    ttl_secs: i64,
    /// Remaining TTL at the last checkpoint. Zero means that there is none and the full TTL applies.
    remaining_ttl_secs: i64,
    /// Sorted, so that a revoke deletes the keys in the same order on every member.
    keys: BTreeSet<Bytes>,
}

impl Lease {
    /// Returns the TTL that a new leader starts from.
    fn effective_ttl(&self) -> Duration {
        let secs = if self.remaining_ttl_secs > 0 { self.remaining_ttl_secs } else { self.ttl_secs };
        Duration::from_secs(secs.unsigned_abs())
    }
}

#[derive(Debug)]
enum Role {
    /// Tracks no deadlines, so leases never expire on this member.
    Secondary,
    Primary {
        schedule: Schedule,
        /// Newly granted leases. They get their deadlines in the next call that takes `now`.
        fresh: Vec<LeaseId>,
    },
}

/// All leases of the store.
#[derive(Debug)]
pub struct Lessor {
    config: Config,
    leases: BTreeMap<LeaseId, Lease>,
    role: Role,
    counters: Counters,
}

impl Lessor {
    /// Creates an empty, non-primary lessor.
    #[must_use]
    pub fn new(config: Config) -> Lessor {
        assert!(
            (1..=TTL_SECS_MAX).contains(&config.ttl_secs_min),
            "shortest time to live of {} s is out of range",
            config.ttl_secs_min
        );
        if let CheckpointPolicy::Every(interval) = config.checkpoint_policy {
            assert!(!interval.is_zero(), "a checkpoint interval of zero would never end");
        }
        Lessor { config, leases: BTreeMap::new(), role: Role::Secondary, counters: Counters::default() }
    }

    /// Creates a non-primary lessor from the records of the `lease` bucket. The caller then attaches the
    /// keys, using the lease fields of the restored key-values.
    #[must_use]
    pub fn restore(config: Config, records: impl IntoIterator<Item = Record>) -> Lessor {
        let mut lessor = Lessor::new(config);
        for record in records {
            let lease = Lease {
                ttl_secs: record.ttl_secs.clamp(config.ttl_secs_min, TTL_SECS_MAX),
                remaining_ttl_secs: record.remaining_ttl_secs.clamp(0, TTL_SECS_MAX),
                keys: BTreeSet::new(),
            };
            lessor.leases.insert(record.id, lease);
        }
        lessor
    }

    // ---- replicated state: called by apply, no clock ----

    /// Creates a lease and returns the record to store. `ttl_secs` is the requested TTL.
    ///
    /// # Errors
    /// See [`GrantError`]. The lessor is left unchanged.
    pub fn grant(&mut self, id: LeaseId, ttl_secs: i64) -> Result<Record, GrantError> {
        if id.0 == 0 {
            return Err(GrantError::NoId);
        }
        if ttl_secs > TTL_SECS_MAX {
            return Err(GrantError::TtlTooLarge { ttl_secs });
        }
        if self.leases.contains_key(&id) {
            return Err(GrantError::Exists { id });
        }
        let ttl_secs = ttl_secs.max(self.config.ttl_secs_min);
        self.leases.insert(id, Lease { ttl_secs, remaining_ttl_secs: 0, keys: BTreeSet::new() });
        if let Role::Primary { fresh, .. } = &mut self.role {
            fresh.push(id);
        }
        self.counters.granted += 1;
        Ok(Record { id, ttl_secs, remaining_ttl_secs: 0 })
    }

    /// Removes a lease and returns its keys in ascending order. The caller deletes the keys and the lease's
    /// record in one transaction.
    ///
    /// # Errors
    /// When there is no such lease.
    pub fn revoke(&mut self, id: LeaseId) -> Result<Vec<Bytes>, LeaseNotFound> {
        let lease = self.leases.remove(&id).ok_or(LeaseNotFound { id })?;
        if let Role::Primary { schedule, .. } = &mut self.role {
            schedule.remove(id);
        }
        self.counters.revoked += 1;
        Ok(lease.keys.into_iter().collect())
    }

    /// Attaches a key to a lease. The caller detaches it from its previous lease, which the key's record names.
    ///
    /// # Errors
    /// When there is no such lease.
    pub fn attach(&mut self, id: LeaseId, key: &[u8]) -> Result<(), LeaseNotFound> {
        let lease = self.leases.get_mut(&id).ok_or(LeaseNotFound { id })?;
        // Copy the key. A slice of the caller's large buffer would keep that buffer alive as long as the
        // lease.
        lease.keys.insert(Bytes::copy_from_slice(key));
        Ok(())
    }

    /// Detaches a key from a lease. Returns `false` if it was not attached: a restored key may name a missing lease.
    pub fn detach(&mut self, id: LeaseId, key: &[u8]) -> bool {
        self.leases.get_mut(&id).is_some_and(|lease| lease.keys.remove(key))
    }

    /// Applies a checkpoint of a lease's remaining TTL. Zero clears the checkpoint, so that the full TTL
    /// applies. Returns the record to store if checkpoints are persisted. The primary's deadlines do not
    /// move.
    ///
    /// # Errors
    /// When there is no such lease.
    pub fn checkpoint(&mut self, checkpoint: Checkpoint) -> Result<Record, LeaseNotFound> {
        let Checkpoint { id, remaining_ttl_secs } = checkpoint;
        let lease = self.leases.get_mut(&id).ok_or(LeaseNotFound { id })?;
        // The value comes from the log: never trust it to be in range.
        lease.remaining_ttl_secs = remaining_ttl_secs.clamp(0, TTL_SECS_MAX);
        Ok(Record { id, ttl_secs: lease.ttl_secs, remaining_ttl_secs: lease.remaining_ttl_secs })
    }

    #[must_use]
    pub fn contains(&self, id: LeaseId) -> bool {
        self.leases.contains_key(&id)
    }

    /// Returns a lease's keys in ascending order, or no keys if the lease does not exist.
    pub fn keys(&self, id: LeaseId) -> impl Iterator<Item = &Bytes> {
        self.leases.get(&id).into_iter().flat_map(|lease| lease.keys.iter())
    }

    /// Works like [`Lessor::keys`], but starts after the key `after`, if one is given.
    pub fn keys_after<'a>(
        &'a self,
        id: LeaseId,
        after: Option<&'a Bytes>,
    ) -> impl Iterator<Item = &'a Bytes> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let lease = self.leases.get(&id);
        lease.into_iter().flat_map(move |lease| lease.keys.range::<Bytes, _>((start, Bound::Unbounded)))
    }

    /// Returns the number of leases.
    #[must_use]
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Returns the bucket record of every lease, ordered by id.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        self.leases.iter().map(|(&id, lease)| Record {
            id,
            ttl_secs: lease.ttl_secs,
            remaining_ttl_secs: lease.remaining_ttl_secs,
        })
    }

    #[must_use]
    pub fn counters(&self) -> Counters {
        self.counters
    }

    // ---- leader state: uses the clock, never replicated ----

    #[must_use]
    pub fn is_primary(&self) -> bool {
        matches!(self.role, Role::Primary { .. })
    }

    /// Becomes primary and sets a deadline for every lease. Call this once the first entry of the leader's
    /// term is applied, so that all earlier grants and renewals are known. `extend` (the election timeout)
    /// compensates for the time without a leader, during which clients could not renew.
    pub fn promote(&mut self, now: Now, extend: Duration) {
        let mut schedule = Schedule::default();
        for (&id, lease) in &self.leases {
            schedule.set_deadline(id, now.after(lease.effective_ttl()).after(extend));
        }
        if self.leases.len() >= REVOKE_RATE_PER_SEC {
            schedule.spread(SPREAD_RATE_PER_SEC);
        }
        for (&id, lease) in &self.leases {
            schedule.set_checkpoint(
                id,
                next_checkpoint(self.config.checkpoint_policy, lease.effective_ttl(), now),
            );
        }
        self.role = Role::Primary { schedule, fresh: Vec::new() };
    }

    /// Discards the deadlines, because only the leader tracks them.
    pub fn demote(&mut self) {
        self.role = Role::Secondary;
    }

    /// Moves a lease's deadline to its full TTL from `now`.
    ///
    /// # Errors
    /// See [`RenewError`]. The lease is left unchanged.
    pub fn renew(&mut self, id: LeaseId, now: Now) -> Result<Renewed, RenewError> {
        let schedule = self.schedule_at(now).ok_or(RenewError::NotPrimary)?;
        let Some(deadline) = schedule.deadline(id) else { return Err(RenewError::NotFound { id }) };
        if deadline <= now {
            return Err(RenewError::Expired { id });
        }
        let lease = self.leases.get_mut(&id).expect("a scheduled lease exists");
        let ttl_secs = lease.ttl_secs;
        let clear_checkpoint =
            self.config.checkpoint_policy != CheckpointPolicy::Off && lease.remaining_ttl_secs > 0;
        let full = Duration::from_secs(ttl_secs.unsigned_abs());
        if let Role::Primary { schedule, .. } = &mut self.role {
            schedule.set_deadline(id, now.after(full));
            // Restart the checkpoint timer, which stops when less than one interval is left.
            if !schedule.has_checkpoint(id) {
                schedule.set_checkpoint(id, next_checkpoint(self.config.checkpoint_policy, full, now));
            }
        }
        self.counters.renewed += 1;
        Ok(Renewed { ttl_secs, clear_checkpoint })
    }

    /// Returns the granted TTL, or `None` if the lease does not exist.
    pub fn granted_secs(&self, id: LeaseId) -> Option<i64> {
        self.leases.get(&id).map(|lease| lease.ttl_secs)
    }

    /// Returns the remaining and granted TTL, or `None` if the lease does not exist.
    pub fn time_to_live(&mut self, id: LeaseId, now: Now) -> Option<TimeToLive> {
        let deadline = self.schedule_at(now).and_then(|schedule| schedule.deadline(id));
        let granted_secs = self.granted_secs(id)?;
        let remaining_secs = deadline.map_or(i64::MAX, |deadline| now.secs_until(deadline));
        Some(TimeToLive { remaining_secs, granted_secs })
    }

    /// Returns all leases, ordered by deadline on the primary and by id on other members.
    pub fn leases(&mut self, now: Now) -> Vec<LeaseId> {
        match self.schedule_at(now) {
            Some(schedule) => schedule.by_deadline(),
            None => self.leases.keys().copied().collect(),
        }
    }

    /// Sets the deadlines of newly granted leases. The other calls that take `now` do this too; call this one
    /// right after a grant so that the TTL starts at once.
    pub fn start_granted(&mut self, now: Now) {
        self.schedule_at(now);
    }

    /// Returns up to [`EXPIRED_LEN_MAX`] expired leases, for which the caller proposes revokes. A lease is
    /// returned again if its revoke is not applied within 3 s. Returns none unless this member is primary.
    pub fn expired(&mut self, now: Now) -> Vec<LeaseId> {
        self.schedule_at(now).map_or_else(Vec::new, |schedule| schedule.expired(now, EXPIRED_LEN_MAX))
    }

    /// Returns when [`Lessor::expired`] will next return a lease, or `None` if there are no deadlines.
    pub fn next_expiry(&mut self, now: Now) -> Option<Now> {
        self.schedule_at(now).and_then(|schedule| schedule.next_expiry())
    }

    /// Returns up to [`CHECKPOINT_LEN_MAX`] checkpoints to propose. Call again if the batch is full. A lease
    /// is due again after each interval while it has more than one interval left.
    pub fn due_checkpoints(&mut self, now: Now) -> Vec<Checkpoint> {
        let CheckpointPolicy::Every(interval) = self.config.checkpoint_policy else { return Vec::new() };
        let Some(schedule) = self.schedule_at(now) else { return Vec::new() };
        let due = schedule.due_checkpoints(now, CHECKPOINT_LEN_MAX);
        let mut checkpoints = Vec::with_capacity(due.len());
        for (id, deadline) in due {
            let Some(left) = deadline.0.checked_sub(now.0).filter(|left| !left.is_zero()) else { continue };
            let Role::Primary { schedule, .. } = &mut self.role else { continue };
            // Rearm the timer even if the lease was just renewed and needs no checkpoint now.
            schedule.set_checkpoint(id, (left > interval).then(|| now.after(interval)));
            // Rounded up: a checkpoint must not shorten a lease, nor round the last second to "none".
            let secs = left.as_secs() + u64::from(left.subsec_nanos() > 0);
            let remaining_ttl_secs = i64::try_from(secs).unwrap_or(TTL_SECS_MAX);
            let lease = self.leases.get(&id).expect("a scheduled lease exists");
            if remaining_ttl_secs < lease.ttl_secs {
                checkpoints.push(Checkpoint { id, remaining_ttl_secs });
            }
        }
        checkpoints
    }

    /// Sets the deadlines of newly granted leases and returns the schedule, or `None` if not primary.
    fn schedule_at(&mut self, now: Now) -> Option<&mut Schedule> {
        let Role::Primary { schedule, fresh } = &mut self.role else { return None };
        for id in fresh.drain(..) {
            // The lease may have been revoked since it was granted.
            if let Some(lease) = self.leases.get(&id)
                && schedule.deadline(id).is_none()
            {
                schedule.set_deadline(id, now.after(lease.effective_ttl()));
                schedule.set_checkpoint(
                    id,
                    next_checkpoint(self.config.checkpoint_policy, lease.effective_ttl(), now),
                );
            }
        }
        Some(schedule)
    }

    /// Checks the invariants of the schedule; for tests.
    pub fn check(&self) {
        if let Role::Primary { schedule, .. } = &self.role {
            schedule.check();
        }
    }
}

/// Returns the time of the first checkpoint for a lease with `left` to live, or `None` if it needs none.
fn next_checkpoint(policy: CheckpointPolicy, left: Duration, now: Now) -> Option<Now> {
    match policy {
        CheckpointPolicy::Off => None,
        CheckpointPolicy::Every(interval) => (left > interval).then(|| now.after(interval)),
    }
}

impl fmt::Display for LeaseNotFound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "lease {} not found", self.id)
    }
}

impl std::error::Error for LeaseNotFound {}

impl fmt::Display for GrantError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            GrantError::NoId => write!(f, "grant a lease without an id"),
            GrantError::Exists { id } => write!(f, "lease {id} already exists"),
            GrantError::TtlTooLarge { ttl_secs } => {
                write!(f, "time to live of {ttl_secs} s is more than {TTL_SECS_MAX} s")
            }
        }
    }
}

impl std::error::Error for GrantError {}

impl fmt::Display for RenewError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RenewError::NotPrimary => write!(f, "not the primary lessor"),
            RenewError::NotFound { id } => write!(f, "lease {id} not found"),
            RenewError::Expired { id } => write!(f, "lease {id} has expired and is being revoked"),
        }
    }
}

impl std::error::Error for RenewError {}

#[cfg(test)]
mod tests;
