//! Compares the Lock and Election services: acquisition order, blocking and responses.

use std::time::Duration;

use bytes::Bytes;
use proto::etcdserverpb as pb;
use proto::v3electionpb as election;
use proto::v3lockpb as lock;
use support::failure::{OrFail, Outcome, ensure};

use crate::options::Options;
use crate::pair::Pair;
use crate::rpc::Rpc;
use crate::wire::{Call, CallOptions, frame};

/// A call without a response for this long counts as blocked.
const WAIT: Duration = Duration::from_millis(150);

/// The same pending call on both servers.
struct Waiting {
    rpc: Rpc,
    theirs: Call,
    ours: Call,
}

impl Waiting {
    async fn begin(pair: &Pair, rpc: Rpc) -> Outcome<Waiting> {
        let mut theirs = pair.theirs.open(rpc.path, &CallOptions::default()).await?;
        let mut ours = pair.ours.open(rpc.path, &CallOptions::default()).await?;
        theirs.send(frame(0, &rpc.body), true).await;
        ours.send(frame(0, &rpc.body), true).await;
        for (call, who) in [(&mut theirs, "etcd"), (&mut ours, "ours")] {
            ensure!(call.next_within(WAIT).await.is_none(), "{who} does not wait: {}", rpc.shown);
        }
        Ok(Waiting { rpc, theirs, ours })
    }

    async fn end(self, pair: &mut Pair) -> Outcome {
        let (theirs, ours) = (self.theirs.finish().await?, self.ours.finish().await?);
        pair.asked += 1;
        if let Some(difference) = self.rpc.difference(&theirs, &ours) {
            pair.note(difference);
        }
        Ok(())
    }

    /// Compares the next message of both streams.
    async fn compare_next(&mut self, pair: &mut Pair) -> Outcome {
        let (theirs, ours) = (self.theirs.next().await?, self.ours.next().await?);
        if theirs != ours {
            pair.note(format!("{}\n  etcd: {theirs:?}\n  ours: {ours:?}", self.rpc.shown));
        }
        Ok(())
    }
}

fn lock_of(name: &str, lease: i64) -> Rpc {
    let request = lock::LockRequest { name: Bytes::copy_from_slice(name.as_bytes()), lease };
    Rpc::new::<_, lock::LockResponse>("/v3lockpb.Lock/Lock", &request)
}

fn unlock(key: &str) -> Rpc {
    let request = lock::UnlockRequest { key: Bytes::copy_from_slice(key.as_bytes()) };
    Rpc::new::<_, lock::UnlockResponse>("/v3lockpb.Lock/Unlock", &request)
}

fn campaign(lease: i64, value: &'static str) -> Rpc {
    let request = election::CampaignRequest { name: "e".into(), lease, value: value.into() };
    Rpc::new::<_, election::CampaignResponse>("/v3electionpb.Election/Campaign", &request)
}

fn leader_key(lease: i64, rev: i64) -> Option<election::LeaderKey> {
    Some(election::LeaderKey { name: "e".into(), key: format!("e/{lease:x}").into(), rev, lease })
}

fn proclaim(leader: Option<election::LeaderKey>, value: &'static str) -> Rpc {
    let request = election::ProclaimRequest { leader, value: value.into() };
    Rpc::new::<_, election::ProclaimResponse>("/v3electionpb.Election/Proclaim", &request)
}

fn resign(leader: Option<election::LeaderKey>) -> Rpc {
    let request = election::ResignRequest { leader };
    Rpc::new::<_, election::ResignResponse>("/v3electionpb.Election/Resign", &request)
}

fn leader() -> Rpc {
    let request = election::LeaderRequest { name: "e".into() };
    Rpc::new::<_, election::LeaderResponse>("/v3electionpb.Election/Leader", &request)
}

fn everything() -> Rpc {
    Rpc::range(&pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() })
}

pub async fn run(options: &Options) -> Outcome {
    let mut pair = Pair::start(options, &[]).await?;
    for id in 0x10..0x20 {
        pair.compare(&Rpc::grant(&pb::LeaseGrantRequest { ttl: 600, id })).await?;
    }
    locks(&mut pair).await?;
    elections(&mut pair).await?;
    pair.verdict("locks and elections")
}

async fn locks(pair: &mut Pair) -> Outcome {
    for rpc in [
        lock_of("l", 0x10),
        // The holder locks again.
        lock_of("l", 0x10),
        lock_of("", 0x10),
        lock_of("no lease", 0x7777),
        lock_of("negative", -5),
        unlock("nothing"),
        unlock(""),
        everything(),
    ] {
        pair.compare(&rpc).await?;
    }
    let second = Waiting::begin(pair, lock_of("l", 0x11)).await?;
    let third = Waiting::begin(pair, lock_of("l", 0x12)).await?;
    let fourth = Waiting::begin(pair, lock_of("l", 0x13)).await?;
    // A waiter loses its lease. The next waiter must not jump the queue.
    pair.compare(&Rpc::revoke(0x12)).await?;
    pair.compare(&unlock("l/10")).await?;
    second.end(pair).await?;
    pair.compare(&unlock("l/11")).await?;
    third.end(pair).await?;
    fourth.end(pair).await?;
    pair.compare(&everything()).await?;
    // A cancelled call must leave no key.
    let gone = Waiting::begin(pair, lock_of("l", 0x14)).await?;
    drop(gone);
    tokio::time::sleep(WAIT).await;
    pair.compare(&everything()).await?;
    pair.compare(&unlock("l/13")).await?;
    Ok(())
}

async fn elections(pair: &mut Pair) -> Outcome {
    pair.compare(&leader()).await?;
    let request = election::LeaderRequest { name: "e".into() };
    let observing = Rpc::new::<_, election::LeaderResponse>("/v3electionpb.Election/Observe", &request);
    let mut observer = Waiting::begin(pair, observing).await?;
    let elected = pair.compare(&campaign(0x18, "a")).await?;
    let rev = Rpc::revision(&elected).or_fail("nobody was elected")?;
    observer.compare_next(pair).await?;
    for rpc in [
        leader(),
        // The leader campaigns again, which proclaims the new value.
        campaign(0x18, "b"),
        proclaim(leader_key(0x18, rev), "c"),
        proclaim(leader_key(0x18, rev + 1), "d"),
        proclaim(leader_key(0x19, rev), "d"),
        proclaim(None, "d"),
        resign(None),
        resign(leader_key(0x19, rev)),
        campaign(0x7777, "no lease"),
        everything(),
    ] {
        pair.compare(&rpc).await?;
    }
    observer.compare_next(pair).await?;
    observer.compare_next(pair).await?;
    let second = Waiting::begin(pair, campaign(0x1a, "next")).await?;
    pair.compare(&resign(leader_key(0x18, rev))).await?;
    second.end(pair).await?;
    observer.compare_next(pair).await?;
    pair.compare(&leader()).await?;
    pair.compare(&Rpc::revoke(0x1a)).await?;
    pair.compare(&leader()).await?;
    Ok(())
}
