//! Background tasks: compaction, defragmentation, hash collection and leader tracking.

use std::sync::Arc;
use std::time::Duration;

use support::failure::Outcome;
use support::random::Rng;
use tokio::sync::watch;

use crate::caller::Caller;
use crate::cluster::Cluster;
use crate::history::{HashRecord, LeaderRecord, Record};
use crate::liar::Liar;
use crate::memory::Memory;
use crate::operation::{Call, Outcome as Ended, Revision};

/// How long one member may take for a hash.
const HASH_LIMIT: Duration = Duration::from_secs(2);
const DEFRAGMENT_LIMIT: Duration = Duration::from_secs(20);

/// Compacts to a recent revision every few seconds.
pub async fn compact(
    id: u32,
    seed: u64,
    cluster: Arc<Cluster>,
    memory: Arc<Memory>,
    stop: watch::Receiver<bool>,
) -> Outcome {
    let mut rng = Rng::new(seed ^ 0xC0);
    let mut caller = Caller::new(id, &cluster, &Arc::new(Liar::default()));
    while sleep(Duration::from_millis(2_000 + rng.below(6_000)), &stop).await {
        let revision = memory.revision() - rng.below(200) as Revision;
        if revision <= memory.compacted() {
            continue;
        }
        let member = rng.pick(&cluster.members());
        let call = Call::Compact { revision, physical: rng.chance(300) };
        let outcome = caller.call(member, call.clone(), Duration::from_secs(5)).await?;
        if let Ended::Answered { revision, answer } = outcome {
            memory.learn(&call, revision, &answer);
        }
    }
    Ok(())
}

/// Defragments a random member every 5 to 15 seconds.
pub async fn defragment(seed: u64, cluster: Arc<Cluster>, stop: watch::Receiver<bool>) -> Outcome {
    let mut rng = Rng::new(seed ^ 0xDE);
    while sleep(Duration::from_millis(5_000 + rng.below(10_000)), &stop).await {
        let member = rng.pick(&cluster.members());
        let client = cluster.client(member)?;
        let url = cluster.client_url(member);
        // Ignore errors: the member may be down or unreachable.
        let _outcome = tokio::time::timeout(DEFRAGMENT_LIMIT, client.defragment(&url)).await;
    }
    Ok(())
}

/// Records each term in which the member in this slot leads.
pub async fn note_leadership(member: usize, cluster: Arc<Cluster>, stop: watch::Receiver<bool>) -> Outcome {
    let mut noted_term = 0;
    while sleep(Duration::from_millis(250), &stop).await {
        let Some(status) = cluster.status(member).await else { continue };
        let leads = status.header.is_some_and(|header| header.member_id == status.leader);
        if leads && status.raft_term != noted_term {
            noted_term = status.raft_term;
            let is_go = cluster.program(member).is_go();
            cluster.recorder.note(Record::Leader(LeaderRecord { member, term: noted_term, is_go }));
        }
    }
    Ok(())
}

/// Records all members' hashes at a recent revision, about once a second.
pub async fn hash(
    seed: u64,
    cluster: Arc<Cluster>,
    memory: Arc<Memory>,
    stop: watch::Receiver<bool>,
) -> Outcome {
    let mut rng = Rng::new(seed ^ 0x4A);
    while sleep(Duration::from_millis(500 + rng.below(1_000)), &stop).await {
        let revision = memory.revision() - rng.below(30) as Revision;
        if revision > memory.compacted() {
            hash_at(&cluster, revision).await?;
        }
    }
    Ok(())
}

/// Records each member's hash at `revision`. Returns how many members responded in time.
pub async fn hash_at(cluster: &Arc<Cluster>, revision: Revision) -> Outcome<usize> {
    let members = cluster.members();
    let hashes = members.iter().map(|member| hash_of(cluster, *member, revision));
    let noted = futures_util::future::join_all(hashes).await.into_iter().collect::<Outcome<Vec<bool>>>()?;
    Ok(noted.into_iter().filter(|noted| *noted).count())
}

async fn hash_of(cluster: &Arc<Cluster>, member: usize, revision: Revision) -> Outcome<bool> {
    let client = cluster.client(member)?;
    let url = cluster.client_url(member);
    // Skip a member that is lagging or down, or has compacted the revision.
    let Ok(Ok(response)) = tokio::time::timeout(HASH_LIMIT, client.hash_kv(&url, revision)).await else {
        return Ok(false);
    };
    cluster.recorder.note(Record::Hash(HashRecord {
        member,
        at: cluster.recorder.now(),
        revision: response.hash_revision,
        compact_revision: response.compact_revision,
        hash: response.hash,
    }));
    Ok(true)
}

/// Sleeps for `time`. Returns false if `stop` is set first.
pub async fn sleep(time: Duration, stop: &watch::Receiver<bool>) -> bool {
    let mut stop = stop.clone();
    tokio::select! {
        () = tokio::time::sleep(time) => true,
        // A dropped sender also means stop.
        _ = stop.wait_for(|stop| *stop) => false,
    }
}
