//! The unsent part of a large response. Records are encoded as the client reads, one piece at a time.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use mvcc::{RangeResult, SourceError};

use crate::grpc::Status;
use crate::grpc::message::{PIECE_BYTES, PieceSource};

/// Bytes that one call of [`Segments::copy_some`] copies. Bounds the delay of other tasks.
const COPY_BYTES: usize = 64 << 10;

#[derive(Default)]
pub(super) struct Segments {
    unsent: VecDeque<Segment>,
    /// Set if a record was damaged after its lookup. The rest of the response is then discarded.
    damage: Option<SourceError>,
}

enum Segment {
    Encoded(Bytes),
    Records {
        result: RangeResult,
        next: usize,
        /// The first record that may be in the database file. `None` once the file is released.
        uncopied: Option<usize>,
    },
}

impl Segments {
    pub(super) fn push_encoded(&mut self, bytes: Bytes) {
        self.unsent.push_back(Segment::Encoded(bytes));
    }

    pub(super) fn push_records(&mut self, result: RangeResult) {
        self.unsent.push_back(Segment::Records { result, next: 0, uncopied: Some(0) });
    }

    /// Copies some unsent records from the database file into memory. Returns `false` if none was left.
    pub(super) fn copy_some(&mut self) -> bool {
        for segment in &mut self.unsent {
            if let Segment::Records { result, next, uncopied } = segment
                && let Some(from) = *uncopied
            {
                match result.copy_to_memory(from.max(*next), COPY_BYTES) {
                    Ok(later) => *uncopied = later,
                    Err(damage) => self.discard(damage),
                }
                return true;
            }
        }
        false
    }

    pub(super) fn damage(&self) -> Option<&SourceError> {
        self.damage.as_ref()
    }

    fn discard(&mut self, damage: SourceError) {
        self.unsent.clear();
        self.damage = Some(damage);
    }
}

impl PieceSource for Segments {
    fn fill(&mut self, out: &mut BytesMut) -> Result<bool, Status> {
        'segments: while let Some(segment) = self.unsent.front_mut() {
            let has_more = match segment {
                Segment::Encoded(bytes) => {
                    out.put(bytes.split_to(bytes.len().min(PIECE_BYTES.saturating_sub(out.len()))));
                    !bytes.is_empty()
                }
                Segment::Records { result, next, .. } => {
                    while *next < result.records.len() && out.len() < PIECE_BYTES {
                        if let Err(damage) = result.recheck(*next) {
                            self.discard(damage);
                            break 'segments;
                        }
                        result.write_kv(*next, out);
                        *next += 1;
                    }
                    *next < result.records.len()
                }
            };
            if has_more {
                return Ok(true);
            }
            self.unsent.pop_front();
        }
        if self.damage.is_some() { Err(server::Error::Damaged.into()) } else { Ok(false) }
    }
}
