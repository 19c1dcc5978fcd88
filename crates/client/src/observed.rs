//! Watches a member's HTTP/2 frames for two events that hyper does not report reliably.
//!
//! - The first SETTINGS frame shows that the port speaks HTTP/2. It might speak TLS or HTTP/1 instead, and a write sent
//!   there would fail rather than wait for a better endpoint.
//! - GOAWAY with `too_many_pings`. In hyper's result, the socket error that follows may replace it.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use transport::tls::error_text;

use crate::connect::Stream;

/// A frame's header begins with three bytes of length and one of type. Source: RFC 9113, section 4.1.
const HEADER_BYTES: usize = 9;
const TYPE_OFFSET: usize = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
/// A GOAWAY frame's error code follows the header and the last stream id.
const ERROR_OFFSET: usize = HEADER_BYTES + 4;
/// The content type and major version of a TLS alert record. Source: RFC 8446, section 5.1.
const TLS_ALERT: &[u8] = &[21, 3];
/// The error code ENHANCE_YOUR_CALM, and gRPC's debug data.
const TOO_MANY_PINGS: &[u8] = b"\0\0\0\x0btoo_many_pings";

/// Success if the server began with a SETTINGS frame. Otherwise, a description of its response.
pub(crate) type Greeting = Result<(), String>;

pub(crate) struct Observed {
    stream: Box<dyn Stream>,
    /// The bytes of the current frame that were collected so far.
    frame: Vec<u8>,
    /// Payload bytes to pass over before the next frame begins.
    skip_bytes: usize,
    greeting: Option<oneshot::Sender<Greeting>>,
    on_too_many_pings: Box<dyn Fn() + Send>,
}

impl Observed {
    /// Wraps `stream`. The returned receiver resolves at the first frame, with an error unless that is
    /// SETTINGS.
    pub fn new(
        stream: Box<dyn Stream>,
        on_too_many_pings: impl Fn() + Send + 'static,
    ) -> (Observed, oneshot::Receiver<Greeting>) {
        let (greeting, greeted) = oneshot::channel();
        let (greeting, on_too_many_pings) = (Some(greeting), Box::new(on_too_many_pings));
        (Observed { stream, frame: Vec::new(), skip_bytes: 0, greeting, on_too_many_pings }, greeted)
    }

    fn greet(&mut self, outcome: Greeting) {
        if let Some(greeting) = self.greeting.take() {
            // Fails only if the connection attempt was abandoned.
            let _abandoned = greeting.send(outcome);
        }
    }

    /// Replaces a write error with `success` if the server closed the connection before its greeting. The next
    /// read then returns the reason, such as a TLS alert about the client's certificate.
    fn defer_to_read<T>(
        &self,
        polled: Poll<io::Result<T>>,
        success: impl FnOnce() -> T,
    ) -> Poll<io::Result<T>> {
        let is_closed = |kind| matches!(kind, io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset);
        match polled {
            Poll::Ready(Err(error)) if self.greeting.is_some() && is_closed(error.kind()) => {
                Poll::Ready(Ok(success()))
            }
            other => other,
        }
    }

    fn observe(&mut self, mut bytes: &[u8]) {
        loop {
            let skipped = self.skip_bytes.min(bytes.len());
            self.skip_bytes -= skipped;
            let Some((&byte, rest)) = bytes[skipped..].split_first() else { return };
            bytes = rest;
            self.frame.push(byte);
            if let Some(&kind) = self.frame.get(TYPE_OFFSET) {
                self.examine(kind);
            }
        }
    }

    /// Skips the rest of the current frame, unless more bytes are needed to recognise `too_many_pings`.
    fn examine(&mut self, kind: u8) {
        if self.greeting.is_some() {
            self.greet(match &self.frame[..] {
                _ if kind == SETTINGS => Ok(()),
                b"HTTP" => Err("received an HTTP/1 response".into()),
                start if start.starts_with(TLS_ALERT) => Err("received a TLS alert".into()),
                _ => Err("unexpected bytes".into()),
            });
        }
        let size =
            HEADER_BYTES + u32::from_be_bytes([0, self.frame[0], self.frame[1], self.frame[2]]) as usize;
        if kind == GOAWAY && size == ERROR_OFFSET + TOO_MANY_PINGS.len() && self.frame.len() < size {
            return;
        }
        if self.frame.ends_with(TOO_MANY_PINGS) {
            (self.on_too_many_pings)();
        }
        self.skip_bytes = size - self.frame.len();
        self.frame.clear();
    }
}

impl AsyncRead for Observed {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(cx, buffer);
        self.observe(&buffer.filled()[before..]);
        let is_end = buffer.filled().len() == before && buffer.remaining() > 0;
        match &polled {
            Poll::Ready(Err(error)) => self.greet(Err(error_text(error))),
            Poll::Ready(Ok(())) if is_end => self.greet(Err("EOF".into())),
            _ => {}
        }
        polled
    }
}

impl AsyncWrite for Observed {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.defer_to_read(polled, || bytes.len())
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.defer_to_read(polled, || slices.iter().map(|slice| slice.len()).sum())
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(cx);
        self.defer_to_read(polled, || ())
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_found_however_reads_split_them() {
        let go_away = b"\0\0\x16\x07\0\0\0\0\0\0\0\0\x01\0\0\0\x0btoo_many_pings";
        // SETTINGS, then a DATA frame with a payload that looks like GOAWAY, then the real one.
        let bytes = [&b"\0\0\0\x04\0\0\0\0\0"[..], b"\0\0\x1f\0\0\0\0\0\x01", go_away, go_away].concat();
        for size in 1..=bytes.len() {
            let (report, reports) = std::sync::mpsc::channel();
            let (mut observed, mut greeted) =
                Observed::new(Box::new(tokio::io::empty()), move || report.send(()).unwrap());
            bytes.chunks(size).for_each(|chunk| observed.observe(chunk));
            assert_eq!((greeted.try_recv(), reports.try_iter().count()), (Ok(Ok(())), 1), "{size}");
        }
    }
}
