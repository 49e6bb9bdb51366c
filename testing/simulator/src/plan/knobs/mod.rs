//! Draws the factors by which a run scales the knobs.
//!
//! A plan stores its factors, so a saved plan leaves a later knob at its default. Each factor depends only on the RNG seed
//! and the knob's name.

mod names;

use std::collections::BTreeMap;

use coterie_common::base::knob::name_hash;

/// The factor of each knob that differs from its default, by name.
pub type KnobFactors = BTreeMap<String, f64>;

/// The possible factors. Each is exact in binary, so all machines get the same values.
const FACTORS: [f64; 9] = [0.25, 0.375, 0.5, 0.75, 1.0, 1.5, 2.0, 3.0, 4.0];

/// Returns the factors of a new plan.
pub(super) fn generate(rng_seed: u64) -> KnobFactors {
    let later = names::LATER.iter().map(|name| (*name, *name));
    draw_all(rng_seed, names::OF_OLDER_PLANS.iter().copied().chain(later))
}

/// Returns the factors of a plan file that lists none.
pub(super) fn of_older_plan(rng_seed: u64) -> KnobFactors {
    draw_all(rng_seed, names::OF_OLDER_PLANS.iter().copied())
}

fn draw_all(rng_seed: u64, knobs: impl Iterator<Item = (&'static str, &'static str)>) -> KnobFactors {
    knobs.filter_map(|(name, drawn_as)| Some((name.to_owned(), draw(rng_seed, drawn_as)?))).collect()
}

/// Returns the factor of one knob. Half of the knobs get none, so that few changes are also tested in isolation.
fn draw(rng_seed: u64, name: &str) -> Option<f64> {
    // Apply the SplitMix64 finalizer, because RNG seeds may differ in only one bit.
    let mixed = name_hash(name) ^ rng_seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    let mixed = mixed ^ mixed >> 31;
    (mixed & 1 == 1).then(|| FACTORS[((mixed >> 1) % FACTORS.len() as u64) as usize])
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::plan::{Plan, file};

    #[test]
    fn knobs_vary_independently_over_the_whole_range() {
        let factors = |name| (0..1_000).map(move |rng_seed| draw(rng_seed, name).unwrap_or(1.0));
        assert_eq!(factors("WAIT").reduce(f64::min).zip(factors("WAIT").reduce(f64::max)), Some((0.25, 4.0)));
        let diverging = factors("WAIT").zip(factors("LIMIT")).filter(|(a, b)| *a > 1.0 && *b < 1.0).count();
        assert!(diverging > 20, "the knobs are correlated: {diverging}");
    }

    /// The pinned plan stores the factors that release 0.4.0 drew for it.
    #[test]
    fn plan_without_factors_gets_those_of_its_release() {
        let path =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/plans/barred_peer_with_random_knobs.json");
        let pinned: Plan = file::read(&path).unwrap();
        let mut older = serde_json::to_value(&pinned).unwrap();
        older["swarm"].as_object_mut().unwrap().remove("knobs").unwrap();
        let older: Plan = serde_json::from_value(older).unwrap();
        let mut expected = pinned.swarm.knobs.unwrap();
        expected.retain(|name, _| names::OF_OLDER_PLANS.iter().any(|(known, _)| known == name));
        assert_eq!(older.knob_factors(), Some(expected));
    }

    #[test]
    fn stored_factors_replace_the_drawn_ones() {
        let mut plan = (0..).map(Plan::generate).find(|plan| plan.swarm.has_random_knobs).unwrap();
        assert_eq!(plan.swarm.knobs, Some(generate(plan.rng_seed)));
        let stored = KnobFactors::from([("JURY_MAX".to_owned(), 0.5)]);
        plan.swarm.knobs = Some(stored.clone());
        let read: Plan = serde_json::from_str(&file::to_json(&plan)).unwrap();
        assert_eq!(read.knob_factors(), Some(stored));
    }
}
