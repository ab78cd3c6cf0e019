//! Randomness: named, independent ChaCha streams.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng};

use crate::sync::Mutex;

/// A stream of random numbers. Clones share the stream. [`Rng::stream`] derives an independent
/// stream, so that adding a draw in one component does not change the numbers of another.
#[derive(Clone)]
pub struct Rng {
    seed: [u8; 32],
    stream: Arc<Mutex<Stream>>,
}

struct Stream {
    generator: ChaCha8Rng,
    /// The latest salt of [`Rng::reseed_all`], which all streams of one root share.
    salt: Arc<AtomicU64>,
    /// The salt at this stream's creation or last draw.
    seen_salt: u64,
}

impl Rng {
    /// Creates the root stream. The seed is system entropy in production and the run's seed in
    /// simulation.
    pub fn from_seed(seed: [u8; 32]) -> Self {
        Self::new(seed, Arc::default())
    }

    fn new(seed: [u8; 32], salt: Arc<AtomicU64>) -> Self {
        let seen_salt = salt.load(Ordering::Relaxed);
        let stream = Stream { generator: ChaCha8Rng::from_seed(seed), salt, seen_salt };
        Self { seed, stream: Arc::new(Mutex::new(stream)) }
    }

    /// Switches all existing streams of this stream's root to new sequences, which a nonzero `salt`
    /// selects. Streams that are derived later are unaffected. The simulator uses this to branch a
    /// run.
    pub fn reseed_all(&self, salt: u64) {
        self.locked().salt.store(salt, Ordering::Relaxed);
    }

    /// Derives the stream called `name`. The same parent and name always produce the same numbers,
    /// regardless of earlier draws.
    pub fn stream(&self, name: &str) -> Rng {
        let mut keyed = ChaCha8Rng::from_seed(self.seed);
        keyed.set_stream(fnv64(name));
        let mut seed = [0; 32];
        keyed.fill_bytes(&mut seed);
        Rng::new(seed, self.locked().salt.clone())
    }

    /// Returns the next 64 random bits.
    pub fn next_u64(&self) -> u64 {
        self.locked().generator.next_u64()
    }

    /// Returns a number in `0 .. bound`. It uses multiplication, whose bias is below 2⁻³² for
    /// bounds below 2³².
    ///
    /// # Panics
    /// Panics if `bound` is 0.
    pub fn below(&self, bound: u64) -> u64 {
        assert!(bound > 0, "the bound must be positive");
        ((u128::from(self.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    /// Returns true with the given probability, from 0 (never) to 1 (always). Draws exactly one
    /// number.
    pub fn chance(&self, probability: f64) -> bool {
        ((self.next_u64() >> 11) as f64 / (1u64 << 53) as f64) < probability
    }

    /// Fills `into` with random bytes.
    pub fn fill(&self, into: &mut [u8]) {
        self.locked().generator.fill_bytes(into);
    }

    fn locked(&self) -> std::sync::MutexGuard<'_, Stream> {
        let mut stream = self.stream.lock();
        let salt = stream.salt.load(Ordering::Relaxed);
        if stream.seen_salt != salt {
            stream.seen_salt = salt;
            stream.generator.set_stream(salt);
        }
        stream
    }
}

/// Hashes a stream's name to its ChaCha stream number with FNV-1a.
fn fnv64(name: &str) -> u64 {
    name.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_draw_in_one_stream_does_not_shift_another() {
        let (quiet, busy) = (Rng::from_seed([7; 32]), Rng::from_seed([7; 32]));
        for _ in 0..9 {
            busy.next_u64();
            busy.stream("net").next_u64();
        }
        assert_eq!(quiet.stream("disk").next_u64(), busy.stream("disk").next_u64());
        assert_ne!(quiet.stream("disk").next_u64(), quiet.stream("net").next_u64());
    }

    #[test]
    fn reseeding_changes_only_existing_streams() {
        let draw = |salt| {
            let root = Rng::from_seed([7; 32]);
            let existing = root.stream("disk").stream("latency");
            existing.next_u64();
            root.reseed_all(salt);
            (existing.next_u64(), root.stream("net").next_u64())
        };
        assert_eq!(draw(1), draw(1));
        assert!(draw(0).0 != draw(1).0 && draw(1).0 != draw(2).0);
        assert_eq!(draw(0).1, draw(1).1);
    }

    #[test]
    fn below_covers_exactly_its_range() {
        let rng = Rng::from_seed([1; 32]);
        let seen: std::collections::BTreeSet<u64> = (0..200).map(|_| rng.below(5)).collect();
        assert_eq!(seen.into_iter().collect::<Vec<_>>(), [0, 1, 2, 3, 4]);
    }

    #[test]
    fn chance_is_exact_at_zero_and_one() {
        let rng = Rng::from_seed([2; 32]);
        assert!((0..100).all(|_| !rng.chance(0.0)));
        assert!((0..100).all(|_| rng.chance(1.0)));
    }
}
