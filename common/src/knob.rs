//! Constants that the simulator randomizes.
//!
//! A timeout or limit may work only in combination with the other defaults. Each one that a core uses is therefore a
//! *knob*, as in FoundationDB. A real node always uses the default. A simulation may scale each knob independently by
//! 0.25 to 4, which exposes undocumented dependencies between constants.
//!
//! Knobs are the only input that a core reads implicitly. They are equal on all nodes of a simulation, and fixed before
//! its first step. A constant that affects the meaning of the log or the wire must not be a knob, because it has to be
//! equal on every seed and in every release.

use std::cell::Cell;
use std::fmt;
use std::time::Duration;

/// The factors by which a simulation scales a knob. Each is exact in binary, so all machines get the same values.
const FACTORS: [f64; 9] = [0.25, 0.375, 0.5, 0.75, 1.0, 1.5, 2.0, 3.0, 4.0];

thread_local! {
    /// The RNG seed of this thread's simulation, if the simulation randomizes knobs.
    static WORLD: Cell<Option<u64>> = const { Cell::new(None) };
    /// Fixed factors by knob name, which override the random ones. A simulation uses them to disable a mechanism.
    static FORCED: Cell<&'static [(&'static str, f64)]> = const { Cell::new(&[]) };
}

/// A guard that restores this thread's previous knob settings when it is dropped.
#[derive(Debug)]
#[must_use = "dropping this value restores the knobs"]
pub struct KnobsTurned {
    before: (Option<u64>, &'static [(&'static str, f64)]),
}

impl Drop for KnobsTurned {
    fn drop(&mut self) {
        WORLD.set(self.before.0);
        FORCED.set(self.before.1);
    }
}

/// Randomizes this thread's knobs from `rng_seed`, or uses the defaults if it is `None`.
///
/// Each knob named in `forced` is its default times the given factor.
pub fn turn_knobs(world: Option<u64>, forced: &'static [(&'static str, f64)]) -> KnobsTurned {
    KnobsTurned { before: (WORLD.replace(world), FORCED.replace(forced)) }
}

/// Returns the largest value that a knob with this `default` can have on this thread. Tests use it for deadlines.
pub fn at_longest(default: Duration) -> Duration {
    WORLD.get().map_or(default, |_| default * 4)
}

/// A named constant that the simulator may scale.
#[derive(Clone, Copy, Debug)]
pub struct Knob<T> {
    name: &'static str,
    /// The hash of `name`. Together with the RNG seed, it selects the factor.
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
    /// Creates a knob. Changing `name` changes the knob's value in every simulation.
    pub const fn new(name: &'static str, default: T) -> Self {
        Knob { name, hash: hash(name), default, least: None }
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
        let Some(factor) = WORLD.get().and_then(|world| self.factor(world)) else { return self.default };
        let drawn = self.default.times(factor);
        self.least.filter(|least| drawn < *least).unwrap_or(drawn)
    }

    /// Returns the factor for `rng_seed`. Half of the knobs get none, so that few changes are also tested in isolation.
    fn factor(&self, world: u64) -> Option<f64> {
        // Apply the SplitMix64 finalizer, because RNG seeds may differ in only one bit.
        let mixed = self.hash ^ world.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        let mixed = mixed ^ mixed >> 31;
        (mixed & 1 == 1).then(|| FACTORS[((mixed >> 1) % FACTORS.len() as u64) as usize])
    }
}

/// Returns the FNV-1a hash of `name`.
const fn hash(name: &str) -> u64 {
    let bytes = name.as_bytes();
    let mut hash = 0xcbf2_9ce4_8422_2325;
    let mut at = 0;
    while at < bytes.len() {
        hash = (hash ^ bytes[at] as u64).wrapping_mul(0x0100_0000_01b3);
        at += 1;
    }
    hash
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
    const MOST: Knob<usize> = Knob::new("MOST", 2);

    #[test]
    fn a_knob_is_its_default_but_in_a_world_that_draws() {
        assert_eq!((WAIT.get(), MOST.get()), (Duration::from_secs(1), 2));
        let drawn = |world| {
            let _turned = turn_knobs(Some(world), &[]);
            (WAIT.get(), MOST.get())
        };
        let worlds: Vec<_> = (0..1_000).map(drawn).collect();
        let again: Vec<_> = (0..1_000).map(drawn).collect();
        assert_eq!(worlds, again);
        assert_eq!((WAIT.get(), MOST.get()), (Duration::from_secs(1), 2));
        let waits = || worlds.iter().map(|(wait, _)| *wait);
        assert_eq!(
            (waits().min(), waits().max()),
            (Some(Duration::from_millis(250)), Some(Duration::from_secs(4)))
        );
        assert_eq!(
            (worlds.iter().map(|(_, most)| *most).min(), worlds.iter().map(|(_, most)| *most).max()),
            (Some(1), Some(8))
        );
        let unlike = worlds.iter().filter(|(wait, most)| *wait > Duration::from_secs(1) && *most < 2).count();
        assert!(unlike > 20, "the knobs are correlated: {unlike}");
    }
}
