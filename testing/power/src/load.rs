//! Clients that write until the power is cut, and verify the data after the restart.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use client::{Client, Error};
use futures_util::future::{join, join_all, join3};
use proto::etcdserverpb::{
    AuthUserListRequest, CompactionRequest, LeaseLeasesRequest, RangeRequest, ResponseHeader,
    WatchCreateRequest,
};
use proto::mvccpb::KeyValue;
use support::random::Rng;

use crate::ledger::{LEASE_BITS, Ledger, State, Value};

const CALL_LIMIT: Duration = Duration::from_secs(2);
/// The time after a start within which all members must serve and agree.
const START_LIMIT: Duration = Duration::from_secs(40);
const READ_PAUSE: Duration = Duration::from_millis(20);
const CLIENTS: i64 = 6;
/// The number of revisions that a compaction keeps.
const KEPT: i64 = 30;

/// All clients of a cluster and their acknowledged writes.
pub struct Load {
    ledgers: Vec<Ledger>,
    seen: Rc<Seen>,
    verified_writes: u64,
    rng: Rng,
}

#[derive(Default)]
struct Seen {
    revision: Cell<i64>,
    term: Cell<u64>,
    calls: Cell<u64>,
    writes: Cell<u64>,
    /// The highest applied index that the observed member has reported.
    applied_index: Cell<u64>,
    /// The newest version of each key that a read or a watch has returned. A deletion has the version 0.
    keys: RefCell<BTreeMap<String, KeyValue>>,
}

impl Seen {
    fn record(&self, header: &ResponseHeader) {
        self.revision.set(self.revision.get().max(header.revision));
        self.term.set(self.term.get().max(header.raft_term));
        self.calls.set(self.calls.get() + 1);
    }

    fn record_key(&self, kv: KeyValue) {
        self.revision.set(self.revision.get().max(kv.mod_revision));
        let mut keys = self.keys.borrow_mut();
        let known = keys.entry(String::from_utf8_lossy(&kv.key).into_owned()).or_default();
        if kv.mod_revision > known.mod_revision {
            *known = kv;
        }
    }

    /// Checks that no key is older than a version that was read or watched, or differs from it.
    fn verify_keys(&self, found: &BTreeMap<i64, State>) -> Result<(), String> {
        let seen = self.keys.borrow();
        for (key, value) in found.values().flat_map(|state| &state.keys) {
            let Some(kv) = seen.get(key).filter(|kv| kv.mod_revision >= value.revision) else { continue };
            if (kv.mod_revision, &kv.value[..]) != (value.revision, &value.bytes[..]) {
                let (then, now) = (kv.mod_revision, value.revision);
                return Err(format!(
                    "{key} was read or watched at revision {then}, and now differs at revision {now}"
                ));
            }
        }
        Ok(())
    }
}

impl Load {
    pub fn new(mut rng: Rng, value_max: u64) -> Load {
        let ledgers = (1..=CLIENTS).map(|number| Ledger::new(number, Rng::new(rng.draw()), value_max));
        Load { ledgers: ledgers.collect(), seen: Rc::default(), verified_writes: 0, rng }
    }

    pub fn calls(&self) -> u64 {
        self.seen.calls.get()
    }

    /// Returns the number of acknowledged writes before the last verification.
    pub fn verified_writes(&self) -> u64 {
        self.verified_writes
    }

    /// Writes through all members until the future is dropped. Each client may then have one unanswered
    /// request.
    pub async fn write(&mut self, members: &[Client]) {
        let seen = &self.seen;
        let writers = self.ledgers.iter_mut().zip(members.iter().cycle()).map(async |(ledger, member)| {
            while !ledger.is_in_doubt() {
                if let Ok(header) = ledger.call(member).await {
                    seen.record(&header);
                    seen.writes.set(seen.writes.get() + 1);
                }
            }
        });
        join(join_all(writers), run_maintenance(members, seen, &mut self.rng)).await;
    }

    /// Writes, reads and watches through one member until the future is dropped.
    pub async fn write_and_observe(&mut self, member: &Client) {
        let seen = Rc::clone(&self.seen);
        join3(self.write(std::slice::from_ref(member)), keep_reading(member, &seen), watch(member, &seen))
            .await;
    }

    /// Returns the highest applied index that was observed since the last call.
    pub fn take_applied_index(&self) -> u64 {
        self.seen.applied_index.take()
    }

    /// Checks that all members serve, have every acknowledged write, and have equal hashes.
    pub async fn verify(&mut self, members: &[Client]) -> Result<(), String> {
        let end = Instant::now() + START_LIMIT;
        for member in members {
            let attempt = async || read(member).await.map_err(|error| format!("does not serve: {error}"));
            let (found, header) = until(end, attempt).await?;
            self.verify_member(found, &header)?;
        }
        self.verified_writes = self.seen.writes.get();
        until(end, async || compare_hashes(members).await).await
    }

