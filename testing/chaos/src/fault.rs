//! Injects and heals faults.

use std::sync::Arc;
use std::time::Duration;

use proto::etcdserverpb::MoveLeaderRequest;
use rustix::process::Signal;
use support::failure::Outcome;
use support::namespaces::Cut;
use support::random::Rng;
use support::slow_disk::Disk;
use tokio::sync::watch;
use tokio::task::block_in_place;

use crate::addresses::machine;
use crate::cluster::Cluster;
use crate::history::{FaultRecord, Record};
use crate::membership;
use crate::memory::Memory;
use crate::operation::Revision;
use crate::partition::{self, Partition};
use crate::proxy::Rule;
use crate::rolling;
use crate::schedule::{Fault, Shape, Turn, Who};

/// Time limit for a member to transfer leadership and exit after SIGTERM.
const STOP_LIMIT: Duration = Duration::from_secs(40);
/// Revisions that a member must miss for the others to have compacted the log entries it needs.
const FAR_REVISIONS: Revision = 400;
/// Time limit for reaching [`FAR_REVISIONS`].
const FAR_LIMIT: Duration = Duration::from_secs(25);
/// Minimum duration of a full disk, so that the member has time to notice and exit.
const FULL_LIMIT: Duration = Duration::from_secs(5);
/// Number of rounds in `KillAll`, and the time limit for new writes between rounds.
const KILLS: u32 = 4;
const SERVE_LIMIT: Duration = Duration::from_secs(20);
/// During faults at least this long, a random member may also be killed and restarted.
const KILL_AMID_LEAST: Duration = Duration::from_millis(1_500);
const KILL_AMID_PER_MILLE: u64 = 250;
const POLL: Duration = Duration::from_millis(20);

/// Injects faults into a cluster.
pub struct Injector {
    cluster: Arc<Cluster>,
    memory: Arc<Memory>,
    rng: Rng,
    stop: watch::Receiver<bool>,
}

impl Injector {
    pub fn new(
        seed: u64,
        cluster: &Arc<Cluster>,
        memory: &Arc<Memory>,
        stop: watch::Receiver<bool>,
    ) -> Injector {
        let rng = Rng::new(seed ^ 0x9A);
        Injector { cluster: Arc::clone(cluster), memory: Arc::clone(memory), rng, stop }
    }

    /// Injects a fault, holds it and heals it. Afterwards all members run and can reach each other.
    pub async fn inject(&mut self, turn: &Turn) -> Outcome<FaultRecord> {
        let from = self.cluster.recorder.now();
        let detail = self.fault(&turn.fault, turn.hold).await?;
        for slot in self.cluster.members() {
            self.cluster.run(slot)?;
        }
        let healed = self.cluster.recorder.now();
        let record = FaultRecord { kind: turn.fault.kind(), detail, from, healed };
        self.cluster.recorder.note(Record::Fault(record.clone()));
        Ok(record)
    }

