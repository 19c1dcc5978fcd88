//! Values that kube-apiserver 1.38 has compressed (KEP-6264).
//!
//! A frame is `\0k8s | u8 algorithm | u32 crc32c | body`. The checksum is little-endian and covers all other bytes.
//! Algorithm 0 stores the value as it is. The body of algorithm 1 is the value's size as a varint, then raw DEFLATE.
//! Source: `pkg/storage/value/compression/format.go` of `k8s.io/apiserver`.

use std::borrow::Cow;
use std::fmt;

use miniz_oxide::inflate::TINFLStatus;
use miniz_oxide::inflate::core::{DecompressorOxide, decompress, inflate_flags};
use prost::encoding::decode_varint;

pub const PREFIX: &[u8] = b"\0k8s";
const STORED: u8 = 0;
const DEFLATE: u8 = 1;

/// The largest value that is inflated. Kubernetes compresses no more than 1,472 KiB, but may raise that limit.
pub const INFLATED_SIZE_MAX: usize = 2 << 20;

/// Go's encoder writes one block per 64 KiB. An empty block has ten bits and takes 4 µs to read, so a value that
/// consists of them would take seconds.
const BLOCKS_MAX: usize = 256;

pub enum Frame<'v> {
    Stored(&'v [u8]),
    Deflated { size: usize, stream: &'v [u8] },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameError {
    Checksum,
    Algorithm(u8),
    TooLarge,
    Malformed,
}

impl fmt::Display for FrameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FrameError::Checksum => write!(f, "its checksum is wrong"),
            FrameError::Algorithm(number) => write!(f, "its algorithm {number} is unknown"),
            FrameError::TooLarge => {
                write!(f, "it would inflate to more than {} MiB", INFLATED_SIZE_MAX >> 20)
            }
            FrameError::Malformed => write!(f, "it is malformed"),
        }
    }
}

impl<'v> Frame<'v> {
    /// Checks the header of a value that begins with [`PREFIX`].
    pub fn parse(value: &'v [u8]) -> Result<Frame<'v>, FrameError> {
        let (start, rest) = value.split_first_chunk::<5>().ok_or(FrameError::Malformed)?;
        let (checksum, mut body) = rest.split_first_chunk::<4>().ok_or(FrameError::Malformed)?;
        if u32::from_le_bytes(*checksum) != crc32c::crc32c_append(crc32c::crc32c(start), body) {
            return Err(FrameError::Checksum);
        }
        match start[4] {
            STORED => Ok(Frame::Stored(body)),
            DEFLATE => {
                let size = decode_varint(&mut body).map_err(|_| FrameError::Malformed)?;
                let size = usize::try_from(size).ok().filter(|size| *size <= INFLATED_SIZE_MAX);
                Ok(Frame::Deflated { size: size.ok_or(FrameError::TooLarge)?, stream: body })
            }
            unknown => Err(FrameError::Algorithm(unknown)),
        }
    }

    /// Returns the whole value, which must have the declared size.
    pub fn inflate(&self) -> Result<Cow<'v, [u8]>, FrameError> {
        let value = self.inflate_start(usize::MAX)?;
        match self {
            Frame::Deflated { size, .. } if *size != value.len() => Err(FrameError::Malformed),
            Frame::Deflated { .. } | Frame::Stored(_) => Ok(value),
        }
    }

    /// Returns at least the first `len` bytes of the value, or all of a shorter one.
    pub fn inflate_start(&self, len: usize) -> Result<Cow<'v, [u8]>, FrameError> {
        match *self {
            Frame::Stored(value) => Ok(Cow::Borrowed(value)),
            // One more byte reveals a stream that is longer than declared.
            Frame::Deflated { size, stream } => inflate(stream, len.min(size + 1)).map(Cow::Owned),
        }
    }
}

/// Returns the first `len` bytes that a raw DEFLATE stream holds, or all if it holds fewer.
fn inflate(mut stream: &[u8], len: usize) -> Result<Vec<u8>, FrameError> {
    const FLAGS: u32 = inflate_flags::TINFL_FLAG_USING_NON_WRAPPING_OUTPUT_BUF
        | inflate_flags::TINFL_FLAG_STOP_ON_BLOCK_BOUNDARY;
    let (mut inflater, mut value, mut filled) = (DecompressorOxide::new(), vec![0; len], 0);
    for _ in 0..BLOCKS_MAX {
        let (status, read, written) = decompress(&mut inflater, stream, &mut value, filled, FLAGS);
        (stream, filled) = (stream.get(read..).ok_or(FrameError::Malformed)?, filled + written);
        match status {
            TINFLStatus::BlockBoundary => {}
            TINFLStatus::Done | TINFLStatus::HasMoreOutput => {
                value.truncate(filled);
                return Ok(value);
            }
            _ => break,
        }
    }
    Err(FrameError::Malformed)
}
