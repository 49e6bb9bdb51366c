//! Constants that the simulator randomizes.
//!
//! A timeout or limit may work only in combination with the other defaults. Most of those that a core uses are
//! therefore *knobs*, as in FoundationDB. A real node always uses the default. A simulation may scale each knob
//! independently by 0.25 to 4, which exposes undocumented dependencies between constants. `docs/internals/knobs.md`
//! lists the knobs, and the timers that are fixed.
//!
//! Knobs are the only input that a core reads implicitly. They are equal on all nodes of a simulation, and fixed before
//! its first step. A constant that affects the meaning of the log or the wire must not be a knob, because it has to be
//! equal on every seed and in every release.

mod former_names;

use std::cell::Cell;
use std::fmt;
use std::time::Duration;

use former_names::stable_hash;

/// The factors by which a simulation scales a knob. Each is exact in binary, so all machines get the same values.
const FACTORS: [f64; 9] = [0.25, 0.375, 0.5, 0.75, 1.0, 1.5, 2.0, 3.0, 4.0];

thread_local! {
    /// The RNG seed of this thread's simulation, if the simulation randomizes knobs.
    static RNG_SEED: Cell<Option<u64>> = const { Cell::new(None) };
    /// Fixed factors by knob name, which override the random ones. A simulation uses them to disable a mechanism.
    static FORCED: Cell<&'static [(&'static str, f64)]> = const { Cell::new(&[]) };
}

/// A guard that restores this thread's previous knob settings when it is dropped.
#[derive(Debug)]
#[must_use = "dropping this value restores the knobs"]
pub struct KnobOverride {
    rng_seed: Option<u64>,
    forced: &'static [(&'static str, f64)],
}

impl Drop for KnobOverride {
    fn drop(&mut self) {
        RNG_SEED.set(self.rng_seed);
        FORCED.set(self.forced);
    }
}

/// Randomizes this thread's knobs from `rng_seed`, or uses the defaults if it is `None`.
///
/// Each knob named in `forced` is its default times the given factor.
pub fn override_knobs(rng_seed: Option<u64>, forced: &'static [(&'static str, f64)]) -> KnobOverride {
    KnobOverride { rng_seed: RNG_SEED.replace(rng_seed), forced: FORCED.replace(forced) }
}

/// Returns the largest value that a knob with this `default` can have on this thread. Tests use it for deadlines.
pub fn max_scaled(default: Duration) -> Duration {
    RNG_SEED.get().map_or(default, |_| default * 4)
}

/// A named constant that the simulator may scale.
#[derive(Clone, Copy, Debug)]
pub struct Knob<T> {
    name: &'static str,
    /// The hash of the knob's first name. Together with the RNG seed, it selects the factor.
    hash: u64,
    default: T,
    /// A lower bound on the randomized value, if another constant depends on one.
    least: Option<T>,
}

/// A type that a knob can hold.
pub trait Quantity: Copy + PartialOrd {
    /// Returns the value multiplied by `factor`.
    #[must_use]
    fn times(self, factor: f64) -> Self;
}

impl<T: Quantity> Knob<T> {
    /// Creates a knob. `name` is the name of its constant, and is unique in the workspace.
    pub const fn new(name: &'static str, default: T) -> Self {
        Knob { name, hash: stable_hash(name), default, least: None }
    }

    /// Sets a lower bound on the randomized value.
    #[must_use]
    pub const fn at_least(mut self, least: T) -> Self {
        self.least = Some(least);
        self
    }

    /// Returns the value, which is the default unless a simulation overrides it.
    pub fn get(&self) -> T {
        if let Some((_, factor)) = FORCED.get().iter().find(|(name, _)| *name == self.name) {
            return self.default.times(*factor);
        }
        let Some(factor) = RNG_SEED.get().and_then(|rng_seed| self.factor(rng_seed)) else {
            return self.default;
        };
        let scaled = self.default.times(factor);
        self.least.filter(|least| scaled < *least).unwrap_or(scaled)
    }

    /// Returns the factor for `rng_seed`. Half of the knobs get none, so that few changes are also tested in isolation.
    fn factor(&self, rng_seed: u64) -> Option<f64> {
        // Apply the SplitMix64 finalizer, because RNG seeds may differ in only one bit.
        let mixed = self.hash ^ rng_seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        let mixed = mixed ^ mixed >> 31;
        (mixed & 1 == 1).then(|| FACTORS[((mixed >> 1) % FACTORS.len() as u64) as usize])
    }
}

impl<T: Quantity + fmt::Display> fmt::Display for Knob<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

impl Quantity for Duration {
    fn times(self, factor: f64) -> Self {
        self.mul_f64(factor)
    }
}

impl Quantity for (Duration, Duration) {
    fn times(self, factor: f64) -> Self {
        (self.0.times(factor), self.1.times(factor))
    }
}

impl Quantity for usize {
    /// Returns at least 1, because a limit of zero would disable the mechanism.
    fn times(self, factor: f64) -> Self {
        ((self as f64 * factor) as usize).max(1)
    }
}

impl Quantity for u32 {
    fn times(self, factor: f64) -> Self {
        ((f64::from(self) * factor) as u32).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT: Knob<Duration> = Knob::new("WAIT", Duration::from_secs(1));
    const LIMIT: Knob<usize> = Knob::new("LIMIT", 2);

    #[test]
    fn knobs_vary_only_in_simulations() {
        assert_eq!((WAIT.get(), LIMIT.get()), (Duration::from_secs(1), 2));
        let scaled = |rng_seed| {
            let _override = override_knobs(Some(rng_seed), &[]);
            (WAIT.get(), LIMIT.get())
        };
        let samples: Vec<_> = (0..1_000).map(scaled).collect();
        let again: Vec<_> = (0..1_000).map(scaled).collect();
        assert_eq!(samples, again);
        assert_eq!((WAIT.get(), LIMIT.get()), (Duration::from_secs(1), 2));
        let waits = || samples.iter().map(|(wait, _)| *wait);
        assert_eq!(
            (waits().min(), waits().max()),
            (Some(Duration::from_millis(250)), Some(Duration::from_secs(4)))
        );
        assert_eq!(
            (samples.iter().map(|(_, limit)| *limit).min(), samples.iter().map(|(_, limit)| *limit).max()),
            (Some(1), Some(8))
        );
        let diverging =
            samples.iter().filter(|(wait, limit)| *wait > Duration::from_secs(1) && *limit < 2).count();
        assert!(diverging > 20, "the knobs are correlated: {diverging}");
    }
}
