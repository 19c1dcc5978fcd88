//! The workload: concurrent writes, reads and watches through every master, with their results.
//!
//! Each master has four clients. The hasty writer times out after 250 ms and retries. The patient writer
//! waits up to a minute. The reader reads the latest acknowledged write of any writer. The watcher follows
//! all writes.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use support::failure::{During, Outcome, ensure, fail};

use crate::api_client::{Client, Identity, Next};
use crate::ha::cluster::SOON;
use crate::ha::gap::Gap;
use crate::threads::{self, lock};
use crate::wait;

/// Each object is created once and updated twice.
const WRITES_PER_OBJECT: usize = 3;

/// Pause after an acknowledged write, which leaves CPU time for the servers on a small machine.
const HASTY_PAUSE: Duration = Duration::from_millis(20);
const PATIENT_PAUSE: Duration = Duration::from_millis(100);

/// Pause after a failed write. Limits the resolution of gap measurements.
const REFUSED_PAUSE: Duration = Duration::from_millis(10);

const READ_PAUSE: Duration = Duration::from_millis(40);

/// Sleep interval of the thread that measures scheduling delays.
const STALL_TICK: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, PartialEq)]
enum Manner {
    Hasty,
    Patient,
}

impl Manner {
    /// Returns the server-side and the client-side timeout.
    fn limits(self) -> (&'static str, Duration) {
        match self {
            Manner::Hasty => ("250ms", Duration::from_millis(500)),
            Manner::Patient => ("60s", Duration::from_secs(70)),
        }
    }
}

/// An acknowledged write.
#[derive(Clone)]
pub struct Ack {
    pub asked: Instant,
    pub at: Instant,
    pub name: String,
    pub revision: i64,
    /// Index of the master that it went through, among those of the load.
    master: usize,
    manner: Manner,
}

/// How long a patient writer waited for one answer.
#[derive(Clone)]
struct Waited {
    asked: Instant,
    time: Duration,
    master: usize,
    /// The HTTP status or the error.
    answer: String,
}

/// The expected state of an object.
#[derive(Clone)]
pub struct Expected {
    /// Revision of the last acknowledged write.
    pub revision: i64,
    /// Whether a later write has an unknown outcome, so that the object may be newer.
    pub uncertain: bool,
}

#[derive(Default)]
struct Shared {
    namespace: String,
    /// Names of the masters, in order.
    names: Vec<String>,
    stop: AtomicBool,
    stop_watching: AtomicBool,
    acks: Mutex<Vec<Ack>>,
    objects: Mutex<BTreeMap<String, Expected>>,
    refused: AtomicUsize,
    /// Every write of the patient writers, acknowledged or not.
    waited: Mutex<Vec<Waited>>,
    stall: Mutex<Duration>,
    /// Reads that missed a write acknowledged before they were sent.
    stale: Mutex<Vec<String>>,
    /// Start times of the successful reads.
    reads: Mutex<Vec<Instant>>,
    /// The events that each master's watch received.
    seen: Vec<Mutex<Seen>>,
}

#[derive(Clone, Default)]
struct Seen {
    /// The object name and revision of each watch event.
    events: Vec<(String, i64)>,
    /// Inclusive revision ranges that were skipped by listing again after a watch expired.
    relists: Vec<(i64, i64)>,
}

impl Seen {
    fn revision(&self) -> i64 {
        let event = self.events.last().map_or(0, |(_, revision)| *revision);
        self.relists.last().map_or(event, |(_, revision)| event.max(*revision))
    }
}

impl Shared {
    fn path(&self) -> String {
        format!("/api/v1/namespaces/{}/configmaps", self.namespace)
    }
}

/// A running workload. Dropping it stops its threads.
pub struct Load {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    watchers: Vec<JoinHandle<()>>,
}

impl Load {
    /// Starts the workload in a new namespace. `masters` holds each master's name and admin identity.
    pub fn start(namespace: &str, masters: Vec<(String, Identity)>) -> Outcome<Load> {
        let Some((_, first)) = masters.first() else { return fail("a load needs a master") };
        let mut client = first.client();
        client.post("/api/v1/namespaces", &json!({"metadata": {"name": namespace}}))?.must("a namespace")?;
        let shared = Arc::new(Shared {
            namespace: namespace.to_owned(),
            names: masters.iter().map(|(name, _)| name.clone()).collect(),
            seen: masters.iter().map(|_| Mutex::default()).collect(),
            ..Shared::default()
        });
        let list = client.get(&shared.path())?.must("list the new namespace")?;
        let version = revision(&list);
        let mut load = Load { shared, threads: Vec::new(), watchers: Vec::new() };
        for (master, (_, identity)) in masters.into_iter().enumerate() {
            for manner in [Manner::Hasty, Manner::Patient] {
                let identity = identity.clone();
                let writer = load.spawn(move |shared| write(&identity, master, manner, shared))?;
                load.threads.push(writer);
            }
            let reader = identity.clone();
            let reader = load.spawn(move |shared| read(&reader, master, shared))?;
            load.threads.push(reader);
            let watcher = load.spawn(move |shared| watch(&identity, master, version, shared))?;
            load.watchers.push(watcher);
        }
        let stall = load.spawn(measure_stall)?;
        load.threads.push(stall);
        Ok(load)
    }

