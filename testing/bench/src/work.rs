//! The request generators of the workloads.

use prost::Message;
use proto::etcdserverpb as pb;

use crate::http2::Keep;
use crate::load::Work;

pub const RANGE: &str = "/etcdserverpb.KV/Range";
pub const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";
pub const PUT: &str = "/etcdserverpb.KV/Put";
pub const TXN: &str = "/etcdserverpb.KV/Txn";
pub const COMPACT: &str = "/etcdserverpb.KV/Compact";
pub const LEASE_GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
pub const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub const SNAPSHOT: &str = "/etcdserverpb.Maintenance/Snapshot";
pub const STATUS: &str = "/etcdserverpb.Maintenance/Status";
pub const DEFRAGMENT: &str = "/etcdserverpb.Maintenance/Defragment";

/// Puts that cycle through a fixed set of keys.
pub struct Put {
    pub prefix: &'static str,
    pub keys: u64,
    pub value_len: usize,
    pub next: u64,
}

impl Put {
    pub fn new(prefix: &'static str, keys: u64, value_len: usize) -> Put {
        Put { prefix, keys, value_len, next: 0 }
    }
}

impl Work for Put {
    fn request(&mut self, _client: usize, message: &mut Vec<u8>) -> &'static str {
        let key = format!("{}{:012}", self.prefix, self.next % self.keys);
        // Every value is different, so a server gains nothing from deduplication.
        let value = value(self.value_len, self.next);
        self.next += 1;
        encode(&pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() }, message);
        PUT
    }
}

pub fn value(len: usize, seed: u64) -> Vec<u8> {
    let mut value = vec![b'v'; len];
    let text = seed.to_le_bytes();
    let count = len.min(text.len());
    value[..count].copy_from_slice(&text[..count]);
    value
}

/// Single-key reads of the keys that a [`Put`] with the prefix `get/` wrote.
#[derive(Clone, Copy)]
pub struct Get {
    serializable: bool,
    keys: u64,
    next: u64,
}

impl Get {
    pub const LINEARIZABLE: Get = Get { serializable: false, keys: 10_000, next: 0 };
    pub const SERIALIZABLE: Get = Get { serializable: true, keys: 10_000, next: 0 };
}

impl Work for Get {
    fn request(&mut self, _client: usize, message: &mut Vec<u8>) -> &'static str {
        // A stride that is coprime with the number of keys visits all of them, out of order.
        self.next = (self.next + 7919) % self.keys;
        let key = format!("get/{:012}", self.next);
        let serializable = self.serializable;
        encode(&pb::RangeRequest { key: key.into(), serializable, ..Default::default() }, message);
        RANGE
    }
}

/// Reads of all keys with the prefix `list/`.
#[derive(Clone, Copy)]
pub struct List {
    pub path: &'static str,
}

impl Work for List {
    fn request(&mut self, _client: usize, message: &mut Vec<u8>) -> &'static str {
        let request =
            pb::RangeRequest { key: "list/".into(), range_end: "list0".into(), ..Default::default() };
        encode(&request, message);
        self.path
    }
}

/// Updates in the style of the API server: put the object if its mod revision is unchanged, otherwise read
/// it.
pub struct Update {
    /// The mod revision of each client's object; zero until it is created.
    revisions: Vec<i64>,
    value_len: usize,
    next: u64,
}

impl Update {
    pub fn new(clients: usize, value_len: usize) -> Update {
        Update { revisions: vec![0; clients], value_len, next: 0 }
    }
}

impl Work for Update {
    fn keep(_path: &str) -> Keep {
        Keep::Messages
    }

    fn request(&mut self, client: usize, message: &mut Vec<u8>) -> &'static str {
        let key = format!("/registry/pods/default/pod-{client:06}");
        self.next += 1;
        let txn = compare_and_put(key, self.revisions[client], value(self.value_len, self.next));
        encode(&txn, message);
        TXN
    }

    fn on_response(&mut self, client: usize, message: &[u8]) {
        self.revisions[client] = revision_of_update(message);
    }
}

pub fn compare_and_put(key: String, mod_revision: i64, value: Vec<u8>) -> pb::TxnRequest {
    let compare = pb::Compare {
        result: pb::compare::CompareResult::Equal.into(),
        target: pb::compare::CompareTarget::Mod.into(),
        key: key.clone().into(),
        target_union: Some(pb::compare::TargetUnion::ModRevision(mod_revision)),
        ..Default::default()
    };
    let put = pb::PutRequest { key: key.clone().into(), value: value.into(), ..Default::default() };
    let get = pb::RangeRequest { key: key.into(), ..Default::default() };
    let op = |request| vec![pb::RequestOp { request: Some(request) }];
    pb::TxnRequest {
        compare: vec![compare],
        success: op(pb::request_op::Request::RequestPut(put)),
        failure: op(pb::request_op::Request::RequestRange(get)),
    }
}

/// Returns the new mod revision from the response to a [`compare_and_put`].
pub fn revision_of_update(message: &[u8]) -> i64 {
    let answer = pb::TxnResponse::decode(message).unwrap_or_default();
    assert!(answer.succeeded, "an update failed, although its client is the only writer");
    answer.header.unwrap_or_default().revision
}

/// Maps a counter to a pseudo-random number, with the finaliser of SplitMix64.
pub fn scatter(mut number: u64) -> u64 {
    number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

/// A fixed request that is sent repeatedly.
pub struct Repeated {
    pub path: &'static str,
    pub message: Vec<u8>,
}

impl Repeated {
    pub fn snapshot() -> Repeated {
        Repeated { path: SNAPSHOT, message: Vec::new() }
    }

    pub fn defragment() -> Repeated {
        Repeated { path: DEFRAGMENT, message: Vec::new() }
    }

    pub fn compact(revision: i64) -> Repeated {
        let request = pb::CompactionRequest { revision, physical: true };
        Repeated { path: COMPACT, message: request.encode_to_vec() }
    }
}

impl Work for &Repeated {
    fn request(&mut self, _client: usize, message: &mut Vec<u8>) -> &'static str {
        message.extend_from_slice(&self.message);
        self.path
    }
}

/// Encodes a request to watch a range, or one key if `range_end` is empty.
pub fn watch_request(key: &str, range_end: &str) -> Vec<u8> {
    let (key, range_end) = (key.to_owned().into(), range_end.to_owned().into());
    let create = pb::WatchCreateRequest { key, range_end, ..Default::default() };
    let union = pb::watch_request::RequestUnion::CreateRequest(create);
    pb::WatchRequest { request_union: Some(union) }.encode_to_vec()
}

pub fn encode(request: &impl Message, message: &mut Vec<u8>) {
    message.reserve(request.encoded_len());
    // Encoding into a `Vec` cannot fail.
    let _ = request.encode(message);
}
