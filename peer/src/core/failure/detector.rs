//! The failure detector of one link. It checks that the neighbour still sends and still receives.
//!
//! Any frame shows that the neighbour is alive, so a busy link is never pinged. On an idle link the lower address
//! pings, and the other end pings only if that ping is overdue. One ping thus serves both ends. The detector only
//! raises a suspicion; the jury and the seeds decide.
//!
//! Each ping has a nonce that the `PONG` echoes, so a late answer is still a round-trip sample. This distinguishes a
//! slow neighbour from a silent one. TCP must discard such samples (Karn's rule), although they matter most when a
//! machine slows down.
//!
//! There is no suspicion level as in the phi-accrual detector. That helps if heartbeats are the only evidence. Here a
//! broken socket is usually the first sign, and probes check every suspicion.

use std::collections::VecDeque;
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::detection::round_trip::{NEAR_MAX, RoundTrip};
use coterie_common::wire::message::Cause;
use coterie_common::{Instant, Wire};

use super::ping_timeouts::{Bounds, PingTimeouts};

/// The number of recent pings whose answers are recognised. It covers two runs of misses and one or two probes.
const PINGS_KEPT: usize = 8;

/// The minimum time without a `PONG` before a neighbour that sends other frames counts as deaf. It may only be slow to
/// answer pings.
const DEAF_AFTER: Knob<Duration> = Knob::new("DEAF_AFTER", Duration::from_secs(1));

/// The age at which the backup end of an idle link measures a long round trip again, because the delay may have ended.
const RESAMPLE_AFTER: Knob<Duration> = Knob::new("RESAMPLE_AFTER", Duration::from_secs(5));

/// The action that a detector requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tick {
    /// Nothing is due.
    Wait,
    /// Send a ping with this nonce.
    Ping(u64),
    /// Suspect the neighbour, because it answered none of the allowed pings.
    Suspect(Cause),
}

/// The ping state of a link, which determines when the other links are pinged.
#[derive(Clone, Copy, Debug)]
pub(super) enum LinkTraffic {
    /// Every ping was answered, and the link has been idle since this time.
    IdleSince(Instant),
    /// A ping is outstanding.
    AwaitingPong,
    /// The ping sent at this time had to be repeated.
    MissedSince(Instant),
}

/// The part that one end of a link takes in pinging the idle link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PingRole {
    /// This end pings after each idle interval.
    Primary,
    /// This end pings only if the other end's ping is overdue.
    Backup,
}

/// A ping that has not been answered.
#[derive(Clone, Copy, Debug)]
struct SentPing {
    nonce: u64,
    at: Instant,
}

/// A run of consecutive unanswered pings.
#[derive(Clone, Copy, Debug)]
struct Unanswered {
    first: Instant,
    last: Instant,
    times: u32,
}

/// The information that a `PONG` provides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PingAnswer {
    /// The send time of the answered ping.
    pub(super) sent_at: Instant,
    /// Whether more than one ping was outstanding.
    pub(super) was_repeated: bool,
}

/// The state of one link's detector.
#[derive(Clone, Debug)]
pub(super) struct Detector {
    interval: Duration,
    misses_allowed: u32,
    /// The neighbour's protocol.
    wire: Wire,
    role: PingRole,
    last_frame_at: Instant,
    /// The start of the idle period: the last frame or the last restart.
    quiet_from: Instant,
    /// The send time of the latest ping since the last frame.
    last_ping_at: Option<Instant>,
    /// The number of pings since the last frame.
    silent_pings: u32,
    /// The pings since the last `PONG`, regardless of other frames. Excludes the pings of probes.
    unanswered: Option<Unanswered>,
    suspected: bool,
    /// The recent unanswered pings, oldest first.
    sent: VecDeque<SentPing>,
    last_nonce: u64,
    /// The send time of this end's `HELLO`, until it is answered.
    hello_sent_at: Option<Instant>,
    round_trip: RoundTrip,
}

