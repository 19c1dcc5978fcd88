//! Tracks one client's acknowledged writes and checks that they survive.

use std::collections::{BTreeMap, BTreeSet};

use client::{Client, Error};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{
    AuthUserAddRequest, AuthUserDeleteRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest,
    PutRequest, RequestOp, ResponseHeader, TxnRequest,
};
use support::random::Rng;

/// Long enough that no lease expires during a run.
const TTL_SECS: i64 = 1_000_000;
/// A lease id has a counter in this many low bits, and the client number above them.
pub const LEASE_BITS: u32 = 24;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value {
    pub bytes: Vec<u8>,
    pub lease: i64,
    /// The mod revision, or 0 if the response has not arrived.
    pub revision: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    pub keys: BTreeMap<String, Value>,
    pub leases: BTreeSet<i64>,
    pub users: BTreeSet<String>,
}

impl State {
    /// Returns whether `found` matches this state. A revision of 0 matches any revision.
    fn allows(&self, found: &State) -> bool {
        let same = |(key, value): (&String, &Value)| {
            found.keys.get(key).is_some_and(|found| {
                (&found.bytes, found.lease) == (&value.bytes, value.lease)
                    && (value.revision == 0 || value.revision == found.revision)
            })
        };
        self.keys.len() == found.keys.len()
            && self.keys.iter().all(same)
            && (&self.leases, &self.users) == (&found.leases, &found.users)
    }
}

pub struct Ledger {
    pub number: i64,
    certain: State,
    /// The state that results if the one unanswered request took effect.
    doubtful: Option<State>,
    count: u64,
    rng: Rng,
    /// The limit on the padding of a value, in bytes.
    value_max: u64,
}

enum Call {
    Put(PutRequest),
    Delete(DeleteRangeRequest),
    Txn(TxnRequest),
    Grant(LeaseGrantRequest),
    Revoke(LeaseRevokeRequest),
    AddUser(AuthUserAddRequest),
    DeleteUser(AuthUserDeleteRequest),
}

impl Ledger {
    pub fn new(number: i64, rng: Rng, value_max: u64) -> Ledger {
        Ledger { number, certain: State::default(), doubtful: None, count: 0, rng, value_max }
    }

    pub fn is_in_doubt(&self) -> bool {
        self.doubtful.is_some()
    }

    fn prefix(&self) -> String {
        format!("{:04}/", self.number)
    }

    /// Sends one random write and returns the response header.
    pub async fn call(&mut self, client: &Client) -> Result<ResponseHeader, Error> {
        let mut next = self.certain.clone();
        let call = self.choose(&mut next);
        self.doubtful = Some(next);
        let header = match call {
            Call::Put(request) => client.put(request).await?.header,
            Call::Delete(request) => client.delete_range(request).await?.header,
            Call::Txn(request) => client.txn(request).await?.header,
            Call::Grant(request) => client.lease_grant(request).await?.header,
            Call::Revoke(request) => client.lease_revoke(request).await?.header,
            Call::AddUser(request) => client.user_add(request).await?.header,
            Call::DeleteUser(request) => client.user_delete(request).await?.header,
        };
        let header = header.unwrap_or_default();
        if let Some(mut known) = self.doubtful.take() {
            for value in known.keys.values_mut().filter(|value| value.revision == 0) {
                value.revision = header.revision;
            }
            self.certain = known;
        }
        Ok(header)
    }

