//! Suppresses repeated suspicions of members that were found alive.
//!
//! If a jury or the seeds reach a suspect that this peer cannot, the fault is probably in one network path. Suspecting
//! the member again at once would waste work. So this peer does not dial, report or hint at it during a cool-down that
//! doubles from one second to one minute, like a circuit breaker.
//!
//! A frame from the member does not end the cool-down, because a flapping member sends frames too. A real death must
//! still be noticed: if a connection to the member breaks, the peer probes it once, and a refused connection ends the
//! cool-down.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::{Instant, MemberId};

/// The first cool-down (a guess).
const COOL_DOWN_MIN: Knob<Duration> = Knob::new("COOL_DOWN_MIN", Duration::from_secs(1));
/// The longest cool-down. With a longer one, only the seeds' absence check would detect a real death.
const COOL_DOWN_MAX: Knob<Duration> = Knob::new("COOL_DOWN_MAX", Duration::from_secs(60));
/// Each period of this length without a new cool-down halves the next one.
const HALVED_AFTER: Knob<Duration> = Knob::new("HALVED_AFTER", Duration::from_secs(60));
/// The minimum time between two probes of a cooling-down member whose connection broke (a guess).
const RECHECK_INTERVAL: Knob<Duration> = Knob::new("RECHECK_INTERVAL", Duration::from_secs(1));

/// The cool-downs of members that were found alive.
#[derive(Clone, Debug, Default)]
pub(super) struct CoolDown {
    /// An entry outlives its cool-down, so that the next one can be longer.
    members: BTreeMap<MemberId, FoundAlive>,
}

#[derive(Clone, Copy, Debug)]
struct FoundAlive {
    until: Instant,
    duration: Duration,
    /// When a broken connection last triggered a probe.
    rechecked_at: Option<Instant>,
}

impl CoolDown {
    /// Starts a cool-down for a member that the jury or the seeds found alive. It lasts twice as long as the previous
    /// one.
    pub(super) fn begin(&mut self, now: Instant, member: MemberId) {
        let duration = self.members.get(&member).map_or(COOL_DOWN_MIN.get(), |before| {
            let quiet = now.since(before.until).as_nanos() / HALVED_AFTER.get().as_nanos();
            let halved = before.duration / 2_u32.pow(u32::try_from(quiet).unwrap_or(u32::MAX).min(31));
            (halved * 2).clamp(COOL_DOWN_MIN.get(), COOL_DOWN_MAX.get())
        });
        self.members.insert(member, FoundAlive { until: now + duration, duration, rechecked_at: None });
    }

    /// Forgets a member that has ended.
    pub(super) fn forget(&mut self, member: MemberId) {
        self.members.remove(&member);
    }

    /// Ends the cool-down of a member that was found dead. Keeps the entry, so the next cool-down is longer if others
    /// still reach it.
    pub(super) fn end(&mut self, now: Instant, member: MemberId) {
        if let Some(member) = self.members.get_mut(&member) {
            member.until = member.until.min(now);
        }
    }

    /// Returns when the next running cool-down ends.
    pub(super) fn deadline(&self, now: Instant) -> Option<Instant> {
        self.members.values().map(|member| member.until).filter(|until| *until > now).min()
    }

    /// Returns whether `member` is cooling down.
    pub(super) fn covers(&self, now: Instant, member: MemberId) -> bool {
        self.members.get(&member).is_some_and(|member| now < member.until)
    }

    /// Returns whether a broken connection may trigger a probe now, and if so records the probe.
    pub(super) fn try_recheck(&mut self, now: Instant, member: MemberId) -> bool {
        let Some(member) = self.members.get_mut(&member) else { return true };
        let is_allowed =
            member.rechecked_at.is_none_or(|rechecked_at| now.since(rechecked_at) >= RECHECK_INTERVAL.get());
        if is_allowed {
            member.rechecked_at = Some(now);
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::Incarnation;

    fn member() -> MemberId {
        MemberId { address: "127.0.0.1:1".parse().unwrap(), incarnation: Incarnation(4) }
    }

    fn at(ms: u64) -> Instant {
        Instant::START + Duration::from_millis(ms)
    }

    #[test]
    fn cool_down_doubles_and_decays() {
        let mut cool_down = CoolDown::default();
        cool_down.begin(at(0), member());
        assert!(cool_down.covers(at(999), member()) && !cool_down.covers(at(1000), member()));
        cool_down.begin(at(1000), member());
        assert!(cool_down.covers(at(2999), member()) && !cool_down.covers(at(3000), member()));
        assert_eq!((cool_down.deadline(at(1000)), cool_down.deadline(at(3000))), (Some(at(3000)), None));
        cool_down.begin(at(3000), member());
        assert_eq!(cool_down.deadline(at(3000)), Some(at(7000)));
        cool_down.begin(at(127_000), member());
        assert_eq!(
            cool_down.deadline(at(127_000)),
            Some(at(129_000)),
            "two idle minutes reduce 4 s to 1 s, which then doubles"
        );
        cool_down.forget(member());
        assert!(!cool_down.covers(at(127_500), member()));
    }

    #[test]
    fn recheck_is_limited_to_once_per_second() {
        let mut cool_down = CoolDown::default();
        cool_down.begin(at(0), member());
        assert!(cool_down.try_recheck(at(100), member()));
        assert!(!cool_down.try_recheck(at(1_099), member()));
        assert!(cool_down.try_recheck(at(1_100), member()));
    }
}
