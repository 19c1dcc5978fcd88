//! Scans a client's HTTP/2 frames for header blocks and pings. Other frames pass unchanged.

use super::hpack::{Authorities, Decoder};

pub(super) const FRAME_HEADER_BYTES: usize = 9;
/// Length of the preface "PRI * HTTP/2.0 …", which precedes the first frame.
const PREFACE_BYTES: usize = 24;
/// The largest payload that every HTTP/2 receiver must accept. Rewritten frames do not exceed it.
const FRAME_PAYLOAD_MAX: usize = 16 * 1024;
/// Maximum size of a header block with its framing. Tokens and cookies are far smaller; grpc-go allows 16 MiB
/// decoded.
const BLOCK_BYTES_MAX: usize = 1 << 20;
/// Buffers that grow beyond this size are freed after the block.
const KEPT_BYTES: usize = 16 * 1024;
/// Maximum number of frames per header block. Guards against a flood of empty CONTINUATION frames.
const BLOCK_FRAMES_MAX: usize = 1024;

pub(super) const HEADERS: u8 = 1;
const PING: u8 = 6;
const CONTINUATION: u8 = 9;

const ACK: u8 = 0x1;
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;

/// A protocol violation that ends the connection, with its HTTP/2 error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Violation {
    pub(super) code: u32,
    pub(super) debug: &'static str,
}

const PROTOCOL_ERROR: u32 = 0x1;
const FRAME_SIZE_ERROR: u32 = 0x6;
const COMPRESSION_ERROR: u32 = 0x9;
pub(super) const ENHANCE_YOUR_CALM: u32 = 0xb;

pub(super) const TOO_MANY_PINGS: Violation = Violation { code: ENHANCE_YOUR_CALM, debug: "too_many_pings" };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// All authorities so far were valid, and bytes pass unchanged.
    Passing,
    /// An invalid authority was seen. All further header blocks are rewritten.
    Repairing,
}

/// The result of [`Scanner::scan`]. Input after `consumed` is an incomplete frame header or header block, and
/// must be passed again with the bytes that follow.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Scanned {
    /// Number of leading input bytes to forward unchanged, before the contents of `repaired`.
    pub(super) passed: usize,
    pub(super) consumed: usize,
    /// Number of pings in the consumed input, not counting acknowledgements.
    pub(super) pings: u32,
}

pub(super) struct Scanner {
    decoder: Decoder,
    mode: Mode,
    preface_left: usize,
    /// Remaining payload bytes of a frame that is not inspected.
    payload_left: usize,
    /// Highest stream the client opened.
    last_stream: u32,
    literals: Vec<u8>,
    block: Vec<u8>,
}

#[derive(Clone, Copy)]
pub(super) struct FrameHeader {
    pub(super) length: usize,
    pub(super) kind: u8,
    flags: u8,
    stream: u32,
}

impl FrameHeader {
    pub(super) fn read(input: &[u8]) -> Option<FrameHeader> {
        let h = input.first_chunk::<FRAME_HEADER_BYTES>()?;
        Some(FrameHeader {
            length: usize::from(h[0]) << 16 | usize::from(h[1]) << 8 | usize::from(h[2]),
            kind: h[3],
            flags: h[4],
            stream: u32::from_be_bytes([h[5], h[6], h[7], h[8]]) & 0x7fff_ffff,
        })
    }

    fn write(self, out: &mut Vec<u8>) {
        let length = self.length as u32;
        out.extend_from_slice(&length.to_be_bytes()[1..]);
        out.extend_from_slice(&[self.kind, self.flags]);
        out.extend_from_slice(&self.stream.to_be_bytes());
    }
}

impl Scanner {
    pub(super) fn new() -> Scanner {
        Scanner {
            decoder: Decoder::default(),
            mode: Mode::Passing,
            preface_left: PREFACE_BYTES,
            payload_left: 0,
            last_stream: 0,
            literals: Vec::new(),
            block: Vec::new(),
        }
    }

    pub(super) fn is_passing(&self) -> bool {
        self.mode == Mode::Passing
    }

    /// Encodes a GOAWAY frame for this connection.
    pub(super) fn go_away(&self, why: Violation) -> Vec<u8> {
        let mut frame = Vec::with_capacity(64);
        FrameHeader { length: 8 + why.debug.len(), kind: 7, flags: 0, stream: 0 }.write(&mut frame);
        frame.extend_from_slice(&self.last_stream.to_be_bytes());
        frame.extend_from_slice(&why.code.to_be_bytes());
        frame.extend_from_slice(why.debug.as_bytes());
        frame
    }

