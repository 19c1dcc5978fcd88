//! Adds the CRCs that bbolt's commits left out.
//!
//! A page that lacks its table is loaded as a node, so the commit rewrites it with one, and splits it if it is too full
//! for that. All other pages stay where they are. Subtrees are completed one after another, so the next transaction
//! continues where this one had to stop.

use crate::db::Layout;
use crate::error::{Error, Result};
use crate::node::{Child, Items, NodeId};
use crate::page::{BucketHeader, DEPTH_MAX, PageRef};
use crate::read_ahead::ReadAhead;

use super::commit::Purpose;
use super::{BucketId, WriteRoot, WriteTx};

/// The most pages that one commit rewrites. With 4 KiB pages, their nodes take about 12 MB.
const NODES_MAX: usize = if cfg!(test) { 8 } else { 2048 };

impl WriteTx {
    /// Commits the next part of the missing CRCs, and the seal if that part is the last.
    pub(crate) fn commit_with_more_crcs(mut self) -> Result<()> {
        self.cover_bucket(BucketId::ROOT, 0)?;
        self.finish(Purpose::Seal, &mut |_| {})
    }

    fn cover_bucket(&mut self, bucket: BucketId, depth: usize) -> Result<()> {
        let WriteRoot::Page(root @ PageRef { crc: None, .. }) = self.slot(bucket)?.root else {
            return Ok(());
        };
        let page = self.arena.pages().page(root)?;
        if page.covers_its_children()? {
            let crc = Some(page.compute_crc());
            let slot = self.slot_mut(bucket)?;
            slot.root = WriteRoot::Page(PageRef { crc, ..root });
            slot.is_header_changed = true;
        } else if self.nodes.len() < NODES_MAX {
            let node = self.root_node(bucket)?;
            self.cover_node(bucket, node, depth + 1)?;
        }
        Ok(())
    }

    fn cover_node(&mut self, bucket: BucketId, id: NodeId, depth: usize) -> Result<()> {
        let first_page = self.node(id).span.map_or(0, |span| span.start);
        if depth > DEPTH_MAX {
            return Err(Error::Corrupt { page: first_page, what: "tree too deep" });
        }
        let Items::Leaf(items) = &self.node(id).items else { return self.cover_children(bucket, id, depth) };
        if bucket != BucketId::ROOT && self.shared.options.layout == Layout::Flat {
            return Err(Error::Corrupt { page: first_page, what: "a value is marked as a bucket" });
        }
        let mut names = Vec::new();
        for item in items.iter().filter(|item| item.is_bucket()) {
            // A malformed bucket could never get a CRC.
            BucketHeader::parse(self.arena.bytes(item.value)).map_err(|error| error.on_page(first_page))?;
            names.push(self.arena.bytes(item.key).to_vec());
        }
        for name in names {
            let missed = Error::Corrupt { page: first_page, what: "keys are out of order" };
            let inner = self.bucket_in(bucket, &name)?.ok_or(missed)?;
            self.cover_bucket(inner, depth)?;
        }
        Ok(())
    }

    fn cover_children(&mut self, bucket: BucketId, id: NodeId, depth: usize) -> Result<()> {
        let pages = self.arena.pages().clone();
        let uncovered = self.branch(id).iter().enumerate().filter_map(|(index, item)| match item.child {
            Child::Page(at) if at.crc.is_none() => Some((index, at)),
            Child::Page(_) | Child::Node(_) => None,
        });
        let uncovered: Vec<_> = uncovered.collect();
        let mut ahead = ReadAhead::new(&pages, uncovered.iter().map(|(_, at)| at.id));
        for &(index, at) in &uncovered {
            let page = pages.page(at)?;
            ahead.enter(&page);
            if page.covers_its_children()? {
                self.branch_mut(id)[index].child =
                    Child::Page(PageRef { crc: Some(page.compute_crc()), ..at });
            } else if self.nodes.len() < NODES_MAX {
                let child = self.child_node(id, index)?;
                self.cover_node(bucket, child, depth + 1)?;
            } else {
                break;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use disk::{Disk, MemDisk, OpenMode};

    use crate::{Db, Options, Position};

    #[test]
    fn a_large_tree_is_sealed_in_several_commits() {
        let file = MemDisk::new().open("db".as_ref(), OpenMode::CreateNew).unwrap();
        let options = Options { page_size: 512, reserve_bytes: 16 << 20, ..Options::default() };
        let db = Db::open(file.clone(), Options { checksums: false, ..options }).unwrap();
        let mut tx = db.begin_write().unwrap();
        for name in [b"one", b"two"] {
            let id = tx.create_bucket_if_missing(name).unwrap();
            (0..500_u32).for_each(|number| tx.put(id, &number.to_be_bytes(), &[1; 90]).unwrap());
        }
        tx.commit().unwrap();
        drop(db);
        let db = Db::open(file, options).unwrap();
        db.seal(Position::default()).unwrap();
        assert!(db.stats().commits > 3 && db.begin_read().seal().is_some(), "{:?}", db.stats());
        assert_eq!(db.check().unwrap(), []);
    }
}