impl Detector {
    /// Creates the detector of a link that came up at `now`.
    pub(super) fn new(
        now: Instant,
        interval: Duration,
        misses_allowed: u32,
        wire: Wire,
        role: PingRole,
    ) -> Self {
        assert!(misses_allowed > 0, "misses_allowed must be at least 1");
        Detector {
            interval,
            misses_allowed,
            wire,
            role,
            last_frame_at: now,
            quiet_from: now,
            last_ping_at: None,
            silent_pings: 0,
            unanswered: None,
            suspected: false,
            sent: VecDeque::new(),
            last_nonce: 0,
            hello_sent_at: None,
            round_trip: RoundTrip::default(),
        }
    }

    /// Checks that the ping count matches the outstanding ping and that both limits hold.
    fn assert_invariants(&self) {
        let sent_at = self.last_ping_at;
        let times = self.silent_pings;
        let most = self.misses_allowed;
        assert_eq!(
            sent_at.is_some(),
            times > 0,
            "the outstanding ping {sent_at:?} disagrees with the ping count {times}"
        );
        assert!(times <= most, "{times} pings since the last frame; the limit is {most}");
        assert!(
            self.sent.len() <= PINGS_KEPT,
            "{} pings are kept; the limit is {PINGS_KEPT}",
            self.sent.len()
        );
    }

    /// Records a frame, which restarts the idle period. A `PONG` must also go to `handle_pong`.
    pub(super) fn handle_frame(&mut self, now: Instant) {
        assert!(now >= self.last_frame_at, "a frame at {now:?} follows one at {:?}", self.last_frame_at);
        self.last_frame_at = now;
        self.restart(now);
    }

    /// Discards the samples from which the ping timeouts follow.
    pub(super) fn forget_round_trips(&mut self) {
        self.round_trip.restart_smoothing();
    }

    /// Restarts the idle period without recording a frame.
    pub(super) fn restart(&mut self, now: Instant) {
        self.quiet_from = now;
        self.last_ping_at = None;
        self.silent_pings = 0;
        self.suspected = false;
        self.assert_invariants();
    }

    /// Records when this end sent its `HELLO`. The next frame then yields a round-trip sample, which the end that does
    /// not ping would otherwise lack.
    pub(super) fn record_hello(&mut self, at: Instant) {
        self.hello_sent_at = Some(at);
    }

    /// Samples the round trip if this is the first frame after this end's `HELLO`.
    pub(super) fn handle_hello_answer(&mut self, now: Instant) {
        if let Some(sent_at) = self.hello_sent_at.take() {
            assert!(now >= sent_at, "a HELLO sent at {sent_at:?} is answered at {now:?}");
            self.round_trip.add_sample(now, now.since(sent_at));
        }
    }

    /// Returns whether a long round trip is unconfirmed or old. The backup end then pings too, to get a sample.
    fn needs_sample(&self) -> bool {
        let recent = self.round_trip;
        let is_old = self.quiet_from >= recent.sampled_at() + RESAMPLE_AFTER.get();
        recent.is_rising() || is_old && recent.estimate() > Some(NEAR_MAX.get())
    }

    /// Returns the round trip from which the timeouts of a probe grow.
    pub(super) fn recent_round_trip(&self) -> Option<Duration> {
        self.round_trip.estimate()
    }

    /// Handles a `PONG`. Returns `None` if it matches no known ping.
    ///
    /// A JSON member need not echo the nonce. Such an answer could belong to any ping, so it is a round-trip sample
    /// only if one ping was outstanding (Karn's rule).
    pub(super) fn handle_pong(&mut self, now: Instant, nonce: u64) -> Option<PingAnswer> {
        let is_numbered = self.wire == Wire::Native || nonce != 0;
        let index = if is_numbered {
            self.sent.iter().position(|ping| ping.nonce == nonce)?
        } else {
            self.sent.len().checked_sub(1)?
        };
        let sent_at = self.sent[index].at;
        assert!(now >= sent_at, "a ping sent at {sent_at:?} is answered at {now:?}");
        let times = self.unanswered.map_or(0, |pings| pings.times);
        if is_numbered || times <= 1 {
            self.round_trip.add_sample(now, now.since(sent_at));
        }
        // A connection preserves order, so the answers to earlier pings were lost with another connection of this link.
        self.sent.drain(..=index);
        self.unanswered = None;
        Some(PingAnswer { sent_at, was_repeated: times > 1 })
    }

