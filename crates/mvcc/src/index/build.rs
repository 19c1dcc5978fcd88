//! Builds the tree bottom-up from sorted keys. Its leaves are full and have no spare capacity.

use std::sync::Arc;

use super::node::{BRANCH_LEN_MAX, Branch, Child, LEAF_KEY_BYTES_MAX, LEAF_LEN_MAX, Leaf, Node};
use super::packed_keys::PackedKeys;
use super::{KeyEntry, KeyIndex};

/// The leaves of one key range.
#[derive(Default)]
pub struct SortedLeaves {
    closed: Vec<Child>,
    open: Leaf,
}

impl SortedLeaves {
    /// Appends a key, which must be greater than all earlier ones.
    pub fn push(&mut self, key: &[u8], entry: KeyEntry) {
        let Leaf { keys, entries } = &self.open;
        if entries.len() == LEAF_LEN_MAX || keys.bytes_len() + key.len() > LEAF_KEY_BYTES_MAX {
            self.close_leaf();
        }
        self.open.keys.push(key);
        self.open.entries.push(entry);
    }

    fn close_leaf(&mut self) {
        if self.open.entries.is_empty() {
            return;
        }
        let mut entries = Vec::with_capacity(self.open.entries.len());
        entries.append(&mut self.open.entries);
        self.closed.push(child(Node::Leaf(Leaf { keys: self.open.keys.clone(), entries })));
        self.open.keys.clear();
    }
}

impl KeyIndex {
    /// Joins ascending, disjoint key ranges into an index.
    pub fn from_sorted(ranges: impl IntoIterator<Item = SortedLeaves>) -> KeyIndex {
        let mut level = Vec::new();
        for mut range in ranges {
            range.close_leaf();
            level.append(&mut range.closed);
        }
        while level.len() > 1 {
            level = parents(level);
        }
        level.pop().map_or_else(KeyIndex::default, |root| KeyIndex { root: root.node, summary: root.summary })
    }
}

/// Spreads `level` evenly over as few branches as possible.
fn parents(level: Vec<Child>) -> Vec<Child> {
    let count = level.len().div_ceil(BRANCH_LEN_MAX);
    let mut rest = level.into_iter();
    let parent = |remaining: usize| {
        let len = rest.len() / remaining;
        let children: Vec<Child> = rest.by_ref().take(len).collect();
        let mut separators = PackedKeys::default();
        children[1..].iter().for_each(|child| separators.push(first_key(&child.node)));
        child(Node::Branch(Branch { separators, children }))
    };
    (1..=count).rev().map(parent).collect()
}

fn child(node: Node) -> Child {
    Child { summary: node.summary(), node: Arc::new(node) }
}

fn first_key(node: &Node) -> &[u8] {
    match node {
        Node::Leaf(leaf) => leaf.keys.get(0),
        Node::Branch(branch) => first_key(&branch.children[0].node),
    }
}
