//! Reads and writes through the JSON gateway of either implementation.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use support::failure::{During, Outcome, fail};
use support::http;
use support::member::{Member, Url, WAIT};
use support::random::Rng;

/// The key and the range end that together select all keys.
pub const ALL_KEYS: &str = "AA==";

/// Sends each call to one member, and moves on to the next member after a failure.
pub struct Client {
    http: http::Client,
    pub urls: Vec<Url>,
    failures: AtomicUsize,
}

/// All that etcd stores about a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// In base64.
    pub value: String,
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    pub lease: i64,
}

pub type Keys = BTreeMap<String, Stored>;

/// All keys at one revision.
#[derive(Clone, Debug)]
pub struct State {
    pub revision: i64,
    pub keys: Keys,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hash {
    pub revision: i64,
    /// 0 if the store was never compacted.
    pub compact_revision: i64,
    pub hash: i64,
}

impl Client {
    pub fn of<'a>(members: impl IntoIterator<Item = &'a Member>) -> Client {
        let urls = members.into_iter().map(|member| member.client_url).collect();
        Client { http: http::Client::new(http::TIMEOUT), urls, failures: AtomicUsize::new(0) }
    }

    /// Gives a call up early, because a request that went to a killed leader gets no response.
    pub fn with_timeout(self, timeout: Duration) -> Client {
        Client { http: http::Client::new(timeout), ..self }
    }

    /// Calls a method such as `kv/put` once.
    pub fn call(&self, method: &str, request: &Value) -> Outcome<Value> {
        self.send(method, &request.to_string())
    }

    /// Works like [`Client::call`], with a request that is already JSON.
    pub fn send(&self, method: &str, request: &str) -> Outcome<Value> {
        let url = self.urls[self.failures.load(Ordering::Relaxed) % self.urls.len()];
        let response = self.http.send("POST", format!("{url}/v3/{method}"), &[], request.as_bytes());
        response.and_then(|response| response.must(method)).inspect_err(|_| {
            self.failures.fetch_add(1, Ordering::Relaxed);
        })
    }

    /// Returns the revision of the put.
    pub fn put(&self, key: &str, value: impl AsRef<[u8]>) -> Outcome<i64> {
        Ok(revision_of(&self.call("kv/put", &put(key, value, 0))?))
    }

    /// Puts `count` small keys below `prefix`, and returns the state after them.
    pub fn put_some(&self, prefix: &str, count: usize) -> Outcome<State> {
        for number in 0..count {
            WAIT.until_ok(|| self.put(&format!("{prefix}/{number}"), format!("value {number} of {prefix}")))?;
        }
        self.state()
    }

    /// Puts one key again and again with random bytes, which cannot be compressed.
    pub fn put_noise(&self, key: &str, size_bytes: usize) -> Outcome {
        const VALUE_BYTES: usize = 192 << 10;
        let mut rng = Rng::new(self.revision()?.cast_unsigned());
        for _ in 0..size_bytes.div_ceil(VALUE_BYTES) {
            let value = noise(&mut rng, VALUE_BYTES);
            self.send("kv/put", &format!(r#"{{"key":"{}","value":"{value}"}}"#, encode(key)))?;
        }
        Ok(())
    }

    pub fn compact(&self, revision: i64) -> Outcome {
        self.call("kv/compaction", &json!({ "revision": revision, "physical": true })).map(drop)
    }

    /// Returns the id of a new lease.
    pub fn grant(&self, ttl_secs: u64) -> Outcome<i64> {
        Ok(number(&self.call("lease/grant", &json!({ "TTL": ttl_secs }))?["ID"]))
    }

    /// Returns the cluster's revision, by a linearizable read.
    pub fn revision(&self) -> Outcome<i64> {
        Ok(revision_of(&WAIT.until_ok(|| self.call("kv/range", &json!({ "key": ALL_KEYS })))?))
    }

    pub fn state(&self) -> Outcome<State> {
        self.state_at(self.revision()?)
    }

    pub fn state_at(&self, revision: i64) -> Outcome<State> {
        let found =
            self.call("kv/range", &json!({ "key": ALL_KEYS, "range_end": ALL_KEYS, "revision": revision }))?;
        Ok(State { revision, keys: list(&found["kvs"]).iter().map(parse_key).collect::<Outcome<_>>()? })
    }

    pub fn hash_at(&self, revision: i64) -> Outcome<Hash> {
        let found = self.call("maintenance/hashkv", &json!({ "revision": revision }))?;
        let compact_revision = number(&found["compact_revision"]).max(0);
        Ok(Hash { revision, compact_revision, hash: number(&found["hash"]) })
    }
}

impl State {
    /// Fails with the first difference, unless this restored state equals `wanted`.
    pub fn must_equal(&self, wanted: &State) -> Outcome {
        if self.revision != wanted.revision {
            return fail(format!("revision {} was restored instead of {}", self.revision, wanted.revision));
        }
        self.must_have_keys_of(wanted)
    }

    /// Works like [`State::must_equal`], but allows another revision.
    pub fn must_have_keys_of(&self, wanted: &State) -> Outcome {
        let differs = |key: &&String| self.keys.get(*key) != wanted.keys.get(*key);
        let Some(key) = self.keys.keys().chain(wanted.keys.keys()).find(differs) else { return Ok(()) };
        let [found, held] = [self, wanted].map(|state| format!("{:?}", state.keys.get(key)));
        fail(format!(
            "{key:?} at revision {}: restored {found:.400}, but the cluster held {held:.400}",
            wanted.revision
        ))
    }
}

/// Returns the request of a put. A `lease` of 0 means none.
pub fn put(key: &str, value: impl AsRef<[u8]>, lease: i64) -> Value {
    json!({ "key": encode(key), "value": encode(value), "lease": lease.to_string() })
}

pub fn encode(bytes: impl AsRef<[u8]>) -> String {
    STANDARD.encode(bytes)
}

/// Returns about `size_bytes` random bytes in base64, without padding.
pub fn noise(rng: &mut Rng, size_bytes: usize) -> String {
    let mut bytes = Vec::with_capacity(size_bytes);
    (0..size_bytes / 24 * 3).for_each(|_| bytes.extend_from_slice(&rng.draw().to_le_bytes()));
    encode(bytes)
}

/// Reads a `KeyValue` message.
pub fn parse_key(kv: &Value) -> Outcome<(String, Stored)> {
    let key = STANDARD.decode(kv["key"].as_str().unwrap_or_default()).during(kv)?;
    let stored = Stored {
        value: kv["value"].as_str().unwrap_or_default().to_owned(),
        create_revision: number(&kv["create_revision"]),
        mod_revision: number(&kv["mod_revision"]),
        version: number(&kv["version"]),
        lease: number(&kv["lease"]),
    };
    Ok((String::from_utf8(key)?, stored))
}

pub fn revision_of(response: &Value) -> i64 {
    number(&response["header"]["revision"])
}

/// Reads a number. The gateway quotes those of 64 bits, and omits zeros.
pub fn number(value: &Value) -> i64 {
    value.as_i64().or_else(|| value.as_str()?.parse().ok()).unwrap_or(0)
}

/// Reads a list. The gateway omits empty ones.
pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
