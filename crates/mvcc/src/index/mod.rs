//! The key index: every key's revisions since the last compaction, in memory, in key order.
//!
//! It is a copy-on-write B+tree: [`KeyIndex::clone`] increments one reference count, and later writes do not
//! affect the clone. The writer copies only the nodes on the path to a changed key, once per published clone.
//! A branch stores each child's number of live keys and newest revision, so counting a range need not visit
//! its keys.

mod build;
mod entry;
mod node;
mod packed_keys;
#[cfg(test)]
pub mod tests;

use std::ops::ControlFlow;
use std::sync::Arc;

pub use build::SortedLeaves;
pub use entry::{KeyEntry, Lease, Modification};
use node::{Bounds, Branch, Child, Leaf, Node, Summary};
use packed_keys::PackedKeys;

use crate::key_range::KeyRange;
use crate::revision::{RecordKey, Revision};

#[derive(Clone)]
pub struct KeyIndex {
    root: Arc<Node>,
    summary: Summary,
}

impl Default for KeyIndex {
    fn default() -> KeyIndex {
        KeyIndex { root: Arc::new(Node::Leaf(Leaf::default())), summary: Summary::default() }
    }
}

impl KeyIndex {
    /// Returns the number of keys that exist at the latest revision.
    pub fn live_count(&self) -> usize {
        self.summary.live
    }

    pub fn get(&self, key: &[u8]) -> Option<&KeyEntry> {
        self.root.get(key)
    }

    /// Appends a modification to a key. Panics unless it is newer than all of the key's modifications.
    pub fn push(&mut self, key: &[u8], modification: Modification) {
        let (old, new, split) = self.root.push(key, modification);
        if let Some(split) = split {
            let left = std::mem::replace(&mut self.root, split.right);
            let children = [left, self.root.clone()].map(|node| Child { summary: node.summary(), node });
            let mut separators = PackedKeys::default();
            separators.push(&split.separator);
            self.root = Arc::new(Node::Branch(Branch { separators, children: children.to_vec() }));
        }
        self.summary = self.summary.replace_part(old, new);
    }

    /// Visits the entries of the range in key order, including deleted keys.
    pub fn walk<'a>(
        &'a self,
        range: &KeyRange,
        visit: &mut impl FnMut(&'a [u8], &'a KeyEntry) -> ControlFlow<()>,
    ) {
        self.walk_range(range, None, visit);
    }

    /// Works like [`KeyIndex::walk`], but skips each subtree with only keys deleted by revision `at`. A walk
    /// at the latest revision therefore costs at most one leaf per live key.
    pub fn walk_live<'a>(
        &'a self,
        range: &KeyRange,
        at: Revision,
        visit: &mut impl FnMut(&'a [u8], &'a KeyEntry) -> ControlFlow<()>,
    ) {
        self.walk_range(range, Some(at), visit);
    }

    fn walk_range<'a>(
        &'a self,
        range: &KeyRange,
        live_at: Option<Revision>,
        visit: &mut impl FnMut(&'a [u8], &'a KeyEntry) -> ControlFlow<()>,
    ) {
        let bounds = match range {
            KeyRange::One(_) => return self.walk_one(range.start(), visit),
            KeyRange::From(start) => Bounds { start, end: None },
            KeyRange::Span { start, end } if start < end => Bounds { start, end: Some(end) },
            KeyRange::Span { .. } => return,
        };
        let _: ControlFlow<()> = self.root.walk(bounds, live_at, visit);
    }

    fn walk_one<'a>(&'a self, key: &[u8], visit: &mut impl FnMut(&'a [u8], &'a KeyEntry) -> ControlFlow<()>) {
        // Use `walk` instead of `get`, because the visitor needs a key that borrows from the tree.
        let mut only = |found: &'a [u8], entry: &'a KeyEntry| {
            if found == key {
                let _: ControlFlow<()> = visit(found, entry);
            }
            ControlFlow::Break(())
        };
        let _: ControlFlow<()> = self.root.walk(Bounds { start: key, end: None }, None, &mut only);
    }

    /// Visits the entries modified after revision `after`, in key order. Skips unchanged subtrees.
    pub fn walk_changed<'a>(
        &'a self,
        after: Revision,
        visit: &mut impl FnMut(&'a [u8], &'a KeyEntry) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        self.root.walk_changed(after, visit)
    }

    /// Counts the keys of the range that existed at revision `at`.
    pub fn count(&self, range: &KeyRange, at: Revision) -> usize {
        match range {
            KeyRange::One(key) => usize::from(self.get(key).is_some_and(|entry| entry.live_at(at).is_some())),
            KeyRange::From(start) => self.root.count(Bounds { start, end: None }, at),
            KeyRange::Span { start, end } if start < end => {
                self.root.count(Bounds { start, end: Some(end) }, at)
            }
            KeyRange::Span { .. } => 0,
        }
    }

    /// Returns the records that a compaction drops, in revision order. Calls `pause` for each affected key.
    pub fn garbage(&self, compact: Revision, pause: &mut dyn FnMut()) -> Vec<RecordKey> {
        let mut records = Vec::new();
        self.root.walk_dirty(&mut |entry| {
            pause();
            entry.garbage(compact, &mut |dropped| records.push(dropped.record_key()));
        });
        records.sort_unstable();
        records
    }

    /// Visits the revision and the size of every tombstone, in no particular order.
    pub fn tombstones(&self, visit: &mut dyn FnMut(Revision, u32)) {
        self.root.walk_dirty(&mut |entry| {
            entry.iter().filter(|one| one.is_tombstone()).for_each(|one| visit(one.main(), one.size_bytes));
        });
    }

    /// Removes garbage from about `budget` entries, starting at key `from`. Returns the key to resume from,
    /// or `None` at the end of the index.
    pub fn compact_slice(&mut self, compact: Revision, from: &[u8], mut budget: usize) -> Option<Vec<u8>> {
        let resume = self.root.compact(compact, from, &mut budget);
        self.collapse_root();
        self.summary = self.root.summary();
        resume
    }

    fn collapse_root(&mut self) {
        loop {
            self.root = match &*self.root {
                Node::Branch(branch) if branch.children.is_empty() => Arc::new(Node::Leaf(Leaf::default())),
                Node::Branch(branch) if branch.children.len() == 1 => branch.children[0].node.clone(),
                _ => return,
            };
        }
    }
}
