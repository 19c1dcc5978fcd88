//! Lets a lone member write a directory, and records every change that it has acknowledged.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use support::failure::{Outcome, ensure};
use support::member::{Member, Programs};
use support::random::Rng;

use crate::Site;

const KEYS: u64 = 150;
const SEGMENT_BYTES: usize = 64_000_000;
const PADDING_BYTES: usize = 1_500_000;

/// No segment that is kept holds more records than this.
const USED_BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogKind {
    Complete,
    /// The first segment is gone.
    Purged,
}

/// A file of a stopped member.
#[derive(Clone)]
pub struct SavedFile {
    /// Relative to the data directory.
    pub path: PathBuf,
    /// The content without the zeros at its end.
    pub bytes: Vec<u8>,
    pub len: u64,
}

/// Each key's changes, oldest first: the revision, and the value or `None` for a delete.
pub type Changes = BTreeMap<String, Vec<(u64, Option<String>)>>;

pub struct Source {
    pub member: Member,
    pub is_kelson: bool,
    pub log: LogKind,
    pub changes: Changes,
    /// The header of the member's last response.
    pub header: Value,
    pub files: Vec<SavedFile>,
    /// The database file as it was a little earlier.
    pub older_database: Vec<u8>,
    rng: Rng,
    /// The lease of each key that has one.
    leased: BTreeMap<String, u64>,
    lease: u64,
}

/// Reads a number that the JSON gateway writes as text.
pub fn number(value: &Value) -> u64 {
    value.as_u64().or_else(|| value.as_str()?.parse().ok()).unwrap_or(0)
}

impl Source {
    pub fn write(site: &Site, programs: &Programs, log: LogKind, seed: u64) -> Outcome<Source> {
        let mut member = Member::new(&format!("m{seed}"), programs, &site.dir)?;
        member.flag("--snapshot-count=40").flag("--heartbeat-interval=10").flag("--election-timeout=100");
        member.flag("--backend-batch-limit=20").start()?;
        member.wait_until_ready()?;
        let mut source = Source {
            member,
            is_kelson: *programs == site.programs,
            log,
            changes: Changes::new(),
            header: Value::Null,
            files: Vec::new(),
            older_database: Vec::new(),
            rng: Rng::new(seed),
            leased: BTreeMap::new(),
            lease: 0,
        };
        source.renew_lease()?;
        source.run(200)?;
        source.compact()?;
        if log == LogKind::Purged {
            source.fill_segment()?;
        }
        source.run(60)?;
        source.compact()?;
        source.run(100)?;
        source.older_database = fs::read(source.member.data_dir.join("member/snap/db"))?;
        source.run(60)?;
        // A killed member leaves entries that only the log has.
        if seed % 4 == 1 || seed % 8 == 4 {
            source.member.terminate()?;
        }
        source.member.kill();
        source.save_files()?;
        Ok(source)
    }

    fn call(&mut self, method: &str, request: Value) -> Outcome<Value> {
        let response = self.member.call(method, &request)?;
        self.header = response["header"].clone();
        Ok(response)
    }

    fn note(&mut self, key: &str, value: Option<String>) {
        self.leased.remove(key);
        if value.is_some() || self.mod_revision(key) > 0 {
            self.changes.entry(key.to_owned()).or_default().push((number(&self.header["revision"]), value));
        }
    }

    /// Returns the revision of a key's value, or 0 if it has none.
    fn mod_revision(&self, key: &str) -> u64 {
        match self.changes.get(key).and_then(|changes| changes.last()) {
            Some((revision, Some(_))) => *revision,
            _ => 0,
        }
    }

    /// Draws a key and a value that no other write has.
    fn draw(&mut self) -> (String, String) {
        let len = self.rng.weighted(&[(20, 40), (20, 300), (5, 900), (1, 6000)]);
        let value = format!("{:x}-{}", self.rng.draw(), "v".repeat(self.rng.index(len)));
        (format!("/k/{:03}", self.rng.below(KEYS)), value)
    }

