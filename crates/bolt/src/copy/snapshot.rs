//! An image of the file as of one transaction: what bbolt's `WriteTo` produces, plus the seal.

use std::io::{self, Read};

use crate::checksum;
use crate::error::{Error, Result};
use crate::meta::{Meta, NO_FREELIST};
use crate::page::read_u32;
use crate::page_reader::read_exact;
use crate::reach;
use crate::read::ReadTx;

/// The bytes that are read and checked at a time. A multiple of every page size.
const CHUNK_BYTES: u64 = 256 << 10;

/// Returns the image of `tx`: two meta pages for its tree, then all pages up to its high-water mark.
/// Unreachable pages may change during the copy, which is harmless.
pub fn snapshot(tx: &ReadTx) -> Snapshot {
    let mut meta = Meta { is_signed: false, ..*tx.meta() };
    // The writer has ignored a damaged freelist, and may reuse its pages.
    if meta.seal.is_some() && reach::stored_freelist(tx.pages(), &meta).is_none() {
        meta.freelist = NO_FREELIST;
    }
    let mut chunk = meta.encode(0);
    // Page 1 gets an older txid, so that page 0 is also the one selected by txid.
    chunk.extend_from_slice(&Meta { txid: meta.txid.saturating_sub(1), ..meta }.encode(1));
    Snapshot { tx: tx.clone(), meta, chunk, chunk_at: 0, at: 0, crcs: None, failure: None }
}

/// Returns the size of an image, given at least its first 128 bytes. Returns `None` if they are no meta page.
pub fn snapshot_size(first_bytes: &[u8]) -> Option<u64> {
    let meta = Meta::decode(first_bytes).ok()??;
    meta.high_water.checked_mul(u64::from(meta.page_size))
}

/// A sequential reader of the image. Keeps the transaction open until dropped.
///
/// It compares the very bytes that it returns with their CRCs. At a damaged page it fails before the page's end, with
/// an error of kind `InvalidData` that wraps [`Error::Corrupt`]. All later reads fail, too.
pub struct Snapshot {
    tx: ReadTx,
    meta: Meta,
    /// Checked bytes, of which those from `chunk_at` on were not returned yet.
    chunk: Vec<u8>,
    chunk_at: usize,
    /// The number of bytes returned.
    at: u64,
    /// Collected by the first read of a data page, because that walks all branch pages.
    crcs: Option<Crcs>,
    failure: Option<Error>,
}

/// Checks the pages of the file as they pass by.
struct Crcs {
    /// The ids and CRCs of the pages that have not begun yet, highest id first.
    expected: Vec<(u64, u32)>,
    open: Option<OpenPage>,
}

/// A page whose overflow pages are still to come.
struct OpenPage {
    id: u64,
    last: u64,
    expected: u32,
    so_far: u32,
}

impl Crcs {
    fn of(tx: &ReadTx, meta: &Meta) -> Result<Crcs> {
        let mut expected = reach::stored_crcs(tx.pages(), meta, tx.shared().options.layout)?;
        expected.extend(meta.freelist_ref().and_then(|list| Some((list.id, list.crc?))));
        expected.sort_unstable_by(|one, other| other.cmp(one));
        Ok(Crcs { expected, open: None })
    }

    fn check(&mut self, id: u64, bytes: &[u8], high_water: u64) -> Result<()> {
        if let Some((_, expected)) = self.expected.pop_if(|(next, _)| *next == id) {
            let last = id + u64::from(read_u32(bytes, 12));
            if last >= self.expected.last().map_or(high_water, |(next, _)| *next) {
                return Err(checksum::mismatch(id));
            }
            self.open = Some(OpenPage { id, last, expected, so_far: 0 });
        }
        if let Some(page) = &mut self.open {
            page.so_far = crc32c::crc32c_append(page.so_far, bytes);
        }
        match self.open.take_if(|page| page.last == id) {
            Some(page) if page.so_far != page.expected => Err(checksum::mismatch(page.id)),
            _ => Ok(()),
        }
    }
}

impl Snapshot {
    /// Returns the size of the whole image.
    pub fn size_bytes(&self) -> u64 {
        self.tx.size()
    }

    pub fn remaining_bytes(&self) -> u64 {
        self.tx.size() - self.at
    }

    /// Returns the error that has ended the reading, if any.
    pub fn failure(&self) -> Option<&Error> {
        self.failure.as_ref()
    }

    fn read_chunk(&mut self) -> Result<()> {
        self.chunk.resize(self.remaining_bytes().min(CHUNK_BYTES) as usize, 0);
        self.chunk_at = 0;
        let crcs = match &mut self.crcs {
            Some(crcs) => crcs,
            empty => empty.insert(Crcs::of(&self.tx, &self.meta)?),
        };
        // Read from the file, because scanning the whole mapping would grow the page tables.
        let file = &self.tx.shared().file;
        read_exact(&mut |buf, offset| file.read_at(buf, offset), &mut self.chunk, self.at)
            .map_err(Error::io("read the database file"))?;
        let page_size = self.meta.page_size;
        let mut pages = self.chunk.chunks(page_size as usize).zip(self.at / u64::from(page_size)..);
        pages.try_for_each(|(bytes, id)| crcs.check(id, bytes, self.meta.high_water))
    }
}

impl Read for Snapshot {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if self.failure.is_none() && self.chunk_at == self.chunk.len() {
            self.failure = self.read_chunk().err();
        }
        if let Some(failure) = &self.failure {
            let kind = match failure {
                Error::Io { error, .. } => error.kind(),
                _ => io::ErrorKind::InvalidData,
            };
            return Err(io::Error::new(kind, failure.clone()));
        }
        let count = (&self.chunk[self.chunk_at..]).read(buf)?;
        self.chunk_at += count;
        self.at += count as u64;
        Ok(count)
    }
}
