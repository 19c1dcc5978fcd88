//! The framing of records in a segment.
//!
//! ```text
//! u64 little-endian length field | record | 0 to 7 zero bytes, so that the next frame starts at a multiple of 8
//! ```
//! The low 56 bits of the field are the record's length; with padding, the top byte is `0x80 | padding`.
//! As frames are aligned to 8, no length field ever straddles two sectors: it is written whole or not at all.

pub(crate) const FRAME_ALIGN: usize = 8;
pub(crate) const LENGTH_BYTES: usize = 8;

/// The unit in which a device tears writes.
pub(crate) const SECTOR_BYTES: u64 = 512;

/// Returns the length field and the padding for a record of this size.
pub(crate) fn length_field(record_bytes: usize) -> (u64, usize) {
    let pad = record_bytes.next_multiple_of(FRAME_ALIGN) - record_bytes;
    let flag = if pad == 0 { 0 } else { (0x80 | pad as u64) << 56 };
    (record_bytes as u64 | flag, pad)
}

/// Decodes a length field into record size and padding. The padding follows from the size, so damage to the top
/// byte is harmless. The caller handles 0, which ends a segment.
pub(crate) fn read_length_field(field: u64) -> (u64, u64) {
    let record_bytes = field & !(0xff << 56);
    (record_bytes, record_bytes.next_multiple_of(FRAME_ALIGN as u64) - record_bytes)
}

/// Splits `bytes` at sector boundaries and returns whether any part is all zeros, the sign of an unwritten
/// sector. `offset` is the file offset of `bytes`.
pub(crate) fn lost_a_sector(bytes: &[u8], offset: u64) -> bool {
    let mut rest = bytes;
    let mut at = offset;
    while !rest.is_empty() {
        let until_next = (SECTOR_BYTES - at % SECTOR_BYTES) as usize;
        let (part, behind) = rest.split_at(until_next.min(rest.len()));
        if part.iter().all(|&byte| byte == 0) {
            return true;
        }
        at += part.len() as u64;
        rest = behind;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn length_fields_read_back_and_align() {
        for record_bytes in 1..100_usize {
            let (field, pad) = length_field(record_bytes);
            assert_eq!((record_bytes + pad) % FRAME_ALIGN, 0);
            assert_eq!(read_length_field(field), (record_bytes as u64, pad as u64));
        }
        assert_eq!(length_field(8), (8, 0));
        assert_eq!(length_field(5), (0x8300_0000_0000_0005, 3));
    }

    #[test]
    fn a_lost_sector_is_one_whose_part_is_all_zero() {
        let mut bytes = vec![1; 1024];
        assert!(!lost_a_sector(&bytes, 0));
        bytes[512..].fill(0);
        assert!(lost_a_sector(&bytes, 0));
        bytes[924..].fill(1);
        assert!(!lost_a_sector(&bytes, 100), "412 + 512 + 100 bytes: the second part begins with ones");
        assert!(lost_a_sector(&[0, 0, 1, 1], 510));
        assert!(!lost_a_sector(&[0, 0, 1, 1], 512));
        assert!(!lost_a_sector(&[], 0));
    }
}
