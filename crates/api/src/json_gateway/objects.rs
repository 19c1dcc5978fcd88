//! Splits a request body into JSON objects as it arrives.
//!
//! This module only finds the end of each object; `serde_json` parses it. That library's stream reader cannot
//! resume an incomplete object, so it would parse a large request again after every piece.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body::Body as _;
use hyper::body::Incoming;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::time::{Instant, timeout, timeout_at};

use crate::grpc::{Code, Status};

/// Objects up to this size are exempt from the memory budget and the time limit.
const SMALL_BYTES: usize = 64 << 10;
/// The memory budget in KiB for all large objects. When it is used up, they fail with "too many requests".
static MEMORY: Semaphore = Semaphore::const_new(256 << 10);
/// Time limit for receiving a large object.
const LARGE_TIME_MAX: Duration = Duration::from_secs(60);

/// Maximum number of objects, arrays and commas in a request. Two bytes of JSON can become a message of
/// hundreds of bytes.
const PARTS_MAX: usize = 64 << 10;

/// Limits for draining an unwanted body. Without draining, the client may see a reset instead of the
/// response.
const DISCARDED_BYTES_MAX: usize = 64 << 20;
const DISCARD_TIME_MAX: Duration = Duration::from_secs(10);

/// The source of a request's JSON: an HTTP body or WebSocket messages.
pub(super) enum Source {
    Body(Incoming),
    Messages(mpsc::Receiver<Bytes>),
}

impl Source {
    /// Polls for the next piece of input. Returns `None` at the end.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, hyper::Error>>> {
        match self {
            Source::Body(body) => Pin::new(body)
                .poll_frame(cx)
                .map(|frame| frame.map(|frame| frame.map(|frame| frame.into_data().unwrap_or_default()))),
            Source::Messages(messages) => messages.poll_recv(cx).map(|message| message.map(Ok)),
        }
    }
}

pub(super) struct Objects {
    /// `None` after the end of the input.
    source: Option<Source>,
    text: BytesMut,
    scan: Scan,
    /// Maximum size of one object in bytes.
    limit: usize,
    /// The reserved memory and the deadline of the large object that is being received, if any.
    large: Option<(SemaphorePermit<'static>, Instant)>,
}

pub(super) struct Object {
    pub(super) text: Bytes,
    _memory: Option<SemaphorePermit<'static>>,
}

impl Objects {
    pub(super) fn new(source: Source, limit: usize) -> Objects {
        Objects { source: Some(source), text: BytesMut::new(), scan: Scan::default(), limit, large: None }
    }

    /// Returns the next object without validating its contents, or `None` after the last one.
    ///
    /// # Errors
    /// Fails if the input is not an object, is truncated, is too large or arrives too slowly.
    pub(super) async fn next(&mut self) -> Result<Option<Object>, Status> {
        loop {
            if let Some(end) = self.scan.end(&self.text)? {
                self.scan = Scan::default();
                let memory = self.large.take().map(|(memory, _)| memory);
                return Ok(Some(Object { text: self.text.split_to(end).freeze(), _memory: memory }));
            }
            if self.text.len() > self.limit {
                return Err(too_large(format!("more than {} bytes of JSON", self.limit)));
            }
            match self.read().await? {
                Some(data) => self.text.extend_from_slice(&data),
                None if self.scan.has_begun() => return Err(invalid_json("unexpected EOF")),
                None => return Ok(None),
            }
        }
    }

    /// Reads the next piece of input. Returns `None` at the end.
    async fn read(&mut self) -> Result<Option<Bytes>, Status> {
        self.reserve_memory()?;
        let Some(source) = &mut self.source else { return Ok(None) };
        let piece = poll_fn(|cx| source.poll(cx));
        let piece = match &self.large {
            None => piece.await,
            Some((_, until)) => {
                timeout_at(*until, piece).await.map_err(|_| invalid_json("timed out reading the body"))?
            }
        };
        match piece {
            None => {
                self.source = None;
                Ok(None)
            }
            Some(Ok(piece)) => Ok(Some(piece)),
            // The client has disconnected and will not see this status.
            Some(Err(_)) => Err(Status::new(Code::Canceled, "context canceled")),
        }
    }

