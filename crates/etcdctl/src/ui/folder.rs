//! Lists a folder of the key tree, or searches below it, one batch at a time.
//!
//! Go's etcd counts all keys of a range even if the request has a limit. Paging with the folder's end as the range's
//! end would therefore take quadratic time. A [`Walk`] instead reads *windows*: the keys from its cursor on that
//! share the cursor's first bytes. It narrows the window after a large count, and widens it after an empty one.
//! It skips the keys of a subfolder, and only counts them.

use std::time::Duration;

use client::{Client, prefix_end};
use proto::etcdserverpb::{RangeRequest, RangeResponse};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::query::encode;

/// A batch ends once it has this many entries, or has taken [`BATCH_TIME`].
const BATCH_ENTRIES: usize = 500;
const BATCH_TIME: Duration = Duration::from_secs(1);
/// The bounds of a request's limit. etcd before 3.7 loads the value of each key that it returns.
const LIMIT_MIN: i64 = 64;
const LIMIT_MAX: i64 = 1000;
/// A window with more keys is narrowed.
const WINDOW_KEYS_MAX: i64 = 10_000;
/// Longer keys are cut, because a key must fit into a URL.
pub const KEY_BYTES_MAX: usize = 4096;

pub struct Walk {
    prefix: Vec<u8>,
    /// In lower case. If it is not empty, the walk lists the matching keys of all subfolders.
    filter: Vec<u8>,
    /// The first key that has not been read; `None` at the end. Invariant: it begins with `prefix`.
    cursor: Option<Vec<u8>>,
    /// The number of bytes after `prefix` that the window shares with the cursor.
    depth: usize,
    /// The number of consecutive empty windows.
    misses: u32,
    limit: i64,
    /// Whether the last entry is a folder whose keys remain to be counted.
    needs_count: bool,
    entries: Vec<Entry>,
    scanned: usize,
    /// The number of keys below `prefix`. Only the first batch learns it.
    total: Option<i64>,
}

#[derive(Debug, PartialEq)]
enum Entry {
    Key { key: Vec<u8>, is_cut: bool },
    Folder { prefix: Vec<u8>, count: i64 },
}

impl Walk {
    pub fn new(prefix: &[u8], filter: &[u8]) -> Walk {
        Walk {
            prefix: prefix.to_vec(),
            filter: filter.to_ascii_lowercase(),
            cursor: Some(prefix.to_vec()),
            depth: 0,
            misses: 0,
            limit: if filter.is_empty() { LIMIT_MIN } else { LIMIT_MAX },
            needs_count: false,
            entries: Vec::new(),
            scanned: 0,
            total: None,
        }
    }

    /// Continues from the field `next` of an earlier batch.
    pub fn resume(&mut self, from: &[u8], depth: usize) {
        self.advance(from.to_vec());
        self.depth = depth.min(KEY_BYTES_MAX);
        self.limit = self.limit.max(BATCH_ENTRIES as i64);
    }

    /// Reads one batch. The reads are serializable, so they need no quorum.
    pub async fn run(mut self, client: &Client) -> Result<Value, client::Error> {
        let started = Instant::now();
        while let Some(request) = self.request() {
            let sent = Instant::now();
            let response = client.range(request).await?;
            self.accept(&response);
            if response.count >= LIMIT_MAX {
                // A long search keeps the member busy for at most half of the time.
                tokio::time::sleep(sent.elapsed().min(BATCH_TIME)).await;
            }
            if !self.needs_count && (self.entries.len() >= BATCH_ENTRIES || started.elapsed() >= BATCH_TIME) {
                break;
            }
        }
        Ok(self.to_json())
    }

    fn request(&self) -> Option<RangeRequest> {
        let read = RangeRequest { serializable: true, ..RangeRequest::default() };
        if let (true, Some(Entry::Folder { prefix, .. })) = (self.needs_count, self.entries.last()) {
            let (key, range_end) = (prefix.clone().into(), prefix_end(prefix).into());
            return Some(RangeRequest { key, range_end, count_only: true, ..read });
        }
        let cursor = self.cursor.as_ref()?;
        let key = if cursor.is_empty() { vec![0] } else { cursor.clone() };
        let range_end = self.window_end(cursor).into();
        Some(RangeRequest { key: key.into(), range_end, limit: self.limit, keys_only: true, ..read })
    }

    fn window_end(&self, cursor: &[u8]) -> Vec<u8> {
        prefix_end(&cursor[..cursor.len().min(self.prefix.len() + self.depth)])
    }