    /// Scans the client's next bytes. Rewritten output is appended to `repaired`.
    pub(super) fn scan(&mut self, input: &[u8], repaired: &mut Vec<u8>) -> Result<Scanned, Violation> {
        let mut done = Scanned { passed: 0, consumed: 0, pings: 0 };
        while done.consumed < input.len() {
            let rest = &input[done.consumed..];
            if self.preface_left > 0 {
                let n = rest.len().min(self.preface_left);
                self.preface_left -= n;
                self.forward(&rest[..n], repaired, &mut done);
                continue;
            }
            if self.payload_left > 0 {
                let n = rest.len().min(self.payload_left);
                self.payload_left -= n;
                self.forward(&rest[..n], repaired, &mut done);
                continue;
            }
            let Some(header) = FrameHeader::read(rest) else { break };
            if header.kind == HEADERS {
                let Some(frames_len) = self.read_block(header, rest)? else { break };
                let block = std::mem::take(&mut self.block);
                let found = self.decoder.decode(&block, &mut self.literals);
                self.block = block;
                let found = found.map_err(|bad| Violation { code: COMPRESSION_ERROR, debug: bad.0 })?;
                self.last_stream = self.last_stream.max(header.stream);
                if found == Authorities::Bad {
                    self.mode = Mode::Repairing;
                }
                match self.mode {
                    Mode::Passing => self.forward(&rest[..frames_len], repaired, &mut done),
                    Mode::Repairing => {
                        self.write_block(header, rest, repaired);
                        done.consumed += frames_len;
                    }
                }
                self.free_large_buffers();
                continue;
            }
            if header.kind == PING && header.flags & ACK == 0 {
                done.pings += 1;
            }
            self.payload_left = header.length;
            self.forward(&rest[..FRAME_HEADER_BYTES], repaired, &mut done);
        }
        Ok(done)
    }

    fn free_large_buffers(&mut self) {
        for buffer in [&mut self.block, &mut self.literals] {
            if buffer.capacity() > KEPT_BYTES {
                *buffer = Vec::new();
            }
        }
    }

    fn forward(&self, bytes: &[u8], repaired: &mut Vec<u8>, done: &mut Scanned) {
        match self.mode {
            Mode::Passing => done.passed += bytes.len(),
            Mode::Repairing => repaired.extend_from_slice(bytes),
        }
        done.consumed += bytes.len();
    }

    /// Collects a header block in `self.block`. Returns the size of its frames, or `None` if it is
    /// incomplete.
    fn read_block(&mut self, first: FrameHeader, input: &[u8]) -> Result<Option<usize>, Violation> {
        const SIZE: Violation = Violation { code: FRAME_SIZE_ERROR, debug: "header frame size" };
        const ORDER: Violation = Violation { code: PROTOCOL_ERROR, debug: "header block interrupted" };
        const TOO_LARGE: Violation = Violation { code: ENHANCE_YOUR_CALM, debug: "header block too large" };
        self.block.clear();
        let mut end = 0;
        for nth in 0..BLOCK_FRAMES_MAX {
            let Some(header) = FrameHeader::read(&input[end..]) else { return Ok(None) };
            if nth > 0 && (header.kind != CONTINUATION || header.stream != first.stream) {
                return Err(ORDER);
            }
            if header.length > FRAME_PAYLOAD_MAX {
                return Err(SIZE);
            }
            let from = end + FRAME_HEADER_BYTES;
            end = from + header.length;
            if end > BLOCK_BYTES_MAX {
                return Err(TOO_LARGE);
            }
            let Some(payload) = input.get(from..end) else { return Ok(None) };
            let fragment = if nth == 0 { fragment_of_headers(header, payload).ok_or(SIZE)? } else { payload };
            self.block.extend_from_slice(fragment);
            if header.flags & END_HEADERS != 0 {
                return Ok(Some(end));
            }
        }
        Err(TOO_LARGE)
    }

