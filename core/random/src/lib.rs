//! The generator for random numbers that are not secret: load balancing, jitter and simulation.
//!
//! Its output is predictable. Tokens, keys and nonces must come from `diwan_auth` or `ring`.

use std::cell::RefCell;
use std::hash::{BuildHasher as _, RandomState};

/// A seeded generator with the same sequence on every platform (Steele, Lea and Flood, 2014).
///
/// Recorded simulator seeds depend on this sequence, so it must not change.
#[derive(Clone, Debug)]
pub struct SplitMix64(u64);

impl SplitMix64 {
    /// Creates a generator. Equal seeds produce equal sequences.
    pub const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns the next number of the sequence.
    #[inline]
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut bits = self.0;
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        bits ^ (bits >> 31)
    }
}

/// Returns a number from a per-thread generator that the operating system has seeded.
/// Deterministic code must use a [`SplitMix64`] instead.
#[inline]
pub fn random() -> u64 {
    thread_local! {
        static GENERATOR: RefCell<SplitMix64> =
            RefCell::new(SplitMix64::new(RandomState::new().hash_one(())));
    }
    GENERATOR.with_borrow_mut(SplitMix64::next_u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequence_matches_the_splitmix64_reference() {
        let mut generator = SplitMix64::new(0);
        assert_eq!(generator.next_u64(), 0xe220_a839_7b1d_cdaf);
        assert_eq!(generator.next_u64(), 0x6e78_9e6a_a1b9_65f4);
    }

    #[test]
    fn threads_have_different_sequences() {
        let first = || std::thread::spawn(random).join().unwrap();
        assert_ne!(first(), first());
    }
}
