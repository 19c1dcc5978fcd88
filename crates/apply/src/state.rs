//! The replicated state, and how each command changes it.

use auth::{AuthError, Caller};
use bytes::Bytes;
use lease::{Checkpoint, GrantError, LeaseId, Lessor, Record as LeaseRecord};
use membership::{Attributes, Cluster, DowngradeRecord, MemberId, Version};
use mvcc::{
    Answer, Change, Committed, CompactionPlan, DeleteRange, MvccError, OpResult, Revision, SourceError,
    Store, TxnResult, View,
};
use proto::etcdserverpb::{
    AlarmRequest, LeaseCheckpointRequest, LeaseGrantRequest, LeaseRevokeRequest, RangeRequest, RequestOp,
    TxnRequest, alarm_request::AlarmAction, request_op,
};
use proto::membershippb::{ClusterMemberAttrSetRequest, ClusterVersionSetRequest, DowngradeInfoSetRequest};

use crate::alarms::{Alarm, AlarmKind, Alarms};
use crate::command::{Command, CommandError};
use crate::outcome::{DeleteRangeOutcome, OpOutcome, Outcome, PutOutcome, RangeOutcome, TxnOutcome};
use crate::{permission, wire};

/// All replicated state except the lessor. Keep-alives use the lessor too, so the server keeps it under a
/// lock and passes it to [`State::apply`].
pub struct State {
    pub store: Store,
    pub alarms: Alarms,
    pub cluster: Cluster,
    pub auth: auth::Store,
    effects: Effects,
}

/// Side effects of applied requests. They accumulate until [`State::take_effects`] is called.
#[derive(Default)]
pub struct Effects {
    /// Writes to the database file.
    pub writes: Vec<Write>,
    /// Key changes for watchers, in revision order.
    pub changes: Vec<Change>,
    /// A compaction of the database file, to run after the writes and changes above are stored.
    pub compaction: Option<CompactionPlan>,
    pub alarms_changed: bool,
    pub cluster_changed: bool,
    pub auth_changed: bool,
    /// TTLs of the granted leases. Used for metrics, as is `revoked_leases`.
    pub granted_ttls_secs: Vec<i64>,
    pub revoked_leases: u64,
}

/// A write to a bucket other than `key`. A `value` of `None` deletes the record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    Membership(membership::Write),
    Lease { key: Bytes, value: Option<Bytes> },
    Alarm { key: Bytes, value: Option<Bytes> },
    Auth(auth::Write),
    ScheduledCompaction { value: Bytes },
}

/// Why a request was rejected without effect. Every member returns the same error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApplyError {
    Mvcc(MvccError),
    LeaseNotFound,
    LeaseExists,
    LeaseTtlTooLarge,
    NoSpace,
    Corrupt,
    Auth(AuthError),
}

/// An error that must stop the member, because its state could otherwise diverge from the other members'.
#[derive(Debug)]
pub enum Fatal {
    Command(CommandError),
    File(SourceError),
    Version { wanted: String },
}

impl std::fmt::Display for Fatal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Fatal::Command(error) => error.fmt(f),
            Fatal::File(error) => error.fmt(f),
            Fatal::Version { wanted } => write!(f, "the log sets an invalid cluster version {wanted:?}"),
        }
    }
}

impl std::error::Error for Fatal {}

impl From<MvccError> for ApplyError {
    fn from(error: MvccError) -> ApplyError {
        match error {
            MvccError::LeaseNotFound(_) => ApplyError::LeaseNotFound,
            other => ApplyError::Mvcc(other),
        }
    }
}

impl From<AuthError> for ApplyError {
    fn from(error: AuthError) -> ApplyError {
        ApplyError::Auth(error)
    }
}

type Applied = Result<Outcome, ApplyError>;

impl State {
    pub fn new(store: Store, alarms: Alarms, cluster: Cluster, auth: auth::Store) -> State {
        State { store, alarms, cluster, auth, effects: Effects::default() }
    }

