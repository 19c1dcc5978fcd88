//! Looks up many keys in one walk through the tree, as a list needs.
//!
//! A lookup mostly waits for memory: first for a leaf's header, then for its keys. The walk knows the next
//! leaves in advance and prefetches them, so these waits overlap.

use crate::error::Result;
use crate::page::{DEPTH_MAX, Kind, Page, PageRef, Pages, ValueRef};
use crate::read::Bucket;

/// A page's header is prefetched this many pages before its turn.
const HEADER_AHEAD: usize = 8;
/// Its keys are prefetched later, because the header holds their positions.
const KEYS_AHEAD: usize = 4;
/// Prefetching every key of a fuller page costs more than the binary search in it.
const PREFETCHED_KEYS_MAX: usize = 16;

impl Bucket<'_> {
    /// Returns the result of [`Bucket::find`] for each of `keys`, which must be in ascending order.
    pub fn find_sorted<K: AsRef<[u8]>>(&self, keys: &[K]) -> Result<Vec<Option<ValueRef>>> {
        debug_assert!(keys.is_sorted_by_key(|key| key.as_ref()));
        let mut walk = Walk { pages: self.tx.pages(), found: Vec::with_capacity(keys.len()) };
        walk.visit(self.root_page()?, keys, 1)?;
        Ok(walk.found)
    }
}

struct Walk<'tx> {
    pages: &'tx Pages,
    found: Vec<Option<ValueRef>>,
}

impl Walk<'_> {
    fn visit<K: AsRef<[u8]>>(&mut self, page: Page<'_>, keys: &[K], depth: usize) -> Result<()> {
        if page.kind == Kind::Leaf {
            return self.visit_leaf(page, keys);
        }
        if depth >= DEPTH_MAX {
            return Err(page.corrupt("tree too deep"));
        }
        let children = group_by_child(page, keys)?;
        for (child, _) in children.iter().take(HEADER_AHEAD) {
            self.pages.prefetch_header(child.id);
        }
        for (turn, (child, keys)) in children.iter().enumerate() {
            if let Some((later, _)) = children.get(turn + HEADER_AHEAD) {
                self.pages.prefetch_header(later.id);
            }
            if let Some((later, _)) = children.get(turn + KEYS_AHEAD) {
                match self.pages.is_check_due(*later) {
                    true => self.pages.prefetch_page(later.id),
                    false => prefetch_keys(self.pages.page(*later)?)?,
                }
            }
            self.visit(self.pages.page(*child)?, keys, depth + 1)?;
        }
        Ok(())
    }

    fn visit_leaf<K: AsRef<[u8]>>(&mut self, leaf: Page<'_>, keys: &[K]) -> Result<()> {
        let mut next = 0;
        for key in keys.iter().map(K::as_ref) {
            let is_next = next < leaf.count && leaf.key(next)? == key;
            let (index, exact) = if is_next { (next, true) } else { leaf.lower_bound(key)? };
            next = index + usize::from(exact);
            let element = if exact { Some(leaf.leaf(index)?) } else { None };
            self.found
                .push(element.filter(|element| !element.is_bucket()).map(|element| element.value_ref()));
        }
        Ok(())
    }
}

/// Splits `keys` into runs that are never empty, each with the child page that covers it.
fn group_by_child<'k, K: AsRef<[u8]>>(
    branch: Page<'_>,
    mut keys: &'k [K],
) -> Result<Vec<(PageRef, &'k [K])>> {
    let mut children = Vec::with_capacity(keys.len().min(branch.count));
    let mut next = 0;
    while let Some((first, rest)) = keys.split_first() {
        let is_next = next + 1 < branch.count && is_less(first.as_ref(), branch.key(next + 1)?);
        let index = if is_next { next } else { branch.child_index(first.as_ref())? };
        next = index + 1;
        let more = if next < branch.count { count_below(rest, branch.key(next)?) } else { rest.len() };
        let (run, later) = keys.split_at(1 + more);
        children.push((branch.child(index), run));
        keys = later;
    }
    Ok(children)
}

/// Counts the leading keys that are less than `end`. The search widens from the start, since most runs are short.
fn count_below<K: AsRef<[u8]>>(keys: &[K], end: &[u8]) -> usize {
    let mut width = 4;
    while keys.get(width).is_some_and(|key| is_less(key.as_ref(), end)) {
        width *= 4;
    }
    keys[..width.min(keys.len())].partition_point(|key| is_less(key.as_ref(), end))
}

/// Returns `one < other`. The first eight bytes usually decide, which saves a call of `memcmp`.
#[inline]
fn is_less(one: &[u8], other: &[u8]) -> bool {
    match (one.first_chunk(), other.first_chunk()) {
        (Some(one), Some(other)) if one != other => u64::from_be_bytes(*one) < u64::from_be_bytes(*other),
        _ => one < other,
    }
}

fn prefetch_keys(page: Page<'_>) -> Result<()> {
    if page.count <= PREFETCHED_KEYS_MAX {
        for index in 0..page.count {
            disk::prefetch_cache_lines(page.key(index)?);
        }
    }
    Ok(())
}