    fn spawn(&self, work: impl FnOnce(&Shared) + Send + 'static) -> Outcome<JoinHandle<()>> {
        let shared = Arc::clone(&self.shared);
        std::thread::Builder::new().spawn(move || work(&shared)).during("start a thread")
    }

    /// Succeeds once the hasty writer of each of `masters` has `count` acknowledged writes sent after
    /// `since`.
    pub fn acknowledged(&self, masters: &[&str], count: usize, since: Instant) -> Result<(), String> {
        let acks = lock(&self.shared.acks);
        for master in masters {
            let its = |ack: &&Ack| ack.manner == Manner::Hasty && self.shared.names[ack.master] == **master;
            let had = acks.iter().filter(its).filter(|ack| ack.asked > since).count();
            ensure!(had >= count, "{had} of {count} writes through {master}");
        }
        Ok(())
    }

    /// Counts the acknowledged writes sent after `since`.
    pub fn writes_since(&self, since: Instant) -> usize {
        lock(&self.shared.acks).iter().filter(|ack| ack.asked > since).count()
    }

    /// Counts the successful reads sent after `since`.
    pub fn reads_since(&self, since: Instant) -> usize {
        lock(&self.shared.reads).iter().filter(|asked| **asked > since).count()
    }

    /// Stops writing, waits until every watch has seen the last write, and returns the results.
    pub fn finish(mut self) -> Outcome<Written> {
        let ended = Instant::now();
        self.end_threads();
        let shared = Arc::clone(&self.shared);
        let last = lock(&shared.acks).iter().map(|ack| ack.revision).max().unwrap_or(0);
        let all_seen = wait::until("every watch sees the last write", SOON, || {
            for (name, seen) in shared.names.iter().zip(&shared.seen) {
                let seen = lock(seen).revision();
                ensure!(seen >= last, "{name} saw {seen} of {last}");
            }
            Ok(())
        });
        self.end_watchers();
        Ok(Written {
            namespace: shared.namespace.clone(),
            names: shared.names.clone(),
            acks: lock(&shared.acks).clone(),
            objects: lock(&shared.objects).clone(),
            refused: shared.refused.load(Ordering::Relaxed),
            waited: lock(&shared.waited).clone(),
            stall: *lock(&shared.stall),
            stale: lock(&shared.stale).clone(),
            reads: lock(&shared.reads).len(),
            seen: shared.seen.iter().map(|seen| lock(seen).clone()).collect(),
            watches_lag: all_seen.err().map(|error| error.to_string()),
            ended,
        })
    }

    fn end_threads(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            threads::join(thread);
        }
    }

    fn end_watchers(&mut self) {
        self.shared.stop_watching.store(true, Ordering::Relaxed);
        for thread in self.watchers.drain(..) {
            threads::join(thread);
        }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.end_threads();
        self.end_watchers();
    }
}

/// Where a gap begins.
#[derive(Clone, Copy, PartialEq)]
pub enum Measure {
    /// At the last acknowledged write before the given time.
    FromLastWrite,
    /// At the given time.
    FromThen,
}

/// The results of a finished workload.
pub struct Written {
    pub namespace: String,
    names: Vec<String>,
    pub acks: Vec<Ack>,
    pub objects: BTreeMap<String, Expected>,
    pub refused: usize,
    pub stale: Vec<String>,
    pub reads: usize,
    /// The timeout error, if a watch did not reach the last write.
    pub watches_lag: Option<String>,
    waited: Vec<Waited>,
    stall: Duration,
    seen: Vec<Seen>,
    ended: Instant,
}

impl Written {
    /// Computes the longest gaps between acknowledged writes, from `since` (see [`Measure`]) to the end.
    /// Ignores the patient writers of the `struck` masters, which are expected to wait.
    pub fn gap(&self, fault: &str, since: Instant, measure: Measure, struck: &[String]) -> Gap {
        let hasty =
            |ack: &&Ack| ack.manner == Manner::Hasty && (measure == Measure::FromLastWrite || ack.at > since);
        let all = self.acks.iter().filter(hasty).map(|ack| ack.at);
        let through = |master: usize| {
            let its = self.acks.iter().filter(hasty).filter(|ack| ack.master == master);
            longest(its.map(|ack| ack.at), since, self.ended)
        };
        let others = self.waited.iter().filter(|waited| !struck.contains(&self.names[waited.master]));
        let patient = others.max_by_key(|waited| waited.time);
        Gap {
            fault: fault.to_owned(),
            all: longest(all, since, self.ended),
            each: (0..self.names.len()).map(through).collect(),
            patient: patient.map_or(Duration::ZERO, |waited| waited.time),
            slowest_write: patient.map_or(String::new(), |waited| self.describe_write(waited, since)),
            refused: self.refused,
            stall: self.stall,
        }
    }