    /// Replaces this state with one restored from a leader's snapshot, and returns the old store. Call
    /// [`State::take_effects`] first, because pending effects are discarded.
    pub fn replace_with(&mut self, fresh: State) -> Store {
        let State { store, alarms, cluster, auth, effects } = fresh;
        (self.alarms, self.cluster, self.auth, self.effects) = (alarms, cluster, auth, effects);
        self.store.replace_with(store)
    }

    /// Returns the effects accumulated since the last call.
    pub fn take_effects(&mut self) -> Effects {
        std::mem::take(&mut self.effects)
    }

    /// Applies one request. `answer` says whether a client of this member needs the results of a txn's reads.
    pub fn apply(
        &mut self,
        lessor: &mut Lessor,
        caller: &Caller,
        command: Command,
        answer: Answer,
    ) -> Result<Applied, Fatal> {
        if let Some(refusal) = self.refuse_for_alarms(&command) {
            return Ok(Err(refusal));
        }
        if let Err(refusal) = permission::check(&self.auth, lessor, caller, &command) {
            return Ok(Err(refusal.into()));
        }
        let before = Position::of(self);
        let applied = match command {
            Command::Range(request) => self.range(&request),
            Command::Put(request) => self.put(lessor, request),
            Command::DeleteRange(request) => self.delete_range(lessor, wire::delete_range(request)),
            Command::Txn(request) => self.txn(lessor, request, answer),
            Command::Compaction(request) => self.compact(request.revision),
            Command::LeaseGrant(request) => self.grant(lessor, &request),
            Command::LeaseRevoke(request) => self.revoke(lessor, &request),
            Command::LeaseCheckpoint(request) => self.checkpoint(lessor, &request),
            Command::Alarm(request) => self.alarm(&request),
            Command::ClusterVersionSet(request) => return self.set_cluster_version(&request).map(Ok),
            Command::MemberAttrSet(request) => self.set_attributes(request),
            Command::DowngradeInfoSet(request) => self.set_downgrade(&request),
            Command::Auth(command) => self.change_auth(caller, command),
        };
        before.assert_step_to(Position::of(self), &applied);
        match applied {
            Err(ApplyError::Mvcc(MvccError::Source(error))) => Err(Fatal::File(error)),
            applied => Ok(applied),
        }
    }

    /// Returns an error if an active alarm blocks the command.
    ///
    /// Compat: etcd `server/etcdserver/apply/apply_corrupt.go` and the capped applier of `apply.go`.
    fn refuse_for_alarms(&self, command: &Command) -> Option<ApplyError> {
        if self.alarms.is_active(AlarmKind::Corrupt) {
            let refused = match command {
                Command::Range(_)
                | Command::Put(_)
                | Command::DeleteRange(_)
                | Command::Txn(_)
                | Command::Compaction(_)
                | Command::LeaseGrant(_)
                | Command::LeaseRevoke(_) => true,
                Command::LeaseCheckpoint(_)
                | Command::Alarm(_)
                | Command::ClusterVersionSet(_)
                | Command::MemberAttrSet(_)
                | Command::DowngradeInfoSet(_)
                | Command::Auth(_) => false,
            };
            if refused {
                return Some(ApplyError::Corrupt);
            }
        }
        if self.alarms.is_active(AlarmKind::NoSpace) {
            let refused = match command {
                Command::Put(_) | Command::LeaseGrant(_) => true,
                Command::Txn(txn) => has_put(&txn.success) || has_put(&txn.failure),
                _ => false,
            };
            if refused {
                return Some(ApplyError::NoSpace);
            }
        }
        None
    }

    // --- keys ---

    fn range(&mut self, request: &RangeRequest) -> Applied {
        let txn = self.store.begin();
        let result = txn.range(&wire::range_query(request)).map_err(ApplyError::from)?;
        Ok(Outcome::Range(range_outcome(&result)))
    }

