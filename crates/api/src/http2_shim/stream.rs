//! The stream that h2 runs on. Reads pass through the [`Scanner`], and writes are batched.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use transport::ClientStream;

use super::activity::Activity;
use super::batch::Batch;
use super::frames::{Scanner, TOO_MANY_PINGS, Violation};
use super::outgoing::Outgoing;
use super::ping::{PingPolicy, Verdict};

/// Size of a read when bytes cannot go directly into h2's buffer.
const READ_BYTES: usize = 8 * 1024;

/// A client's HTTP/2 connection with repaired header blocks; see the parent module.
///
/// h2 flushes after every sizeable data frame, which would cost a system call per response. This stream
/// buffers writes instead. The connection's task must call [`Writes::poll_flush`] at the end of each poll.
pub(crate) struct RepairingStream<S> {
    io: Writes<S>,
    scanner: Scanner,
    /// Input that the scanner has not consumed, such as an incomplete header block.
    held: Vec<u8>,
    /// `held` has bytes that the scanner has not seen yet.
    held_is_new: bool,
    /// Scanned bytes for h2. Those before `ready_from` have been delivered.
    ready: Vec<u8>,
    ready_from: usize,
    /// None: the ping policy is not enforced on this listener.
    pings: Option<PingPolicy>,
    activity: Arc<Activity>,
    outgoing: Outgoing,
    /// Set after a violation: the last bytes to write before h2 sees the end of the stream.
    final_bytes: Option<Vec<u8>>,
}

/// A handle for flushing the connection's write buffer.
pub(crate) struct Writes<S> {
    /// Never contended, because only the connection's task locks it.
    shared: Arc<Mutex<Batch<S>>>,
}

impl<S: ClientStream> Writes<S> {
    /// Writes and flushes all buffered bytes.
    pub(crate) fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.shared.lock().poll_drain(cx)
    }
}

impl<S: ClientStream> RepairingStream<S> {
    /// Wraps `inner`. `first` holds the bytes that were already read from it to detect HTTP/2.
    pub(crate) fn new(
        inner: S,
        first: &[u8],
        ping_min_time: Option<Duration>,
        activity: Arc<Activity>,
    ) -> Self {
        RepairingStream {
            io: Writes { shared: Arc::new(Mutex::new(Batch::new(inner))) },
            scanner: Scanner::new(),
            held: first.to_vec(),
            held_is_new: !first.is_empty(),
            ready: Vec::new(),
            ready_from: 0,
            pings: ping_min_time.map(PingPolicy::new),
            activity,
            outgoing: Outgoing::default(),
            final_bytes: None,
        }
    }

    pub(crate) fn writes(&self) -> Writes<S> {
        Writes { shared: Arc::clone(&self.io.shared) }
    }

    fn count_pings(&mut self, pings: u32) -> Result<(), Violation> {
        let Some(policy) = &mut self.pings else { return Ok(()) };
        for _ in 0..pings {
            if policy.ping(Instant::now(), &self.activity) == Verdict::TooMany {
                return Err(TOO_MANY_PINGS);
            }
        }
        Ok(())
    }

    /// Runs the scanner over `held`.
    fn scan_held(&mut self) -> Result<(), Violation> {
        self.held_is_new = false;
        let mut repaired = Vec::new();
        let done = self.scanner.scan(&self.held, &mut repaired)?;
        self.ready.extend_from_slice(&self.held[..done.passed]);
        self.ready.append(&mut repaired);
        self.held.drain(..done.consumed);
        self.count_pings(done.pings)
    }

    fn deliver(&mut self, buf: &mut ReadBuf<'_>) {
        let left = &self.ready[self.ready_from..];
        let n = left.len().min(buf.remaining());
        buf.put_slice(&left[..n]);
        self.ready_from += n;
        if self.ready_from == self.ready.len() {
            self.ready.clear();
            self.ready_from = 0;
        }
    }

    fn end(&mut self, why: Violation) {
        tracing::debug!(code = why.code, reason = why.debug, "closing client connection");
        // GOAWAY cannot be sent in the middle of another frame.
        let can_send = self.outgoing.is_between_frames();
        self.final_bytes = Some(if can_send { self.scanner.go_away(why) } else { Vec::new() });
    }
}

