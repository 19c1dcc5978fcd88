//! Refuses writes for lack of space before they are proposed, and raises and disarms the NOSPACE alarm.
//!
//! The decision uses this member's newest view, which may be stale. A stale view can refuse a write wrongly
//! or admit one key too many, but all members still apply the same entries in the same way.

use apply::{Alarm, AlarmKind, Command, permission};
use golang::number::human_bytes;
use lease::Lessor;
use membership::MemberId;
use mvcc::{KeyRange, Op, Put, PutLease};
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmRequest, RequestOp, request_op::Request};
use space::{Activity, Admission, Level};

use crate::config::Maintenance;
use crate::error::Error;
use crate::requests::server::Server;
use crate::state::quota;
use crate::state::space::COMPACT_REV_KEY;

/// New keys on a lease of at most this TTL may use the reserve. A starting kube-apiserver needs such a key.
const SHORT_LEASE_SECS: i64 = 60;

impl Server {
    /// Returns whether the disk of the database file or of the log is nearly full.
    pub fn is_low_on_disk(&self) -> bool {
        self.config().maintenance == Maintenance::Auto && self.shared.files.space.room().low().is_some()
    }

    /// Returns the maintenance that this member runs or waits to run.
    pub fn activity(&self) -> Activity {
        *self.shared.files.space.activity.lock()
    }

    /// Marks the end of the member's start. Writes up to the current revision may have been replayed from the
    /// log, so the space policy does not treat them as recent.
    pub(crate) fn note_ready(&self) {
        self.shared.files.space.ready_revision.get_or_init(|| self.view().revision());
    }

    /// Returns which puts this member's disks allow after a write of `cost` bytes. Only a sole voter refuses
    /// puts for lack of disk space.
    pub(super) fn admission(&self, cost: u64) -> Admission {
        let is_sole_voter =
            || self.cluster().members().all(|it| it.is_learner != (it.id == self.member_id()));
        Some(self.shared.files.space.admission(cost))
            .filter(|it| *it > Admission::All && is_sole_voter())
            .unwrap_or(Admission::All)
    }

    /// Fails with [`Error::NoSpace`] if there is no room for the command.
    pub(crate) async fn check_space(&self, command: &Command) -> Result<(), Error> {
        let cost = quota::cost(command);
        let has_room = quota::has_room(&self.shared.local.config, &self.shared.files, cost);
        let admission = self.admission(cost);
        if cost == 0
            || (has_room && admission == Admission::All && self.shared.files.space.level() == Level::Normal)
        {
            return Ok(());
        }
        // Under the NOSPACE alarm the apply stage would refuse the command too, but by then its entry would
        // have taken room in the log.
        if (admission == Admission::NoPuts && !announces_compaction(command))
            || (self.config().maintenance == Maintenance::Auto && self.has_own_alarm())
        {
            return Err(Error::NoSpace);
        }
        // Boxed, so that these rare steps do not enlarge the future of every write.
        if has_room {
            return Box::pin(self.refuse_new_keys(command)).await;
        }
        Box::pin(self.raise_no_space()).await;
        Err(Error::NoSpace)
    }

    async fn refuse_new_keys(&self, command: &Command) -> Result<(), Error> {
        let op = match command {
            Command::Put(put) => Op::Put(apply::put(put.clone())),
            Command::Txn(txn) => Op::Txn(Box::new(apply::txn(txn.clone()))),
            _ => return Ok(()),
        };
        let shared = &self.shared;
        let (view, auth) = (self.view(), shared.accounts.auth.load_full());
        // Permissions come first. Otherwise the error would reveal which keys exist.
        if auth.is_enabled() {
            shared
                .store
                .lessor
                .with_lock(|lessor| permission::check(&auth, lessor, &self.caller, command))
                .await?;
        }
        let may_be_slow = compares_ranges(&op);
        let find = move || view.creations(&op).map(|puts| puts.into_iter().cloned().collect::<Vec<Put>>());
        let found = shared.local.background.offload_if(may_be_slow, find).await?;
        let creations = found.map_err(|error| shared.local.read_error(error))?;
        let are_exempt = |lessor: &mut Lessor| creations.iter().all(|put| may_use_reserve(put, lessor));
        if creations.is_empty() || shared.store.lessor.with_lock(are_exempt).await {
            Ok(())
        } else {
            Err(Error::NoSpace)
        }
    }

    /// Returns whether a NOSPACE alarm bears this member's id.
    pub(crate) fn has_own_alarm(&self) -> bool {
        self.alarms().contains(&Alarm { kind: AlarmKind::NoSpace, member: self.member_id() })
    }

    /// Raises the NOSPACE alarm because this member's quota is exceeded.
    pub(crate) async fn raise_no_space(&self) {
        if !self.shared.store.alarms.load().is_active(AlarmKind::NoSpace) {
            let quota = self.shared.local.config.quota().unwrap_or_default().unsigned_abs();
            tracing::warn!(
                quota_size_bytes = quota,
                quota_size = human_bytes(quota),
                error = %Error::NoSpace,
                "message exceeded backend quota; raising alarm"
            );
        }
        self.change_no_space(AlarmAction::Activate, self.member_id()).await;
    }

    /// Raises or disarms a member's NOSPACE alarm, and logs a failure.
    pub(crate) async fn change_no_space(&self, action: AlarmAction, member: MemberId) {
        let request =
            AlarmRequest { member_id: member.0, action: action as i32, alarm: AlarmKind::NoSpace.to_wire() };
        if let Err(error) = self.alarm(request).await {
            let verb = if action == AlarmAction::Activate { "raise" } else { "disarm" };
            tracing::warn!(%error, "failed to {verb} the NOSPACE alarm");
        }
    }
}

/// Returns whether the command puts no key but [`COMPACT_REV_KEY`], which kube-apiserver must write before it compacts.
fn announces_compaction(command: &Command) -> bool {
    let is_harmless = |op: &RequestOp| match &op.request {
        Some(Request::RequestPut(put)) => put.key == COMPACT_REV_KEY,
        Some(Request::RequestTxn(_)) => false,
        Some(Request::RequestRange(_) | Request::RequestDeleteRange(_)) | None => true,
    };
    match command {
        Command::Put(put) => put.key == COMPACT_REV_KEY,
        Command::Txn(txn) => txn.success.iter().chain(&txn.failure).all(is_harmless),
        _ => false,
    }
}

/// Returns whether a compare covers a range, which may hold millions of keys.
fn compares_ranges(op: &Op) -> bool {
    let Op::Txn(txn) = op else { return false };
    txn.compares.iter().any(|compare| !matches!(compare.keys, KeyRange::One(_)))
        || txn.success.iter().chain(&txn.failure).any(compares_ranges)
}

fn may_use_reserve(creation: &Put, lessor: &Lessor) -> bool {
    let ttl_secs = match creation.lease {
        PutLease::Set(Some(lease)) => lessor.granted_secs(lease),
        PutLease::Set(None) | PutLease::Keep => None,
    };
    // kube-apiserver creates `COMPACT_REV_KEY` at its first compaction, which may find the store full already.
    ttl_secs.is_some_and(|ttl| ttl <= SHORT_LEASE_SECS) || creation.key == COMPACT_REV_KEY
}
