//! The distributions that determine how many neighbours a peer wants, and which.
//!
//! The link target follows a power law, and neighbours are chosen by preferential attachment. The result is a
//! scale-free overlay (Barabasi, Albert 1999), which has a small diameter and tolerates random failures.
//!
//! There is no shuffled active view as in HyParView, which keeps an overlay random under churn. Here the seeds know
//! every member, announce removals and detect a split overlay.

use coterie_common::Address;
use rand::{Rng, RngExt};

use crate::core::config::OverlayKind;

/// The shape of the Pareto distribution of link targets. P(degree >= k) = k^-2.5, which is a power law with exponent
/// 3.5. Preferential attachment lowers the exponent of the resulting degrees to between 2 and 3, as in real networks.
/// About one peer in sixteen wants three or more links.
pub(super) const PARETO_SHAPE: f64 = 2.5;

/// The minimum link target under a power law, if `max_neighbours` allows it. With one link, every second death would
/// isolate a peer. [`OverlayKind::Random`] may choose one.
pub(super) const WANTED_MIN: usize = 2;

/// Samples a link target of at most `most`. A peer does this once per incarnation.
pub(super) fn sample_wanted(kind: OverlayKind, most: usize, rng: &mut impl Rng) -> usize {
    let sample = match kind {
        OverlayKind::Pareto => pareto(PARETO_SHAPE, rng).max(WANTED_MIN as f64) as usize,
        OverlayKind::Zipf => zipf_rank(most, rng).max(WANTED_MIN),
        OverlayKind::Random => rng.random_range(1..=most.max(1)),
    };
    sample.min(most.max(1))
}

/// Samples the Pareto distribution of scale 1 by inversion. The uniform value is above 0, so the result is finite.
fn pareto(shape: f64, rng: &mut impl Rng) -> f64 {
    let uniform: f64 = 1.0 - rng.random::<f64>();
    uniform.powf(-1.0 / shape)
}

/// Samples a rank from 1 to `most`, where rank k has weight 1/k.
fn zipf_rank(most: usize, rng: &mut impl Rng) -> usize {
    let harmonic: f64 = (1..=most).map(|k| 1.0 / k as f64).sum();
    // The last rank absorbs any rounding error.
    let mut left = rng.random::<f64>() * harmonic;
    let mut rank = 1;
    while rank < most && left >= 1.0 / rank as f64 {
        left -= 1.0 / rank as f64;
        rank += 1;
    }
    rank
}

/// Chooses one of `candidates`, given with their degrees. Degrees may be stale, so they only weight the choice and
/// exclude no candidate.
pub(super) fn choose(
    kind: OverlayKind,
    candidates: &[(Address, u32)],
    rng: &mut impl Rng,
) -> Option<Address> {
    if candidates.is_empty() {
        return None;
    }
    let index = match kind {
        OverlayKind::Random => rng.random_range(0..candidates.len()),
        OverlayKind::Pareto => by_weight(candidates, rng),
        OverlayKind::Zipf => {
            let mut ranked: Vec<usize> = (0..candidates.len()).collect();
            // Break ties by address, so that the RNG seed determines the choice.
            ranked.sort_by_key(|&i| (std::cmp::Reverse(candidates[i].1), candidates[i].0));
            ranked[zipf_rank(ranked.len(), rng) - 1]
        }
    };
    Some(candidates[index].0)
}

