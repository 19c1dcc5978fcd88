//! Counts the keys by kind and namespace with few range requests. Does no IO itself.
//!
//! Source: `rangeKeys` in etcd's `server/storage/mvcc/kvstore_txn.go` (3.5 to 3.7). A request with a limit still visits
//! every key of its range to count it. Before 3.7, it also reads the value of each key that it returns. Listing all keys
//! page by page would therefore take quadratic time, and read the whole file.
//!
//! Instead, each request returns the count of a range and its first few keys. The keys that follow them form a
//! [`Span`]. A span is split by one request for its right part; the count of its left part is the difference. Splitting
//! ends when a span lies inside one directory, whose keys all have the same [`Place`].

use std::collections::BTreeMap;

use k8s::ObjectKey;
use top::By;
use usage::Place;

/// The keys that one request lists. An old server reads their values, of up to 1.5 MB each.
pub const PAGE_LEN: u64 = 16;

/// The count ends after this many requests. The largest spans are split first, so only small ones remain.
const REQUESTS_MAX: usize = 1200;
/// The count also ends once the server has visited each key this often on average.
const VISITS_PER_KEY_MAX: u64 = 20;

/// Visiting this many keys costs the server about as much as a request does.
const SMALL_SPAN_LEN: u64 = 2000;

/// Even inside one directory, a large span is split while it has more than one in this many of all keys. That spreads the
/// sample of the values, and finds the subdirectories of other programs.
const SPAN_FRACTION: u64 = 64;

/// Longer keys are cut, so that memory stays bounded. They are counted, but not sampled.
pub const KEY_LEN_MAX: usize = 1024;

/// The keys from `start` up to `end`, which is excluded. `None` means no end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    pub start: Vec<u8>,
    pub end: Option<Vec<u8>>,
}

/// A number of keys in one place.
#[derive(Clone)]
pub struct Piece {
    /// `None` if the keys have no kind, or if it is not known.
    pub kind: Option<String>,
    /// `None` if the part is not known.
    pub part: Option<String>,
    pub count: u64,
    /// Keys that stand for the piece in a sample: its own, or those just before it.
    pub keys: Vec<Vec<u8>>,
}

/// Keys that are counted but not listed: those after the *pivot*, which is the last of `neighbours`, and before `end`.
struct Span {
    /// Listed keys that have the pivot's place. Never empty.
    neighbours: Vec<Vec<u8>>,
    end: Option<Vec<u8>>,
    count: u64,
    /// The number of bytes by which the next split tries to extend the prefix that all keys share. Zero means that
    /// the keys probably differ in the next byte, so the split bisects that byte's values.
    stride: usize,
}

/// The lengths of the prefixes that determine a key's kind and part.
struct Directories {
    kind_len: usize,
    part_len: usize,
}

#[derive(Default)]
pub struct Census {
    total: u64,
    requests: usize,
    visits: u64,
    listed: Vec<Piece>,
    /// The spans to split, by priority: those that may hold several kinds, then the largest. The request's number and
    /// the side make the entries distinct.
    pending: BTreeMap<(bool, u64, usize, usize), Span>,
    settled: Vec<Span>,
}

impl Census {
    /// Returns the range to request next, or `None` if the count has ended.
    pub fn next_range(&self) -> Option<KeyRange> {
        if self.requests == 0 {
            return Some(KeyRange { start: vec![0], end: None });
        }
        let is_spent =
            self.requests >= REQUESTS_MAX || self.visits > VISITS_PER_KEY_MAX * self.total.max(100_000);
        let (_, span) = self.pending.last_key_value().filter(|_| !is_spent)?;
        Some(KeyRange { start: span.split_point()?, end: span.end.clone() })
    }

    /// Takes the count and the first keys of the range that [`Census::next_range`] has returned.
    pub fn record(&mut self, count: u64, keys: &[impl AsRef<[u8]>]) {
        let range = self.next_range();
        self.requests += 1;
        self.visits += count;
        let mut end = None;
        match self.pending.pop_last() {
            None => self.total = count,
            Some((_, mut left)) => {
                end = std::mem::replace(&mut left.end, range.map(|range| range.start));
                // The counts can disagree if a compaction has changed the revision.
                left.count = left.count.saturating_sub(count);
                left.stride = if count == 0 { (2 * left.stride).max(1) } else { left.stride.min(1) };
                self.keep(left, 0);
            }
        }
        let keys: Vec<&[u8]> = keys.iter().map(AsRef::as_ref).collect();
        let mut neighbours = Vec::new();
        for run in keys.chunk_by(|a, b| Place::of(a) == Place::of(b)) {
            neighbours = run.iter().map(|key| key[..key.len().min(KEY_LEN_MAX)].to_vec()).collect();
            let place = Place::of(run[0]);
            let (kind, part) = (place.map(|it| it.kind.to_owned()), place.map(|it| it.part.to_owned()));
            self.listed.push(Piece { kind, part, count: run.len() as u64, keys: neighbours.clone() });
        }
        if !neighbours.is_empty() {
            self.keep(Span { neighbours, end, count: count.saturating_sub(keys.len() as u64), stride: 0 }, 1);
        }
    }