    fn put(&mut self, lessor: &mut Lessor, request: proto::etcdserverpb::PutRequest) -> Applied {
        let mut txn = self.store.begin();
        let exists = |id| lessor.contains(id);
        let result = txn.put(&wire::put(request), &exists).map_err(ApplyError::from)?;
        let committed = txn.commit();
        self.record_commit(lessor, committed);
        Ok(Outcome::Put(PutOutcome { revision: result.revision, previous: result.prev_kv }))
    }

    fn delete_range(&mut self, lessor: &mut Lessor, delete: DeleteRange) -> Applied {
        let mut txn = self.store.begin();
        let result = txn.delete_range(&delete).map_err(ApplyError::from)?;
        let committed = txn.commit();
        self.record_commit(lessor, committed);
        Ok(Outcome::DeleteRange(delete_outcome(&result)))
    }

    fn txn(&mut self, lessor: &mut Lessor, request: TxnRequest, answer: Answer) -> Applied {
        let mut txn = self.store.begin();
        let exists = |id| lessor.contains(id);
        let result = txn.txn(&wire::txn(request), &exists, answer).map_err(ApplyError::from)?;
        let committed = txn.commit();
        let revision = committed.revision;
        self.record_commit(lessor, committed);
        Ok(Outcome::Txn { revision, txn: txn_outcome(&result) })
    }

    /// Adds a transaction's changes to the effects, and moves keys between leases.
    fn record_commit(&mut self, lessor: &mut Lessor, committed: Committed) {
        for change in committed.lease_changes {
            if let Some(old) = change.old.filter(|_| change.old != change.new) {
                lessor.detach(old, &change.key);
            }
            if let Some(id) = change.new {
                // The transaction verified any lease that the put names. A lease kept through
                // `ignore_lease` was not verified and may be missing.
                let attached = lessor.attach(id, &change.key);
                assert!(attached.is_ok() || change.old == change.new, "lease {id:?} is gone");
            }
        }
        self.effects.changes.extend(committed.changes);
    }

    fn compact(&mut self, revision: i64) -> Applied {
        // Compat: a negative revision counts as already compacted.
        let Some(requested) = Revision::from_wire(revision) else {
            let compacted = self.store.compact_revision().unwrap_or_default();
            return Err(ApplyError::Mvcc(MvccError::Compacted { requested: Revision::ZERO, compacted }));
        };
        let plan = self.store.compact(requested).map_err(ApplyError::from)?;
        let value = Bytes::copy_from_slice(&plan.revision_bytes());
        self.effects.writes.push(Write::ScheduledCompaction { value });
        // This plan supersedes any earlier plan in the same batch.
        self.effects.compaction = Some(plan);
        Ok(Outcome::Compaction)
    }

    // --- leases ---

    fn grant(&mut self, lessor: &mut Lessor, request: &LeaseGrantRequest) -> Applied {
        let leases_before = lessor.len();
        let record = lessor.grant(LeaseId(request.id), request.ttl).map_err(|error| match error {
            GrantError::NoId => ApplyError::LeaseNotFound,
            GrantError::Exists { .. } => ApplyError::LeaseExists,
            GrantError::TtlTooLarge { .. } => ApplyError::LeaseTtlTooLarge,
        })?;
        assert_eq!(lessor.len(), leases_before + 1, "granting {} must add one lease", record.id);
        self.effects.granted_ttls_secs.push(record.ttl_secs);
        self.write_lease(&record);
        Ok(Outcome::LeaseGrant { id: record.id, ttl_secs: record.ttl_secs })
    }

    fn write_lease(&mut self, record: &LeaseRecord) {
        let key = Bytes::copy_from_slice(&LeaseRecord::key(record.id));
        self.effects.writes.push(Write::Lease { key, value: Some(record.value()) });
    }

