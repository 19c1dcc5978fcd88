//! Reads a blob of any size, range by range, so that no time limit covers the whole of it.

use std::io;

use bytes::{Buf, Bytes};

use crate::{Blob, Blobs};

const RANGE_BYTES: u64 = 16 << 20;

/// A failed read returns an [`io::Error`] that wraps a [`crate::Error`].
pub struct Reader<'a> {
    blobs: &'a dyn Blobs,
    blob: Blob,
    fetched_bytes: u64,
    unread: Bytes,
}

impl<'a> Reader<'a> {
    pub fn new(blobs: &'a dyn Blobs, blob: Blob) -> Reader<'a> {
        Reader { blobs, blob, fetched_bytes: 0, unread: Bytes::new() }
    }
}

impl io::Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() && self.fetched_bytes < self.blob.size_bytes {
            let end = self.blob.size_bytes.min(self.fetched_bytes + RANGE_BYTES);
            self.unread =
                self.blobs.read(&self.blob.name, self.fetched_bytes..end).map_err(io::Error::other)?;
            self.fetched_bytes = end;
        }
        let count = self.unread.len().min(buffer.len());
        self.unread.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}
