//! The last step: follows the leader until the member has forgotten nothing, and then lets it vote and serve again.

use raft::{Answer, Index};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::{Repairer, WAIT};
use crate::state::inputs::RaftInput;
use crate::state::repair::Marker;
use crate::state::size::{size, unit};

impl Repairer {
    pub(super) async fn refill(&self, mut marker: Marker, answer: Answer) {
        let local = &self.local;
        let (mut shown, mut shown_at) = (String::new(), local.clock.elapsed());
        while !self.has_synced_commit(answer.index).await {
            let progress = self.progress(&marker, answer);
            self.show(&marker, progress.clone(), WAIT.to_owned());
            if progress != shown {
                (shown, shown_at) = (progress, local.clock.elapsed());
            } else if local.clock.elapsed() > shown_at + local.config.election_timeout {
                // Old entries may have set a peer URL that the leader no longer has, or the leader is a new member.
                self.update_members(&mut marker, self.consensus.raft.leader()).await;
                shown_at = local.clock.elapsed();
            }
            sleep(local.config.heartbeat_interval / 2).await;
        }
        self.until_done(&marker, || Marker::remove(local.repair.disk.as_ref(), &local.config.wal_dir()))
            .await;
        self.vote_again();
        let kept = marker.holds_data.then(|| local.config.damaged_dir().display().to_string());
        tracing::info!(error = marker.evidence, damaged_files = kept, "repaired this member from the others");
    }

    /// Returns whether `index` is applied, and is committed in the log on disk. A restart then reaches the member list of
    /// that index before it campaigns, even under Go's etcd. An older list may name this member as the only voter.
    async fn has_synced_commit(&self, index: Index) -> bool {
        if self.consensus.raft.applied() < index {
            return false;
        }
        let (done, synced) = oneshot::channel();
        self.consensus.to_raft.send(RaftInput::SyncCommit { index, done }).ok();
        synced.await.is_ok()
    }

    fn progress(&self, marker: &Marker, answer: Answer) -> String {
        let raft = &self.consensus.raft;
        let Some(leader) = raft.leader() else { return "waiting for the leader".to_owned() };
        let leader = self.name_of(marker, leader.0);
        match self.local.repair.arrival.progress() {
            Some((received_bytes, total_bytes)) => {
                let received = received_bytes as f64 / unit(total_bytes).0;
                format!("{received:.1} of {} from {leader}", size(total_bytes))
            }
            None if raft.applied() == Index::ZERO && raft.committed() > Index::ZERO => {
                format!("loading the data from {leader}")
            }
            None => format!("entry {} of {} from {leader}", raft.applied(), answer.index),
        }
    }
}
