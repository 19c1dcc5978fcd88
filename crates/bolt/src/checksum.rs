//! The CRC-32C of a page, and the table in which a page stores those of its children.
//!
//! A CRC covers a whole page with its overflow pages and padding. It is stored in the parent, because an outdated
//! page, left by a write that the disk dropped, would match a CRC inside itself.
//!
//! The table fills the last bytes of the parent: one `crc u32` for each child of a branch, or for each bucket of a
//! leaf (0 for an inline bucket), then a `tag u32`. bbolt never reads these bytes, and leaves them zero in the pages
//! it writes. Every commit rewrites all ancestors of a changed page, so a table that is present is never outdated.
//!
//! Invariant: a page's CRC is only stored if the page has a table or needs none. So a CRC vouches for a whole subtree,
//! and the tag matters only in a page whose parent has no table: it tells a table from other bytes.

use crate::error::{Error, Result};
use crate::meta::fnv1a;
use crate::page::read_u32;

pub(crate) const ENTRY_BYTES: usize = 4;
pub(crate) const TAG_BYTES: usize = 4;

/// The CRC-32C polynomial, with its bits in the order in which the algorithm shifts them.
const POLYNOMIAL: u32 = 0x82F6_3B78;

/// The largest page in which a flipped bit is corrected. Any other damage looks like one flipped bit with a
/// probability of the page's bits divided by 2^32, which is 1 in 8,192 at this size.
pub(crate) const CORRECTABLE_BYTES_MAX: usize = 64 << 10;

pub(crate) fn of(bytes: &[u8]) -> u32 {
    crc32c::crc32c(bytes)
}

pub(crate) fn mismatch(page: u64) -> Error {
    Error::Corrupt { page, what: "the page does not match its checksum" }
}

pub(crate) fn verify(page: u64, bytes: &[u8], expected: u32) -> Result<()> {
    if of(bytes) == expected { Ok(()) } else { Err(mismatch(page)) }
}

/// Returns the size of a table. A page without children has none.
pub(crate) fn table_bytes(entries: usize) -> usize {
    if entries == 0 { 0 } else { entries * ENTRY_BYTES + TAG_BYTES }
}

/// Returns a tag, which is never zero. It must not be a CRC: bytes that are followed by their own CRC have no effect
/// on the CRC of the page around them.
fn tag(page: u64, entries: &[u8]) -> u32 {
    let hash = fnv1a(entries) ^ fnv1a(&page.to_le_bytes());
    (hash ^ (hash >> 32)) as u32 | 1
}

/// Writes a table into the padding at the end of `bytes`, which hold page `page`.
pub(crate) fn write_table(page: u64, bytes: &mut [u8], crcs: &[u32]) {
    if crcs.is_empty() {
        return;
    }
    let start = bytes.len() - table_bytes(crcs.len());
    let (entries, end) = bytes[start..].split_at_mut(crcs.len() * ENTRY_BYTES);
    for (entry, crc) in entries.chunks_exact_mut(ENTRY_BYTES).zip(crcs) {
        entry.copy_from_slice(&crc.to_le_bytes());
    }
    end.copy_from_slice(&tag(page, entries).to_le_bytes());
}

/// Returns whether `padding`, the bytes after the content of page `page`, ends in a table of this many entries.
pub(crate) fn ends_in_table(page: u64, padding: &[u8], entries: usize) -> bool {
    let Some(start) = padding.len().checked_sub(entries * ENTRY_BYTES + TAG_BYTES) else { return false };
    let (entries, end) = padding[start..].split_at(entries * ENTRY_BYTES);
    read_u32(end, 0) != 0 && read_u32(end, 0) == tag(page, entries)
}

/// Flips the one bit that makes `bytes` match `expected`. Returns false if there is none, or if `bytes` are longer than
/// [`CORRECTABLE_BYTES_MAX`].
///
/// A CRC is linear, so the difference between the two CRCs depends only on the bit's distance from the end. Two flipped
/// bits are never taken for one.
pub(crate) fn correct_one_bit(bytes: &mut [u8], expected: u32) -> bool {
    if bytes.len() > CORRECTABLE_BYTES_MAX {
        return false;
    }
    let syndrome = of(bytes) ^ expected;
    let mut effect = 1;
    for bit in (0..bytes.len() * 8).rev() {
        effect = (effect >> 1) ^ if effect & 1 == 1 { POLYNOMIAL } else { 0 };
        if effect == syndrome {
            bytes[bit / 8] ^= 1 << (bit % 8);
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_flipped_bit_is_corrected_and_two_are_not() {
        // The check value of CRC-32C.
        let (good, crc) = (*b"123456789", 0xE306_9283);
        for bit in 0..72 {
            let mut bytes = good;
            bytes[bit / 8] ^= 1 << (bit % 8);
            let mut twice = bytes;
            twice[(bit / 8 + 1) % 9] ^= 1;
            assert!(correct_one_bit(&mut bytes, crc) && bytes == good, "bit {bit}");
            assert!(!correct_one_bit(&mut twice, crc), "bit {bit}");
        }
    }

    #[test]
    fn the_crc_of_a_page_depends_on_its_table() {
        let [one, other] = [[1, 2], [1, 3]].map(|crcs| {
            let mut page = [0; 512];
            write_table(7, &mut page, &crcs);
            assert!(ends_in_table(7, &page, 2) && !ends_in_table(8, &page, 2));
            of(&page)
        });
        assert_ne!(one, other);
    }
}
