//! The send queue and the connection of one outgoing stream.
//!
//! Waking the peer thread costs more than most writes. So the thread that enqueues small messages also writes
//! them, as far as it can without blocking. The stream's task finishes partial writes, writes large messages
//! and heartbeats, and detects a disconnect.

use std::collections::VecDeque;
use std::io::{self, Write as _};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use parking_lot::Mutex;
use prometheus::Counter;
use raft::Message;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::codec::Encode;

/// Maximum number of queued messages per stream. Further ones are dropped, and the peer is reported
/// unreachable.
/// Source: etcd `server/etcdserver/api/rafthttp/stream.go`, `streamBufSize`.
pub const QUEUE: usize = 4096;

/// Maximum payload of the queued messages. This is the only bound on forwarded proposals. An empty queue
/// accepts a message of any size.
const QUEUE_BYTES: u64 = 64 << 20;

/// Target size of one batch of encoded messages. The last message may exceed it.
const BATCH_BYTES: usize = 256 << 10;

/// If more payload bytes are queued, the stream's task writes them, so that copying does not delay the
/// sending thread.
const LARGE: u64 = 64 << 10;

/// A connection must accept this many bytes per write timeout, or it is closed.
const PIECE_BYTES: usize = 64 << 10;

/// Number of hex digits in the length of an HTTP chunk.
const LEN_DIGITS: usize = 8;

/// One end of a connection.
pub trait Wire: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Wire for T {}

/// The HTTP framing that the outlet adds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    /// HTTP/1.1 chunked encoding, for a connection taken over from hyper.
    Chunks,
    /// No framing, for a pipe to hyper, which adds its own.
    Plain,
}

/// Timer settings of a stream.
#[derive(Clone, Copy, Debug)]
pub struct Timers {
    /// Time limit for writing [`PIECE_BYTES`].
    pub write_timeout: Duration,
    pub heartbeat_interval: Duration,
}

/// The result of enqueueing a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Enqueued {
    Queued,
    Dropped,
}

/// The sending end of one stream.
pub struct Outlet {
    queue: Mutex<Queue>,
    /// After releasing this lock, a thread must check the queue again: other threads may have enqueued
    /// messages and returned because the lock was held.
    writer: Mutex<Writer>,
    /// Wakes the stream's task when there is work for it.
    wake_task: Notify,
    is_closed: AtomicBool,
}

#[derive(Default)]
struct Queue {
    messages: VecDeque<Message>,
    payload_bytes: u64,
}

/// The connection with its encoder and write buffer.
struct Writer {
    wire: Box<dyn Wire>,
    framing: Framing,
    encoder: Box<dyn Encode>,
    /// Encoded bytes that are not written yet.
    bytes: BytesMut,
    /// True if the connection may still be buffering written bytes.
    must_flush: bool,
    sent_bytes: Counter,
}

impl Outlet {
    /// Creates an outlet that writes `head` before any message.
    pub fn new(
        wire: Box<dyn Wire>,
        head: BytesMut,
        framing: Framing,
        encoder: Box<dyn Encode>,
        sent_bytes: Counter,
    ) -> Outlet {
        Outlet {
            queue: Mutex::default(),
            writer: Mutex::new(Writer { wire, framing, encoder, bytes: head, must_flush: true, sent_bytes }),
            wake_task: Notify::new(),
            is_closed: AtomicBool::new(false),
        }
    }

    /// Queues a message without blocking. Call [`Outlet::try_flush`] afterwards. Returns the message as the
    /// error if the stream is closed.
    #[expect(clippy::result_large_err, reason = "the message goes on to the next channel")]
    pub fn enqueue(&self, message: Message) -> Result<Enqueued, Message> {
        if self.is_closed() {
            return Err(message);
        }
        let mut queue = self.queue.lock();
        if !queue.has_room(payload_bytes(&message)) {
            return Ok(Enqueued::Dropped);
        }
        queue.enqueue(message);
        Ok(Enqueued::Queued)
    }

    /// Returns true if the queue would accept a message with a payload of `bytes`.
    pub fn has_room(&self, bytes: u64) -> bool {
        self.queue.lock().has_room(bytes)
    }

    /// Writes queued messages on the calling thread without blocking, and leaves the remainder to the
    /// stream's task.
    pub fn try_flush(&self) {
        match self.queue.lock().size() {
            None => return,
            Some(0..=LARGE) => {}
            Some(_) => return self.wake_task.notify_one(),
        }
        // If another thread holds the lock, it checks the queue afterwards.
        let Some(mut writer) = self.writer.try_lock() else { return };
        if !writer.is_idle() {
            // The stream's task is finishing a write, or has been woken to do so.
            return;
        }
        writer.encode(&self.queue);
        let written = writer.poll_write(&mut Context::from_waker(Waker::noop()), &mut { usize::MAX });
        drop(writer);
        match written {
            Poll::Ready(Ok(())) if self.is_empty() => {}
            Poll::Ready(Ok(())) | Poll::Pending => self.wake_task.notify_one(),
            Poll::Ready(Err(_)) => self.close(),
        }
    }

