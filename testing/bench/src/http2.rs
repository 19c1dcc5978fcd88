//! A minimal gRPC client for load generation: one socket, many calls, pre-encoded headers.
//!
//! It shares the CPU with the server, so it does as little as possible. Response headers are not decoded: a
//! call that ends without a message counts as failed. Messages are only counted, unless the caller requests
//! them.

use std::collections::{HashMap, VecDeque};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::{Duration, Instant};

use crate::socket::{Endpoint, Socket};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER: usize = 9;
/// The receive window of a stream, in bytes. Go's client grows its window to this size on loopback.
const STREAM_WINDOW: u32 = 4 << 20;
/// The receive window of a connection, in bytes.
const CONNECTION_WINDOW: u32 = 16 << 20;
/// The server's initial window, for both streams and connections.
const SEND_WINDOW: i64 = 65_535;
/// The largest frame payload that every server accepts.
const MAX_FRAME: usize = 16_384;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const INITIAL_WINDOW_SIZE: u8 = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    /// Count the response bytes and discard them.
    Nothing,
    /// Give each whole message to the caller.
    Messages,
}

/// A response message, or the end of a call, for `client`. A failed call ends with zero `bytes`.
pub enum Event<'a> {
    Message { client: usize, message: &'a [u8] },
    End { client: usize, started: Instant, bytes: u64 },
}

struct Call {
    client: usize,
    started: Instant,
    keep: Keep,
    bytes: u64,
    partial: Vec<u8>,
    /// Bytes received since the last window update.
    taken: u32,
    /// Bytes sent, less the server's window updates.
    unacknowledged: i64,
}

/// The part of a request that is not yet framed.
struct Unsent {
    stream: u32,
    bytes: Vec<u8>,
    last: bool,
}

pub struct Connection {
    /// The deadline that new calls announce, in whole seconds.
    pub timeout: Option<Duration>,
    socket: Socket,
    /// The `:scheme` header, as an index into the static HPACK table.
    scheme: u8,
    out: Vec<u8>,
    input: Vec<u8>,
    /// Bytes of `input` that were read but not yet used: `input[used..filled]`.
    used: usize,
    filled: usize,
    calls: HashMap<u32, Call>,
    next_stream: u32,
    /// The headers in the server's HPACK dynamic table, oldest first.
    remembered: Vec<Vec<u8>>,
    taken: u32,
    send_window: i64,
    /// The server's initial window for streams.
    stream_send_window: i64,
    unsent: VecDeque<Unsent>,
}

impl Connection {
    pub fn open(endpoint: &Endpoint) -> io::Result<Connection> {
        let mut socket = Socket::connect(endpoint)?;
        let mut out = PREFACE.to_vec();
        frame(
            &mut out,
            SETTINGS,
            0,
            0,
            &[&[0, INITIAL_WINDOW_SIZE][..], &STREAM_WINDOW.to_be_bytes()[..]].concat(),
        );
        frame(&mut out, WINDOW_UPDATE, 0, 0, &(CONNECTION_WINDOW - 65_535).to_be_bytes());
        // Servers close a connection if its preface is late.
        socket.send(&out)?;
        out.clear();
        Ok(Connection {
            timeout: None,
            socket,
            scheme: if endpoint.tls.is_some() { 0x87 } else { 0x86 },
            out,
            input: vec![0; 256 << 10],
            used: 0,
            filled: 0,
            calls: HashMap::new(),
            next_stream: 1,
            remembered: Vec::new(),
            taken: 0,
            send_window: SEND_WINDOW,
            stream_send_window: SEND_WINDOW,
            unsent: VecDeque::new(),
        })
    }

