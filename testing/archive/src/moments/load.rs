//! Random writes of every kind.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use serde_json::json;
use support::failure::{Outcome, fail};
use support::member::WAIT;
use support::random::Rng;

use super::record::Record;
use crate::client::{self, Client, encode, list};

const PAUSE: Duration = Duration::from_millis(25);
const KEYS: u64 = 80;
/// Only an expiring lease deletes the keys with this prefix.
pub const LEASED: &str = "leased/";
const USER: &str = "reader";
const ROLE: &str = "reading";

#[derive(Clone, Copy)]
enum Write {
    Put,
    LargePut,
    Txn,
    Delete,
    DeleteRange,
    Lease,
    Compaction,
}

/// Writes until `is_done`. With `compacts`, it also compacts the history that the watch has delivered.
pub fn write(client: &Client, record: &Record, mut rng: Rng, compacts: bool, is_done: &AtomicBool) {
    use Write::*;
    let weights = [
        (50, Put),
        (8, LargePut),
        (20, Txn),
        (12, Delete),
        (2, DeleteRange),
        (6, Lease),
        (2 * u64::from(compacts), Compaction),
    ];
    while !is_done.load(Ordering::Relaxed) {
        // Writes fail while a member is down. The watch shows whether they took effect.
        let _ = write_once(rng.weighted(&weights), client, record, &mut rng);
        sleep(PAUSE);
    }
}

fn write_once(write: Write, client: &Client, record: &Record, rng: &mut Rng) -> Outcome {
    let [key, other] = [(); 2].map(|()| format!("keys/{:02}", rng.below(KEYS)));
    let len = rng.below(300);
    let value = rng.bytes(len);
    let (method, request) = match write {
        Write::Put => ("kv/put", client::put(&key, value, 0)),
        // These fill the log, so that further bases are taken.
        Write::LargePut => {
            ("kv/put", json!({ "key": encode("large"), "value": client::noise(rng, 100 << 10) }))
        }
        Write::Txn => {
            let compare =
                json!({ "key": encode(&key), "target": "VERSION", "result": "GREATER", "version": 1 });
            let put = |key: &str| json!({ "request_put": client::put(key, &value, 0) });
            let moves =
                json!([{ "request_delete_range": { "key": encode(&key) } }, put(&format!("{other}/moved"))]);
            ("kv/txn", json!({ "compare": [compare], "success": moves, "failure": [put(&key)] }))
        }
        Write::Delete => ("kv/deleterange", json!({ "key": encode(&key) })),
        Write::DeleteRange => ("kv/deleterange", json!({ "key": encode(&key), "range_end": encode(&other) })),
        Write::Lease => ("kv/put", client::put(&format!("{LEASED}{key}"), value, client.grant(2)?)),
        Write::Compaction => {
            client.compact(record.revision() - rng.below(20).cast_signed())?;
            return record.sample_once(client);
        }
    };
    record.call(client, method, &request).map(drop)
}

/// Adds a user with a role. Repeats each step until it has taken effect.
pub fn add_user(client: &Client) -> Outcome {
    let permission = json!({ "permType": "READ", "key": encode("keys/"), "range_end": encode("keys0") });
    for (method, request) in [
        ("auth/role/add", json!({ "name": ROLE })),
        ("auth/role/grant", json!({ "name": ROLE, "perm": permission })),
        ("auth/user/add", json!({ "name": USER, "options": { "no_password": true } })),
        ("auth/user/grant", json!({ "user": USER, "role": ROLE })),
    ] {
        WAIT.until_ok(|| match client.call(method, &request) {
            Err(error) if !error.0.contains("already exists") => Err(error),
            _ => Ok(()),
        })?;
    }
    Ok(())
}

/// Fails unless the store has all that [`add_user`] adds.
pub fn must_have_user(client: &Client) -> Outcome {
    let user = client.call("auth/user/get", &json!({ "name": USER }))?;
    let role = client.call("auth/role/get", &json!({ "role": ROLE }))?;
    match user["roles"] == json!([ROLE]) && role["perm"][0]["range_end"] == encode("keys0") {
        true => Ok(()),
        false => fail(format!("the user is {user}, and its role is {role}")),
    }
}

pub fn must_lack_user(client: &Client) -> Outcome {
    let roles = client.call("auth/role/list", &json!({}))?;
    match list(&roles["roles"]).is_empty() {
        true => Ok(()),
        false => fail(format!("a role exists before it was added: {roles}")),
    }
}