impl<S: ClientStream> AsyncRead for RepairingStream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.activity.poll_may_read(cx));
        loop {
            if let Some(final_bytes) = &mut this.final_bytes {
                let mut io = this.io.shared.lock();
                io.push(&std::mem::take(final_bytes))?;
                return io.poll_drain(cx);
            }
            if !this.ready.is_empty() {
                this.deliver(buf);
                return Poll::Ready(Ok(()));
            }
            if this.held_is_new {
                if let Err(why) = this.scan_held() {
                    this.end(why);
                }
                continue;
            }
            if this.held.is_empty() && this.scanner.is_passing() {
                // Fast path: read directly into h2's buffer.
                let before = buf.filled().len();
                ready!(Pin::new(&mut this.io.shared.lock().stream).poll_read(cx, buf))?;
                let fresh = &buf.filled()[before..];
                if fresh.is_empty() {
                    return Poll::Ready(Ok(()));
                }
                let verdict = match this.scanner.scan(fresh, &mut this.ready) {
                    Ok(done) => {
                        this.held.extend_from_slice(&fresh[done.consumed..]);
                        buf.set_filled(before + done.passed);
                        this.count_pings(done.pings)
                    }
                    Err(why) => {
                        buf.set_filled(before);
                        Err(why)
                    }
                };
                if let Err(why) = verdict {
                    this.end(why);
                }
                if buf.filled().len() > before {
                    return Poll::Ready(Ok(()));
                }
                continue;
            }
            let mut bytes = [0; READ_BYTES];
            let mut scratch = ReadBuf::new(&mut bytes);
            ready!(Pin::new(&mut this.io.shared.lock().stream).poll_read(cx, &mut scratch))?;
            if scratch.filled().is_empty() {
                return Poll::Ready(Ok(())); // end of input, possibly within a frame
            }
            this.held.extend_from_slice(scratch.filled());
            this.held_is_new = true;
        }
    }
}

impl<S: ClientStream> AsyncWrite for RepairingStream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let mut io = this.io.shared.lock();
        if io.is_full() {
            ready!(io.poll_drain(cx))?;
        }
        for buf in bufs {
            io.push(buf)?;
            // Every response frame resets the strikes: clients ping during a large response to estimate
            // bandwidth.
            if this.outgoing.advance(buf) {
                this.activity.mark_sent();
            }
        }
        Poll::Ready(Ok(bufs.iter().map(|buf| buf.len()).sum()))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Ignores h2's flush. [`Writes::poll_flush`] sends the bytes at the end of the connection's poll.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut io = self.io.shared.lock();
        ready!(io.poll_drain(cx))?;
        Pin::new(&mut io.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::super::frames::tests::{authority, frame};
    use super::*;

    const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

    #[tokio::test]
    async fn bytes_pass_one_by_one_and_a_bad_block_ends_with_goaway() {
        let (mut client, server) = tokio::io::duplex(1);
        let mut stage = RepairingStream::new(server, b"", None, Arc::default());
        let good = [PREFACE.to_vec(), frame(1, 4, 1, &authority("a:1")), frame(0, 1, 1, b"abc")].concat();
        let sent = [good.clone(), frame(1, 4, 3, &[0x80])].concat();
        let client = tokio::spawn(async move {
            client.write_all(&sent).await.unwrap();
            let mut answer = Vec::new();
            client.read_to_end(&mut answer).await.unwrap();
            answer
        });
        let mut seen = Vec::new();
        stage.read_to_end(&mut seen).await.unwrap();
        drop(stage);
        assert_eq!(seen, good);
        let answer = client.await.unwrap();
        assert_eq!(answer[3], 7, "GOAWAY");
        assert_eq!(answer[9..17], [0, 0, 0, 1, 0, 0, 0, 9]);
    }

    #[tokio::test]
    async fn too_many_pings() {
        let (mut client, server) = tokio::io::duplex(4096);
        let mut stage = RepairingStream::new(server, PREFACE, Some(Duration::from_secs(5)), Arc::default());
        client.write_all(&frame(6, 0, 0, &[0; 8]).repeat(4)).await.unwrap();
        let mut seen = Vec::new();
        stage.read_to_end(&mut seen).await.unwrap();
        let mut answer = [0; 31];
        client.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer[17..], b"too_many_pings");
    }

    /// Go's clients ping like this while they receive a large response.
    #[tokio::test]
    async fn a_ping_for_each_frame_of_an_answer_is_fine() {
        let (mut client, server) = tokio::io::duplex(1 << 20);
        let mut stage = RepairingStream::new(server, PREFACE, Some(Duration::from_secs(5)), Arc::default());
        let ping = frame(6, 0, 0, &[0; 8]);
        let mut seen = vec![0; PREFACE.len()];
        stage.read_exact(&mut seen).await.unwrap();
        for _ in 0..10 {
            stage.write_all(&frame(0, 0, 1, &[0; 1000])).await.unwrap();
            client.write_all(&ping).await.unwrap();
            let mut seen = vec![0; ping.len()];
            stage.read_exact(&mut seen).await.unwrap();
            assert_eq!(seen, ping);
            // Acknowledging a ping does not reset the strikes.
            stage.write_all(&frame(6, 1, 0, &[0; 8])).await.unwrap();
        }
        client.write_all(&ping.repeat(3)).await.unwrap();
        let mut rest = Vec::new();
        stage.read_to_end(&mut rest).await.unwrap();
        drop(stage);
        let mut sent = Vec::new();
        client.read_to_end(&mut sent).await.unwrap();
        assert!(sent.ends_with(b"too_many_pings"));
    }
}