    /// Starts a call and queues its first message. Set `last` if no more messages follow. Returns the stream
    /// id.
    pub fn start(&mut self, client: usize, path: &str, message: &[u8], keep: Keep, last: bool) -> u32 {
        let stream = self.next_stream;
        self.next_stream += 2;
        let mut block = vec![0x83, self.scheme]; // POST
        self.header(&mut block, 0x44, b"", path.as_bytes());
        self.header(&mut block, 0x41, b"", b"127.0.0.1");
        self.header(&mut block, 0x5f, b"", b"application/grpc");
        self.header(&mut block, 0x40, b"te", b"trailers");
        if let Some(timeout) = self.timeout {
            self.header(&mut block, 0x40, b"grpc-timeout", format!("{}S", timeout.as_secs()).as_bytes());
        }
        frame(&mut self.out, HEADERS, END_HEADERS, stream, &block);
        let call = Call {
            client,
            started: Instant::now(),
            keep,
            bytes: 0,
            partial: Vec::new(),
            taken: 0,
            unacknowledged: 0,
        };
        self.calls.insert(stream, call);
        self.send(stream, message, last);
        stream
    }

    /// Queues a message on a call.
    pub fn send(&mut self, stream: u32, message: &[u8], last: bool) {
        let bytes = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
        self.unsent.push_back(Unsent { stream, bytes, last });
        self.frame_unsent();
    }

    /// Frames queued messages in order, as far as the server's windows allow.
    fn frame_unsent(&mut self) {
        while let Some(Unsent { stream, bytes, last }) = self.unsent.front_mut() {
            let Some(call) = self.calls.get_mut(stream) else {
                self.unsent.pop_front();
                continue;
            };
            let window = self.send_window.min(self.stream_send_window - call.unacknowledged);
            if window <= 0 {
                return;
            }
            let length = bytes.len().min(MAX_FRAME).min(window as usize);
            let flags = if *last && length == bytes.len() { END_STREAM } else { 0 };
            frame(&mut self.out, DATA, flags, *stream, &bytes[..length]);
            self.send_window -= length as i64;
            call.unacknowledged += length as i64;
            bytes.drain(..length);
            if bytes.is_empty() {
                self.unsent.pop_front();
            }
        }
    }

    /// Encodes a header: as a literal the first time, and by its HPACK index afterwards.
    fn header(&mut self, block: &mut Vec<u8>, literal: u8, name: &[u8], value: &[u8]) {
        let mut text = vec![literal];
        if !name.is_empty() {
            text.push(name.len() as u8);
            text.extend_from_slice(name);
        }
        text.push(value.len() as u8);
        text.extend_from_slice(value);
        match self.remembered.iter().position(|known| *known == text) {
            Some(position) => block.push(0x80 | (62 + (self.remembered.len() - 1 - position)) as u8),
            None => {
                block.extend_from_slice(&text);
                self.remembered.push(text);
            }
        }
    }

    /// Writes all queued bytes.
    pub fn flush(&mut self) -> io::Result<()> {
        if !self.out.is_empty() {
            self.socket.send(&self.out)?;
        }
        self.out.clear();
        Ok(())
    }

