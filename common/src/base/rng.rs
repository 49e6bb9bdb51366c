//! The random number generator of the cores. One RNG seed reproduces a run.

use rand::rngs::ChaCha8Rng;
use rand::{Rng, SeedableRng, TryRng};

/// A deterministic random number generator.
///
/// It names its algorithm, ChaCha8, so that runs stay reproducible if `rand` changes its default.
#[derive(Debug)]
pub struct SeededRng(ChaCha8Rng);

impl SeededRng {
    /// Creates a generator from `seed`.
    pub fn new(seed: [u8; 32]) -> Self {
        SeededRng(ChaCha8Rng::from_seed(seed))
    }
}

/// Copies the generator's state, for read-only copies of a node that never take a step.
///
/// `rand` omits `Clone` because two generators that accidentally produce the same numbers can leak secrets.
impl Clone for SeededRng {
    fn clone(&self) -> Self {
        SeededRng(ChaCha8Rng::deserialize_state(&self.0.serialize_state()))
    }
}

impl TryRng for SeededRng {
    type Error = !;

    fn try_next_u32(&mut self) -> Result<u32, !> {
        Ok(self.0.next_u32())
    }

    fn try_next_u64(&mut self) -> Result<u64, !> {
        Ok(self.0.next_u64())
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), !> {
        self.0.fill_bytes(bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;

    #[test]
    fn output_matches_chacha8() {
        let mut rng = SeededRng::new([7; 32]);
        assert_eq!([rng.next_u64(), rng.next_u64()], [4_115_934_089_738_703_076, 15_345_232_379_140_719_590]);
    }

    #[test]
    fn clone_continues_the_same_sequence() {
        let mut rng = SeededRng::new([7; 32]);
        for _ in 0..21 {
            let mut copy = rng.clone();
            assert_eq!(copy.random::<u32>(), rng.random::<u32>());
        }
    }
}
