//! The seal: the part of a meta page that holds the CRC of the root page.
//!
//! Layout (little-endian), after the signature: `magic u64 | applied index u64 | revision u64 | root CRC u32 |
//! freelist CRC u32 | CRC u32`. The last CRC covers the meta page up to there. bbolt leaves these bytes zero. They lie in
//! the page's first sector, so the disk writes them together with the fields that bbolt reads.

use crate::checksum;
use crate::meta::SIGNED_BYTES;
use crate::page::{read_u32, read_u64};

const MAGIC: [u8; 8] = *b"crc32c\0\x01";
const CRC_AT: usize = SIGNED_BYTES + 32;
/// The size of a meta page up to the end of the seal.
pub(crate) const SEALED_BYTES: usize = CRC_AT + 4;
/// With up to this many bits set, the seal's bytes are zeros with harmless damage. The magic alone has more than 20.
const STRAY_BITS_MAX: u32 = 8;

/// How far the content of a commit has come, according to its writer. Zero means unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    pub applied_index: u64,
    pub revision: u64,
}

/// Marks a commit in which every page has a CRC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seal {
    pub position: Position,
    pub(crate) root_crc: u32,
    /// 0 if the commit stores no freelist.
    pub(crate) freelist_crc: u32,
}

/// The bytes of a seal are present, but do not match their CRC.
pub(crate) struct DamagedSeal;

impl Seal {
    /// Writes the seal into a meta page whose other fields are complete.
    pub(crate) fn encode(&self, page: &mut [u8]) {
        let out = &mut page[SIGNED_BYTES..CRC_AT];
        out[..8].copy_from_slice(&MAGIC);
        out[8..16].copy_from_slice(&self.position.applied_index.to_le_bytes());
        out[16..24].copy_from_slice(&self.position.revision.to_le_bytes());
        out[24..28].copy_from_slice(&self.root_crc.to_le_bytes());
        out[28..].copy_from_slice(&self.freelist_crc.to_le_bytes());
        let crc = checksum::of(&page[..CRC_AT]);
        page[CRC_AT..SEALED_BYTES].copy_from_slice(&crc.to_le_bytes());
    }

    /// Reads the seal of a meta page, if it has one. Corrects one flipped bit in `page`, because etcd would not be
    /// stopped by it.
    pub(crate) fn decode(page: &mut [u8; SEALED_BYTES]) -> Result<Option<Seal>, DamagedSeal> {
        if page[SIGNED_BYTES..].iter().map(|byte| byte.count_ones()).sum::<u32>() <= STRAY_BITS_MAX {
            return Ok(None);
        }
        let expected = read_u32(page, CRC_AT);
        let is_usable = (checksum::of(&page[..CRC_AT]) ^ expected).count_ones() <= 1
            || checksum::correct_one_bit(&mut page[..CRC_AT], expected);
        let fields = &page[SIGNED_BYTES..];
        if !is_usable || fields[..8] != MAGIC {
            return Err(DamagedSeal);
        }
        Ok(Some(Seal {
            position: Position { applied_index: read_u64(fields, 8), revision: read_u64(fields, 16) },
            root_crc: read_u32(fields, 24),
            freelist_crc: read_u32(fields, 28),
        }))
    }
}