    /// Reads once from the socket, which must be readable, and calls `on` for each event.
    pub fn receive(&mut self, mut on: impl FnMut(&mut Connection, Event<'_>)) -> io::Result<()> {
        let count = self.socket.receive(&mut self.input[self.filled..])?;
        self.filled += count.ok_or_else(|| io::Error::new(ErrorKind::UnexpectedEof, "the server hung up"))?;
        // Move the buffer out, so that `on` can borrow the connection.
        let input = std::mem::take(&mut self.input);
        let result = self.frames(&input, &mut on);
        self.input = input;
        self.input.copy_within(self.used..self.filled, 0);
        self.filled -= self.used;
        self.used = 0;
        self.frame_unsent();
        result
    }

    fn frames(&mut self, input: &[u8], on: &mut impl FnMut(&mut Connection, Event<'_>)) -> io::Result<()> {
        while self.filled - self.used >= FRAME_HEADER {
            let header = &input[self.used..self.used + FRAME_HEADER];
            let length = u32::from_be_bytes([0, header[0], header[1], header[2]]) as usize;
            let (kind, flags) = (header[3], header[4]);
            let stream = u32::from_be_bytes([header[5], header[6], header[7], header[8]]);
            let end = self.used + FRAME_HEADER + length;
            if end > self.filled {
                break;
            }
            let payload = &input[self.used + FRAME_HEADER..end];
            self.used = end;
            match kind {
                DATA => self.data(stream, payload, on),
                SETTINGS if flags & ACK == 0 => self.apply_settings(payload),
                PING if flags & ACK == 0 => frame(&mut self.out, PING, ACK, 0, payload),
                WINDOW_UPDATE if length == 4 => {
                    let more = u32::from_be_bytes([payload[0], payload[1], payload[2], payload[3]]);
                    if stream == 0 {
                        self.send_window += i64::from(more);
                    } else if let Some(call) = self.calls.get_mut(&stream) {
                        call.unacknowledged -= i64::from(more);
                    }
                }
                RST_STREAM if !self.calls.contains_key(&stream) => {}
                RST_STREAM | GOAWAY => {
                    let text = format!("frame {kind}: {}", String::from_utf8_lossy(payload));
                    return Err(io::Error::other(text));
                }
                _ => {}
            }
            if matches!(kind, DATA | HEADERS) && flags & END_STREAM != 0 {
                let Some(call) = self.calls.remove(&stream) else { continue };
                on(self, Event::End { client: call.client, started: call.started, bytes: call.bytes });
            }
        }
        Ok(())
    }

    fn apply_settings(&mut self, payload: &[u8]) {
        for setting in payload.as_chunks::<6>().0 {
            if let [0, INITIAL_WINDOW_SIZE, size @ ..] = *setting {
                self.stream_send_window = u32::from_be_bytes(size).into();
            }
        }
        frame(&mut self.out, SETTINGS, ACK, 0, &[]);
    }

    fn data(&mut self, stream: u32, payload: &[u8], on: &mut impl FnMut(&mut Connection, Event<'_>)) {
        let length = payload.len() as u32;
        grant(&mut self.out, &mut self.taken, length, 0, CONNECTION_WINDOW / 4);
        let Some(call) = self.calls.get_mut(&stream) else { return };
        call.bytes += u64::from(length);
        grant(&mut self.out, &mut call.taken, length, stream, STREAM_WINDOW / 4);
        if call.keep == Keep::Nothing {
            return;
        }
        let client = call.client;
        let mut partial = std::mem::take(&mut call.partial);
        let mut rest: &[u8] = if partial.is_empty() {
            payload
        } else {
            partial.extend_from_slice(payload);
            &partial
        };
        while let Some(size) = rest.get(1..5) {
            let size = u32::from_be_bytes([size[0], size[1], size[2], size[3]]) as usize;
            let Some(message) = rest.get(5..5 + size) else { break };
            on(self, Event::Message { client, message });
            rest = &rest[5 + size..];
        }
        if partial.is_empty() {
            partial = rest.to_vec();
        } else {
            let used = partial.len() - rest.len();
            partial.drain(..used);
        }
        if let Some(call) = self.calls.get_mut(&stream) {
            call.partial = partial;
        }
    }
}

impl AsFd for Connection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Queues a window update once `step` bytes have been received.
fn grant(out: &mut Vec<u8>, taken: &mut u32, length: u32, stream: u32, step: u32) {
    *taken += length;
    if *taken >= step {
        frame(out, WINDOW_UPDATE, 0, stream, &taken.to_be_bytes());
        *taken = 0;
    }
}

fn frame(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    frame_header(out, kind, flags, stream, payload.len());
    out.extend_from_slice(payload);
}

fn frame_header(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, length: usize) {
    out.extend_from_slice(&(length as u32).to_be_bytes()[1..]);
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
}
