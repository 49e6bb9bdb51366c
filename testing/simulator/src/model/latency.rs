//! Latency distributions for packets and disk writes.

use std::time::Duration;

use rand::{Rng, RngExt};
use serde::{Deserialize, Serialize};

/// A latency distribution.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Latency {
    /// Uniform between the two values.
    Uniform(Duration, Duration),
    /// The first value plus an exponential delay whose mean is the second.
    Tail(Duration, Duration),
    /// The first value, or the second in one of 50 samples.
    Spikes(Duration, Duration),
}

impl Latency {
    /// Returns a random latency from this distribution.
    pub fn sample(self, rng: &mut impl Rng) -> Duration {
        match self {
            Latency::Uniform(least, most) => rng.random_range(least..=most),
            Latency::Tail(least, mean) => {
                let uniform: f64 = 1.0 - rng.random::<f64>();
                least + mean.mul_f64((-uniform.ln()).min(8.0))
            }
            Latency::Spikes(mostly, rarely) => {
                if rng.random_ratio(1, 50) {
                    rarely
                } else {
                    mostly
                }
            }
        }
    }

    /// Returns a random distribution.
    pub(crate) fn generate(rng: &mut impl Rng) -> Self {
        let micros = |rng: &mut _, range| Duration::from_micros(RngExt::random_range(rng, range));
        match rng.random_range(0..3) {
            0 => Latency::Uniform(micros(rng, 20..100), micros(rng, 100..20_000)),
            1 => Latency::Tail(micros(rng, 20..2_000), micros(rng, 50..5_000)),
            _ => Latency::Spikes(micros(rng, 20..2_000), micros(rng, 5_000..60_000)),
        }
    }
}