    async fn fault(&mut self, fault: &Fault, hold: Duration) -> Outcome<String> {
        let cluster = Arc::clone(&self.cluster);
        match fault {
            Fault::Kill { who } => {
                let slot = self.find(*who).await;
                cluster.kill(slot).await?;
                self.hold(hold).await;
                Ok(format!("member {slot} for {} ms", hold.as_millis()))
            }
            Fault::KillAll => self.kill_all().await,
            Fault::Pause { who } => {
                let slot = self.find(*who).await;
                cluster.signal(slot, Signal::STOP)?;
                self.hold_with_random_kill(hold).await?;
                cluster.signal(slot, Signal::CONT)?;
                Ok(format!("member {slot} for {} ms", hold.as_millis()))
            }
            Fault::Unplug { who, how } => {
                let slot = self.find(*who).await;
                block_in_place(|| machine(slot).unplug(*how))?;
                self.hold_with_random_kill(hold).await?;
                block_in_place(|| machine(slot).plug())?;
                Ok(format!("member {slot}, {how:?}, for {} ms", hold.as_millis()))
            }
            Fault::Partition { shape, how } => {
                let leader = self.find(Who::Leader).await;
                let pairs = partition::pairs(*shape, &cluster.members(), leader, &mut self.rng);
                let detail = format!("leader {leader}, {how:?}, {pairs:?}, for {} ms", hold.as_millis());
                if *shape == Shape::Flapping {
                    self.flap(pairs, *how, hold).await?;
                } else {
                    let partition = Partition::make(&cluster, pairs, *how)?;
                    self.hold_with_random_kill(hold).await?;
                    partition.heal()?;
                }
                Ok(detail)
            }
            Fault::SlowLinks { late, bytes_per_sec } => {
                let rule = match late {
                    Some(late) => Rule::Late(*late),
                    None => Rule::Narrow { bytes_per_sec: *bytes_per_sec },
                };
                self.slow_links(rule, hold).await?;
                Ok(format!("{rule:?} for {} ms", hold.as_millis()))
            }
            Fault::PacketLoss { who, percent, is_both_ways } => {
                let slot = self.find(*who).await;
                let others = cluster.members().into_iter().filter(|other| *other != slot);
                let mut links: Vec<_> = others.map(|other| (slot, other)).collect();
                if *is_both_ways {
                    links.extend(links.clone().into_iter().map(|(from, to)| (to, from)));
                }
                self.lose_packets(&links, *percent, hold).await?;
                Ok(format!("{percent} % on {links:?}, for {} ms", hold.as_millis()))
            }
            Fault::SlowSurvivor { disk } => self.slow_survivor(*disk, hold).await,
            Fault::SlowDisk { who, disk } => {
                let slot = self.find_with_disk(*who).await;
                let is_played = cluster.set_disk(slot, *disk)?;
                self.hold_with_random_kill(hold).await?;
                let ends_by_kill = self.rng.chance(500);
                if ends_by_kill {
                    // Acknowledged writes must survive, however many writes were still pending.
                    cluster.kill(slot).await?;
                }
                cluster.set_disk(slot, Disk::default())?;
                let (played, killed) =
                    (negate_unless(is_played, "played"), negate_unless(ends_by_kill, "killed"));
                Ok(format!("member {slot}, {disk:?}, for {} ms, {played}, {killed}", hold.as_millis()))
            }
            Fault::FullDisk { who } => self.full_disk(*who, hold).await,
            Fault::RestartAll => {
                let stops = cluster.members().into_iter().map(|slot| {
                    let cluster = &cluster;
                    async move { cluster.stop(slot, STOP_LIMIT).await }
                });
                for stopped in futures_util::future::join_all(stops).await {
                    self.check_stopped(stopped);
                }
                Ok("all at once".to_owned())
            }
            Fault::RestartEach => {
                for slot in cluster.members() {
                    let stopped = cluster.stop(slot, STOP_LIMIT).await;
                    self.check_stopped(stopped);
                    cluster.run(slot)?;
                    self.hold(Duration::from_secs(1)).await;
                }
                Ok("one after the other".to_owned())
            }
            Fault::MoveLeader => self.move_leader().await,
            Fault::Replace { who } => {
                let slot = self.find(*who).await;
                membership::replace(&cluster, slot).await?;
                Ok(format!("member {slot} replaced"))
            }
            Fault::FarBehind => self.far_behind().await,
            Fault::Change { slot, program } => {
                let stopped = cluster.stop(*slot, STOP_LIMIT).await;
                self.check_stopped(stopped);
                cluster.change_program(*slot, program);
                cluster.run(*slot)?;
                rolling::until_settled(&cluster).await;
                Ok(format!("member {slot}"))
            }
            Fault::Downgrade { version } => {
                rolling::downgrade(&cluster, version).await?;
                Ok(version.clone())
            }
        }
    }

