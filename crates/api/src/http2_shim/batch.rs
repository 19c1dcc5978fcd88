//! Collects a connection's writes, so that one system call sends many frames.
//!
//! Small writes are copied into a buffer. Over TLS, large ones skip it and go straight into encrypted records.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use transport::ClientStream;

use crate::grpc::message::PIECE_BYTES;

/// When this many bytes are collected, further writes wait until the socket has accepted them. A larger
/// batch would leave the processor's cache before the kernel copies it.
pub(crate) const BATCH_BYTES: usize = 2 * PIECE_BYTES;
/// A write of at least this size is assumed to be part of a large response.
const LARGE_WRITE_BYTES: usize = 8 * 1024;
/// A larger buffer is freed once it is empty, because most connections are idle.
const KEPT_BYTES: usize = 16 * 1024;
/// The payload of a full TLS record.
const RECORD_BYTES: usize = 16 * 1024;
/// A full HTTP/2 frame is 9 bytes longer than a record. A rest below this size waits for the next frame, instead
/// of getting a record of its own.
const SHORT_RECORD_BYTES: usize = 2 * 1024;

pub(super) struct Batch<S> {
    pub stream: S,
    /// Bytes that follow everything that `stream` has taken.
    held: Vec<u8>,
    /// Number of bytes of `held` that `stream` has taken.
    sent: usize,
    /// Bytes that `stream` has taken since its last complete flush. TLS may still hold them.
    unflushed: usize,
}

impl<S: ClientStream> Batch<S> {
    pub fn new(stream: S) -> Batch<S> {
        Batch { stream, held: Vec::new(), sent: 0, unflushed: 0 }
    }

    pub fn is_full(&self) -> bool {
        self.held.len() + self.unflushed >= BATCH_BYTES
    }

    /// Adds `bytes`, even if the batch is full.
    pub fn push(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        if bytes.len() >= LARGE_WRITE_BYTES {
            bytes = &bytes[self.encrypt(bytes)?..];
        }
        if bytes.len() >= LARGE_WRITE_BYTES && self.held.capacity() < BATCH_BYTES {
            // More large writes will follow, so grow the buffer once instead of doubling it repeatedly.
            self.held.reserve_exact(BATCH_BYTES + 2 * RECORD_BYTES - self.held.len());
        }
        self.held.extend_from_slice(bytes);
        Ok(())
    }

    /// Offers the held bytes and then `bytes` to TLS. Returns how many of `bytes` it took.
    fn encrypt(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let held = &self.held[self.sent..];
        let rest = (held.len() + bytes.len()) % RECORD_BYTES;
        let offered = if rest < SHORT_RECORD_BYTES { &bytes[..bytes.len() - rest] } else { bytes };
        let taken = self.stream.encrypt(&[IoSlice::new(held), IoSlice::new(offered)])?;
        let of_held = taken.min(held.len());
        self.unflushed += taken;
        self.sent += of_held;
        if self.sent == self.held.len() {
            self.held.clear();
            self.sent = 0;
        }
        Ok(taken - of_held)
    }

    /// Writes and flushes the whole batch.
    pub fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.held.len() {
            let n = ready!(Pin::new(&mut self.stream).poll_write(cx, &self.held[self.sent..]))?;
            if n == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.unflushed += n;
            self.sent += n;
        }
        self.sent = 0;
        if self.held.capacity() > KEPT_BYTES {
            self.held = Vec::new();
        } else {
            self.held.clear();
        }
        if self.unflushed > 0 {
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            self.unflushed = 0;
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

    use super::*;

    /// Behaves like TLS on a slow socket: takes `limit` bytes per call, and completes only every second call.
    #[derive(Default)]
    struct Slow {
        limit: usize,
        queue: Vec<u8>,
        flushed: Vec<u8>,
        encrypted: Vec<usize>,
        calls: usize,
    }

    impl Slow {
        fn poll_turn(&mut self) -> Poll<()> {
            self.calls += 1;
            if self.calls.is_multiple_of(2) { Poll::Ready(()) } else { Poll::Pending }
        }
    }

    impl ClientStream for Slow {
        fn encrypt(&mut self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
            let before = self.queue.len();
            self.queue.extend(bufs.iter().flat_map(|buf| buf.iter()).take(self.limit));
            self.encrypted.push(self.queue.len() - before);
            Ok(self.queue.len() - before)
        }
    }

    impl AsyncRead for Slow {
        fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }
    }

    impl AsyncWrite for Slow {
        fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
            self.poll_turn().map(|()| self.encrypt(&[IoSlice::new(buf)]))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            let this = self.get_mut();
            ready!(this.poll_turn());
            this.flushed.append(&mut this.queue);
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn every_byte_is_flushed_in_order_however_little_the_stream_takes() {
        let mut cx = Context::from_waker(Waker::noop());
        let sizes = [9, 16_384, 9, 16_384, 700, 9_000, 1, 200_000, 3, 8_192].repeat(3);
        let all: Vec<u8> = (0..sizes.iter().sum()).map(|at: usize| (at % 251) as u8).collect();
        for limit in [5, 5_000, 16_390, usize::MAX] {
            let mut batch = Batch::new(Slow { limit, ..Slow::default() });
            let mut left = &all[..];
            for (turn, size) in sizes.iter().enumerate() {
                batch.push(left.split_off(..*size).unwrap()).unwrap();
                if turn % 3 == 2 {
                    let _ = batch.poll_drain(&mut cx);
                }
            }
            while batch.poll_drain(&mut cx).is_pending() {}
            assert!(batch.stream.flushed == all, "limit {limit}");
            let calls = batch.stream.calls;
            assert!(batch.poll_drain(&mut cx).is_ready());
            assert_eq!(batch.stream.calls, calls, "an empty batch leaves the stream alone");
        }
    }

    #[test]
    fn full_frames_become_full_records_and_fill_the_batch() {
        let mut batch = Batch::new(Slow { limit: usize::MAX, ..Slow::default() });
        while !batch.is_full() {
            batch.push(&[0; 9]).unwrap();
            batch.push(&[1; 16_384]).unwrap();
        }
        assert_eq!((batch.stream.encrypted, batch.held.len()), (vec![16_384; 8], 72));
    }
}
