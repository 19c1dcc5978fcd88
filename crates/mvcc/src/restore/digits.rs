//! Compares keys as sequences of integers, called digits. Keys often share long prefixes, which a bytewise sort or
//! search would read again in every comparison.

use std::ops::Range;

/// Key bytes per digit.
pub const DIGIT_BYTES: usize = 7;

/// Limits the recursion. Keys that share more bytes than this are searched bytewise.
const DEPTH_MAX: usize = 32 * DIGIT_BYTES;

/// Returns the first [`DIGIT_BYTES`] bytes, padded with zeros and followed by their count. Digits are ordered like
/// the bytes that they hold.
#[inline]
pub fn digit(bytes: &[u8]) -> u64 {
    match bytes.first_chunk() {
        Some(word) => u64::from_be_bytes(*word) & !0xff | DIGIT_BYTES as u64,
        None => (bytes.iter().enumerate())
            .fold(bytes.len() as u64, |digit, (at, byte)| digit | u64::from(*byte) << (56 - 8 * at)),
    }
}

/// A search tree over sorted, distinct keys, with one level per digit.
pub struct Trie<'k> {
    keys: &'k [Box<[u8]>],
    /// The keys of this subtree.
    range: Range<usize>,
    /// The digit of each child. Empty in a leaf.
    digits: Vec<u64>,
    children: Vec<Trie<'k>>,
}

impl<'k> Trie<'k> {
    pub fn new(keys: &'k [Box<[u8]>]) -> Trie<'k> {
        Trie::subtree(keys, 0..keys.len(), 0)
    }

    /// Builds the tree of a range of keys that share their first `depth` bytes.
    fn subtree(keys: &'k [Box<[u8]>], range: Range<usize>, depth: usize) -> Trie<'k> {
        let (mut digits, mut children) = (Vec::new(), Vec::new());
        if range.len() > 1 && depth < DEPTH_MAX {
            let mut start = range.start;
            for ties in
                keys[range.clone()].chunk_by(|one, next| digit(&one[depth..]) == digit(&next[depth..]))
            {
                digits.push(digit(&ties[0][depth..]));
                children.push(Trie::subtree(keys, start..start + ties.len(), depth + DIGIT_BYTES));
                start += ties.len();
            }
        }
        Trie { keys, range, digits, children }
    }

    /// Counts the keys that are less than or equal to `key`.
    pub fn count_up_to(&self, key: &[u8]) -> usize {
        let (mut node, mut depth) = (self, 0);
        while !node.digits.is_empty() {
            match node.digits.binary_search(&digit(&key[depth..])) {
                Ok(at) => (node, depth) = (&node.children[at], depth + DIGIT_BYTES),
                Err(at) => return node.children.get(at).map_or(node.range.end, |child| child.range.start),
            }
        }
        node.range.start + self.keys[node.range.clone()].partition_point(|other| &other[..] <= key)
    }
}