    /// Writes `self.literals` as HEADERS and CONTINUATION frames. Drops the padding and keeps the priority.
    fn write_block(&self, first: FrameHeader, input: &[u8], repaired: &mut Vec<u8>) {
        let priority = if first.flags & PRIORITY == 0 {
            &[]
        } else {
            let from = FRAME_HEADER_BYTES + usize::from(first.flags & PADDED != 0);
            &input[from..from + 5] // `read_block` has checked the length
        };
        let (head, mut tail) =
            self.literals.split_at(self.literals.len().min(FRAME_PAYLOAD_MAX - priority.len()));
        let end_headers = |rest: &[u8]| if rest.is_empty() { END_HEADERS } else { 0 };
        FrameHeader {
            length: priority.len() + head.len(),
            kind: HEADERS,
            flags: first.flags & (END_STREAM | PRIORITY) | end_headers(tail),
            stream: first.stream,
        }
        .write(repaired);
        repaired.extend_from_slice(priority);
        repaired.extend_from_slice(head);
        while !tail.is_empty() {
            let (piece, rest) = tail.split_at(tail.len().min(FRAME_PAYLOAD_MAX));
            tail = rest;
            FrameHeader {
                length: piece.len(),
                kind: CONTINUATION,
                flags: end_headers(tail),
                stream: first.stream,
            }
            .write(repaired);
            repaired.extend_from_slice(piece);
        }
    }
}