    fn verify_member(
        &mut self,
        mut found: BTreeMap<i64, State>,
        header: &ResponseHeader,
    ) -> Result<(), String> {
        let (revision, term) = (self.seen.revision.get(), self.seen.term.get());
        if header.revision < revision || header.raft_term < term {
            return Err(format!("revision {revision} of term {term} was seen, now {header:?}"));
        }
        self.seen.record(header);
        self.seen.verify_keys(&found)?;
        for ledger in &mut self.ledgers {
            ledger.verify(found.remove(&ledger.number).unwrap_or_default())?;
        }
        if found.is_empty() { Ok(()) } else { Err(format!("no client wrote {found:?}")) }
    }
}

/// Retries `attempt` until it succeeds or `end` has passed.
async fn until<T>(end: Instant, attempt: impl AsyncFn() -> Result<T, String>) -> Result<T, String> {
    loop {
        match attempt().await {
            Err(_) if Instant::now() < end => tokio::time::sleep(Duration::from_millis(20)).await,
            outcome => return outcome,
        }
    }
}

fn all_keys() -> RangeRequest {
    RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() }
}

/// Records the member's keys and its applied index, again and again. Errors are ignored.
async fn keep_reading(member: &Client, seen: &Seen) {
    for serializable in [false, true].into_iter().cycle() {
        if let Ok(range) = member.range(RangeRequest { serializable, ..all_keys() }).await {
            range.kvs.into_iter().for_each(|kv| seen.record_key(kv));
        }
        if let Ok(status) = member.status(url(member)).await {
            seen.applied_index.set(seen.applied_index.get().max(status.raft_applied_index));
        }
        tokio::time::sleep(READ_PAUSE).await;
    }
}

/// Records the events of all keys until the watch ends.
async fn watch(member: &Client, seen: &Seen) {
    let RangeRequest { key, range_end, .. } = all_keys();
    let mut watcher = member.watch(WatchCreateRequest { key, range_end, ..Default::default() }, false);
    while let Ok(Some(response)) = watcher.next().await {
        response.events.into_iter().filter_map(|event| event.kv).for_each(|kv| seen.record_key(kv));
    }
}

/// Reads all keys, leases and users, grouped by client number.
async fn read(member: &Client) -> Result<(BTreeMap<i64, State>, ResponseHeader), Error> {
    let member = member.with_timeout(CALL_LIMIT);
    let range = member.range(all_keys()).await?;
    let leases = member.lease_leases(LeaseLeasesRequest {}).await?;
    let users = member.user_list(AuthUserListRequest {}).await?;
    let mut found: BTreeMap<i64, State> = BTreeMap::new();
    let number = |key: &str| key.split('/').next().and_then(|number| number.parse().ok()).unwrap_or(0);
    for kv in range.kvs {
        let key = String::from_utf8_lossy(&kv.key).into_owned();
        let value = Value { bytes: kv.value.to_vec(), lease: kv.lease, revision: kv.mod_revision };
        found.entry(number(&key)).or_default().keys.insert(key, value);
    }
    for lease in leases.leases {
        found.entry(lease.id >> LEASE_BITS).or_default().leases.insert(lease.id);
    }
    for user in users.users {
        found.entry(number(&user)).or_default().users.insert(user);
    }
    Ok((found, range.header.unwrap_or_default()))
}

/// Compacts and defragments at random, as operators do. Errors are ignored.
async fn run_maintenance(members: &[Client], seen: &Seen, rng: &mut Rng) {
    loop {
        let member = &members[rng.index(members.len())];
        if rng.chance(600) {
            let revision = seen.revision.get() - KEPT;
            member.compact(CompactionRequest { revision, physical: rng.chance(300) }).await.ok();
        } else {
            member.defragment(url(member)).await.ok();
        }
        tokio::time::sleep(Duration::from_millis(20 + rng.below(200))).await;
    }
}

async fn compare_hashes(members: &[Client]) -> Result<(), String> {
    let mut all = Vec::new();
    for member in members {
        let hash = member.with_timeout(CALL_LIMIT).hash_kv(url(member), 0).await;
        let hash = hash.map_err(|error| error.to_string())?;
        all.push((hash.hash, hash.hash_revision, hash.compact_revision));
    }
    if all.iter().all(|hash| *hash == all[0]) { Ok(()) } else { Err(format!("hashes differ: {all:?}")) }
}

pub fn url(member: &Client) -> &str {
    member.endpoints().next().expect("the client has an endpoint").as_str()
}