    /// Closes the stream. Messages that are already queued are still written.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        self.wake_task.notify_one();
    }

    /// Returns the types of the queued messages.
    #[cfg(test)]
    pub fn waiting(&self) -> Vec<raft::MessageType> {
        self.queue.lock().messages.iter().map(|message| message.kind).collect()
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    fn is_empty(&self) -> bool {
        self.queue.lock().messages.is_empty()
    }

    /// Runs the stream's task. Returns when the stream is closed, the peer disconnects, or a write times out.
    pub async fn serve(&self, timers: Timers) {
        let mut heartbeats = interval(timers.heartbeat_interval);
        heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while self.write_all(timers.write_timeout).await.is_some() && !self.is_closed() {
            tokio::select! {
                // Queued messages have priority over heartbeats.
                biased;
                () = self.wake_task.notified() => {}
                () = self.disconnected() => break,
                _ = heartbeats.tick() => self.writer.lock().heartbeat(),
            }
        }
        self.close();
        self.writer.lock().end();
    }

    /// Drains the queue. Returns `None` if a write fails or times out.
    async fn write_all(&self, limit: Duration) -> Option<()> {
        loop {
            let is_idle = {
                let mut writer = self.writer.lock();
                writer.encode(&self.queue);
                writer.is_idle()
            };
            if is_idle && self.is_empty() {
                return Some(());
            }
            let mut left = PIECE_BYTES;
            let writing = std::future::poll_fn(|cx| self.writer.lock().poll_write(cx, &mut left));
            timeout(limit, writing).await.ok()?.ok()?;
        }
    }

    /// Waits until the peer closes the connection or sends data, which the protocol forbids.
    async fn disconnected(&self) {
        std::future::poll_fn(|cx| {
            let mut byte = [0];
            let read = Pin::new(&mut self.writer.lock().wire).poll_read(cx, &mut ReadBuf::new(&mut byte));
            if !self.is_empty() {
                self.wake_task.notify_one();
            }
            read.map(drop)
        })
        .await;
    }
}

impl Queue {
    /// Returns the queued payload in bytes, or `None` if the queue is empty.
    fn size(&self) -> Option<u64> {
        (!self.messages.is_empty()).then_some(self.payload_bytes)
    }

    fn has_room(&self, bytes: u64) -> bool {
        self.messages.is_empty()
            || (self.messages.len() < QUEUE && self.payload_bytes.saturating_add(bytes) <= QUEUE_BYTES)
    }

    fn enqueue(&mut self, message: Message) {
        self.payload_bytes += payload_bytes(&message);
        self.messages.push_back(message);
    }

    fn dequeue(&mut self) -> Option<Message> {
        let message = self.messages.pop_front()?;
        self.payload_bytes -= payload_bytes(&message);
        Some(message)
    }
}

fn payload_bytes(message: &Message) -> u64 {
    let entries: u64 = message.entries.iter().map(raft::Entry::payload_bytes).sum();
    entries + message.context.len() as u64
}

impl Writer {
    fn is_idle(&self) -> bool {
        self.bytes.is_empty() && !self.must_flush
    }

    /// Encodes queued messages until the buffer holds [`BATCH_BYTES`] or the queue is empty.
    fn encode(&mut self, queue: &Mutex<Queue>) {
        let next = |bytes: &BytesMut| if bytes.len() < BATCH_BYTES { queue.lock().dequeue() } else { None };
        let Some(first) = next(&self.bytes) else { return };
        self.framed(|encoder, bytes| {
            encoder.message(&first, bytes);
            while let Some(message) = next(bytes) {
                encoder.message(&message, bytes);
            }
        });
    }

    fn heartbeat(&mut self) {
        self.framed(|encoder, bytes| encoder.heartbeat(bytes));
    }

    fn framed(&mut self, encode: impl FnOnce(&mut dyn Encode, &mut BytesMut)) {
        let before = self.bytes.len();
        if self.framing == Framing::Chunks {
            self.bytes.put_bytes(b'0', LEN_DIGITS);
            self.bytes.put_slice(b"\r\n");
        }
        let at = self.bytes.len();
        encode(self.encoder.as_mut(), &mut self.bytes);
        let len = self.bytes.len() - at;
        self.sent_bytes.inc_by(len as f64);
        if self.framing == Framing::Chunks {
            write!(&mut self.bytes[before..before + LEN_DIGITS], "{len:0LEN_DIGITS$x}")
                .expect("a chunk's length fits in LEN_DIGITS digits");
            self.bytes.put_slice(b"\r\n");
        }
    }