    /// Deletes the attached keys in one revision, in key order.
    fn revoke(&mut self, lessor: &mut Lessor, request: &LeaseRevokeRequest) -> Applied {
        let id = LeaseId(request.id);
        let leases_before = lessor.len();
        let keys = lessor.revoke(id).map_err(|_| ApplyError::LeaseNotFound)?;
        assert_eq!(lessor.len() + 1, leases_before, "revoking {id} must remove one lease");
        let deletes = keys.len() as u64;
        let mut txn = self.store.begin();
        keys.iter().for_each(|key| txn.delete_revoked(key));
        let committed = txn.commit();
        let revision = committed.revision;
        self.record_commit(lessor, committed);
        let key = Bytes::copy_from_slice(&LeaseRecord::key(id));
        self.effects.writes.push(Write::Lease { key, value: None });
        self.effects.revoked_leases += 1;
        Ok(Outcome::LeaseRevoke { revision, deletes })
    }

    fn checkpoint(&mut self, lessor: &mut Lessor, request: &LeaseCheckpointRequest) -> Applied {
        for checkpoint in &request.checkpoints {
            let checkpoint =
                Checkpoint { id: LeaseId(checkpoint.id), remaining_ttl_secs: checkpoint.remaining_ttl };
            // Skip leases that were revoked after the checkpoint was proposed.
            if let Ok(record) = lessor.checkpoint(checkpoint) {
                self.write_lease(&record);
            }
        }
        Ok(Outcome::LeaseCheckpoint)
    }

    // --- users and roles ---

    fn change_auth(&mut self, caller: &Caller, command: auth::Command) -> Applied {
        let mut writes = Vec::new();
        let before = self.auth.revision();
        let answer = self.auth.apply(caller, command, &mut writes);
        let after = self.auth.revision();
        assert!(after == before || !writes.is_empty(), "auth revision {after} would not be stored");
        self.effects.auth_changed |= !writes.is_empty();
        self.effects.writes.extend(writes.into_iter().map(Write::Auth));
        Ok(Outcome::Auth(answer?))
    }

    // --- alarms and membership ---

    fn alarm(&mut self, request: &AlarmRequest) -> Applied {
        let kind = AlarmKind::from_wire(request.alarm);
        let alarm = kind.map(|kind| Alarm { kind, member: MemberId(request.member_id) });
        let alarms = match (AlarmAction::try_from(request.action), alarm) {
            (Ok(AlarmAction::Get), _) => self.alarms.list(kind),
            (Ok(AlarmAction::Activate), Some(alarm)) => {
                if self.alarms.activate(alarm) {
                    self.write_alarm(alarm, Some(Bytes::new()));
                }
                vec![alarm]
            }
            (Ok(AlarmAction::Deactivate), Some(alarm)) if self.alarms.deactivate(alarm) => {
                self.write_alarm(alarm, None);
                vec![alarm]
            }
            _ => Vec::new(),
        };
        Ok(Outcome::Alarm(alarms))
    }

    fn write_alarm(&mut self, alarm: Alarm, value: Option<Bytes>) {
        self.effects.writes.push(Write::Alarm { key: alarm.record_key().into(), value });
        self.effects.alarms_changed = true;
    }

    fn set_cluster_version(&mut self, request: &ClusterVersionSetRequest) -> Result<Outcome, Fatal> {
        let version: Version =
            request.ver.parse().map_err(|_| Fatal::Version { wanted: request.ver.clone() })?;
        let writes = self.cluster.set_version(version);
        self.record_membership(writes);
        Ok(Outcome::Done)
    }

    fn set_attributes(&mut self, request: ClusterMemberAttrSetRequest) -> Applied {
        let attributes = request.member_attributes.unwrap_or_default();
        let attributes = Attributes { name: attributes.name, client_urls: attributes.client_urls };
        let writes = self.cluster.set_attributes(MemberId(request.member_id), attributes);
        self.record_membership(writes);
        Ok(Outcome::Done)
    }

