//! One life of a cluster: the time from a start to the next power cut.

use std::time::Duration;

use support::random::Rng;

use crate::cluster::Cluster;
use crate::disk::{Call, Loss, Moment, When};
use crate::load::Load;
use crate::slow_member::SlowMember;

/// Candidates for a power cut: the call, part of the file name, and the approximate number of such calls per
/// life.
const CALLS: [(Call, &str, u64); 16] = [
    (Call::Write, "", 200),
    (Call::Write, "wal", 200),
    (Call::Write, "db", 50),
    (Call::Write, "snap", 10),
    (Call::Sync, "", 100),
    (Call::Sync, "wal", 100),
    (Call::Sync, "db", 20),
    (Call::Sync, "snap", 5),
    (Call::SyncDir, "", 8),
    (Call::SyncDir, "snap", 6),
    (Call::Create, "", 6),
    (Call::Rename, "", 6),
    (Call::Rename, "db", 2),
    (Call::Rename, "snap", 5),
    (Call::Remove, "", 4),
    (Call::SetLen, "", 4),
];

pub struct Life {
    /// If `None`, the power is cut once `time` has passed.
    pub moment: Option<Moment>,
    /// The member on which `moment` is armed.
    member: usize,
    /// Whether the power cut may hit during startup.
    is_early: bool,
    time: Duration,
    pub loss: Loss,
}

impl Life {
    pub fn draw(rng: &mut Rng, nth: u32, members: usize) -> Life {
        let moment = rng.chance(750).then(|| moment(rng, nth));
        Life {
            moment,
            member: rng.index(members),
            is_early: nth == 0 || rng.chance(200),
            time: Duration::from_millis(if moment.is_some() { 2_000 } else { 20 + rng.below(1_500) }),
            loss: rng.pick(&[Loss::All, Loss::Some]),
        }
    }

    /// Returns a life in which the first member is cut, after it has served long enough to get ahead of its log.
    pub fn draw_for_slow_member(rng: &mut Rng) -> Life {
        let time = Duration::from_millis(300 + rng.below(1_700));
        Life { member: 0, is_early: false, time, ..Life::draw(rng, 1, 1) }
    }

    /// Starts the cluster, verifies the data written before earlier power cuts, and writes until the power is
    /// cut or time is up.
    pub async fn live(
        &self,
        cluster: &mut Cluster,
        load: &mut Load,
        slow: Option<&SlowMember>,
        rng: &mut Rng,
    ) -> Result<(), String> {
        let members = cluster.clients();
        let disk = cluster.disks[self.member].clone();
        let arm = || disk.lock().arm(self.moment);
        if self.is_early {
            arm();
        }
        cluster.start().map_err(|error| format!("start: {error}"))?;
        let lived = async {
            load.verify(&members).await?;
            if let Some(slow) = slow {
                slow.slow_down(&members, rng).await?;
            }
            if !self.is_early {
                arm();
            }
            match slow {
                Some(_) => tokio::time::timeout(self.time, load.write_and_observe(&members[0])).await.ok(),
                None => tokio::time::timeout(self.time, load.write(&members)).await.ok(),
            };
            Ok(())
        };
        tokio::select! {
            lived = lived => lived,
            outage = cluster.outage() => outage,
        }
    }
}

/// Picks a point before, during or after one of [`CALLS`].
fn moment(rng: &mut Rng, life: u32) -> Moment {
    let (call, name, nth_max) = rng.pick(&CALLS);
    // The first start makes only a few calls.
    let nth_max = if life == 0 { nth_max.min(12) } else { nth_max };
    let during = if call == Call::Write { When::During(rng.below(8)) } else { When::After };
    let when = rng.pick(&[When::Before, When::After, during]);
    Moment { when, call, name, nth: 1 + rng.below(nth_max) }
}
