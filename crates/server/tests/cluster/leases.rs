//! Races between leases and leadership. The members run on one thread with a simulated clock, so every run is the same
//! and no `sleep` takes real time.

use std::sync::Arc;
use std::time::Duration;

use disk::MemDisk;
use lease::LeaseId;
use server::{Clock, ClusterState, Config, Environment, LeaseKeys, Server, Stage, Stages};
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

use crate::network::Wires;
use crate::{PATIENCE, config, put, url};

const STEP: Duration = Duration::from_millis(1);

struct Simulated {
    wires: Wires,
    leader: Server,
    successor: Server,
    bystander: Server,
}

impl Simulated {
    async fn start() -> Simulated {
        let wires = Wires::default();
        let mut servers = [0, 1, 2].map(|n| start_member(&wires, n));
        for server in &servers {
            timeout(PATIENCE, server.become_ready()).await.expect("ready in time");
        }
        servers.sort_by_key(|server| !server.is_leader());
        let [leader, successor, bystander] = servers;
        assert!(leader.is_leader());
        Simulated { wires, leader, successor, bystander }
    }

    async fn begin_transfer(&self) {
        self.wires.delay_transfers();
        let (leader, to) = (self.leader.clone(), self.successor.member_id());
        tokio::spawn(async move { leader.move_leader(to).await });
        sleep(10 * STEP).await;
    }

    async fn finish_transfer(&self) {
        self.wires.deliver_transfers();
        sleep(20 * STEP).await;
        assert!(self.successor.is_leader());
    }
}

fn start_member(wires: &Wires, n: usize) -> Server {
    let config = Config {
        heartbeat_interval: Duration::from_millis(100),
        election_timeout: Duration::from_secs(2),
        lease_checkpoint_interval: Some(Duration::from_secs(4)),
        ..config(n, &[0, 1, 2], ClusterState::New)
    };
    let clock = Clock::simulated();
    let environment = Environment {
        disk: Arc::new(MemDisk::new()),
        network: Arc::new(wires.end_of(&url(n))),
        clock: clock.clone(),
        log: wal::Options { segment_bytes: 1 << 20, zero_ahead_bytes: 512 },
        ..Environment::default()
    };
    // `Stages::assemble` blocks on the runtime, so it must not run on the runtime's own thread.
    let runtime = Handle::current();
    let starting = std::thread::spawn(move || Stages::assemble(config, environment, &runtime));
    let (server, mut stages) = starting.join().expect("no panic").expect("it starts");
    wires.join(&url(n), &server);
    stages.start_tasks(&Handle::current()).detach_all();
    stages.begin();
    tokio::spawn(async move {
        while Stage::ALL.into_iter().all(|stage| stages.turn(stage)) {
            sleep(STEP).await;
            clock.advance(STEP);
        }
    });
    server
}

async fn grant(server: &Server, ttl_secs: i64) -> LeaseId {
    server.lease_grant(None, ttl_secs).await.expect("granted").0
}

#[tokio::test(start_paused = true)]
async fn the_revoke_of_an_expired_lease_does_not_reach_the_next_leader() {
    let cluster = Simulated::start().await;
    let id = grant(&cluster.leader, 3).await;
    sleep(Duration::from_millis(2900)).await;
    cluster.begin_transfer().await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(cluster.leader.metrics().server.proposals_pending.get(), 1, "the revoke is parked");
    cluster.finish_transfer().await;
    put(&cluster.leader, "after", "the revoke").await.expect("written");
    assert_eq!(cluster.successor.lease_renew(id).await, Ok(Some(3)));
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_does_not_reach_the_next_leader() {
    let cluster = Simulated::start().await;
    grant(&cluster.leader, 100).await;
    sleep(Duration::from_millis(3900)).await;
    cluster.begin_transfer().await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(cluster.leader.metrics().server.proposals_pending.get(), 1, "the checkpoint is parked");
    let applied = cluster.successor.raft().applied();
    cluster.finish_transfer().await;
    sleep(100 * STEP).await;
    assert_eq!(cluster.successor.raft().applied(), applied.next(), "only the empty entry of the new term");
}

#[tokio::test(start_paused = true)]
async fn a_keep_alive_that_clears_a_checkpoint_notices_a_revoke() {
    let Simulated { leader, .. } = Simulated::start().await;
    let (id, other) = (grant(&leader, 100).await, grant(&leader, 100).await);
    sleep(Duration::from_secs(5)).await;
    // Renewing the other lease confirms the leadership, so the next keep-alive reads its lease without
    // waiting for a read index.
    leader.lease_renew(other).await.expect("renewed");
    let (revoked, renewed) = tokio::join!(biased; leader.lease_revoke(id), leader.lease_renew(id));
    revoked.expect("revoked");
    assert_eq!(renewed, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn an_isolated_leader_does_not_deny_a_lease_that_its_successor_granted() {
    let cluster = Simulated::start().await;
    let old = &cluster.leader;
    old.lease_renew(grant(old, 100).await).await.expect("renewed");
    cluster.begin_transfer().await;
    cluster.wires.cut(old.member_id());
    cluster.finish_transfer().await;
    let id = grant(&cluster.bystander, 100).await;
    assert!(old.is_leader(), "it has not noticed the transfer");
    let heal = async {
        sleep(Duration::from_secs(1)).await;
        cluster.wires.heal();
    };
    let (renewed, times, ()) =
        tokio::join!(old.lease_renew(id), old.lease_times(id, LeaseKeys::Omitted), heal);
    assert_eq!(renewed, Ok(Some(100)));
    assert_eq!(times.expect("answered").map(|times| times.granted_secs), Some(100));
}

/// Compat: since 3.7.5, etcd answers without waiting for a read index.
#[tokio::test(start_paused = true)]
async fn an_isolated_follower_rejects_a_forwarded_keep_alive_at_once() {
    let cluster = Simulated::start().await;
    let id = grant(&cluster.leader, 100).await;
    cluster.wires.cut(cluster.bystander.member_id());
    let renewed = timeout(STEP, cluster.bystander.renew_here(id)).await;
    assert_eq!(renewed, Ok(Err(server::Error::NotPrimaryLessor)));
}
