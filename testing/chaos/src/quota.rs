//! Drives a store with a small quota through the reserve, the NOSPACE alarm and back, beside the other load.
//!
//! Its writes are part of the checked history. It never disarms an alarm and never requests a defragmentation.

use std::sync::Arc;
use std::time::Duration;

use proto::etcdserverpb::{AlarmRequest, AlarmType};
use support::failure::{Outcome as Done, fail};
use support::random::Rng;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::caller::Caller;
use crate::cluster::Cluster;
use crate::liar::Liar;
use crate::memory::Memory;
use crate::operation::{Call, Delete, Outcome, Put, Revision, Span};
use crate::{convergence, maintenance, wire};

pub const QUOTA_BYTES: usize = 2 << 20;
pub const PROPERTY: &str = "space heals";

const PREFIX: &str = "ballast/";
const VALUE_BYTES: usize = 16 << 10;
const CALL_LIMIT: Duration = Duration::from_secs(2);
/// The pause between retries, and between updates in the reserve, which then lasts a few seconds.
const PAUSE: Duration = Duration::from_millis(400);
/// The time with enough space between two cycles.
const CYCLE_PAUSE: Duration = Duration::from_secs(15);

pub struct Filler {
    caller: Caller,
    rng: Rng,
    cluster: Arc<Cluster>,
    memory: Arc<Memory>,
    /// The event that the filler is waiting for.
    awaited: &'static str,
    updates_in_reserve: usize,
    disarmed_alarms: usize,
}

impl Filler {
    pub fn new(id: u32, seed: u64, cluster: &Arc<Cluster>, memory: &Arc<Memory>) -> Filler {
        Filler {
            caller: Caller::new(id, cluster, &Arc::new(Liar::default())),
            rng: Rng::new(seed ^ 0xF1),
            cluster: Arc::clone(cluster),
            memory: Arc::clone(memory),
            awaited: "",
            updates_in_reserve: 0,
            disarmed_alarms: 0,
        }
    }

    /// Runs whole cycles until `stop` is set and every state has been reached. Records a finding on timeout.
    pub async fn run(mut self, stop: watch::Receiver<bool>) -> Done {
        let timeout = async {
            // A dropped sender also means stop.
            let _ = stop.clone().wait_for(|stop| *stop).await;
            sleep(convergence::LIMIT).await;
        };
        let is_late = tokio::select! {
            done = self.cycles(&stop) => done.map(|()| false)?,
            () = timeout => true,
        };
        let reached = format!(
            "updates in the reserve: {}, alarms raised and disarmed: {}, automatic defragmentations: {}",
            self.updates_in_reserve,
            self.disarmed_alarms,
            self.defragmentations()?
        );
        println!("  {reached}");
        if is_late {
            let text = format!("timed out waiting for {}; {reached}", self.awaited);
            self.cluster.recorder.violation(PROPERTY, None, text);
        }
        Ok(())
    }

    async fn cycles(&mut self, stop: &watch::Receiver<bool>) -> Done {
        // Faults can make a cycle skip the reserve.
        while self.updates_in_reserve == 0 || maintenance::sleep(CYCLE_PAUSE, stop).await {
            self.awaited = "the alarm";
            self.fill().await?;
            self.awaited = "a delete and a compaction under the alarm";
            let delete = Call::Delete(Delete { span: Span::prefix(PREFIX), prev_kv: false });
            let revision = self.repeat_until_done(delete).await?;
            self.repeat_until_done(Call::Compact { revision, physical: false }).await?;
            self.awaited = "the end of the alarm";
            while self.has_alarm().await? != Some(false) {
                sleep(PAUSE).await;
            }
            self.disarmed_alarms += 1;
        }
        self.awaited = "an automatic defragmentation";
        while self.defragmentations()? == 0 {
            sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Creates keys, and enlarges existing ones while new ones are refused, until the alarm is raised.
    async fn fill(&mut self) -> Done {
        let (mut keys, mut enlarged) = (0, 0);
        while (keys + enlarged) * VALUE_BYTES < 2 * QUOTA_BYTES {
            let member = self.rng.pick(&self.cluster.members());
            let outcome = self.put(member, keys, VALUE_BYTES).await?;
            if let Outcome::Answered { .. } = outcome {
                keys += 1;
                continue;
            }
            if outcome.is_space_exceeded() {
                if self.has_alarm().await? == Some(true) {
                    return Ok(());
                }
                if enlarged < keys
                    && let Outcome::Answered { .. } = self.put(member, enlarged, 2 * VALUE_BYTES).await?
                {
                    enlarged += 1;
                    self.updates_in_reserve += 1;
                }
            }
            sleep(PAUSE).await;
        }
        fail("the store has accepted twice its quota")
    }

    async fn put(&mut self, member: usize, key: usize, bytes: usize) -> Done<Outcome> {
        let value = wire::padded(&format!("{:x}", self.rng.draw()), bytes);
        let put = Put { key: format!("{PREFIX}{key}"), value, ..Put::default() };
        self.caller.call(member, Call::Put(put), CALL_LIMIT).await
    }

    /// Retries a delete or a compaction. Returns a revision at which it has taken effect.
    async fn repeat_until_done(&mut self, call: Call) -> Done<Revision> {
        loop {
            let member = self.rng.pick(&self.cluster.members());
            match self.caller.call(member, call.clone(), CALL_LIMIT).await? {
                Outcome::Answered { revision, answer } => {
                    self.memory.learn(&call, revision, &answer);
                    return Ok(revision);
                }
                Outcome::Refused { why } if why.contains("has been compacted") => {
                    return Ok(self.memory.revision());
                }
                _ => sleep(PAUSE).await,
            }
        }
    }

    /// Asks a random member. Returns `None` if it does not respond.
    async fn has_alarm(&mut self) -> Done<Option<bool>> {
        let client = self.cluster.client(self.rng.pick(&self.cluster.members()))?;
        let Ok(Ok(list)) = tokio::time::timeout(CALL_LIMIT, client.alarm(AlarmRequest::default())).await
        else {
            return Ok(None);
        };
        Ok(Some(list.alarms.iter().any(|alarm| alarm.alarm == AlarmType::Nospace as i32)))
    }

    fn defragmentations(&self) -> Done<usize> {
        self.cluster.count_in_logs("finished defragmenting directory")
    }
}
