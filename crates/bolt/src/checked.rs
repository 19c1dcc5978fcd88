//! Remembers which pages were checked recently, with one bit per page.
//!
//! One check per page is not enough, because the kernel evicts and reloads mapped pages without notice. A check at
//! every access would slow down repeated reads.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{OnceLock, Weak};

const BLOCK_WORDS: usize = 512;
const BLOCK_PAGES: u64 = 64 * BLOCK_WORDS as u64;

/// When a read transaction compares a page with its CRC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checks {
    /// Each time it enters the page.
    Always,
    /// Unless the page has passed since the last call of [`CheckExpiry::expire`].
    UnlessRecent,
}

/// Ends the validity of one database's checks. It keeps nothing of the database open.
pub struct CheckExpiry(pub(crate) Weak<CheckedPages>);

impl CheckExpiry {
    /// Forgets which pages have passed their check. Returns `false` once the database and all its transactions are gone.
    pub fn expire(&self) -> bool {
        self.0.upgrade().inspect(|checked| checked.clear()).is_some()
    }
}

/// The bits, in blocks that are allocated at first use.
pub(crate) struct CheckedPages {
    blocks: Box<[OnceLock<Box<Block>>]>,
}

struct Block {
    /// Lets the expiry skip blocks in which no bit is set.
    is_used: AtomicBool,
    words: [AtomicU64; BLOCK_WORDS],
}

fn word_and_bit(page: u64) -> (usize, u64) {
    ((page % BLOCK_PAGES / 64) as usize, 1 << (page % 64))
}

impl CheckedPages {
    pub fn new(pages_max: u64) -> CheckedPages {
        CheckedPages { blocks: (0..pages_max.div_ceil(BLOCK_PAGES)).map(|_| OnceLock::new()).collect() }
    }

    fn block(&self, page: u64) -> Option<&Block> {
        self.blocks.get((page / BLOCK_PAGES) as usize)?.get().map(Box::as_ref)
    }

    #[inline]
    pub fn contains(&self, page: u64) -> bool {
        let (word, bit) = word_and_bit(page);
        self.block(page).is_some_and(|block| block.words[word].load(Ordering::Relaxed) & bit != 0)
    }

    pub fn insert(&self, page: u64) {
        let Some(slot) = self.blocks.get((page / BLOCK_PAGES) as usize) else { return };
        let block = slot.get_or_init(|| {
            Box::new(Block {
                is_used: AtomicBool::new(false),
                words: [const { AtomicU64::new(0) }; BLOCK_WORDS],
            })
        });
        let (word, bit) = word_and_bit(page);
        block.words[word].fetch_or(bit, Ordering::SeqCst);
        if !block.is_used.load(Ordering::SeqCst) {
            block.is_used.store(true, Ordering::SeqCst);
        }
    }

    pub fn remove(&self, page: u64) {
        let (word, bit) = word_and_bit(page);
        if let Some(block) = self.block(page).filter(|_| self.contains(page)) {
            block.words[word].fetch_and(!bit, Ordering::Relaxed);
        }
    }

    pub fn clear(&self) {
        for block in self.blocks.iter().filter_map(OnceLock::get) {
            if block.is_used.swap(false, Ordering::SeqCst) {
                for word in block.words.iter().filter(|word| word.load(Ordering::SeqCst) != 0) {
                    word.store(0, Ordering::Relaxed);
                }
            }
        }
    }
}
