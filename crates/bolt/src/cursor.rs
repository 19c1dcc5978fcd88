//! Walking a bucket's keys in order, forwards and backwards.

use crate::error::{Error, Result};
use crate::page::{DEPTH_MAX, Kind, Page, PageRef};
use crate::read::{Bucket, Entry};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Forward,
    Backward,
}

/// A position in a bucket. After moving past either end, it returns `None` until it is repositioned.
pub struct Cursor<'tx> {
    bucket: Bucket<'tx>,
    /// Pages from the root to a leaf, each with its current element. Empty if the cursor is at no key.
    path: Vec<(Page<'tx>, usize)>,
    direction: Direction,
    /// Pages entered since the last repositioning or change of direction. If this exceeds the number of pages
    /// in the file, the tree is corrupt: it references a page more than once.
    entered: u64,
}

impl<'tx> Cursor<'tx> {
    pub(crate) fn new(bucket: Bucket<'tx>) -> Cursor<'tx> {
        Cursor { bucket, path: Vec::new(), direction: Direction::Forward, entered: 0 }
    }

    pub fn first(&mut self) -> Result<Option<Entry<'tx>>> {
        self.restart(Direction::Forward)?;
        self.descend(Direction::Forward)?;
        self.current_or_step(Direction::Forward)
    }

    pub fn last(&mut self) -> Result<Option<Entry<'tx>>> {
        self.restart(Direction::Backward)?;
        self.descend(Direction::Backward)?;
        self.current_or_step(Direction::Backward)
    }

    /// Moves to the first key that is greater than or equal to `key`.
    pub fn seek(&mut self, key: &[u8]) -> Result<Option<Entry<'tx>>> {
        self.restart(Direction::Forward)?;
        while let Some((page, index)) = self.path.last_mut() {
            if page.kind == Kind::Leaf {
                let (found, _) = page.lower_bound(key)?;
                *index = found;
                if found < page.count {
                    return self.current();
                }
                // All keys of this leaf are smaller. Step from its last element to the next leaf.
                *index = page.count.saturating_sub(1);
                return self.next();
            }
            *index = page.child_index(key)?;
            let child = page.child(*index);
            self.enter(child, Direction::Forward)?;
        }
        Ok(None)
    }

    /// Moves to the next key.
    // Not an iterator: it can fail, and it can be repositioned.
    #[allow(clippy::should_implement_trait)]
    pub fn next(&mut self) -> Result<Option<Entry<'tx>>> {
        self.step(Direction::Forward)
    }

    /// Moves to the previous key.
    pub fn prev(&mut self) -> Result<Option<Entry<'tx>>> {
        self.step(Direction::Backward)
    }

    /// Returns the entry at the cursor's position.
    pub fn current(&self) -> Result<Option<Entry<'tx>>> {
        match self.path.last() {
            Some((page, index)) if *index < page.count => Ok(Some(Entry::new(page.leaf(*index)?))),
            _ => Ok(None),
        }
    }

    /// Checks the page of the current entry again. Call this after copying the entry into another file, so that
    /// damage since the cursor entered the page gets no fresh CRC there.
    pub fn recheck(&self) -> Result<()> {
        match self.path.as_slice() {
            [_, .., (leaf, _)] => self.bucket.tx.pages().recheck(leaf.to_ref()),
            _ => self.bucket.tx.pages().recheck(self.bucket.root_ref()),
        }
    }

    fn restart(&mut self, direction: Direction) -> Result<()> {
        self.path.clear();
        self.direction = direction;
        self.entered = 0;
        let root = self.bucket.root_page()?;
        self.path.push((root, Cursor::edge(&root, direction)));
        Ok(())
    }

    /// Returns the index of the page's first element in this direction.
    fn edge(page: &Page<'_>, direction: Direction) -> usize {
        match direction {
            Direction::Forward => 0,
            Direction::Backward => page.count.saturating_sub(1),
        }
    }

    fn enter(&mut self, child: PageRef, direction: Direction) -> Result<()> {
        let page = self.bucket.tx.pages().page(child)?;
        self.entered += 1;
        if self.path.len() >= DEPTH_MAX || self.entered > self.bucket.tx.pages().high_water {
            return Err(Error::Corrupt { page: child.id, what: "tree references a page more than once" });
        }
        self.path.push((page, Cursor::edge(&page, direction)));
        Ok(())
    }

    fn descend(&mut self, direction: Direction) -> Result<()> {
        while let Some((page, index)) = self.path.last()
            && page.kind == Kind::Branch
        {
            let child = page.child(*index);
            self.enter(child, direction)?;
        }
        Ok(())
    }

    /// Returns the current entry or, if the leaf is empty, the next one in this direction.
    fn current_or_step(&mut self, direction: Direction) -> Result<Option<Entry<'tx>>> {
        match self.current()? {
            Some(entry) => Ok(Some(entry)),
            None => self.step(direction),
        }
    }

    fn step(&mut self, direction: Direction) -> Result<Option<Entry<'tx>>> {
        if self.direction != direction {
            self.direction = direction;
            self.entered = 0;
        }
        while let Some((page, index)) = self.path.last_mut() {
            let moved = match direction {
                Direction::Forward => Some(*index + 1).filter(|index| *index < page.count),
                Direction::Backward => index.checked_sub(1),
            };
            match moved {
                Some(to) => {
                    *index = to;
                    self.descend(direction)?;
                    if let Some(entry) = self.current()? {
                        return Ok(Some(entry));
                    }
                }
                None => {
                    self.path.pop();
                }
            }
        }
        Ok(None)
    }
}