    fn describe_write(&self, waited: &Waited, since: Instant) -> String {
        let (master, answer) = (&self.names[waited.master], &waited.answer);
        let when = match waited.asked.checked_duration_since(since) {
            Some(after) => format!("{:.2} s after", after.as_secs_f64()),
            None => format!("{:.2} s before", (since - waited.asked).as_secs_f64()),
        };
        format!("the longest write went out through {master} {when} the fault and was answered by {answer}")
    }

    /// Checks that each master's watch saw each acknowledged write once, in revision order.
    pub fn watches(&self) -> Result<(), String> {
        for (name, seen) in self.names.iter().zip(&self.seen) {
            if let Some(pair) = seen.events.windows(2).find(|pair| pair[0].1 >= pair[1].1) {
                return Err(format!("{name} saw {:?} after {:?}", pair[1], pair[0]));
            }
            let events: HashMap<i64, &str> =
                seen.events.iter().map(|(name, revision)| (*revision, name.as_str())).collect();
            let missed = |ack: &&Ack| {
                let listed = seen.relists.iter().any(|(from, to)| (*from..=*to).contains(&ack.revision));
                !listed && events.get(&ack.revision) != Some(&&*ack.name)
            };
            if let Some(ack) = self.acks.iter().find(missed) {
                return Err(format!("{name} did not see {} at {}", ack.name, ack.revision));
            }
        }
        Ok(())
    }

    /// Describes the watches that expired and restarted with a list, as informers do.
    pub fn relists(&self) -> String {
        let some = self.names.iter().zip(&self.seen).filter(|(_, seen)| !seen.relists.is_empty());
        let describe = |(name, seen): (&String, &Seen)| format!("{name} {:?}", seen.relists);
        some.map(describe).collect::<Vec<_>>().join(", ")
    }
}

fn longest(acks: impl Iterator<Item = Instant>, since: Instant, until: Instant) -> Duration {
    // Threads record in the order in which they get the lock.
    let mut all: Vec<Instant> = acks.collect();
    all.sort_unstable();
    let first = all.partition_point(|at| *at <= since).saturating_sub(1);
    let mut previous = all.get(first).copied().unwrap_or(since).min(since);
    let mut longest = Duration::ZERO;
    for at in all.into_iter().skip(first).chain([until]) {
        longest = longest.max(at.saturating_duration_since(previous));
        previous = at;
    }
    longest
}

fn write(identity: &Identity, master: usize, manner: Manner, shared: &Shared) {
    let (server_limit, limit) = manner.limits();
    let mut client = identity.clone().with_limit(limit).client();
    let letter = if manner == Manner::Hasty { 'h' } else { 'p' };
    let path = shared.path();
    // The object to update next. Cleared after a write that was not acknowledged.
    let mut current: Option<String> = None;
    for number in 0usize.. {
        if shared.stop.load(Ordering::Relaxed) {
            return;
        }
        if number % WRITES_PER_OBJECT == 0 {
            current = None;
        }
        let fresh = current.is_none();
        let name = current.take().unwrap_or_else(|| format!("{}-{letter}{number:06}", shared.names[master]));
        let object = json!({"metadata": {"name": name}, "data": {"number": number.to_string()}});
        let asked = Instant::now();
        let answer = if fresh {
            client.post(&format!("{path}?timeout={server_limit}"), &object)
        } else {
            client.put(&format!("{path}/{name}?timeout={server_limit}"), &object)
        };
        let at = Instant::now();
        if manner == Manner::Patient {
            let status = match &answer {
                Ok(answer) => answer.status.to_string(),
                Err(error) => error.to_string(),
            };
            lock(&shared.waited).push(Waited { asked, time: at - asked, master, answer: status });
        }
        match answer {
            Ok(answer) if matches!(answer.status, 200 | 201) => {
                let revision = revision(&answer.json());
                let expected = Expected { revision, uncertain: false };
                lock(&shared.objects).insert(name.clone(), expected);
                lock(&shared.acks).push(Ack { asked, at, name: name.clone(), revision, master, manner });
                current = Some(name);
                pause(if manner == Manner::Hasty { HASTY_PAUSE } else { PATIENT_PAUSE });
            }
            _ => {
                shared.refused.fetch_add(1, Ordering::Relaxed);
                if let Some(expected) = lock(&shared.objects).get_mut(&name) {
                    expected.uncertain = true;
                }
                pause(REFUSED_PAUSE);
            }
        }
    }
}

