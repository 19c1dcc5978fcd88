//! Deterministic mutation of valid inputs.

use support::random::Rng;

const INTERESTING: &[u64] =
    &[0, 1, 7, 8, 0x7f, 0x80, 0xff, 0xffff, 0x7fff_ffff, 0xffff_ffff, i64::MAX as u64, u64::MAX];

/// The same seed gives the same inputs everywhere.
pub struct Mutator(Rng);

impl Mutator {
    pub fn new(seed: u64) -> Mutator {
        Mutator(Rng::from_state(seed))
    }

    /// Returns a random seed input with one to eight mutations.
    pub fn mutate(&mut self, seeds: &[Vec<u8>]) -> Vec<u8> {
        let mut input = seeds[self.0.index(seeds.len())].clone();
        for _ in 0..=self.0.index(8) {
            self.change(&mut input, seeds);
        }
        input
    }

    fn change(&mut self, input: &mut Vec<u8>, seeds: &[Vec<u8>]) {
        if input.is_empty() {
            input.push(self.0.draw() as u8);
            return;
        }
        let at = self.0.index(input.len());
        match self.0.index(8) {
            0 => input[at] ^= 1 << self.0.index(8),
            1 => input[at] = self.0.draw() as u8,
            2 => input.truncate(at),
            3 => {
                // Write a boundary value of random width, to hit numbers and length fields.
                let value = INTERESTING[self.0.index(INTERESTING.len())].to_le_bytes();
                let width = [1, 2, 4, 8][self.0.index(4)].min(input.len() - at);
                input[at..at + width].copy_from_slice(&value[..width]);
            }
            4 => input[at] = input[at].wrapping_add(if self.0.index(2) == 0 { 1 } else { 255 }),
            5 => {
                let end = at + self.0.index((input.len() - at).min(64));
                input.drain(at..end);
            }
            6 => {
                let end = at + self.0.index((input.len() - at).min(64));
                let piece = input[at..end].to_vec();
                input.splice(at..at, piece);
            }
            _ => {
                let other = &seeds[self.0.index(seeds.len())];
                if !other.is_empty() {
                    let from = self.0.index(other.len());
                    let to = from + self.0.index((other.len() - from).min(256));
                    input.splice(at..at, other[from..to].iter().copied());
                }
            }
        }
    }
}
