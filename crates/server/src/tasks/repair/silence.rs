//! The silent step: asks the leader for read indexes, and for a new term, until the member may discard its files.

use std::time::Duration;

use membership::{MemberId, Repair};
use parking_lot::Mutex;
use raft::{Answer, Inquiry, Message};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::survey::Voters;
use super::{Repairer, WAIT};
use crate::state::failure::FailureKind;
use crate::state::inputs::RaftInput;
use crate::state::repair::{Fitness, Marker, Obstacle};
use crate::state::shared::StopReason;

/// Further messages for the inquiry are dropped. The leader repeats its heartbeats, and the inquiry its requests.
const MESSAGES_MAX: usize = 256;

impl Repairer {
    /// Falls silent, and returns the answer from which the member may begin an empty log. Returns `None` if the member
    /// leads or stops.
    pub(super) async fn inquire(&self, marker: &mut Marker) -> Option<Answer> {
        let (sender, messages) = mpsc::channel(MESSAGES_MAX);
        self.consensus.to_raft.send(RaftInput::FallSilent(sender)).ok()?;
        let nonce = self.local.clock.unix_time().as_nanos() as u64;
        let inquiry = Mutex::new(Inquiry::new(self.local.member_id.0, nonce));
        self.show(marker, "asking the other members".to_owned(), WAIT.to_owned());
        let answer = tokio::select! {
            biased;
            answer = self.exchange(&inquiry, messages) => answer?,
            () = self.ask_for_new_term(&inquiry, marker) => return None,
        };
        (!self.stops_if_ahead(marker, answer)).then_some(answer)
    }

    /// Sends the inquiry's requests, and passes it the messages that the silent raft stage forwards. So no request leaves
    /// before the silence has begun.
    async fn exchange(
        &self,
        inquiry: &Mutex<Inquiry>,
        mut messages: mpsc::Receiver<Message>,
    ) -> Option<Answer> {
        let mut next_request = Duration::ZERO;
        loop {
            let message = messages.recv().await?;
            let mut inquiry = inquiry.lock();
            if let Some(answer) = inquiry.step(&message) {
                return Some(answer);
            }
            let now = self.local.clock.elapsed();
            if now >= next_request
                && let Some(request) = inquiry.request()
            {
                next_request = now + self.local.config.heartbeat_interval / 2;
                self.local.network.send(vec![request]);
            }
        }
    }

    /// Asks for leadership transfers while the other voters can elect a leader, and keeps the condition up to date.
    /// Returns only if the member stops.
    async fn ask_for_new_term(&self, inquiry: &Mutex<Inquiry>, marker: &mut Marker) {
        let local = &self.local;
        let (mut transfers, mut next_transfer) = (0, Duration::ZERO);
        for round in 1.. {
            let first = inquiry.lock().first();
            if first.is_some_and(|first| self.stops_if_ahead(marker, first)) {
                return;
            }
            let leader = first.map(|first| MemberId(first.leader));
            if local.repair.is_hollow() {
                let answers = self.update_members(marker, leader).await;
                if !marker.holds_data
                    && local.config.is_expected_as_new(marker.member_id, &marker.members, &answers)
                {
                    return self.start_afresh(marker).await;
                }
            }
            let voters = self.ask_voters(&marker.members).await;
            let (summary, help) = self.describe(marker, &voters);
            self.show(marker, summary, help);
            if let Some(leader) = leader
                && voters.can_elect()
                && local.clock.elapsed() >= next_transfer
                // A damaged successor hands over again.
                && let Some(to) =
                    voters.pick(Fitness::Sound, leader, transfers).or(voters.pick(Fitness::Damaged, leader, transfers))
                && let Some(transfer) = inquiry.lock().transfer(to.0)
            {
                tracing::info!(
                    leader = self.name_of(marker, leader.0),
                    transferee = self.name_of(marker, to.0),
                    "asking the leader to hand over, because only the leader of a new term can refill this member"
                );
                local.network.send(vec![transfer]);
                transfers += 1;
                next_transfer = local.clock.elapsed() + self.backoff(transfers);
            }
            sleep((local.config.heartbeat_interval * round).min(local.config.election_timeout)).await;
        }
    }

    /// Stops the member if its files hold committed entries that the leader lacks, as after a restore of the others.
    fn stops_if_ahead(&self, marker: &Marker, answer: Answer) -> bool {
        if marker.commit > answer.index {
            let (leader, own) = (self.name_of(marker, answer.leader), marker.commit);
            let error = format!(
                "{}; its files hold entries up to {own}, but the leader {leader} has committed only {}",
                marker.evidence, answer.index
            );
            self.local.fail(FailureKind::AheadOfCluster, error);
        }
        marker.commit > answer.index
    }

    async fn start_afresh(&self, marker: &Marker) {
        tracing::warn!("ending the repair: the other members expect a new member at this member's URLs");
        self.until_done(marker, || {
            Marker::remove(self.local.repair.disk.as_ref(), &self.local.config.wal_dir())
        })
        .await;
        self.local.stop_with(StopReason::Restart);
    }

    /// Returns the summary and the help of the condition.
    fn describe(&self, marker: &Marker, voters: &Voters) -> (String, String) {
        let (config, id) = (&self.local.config, self.local.member_id);
        if let Some(obstacle) = Obstacle::find(config, id, &marker.members) {
            return ("the cluster has too few voters".to_owned(), obstacle.help(config, id));
        }
        if voters.can_elect() {
            return ("waiting for the leader of a new term".to_owned(), WAIT.to_owned());
        }
        let unable: Vec<String> = voters
            .unable()
            .map(|(id, fitness)| {
                format!("{} is {}", self.name_of(marker, id.0), fitness.map_or("unreachable", Fitness::name))
            })
            .collect();
        let summary = match unable.is_empty() {
            true => "waiting for a call from another member".to_owned(),
            false => format!("waiting for a majority: {}", unable.join(", ")),
        };
        let own_data =
            if marker.holds_data { "This member's files are unchanged" } else { "This member holds no data" };
        let first = match voters.could_elect_if_all_ran() {
            true => "start the other members, or repair the connection; the repair then continues",
            false => "too many members need a repair, so waiting helps only if one of them votes again",
        };
        let help = format!(
            "{first}. {own_data}. If no majority can \
             run again, stop all members, and compare them with etcdutl verify. On the one with the newest data, run \
             etcdutl recover --data-dir DIR --force-new-cluster, and let the others join it as new members. Or {}",
            Repair::Restore
        );
        (summary, help)
    }
}
