//! A point lookup that starts where the previous one ended.

use crate::error::Result;
use crate::page::{DEPTH_MAX, Kind, Page, PageRef, ValueRef};
use crate::read::Bucket;

const HAS_CRC: u64 = 1 << 31;

/// Packs a reference into one word of a hint: the CRC, [`HAS_CRC`], and the id. A larger id gives no hint.
fn pack(at: PageRef) -> u64 {
    match at.crc {
        _ if at.id >= HAS_CRC => 0,
        Some(crc) => u64::from(crc) << 32 | HAS_CRC | at.id,
        None => at.id,
    }
}

fn unpack(word: u64) -> PageRef {
    PageRef { id: word % HAS_CRC, crc: (word & HAS_CRC != 0).then_some((word >> 32) as u32) }
}

impl<'tx> Bucket<'tx> {
    /// Looks up `key` like [`Bucket::find`], with a hint.
    ///
    /// `near` refers to the previous lookup's leaf and its parent, in the same bucket and
    /// transaction. Pass zeros the first time. The search starts at the lower of these pages that covers the
    /// key, otherwise at the root.
    pub fn find_near(&self, key: &[u8], near: &mut [u64; 2]) -> Result<Option<ValueRef>> {
        let [leaf, branch] = near;
        if *leaf != 0 {
            let page = self.tx.pages().page(unpack(*leaf))?;
            if page.kind == Kind::Leaf && page.count > 0 {
                let (index, exact) = page.lower_bound(key)?;
                if exact {
                    let element = page.leaf(index)?;
                    return Ok((!element.is_bucket()).then(|| element.value_ref()));
                }
                if index > 0 && index < page.count {
                    return Ok(None);
                }
            }
        }
        let mut page = match self.covering(key, *branch)? {
            Some(page) => page,
            None => self.root_page()?,
        };
        for _ in 0..DEPTH_MAX {
            match page.kind {
                Kind::Branch => {
                    *branch = pack(page.to_ref());
                    page = self.tx.pages().page(page.child(page.child_index(key)?))?;
                }
                Kind::Leaf => {
                    *leaf = pack(page.to_ref());
                    let (index, exact) = page.lower_bound(key)?;
                    if !exact {
                        return Ok(None);
                    }
                    let element = page.leaf(index)?;
                    return Ok((!element.is_bucket()).then(|| element.value_ref()));
                }
            }
        }
        Err(page.corrupt("tree too deep"))
    }

    /// Returns the branch page of `hint` if `key` lies between its first and last keys. No other page of that level
    /// can then cover `key`.
    fn covering(&self, key: &[u8], hint: u64) -> Result<Option<Page<'tx>>> {
        if hint == 0 {
            return Ok(None);
        }
        let page = self.tx.pages().page(unpack(hint))?;
        let covers = page.kind == Kind::Branch
            && page.count > 1
            && page.key(0)? <= key
            && key < page.key(page.count - 1)?;
        Ok(covers.then_some(page))
    }
}
