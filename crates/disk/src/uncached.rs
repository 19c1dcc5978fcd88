//! Reads that bypass the page cache (`O_DIRECT`).

use std::os::unix::fs::FileExt;
use std::{fs, io};

use rustix::fs::{OFlags, fcntl_setfl};

/// A direct read needs its offset, length and memory aligned to the device's block size, which is rarely larger.
const ALIGN_BYTES: usize = 4096;

/// Makes the reads of `file` bypass the page cache. Returns `false` if its file system refuses that.
pub(crate) fn enable(file: &fs::File) -> bool {
    fcntl_setfl(file, OFlags::DIRECT).is_ok()
}

/// Reads some bytes at any offset from a file for which [`enable`] has succeeded. Returns 0 at the end of the file.
pub(crate) fn read_at(file: &fs::File, buf: &mut [u8], offset: u64) -> io::Result<usize> {
    let skipped = (offset % ALIGN_BYTES as u64) as usize;
    let len = (skipped + buf.len()).next_multiple_of(ALIGN_BYTES);
    let mut memory = vec![0; len + ALIGN_BYTES];
    let start = memory.as_ptr().addr().next_multiple_of(ALIGN_BYTES) - memory.as_ptr().addr();
    let blocks = &mut memory[start..start + len];
    match file.read_at(blocks, offset - skipped as u64) {
        Ok(read) => {
            let count = read.saturating_sub(skipped).min(buf.len());
            buf[..count].copy_from_slice(&blocks[skipped..skipped + count]);
            Ok(count)
        }
        // Some file systems accept the flag and refuse the read, or need a larger alignment.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            fcntl_setfl(file, OFlags::empty())?;
            file.read_at(buf, offset)
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use crate::{Disk, OpenMode, RealDisk};

    #[test]
    fn an_uncached_read_may_begin_and_end_anywhere() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let bytes: Vec<u8> = (0..10_000).map(|at| (at % 251) as u8).collect();
        RealDisk.open(&path, OpenMode::CreateNew).unwrap().write_at(&bytes, 0).unwrap();
        let file = RealDisk.open(&path, OpenMode::Uncached).unwrap();
        for (offset, len) in
            [(0, 4096), (1, 1), (4095, 4098), (9_000, 5_000), (10_000, 1), (20_000, 1), (7, 0)]
        {
            let mut buf = vec![0; len];
            let read = file.read_at(&mut buf, offset as u64).unwrap();
            assert_eq!(buf[..read], bytes[offset.min(10_000)..(offset + len).min(10_000)], "{offset}+{len}");
        }
        assert!(file.write_at(b"x", 0).is_err());
    }
}