    fn run(&mut self, requests: usize) -> Outcome {
        let encode = |text: &str| STANDARD.encode(text);
        let put = |key: &str, value: &str| json!({ "key": encode(key), "value": encode(value) });
        for _ in 0..requests {
            let (key, value) = self.draw();
            match self.rng.below(100) {
                0..35 => {
                    self.call("kv/put", put(&key, &value))?;
                    self.note(&key, Some(value));
                }
                35..42 => {
                    let request =
                        json!({ "key": encode(&key), "value": encode(&value), "lease": self.lease });
                    self.call("kv/put", request)?;
                    self.note(&key, Some(value));
                    self.leased.insert(key, self.lease);
                }
                42..54 => {
                    self.call("kv/deleterange", json!({ "key": encode(&key) }))?;
                    self.note(&key, None);
                }
                54 => {
                    let (start, end) = (key.clone(), format!("{}9", &key[..key.len() - 1]));
                    self.call("kv/deleterange", json!({ "key": encode(&start), "range_end": encode(&end) }))?;
                    let keys: Vec<String> =
                        self.changes.range(start..end).map(|(key, _)| key.clone()).collect();
                    keys.iter().for_each(|key| self.note(key, None));
                }
                55..57 => self.renew_lease()?,
                kind => {
                    // As Kubernetes writes, but some of the comparisons fail, and some txns write two keys.
                    let revision = self.mod_revision(&key) + u64::from(kind < 64);
                    let compare = json!({ "key": encode(&key), "target": "MOD", "mod_revision": revision });
                    let second = Some(self.draw()).filter(|(other, _)| kind > 90 && *other != key);
                    let writes: Vec<_> = std::iter::once((key, value)).chain(second).collect();
                    let puts: Vec<_> =
                        writes.iter().map(|(key, value)| json!({ "request_put": put(key, value) })).collect();
                    if self.call("kv/txn", json!({ "compare": [compare], "success": puts }))?["succeeded"]
                        == true
                    {
                        writes.into_iter().for_each(|(key, value)| self.note(&key, Some(value)));
                    }
                }
            }
        }
        Ok(())
    }

    /// Grants a lease, and revokes the one before the previous.
    fn renew_lease(&mut self) -> Outcome {
        self.lease += 1;
        self.call("lease/grant", json!({ "ID": self.lease, "TTL": 36_000 }))?;
        if self.lease > 2 {
            let old = self.lease - 2;
            self.call("lease/revoke", json!({ "ID": old }))?;
            let keys = self.leased.iter().filter(|(_, lease)| **lease == old);
            keys.map(|(key, _)| key.clone()).collect::<Vec<_>>().iter().for_each(|key| self.note(key, None));
        }
        Ok(())
    }

    fn compact(&mut self) -> Outcome {
        let revision = number(&self.header["revision"]) - 5;
        self.call("kv/compaction", json!({ "revision": revision, "physical": true })).map(drop)
    }

    /// Fills the first segment with large requests that change nothing.
    fn fill_segment(&mut self) -> Outcome {
        let request = format!(r#"{{"key":"{}"}}"#, "eHh4".repeat(PADDING_BYTES / 3));
        for _ in 0..=SEGMENT_BYTES / PADDING_BYTES {
            self.member.http("POST", "/v3/kv/deleterange", &request)?.success()?;
        }
        Ok(())
    }

    fn save_files(&mut self) -> Outcome {
        for dir in ["member/snap", "member/wal"] {
            for entry in fs::read_dir(self.member.data_dir.join(dir))? {
                let path = Path::new(dir).join(entry?.file_name());
                let name = path.to_string_lossy();
                // A member purges its log only now and then, so the first segment is left out here.
                let is_purged =
                    self.log == LogKind::Purged && name.contains("0000000000000000-0000000000000000.wal");
                if is_purged || name.ends_with(".tmp") {
                    continue;
                }
                let (file, mut bytes) =
                    (fs::File::open(self.member.data_dir.join(&path))?, vec![0; USED_BYTES_MAX]);
                file.read_at(&mut bytes, 0)?;
                bytes.truncate(bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1));
                ensure!(bytes.len() < USED_BYTES_MAX - 4096, "{name} is too large");
                self.files.push(SavedFile { path, bytes, len: file.metadata()?.len() });
            }
        }
        Ok(fs::remove_dir_all(&self.member.data_dir)?)
    }

    /// Writes the files as the member has left them.
    pub fn restore_files(&self) -> Outcome {
        for SavedFile { path, bytes, len } in &self.files {
            let path = self.member.data_dir.join(path);
            fs::create_dir_all(path.parent().unwrap_or(&path))?;
            fs::write(&path, bytes)?;
            fs::File::options().write(true).open(&path)?.set_len(*len)?;
        }
        Ok(())
    }
}
