//! An account of the cluster that does not depend on the archive: a watch of all keys, and samples of HashKV.

use std::collections::BTreeSet;
use std::io::BufRead;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::thread::sleep;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};
use support::failure::{Outcome, ensure};
use support::http;
use support::member::Url;

use crate::client::{ALL_KEYS, Client, Hash, Keys, State, Stored, list, parse_key, revision_of};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
/// A watch that is silent for this long moves on to the next member.
const WATCH_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct Record {
    changes: Mutex<Vec<Change>>,
    hashes: Mutex<Vec<Hash>>,
    readings: Mutex<Vec<Reading>>,
}

struct Change {
    revision: i64,
    key: String,
    /// `None` for a deletion.
    stored: Option<Stored>,
}

/// A linearizable request. The cluster had `revision` at some moment between the two times.
#[derive(Clone, Copy)]
pub struct Reading {
    pub sent: Timestamp,
    pub answered: Timestamp,
    pub revision: i64,
}

impl Record {
    /// Records every change until `is_done`. Fails if a change is missed.
    pub fn watch(&self, urls: &[Url], is_done: &AtomicBool) -> Outcome {
        for url in urls.iter().cycle().take_while(|_| !is_done.load(Ordering::Relaxed)) {
            let create =
                json!({ "key": ALL_KEYS, "range_end": ALL_KEYS, "start_revision": self.revision() + 1 });
            let request = json!({ "create_request": create }).to_string();
            let http = http::Client::new(WATCH_TIMEOUT);
            let Ok(response) = http.open("POST", &format!("{url}/v3/watch"), &[], request.as_bytes()) else {
                sleep(SAMPLE_INTERVAL);
                continue;
            };
            let lines =
                response.body.lines().map_while(|line| serde_json::from_str::<Value>(&line.ok()?).ok());
            for line in lines.take_while(|_| !is_done.load(Ordering::Relaxed)) {
                self.add(&line["result"])?;
            }
        }
        Ok(())
    }

    fn add(&self, response: &Value) -> Outcome {
        ensure!(response["canceled"].is_null(), "the watch has missed changes: {response}");
        let mut changes = lock(&self.changes);
        for event in list(&response["events"]) {
            let (key, stored) = parse_key(&event["kv"])?;
            let (revision, last) = (stored.mod_revision, changes.last().map_or(1, |last| last.revision));
            ensure!(
                (last..=last + 1).contains(&revision),
                "the watch went from revision {last} to {revision}"
            );
            changes.push(Change { revision, key, stored: (event["type"] != "DELETE").then_some(stored) });
        }
        Ok(())
    }

    /// Samples the revision and its hash until `is_done`.
    pub fn sample(&self, client: &Client, is_done: &AtomicBool) {
        while !is_done.load(Ordering::Relaxed) {
            // Requests fail while a member is down.
            let _ = self.sample_once(client);
            sleep(SAMPLE_INTERVAL);
        }
    }

    pub fn sample_once(&self, client: &Client) -> Outcome {
        let revision = self.call(client, "kv/range", &json!({ "key": ALL_KEYS }))?;
        let hash = client.hash_at(revision)?;
        lock(&self.hashes).push(hash);
        Ok(())
    }

    /// Makes a linearizable request, and records when the cluster had the revision that it returns.
    pub fn call(&self, client: &Client, method: &str, request: &Value) -> Outcome<i64> {
        let sent = Timestamp::now();
        let revision = revision_of(&client.call(method, request)?);
        lock(&self.readings).push(Reading { sent, answered: Timestamp::now(), revision });
        Ok(revision)
    }

    /// Returns the last revision that the watch has delivered.
    pub fn revision(&self) -> i64 {
        lock(&self.changes).last().map_or(1, |last| last.revision)
    }

    pub fn state_at(&self, revision: i64) -> State {
        let mut keys = Keys::new();
        for Change { key, stored, .. } in lock(&self.changes).iter().take_while(|it| it.revision <= revision)
        {
            match stored {
                Some(stored) => keys.insert(key.clone(), stored.clone()),
                None => keys.remove(key),
            };
        }
        State { revision, keys }
    }

    /// Returns the number of changes for which `counts` is true. It receives the key, and whether that was deleted.
    pub fn count(&self, counts: impl Fn(&str, bool) -> bool) -> usize {
        lock(&self.changes).iter().filter(|change| counts(&change.key, change.stored.is_none())).count()
    }

    /// Returns the newest sample that a store at `revision` and `compact_revision` can be compared with.
    pub fn comparable_hash(&self, revision: i64, compact_revision: i64) -> Option<Hash> {
        let is_comparable = |it: &&Hash| it.compact_revision == compact_revision && it.revision <= revision;
        lock(&self.hashes).iter().filter(is_comparable).max_by_key(|hash| hash.revision).copied()
    }

    pub fn compactions(&self) -> usize {
        let revisions = lock(&self.hashes).iter().map(|hash| hash.compact_revision).collect::<BTreeSet<_>>();
        revisions.range(1..).count()
    }

    pub fn readings(&self) -> Vec<Reading> {
        lock(&self.readings).clone()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no thread panics with the lock")
}
