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

use std::cell::{Cell, RefCell};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

thread_local! {
    /// The factors of this thread's simulation, if the simulation randomizes knobs.
    static RANDOM: RefCell<Option<RandomFactors>> = const { RefCell::new(None) };
    /// Fixed factors by knob name, which override the random ones. A simulation uses them to disable a mechanism.
    static FORCED: Cell<&'static [(&'static str, f64)]> = const { Cell::new(&[]) };
}

/// The factors by which a simulation scales knobs. A knob without one has its default.
#[derive(Clone, Debug)]
pub struct RandomFactors(
    /// Ordered by the hash of the knob's name.
    Rc<[(u64, f64)]>,
);

impl RandomFactors {
    /// Collects the factors of the named knobs.
    pub fn new<'a>(factors: impl IntoIterator<Item = (&'a str, f64)>) -> Self {
        let mut factors: Vec<_> = factors.into_iter().map(|(name, it)| (name_hash(name), it)).collect();
        factors.sort_by_key(|(hash, _)| *hash);
        RandomFactors(factors.into())
    }

    fn get(&self, hash: u64) -> Option<f64> {
        self.0.binary_search_by_key(&hash, |(hash, _)| *hash).ok().map(|at| self.0[at].1)
    }
}

/// A guard that restores this thread's previous knob settings when it is dropped.
#[derive(Debug)]
#[must_use = "dropping this value restores the knobs"]
pub struct KnobOverride {
    random: Option<RandomFactors>,
    forced: &'static [(&'static str, f64)],
}

impl Drop for KnobOverride {
    fn drop(&mut self) {
        RANDOM.set(self.random.take());
        FORCED.set(self.forced);
    }
}

/// Scales this thread's knobs by `random`, or uses the defaults if it is `None`.
///
/// Each knob named in `forced` is its default times the given factor, even below its lower bound.
pub fn override_knobs(random: Option<RandomFactors>, forced: &'static [(&'static str, f64)]) -> KnobOverride {
    KnobOverride { random: RANDOM.replace(random), forced: FORCED.replace(forced) }
}

/// Returns the largest value that a knob with this `default` can have on this thread. Tests use it for deadlines.
pub fn max_scaled(default: Duration) -> Duration {
    if RANDOM.with_borrow(Option::is_some) { default * 4 } else { default }
}

/// Returns the FNV-1a hash of a knob's name.
pub const fn name_hash(name: &str) -> u64 {
    let bytes = name.as_bytes();
    let mut hash = 0xcbf2_9ce4_8422_2325;
    let mut at = 0;
    while at < bytes.len() {
        hash = (hash ^ bytes[at] as u64).wrapping_mul(0x0100_0000_01b3);
        at += 1;
    }
    hash
}

/// A named constant that the simulator may scale.
#[derive(Clone, Copy, Debug)]
pub struct Knob<T> {
    name: &'static str,
    /// The hash of the name, which is quicker to look up.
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
        Knob { name, hash: name_hash(name), default, least: None }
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
        // The access fails in a destructor that runs while the thread exits.
        let Ok(Some(factor)) = RANDOM.try_with(|random| random.borrow().as_ref()?.get(self.hash)) else {
            return self.default;
        };
        let scaled = self.default.times(factor);
        self.least.filter(|least| scaled < *least).unwrap_or(scaled)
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

    const SECOND: Duration = Duration::from_secs(1);
    const WAIT: Knob<Duration> = Knob::new("WAIT", SECOND);
    const LIMIT: Knob<usize> = Knob::new("LIMIT", 8).at_least(4);

    #[test]
    fn knobs_vary_only_in_simulations() {
        let values = || (WAIT.get(), LIMIT.get(), max_scaled(SECOND));
        let scaled = |random: &[(&str, f64)], forced| {
            let _override = override_knobs(Some(RandomFactors::new(random.iter().copied())), forced);
            values()
        };
        assert_eq!(scaled(&[("WAIT", 3.0), ("LIMIT", 0.25)], &[]), (3 * SECOND, 4, 4 * SECOND));
        assert_eq!(scaled(&[("LIMIT", 2.0), ("REMOVED", 2.0)], &[]), (SECOND, 16, 4 * SECOND));
        assert_eq!(scaled(&[("LIMIT", 2.0)], &[("LIMIT", 0.25)]), (SECOND, 2, 4 * SECOND));
        assert_eq!(values(), (SECOND, 8, SECOND));
    }
}
