//! The cache and the concurrency limits for password checks, used by `requests/passwords.rs`.

use std::collections::HashMap;
use std::sync::Arc;
use std::thread::available_parallelism;

use parking_lot::Mutex;
use rustix::rand::{GetRandomFlags, getrandom};
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;

use crate::background::allowance::Allowance;

/// Limit on queued password checks. Further checks would time out anyway, so they are rejected.
const WAITING_MAX: usize = 10_000;

/// Password checks per second that run at normal priority; the rest run at low priority. Four use about a
/// quarter of a core at the default cost.
const NORMAL_PRIORITY_PER_SECOND: u32 = 4;

pub struct Passwords {
    /// One permit per CPU, so that a flood of wrong passwords cannot starve the member.
    pub working: Arc<Semaphore>,
    pub prompt: Allowance,
    /// One permit per queued or running check.
    pub waiting: Semaphore,
    /// Keyed digest of each user's last accepted password, so that repeated logins skip bcrypt. Go clients
    /// log in for every stream that they open, and all at once after a restart.
    pub accepted: Mutex<HashMap<String, [u8; 32]>>,
    /// The random key of the digests in `accepted`.
    key: [u8; 32],
}

impl Passwords {
    pub fn new() -> Passwords {
        let processors = available_parallelism().map_or(2, usize::from);
        Passwords {
            working: Arc::new(Semaphore::new(processors)),
            prompt: Allowance::new(NORMAL_PRIORITY_PER_SECOND),
            waiting: Semaphore::new(WAITING_MAX),
            accepted: Mutex::default(),
            key: random(),
        }
    }

    pub fn digest(&self, password: &str, hash: &[u8]) -> [u8; 32] {
        let digest = Sha256::new().chain_update(self.key).chain_update((hash.len() as u64).to_be_bytes());
        digest.chain_update(hash).chain_update(password).finalize().into()
    }
}

pub fn random<const LEN: usize>() -> [u8; LEN] {
    let mut bytes = [0; LEN];
    let mut filled = 0;
    while filled < LEN {
        // If the kernel has too little entropy early after boot, this blocks instead of failing.
        filled +=
            getrandom(&mut bytes[filled..], GetRandomFlags::empty()).expect("the system has random bytes");
    }
    bytes
}
