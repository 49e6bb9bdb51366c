//! How often a seed wants to be pinged on its sessions.
//!
//! A ping and its answer cost a seed some 20 µs, and nearly all of that is the kernel's: with ten thousand sessions and
//! a ping a second on each, a fifth of a core for nothing. So from some thousands on it asks for fewer, and both ends
//! bear a longer silence. That delays only how soon a seed misses a session. A death is found by neighbours.
//!
//! With the answer goes what could wait for it, in the same packet: joins.

use std::time::Duration;

use coterie_common::knob::Knob;

/// Pings that a seed wants in a second at most, from all sessions together: some four to nine hundredths of a core, by
/// machine.
const PINGS_PER_SECOND: Knob<u32> = Knob::new("PINGS_PER_SECOND", 2_000);

/// How often each of so many sessions is to ping at most; zero, where they may as often as they like.
pub(super) fn every(sessions: usize) -> Duration {
    let every = Duration::from_secs(sessions as u64) / PINGS_PER_SECOND.get();
    if every < Duration::from_secs(1) { Duration::ZERO } else { every }
}

/// Whether a session that was told one time is to be told the other: they differ by more than a fifth.
pub(super) fn is_news(told: Duration, now: Duration) -> bool {
    told.abs_diff(now) > told.max(now) / 5
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_of_sessions_ping_less_often_and_hear_of_it_now_and_then() {
        assert_eq!([9, 1_999, 2_000, 9_000].map(|n| every(n).as_millis()), [0, 0, 1_000, 4_500]);
        let mut told = Duration::ZERO;
        let mut times = 0;
        for sessions in 0..10_000 {
            if is_news(told, every(sessions)) {
                told = every(sessions);
                times += 1;
            }
        }
        assert_eq!(times, 8);
        assert!(!is_news(Duration::ZERO, Duration::ZERO));
    }
}
