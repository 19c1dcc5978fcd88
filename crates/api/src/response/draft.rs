//! The response to a read, before it has room in the budget. A response of one piece is encoded at once. A larger
//! one keeps references to its records.

use std::sync::Arc;

use bytes::BytesMut;
use mvcc::{RangeResult, RangeSize};

use super::delivery::{Delivery, Progress, Unsent};
use super::segments::Segments;
use crate::budget::{Budget, Growth, Room, SHORT_BYTES_MAX};
use crate::grpc::framing::Encoding;
use crate::grpc::message::{PIECE_BYTES, PREFIX_BYTES};
use crate::grpc::{Message, Status};

/// The pieces of one response that the connection buffers.
pub(super) const BUFFERED_BYTES: usize = 4 * PIECE_BYTES;

pub(crate) struct Draft {
    payload_len: usize,
    log_count: i64,
    segments: Segments,
    /// The encoded bytes after `segments`. For a response of one piece, this is the whole message.
    pub(super) fields: BytesMut,
    memory_bytes: usize,
    file_bytes: usize,
    /// A record is encoded whole, even if it is larger than a piece.
    largest_record_bytes: usize,
}

impl Draft {
    /// Starts a response, to which the caller must add exactly `payload_len` bytes.
    pub(super) fn new(payload_len: usize, log_count: i64) -> Draft {
        let fields = if payload_len <= PIECE_BYTES {
            Message::begin(payload_len, payload_len)
        } else {
            BytesMut::new()
        };
        Draft {
            payload_len,
            log_count,
            segments: Segments::default(),
            fields,
            memory_bytes: 0,
            file_bytes: 0,
            largest_record_bytes: 0,
        }
    }

    fn is_one_piece(&self) -> bool {
        self.payload_len <= PIECE_BYTES
    }

    /// Appends the field `kvs` of a `RangeResponse`.
    pub(super) fn put_records(&mut self, result: RangeResult, size: RangeSize) {
        if self.is_one_piece() {
            return (0..result.records.len()).for_each(|at| result.write_kv(at, &mut self.fields));
        }
        self.segments.push_encoded(self.fields.split().freeze());
        self.segments.push_records(result);
        self.memory_bytes += size.memory_bytes;
        self.file_bytes += size.file_bytes;
        self.largest_record_bytes = self.largest_record_bytes.max(size.largest_record_bytes);
    }

    /// Returns the room that [`Draft::deliver`] needs.
    pub(super) fn needed_bytes(&self, encoding: Encoding) -> usize {
        match encoding {
            _ if self.is_one_piece() => 0,
            Encoding::Identity => BUFFERED_BYTES + self.memory_bytes + self.largest_record_bytes,
            // The prefix states the compressed length, so the whole message is compressed in advance.
            Encoding::Gzip => BUFFERED_BYTES + self.memory_bytes + self.payload_len,
        }
    }

    /// Finishes a small read without waiting for room. Returns `None` if it needs too much memory for that,
    /// or must be compressed on another thread.
    pub(crate) fn deliver_small(
        self,
        budget: &Arc<Budget>,
        encoding: Encoding,
        progress: impl FnOnce() -> Progress,
    ) -> Result<Option<Message>, Status> {
        if self.is_one_piece() {
            return Ok(Some(self.into_piece()));
        }
        let bytes = self.needed_bytes(encoding);
        if bytes > SHORT_BYTES_MAX || encoding == Encoding::Gzip {
            return Ok(None);
        }
        self.deliver(budget.charge(bytes), Encoding::Identity, progress()).map(Some)
    }

    /// Returns a message that holds `room` until the client has taken it. Compresses on the calling thread.
    pub(super) fn deliver(
        self,
        mut room: Room,
        encoding: Encoding,
        progress: Progress,
    ) -> Result<Message, Status> {
        if self.is_one_piece() {
            return Ok(self.into_piece());
        }
        let Draft { payload_len, mut segments, file_bytes, .. } = self;
        segments.push_encoded(self.fields.freeze());
        let send = |unsent| {
            Message::from_source(payload_len, Box::new(Delivery::start(unsent, progress)))
                .counting(self.log_count)
        };
        if encoding == Encoding::Identity {
            return Ok(send(Unsent { segments, bytes: payload_len, file_bytes, room }));
        }
        let frame = Message::from_source(payload_len, Box::new(segments)).gzip()?.into_frame();
        let (mut segments, bytes) = (Segments::default(), frame.len() - PREFIX_BYTES);
        segments.push_encoded(frame.slice(PREFIX_BYTES..));
        room.resize(BUFFERED_BYTES + bytes, Growth::Always);
        Ok(send(Unsent { segments, bytes, file_bytes: 0, room }).precompressed(bytes))
    }

    fn into_piece(self) -> Message {
        Message::finish(self.payload_len, self.fields).counting(self.log_count)
    }
}
