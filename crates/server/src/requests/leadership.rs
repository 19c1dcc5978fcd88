//! Confirms and transfers leadership.

use std::time::Duration;

use membership::MemberId;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::error::Error;
use crate::requests::server::Server;
use crate::state::answers::Confirmation;
use crate::state::inputs::RaftInput;
use crate::state::read_waiters::Until;

impl Server {
    /// Returns once a quorum has confirmed that this member leads.
    ///
    /// # Errors
    /// [`Error::NotPrimaryLessor`] if this member does not lead, or no quorum answers in time.
    /// Source: etcd `server/etcdserver/server.go`, `ensureLeadership`.
    pub(crate) async fn ensure_leadership(&self) -> Result<(), Error> {
        // Without a leader, the read index below would fail only after the request timeout.
        if !self.is_leader() {
            return Err(Error::NotPrimaryLessor);
        }
        let (term, asked) = (self.shared.consensus.raft.term(), self.shared.local.clock.elapsed());
        if let Err(error) = self.read_index(Until::Confirmed).await {
            tracing::warn!(%error, "failed to confirm leadership");
            return Err(Error::NotPrimaryLessor);
        }
        if self.is_leader() && self.shared.consensus.raft.term() == term {
            *self.shared.consensus.leadership.lock() = Some(Confirmation { term, asked });
            Ok(())
        } else {
            Err(Error::NotPrimaryLessor)
        }
    }

    /// Works like [`Server::ensure_leadership`], but accepts a confirmation up to three heartbeats old. That
    /// is safe for keep-alives, because a new leader extends every lease by more than three heartbeats.
    pub(crate) async fn ensure_recent_leadership(&self) -> Result<(), Error> {
        let shared = &self.shared;
        let oldest = shared.local.clock.elapsed().saturating_sub(3 * shared.local.config.heartbeat_interval);
        let is_recent = |last: Confirmation| last.term == shared.consensus.raft.term() && last.asked > oldest;
        let last = *shared.consensus.leadership.lock();
        if self.is_leader() && last.is_some_and(is_recent) { Ok(()) } else { self.ensure_leadership().await }
    }

    /// Transfers leadership to the voter `to` and waits until it leads.
    pub async fn move_leader(&self, to: MemberId) -> Result<(), Error> {
        if !self.is_leader() {
            return Err(Error::NotLeader);
        }
        let is_voter = self.cluster().member(to).is_some_and(|member| !member.is_learner);
        if !is_voter {
            return Err(Error::BadLeaderTransferee);
        }
        if to == self.shared.local.member_id {
            return Ok(());
        }
        self.transfer(to, to, self.shared.local.config.request_timeout()).await
    }

    /// Transfers leadership to `to`. Fails early if `partner`, the other member involved, is disconnected.
    async fn transfer(&self, to: MemberId, partner: MemberId, limit: Duration) -> Result<(), Error> {
        let me = self.shared.local.member_id;
        let (old_leader, started) =
            (self.shared.consensus.raft.leader().unwrap_or(me), self.shared.local.clock.elapsed());
        tracing::info!(
            local_member_id = %me,
            transferee_member_id = %to,
            current_leader_member_id = %old_leader,
            "leadership transfer starting"
        );
        let mut leader = self.leader();
        self.shared.consensus.to_raft.send(RaftInput::TransferLeader(to)).map_err(|_| Error::Stopped)?;
        let arrived = tokio::select! {
            arrived = timeout(limit, leader.wait_for(|leader| *leader == Some(to))) => {
                arrived.map_err(|_| Error::TimeoutLeaderTransfer)?.map_err(|_| Error::Stopped)
            }
            () = self.transfer_impossible(partner) => Err(Error::TimeoutLeaderTransfer),
        };
        arrived?;
        tracing::info!(
            local_member_id = %me,
            transferee_member_id = %to,
            old_leader_member_id = %old_leader,
            new_leader_member_id = %to,
            took = ?self.shared.local.clock.elapsed() - started,
            "leadership transfer finished"
        );
        Ok(())
    }

