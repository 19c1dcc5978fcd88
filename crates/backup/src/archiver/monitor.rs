//! The thread that never waits for the bucket: it stamps entries, bounds the kept log, and reports the lag.

use std::sync::Arc;
use std::time::{Duration, Instant};

use disk::{Capacity, Disk, RealDisk};
use proto::etcdserverpb::ArchiveStatus;
use server::{Condition, ConditionKind};
use tokio::task::JoinHandle;

use super::backlog::{self, Backlog, Log};
use super::stamp_file::StampFile;
use super::{Context, PATIENCE, State, age, now};
use crate::room;

const STAMP_INTERVAL: Duration = Duration::from_millis(100);
const STAMPS_PER_REPORT: u64 = 5;

/// Without a known failure, a lag is reported only from this on. Elections and restarts cause shorter ones.
const UNEXPLAINED_LAG_MIN: Duration = Duration::from_secs(30);

const SUBJECT: &str = "log";

pub(super) fn run(context: &Arc<Context>) {
    let mut asking: Option<JoinHandle<()>> = None;
    let (member, started, mut file) = (&context.member, Instant::now(), StampFile::default());
    for tick in 0_u64.. {
        // The directory of a member that is being repaired must stay as the repair left it.
        if !member.server.is_repairing() {
            context.stamp();
            let follows = member.server.raft().leader().is_some() && member.check_stop().is_continue();
            if follows
                && context.stamps.lock().follow(now())
                && asking.as_ref().is_none_or(JoinHandle::is_finished)
            {
                asking = Some(member.runtime.spawn(ask_quorum(context.clone())));
            }
            file.save(member, &context.stamps);
        }
        if tick.is_multiple_of(STAMPS_PER_REPORT) {
            let state = context.state.lock().clone();
            context.stamps.lock().forget_before(state.needed);
            report(context, &state, keep_log(context, &state), started.elapsed());
        }
        if member.sleep(STAMP_INTERVAL).is_break() {
            return;
        }
    }
}

/// Confirms that this member's stamps are on time, by a linearizable read.
async fn ask_quorum(context: Arc<Context>) {
    let asked = now();
    if context.member.server.linearizable_view().await.is_ok() {
        context.stamp();
        context.stamps.lock().confirm(asked);
    }
}

/// Returns `None` if the log's directory cannot be read.
fn keep_log(context: &Context, state: &State) -> Option<Backlog> {
    let (server, dir) = (&context.member.server, context.member.server.config().wal_dir());
    let segments: Vec<_> = wal::segments(&RealDisk, &dir).ok()?.iter().map(|name| name.first_index).collect();
    let segment_bytes = wal::Options::default().segment_bytes;
    let log = Log { segments: &segments, segment_bytes, segments_max: server.config().max_wals };
    // When the disk gets full, the proof's scratch file goes first.
    let is_shared = state.scratch_bytes > 0 && room::is_same_disk(&dir, &server.config().data_dir);
    let freed_bytes = if is_shared { state.scratch_bytes } else { 0 };
    let disk =
        RealDisk.capacity(&dir).map(|disk| Capacity { free_bytes: disk.free_bytes + freed_bytes, ..disk });
    let backlog = backlog::decide(&log, state.needed, context.options.backlog_bytes, disk);
    server.keep_log_from(backlog.kept_from);
    if backlog.room_bytes.is_none() && server.is_sound() {
        // The next checkpoint may never come on a full disk.
        server.purge_log();
    }
    let tail_bytes = server.synced_log_end().map_or(0, |end| segment_bytes.saturating_sub(end.offset));
    Some(Backlog { room_bytes: backlog.room_bytes.map(|bytes| bytes.saturating_add(tail_bytes)), ..backlog })
}

fn report(context: &Context, state: &State, backlog: Option<Backlog>, running: Duration) {
    let (server, metrics, interval) = (&context.member.server, &context.metrics, context.options.interval);
    let end = state.end.map(|end| end.piece.time);
    let lag = end.map_or(running, age);
    let room_bytes = backlog.and_then(|backlog| backlog.room_bytes);
    metrics.lag.set(lag.as_secs() as i64);
    metrics.last_success.set(end.map_or(0, |end| end.as_second()));
    metrics.backlog_room.set(room_bytes.map_or(0, |bytes| bytes.try_into().unwrap_or(i64::MAX)));
    server.set_archive_status(ArchiveStatus {
        end: metrics.last_success.get(),
        verified: metrics.last_verified.get(),
        not_verified: state.verdict.clone().or_else(|| state.proof_failure.clone()).unwrap_or_default(),
    });
    let tolerated = match (&state.failure, end) {
        // A wrong setting shows at once.
        (Some(_), None) => Duration::ZERO,
        (Some(_), Some(_)) => PATIENCE * interval,
        (None, _) => UNEXPLAINED_LAG_MIN.max(2 * PATIENCE * interval),
    };
    // The time in which this member was down is not reported.
    if lag.min(running) >= tolerated {
        context.member.report(describe(context, state, lag, room_bytes));
    } else {
        server.conditions().end(ConditionKind::Archive, SUBJECT);
    }
}

fn describe(context: &Context, state: &State, lag: Duration, room_bytes: Option<u64>) -> Condition {
    let server = &context.member.server;
    let (cause, help) = match &state.failure {
        _ if !server.is_sound() => {
            ("this member is damaged or being repaired", "see this member's other conditions")
        }
        _ if server.raft().leader().is_none() => {
            ("this member has no leader", "see this member's other conditions")
        }
        Some(failure) => {
            (failure.as_str(), "fix what the error names; the archive then catches up by itself")
        }
        None => (
            "no member has finished an upload",
            "check the connection to the archive's place, and its speed; the archive catches up by itself",
        ),
    };
    let room = match room_bytes {
        Some(bytes) => format!("{} left before a gap", server::size(bytes)),
        None => "the backlog is full, so there will be a gap unless another member keeps more".to_owned(),
    };
    let lag = match lag.as_secs() {
        secs @ ..120 => format!("{secs} s"),
        secs => format!("{} min", secs / 60),
    };
    let help = format!("{help}. Until then, etcdctl snapshot save FILE makes a backup");
    Condition::new(ConditionKind::Archive, "archive is behind", help)
        .about(SUBJECT)
        .summarised(format!("by {lag}: {cause}. Writes go on; {room}"))
        .with("place", context.archive.blobs.to_string())
}