/// Repeatedly reads the latest acknowledged write, alternating between get and list.
fn read(identity: &Identity, master: usize, shared: &Shared) {
    let mut client = identity.clone().with_limit(Duration::from_millis(1500)).client();
    for number in 0usize.. {
        if shared.stop.load(Ordering::Relaxed) {
            return;
        }
        pause(READ_PAUSE);
        let last = lock(&shared.acks).iter().rev().take(8).max_by_key(|ack| ack.revision).cloned();
        let Some(last) = last else { continue };
        let asked = Instant::now();
        let read = if number % 2 == 0 {
            get(&mut client, &shared.path(), &last.name)
        } else {
            list(&mut client, &shared.path(), &last.name)
        };
        let Some(found) = read else { continue };
        lock(&shared.reads).push(asked);
        if found < last.revision {
            let what = if number % 2 == 0 { "get" } else { "list" };
            let text = format!(
                "{what} through {}: {} at {found}, acknowledged at {}",
                shared.names[master], last.name, last.revision
            );
            lock(&shared.stale).push(text);
        }
    }
}

/// Returns an object's revision, 0 if it is absent, or `None` if the request failed.
fn get(client: &mut Client, path: &str, name: &str) -> Option<i64> {
    let answer = client.get(&format!("{path}/{name}?timeout=1s")).ok()?;
    match answer.status {
        200 => Some(revision(&answer.json())),
        404 => Some(0),
        _ => None,
    }
}

/// Works like [`get`], but with a list. The API server serves it from its cache once that has reached etcd's
/// current revision.
fn list(client: &mut Client, path: &str, name: &str) -> Option<i64> {
    let answer = client.get(&format!("{path}?fieldSelector=metadata.name%3D{name}&timeout=1s")).ok()?;
    if answer.status != 200 {
        return None;
    }
    Some(answer.json()["items"].get(0).map_or(0, revision))
}

fn watch(identity: &Identity, master: usize, from: i64, shared: &Shared) {
    let mut at = from;
    while !shared.stop_watching.load(Ordering::Relaxed) {
        match follow(identity, master, &mut at, shared) {
            // The API server may end a watch; resume from the last event.
            Ok(Ended::Quietly) => {}
            Ok(Ended::Expired) => {
                let list = identity.client().get(&shared.path());
                if let Ok(list) = list.and_then(|answer| answer.must("list")) {
                    lock(&shared.seen[master]).relists.push((at + 1, revision(&list)));
                    at = revision(&list);
                }
            }
            Err(_) => pause(REFUSED_PAUSE),
        }
    }
}

enum Ended {
    Quietly,
    /// The events after the last received one are no longer available (410).
    Expired,
}

fn follow(identity: &Identity, master: usize, at: &mut i64, shared: &Shared) -> Outcome<Ended> {
    let mut watch = identity.watch(&format!("{}?watch=1&resourceVersion={at}", shared.path()))?;
    while !shared.stop_watching.load(Ordering::Relaxed) {
        let event = match watch.next()? {
            Next::Quiet => continue,
            Next::Ended => return Ok(Ended::Quietly),
            Next::Event(event) => event,
        };
        if event["type"] == "ERROR" {
            let expired = event["object"]["code"] == 410;
            return Ok(if expired { Ended::Expired } else { Ended::Quietly });
        }
        *at = revision(&event["object"]);
        let name = event["object"]["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        lock(&shared.seen[master]).events.push((name, *at));
    }
    Ok(Ended::Quietly)
}

fn measure_stall(shared: &Shared) {
    while !shared.stop.load(Ordering::Relaxed) {
        let before = Instant::now();
        pause(STALL_TICK);
        let late = before.elapsed().saturating_sub(STALL_TICK);
        let mut stall = lock(&shared.stall);
        *stall = stall.max(late);
    }
}

/// Parses `metadata.resourceVersion` as an etcd revision.
pub fn revision(object: &Value) -> i64 {
    object["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Sleeps to pace a client. Not used for synchronisation.
fn pause(length: Duration) {
    std::thread::sleep(length);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_begins_before_the_fault_and_may_last_to_the_end() {
        let start = Instant::now();
        let at = |secs: u64| start + Duration::from_secs(secs);
        let acks = || [at(0), at(9), at(10), at(14), at(15)].into_iter();
        // The gap from 0 to 9 precedes the fault; the gap from 10 to 14 contains it.
        assert_eq!(longest(acks(), at(12), at(16)), Duration::from_secs(4));
        assert_eq!(longest(acks(), at(12), at(30)), Duration::from_secs(15));
        assert_eq!(longest([].into_iter(), at(1), at(3)), Duration::from_secs(2));
    }
}