/// Samples an index by preferential attachment. The weight is degree + 1, so a peer without links can be chosen too.
fn by_weight(candidates: &[(Address, u32)], rng: &mut impl Rng) -> usize {
    let total: u64 = candidates.iter().map(|(_, degree)| u64::from(*degree) + 1).sum();
    let mut left = rng.random_range(0..total);
    for (index, (_, degree)) in candidates.iter().enumerate() {
        let weight = u64::from(*degree) + 1;
        if left < weight {
            return index;
        }
        left -= weight;
    }
    unreachable!("the weights add up to their total")
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;
    use rand::rngs::ChaCha8Rng;

    const PEERS: usize = 5_000;
    const CAP: usize = 1_000;

    /// Returns the maximum-likelihood exponent of `samples`, by ternary search.
    fn likeliest(samples: &[usize], log_p: impl Fn(f64, usize) -> f64) -> f64 {
        let likelihood = |a: f64| samples.iter().map(|&k| log_p(a, k)).sum::<f64>();
        let mut low = 1.2_f64;
        let mut high = 6.0_f64;
        for _ in 0..60 {
            let third = (high - low) / 3.0;
            if likelihood(low + third) < likelihood(high - third) {
                low += third;
            } else {
                high -= third;
            }
        }
        (low + high) / 2.0
    }

    /// Approximates the Hurwitz zeta function by Euler-Maclaurin summation after 20 terms.
    fn hurwitz(a: f64, from: usize) -> f64 {
        let n = (from + 20) as f64;
        let head: f64 = (from..from + 20).map(|k| (k as f64).powf(-a)).sum();
        head + n.powf(1.0 - a) / (a - 1.0) + 0.5 * n.powf(-a) + a * n.powf(-a - 1.0) / 12.0
    }

    fn simulated_degrees(rng: &mut ChaCha8Rng) -> (Vec<usize>, Vec<usize>) {
        let mut wants = Vec::new();
        let mut degrees: Vec<(Address, u32)> = Vec::new();
        for joiner in 0..PEERS {
            let want = sample_wanted(OverlayKind::Pareto, CAP, rng);
            wants.push(want);
            let mut candidates = degrees.clone();
            let mut own = 0;
            while own < want && !candidates.is_empty() {
                let chosen = choose(OverlayKind::Pareto, &candidates, rng).unwrap();
                candidates.retain(|(a, _)| *a != chosen);
                degrees[usize::from(chosen.port()) - 1].1 += 1;
                own += 1;
            }
            degrees.push((Address::new([127, 0, 0, 1].into(), joiner as u16 + 1), own as u32));
        }
        (wants, degrees.into_iter().map(|(_, d)| d as usize).collect())
    }

    #[test]
    fn degrees_follow_power_law() {
        let (wants, degrees) = simulated_degrees(&mut ChaCha8Rng::seed_from_u64(1));
        let tail: Vec<usize> = wants.into_iter().filter(|&k| k >= 3).collect();
        let log_p = |a: f64, k: usize| {
            let below = |k: f64| k.powf(1.0 - a);
            ((below(k as f64) - below(k as f64 + 1.0)) / below(3.0)).ln()
        };
        let exponent = likeliest(&tail, log_p);
        assert!((exponent - 3.5).abs() <= 0.4, "wanted degrees: exponent {exponent}");

        let tail: Vec<usize> = degrees.into_iter().filter(|&k| k >= 5).collect();
        let exponent = likeliest(&tail, |a, k| -a * (k as f64).ln() - hurwitz(a, 5).ln());
        assert!((2.4..=3.2).contains(&exponent), "resulting degrees: exponent {exponent}");
    }

    #[test]
    fn link_target_stays_in_range() {
        let mut rng = ChaCha8Rng::seed_from_u64(2);
        for _ in 0..2_000 {
            assert!((2..=16).contains(&sample_wanted(OverlayKind::Pareto, 16, &mut rng)));
            assert!((2..=16).contains(&sample_wanted(OverlayKind::Zipf, 16, &mut rng)));
            assert!((1..=4).contains(&sample_wanted(OverlayKind::Random, 4, &mut rng)));
            assert_eq!(sample_wanted(OverlayKind::Pareto, 1, &mut rng), 1);
        }
    }

    #[test]
    fn weighted_strategies_prefer_hubs() {
        let address = |port| Address::new([127, 0, 0, 1].into(), port);
        let candidates = [(address(1), 9), (address(2), 0)];
        let hub_share = |kind| {
            let mut rng = ChaCha8Rng::seed_from_u64(3);
            let hub = (0..4_000).filter(|_| choose(kind, &candidates, &mut rng) == Some(address(1))).count();
            hub as f64 / 4_000.0
        };
        assert!((hub_share(OverlayKind::Pareto) - 10.0 / 11.0).abs() < 0.03);
        assert!((hub_share(OverlayKind::Zipf) - 2.0 / 3.0).abs() < 0.03);
        assert!((hub_share(OverlayKind::Random) - 0.5).abs() < 0.03);
        assert_eq!(choose(OverlayKind::Pareto, &[], &mut ChaCha8Rng::seed_from_u64(4)), None);
    }
}
