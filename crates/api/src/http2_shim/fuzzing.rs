//! Runs the `:authority` repair without a socket, for fuzzing.

use super::frames::{ENHANCE_YOUR_CALM, Scanner};

/// The result of scanning a client's whole input.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Repaired {
    /// The bytes that h2 would receive, without any incomplete block at the end.
    Passed(Vec<u8>),
    /// A header block exceeded the size or frame limit.
    TooLarge,
    Refused,
}

impl Repaired {
    /// Scans `client` in reads of `piece_bytes`.
    pub(crate) fn of(client: &[u8], piece_bytes: usize) -> Repaired {
        let mut scanner = Scanner::new();
        let (mut out, mut held) = (Vec::new(), Vec::new());
        for piece in client.chunks(piece_bytes) {
            held.extend_from_slice(piece);
            let mut repaired = Vec::new();
            match scanner.scan(&held, &mut repaired) {
                Ok(done) => {
                    out.extend_from_slice(&held[..done.passed]);
                    out.append(&mut repaired);
                    held.drain(..done.consumed);
                }
                Err(why) if why.code == ENHANCE_YOUR_CALM => return Repaired::TooLarge,
                Err(_) => return Repaired::Refused,
            }
        }
        Repaired::Passed(out)
    }
}