    /// Sleeps for `time`, or until the run is interrupted.
    async fn hold(&mut self, time: Duration) {
        tokio::select! {
            () = tokio::time::sleep(time) => {}
            _ = self.stop.wait_for(|stop| *stop) => {}
        }
    }

    /// Sleeps like [`Self::hold`], but sometimes kills and restarts a member halfway.
    async fn hold_with_random_kill(&mut self, time: Duration) -> Outcome {
        if time < KILL_AMID_LEAST || !self.rng.chance(KILL_AMID_PER_MILLE) {
            self.hold(time).await;
            return Ok(());
        }
        self.hold(time / 2).await;
        let slot = self.rng.pick(&self.cluster.members());
        self.cluster.kill(slot).await?;
        self.cluster.run(slot)?;
        self.hold(time / 2).await;
        Ok(())
    }

    fn is_stopping(&self) -> bool {
        *self.stop.borrow()
    }

    /// Records a finding if a member failed to stop.
    fn check_stopped(&self, stopped: Outcome) {
        if let Err(error) = stopped {
            self.cluster.recorder.violation("members stop", None, error.to_string());
        }
    }

    async fn find(&mut self, who: Who) -> usize {
        let members = self.cluster.members();
        let leader = match self.cluster.leader().await {
            Some(leader) if members.contains(&leader) => leader,
            _ => self.rng.pick(&members),
        };
        match who {
            Who::Leader => leader,
            Who::Follower => {
                let others: Vec<usize> = members.into_iter().filter(|slot| *slot != leader).collect();
                if others.is_empty() { leader } else { self.rng.pick(&others) }
            }
        }
    }

    /// Picks a member like [`Self::find`], falling back to one that supports disk faults.
    async fn find_with_disk(&mut self, who: Who) -> usize {
        let found = self.find(who).await;
        let can = |slot: &usize| self.cluster.program(*slot).uses_libc;
        if can(&found) {
            return found;
        }
        self.cluster.members().into_iter().find(can).unwrap_or(found)
    }

    /// Kills all members at once, several times, so that in-flight writes are lost everywhere.
    async fn kill_all(&mut self) -> Outcome<String> {
        let cluster = Arc::clone(&self.cluster);
        let slow = Disk { sync_delay_ms: self.rng.below(250) as u32, ..Disk::default() };
        let mut times = 0;
        while times < KILLS && !self.is_stopping() {
            if times > 0 {
                for slot in cluster.members() {
                    cluster.run(slot)?;
                }
                // Slow syncs leave more writes in flight at the next kill.
                for slot in cluster.members() {
                    cluster.set_disk(slot, slow)?;
                }
                let count = 1 + self.rng.below(60) as Revision;
                self.wait_revisions(count, SERVE_LIMIT).await;
            }
            let kills = cluster.members().into_iter().map(|slot| {
                let cluster = &cluster;
                async move { cluster.kill(slot).await }
            });
            futures_util::future::join_all(kills).await.into_iter().collect::<Outcome>()?;
            times += 1;
        }
        Ok(format!("all at once, {times} times, syncs delayed by {} ms if supported", slow.sync_delay_ms))
    }

    /// Waits up to `limit` for `count` new revisions. Returns how many there were.
    async fn wait_revisions(&self, count: Revision, limit: Duration) -> Revision {
        let start = self.memory.revision();
        let end = tokio::time::Instant::now() + limit;
        while self.memory.revision() < start + count
            && tokio::time::Instant::now() < end
            && !self.is_stopping()
        {
            tokio::time::sleep(POLL).await;
        }
        self.memory.revision() - start
    }

    async fn flap(&mut self, pairs: Vec<(usize, usize)>, how: Cut, hold: Duration) -> Outcome {
        let end = tokio::time::Instant::now() + hold;
        while tokio::time::Instant::now() < end && !self.is_stopping() {
            let partition = Partition::make(&self.cluster, pairs.clone(), how)?;
            let cut = Duration::from_millis(200 + self.rng.below(1_300));
            self.hold(cut).await;
            partition.heal()?;
            let healed = Duration::from_millis(200 + self.rng.below(1_000));
            self.hold(healed).await;
        }
        Ok(())
    }

