//! Measures the round-trip time and the clock drift to a peer.
//!
//! Source: etcd `server/etcdserver/api/rafthttp/probing_status.go`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::Deserialize;
use server::ConditionKind;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::local::Local;
use crate::peer::Peer;
use crate::{conditions, requests};

const INTERVAL: Duration = Duration::from_secs(4);

/// Exceeding either of these two limits logs a warning.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);
const CLOCK_DIFFERENCE_MAX: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
struct Health {
    #[serde(rename = "Now")]
    now: String,
}

pub async fn probe_loop(local: Arc<Local>, peer: Arc<Peer>) {
    let round_trip = local.metrics.round_trip.with_label_values(&[&peer.id.to_string()]);
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // `None` until the first probe has ended.
    let mut was_reachable = None;
    let mut was_disowned = false;
    loop {
        ticks.tick().await;
        let Some(url) = peer.url() else { continue };
        let started = Instant::now();
        let answered = timeout(INTERVAL, requests::get(&local, &url, "/raft/probing")).await;
        let took = started.elapsed();
        let answer = answered.map_err(|_| "no answer in time".to_owned());
        match answer.and_then(|answer| answer.map_err(|error| error.to_string())) {
            Ok(body) => {
                was_reachable = Some(true);
                // A peer that lags does not know a new member for a moment, so one probe proves nothing.
                if std::mem::replace(&mut was_disowned, peer.disowns_us()) && was_disowned {
                    conditions::report_disowned(&local, peer.id, &url);
                } else if !was_disowned {
                    local.server().conditions().end(ConditionKind::PeerUnreachable, peer.id);
                }
                round_trip.observe(took.as_secs_f64());
                warn_if_unhealthy(&local, &peer, took, &body);
            }
            Err(error) => {
                if was_reachable != Some(false) {
                    tracing::warn!(remote_peer_id = %peer.id, error, "prober detected unhealthy status");
                }
                // The first probe often fails only because the members of a cluster start one after the other.
                if was_reachable.replace(false).is_some() {
                    conditions::report_unreachable(&local, peer.id, &url, &error);
                }
            }
        }
    }
}

fn warn_if_unhealthy(local: &Local, peer: &Peer, took: Duration, body: &[u8]) {
    if took > ROUND_TRIP_MAX {
        tracing::warn!(remote_peer_id = %peer.id, rtt = ?took, "prober found high latency");
    }
    let theirs = serde_json::from_slice::<Health>(body).ok();
    let Some(theirs) = theirs.and_then(|health| health.now.parse::<jiff::Timestamp>().ok()) else { return };
    let difference = jiff::Timestamp::now().duration_since(theirs).unsigned_abs();
    if difference > CLOCK_DIFFERENCE_MAX {
        tracing::warn!(remote_peer_id = %peer.id, clock_drift = ?difference, "prober found high clock drift");
        // A slow answer alone also makes the peer's time look old.
        if difference > CLOCK_DIFFERENCE_MAX + took {
            conditions::report_clock_drift(local, peer.id, difference);
        }
    } else {
        local.server().conditions().end(ConditionKind::PeerClockDrift, peer.id);
    }
}