    /// Discards the missed pings, because the neighbour was not at fault. An outstanding ping counts as sent now.
    pub(super) fn discard_misses(&mut self, now: Instant) {
        if self.last_ping_at.is_some() {
            self.last_ping_at = Some(now);
            self.silent_pings = 1;
        }
        self.unanswered = self.unanswered.map(|_| Unanswered { first: now, last: now, times: 1 });
        self.assert_invariants();
    }

    /// Records a ping and returns its nonce. A missing answer does not count as a miss, so probes can use it.
    pub(super) fn send_untracked_ping(&mut self, now: Instant) -> u64 {
        self.last_nonce += 1;
        self.sent.push_back(SentPing { nonce: self.last_nonce, at: now });
        if self.sent.len() > PINGS_KEPT {
            self.sent.pop_front();
        }
        self.last_nonce
    }

    /// Returns the action that is due at `now`, with timeouts limited by `bounds`.
    pub(super) fn tick(&mut self, now: Instant, bounds: Bounds) -> Tick {
        // Skip computing the timeout for busy links, which are the common case.
        let is_quiet = self.last_ping_at.is_some() || now >= self.quiet_from + self.interval;
        if !is_quiet && self.unanswered.is_none() || now < self.deadline(bounds) {
            return Tick::Wait;
        }
        // Suspect only once. If the jury finds the neighbour alive, it must miss all pings again.
        if self.silent_pings >= self.misses_allowed {
            self.suspected = true;
            self.unanswered = None;
            return Tick::Suspect(Cause::PingsMissed);
        }
        if now >= self.deaf_at(bounds) {
            self.unanswered = None;
            return Tick::Suspect(Cause::Deaf);
        }
        Tick::Ping(self.send_tracked_ping(now))
    }

    /// Records a ping that must be answered, and returns its nonce.
    pub(super) fn send_tracked_ping(&mut self, now: Instant) -> u64 {
        self.last_ping_at = Some(now);
        self.silent_pings += 1;
        let before = self.unanswered.unwrap_or(Unanswered { first: now, last: now, times: 0 });
        self.unanswered = Some(Unanswered { last: now, times: before.times + 1, ..before });
        self.assert_invariants();
        self.send_untracked_ping(now)
    }

    /// Returns the ping state of a native link, or `None` for a JSON link.
    pub(super) fn traffic(&self) -> Option<LinkTraffic> {
        let traffic = match self.unanswered {
            None if self.last_ping_at.is_none() => LinkTraffic::IdleSince(self.quiet_from),
            Some(Unanswered { first, .. }) if self.silent_pings > 1 => LinkTraffic::MissedSince(first),
            Some(_) | None => LinkTraffic::AwaitingPong,
        };
        (self.wire == Wire::Native).then_some(traffic)
    }

    /// Returns when the neighbour counts as deaf: it sends frames but missed all allowed pings. JSON members need not
    /// answer pings, so they are never deaf.
    fn deaf_at(&self, bounds: Bounds) -> Instant {
        match self.unanswered {
            Some(Unanswered { first, last, times })
                if times >= self.misses_allowed && self.wire == Wire::Native =>
            {
                (last + self.timeout(bounds)).max(first + DEAF_AFTER.get())
            }
            Some(_) | None => Instant::NEVER,
        }
    }

    /// Returns the time since the last frame.
    pub(super) fn quiet_for(&self, now: Instant) -> Duration {
        now.since(self.last_frame_at)
    }

    /// Returns whether all allowed pings were sent, so that the next timeout raises a suspicion.
    pub(super) fn is_exhausted(&self) -> bool {
        let unanswered = self.unanswered.map_or(0, |pings| pings.times);
        self.silent_pings >= self.misses_allowed
            || self.wire == Wire::Native && unanswered >= self.misses_allowed
    }

    /// Returns whether at least one ping is overdue.
    pub(super) fn is_missing(&self, now: Instant) -> bool {
        self.silent_pings > 1
            || self.last_ping_at.is_some_and(|at| now.since(at) >= self.timeout(Bounds::default()))
    }

