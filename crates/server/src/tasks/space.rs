//! Drives the space policy: observes the member, and carries out the actions.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use apply::AlarmKind;
use membership::MemberId;
use mvcc::Revision;
use proto::etcdserverpb::CompactionRequest;
use proto::etcdserverpb::alarm_request::AlarmAction;
use space::{Action, Activity, Observation, Policy, Retention};
use tokio::sync::oneshot;

use super::revision_times;
use crate::config::AutoCompaction;
use crate::error::Error;
use crate::network::{AskError, Network};
use crate::requests::server::Server;
use crate::state::inputs::BackendInput;
use crate::state::shared::{Files, Local};
use crate::state::space::COMPACT_REV_KEY;

const INTERVAL: Duration = Duration::from_millis(500);

/// Proposes the NOSPACE alarm on behalf of the apply stage, which cannot wait for a proposal. Requests for
/// the alarm that arrive while a proposal is pending cause no second proposal.
pub async fn raise_alarm_when_wanted(server: Server, files: Arc<Files>) {
    let wanted = &files.no_space_alarm_wanted;
    let mut requests = wanted.subscribe();
    while requests.wait_for(|is_wanted| *is_wanted).await.is_ok() {
        server.raise_no_space().await;
        wanted.send_replace(false);
    }
}

pub async fn follow_policy(server: Server, local: Arc<Local>, files: Arc<Files>) {
    let epoch = local.clock.unix_time().saturating_sub(local.clock.elapsed());
    let now = || epoch + local.clock.elapsed();
    let retention = match local.config.auto_compaction {
        AutoCompaction::Off => Retention::default(),
        AutoCompaction::Periodic(time) => Retention { time, revisions: 0 },
        AutoCompaction::Revision(revisions) => Retention { time: Duration::ZERO, revisions },
    };
    let saved = revision_times::load(&local, (now(), server.view().revision().get())).await;
    let mut policy = Policy::new(retention, saved, now());
    // The backend holds the receiver while it runs an automatic defragmentation. Dropping the sender cancels
    // the defragmentation.
    let mut copy: Option<oneshot::Sender<()>> = None;
    loop {
        let peers =
            if policy.needs_peers() { ask_activities(&server, &*local.network).await } else { Vec::new() };
        let mut seen = Observation { peers, ..observe(&server, &files, now()) };
        seen.is_defragmenting |= copy.as_ref().is_some_and(|copy| !copy.is_closed());
        let actions = policy.decide(&seen);
        *files.space.activity.lock() = policy.activity();
        for action in actions {
            match action {
                Action::Disarm(member) => {
                    tracing::info!(member_id = %MemberId(member), "disarming a NOSPACE alarm that is not needed any more");
                    server.change_no_space(AlarmAction::Deactivate, MemberId(member)).await;
                }
                Action::HandOver => hand_over(&server, &*local.network).await,
                Action::Compact(revision) => compact(&server, revision.cast_signed()).await,
                Action::Defragment => {
                    let (sender, wanted) = oneshot::channel();
                    files.to_backend.send(BackendInput::DefragmentAutomatically(wanted)).ok();
                    copy = Some(sender);
                }
                Action::CancelDefragmentation => copy = None,
                Action::Save(samples) => revision_times::save(&local, samples, now()).await,
            }
        }
        local.clock.next_beat(INTERVAL).await;
    }
}

fn observe(server: &Server, files: &Files, now: Duration) -> Observation {
    let (view, cluster) = (server.view(), server.cluster());
    let alarms = server.alarms().into_iter().filter(|alarm| alarm.kind == AlarmKind::NoSpace);
    let alarms: Vec<u64> = alarms.map(|alarm| alarm.member.0).collect();
    let announcement =
        view.sizes().get(COMPACT_REV_KEY).and_then(|key| key.records().next()).map(|record| record.key);
    let announced = announcement.filter(|key| !key.tombstone).map(|key| key.revision.main);
    let ready = *files.space.ready_revision.get().unwrap_or(&Revision::MAX);
    Observation {
        now,
        member: server.member_id().0,
        leader: server.raft().leader().map(|leader| leader.0),
        quota_bytes: server.config().quota().map(i64::unsigned_abs),
        level: files.space.level(),
        room: files.space.room(),
        orphaned_alarms: alarms
            .iter()
            .copied()
            .filter(|id| cluster.member(MemberId(*id)).is_none())
            .collect(),
        alarms,
        revision: view.revision().get(),
        compact_revision: view.compact_revision().map_or(0, Revision::get),
        apiserver_revision: announced.filter(|revision| *revision > ready).map_or(0, Revision::get),
        is_compacting: files.space.is_compacting.load(Ordering::Relaxed),
        is_defragmenting: files.database.is_defragmenting(),
        peers: Vec::new(),
    }
}

/// Asks each connected peer which maintenance it runs or waits to run. Leaves out peers that give no answer,
/// such as Go's etcd.
async fn ask_activities(server: &Server, network: &dyn Network) -> Vec<(u64, Activity)> {
    let (cluster, mut answers) = (server.cluster(), Vec::new());
    for member in cluster.members().filter(|member| is_connected(server, network, member.id)) {
        for url in &member.peer_urls {
            if let Ok(activity) = network.ask_activity(url, server.config().election_timeout).await {
                answers.push((member.id.0, activity));
                break;
            }
        }
    }
    answers
}

fn is_connected(server: &Server, network: &dyn Network, id: MemberId) -> bool {
    id != server.member_id() && network.active_for(id).is_some()
}

/// Transfers leadership to the longest-connected voter whose disk is not nearly full. Go's etcd does not
/// report on its disk, and is assumed to have room.
async fn hand_over(server: &Server, network: &dyn Network) {
    let cluster = server.cluster();
    let mut voters: Vec<_> =
        cluster.members().filter(|it| !it.is_learner && is_connected(server, network, it.id)).collect();
    voters.sort_by_cached_key(|voter| network.active_for(voter.id));
    for voter in voters.into_iter().rev() {
        for url in &voter.peer_urls {
            let answer = network.ask_low_disk(url, server.config().election_timeout).await;
            if !matches!(answer, Ok(true) | Err(AskError::Unreachable(_))) {
                return server.try_transfer(voter.id, voter.id, server.config().request_timeout()).await;
            }
        }
    }
}

async fn compact(server: &Server, revision: i64) {
    tracing::info!(revision, "the store is full; compacting its old history");
    match server.compact(CompactionRequest { revision, physical: false }).await {
        Ok(()) | Err(Error::Compacted) => {}
        Err(error) => {
            tracing::warn!(revision, %error, "failed to compact the full store; trying again in a minute")
        }
    }
}