    fn keep(&mut self, span: Span, side: usize) {
        if span.count == 0 {
            return;
        }
        let (has_one_kind, has_one_part) = span.is_inside_directories();
        let is_fine_enough = match span.certainty() {
            (true, true) => span.count <= SMALL_SPAN_LEN.max(self.total / SPAN_FRACTION),
            (true, false) => has_one_part && span.count <= self.total / SPAN_FRACTION,
            (false, _) => false,
        };
        if is_fine_enough || span.split_point().is_none() {
            self.settled.push(span);
        } else {
            self.pending.insert((!has_one_kind, span.count, self.requests, side), span);
        }
    }

    /// Returns all keys as far as their places are known by now.
    pub fn pieces(&self) -> Vec<Piece> {
        self.listed.iter().cloned().chain(self.spans().map(Span::piece)).collect()
    }

    /// Returns the tables in which keys may be missing from their rows, or be counted in a neighbour's.
    pub fn estimated(&self) -> Vec<By> {
        let certainty: Vec<(bool, bool)> = self.spans().map(Span::certainty).collect();
        let kinds = certainty.iter().any(|(kind, _)| !kind).then_some(By::Kind);
        let parts = certainty.iter().any(|(_, part)| !part).then_some(By::Namespace);
        kinds.into_iter().chain(parts).collect()
    }

    pub fn percent(&self) -> u64 {
        let pending: u64 = self.pending.values().map(|span| span.count).sum();
        let by_keys = 100 * self.total.saturating_sub(pending) / self.total.max(1);
        by_keys.max((100 * self.requests / REQUESTS_MAX) as u64)
    }

    fn spans(&self) -> impl Iterator<Item = &Span> {
        self.settled.iter().chain(self.pending.values())
    }
}

impl Span {
    fn pivot(&self) -> &[u8] {
        self.neighbours.last().map_or(&[], Vec::as_slice)
    }

    /// Returns the length of the pivot's longest prefix that all keys of the span must have.
    fn shared_len(&self) -> usize {
        let pivot = self.pivot();
        let is_shared = |len: &usize| match (prefix_end(&pivot[..*len]), &self.end) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(prefix_end), Some(end)) => *end <= prefix_end,
        };
        (1..=pivot.len()).take_while(is_shared).count()
    }

    /// Returns whether the span lies inside the directory of the pivot's kind, and inside that of its part.
    fn is_inside_directories(&self) -> (bool, bool) {
        let shared_len = self.shared_len();
        Directories::of(self.pivot())
            .map_or((false, false), |it| (shared_len >= it.kind_len, shared_len >= it.part_len))
    }

    /// Returns whether all keys certainly have the pivot's kind, and its part. In another program's directory, some
    /// keys may lie in deeper directories.
    fn certainty(&self) -> (bool, bool) {
        let (pivot, (has_one_kind, has_one_part)) = (self.pivot(), self.is_inside_directories());
        let (Some(place), None) = (Place::of(pivot), ObjectKey::parse(pivot)) else {
            return (has_one_kind, has_one_part);
        };
        let deeper = |prefix: &str| format!("{prefix}a{}a", &prefix[prefix.len() - 1..]);
        let is_deepest_kind =
            Place::of(deeper(place.kind).as_bytes()).is_some_and(|it| it.kind == place.kind);
        let is_deepest_part =
            !place.part.is_empty() && Place::of(deeper(place.part).as_bytes()) == Some(place);
        (has_one_kind && is_deepest_kind, has_one_part && is_deepest_part)
    }

    fn piece(&self) -> Piece {
        let (place, (has_one_kind, has_one_part)) = (Place::of(self.pivot()), self.is_inside_directories());
        Piece {
            kind: place.filter(|_| has_one_kind).map(|place| place.kind.to_owned()),
            part: place.filter(|_| has_one_part).map(|place| place.part.to_owned()),
            count: self.count,
            keys: self.neighbours.clone(),
        }
    }

    /// Returns a key after the pivot and before the end, or `None` if the pivot is cut too short to find one.
    fn split_point(&self) -> Option<Vec<u8>> {
        let (pivot, shared_len) = (self.pivot(), self.shared_len());
        let is_whole = pivot.len() < KEY_LEN_MAX;
        if is_whole && (self.count <= PAGE_LEN || shared_len == pivot.len()) {
            return Some([pivot, &[0]].concat());
        }
        let low = *pivot.get(shared_len)?;
        // No split passes the end of a directory, which thus becomes the end of a span.
        let directories = Directories::of(pivot).into_iter().flat_map(|it| [it.kind_len, it.part_len]);
        let directory_len = directories.filter(|len| *len > shared_len).min();
        // In a small span, skipping one directory at a time takes the fewest requests.
        let is_small = self.count <= if directory_len.is_some() { SMALL_SPAN_LEN } else { 4 * PAGE_LEN };
        if self.stride == 0 && !is_small {
            let likely_last = [b'9', b'z', u8::MAX].into_iter().find(|last| low <= *last).unwrap_or(u8::MAX);
            let end = self.end.as_ref().filter(|end| end.starts_with(&pivot[..shared_len]));
            let last = end.and_then(|end| end.get(shared_len)).map_or(u8::MAX, |byte| byte.saturating_sub(1));
            let high = last.min(likely_last);
            if low < high {
                return Some([&pivot[..shared_len], &[low + (high - low).div_ceil(2)]].concat());
            }
        }
        let len_max = directory_len.unwrap_or(pivot.len());
        let len = if is_small { len_max } else { len_max.min(shared_len + self.stride.max(1)) };
        prefix_end(&pivot[..len])
    }
}