/// Strips padding and priority from a HEADERS payload. Returns `None` if the payload is too short.
fn fragment_of_headers(header: FrameHeader, payload: &[u8]) -> Option<&[u8]> {
    let mut fragment = payload;
    if header.flags & PADDED != 0 {
        let (&padding, rest) = fragment.split_first()?;
        fragment = rest.get(..rest.len().checked_sub(usize::from(padding))?)?;
    }
    if header.flags & PRIORITY != 0 {
        fragment = fragment.get(5..)?;
    }
    Some(fragment)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::http2_shim) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        FrameHeader { length: payload.len(), kind, flags, stream }.write(&mut out);
        out.extend_from_slice(payload);
        out
    }

    /// Encodes `:authority` with incremental indexing and without Huffman coding.
    pub(in crate::http2_shim) fn authority(value: &str) -> Vec<u8> {
        let mut block = vec![0x41, value.len() as u8];
        block.extend_from_slice(value.as_bytes());
        block
    }

    fn literal_authority(value: &str) -> Vec<u8> {
        let mut block = vec![0x00, 10];
        block.extend_from_slice(b":authority");
        block.push(value.len() as u8);
        block.extend_from_slice(value.as_bytes());
        block
    }

    fn started() -> Scanner {
        let mut scanner = Scanner::new();
        let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
        let done = scanner.scan(preface, &mut Vec::new()).unwrap();
        assert_eq!((done.passed, done.consumed), (24, 24));
        scanner
    }

    #[test]
    fn valid_bytes_pass_and_an_unfinished_block_waits() {
        let mut scanner = started();
        let data = frame(0, 0, 1, b"abc");
        let headers = frame(HEADERS, END_HEADERS, 3, &authority("a:1"));
        let input = [data.clone(), headers.clone()].concat();
        let cut = data.len() + 5;
        let mut repaired = Vec::new();
        let done = scanner.scan(&input[..cut], &mut repaired).unwrap();
        assert_eq!((done.passed, done.consumed), (data.len(), data.len()));
        let done = scanner.scan(&input[done.consumed..], &mut repaired).unwrap();
        assert_eq!((done.passed, done.consumed), (headers.len(), headers.len()));
        assert!(repaired.is_empty());
    }

    #[test]
    fn all_blocks_after_a_bad_authority_are_rewritten() {
        let mut scanner = started();
        let mut repaired = Vec::new();
        // Padded, with priority, split by a CONTINUATION.
        let block = authority("http://a:1");
        let mut payload = vec![2, 1, 2, 3, 4, 5];
        payload.extend_from_slice(&block[..4]);
        payload.extend_from_slice(&[0, 0]);
        let input = [
            frame(HEADERS, PADDED | PRIORITY | END_STREAM, 1, &payload),
            frame(CONTINUATION, END_HEADERS, 1, &block[4..]),
            frame(0, 1, 1, b"xyz"),
            frame(HEADERS, END_HEADERS, 3, &[0xbe]),
        ]
        .concat();
        let done = scanner.scan(&input, &mut repaired).unwrap();
        assert_eq!((done.passed, done.consumed), (0, input.len()));
        let mut first = vec![1, 2, 3, 4, 5];
        first.extend(literal_authority("a:1"));
        let expected = [
            frame(HEADERS, END_HEADERS | PRIORITY | END_STREAM, 1, &first),
            frame(0, 1, 1, b"xyz"),
            frame(HEADERS, END_HEADERS, 3, &literal_authority("a:1")),
        ]
        .concat();
        assert_eq!(repaired, expected);
        // Valid blocks are now rewritten too, because h2's dynamic table no longer matches the client's.
        repaired.clear();
        scanner.scan(&frame(HEADERS, END_HEADERS, 5, &authority("b:2")), &mut repaired).unwrap();
        assert_eq!(repaired, frame(HEADERS, END_HEADERS, 5, &literal_authority("b:2")));
    }

    #[test]
    fn a_block_that_grows_is_split() {
        let mut scanner = started();
        let mut block = authority("http://a:1");
        // One long entry, then many references to it.
        block.extend_from_slice(&[0x40, 1, b'x', 0x7f, 0x81, 0x0f]);
        block.extend_from_slice(&[b'y'; 2048]);
        block.extend_from_slice(&[0xbe; 20]);
        let mut repaired = Vec::new();
        scanner.scan(&frame(HEADERS, END_HEADERS, 1, &block), &mut repaired).unwrap();
        let first = FrameHeader::read(&repaired).unwrap();
        assert_eq!((first.length, first.flags), (FRAME_PAYLOAD_MAX, 0));
        let mut check = started();
        let block_len = check.read_block(first, &repaired).unwrap().unwrap();
        assert_eq!(block_len, repaired.len());
        assert!(check.block.len() > 21 * 2048);
    }

    #[test]
    fn violations() {
        let bomb = {
            let mut block = vec![0x40, 1, b'x', 0x7f, 0x81, 0x0f];
            block.extend_from_slice(&[b'y'; 2048]);
            block.extend_from_slice(&[0xbe; 8000]);
            block
        };
        let cases: Vec<(Vec<u8>, u32)> = vec![
            (frame(HEADERS, END_HEADERS, 1, &[0x80]), COMPRESSION_ERROR),
            (frame(HEADERS, END_HEADERS, 1, &bomb), COMPRESSION_ERROR),
            (frame(HEADERS, END_HEADERS | PADDED, 1, &[9, 0x82]), FRAME_SIZE_ERROR),
            (frame(HEADERS, END_HEADERS | PRIORITY, 1, &[1, 2]), FRAME_SIZE_ERROR),
            ([frame(HEADERS, 0, 1, &[0x82]), frame(0, 0, 1, b"")].concat(), PROTOCOL_ERROR),
            ([frame(HEADERS, 0, 1, &[0x82]), frame(CONTINUATION, 0, 3, b"")].concat(), PROTOCOL_ERROR),
            (
                [frame(HEADERS, 0, 1, &[0x82]), frame(CONTINUATION, 0, 1, b"").repeat(2000)].concat(),
                ENHANCE_YOUR_CALM,
            ),
        ];
        for (input, code) in cases {
            let error = started().scan(&input, &mut Vec::new()).unwrap_err();
            assert_eq!(error.code, code, "{error:?}");
        }
    }

    #[test]
    fn pings_are_counted_but_not_their_answers() {
        let input = [frame(PING, 0, 0, &[0; 8]), frame(PING, ACK, 0, &[0; 8])].concat();
        assert_eq!(started().scan(&input, &mut Vec::new()).unwrap().pings, 1);
    }

    proptest::proptest! {
        /// The output does not depend on how reads split the input, and no input panics.
        #[test]
        fn output_is_independent_of_read_boundaries(
            frames in proptest::collection::vec(
                (0u8..11, proptest::arbitrary::any::<u8>(), 0u32..4, proptest::collection::vec(0u8.., 0..40)), 0..12),
            bad in 0usize..12,
            cuts in proptest::collection::vec(1usize..30, 1..20),
        ) {
            let mut input = Vec::new();
            for (n, (kind, flags, stream, payload)) in frames.iter().enumerate() {
                input.extend(frame(*kind, *flags, *stream, payload));
                if n == bad {
                    input.extend(frame(HEADERS, END_HEADERS, 1, &authority("http://a:1")));
                }
            }
            let whole = run(&input, &[usize::MAX]);
            let pieces = run(&input, &cuts);
            proptest::prop_assert_eq!(whole, pieces);
        }
    }

    fn run(input: &[u8], cuts: &[usize]) -> (Vec<u8>, bool) {
        let mut scanner = started();
        let (mut out, mut held) = (Vec::new(), Vec::new());
        let mut rest = input;
        for cut in cuts.iter().cycle() {
            if rest.is_empty() {
                break;
            }
            let (piece, after) = rest.split_at((*cut).min(rest.len()));
            rest = after;
            held.extend_from_slice(piece);
            let mut repaired = Vec::new();
            match scanner.scan(&held, &mut repaired) {
                Ok(done) => {
                    out.extend_from_slice(&held[..done.passed]);
                    out.extend_from_slice(&repaired);
                    held.drain(..done.consumed);
                }
                // Output before an error in the same read is lost, which is fine because the connection
                // closes.
                Err(_) => return (Vec::new(), true),
            }
        }
        (out, false)
    }
}
