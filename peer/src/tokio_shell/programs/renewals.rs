//! The times of one candidate: until when its client may act, and when the candidate ends.
//!
//! All points in time are on the clock that includes suspend, as the lease is.

use std::time::Duration;

use coterie_integrations::CandidateTimes;

use super::source::Ending;
use crate::core::LossReason;

/// The share of a renewal that the client gets. The rest allows for the drift of its clock, as with the peer's lease.
const VALID_PERCENT: u32 = 95;

/// The least and the greatest time between heartbeats. The latter is far below the idle timeouts of common proxies.
const HEARTBEAT_INTERVAL: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(5));

#[derive(Debug)]
pub(super) struct Renewals {
    times: CandidateTimes,
    expires_at: Duration,
    /// The latest end of a renewal. No successor may start before it.
    leased_until: Duration,
    /// The same for the renewals of this peer's predecessor. The seeds wait for those even if the lease is shorter.
    inherited_until: Duration,
    /// When the client must have released everything, and why. No renewal reaches past it.
    release_by: Option<(Duration, LossReason)>,
}

impl Renewals {
    pub(super) fn new(now: Duration, times: CandidateTimes) -> Self {
        Renewals {
            times,
            expires_at: now + times.ttl,
            leased_until: Duration::ZERO,
            inherited_until: Duration::ZERO,
            release_by: None,
        }
    }

    /// Records that the client may have got a renewal from this peer's predecessor before `now`.
    pub(super) fn record_inherited(&mut self, now: Duration) {
        self.inherited_until = now + self.times.renewal;
    }

    /// Records a request of the client, which shows that it does not hang.
    pub(super) fn postpone_expiry(&mut self, now: Duration) {
        self.expires_at = now + self.times.ttl;
    }

    /// Grants a renewal within the peer's lease. Returns the time for which the client may act.
    pub(super) fn grant(&mut self, now: Duration, lease_end: Duration) -> Duration {
        let until = self.deadline().min(lease_end).min(now + self.times.renewal);
        self.leased_until = self.leased_until.max(until);
        until.saturating_sub(now) * VALID_PERCENT / 100
    }

    /// Returns whether an earlier renewal would let the client act on a new token after `lease_end`.
    pub(super) fn outlasts(&self, lease_end: Duration) -> bool {
        self.leased_until > lease_end
    }

    /// Ends the candidate at `deadline` for `reason`, unless it must end sooner.
    pub(super) fn require_release(&mut self, deadline: Duration, reason: LossReason) {
        if self.release_by.is_none_or(|(earlier, _)| deadline < earlier) {
            self.release_by = Some((deadline, reason));
        }
    }

    /// Records that the client has released everything.
    pub(super) fn handle_all_released(&mut self) {
        self.release_by = None;
    }

    /// Returns when the candidate ends, unless its client acts.
    pub(super) fn deadline(&self) -> Duration {
        self.release_by.map_or(self.expires_at, |(deadline, _)| deadline.min(self.expires_at))
    }

    /// Returns why the candidate has ended, if its deadline has passed.
    pub(super) fn ending(&self, now: Duration) -> Option<Ending> {
        match self.release_by {
            _ if now < self.deadline() => None,
            Some((deadline, reason)) if deadline <= self.expires_at => Some(Ending::Lost(reason)),
            Some(_) | None => Some(Ending::Expired(self.times.ttl)),
        }
    }

    /// Returns the longest time that a renewal can last.
    pub(super) fn longest(&self) -> Duration {
        self.times.renewal
    }

    pub(super) fn leased_until(&self) -> Duration {
        self.leased_until.max(self.inherited_until)
    }

    /// Returns when the heartbeat after one at `now` is due. `lease_end` limits the renewal that answers this one.
    pub(super) fn next_heartbeat(&self, now: Duration, lease_end: Option<Duration>) -> Duration {
        let within_lease =
            lease_end.map(|end| end.saturating_sub(now) / CandidateTimes::HEARTBEATS_PER_RENEWAL);
        let pause = self.times.heartbeat.min(within_lease.unwrap_or(Duration::MAX));
        now + pause.clamp(HEARTBEAT_INTERVAL.0, HEARTBEAT_INTERVAL.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn renewal_ends_with_the_ttl_or_the_lease() {
        let mut renewals = Renewals::new(ms(1_000), CandidateTimes::with_ttl(ms(5_000)));
        assert_eq!(renewals.grant(ms(1_000), ms(1_400)), ms(380));
        assert_eq!(renewals.leased_until(), ms(1_400));
        assert_eq!(renewals.grant(ms(1_000), ms(60_000)), ms(4_750));
        assert_eq!(renewals.grant(ms(2_000), ms(1_900)), ms(0));
        assert_eq!(renewals.leased_until(), ms(6_000), "a shorter lease takes no renewal back");
        assert!(renewals.outlasts(ms(5_999)) && !renewals.outlasts(ms(6_000)));
    }

    #[test]
    fn default_covers_a_pause_of_8_seconds_with_a_shorter_renewal() {
        let mut renewals = Renewals::new(ms(0), CandidateTimes::DEFAULT);
        assert_eq!((renewals.grant(ms(0), ms(10_000)), renewals.leased_until()), (ms(4_275), ms(4_500)));
        let resumed = renewals.next_heartbeat(ms(0), Some(ms(10_000))) + ms(8_999);
        assert_eq!(renewals.ending(resumed), None);
    }

    #[test]
    fn successors_wait_for_an_inherited_renewal_under_a_shorter_lease() {
        let mut renewals = Renewals::new(ms(0), CandidateTimes::DEFAULT);
        renewals.record_inherited(ms(0));
        assert_eq!((renewals.grant(ms(0), ms(400)), renewals.leased_until()), (ms(380), ms(4_500)));
        assert!(!renewals.outlasts(ms(400)));
    }

    #[test]
    fn silent_client_expires() {
        let mut renewals = Renewals::new(ms(0), CandidateTimes::with_ttl(ms(500)));
        renewals.postpone_expiry(ms(400));
        assert_eq!(renewals.ending(ms(899)), None);
        assert_eq!(renewals.ending(ms(900)), Some(Ending::Expired(ms(500))));
    }

    #[test]
    fn no_renewal_reaches_past_a_required_release() {
        let mut renewals = Renewals::new(ms(0), CandidateTimes::with_ttl(ms(5_000)));
        renewals.require_release(ms(3_000), LossReason::Drained);
        renewals.require_release(ms(4_000), LossReason::Left);
        renewals.postpone_expiry(ms(2_000));
        assert_eq!(renewals.grant(ms(2_000), ms(9_000)), ms(950));
        assert_eq!(renewals.ending(ms(3_000)), Some(Ending::Lost(LossReason::Drained)));
        renewals.handle_all_released();
        assert_eq!(renewals.ending(ms(3_000)), None);
    }

    #[test]
    fn heartbeats_follow_the_shorter_of_ttl_and_lease() {
        let next = |ttl, lease: Option<u64>| {
            Renewals::new(ms(0), CandidateTimes::with_ttl(ms(ttl))).next_heartbeat(ms(0), lease.map(ms))
        };
        assert_eq!([next(3_000, None), next(3_000, Some(300))], [ms(1_000), ms(100)]);
        assert_eq!([next(60_000, None), next(3_000, Some(0))], [ms(5_000), ms(10)]);
    }
}