    fn set_downgrade(&mut self, request: &DowngradeInfoSetRequest) -> Applied {
        let record = DowngradeRecord { target_version: request.ver.clone(), enabled: request.enabled };
        let writes = self.cluster.set_downgrade(record);
        self.record_membership(writes);
        Ok(Outcome::Done)
    }

    /// Adds the database writes of a membership request or configuration change to the effects.
    pub fn record_membership(&mut self, writes: Vec<membership::Write>) {
        self.effects.cluster_changed = true;
        self.effects.writes.extend(writes.into_iter().map(Write::Membership));
    }
}

/// The revisions of a [`State`] and the sizes of its effects, compared before and after a command.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Position {
    revision: Revision,
    compact_revision: Option<Revision>,
    changes: usize,
    writes: usize,
}

impl Position {
    fn of(state: &State) -> Position {
        Position {
            revision: state.store.revision(),
            compact_revision: state.store.compact_revision(),
            changes: state.effects.changes.len(),
            writes: state.effects.writes.len(),
        }
    }

    /// Asserts the invariants that hold for every command, whatever its input.
    fn assert_step_to(self, after: Position, applied: &Applied) {
        assert_eq!(
            after.revision.get(),
            self.revision.get() + u64::from(after.changes > self.changes),
            "a command must create one revision if it changes keys, and none otherwise"
        );
        assert!(
            after.compact_revision >= self.compact_revision,
            "the compact revision fell: {self:?} to {after:?}"
        );
        if applied.is_err() {
            assert_eq!(after, self, "a rejected command changed the state");
        }
    }
}

fn has_put(ops: &[RequestOp]) -> bool {
    ops.iter().any(|op| match &op.request {
        Some(request_op::Request::RequestPut(_)) => true,
        Some(request_op::Request::RequestTxn(txn)) => has_put(&txn.success) || has_put(&txn.failure),
        Some(request_op::Request::RequestRange(_) | request_op::Request::RequestDeleteRange(_)) | None => {
            false
        }
    })
}

// --- reading without the log ---

/// Reads a range from a view and copies all its records into memory.
pub fn read_range(view: &View, request: &RangeRequest) -> Result<RangeOutcome, MvccError> {
    Ok(range_outcome(&view.range(&wire::range_query(request))?))
}

fn range_outcome(result: &mvcc::RangeResult) -> RangeOutcome {
    RangeOutcome {
        revision: result.revision,
        records: records(result),
        count: result.count as u64,
        more: result.more,
    }
}

fn records(result: &mvcc::RangeResult) -> Vec<Bytes> {
    (0..result.records.len())
        .map(|at| match &result.records[at] {
            mvcc::RecordRef::Memory(bytes) => bytes.clone(),
            mvcc::RecordRef::File(_) => Bytes::copy_from_slice(result.record(at)),
        })
        .collect()
}

fn delete_outcome(result: &mvcc::DeleteRangeResult) -> DeleteRangeOutcome {
    DeleteRangeOutcome {
        revision: result.revision,
        deleted: result.deleted as u64,
        previous: result.prev_kvs.as_ref().map(records).unwrap_or_default(),
    }
}

fn txn_outcome(result: &TxnResult) -> TxnOutcome {
    let responses = result.responses.iter().map(|response| match response {
        OpResult::Range(result) => OpOutcome::Range(range_outcome(result)),
        OpResult::Put(result) => {
            OpOutcome::Put(PutOutcome { revision: result.revision, previous: result.prev_kv.clone() })
        }
        OpResult::DeleteRange(result) => OpOutcome::DeleteRange(delete_outcome(result)),
        OpResult::Txn(result) => OpOutcome::Txn(txn_outcome(result)),
    });
    TxnOutcome { succeeded: result.succeeded, responses: responses.collect() }
}