    async fn slow_links(&mut self, rule: Rule, hold: Duration) -> Outcome {
        let cluster = Arc::clone(&self.cluster);
        let Some(proxy) = &cluster.proxy else { return Ok(()) };
        for from in cluster.slots() {
            for to in cluster.slots().filter(|to| *to != from) {
                proxy.set(from, to, rule);
            }
        }
        self.hold_with_random_kill(hold).await?;
        proxy.clear();
        Ok(())
    }

    async fn lose_packets(&mut self, links: &[(usize, usize)], percent: u32, hold: Duration) -> Outcome {
        block_in_place(|| {
            links.iter().try_for_each(|&(from, to)| machine(from).lose_packets(&machine(to), percent))
        })?;
        self.hold_with_random_kill(hold).await?;
        block_in_place(|| links.iter().try_for_each(|&(_, to)| machine(to).receive_all_packets()))
    }

    /// Lets a follower's log fall behind, pauses the leader, and at last kills that follower with its unsynced entries.
    async fn slow_survivor(&mut self, disk: Disk, hold: Duration) -> Outcome<String> {
        let cluster = Arc::clone(&self.cluster);
        let slow = self.find_with_disk(Who::Follower).await;
        cluster.set_disk(slow, disk)?;
        self.hold(hold / 2).await;
        let leader = self.find(Who::Leader).await;
        cluster.signal(leader, Signal::STOP)?;
        self.hold(hold / 2).await;
        cluster.kill(slow).await?;
        cluster.signal(leader, Signal::CONT)?;
        Ok(format!("member {slow} slow for {} ms, leader {leader} paused for half of it", hold.as_millis()))
    }

    /// Fills a member's disk. The member may exit or keep running, but must work after a restart with free
    /// space.
    async fn full_disk(&mut self, who: Who, hold: Duration) -> Outcome<String> {
        let cluster = Arc::clone(&self.cluster);
        let slot = self.find_with_disk(who).await;
        cluster.may_end(slot);
        let full = Disk { is_full: true, ..Disk::default() };
        if !cluster.set_disk(slot, full)? {
            return Ok(format!("member {slot}: not played, its program makes its own system calls"));
        }
        self.hold(hold.max(FULL_LIMIT)).await;
        let ended = !cluster.is_running(slot);
        cluster.set_disk(slot, Disk::default())?;
        if !ended {
            // This process is allowed to exit. Replace it, so that unexpected exits are reported again.
            cluster.kill(slot).await?;
        }
        Ok(format!("member {slot}, it {}", if ended { "ended" } else { "went on" }))
    }

    async fn move_leader(&mut self) -> Outcome<String> {
        let leader = self.find(Who::Leader).await;
        let target = self.find(Who::Follower).await;
        let Some(status) = self.cluster.status(target).await else {
            return Ok("the target does not respond".to_owned());
        };
        let target_id = status.header.map_or(0, |header| header.member_id);
        let client = self.cluster.client(leader)?.with_timeout(Duration::from_secs(5));
        let moved = client.move_leader(MoveLeaderRequest { target_id }).await;
        let outcome = moved.map_or_else(|error| error.to_string(), |_| "done".to_owned());
        Ok(format!("from {leader} to {target}: {outcome}"))
    }

    async fn far_behind(&mut self) -> Outcome<String> {
        let slot = self.find(Who::Follower).await;
        self.cluster.kill(slot).await?;
        let missed = self.wait_revisions(FAR_REVISIONS, FAR_LIMIT).await;
        Ok(format!("member {slot} by {missed} revisions"))
    }
}

fn negate_unless(is_so: bool, what: &str) -> String {
    format!("{}{what}", if is_so { "" } else { "not " })
}