    /// Takes the response to [`Walk::request`].
    fn accept(&mut self, response: &RangeResponse) {
        if std::mem::take(&mut self.needs_count) {
            if let Some(Entry::Folder { count, .. }) = self.entries.last_mut() {
                *count = response.count;
            }
            return;
        }
        let Some(cursor) = self.cursor.take() else { return };
        if cursor == self.prefix {
            self.total = Some(response.count);
        }
        self.scanned += response.kvs.len();
        response.kvs.iter().for_each(|kv| self.add(&kv.key));
        match (response.kvs.first(), response.kvs.last()) {
            (Some(first), Some(last)) if response.more => {
                self.pass_page(&first.key, &last.key, response.count)
            }
            // Only a window that is empty from its start suggests a gap, and not the empty rest after a subfolder.
            (None, _) if cursor.len() <= self.prefix.len() + self.depth => {
                self.advance(self.window_end(&cursor));
                let depth = self.depth.min(cursor.len() - self.prefix.len());
                self.depth = depth.saturating_sub(1 << self.misses.min(12));
                self.misses += 1;
            }
            _ => {
                self.misses = 0;
                self.advance(self.window_end(&cursor));
            }
        }
    }

    fn add(&mut self, whole_key: &[u8]) {
        let key = &whole_key[..whole_key.len().min(KEY_BYTES_MAX)];
        let Some(name) = key.strip_prefix(self.prefix.as_slice()) else { return };
        let is_match = |part: &[u8]| part.eq_ignore_ascii_case(&self.filter);
        if !self.filter.is_empty() && !name.windows(self.filter.len()).any(is_match) {
            return;
        }
        match name.iter().position(|&byte| byte == b'/').filter(|_| self.filter.is_empty()) {
            None => self.entries.push(Entry::Key { key: key.to_vec(), is_cut: key != whole_key }),
            Some(slash) => {
                let folder = &key[..=self.prefix.len() + slash];
                match self.entries.last_mut() {
                    Some(Entry::Folder { prefix, count }) if prefix == folder => *count += 1,
                    _ => self.entries.push(Entry::Folder { prefix: folder.to_vec(), count: 1 }),
                }
            }
        }
    }

    /// Moves the cursor past a full page from `first` to `last`, whose window has `count` keys.
    fn pass_page(&mut self, first: &[u8], last: &[u8], count: i64) {
        self.misses = 0;
        let is_costly = count > WINDOW_KEYS_MAX;
        if let Some(Entry::Folder { prefix, .. }) = self.entries.last() {
            self.advance(prefix_end(prefix));
            (self.needs_count, self.limit) = (true, LIMIT_MIN);
            self.depth = self.depth.max(usize::from(is_costly));
            return;
        }
        self.advance(match last.get(..KEY_BYTES_MAX) {
            Some(cut) => prefix_end(cut),
            None => [last, &[0]].concat(),
        });
        self.limit = (self.limit * 4).min(LIMIT_MAX);
        if is_costly {
            // The keys that share one byte less than this page's keys fill some tens of pages.
            let shared = first.iter().zip(last).take_while(|(a, b)| a == b).count();
            self.depth = (self.depth + 1).max(shared.saturating_sub(self.prefix.len() + 1));
        }
    }

    fn advance(&mut self, to: Vec<u8>) {
        // As the end of a range, `\0` means that no key follows.
        self.cursor = Some(to).filter(|to| *to != [0] && to.starts_with(&self.prefix));
    }