    /// Returns the timeout of the latest ping. It doubles with each earlier unanswered ping.
    fn timeout(&self, bounds: Bounds) -> Duration {
        let before = self.unanswered.map_or(0, |pings| pings.times.saturating_sub(1));
        self.ping_timeouts().timeout(before.min(self.misses_allowed - 1), bounds)
    }

    /// Returns when [`tick`](Self::tick) next acts. After [`Tick::Suspect`] on a silent link, there is no deadline.
    pub(super) fn deadline(&self, bounds: Bounds) -> Instant {
        let silent_at = match self.last_ping_at {
            _ if self.suspected => Instant::NEVER,
            Some(sent_at) => sent_at + self.timeout(bounds),
            None if self.role == PingRole::Primary || self.needs_sample() => self.quiet_from + self.interval,
            None => self.quiet_from + self.interval + self.ping_timeouts().grace(bounds),
        };
        silent_at.min(self.deaf_at(bounds))
    }

    fn ping_timeouts(&self) -> PingTimeouts {
        PingTimeouts { round_trip: self.round_trip, wire: self.wire, pings: self.misses_allowed }
    }

    /// Returns the smoothed round trip. Probes space their connections by it.
    pub(super) fn smoothed_round_trip(&self) -> Option<Duration> {
        self.round_trip.smoothed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn at(ms: u64) -> Instant {
        Instant::START + MS * ms as u32
    }

    fn detector(role: PingRole) -> Detector {
        Detector::new(at(0), 1000 * MS, 3, Wire::Native, role)
    }

    fn tick(detector: &mut Detector, ms: u64) -> Tick {
        detector.tick(at(ms), Bounds::default())
    }

    /// Delivers the `PONG` for `nonce` at `ms`.
    fn answer(detector: &mut Detector, ms: u64, nonce: u64) -> Option<PingAnswer> {
        let answered = detector.handle_pong(at(ms), nonce);
        detector.handle_frame(at(ms));
        answered
    }

    /// Runs the detector against a silent neighbour, and returns its actions with their times.
    fn in_silence(mut detector: Detector) -> Vec<(u64, Tick)> {
        let mut trace = Vec::new();
        while trace.last().is_none_or(|(_, tick)| !matches!(tick, Tick::Suspect(_))) {
            let now = detector.deadline(Bounds::default());
            trace.push((now.as_nanos() / 1_000_000, detector.tick(now, Bounds::default())));
        }
        assert_eq!(detector.deadline(Bounds::default()), Instant::NEVER, "it suspects only once");
        trace
    }

    #[test]
    fn suspects_after_three_doubling_timeouts() {
        let mut near = detector(PingRole::Primary);
        assert_eq!(tick(&mut near, 1000), Tick::Ping(1));
        assert!(answer(&mut near, 1001, 1).is_some());
        let trace = [
            (2001, Tick::Ping(2)),
            (2043, Tick::Ping(3)),
            (2129, Tick::Ping(4)),
            (2300, Tick::Suspect(Cause::PingsMissed)),
        ];
        assert_eq!(in_silence(near), trace);
    }

    #[test]
    fn unmeasured_link_times_out_after_two_seconds() {
        let trace = in_silence(detector(PingRole::Primary));
        assert_eq!(trace.first(), Some(&(1000, Tick::Ping(1))));
        assert_eq!(trace.last(), Some(&(2999, Tick::Suspect(Cause::PingsMissed))));
    }

    #[test]
    fn higher_address_waits_before_pinging() {
        assert_eq!(in_silence(detector(PingRole::Backup))[0], (1285, Tick::Ping(1)));
        // After a 2 ms sample, the grace is 6 ms for the round trip plus 5 ms for timer slack.
        let mut near = detector(PingRole::Backup);
        near.record_hello(at(0));
        near.handle_hello_answer(at(2));
        assert_eq!(in_silence(near)[0], (1011, Tick::Ping(1)));
    }

    /// A slow machine answers the first ping after the second was sent. Discarding that sample would keep the timeout
    /// too short.
    #[test]
    fn late_pong_lengthens_timeout() {
        let mut slow = detector(PingRole::Primary);
        assert_eq!(tick(&mut slow, 1000), Tick::Ping(1));
        answer(&mut slow, 1001, 1);
        assert_eq!(tick(&mut slow, 2001), Tick::Ping(2));
        assert_eq!(tick(&mut slow, 2044), Tick::Ping(3));
        let late = answer(&mut slow, 2061, 2).expect("the ping is still known");
        assert_eq!(late, PingAnswer { sent_at: at(2001), was_repeated: true });
        assert!(slow.smoothed_round_trip().is_some_and(|s| s > 8 * MS), "{:?}", slow.round_trip);
        assert!(answer(&mut slow, 2104, 3).is_some(), "the next ping is known too");
        assert_eq!(tick(&mut slow, 3104), Tick::Ping(4));
        assert_eq!(tick(&mut slow, 3104 + 60), Tick::Wait, "60 ms is now within the timeout");
    }

    #[test]
    fn unknown_nonce_is_ignored() {
        let mut detector = detector(PingRole::Primary);
        assert_eq!(tick(&mut detector, 1000), Tick::Ping(1));
        assert_eq!(detector.handle_pong(at(1001), 7), None);
        assert!(detector.handle_pong(at(1002), 1).is_some());
        assert_eq!(detector.handle_pong(at(1003), 1), None, "already answered");
    }

    #[test]
    fn json_pong_without_nonce_follows_karns_rule() {
        let mut json = Detector::new(at(0), 1000 * MS, 3, Wire::Json, PingRole::Primary);
        assert_eq!(tick(&mut json, 1000), Tick::Ping(1));
        assert!(answer(&mut json, 1010, 0).is_some());
        assert_eq!(json.smoothed_round_trip(), Some(10 * MS));
        assert_eq!(tick(&mut json, 2010), Tick::Ping(2));
        assert_eq!(tick(&mut json, 3010), Tick::Ping(3));
        assert!(answer(&mut json, 3900, 0).is_some_and(|answered| answered.was_repeated));
        assert_eq!(json.smoothed_round_trip(), Some(10 * MS), "an ambiguous answer is not a sample");
    }

    /// The neighbour sends frames, but either receives nothing or has stopped answering.
    #[test]
    fn neighbour_ignoring_pings_is_suspected_as_deaf() {
        let mut detector = detector(PingRole::Primary);
        assert_eq!(tick(&mut detector, 1000), Tick::Ping(1));
        answer(&mut detector, 1001, 1);
        for (ms, nonce) in [(2001, 2), (3001, 3), (4001, 4)] {
            assert_eq!(tick(&mut detector, ms), Tick::Ping(nonce));
            detector.handle_frame(at(ms));
        }
        assert_eq!(tick(&mut detector, 4172), Tick::Wait, "the last ping has not timed out");
        assert_eq!(tick(&mut detector, 4173), Tick::Suspect(Cause::Deaf));
        assert_eq!(tick(&mut detector, 5001), Tick::Ping(5), "pinging resumes");
    }

    #[test]
    fn ping_is_missing_only_after_timeout() {
        let mut detector = detector(PingRole::Primary);
        assert!(!detector.is_missing(at(900)), "no ping was sent");
        assert_eq!(tick(&mut detector, 1000), Tick::Ping(1));
        assert!(!detector.is_missing(at(1285)));
        assert!(detector.is_missing(at(1286)));
        assert_eq!(tick(&mut detector, 1300), Tick::Ping(2));
        assert!(detector.is_missing(at(1301)), "the first ping is still overdue");
    }

    /// A process that stalls for ten seconds finds every ping overdue, but its neighbours are not at fault.
    #[test]
    fn stall_discards_missed_pings() {
        let mut detector = detector(PingRole::Primary);
        tick(&mut detector, 1000);
        tick(&mut detector, 1500);
        detector.discard_misses(at(12_000));
        assert_eq!(tick(&mut detector, 12_000), Tick::Wait);
        assert_eq!(tick(&mut detector, 12_500), Tick::Ping(3));
    }
}
