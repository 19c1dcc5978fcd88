//! The order of keys, on which every search relies. Source: bbolt `tx_check.go`, which runs when etcd opens a file.

use crate::error::Result;
use crate::page::Page;

/// The range of keys that the branches above a page allow: `low` is inclusive, `high` is exclusive.
#[derive(Clone, Copy, Default)]
pub(crate) struct Bounds<'tx> {
    pub low: &'tx [u8],
    pub high: Option<&'tx [u8]>,
}

impl<'tx> Bounds<'tx> {
    /// Returns the bounds of a child of `branch`. `self` holds the bounds of the branch.
    pub fn of_child(self, branch: &Page<'tx>, index: usize) -> Result<Bounds<'tx>> {
        let high = if index + 1 < branch.count { Some(branch.key(index + 1)?) } else { self.high };
        Ok(Bounds { low: branch.key(index)?, high })
    }

    /// Checks that the keys of `page` ascend and lie within the bounds.
    pub fn check(self, page: &Page<'_>) -> Result<()> {
        if page.count == 0 {
            return Ok(());
        }
        let mut previous = page.key(0)?;
        if previous < self.low {
            return Err(page.corrupt("the first key is below the page's key in its parent"));
        }
        for index in 1..page.count {
            let key = page.key(index)?;
            if key <= previous {
                return Err(page.corrupt("keys are out of order"));
            }
            previous = key;
        }
        if self.high.is_some_and(|high| previous >= high) {
            return Err(page.corrupt("the last key is not below the next page's key in its parent"));
        }
        Ok(())
    }
}
