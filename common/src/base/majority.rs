//! The size of a quorum: floor(n/2)+1.
//!
//! Any two groups of this size share a node, so they cannot make conflicting decisions.

/// Returns the smallest number that is more than half of `n`. This is 1 if `n` is 0.
pub const fn majority(n: usize) -> usize {
    n / 2 + 1
}

#[cfg(test)]
mod tests {
    use super::majority;

    /// For every `n` up to 9, any two groups of `majority(n)` overlap, and each smaller size has two that do not.
    #[test]
    fn majority_is_smallest_overlapping_size() {
        for n in 1..=9_usize {
            assert!(majority(n) <= n, "a majority of {n} must not exceed {n}");
            for size in 1..=n {
                let groups: Vec<u32> = (0..1_u32 << n).filter(|g| g.count_ones() as usize == size).collect();
                let all_overlap = groups.iter().all(|a| groups.iter().all(|b| a & b != 0));
                assert_eq!(all_overlap, size >= majority(n), "groups of {size} out of {n}");
            }
        }
    }
}
