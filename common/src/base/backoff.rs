//! Exponential backoff for retries.

use std::time::Duration;

/// A retry delay that doubles from `first` up to `max`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// Creates a backoff whose delays are `first`, twice `first`, and so on up to `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Backoff { first, max, next: first }
    }

    /// Returns whether the next delay is still the initial one.
    pub fn is_fresh(&self) -> bool {
        self.next == self.first
    }

    /// Returns the delay before the next retry, and doubles the following one.
    pub fn next_delay(&mut self) -> Duration {
        let pause = self.next;
        self.next = (pause * 2).min(self.max);
        pause
    }

    /// Returns between half and all of [`next_delay`](Self::next_delay), so that nodes that failed together do not
    /// retry together. `sample` is a random number between 0 and 1.
    pub fn next_delay_with_jitter(&mut self, sample: f64) -> Duration {
        self.next_delay().mul_f64(0.5 + sample / 2.0)
    }

    /// Restarts from the initial delay. Call this after a success.
    pub fn reset(&mut self) {
        self.next = self.first;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_to_max_and_resets() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        assert!(backoff.is_fresh());
        let pauses: Vec<u64> = (0..5).map(|_| backoff.next_delay().as_secs()).collect();
        assert_eq!(pauses, [1, 2, 4, 5, 5]);
        assert!(!backoff.is_fresh());
        backoff.reset();
        assert!(backoff.is_fresh());
        assert_eq!(backoff.next_delay_with_jitter(0.0), Duration::from_millis(500));
        assert_eq!(backoff.next_delay_with_jitter(1.0), Duration::from_secs(2));
    }
}
