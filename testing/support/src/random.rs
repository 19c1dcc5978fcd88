//! Seeded random numbers. A seed gives the same numbers everywhere and in every version.
//!
//! Tests name the seeds that once found a bug, so the algorithm (SplitMix64) and the way each method consumes its
//! numbers must not change. `rand`'s ranges and choices make no such promise, which is why they are written here.

use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng};

#[derive(Clone, Debug)]
pub struct Rng(SplitMix64);

impl Rng {
    pub fn new(seed: u64) -> Rng {
        Rng::from_state(seed ^ 0x5DEE_CE66_D1CE_4E5B)
    }

    /// Uses `state` unchanged, for programs whose known seeds map to a state in another way.
    pub fn from_state(state: u64) -> Rng {
        Rng(SplitMix64::from_seed(state.to_le_bytes()))
    }

    pub fn draw(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a number in `0..end`. Panics if `end` is 0.
    pub fn below(&mut self, end: u64) -> u64 {
        self.draw() % end
    }

    /// Returns a number in `0..len`. Panics if `len` is 0.
    pub fn index(&mut self, len: usize) -> usize {
        self.below(len as u64) as usize
    }

    /// Returns true with the probability `numerator / denominator`.
    pub fn ratio(&mut self, numerator: u64, denominator: u64) -> bool {
        self.below(denominator) < numerator
    }

    pub fn one_in(&mut self, times: u64) -> bool {
        self.ratio(1, times)
    }

    /// Returns true in `per_mille` of 1000 cases.
    pub fn chance(&mut self, per_mille: u64) -> bool {
        self.ratio(per_mille, 1000)
    }

    /// Panics if `choices` is empty.
    pub fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.index(choices.len())].clone()
    }

    /// Returns `None`, and draws no number, if `choices` is empty.
    pub fn choose<'a, T>(&mut self, choices: &'a [T]) -> Option<&'a T> {
        if choices.is_empty() { None } else { choices.get(self.index(choices.len())) }
    }

    /// Picks a choice with a probability proportional to its weight.
    pub fn weighted<T: Copy>(&mut self, choices: &[(u64, T)]) -> T {
        let mut at = self.below(choices.iter().map(|(weight, _)| weight).sum());
        for &(weight, choice) in choices {
            if at < weight {
                return choice;
            }
            at -= weight;
        }
        unreachable!("the drawn number is below the sum of the weights")
    }

    pub fn bytes(&mut self, len: u64) -> Vec<u8> {
        (0..len).map(|_| self.draw() as u8).collect()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_seed_keeps_its_numbers() {
        let mut rng = super::Rng::from_state(0);
        assert_eq!([rng.draw(), rng.draw()], [0xE220_A839_7B1D_CDAF, 0x6E78_9E6A_A1B9_65F4]);
    }
}
