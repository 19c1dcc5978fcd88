//! Framing of raft messages on the two streams.
//!
//! | stream | frame |
//! |---|---|
//! | [`message`] | length (8 bytes, big-endian), message |
//! | [`msgapp`] | type byte, then nothing (heartbeat), entries only, or a whole message |
//!
//! Decoders buffer only bytes that have arrived. A length prefix never reserves memory.

pub mod message;
pub mod msgapp;
pub mod note;

use std::fmt;

use bytes::{Buf, Bytes, BytesMut};
use raft::Message;
use raft::codec::CodecError;
use server::Note;

/// Maximum size of a message on a stream. Source: etcd `server/etcdserver/api/rafthttp/msg_codec.go`.
pub const MESSAGE_BYTES_MAX: u64 = 512 << 20;

/// A decoded frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// A keep-alive of the stream. It is not passed to raft.
    Heartbeat,
    Message(Box<Message>),
    Note(Note),
}

/// A violation of the stream protocol.
#[derive(Debug, PartialEq, Eq)]
pub enum FrameError {
    TooLong { announced: u64 },
    UnknownType { kind: u8 },
    Codec(CodecError),
}

impl fmt::Display for FrameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FrameError::TooLong { announced } => {
                write!(f, "a message of {announced} bytes is longer than {MESSAGE_BYTES_MAX}")
            }
            FrameError::UnknownType { kind } => write!(f, "a frame of the unknown type {kind}"),
            FrameError::Codec(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for FrameError {}

impl From<CodecError> for FrameError {
    fn from(error: CodecError) -> FrameError {
        FrameError::Codec(error)
    }
}

/// Turns frames into bytes.
pub trait Encode: Send + 'static {
    fn message(&mut self, message: &Message, out: &mut BytesMut);
    fn heartbeat(&mut self, out: &mut BytesMut);
}

/// Turns bytes into frames.
pub trait Decode: Send + 'static {
    /// Buffers received bytes.
    fn feed(&mut self, bytes: Bytes);

    /// Returns the next frame, or `None` if more bytes are needed.
    ///
    /// # Errors
    /// Fails on a malformed frame. The decoder cannot recover, so the caller must close the stream.
    fn next(&mut self) -> Result<Option<Frame>, FrameError>;
}

/// Received bytes that are not decoded yet.
#[derive(Default)]
struct Inflow {
    bytes: BytesMut,
}

impl Inflow {
    fn feed(&mut self, bytes: Bytes) {
        // Copy on purpose: entries stay in the log for a long time, and even a small one would keep a whole
        // connection buffer alive.
        self.bytes.extend_from_slice(&bytes);
    }

    /// Returns the big-endian `u64` at `offset`, or `None` if it has not arrived yet.
    fn number_at(&self, offset: usize) -> Option<u64> {
        let bytes = self.bytes.get(offset..offset + 8)?;
        Some(u64::from_be_bytes(bytes.try_into().expect("eight bytes")))
    }

    fn len(&self) -> usize {
        self.bytes.len()
    }

    fn skip(&mut self, len: usize) {
        self.bytes.advance(len);
    }

    fn take(&mut self, len: usize) -> Bytes {
        self.bytes.split_to(len).freeze()
    }
}

fn checked_len(announced: u64) -> Result<usize, FrameError> {
    match usize::try_from(announced) {
        Ok(len) if announced <= MESSAGE_BYTES_MAX => Ok(len),
        _ => Err(FrameError::TooLong { announced }),
    }
}