    /// Resolves once a transfer cannot succeed, because `partner` or the quorum is unreachable.
    async fn transfer_impossible(&self, partner: MemberId) {
        while self.shared.local.network.active_for(partner).is_some() && self.reaches_quorum() {
            sleep(self.shared.local.config.heartbeat_interval).await;
        }
    }

    /// Resolves once this member lacks connections to a quorum at two checks, one heartbeat apart.
    pub async fn cut_off(&self) {
        let mut was_cut_off = false;
        loop {
            let is_cut_off = !self.reaches_quorum();
            if is_cut_off && was_cut_off {
                return;
            }
            was_cut_off = is_cut_off;
            sleep(self.shared.local.config.heartbeat_interval).await;
        }
    }

    /// Returns whether this member and the voters connected to it form a quorum.
    fn reaches_quorum(&self) -> bool {
        let cluster = self.cluster();
        let (mut voters, mut reached) = (0, 0);
        for member in cluster.members().filter(|member| !member.is_learner) {
            let is_here = member.id == self.shared.local.member_id;
            voters += 1;
            reached += usize::from(is_here || self.shared.local.network.active_for(member.id).is_some());
        }
        reached > voters / 2
    }

    /// Tries to transfer leadership before this member stops, so that the other members need not wait for an
    /// election timeout.
    pub async fn hand_over(&self) {
        let skipped = if !self.is_leader() {
            "skipped leadership transfer; local server is not leader"
        } else if self.cluster().members().filter(|member| !member.is_learner).count() == 1 {
            "skipped leadership transfer for single voting member cluster"
        } else {
            return self.hand_over_within(self.shared.local.config.request_timeout()).await;
        };
        tracing::info!(
            local_member_id = %self.member_id(),
            current_leader_member_id = %self.raft().leader().unwrap_or(MemberId(0)),
            "{skipped}"
        );
    }

    /// Tries to move leadership away from `id` before its removal, to avoid an election timeout.
    pub(crate) async fn move_leadership_from(&self, id: MemberId) {
        // Raft aborts a transfer after this time.
        let limit = self.shared.local.config.election_timeout;
        let me = self.shared.local.member_id;
        if self.shared.consensus.raft.leader() != Some(id) {
            return;
        }
        if id == me {
            return self.hand_over_within(limit).await;
        }
        let may_lead = self.cluster().member(me).is_some_and(|member| !member.is_learner);
        if may_lead {
            self.try_transfer(me, id, limit).await;
        }
    }

    /// Tries to transfer leadership to the voter that has been connected the longest. Prefers those that are fit to lead.
    async fn hand_over_within(&self, limit: Duration) {
        if !self.is_leader() {
            return;
        }
        let (reply, answer) = oneshot::channel();
        self.shared.consensus.to_raft.send(RaftInput::AskUnfit(reply)).ok();
        let unfit = timeout(limit, answer).await.ok().and_then(Result::ok).unwrap_or_default();
        let cluster = self.cluster();
        let others =
            cluster.members().filter(|member| member.id != self.shared.local.member_id && !member.is_learner);
        let longest = others
            .filter_map(|member| Some((self.shared.local.network.active_for(member.id)?, member.id)))
            .max_by_key(|(active, id)| (!unfit.contains(id), *active));
        let Some((_, to)) = longest else { return };
        if !self.reaches_quorum() {
            return tracing::info!(
                "not handing leadership over: too few voters are connected to elect another"
            );
        }
        self.try_transfer(to, to, limit).await;
    }

    pub(crate) async fn try_transfer(&self, to: MemberId, partner: MemberId, limit: Duration) {
        if let Err(error) = self.transfer(to, partner, limit).await {
            tracing::warn!(%error, transferee_member_id = %to, "leadership transfer failed");
        }
    }
}