    fn to_json(&self) -> Value {
        let entry = |entry: &Entry| match entry {
            Entry::Key { key, is_cut } => json!({ "key": encode(key), "count": null, "is_cut": is_cut }),
            Entry::Folder { prefix, count } => {
                json!({ "key": encode(prefix), "count": count, "is_cut": false })
            }
        };
        json!({
            "entries": self.entries.iter().map(entry).collect::<Value>(),
            "next": self.cursor.as_ref().map(|from| json!({ "from": encode(from), "depth": self.depth })),
            "scanned": self.scanned,
            "total": self.total,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proto::mvccpb::KeyValue;

    use super::*;

    #[derive(Default)]
    struct Listing {
        entries: Vec<Entry>,
        requests: usize,
        /// The number of keys that Go's etcd would have visited.
        counted: usize,
    }

    /// Walks over sorted keys, and starts a new batch wherever `run` may.
    fn list(keys: &[Vec<u8>], prefix: &[u8], filter: &[u8]) -> Listing {
        let (mut walk, mut listing) = (Walk::new(prefix, filter), Listing::default());
        while let Some(request) = walk.request() {
            assert!(request.serializable && !request.key.is_empty() && listing.requests < 100_000);
            let position = |bound: &[u8]| keys.partition_point(|key| key.as_slice() < bound);
            let end = if *request.range_end == [0] { keys.len() } else { position(&request.range_end) };
            let found = &keys[position(&request.key)..end];
            let page = found.iter().take(request.limit as usize);
            let kvs: Vec<_> =
                page.map(|key| KeyValue { key: key.clone().into(), ..Default::default() }).collect();
            let (more, count) = (kvs.len() < found.len(), found.len() as i64);
            walk.accept(&RangeResponse { kvs, more, count, ..Default::default() });
            listing.requests += 1;
            listing.counted += found.len();
            if let (false, true, Some(from)) =
                (walk.needs_count, walk.entries.len() >= BATCH_ENTRIES, walk.cursor.clone())
            {
                listing.entries.append(&mut walk.entries);
                let depth = std::mem::replace(&mut walk, Walk::new(prefix, filter)).depth;
                walk.resume(&from, depth);
            }
        }
        listing.entries.append(&mut walk.entries);
        listing
    }

    fn expected(keys: &[Vec<u8>], prefix: &[u8]) -> Vec<Entry> {
        let mut counts = BTreeMap::<_, i64>::new();
        for name in keys.iter().filter_map(|key| key.strip_prefix(prefix)) {
            *counts.entry(name.split_inclusive(|&byte| byte == b'/').next().unwrap_or(b"")).or_default() += 1;
        }
        let entry = |(name, count): (&[u8], i64)| match name.ends_with(b"/") {
            true => Entry::Folder { prefix: [prefix, name].concat(), count },
            false => Entry::Key { key: [prefix, name].concat(), is_cut: false },
        };
        counts.into_iter().map(entry).collect()
    }

    fn sorted(keys: impl IntoIterator<Item = impl Into<Vec<u8>>>) -> Vec<Vec<u8>> {
        let mut keys: Vec<Vec<u8>> = keys.into_iter().map(Into::into).collect();
        keys.sort();
        keys.dedup();
        keys
    }

    #[test]
    fn keys_of_awkward_bytes_are_listed_once_with_exact_counts() {
        const BYTES: [u8; 8] = [0, 1, b'.', b'/', b'0', b'a', 0xfe, 0xff];
        let spell = |number: usize| (0..=number.ilog(8)).map(move |place| BYTES[(number >> (3 * place)) % 8]);
        let keys = sorted((1..40_000).map(|number| spell(number).collect::<Vec<_>>()).chain([vec![0]]));
        for prefix in [&b""[..], b"/", b"a", b"\xff", b"\xff\xff/", b"\0", b"missing/"] {
            assert!(list(&keys, prefix, b"").entries == expected(&keys, prefix), "{prefix:?}");
        }
    }

    #[test]
    fn a_large_folder_is_not_counted_again_for_each_page() {
        let names: [fn(u32) -> String; 2] = [
            |number| format!("/r/report-of-the-night-{number:06}"),
            |number| format!("/r/{:08x}", number.wrapping_mul(0x9e37_79b1)),
        ];
        for name in names {
            let keys = sorted((0..100_000).map(name));
            let listing = list(&keys, b"/r/", b"");
            assert_eq!(listing.entries.len(), keys.len());
            // Pages that end at the folder's end would count 10 million keys.
            assert!(
                listing.counted < 1_500_000 && listing.requests < 400,
                "{} {}",
                listing.counted,
                listing.requests
            );
        }
    }

    #[test]
    fn subfolders_are_skipped_and_searched() {
        let small = ('a'..='d').flat_map(|a| ('a'..='e').map(move |b| format!("/r/{a}{b}/")));
        let folders = small.map(|folder| (folder, 100)).chain([("/r/events/".to_owned(), 50_000)]);
        let keys =
            sorted(folders.flat_map(|(folder, count)| (0..count).map(move |n| format!("{folder}Web-{n}"))));
        let listing = list(&keys, b"/r/", b"");
        assert_eq!(listing.entries, expected(&keys, b"/r/"));
        assert!(listing.counted < 4 * keys.len(), "{}", listing.counted);
        let found = Entry::Key { key: b"/r/events/Web-49999".to_vec(), is_cut: false };
        assert_eq!(list(&keys, b"/r/", b"s/wEB-49999").entries, [found]);
    }

    #[test]
    fn a_huge_key_is_cut() {
        let keys = sorted([vec![b'a'; 100_000], vec![b'b']]);
        let cut = Entry::Key { key: vec![b'a'; KEY_BYTES_MAX], is_cut: true };
        assert_eq!(list(&keys, b"", b"").entries, [cut, Entry::Key { key: vec![b'b'], is_cut: false }]);
    }
}