    fn choose(&mut self, next: &mut State) -> Call {
        let key = self.key();
        match self.rng.below(100) {
            0..10 => {
                next.keys.remove(&key);
                Call::Delete(DeleteRangeRequest { key: key.into_bytes().into(), ..Default::default() })
            }
            10..25 => {
                let other = self.key();
                let (first, second) = (self.put(next, key.clone(), 0), self.key());
                let mut operations = vec![Request::RequestPut(first)];
                if other != key {
                    operations.push(Request::RequestPut(self.put(next, other.clone(), 0)));
                }
                if second != key && second != other {
                    next.keys.remove(&second);
                    let key = second.into_bytes().into();
                    operations
                        .push(Request::RequestDeleteRange(DeleteRangeRequest { key, ..Default::default() }));
                }
                let success =
                    operations.into_iter().map(|request| RequestOp { request: Some(request) }).collect();
                Call::Txn(TxnRequest { success, ..Default::default() })
            }
            25..32 => {
                self.count += 1;
                let id = (self.number << LEASE_BITS) + self.count.cast_signed();
                next.leases.insert(id);
                Call::Grant(LeaseGrantRequest { id, ttl: TTL_SECS })
            }
            32..42 if !next.leases.is_empty() => {
                let lease = self.lease(next);
                Call::Put(self.put(next, key, lease))
            }
            42..46 if !next.leases.is_empty() => {
                let id = self.lease(next);
                next.leases.remove(&id);
                next.keys.retain(|_, value| value.lease != id);
                Call::Revoke(LeaseRevokeRequest { id })
            }
            46..49 => {
                let name = format!("{}{}", self.prefix(), self.rng.below(3));
                if next.users.remove(&name) {
                    return Call::DeleteUser(AuthUserDeleteRequest { name });
                }
                next.users.insert(name.clone());
                let options = Some(proto::authpb::UserAddOptions { no_password: true });
                Call::AddUser(AuthUserAddRequest { name, options, ..Default::default() })
            }
            _ => Call::Put(self.put(next, key, 0)),
        }
    }

    fn key(&mut self) -> String {
        format!("{}{}", self.prefix(), self.rng.below(8))
    }

    fn lease(&mut self, state: &State) -> i64 {
        let nth = self.rng.index(state.leases.len());
        state.leases.iter().nth(nth).copied().unwrap_or(0)
    }

    fn put(&mut self, next: &mut State, key: String, lease: i64) -> PutRequest {
        self.count += 1;
        let mut value = format!("{} ", self.count).into_bytes();
        let len = value.len() as u64 + self.rng.below(self.value_max);
        value.resize(len as usize, b'.');
        next.keys.insert(key.clone(), Value { bytes: value.clone(), lease, revision: 0 });
        PutRequest { key: key.into_bytes().into(), value: value.into(), lease, ..Default::default() }
    }

    /// Checks that `found` is the acknowledged state, with or without the unanswered request. If so, it
    /// becomes the new baseline.
    pub fn verify(&mut self, found: State) -> Result<(), String> {
        let doubtful = self.doubtful.take();
        if self.certain.allows(&found) || doubtful.as_ref().is_some_and(|state| state.allows(&found)) {
            self.certain = found;
            return Ok(());
        }
        let doubtful = doubtful.as_ref().map_or_else(|| "nothing else".to_owned(), describe);
        let (certain, found) = (describe(&self.certain), describe(&found));
        Err(format!("client {}\n  promised {certain}\n  or {doubtful}\n  found {found}", self.number))
    }
}

fn describe(state: &State) -> String {
    let keys = state.keys.iter().map(|(key, value)| {
        let start = value.bytes.split(|byte| *byte == b' ').next().unwrap_or_default();
        format!("{key}={}@{}", String::from_utf8_lossy(start), value.revision)
    });
    let keys: Vec<String> = keys.collect();
    format!("{} leases {:?} users {:?}", keys.join(" "), state.leases, state.users)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a ledger with some acknowledged requests and one unanswered request.
    fn ledger() -> Ledger {
        let mut ledger = Ledger::new(1, Rng::new(1), 20);
        for _ in 0..50 {
            let mut next = ledger.certain.clone();
            ledger.choose(&mut next);
            ledger.certain = next;
        }
        let mut next = ledger.certain.clone();
        ledger.put(&mut next, "0001/new".to_owned(), 0);
        ledger.doubtful = Some(next);
        ledger
    }

    #[test]
    fn an_unanswered_write_may_or_may_not_take_effect() {
        let (certain, doubtful) = (ledger().certain, ledger().doubtful.unwrap());
        ledger().verify(certain).unwrap();
        ledger().verify(doubtful).unwrap();
    }

    #[test]
    fn lost_and_unexpected_data_is_detected() {
        let promised = ledger().certain;
        assert!(!promised.keys.is_empty() && !promised.leases.is_empty() && !promised.users.is_empty());
        ledger().verify(State::default()).unwrap_err();
        ledger().verify(State { keys: BTreeMap::new(), ..promised.clone() }).unwrap_err();
        ledger().verify(State { leases: BTreeSet::new(), ..promised.clone() }).unwrap_err();
        ledger().verify(State { users: BTreeSet::from(["0001/other".to_owned()]), ..promised }).unwrap_err();
    }
}