    /// Writes up to `limit` buffered bytes and flushes. Subtracts the bytes written from `limit`.
    fn poll_write(&mut self, cx: &mut Context<'_>, limit: &mut usize) -> Poll<io::Result<()>> {
        while !self.bytes.is_empty() && *limit > 0 {
            let len = self.bytes.len().min(*limit);
            let written = ready!(Pin::new(&mut self.wire).poll_write(cx, &self.bytes[..len]))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.bytes.advance(written);
            *limit -= written;
            self.must_flush = true;
        }
        if self.bytes.is_empty() && self.bytes.capacity() > 2 * BATCH_BYTES {
            // Large messages are rare, so free the oversized buffer.
            self.bytes = BytesMut::new();
        }
        ready!(Pin::new(&mut self.wire).poll_flush(cx))?;
        self.must_flush = false;
        Poll::Ready(Ok(()))
    }

    /// Sends the last chunk and shuts the connection down, unless a message is half written or the peer is
    /// not reading.
    fn end(&mut self) {
        if !self.is_idle() {
            return;
        }
        if self.framing == Framing::Chunks {
            self.bytes.put_slice(b"0\r\n\r\n");
        }
        let cx = &mut Context::from_waker(Waker::noop());
        if self.poll_write(cx, &mut { usize::MAX }).is_ready() {
            let _ = Pin::new(&mut self.wire).poll_shutdown(cx);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use raft::{Entry, Index, MessageType};
    use tokio::io::{AsyncReadExt, DuplexStream};
    use tokio::runtime::{Builder, Runtime};

    use super::*;
    use crate::codec::message::{MessageDecoder, MessageEncoder};
    use crate::codec::{Decode, Frame};

    const TIMERS: Timers =
        Timers { write_timeout: Duration::from_secs(60), heartbeat_interval: Duration::from_secs(3600) };

    fn runtime() -> Runtime {
        Builder::new_current_thread().enable_all().build().unwrap()
    }

    fn outlet(framing: Framing, pipe_bytes: usize) -> (Arc<Outlet>, FarEnd) {
        let (wire, pipe) = tokio::io::duplex(pipe_bytes);
        let sent_bytes = Counter::new("bytes", "sent").unwrap();
        let head = BytesMut::from("head");
        let outlet = Outlet::new(Box::new(wire), head, framing, Box::new(MessageEncoder), sent_bytes);
        (Arc::new(outlet), FarEnd { pipe, decoder: MessageDecoder::default() })
    }

    fn message(index: u64, payload: usize) -> Message {
        let entry = Entry { data: Bytes::from(vec![7; payload]), ..Entry::default() };
        let entries = if payload > 0 { vec![entry] } else { Vec::new() };
        Message { index: Index(index), entries, ..Message::new(MessageType::App, 2) }
    }

    /// The receiving end of the stream.
    struct FarEnd {
        pipe: DuplexStream,
        decoder: MessageDecoder,
    }

    impl FarEnd {
        async fn read(&mut self, len: usize) -> Vec<u8> {
            let mut bytes = vec![0; len];
            self.pipe.read_exact(&mut bytes).await.unwrap();
            bytes
        }

        /// Returns the index of the next message, skipping heartbeats.
        async fn next(&mut self) -> u64 {
            loop {
                match self.decoder.next().unwrap() {
                    Some(Frame::Message(message)) => return message.index.0,
                    Some(Frame::Heartbeat | Frame::Note(_)) => {}
                    None => {
                        let mut bytes = BytesMut::new();
                        assert!(self.pipe.read_buf(&mut bytes).await.unwrap() > 0, "the stream has ended");
                        self.decoder.feed(bytes.freeze());
                    }
                }
            }
        }

        /// Returns the index of the next message if it has already arrived.
        fn next_now(&mut self) -> Option<u64> {
            let next = std::pin::pin!(self.next());
            match next.poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(index) => Some(index),
                Poll::Pending => None,
            }
        }
    }

    fn send(outlet: &Outlet, index: u64, payload: usize) {
        assert_eq!(outlet.enqueue(message(index, payload)), Ok(Enqueued::Queued));
        outlet.try_flush();
    }

    #[test]
    fn the_sending_thread_writes_small_messages() {
        runtime().block_on(async {
            let (outlet, mut far_end) = outlet(Framing::Plain, 1 << 20);
            // No message is written until the task has written the head.
            send(&outlet, 1, 10);
            assert_eq!(outlet.waiting().len(), 1);
            let serving = outlet.clone();
            tokio::spawn(async move { serving.serve(TIMERS).await });
            assert_eq!(far_end.read(4).await, b"head");
            assert_eq!(far_end.next().await, 1);
            send(&outlet, 2, 0);
            send(&outlet, 3, 1000);
            // The stream's task has not run since, so `send` wrote both messages.
            assert_eq!((far_end.next_now(), far_end.next_now()), (Some(2), Some(3)));
            send(&outlet, 4, LARGE as usize + 1);
            assert_eq!(far_end.next_now(), None);
            assert_eq!(far_end.next().await, 4);
        });
    }

    #[test]
    fn the_task_finishes_partial_writes() {
        runtime().block_on(async {
            let (outlet, mut far_end) = outlet(Framing::Plain, 64);
            let serving = outlet.clone();
            tokio::spawn(async move { serving.serve(TIMERS).await });
            assert_eq!(far_end.read(4).await, b"head");
            for index in 1..=100 {
                send(&outlet, index, 50);
            }
            for index in 1..=100 {
                assert_eq!(far_end.next().await, index);
            }
        });
    }

    #[test]
    fn concurrent_senders_leave_no_message_queued() {
        const EACH: u64 = 2_000;
        let (outlet, mut far_end) = outlet(Framing::Plain, 4096);
        let senders: Vec<_> = (0..4)
            .map(|_| {
                let outlet = outlet.clone();
                std::thread::spawn(move || {
                    for index in 0..EACH {
                        while outlet.enqueue(message(index, 20)) == Ok(Enqueued::Dropped) {
                            std::thread::yield_now();
                        }
                        outlet.try_flush();
                    }
                })
            })
            .collect();
        runtime().block_on(async {
            tokio::spawn(async move { outlet.serve(TIMERS).await });
            far_end.read(4).await;
            for _ in 0..4 * EACH {
                far_end.next().await;
            }
        });
        for sender in senders {
            sender.join().unwrap();
        }
    }

    #[test]
    fn a_stalled_or_disconnected_peer_closes_the_stream() {
        runtime().block_on(async {
            let (deaf, _far_end) = outlet(Framing::Plain, 16);
            send(&deaf, 1, 100);
            deaf.serve(Timers { write_timeout: Duration::from_millis(10), ..TIMERS }).await;
            assert!(deaf.enqueue(message(2, 0)).is_err());

            let (left, far_end) = outlet(Framing::Plain, 1024);
            drop(far_end);
            left.serve(TIMERS).await;
            assert!(left.enqueue(message(1, 0)).is_err());
        });
    }

    /// Compat: since 3.7.5, etcd closes a stream that is silent for its read timeout.
    #[test]
    fn an_idle_stream_keeps_sending_heartbeats() {
        runtime().block_on(async {
            let (outlet, mut far_end) = outlet(Framing::Plain, 1024);
            let mut expected = BytesMut::from("head");
            (0..3).for_each(|_| MessageEncoder.heartbeat(&mut expected));
            tokio::select! {
                () = outlet.serve(Timers { heartbeat_interval: Duration::from_millis(1), ..TIMERS }) => panic!("ended"),
                bytes = far_end.read(expected.len()) => assert_eq!(bytes, expected),
            }
        });
    }

    #[test]
    fn the_last_chunk_follows_all_queued_messages() {
        let chunk = |encode: &dyn Fn(&mut BytesMut)| {
            let mut bytes = BytesMut::new();
            encode(&mut bytes);
            [format!("{:08x}\r\n", bytes.len()).as_bytes(), &bytes, b"\r\n"].concat()
        };
        let heartbeat = chunk(&|bytes| MessageEncoder.heartbeat(bytes));
        let last = chunk(&|bytes| MessageEncoder.message(&message(1, 100), bytes));
        runtime().block_on(async {
            let (outlet, mut far_end) = outlet(Framing::Chunks, 1024);
            let serving = outlet.clone();
            let served = tokio::spawn(async move { serving.serve(TIMERS).await });
            assert_eq!(far_end.read(4).await, b"head");
            assert_eq!(far_end.read(heartbeat.len()).await, heartbeat);
            assert_eq!(outlet.enqueue(message(1, 100)), Ok(Enqueued::Queued));
            outlet.close();
            assert!(outlet.enqueue(message(2, 100)).is_err());
            served.await.unwrap();
            assert_eq!(far_end.read(last.len()).await, last);
            assert_eq!(far_end.read(5).await, b"0\r\n\r\n");
        });
    }

    #[test]
    fn the_byte_limit_does_not_apply_to_an_empty_queue() {
        let half = || {
            let entry =
                raft::Entry { data: vec![0; QUEUE_BYTES as usize / 2].into(), ..raft::Entry::default() };
            Message { entries: vec![entry], ..Message::new(raft::MessageType::Prop, 1) }
        };
        let mut queue = Queue::default();
        assert!(queue.has_room(u64::MAX));
        queue.enqueue(half());
        let left = QUEUE_BYTES - payload_bytes(&half());
        assert!(queue.has_room(left) && !queue.has_room(left + 1));
        queue.dequeue();
        assert!(queue.has_room(u64::MAX));
    }
}
