//! The `RangeStream` RPC: one range returned in chunks, all read at the same revision.

use crate::error::MvccError;
use crate::key_range::Key;
use crate::range::{RangeQuery, RangeResult, ReadAt, Want};
use crate::revision::Revision;
use crate::view::View;

/// Keys in the first chunk. Source: etcd 3.7 `etcdserver/v3_server.go`.
const FIRST_CHUNK_LEN: usize = 10;

/// The position of a streamed range. Each chunk is read from the then-current view, so a slow client pins no
/// state. Its revision may be compacted in the meantime instead.
#[derive(Clone)]
pub struct RangeStream {
    query: RangeQuery,
    /// Target size of a chunk's `kvs` field.
    chunk_size_bytes: usize,
    chunk_len: usize,
    /// Keys that the client's limit still allows.
    left: usize,
    sent: usize,
    /// The store's revision when the stream began, for the last chunk's header.
    revision: Option<Revision>,
    state: State,
}

#[derive(Clone, PartialEq, Eq)]
enum State {
    Running,
    Finished,
}

pub struct StreamChunk {
    /// Only its records are meant for the client. `last` has the `count`, `more` and `revision` of the whole stream.
    pub result: RangeResult,
    /// Totals of the stream. Only the last chunk has them.
    pub last: Option<LastChunk>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastChunk {
    pub revision: Revision,
    pub count: usize,
    pub more: bool,
}

impl RangeStream {
    /// Starts a stream. `query` must have no filters and no sort; `api` rejects those. Etcd uses its request
    /// size limit as the chunk size.
    pub fn new(query: RangeQuery, chunk_size_bytes: usize) -> RangeStream {
        let left = query.limit.unwrap_or(usize::MAX);
        let chunk_len = FIRST_CHUNK_LEN.min(left);
        let (sent, revision) = (0, None);
        RangeStream { query, chunk_size_bytes, chunk_len, left, sent, revision, state: State::Running }
    }

    /// Returns the query of the next chunk, or `None` after the last one.
    pub fn next_query(&self) -> Option<RangeQuery> {
        (self.state == State::Running)
            .then(|| RangeQuery { limit: Some(self.chunk_len), ..self.query.clone() })
    }

    /// Returns the next chunk, or `None` after the last one. Only the last chunk can be empty.
    pub fn next_chunk(&mut self, view: &View) -> Result<Option<StreamChunk>, MvccError> {
        let Some(query) = self.next_query() else { return Ok(None) };
        // Only the last chunk carries a count. One that ends the range has counted all of its rest anyway.
        let result =
            if self.chunk_len == self.left { view.range(&query)? } else { view.reader().page(&query)? };
        let revision = *self.revision.get_or_insert(result.revision);
        if self.query.want == Want::Count {
            self.state = State::Finished;
            let last = LastChunk { revision, count: result.count, more: false };
            return Ok(Some(StreamChunk { result, last: Some(last) }));
        }
        if !matches!(self.query.at, ReadAt::Revision(_)) {
            self.query.at = ReadAt::Revision(revision);
        }
        let len = result.records.len();
        let total = self.sent + result.count;
        self.sent += len;
        self.left -= len;
        let next_key = result.last_key().filter(|_| result.more && self.left > 0);
        let last = match next_key {
            Some(last_key) => {
                self.advance_past(&last_key, result.kvs_len());
                None
            }
            None => {
                self.state = State::Finished;
                Some(LastChunk { revision, count: total, more: result.more })
            }
        };
        Ok(Some(StreamChunk { result, last }))
    }

    fn advance_past(&mut self, last_key: &Key, size_bytes: usize) {
        let next_key = [&last_key[..], b"\0"].concat();
        self.query.keys = self.query.keys.starting_at(next_key.into());
        if size_bytes < self.chunk_size_bytes / 2 {
            self.chunk_len = self.chunk_len.saturating_mul(2);
        } else if size_bytes > self.chunk_size_bytes.saturating_mul(2) {
            self.chunk_len = (self.chunk_len / 2).max(1);
        }
        self.chunk_len = self.chunk_len.min(self.left);
    }
}