impl Directories {
    /// Returns `None` for a key without a place.
    fn of(key: &[u8]) -> Option<Directories> {
        let Some(object) = ObjectKey::parse(key) else {
            let Place { kind, part } = Place::of(key)?;
            return Some(Directories { kind_len: kind.len(), part_len: part.len().max(kind.len()) });
        };
        let part_len = key.len() - object.name.len();
        Some(Directories { kind_len: part_len - object.namespace.map_or(0, |name| name.len() + 1), part_len })
    }
}

/// Returns the first key after all keys with the prefix, or `None` if there is none.
fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    Some(client::prefix_end(prefix)).filter(|end| end != &[0])
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// Counts sorted keys as a server would answer.
    pub fn census_of(keys: &[Vec<u8>]) -> Census {
        let mut census = Census::default();
        while let Some(KeyRange { start, end }) = census.next_range() {
            assert!(end.as_ref().is_none_or(|end| start <= *end), "{start:?} {end:?}");
            let end = end.map_or(keys.len(), |end| keys.partition_point(|key| *key < end));
            let range = &keys[keys.partition_point(|key| *key < start)..end];
            census.record(range.len() as u64, &range[..range.len().min(PAGE_LEN as usize)]);
        }
        assert_eq!(census.pieces().iter().map(|piece| piece.count).sum::<u64>(), keys.len() as u64);
        census
    }

    pub fn sorted(keys: impl Iterator<Item = impl Into<Vec<u8>>>) -> Vec<Vec<u8>> {
        let mut keys: Vec<Vec<u8>> = keys.map(Into::into).collect();
        keys.sort();
        keys.dedup();
        keys
    }

    fn assert_exact(census: &Census, keys: &[Vec<u8>]) {
        let (mut counted, mut expected) = (BTreeMap::new(), BTreeMap::new());
        let pieces = census.pieces();
        for Piece { kind, part, count, .. } in &pieces {
            *counted.entry(kind.as_deref().zip(part.as_deref())).or_insert(0) += count;
        }
        for key in keys {
            *expected.entry(Place::of(key).map(|place| (place.kind, place.part))).or_insert(0) += 1;
        }
        assert_eq!(counted, expected);
    }

    fn scatter(number: u64) -> u64 {
        number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 24
    }

    #[test]
    fn kubernetes_is_counted_exactly_with_few_visits_per_key() {
        let kinds = ["events", "pods", "services/specs", "services/endpoints", "secrets", "leases"];
        let keys = sorted((0..100_000).map(|n| match n % 10 {
            0 => format!("/registry/{}/team-{}/o{n}", kinds[(n / 10 % 6) as usize], scatter(n) % 20),
            1 => format!("/registry/minions/node-{}", n % 5000),
            _ => format!("/registry/wgpolicyk8s.io/policyreports/team-{}/{:x}", scatter(n) % 30, scatter(n)),
        }));
        let census = census_of(&keys);
        assert_exact(&census, &keys);
        assert_eq!(census.estimated(), []);
        assert!(
            census.visits < 12 * census.total && census.requests < 800,
            "{} {}",
            census.visits,
            census.requests
        );
    }

    #[test]
    fn a_small_store_of_odd_keys_is_counted_exactly() {
        let patroni = (0..40)
            .flat_map(|n| [format!("/service/db{}/leader", n % 3), format!("/service/db0/members/{n}")]);
        let nested = (0..40).map(|n| vec![0xff; n + 1]).chain((1..40).map(|n| vec![0; n]));
        let others = ["/a", "/apisix/routes/", "/apisix/routes/1", "/registry/health", "session:1", "plain"];
        let keys = sorted(patroni.map(Vec::from).chain(nested).chain(others.map(Vec::from)));
        assert_exact(&census_of(&keys), &keys);
        assert_eq!(census_of(&[]).requests, 1);
    }

    #[test]
    fn endless_directories_and_huge_keys_end_the_count_with_an_estimate() {
        let keys = sorted((0..50_000).map(|n| format!("/sessions/{:x}/state", scatter(n))));
        let census = census_of(&keys);
        assert_eq!((census.requests, census.estimated()), (REQUESTS_MAX, vec![By::Kind, By::Namespace]));

        let keys = sorted((0..100).map(|n| format!("/blobs/big/{}{n}", "x".repeat(2 * KEY_LEN_MAX))));
        let census = census_of(&keys);
        assert_exact(&census, &keys);
        assert!(census.pieces().iter().flat_map(|piece| &piece.keys).all(|key| key.len() <= KEY_LEN_MAX));
    }
}