    /// Reserves memory from the shared budget for the received part of a large object.
    fn reserve_memory(&mut self) -> Result<(), Status> {
        let wanted = if self.text.len() > SMALL_BYTES { self.text.len() >> 10 } else { 0 };
        let held = self.large.as_ref().map_or(0, |(memory, _)| memory.num_permits());
        if wanted <= held {
            return Ok(());
        }
        // Reserve extra, so that not every piece needs a reservation.
        let more = u32::try_from(wanted - held + (SMALL_BYTES >> 10)).unwrap_or(u32::MAX);
        let more = MEMORY.try_acquire_many(more).map_err(|_| server::Error::TooManyRequests)?;
        match &mut self.large {
            Some((memory, _)) => memory.merge(more),
            None => self.large = Some((more, Instant::now() + LARGE_TIME_MAX)),
        }
        Ok(())
    }

    /// Drains the rest of an HTTP body, up to a size and time limit. WebSocket messages need no draining.
    pub(super) async fn discard(mut self) {
        if let Some(Source::Messages(_)) = self.source {
            return;
        }
        self.text.clear();
        self.large = None;
        let mut room = DISCARDED_BYTES_MAX;
        let to_the_end = async {
            while let Ok(Some(data)) = self.read().await
                && room > data.len()
            {
                room -= data.len();
            }
        };
        timeout(DISCARD_TIME_MAX, to_the_end).await.ok();
    }
}

/// Returns the status for malformed JSON. Compat: the code is etcd's, but the text is our own.
pub(super) fn invalid_json(why: impl std::fmt::Display) -> Status {
    Status::new(Code::InvalidArgument, format!("invalid JSON request: {why}"))
}

fn too_large(excess: String) -> Status {
    Status::new(Code::ResourceExhausted, format!("request is too large: {excess}"))
}

/// The position and nesting state of the search for an object's end.
#[derive(Default)]
struct Scan {
    at: usize,
    depth: usize,
    parts: usize,
    in_string: bool,
    escaped: bool,
}

impl Scan {
    fn has_begun(&self) -> bool {
        self.depth > 0
    }

    /// Returns the end of the first object, or `None` if it is incomplete. The scan resumes where it stopped,
    /// so `text` must extend the text of the previous call.
    fn end(&mut self, text: &[u8]) -> Result<Option<usize>, Status> {
        for byte in &text[self.at..] {
            self.at += 1;
            match byte {
                _ if self.escaped => self.escaped = false,
                b'\\' if self.in_string => self.escaped = true,
                b'"' if self.has_begun() => self.in_string = !self.in_string,
                _ if self.in_string => {}
                b',' if self.has_begun() => self.count_part()?,
                b'{' => {
                    self.depth += 1;
                    self.count_part()?;
                }
                b'[' if self.has_begun() => {
                    self.depth += 1;
                    self.count_part()?;
                }
                b'}' | b']' if self.has_begun() => {
                    self.depth -= 1;
                    if !self.has_begun() {
                        return Ok(Some(self.at));
                    }
                }
                _ if self.has_begun() || byte.is_ascii_whitespace() => {}
                _ => return Err(invalid_json("expected \"{\"")),
            }
        }
        Ok(None)
    }

    fn count_part(&mut self) -> Result<(), Status> {
        self.parts += 1;
        if self.parts > PARTS_MAX {
            Err(too_large(format!("more than {PARTS_MAX} JSON elements")))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Splits `text` into objects, feeding the scanner one byte at a time.
    fn cut(text: &str) -> Result<Vec<&str>, Status> {
        let (mut objects, mut begin, mut scan) = (Vec::new(), 0, Scan::default());
        for seen in 1..=text.len() {
            if let Some(end) = scan.end(&text.as_bytes()[begin..seen])? {
                objects.push(&text[begin..begin + end]);
                (begin, scan) = (begin + end, Scan::default());
            }
        }
        Ok(objects)
    }

    #[test]
    fn objects_end_where_their_last_brace_is() {
        assert_eq!(cut("{} {\"a\":[{}]}\n").unwrap(), ["{}", " {\"a\":[{}]}"]);
        let tricky = r#"{"a":"}\"\\","b":["]"]}"#;
        assert_eq!(cut(tricky).unwrap(), [tricky]);
        assert!(cut("{\"a\":1").unwrap().is_empty());
        for no_object in ["[]", "null", "1", "\"{}\"", "}", "{}x"] {
            assert_eq!(cut(no_object).unwrap_err().code, Code::InvalidArgument, "{no_object}");
        }
    }

    #[test]
    fn the_number_of_elements_is_limited() {
        let objects = |count: usize| format!("{{\"compare\":[{}{{}}]}}", "{},".repeat(count));
        assert_eq!(cut(&objects(PARTS_MAX / 2 - 2)).unwrap().len(), 1);
        assert_eq!(cut(&objects(PARTS_MAX / 2)).unwrap_err().code, Code::ResourceExhausted);
    }
}
