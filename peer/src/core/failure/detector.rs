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

use coterie_common::knob::Knob;
use coterie_common::message::Cause;
use coterie_common::{Instant, Wire};

use super::round_trips::{Bounds, RoundTrips};

/// The number of recent pings whose answers are recognised. It covers two runs of misses and one or two probes.
const PINGS_KEPT: usize = 8;

/// The minimum time without a `PONG` before a neighbour that sends other frames counts as deaf. It may only be slow to
/// answer pings.
const DEAF_AFTER: Knob<Duration> = Knob::new("DEAF_AFTER", Duration::from_secs(1));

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
    RestsSince(Instant),
    /// A ping is outstanding.
    Awaited,
    /// The ping sent at this time had to be repeated.
    MissedSince(Instant),
}

/// A ping that has not been answered.
#[derive(Clone, Copy, Debug)]
struct Sent {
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
pub(super) struct Answered {
    /// The send time of the answered ping.
    pub(super) asked: Instant,
    /// Whether more than one ping was outstanding.
    pub(super) was_repeated: bool,
}

/// The state of one link's detector.
#[derive(Clone, Debug)]
pub(super) struct Detector {
    interval: Duration,
    misses_allowed: u32,
    wire: Wire,
    pings_first: bool,
    last_frame_at: Instant,
    /// The start of the idle period: the last frame or the last restart.
    quiet_from: Instant,
    /// The send time of the latest ping since the last frame.
    asked: Option<Instant>,
    /// The number of pings since the last frame.
    asked_times: u32,
    /// The pings since the last `PONG`, regardless of other frames. Excludes the pings of probes.
    unanswered: Option<Unanswered>,
    suspected: bool,
    /// The recent unanswered pings, oldest first.
    sent: VecDeque<Sent>,
    last_nonce: u64,
    /// The send time of this end's `HELLO`, until it is answered.
    hello_sent_at: Option<Instant>,
    round_trips: RoundTrips,
}

impl Detector {
    /// Creates the detector of a link that came up at `now`. `pings_first` is true at the end that pings an idle link.
    pub(super) fn new(
        now: Instant,
        interval: Duration,
        misses_allowed: u32,
        wire: Wire,
        pings_first: bool,
    ) -> Self {
        assert!(misses_allowed > 0, "misses_allowed must be at least 1");
        Detector {
            interval,
            misses_allowed,
            wire,
            pings_first,
            last_frame_at: now,
            quiet_from: now,
            asked: None,
            asked_times: 0,
            unanswered: None,
            suspected: false,
            sent: VecDeque::new(),
            last_nonce: 0,
            hello_sent_at: None,
            round_trips: RoundTrips::new(wire, misses_allowed),
        }
    }

    /// Checks that the ping count matches the outstanding ping and that both limits hold.
    fn assert_counted(&self) {
        let asked = self.asked;
        let times = self.asked_times;
        let most = self.misses_allowed;
        assert_eq!(
            asked.is_some(),
            times > 0,
            "the outstanding ping {asked:?} disagrees with the ping count {times}"
        );
        assert!(times <= most, "{times} pings since the last frame; the limit is {most}");
        assert!(
            self.sent.len() <= PINGS_KEPT,
            "{} pings are kept; the limit is {PINGS_KEPT}",
            self.sent.len()
        );
    }

    /// Records a frame, which restarts the idle period. A `PONG` must also go to `handle_pong`.
    pub(super) fn heard(&mut self, now: Instant) {
        assert!(now >= self.last_frame_at, "a frame at {now:?} follows one at {:?}", self.last_frame_at);
        self.last_frame_at = now;
        self.look_again(now);
    }

    /// Restarts the idle period without recording a frame.
    pub(super) fn look_again(&mut self, now: Instant) {
        self.quiet_from = now;
        self.asked = None;
        self.asked_times = 0;
        self.suspected = false;
        self.assert_counted();
    }

    /// Records when this end sent its `HELLO`. The next frame then yields a round-trip sample, which the end that does
    /// not ping would otherwise lack.
    pub(super) fn greeted(&mut self, at: Instant) {
        self.hello_sent_at = Some(at);
    }

    /// Samples the round trip if this is the first frame after this end's `HELLO`.
    pub(super) fn greeting_answered(&mut self, now: Instant) {
        if let Some(greeted) = self.hello_sent_at.take() {
            assert!(now >= greeted, "a HELLO sent at {greeted:?} is answered at {now:?}");
            self.round_trips.learn(now.since(greeted));
        }
    }

    /// Handles a `PONG`. Returns `None` if it matches no known ping.
    ///
    /// A JSON member need not echo the nonce. Such an answer could belong to any ping, so it is a round-trip sample
    /// only if one ping was outstanding (Karn's rule).
    pub(super) fn pong(&mut self, now: Instant, nonce: u64) -> Option<Answered> {
        let is_numbered = self.wire == Wire::Native || nonce != 0;
        let place = if is_numbered {
            self.sent.iter().position(|ping| ping.nonce == nonce)?
        } else {
            self.sent.len().checked_sub(1)?
        };
        let asked = self.sent[place].at;
        assert!(now >= asked, "a ping sent at {asked:?} is answered at {now:?}");
        let times = self.unanswered.map_or(0, |pings| pings.times);
        if is_numbered || times <= 1 {
            self.round_trips.learn(now.since(asked));
        }
        // A connection preserves order, so the answers to earlier pings were lost with another connection of this link.
        self.sent.drain(..=place);
        self.unanswered = None;
        Some(Answered { asked, was_repeated: times > 1 })
    }

    /// Discards the missed pings, because the neighbour was not at fault. An outstanding ping counts as sent now.
    pub(super) fn forgive(&mut self, now: Instant) {
        if self.asked.is_some() {
            self.asked = Some(now);
            self.asked_times = 1;
        }
        self.unanswered = self.unanswered.map(|_| Unanswered { first: now, last: now, times: 1 });
        self.assert_counted();
    }

    /// Records a ping and returns its nonce. A missing answer does not count as a miss, so probes can use it.
    pub(super) fn ping(&mut self, now: Instant) -> u64 {
        self.last_nonce += 1;
        self.sent.push_back(Sent { nonce: self.last_nonce, at: now });
        if self.sent.len() > PINGS_KEPT {
            self.sent.pop_front();
        }
        self.last_nonce
    }

    /// Returns the action that is due at `now`, with timeouts limited by `bounds`.
    pub(super) fn tick(&mut self, now: Instant, bounds: Bounds) -> Tick {
        // Skip computing the timeout for busy links, which are the common case.
        let is_quiet = self.asked.is_some() || now >= self.quiet_from + self.interval;
        if !is_quiet && self.unanswered.is_none() || now < self.deadline(bounds) {
            return Tick::Wait;
        }
        // Suspect only once. If the jury finds the neighbour alive, it must miss all pings again.
        if self.asked_times >= self.misses_allowed {
            self.suspected = true;
            self.unanswered = None;
            return Tick::Suspect(Cause::PingsMissed);
        }
        if now >= self.deaf_at(bounds) {
            self.unanswered = None;
            return Tick::Suspect(Cause::Deaf);
        }
        Tick::Ping(self.ask(now))
    }

    /// Records a ping that must be answered, and returns its nonce.
    pub(super) fn ask(&mut self, now: Instant) -> u64 {
        self.asked = Some(now);
        self.asked_times += 1;
        let before = self.unanswered.unwrap_or(Unanswered { first: now, last: now, times: 0 });
        self.unanswered = Some(Unanswered { last: now, times: before.times + 1, ..before });
        self.assert_counted();
        self.ping(now)
    }

    /// Returns the ping state of a native link, or `None` for a JSON link.
    pub(super) fn traffic(&self) -> Option<LinkTraffic> {
        let traffic = match self.unanswered {
            None if self.asked.is_none() => LinkTraffic::RestsSince(self.quiet_from),
            Some(Unanswered { first, .. }) if self.asked_times > 1 => LinkTraffic::MissedSince(first),
            Some(_) | None => LinkTraffic::Awaited,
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
        self.asked_times >= self.misses_allowed
            || self.wire == Wire::Native && unanswered >= self.misses_allowed
    }

    /// Returns whether at least one ping is overdue.
    pub(super) fn is_missing(&self, now: Instant) -> bool {
        self.asked_times > 1 || self.asked.is_some_and(|at| now.since(at) >= self.timeout(Bounds::default()))
    }

    /// Returns the timeout of the latest ping. It doubles with each earlier unanswered ping.
    fn timeout(&self, bounds: Bounds) -> Duration {
        let before = self.unanswered.map_or(0, |pings| pings.times.saturating_sub(1));
        self.round_trips.timeout(before.min(self.misses_allowed - 1), bounds)
    }

    /// Returns when [`tick`](Self::tick) next acts. After [`Tick::Suspect`] on a silent link, there is no deadline.
    pub(super) fn deadline(&self, bounds: Bounds) -> Instant {
        let silent_at = match self.asked {
            _ if self.suspected => Instant::NEVER,
            Some(asked) => asked + self.timeout(bounds),
            None if self.pings_first => self.quiet_from + self.interval,
            None => self.quiet_from + self.interval + self.round_trips.grace(bounds),
        };
        silent_at.min(self.deaf_at(bounds))
    }

    /// Returns the link's round-trip estimate.
    pub(super) fn round_trips(&self) -> &RoundTrips {
        &self.round_trips
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn at(ms: u64) -> Instant {
        Instant::START + MS * ms as u32
    }

    fn detector(pings_first: bool) -> Detector {
        Detector::new(at(0), 1000 * MS, 3, Wire::Native, pings_first)
    }

    fn tick(detector: &mut Detector, ms: u64) -> Tick {
        detector.tick(at(ms), Bounds::default())
    }

    /// Delivers the `PONG` for `nonce` at `ms`.
    fn answer(detector: &mut Detector, ms: u64, nonce: u64) -> Option<Answered> {
        let answered = detector.pong(at(ms), nonce);
        detector.heard(at(ms));
        answered
    }

    /// Runs the detector against a silent neighbour, and returns its actions with their times.
    fn in_silence(mut detector: Detector) -> Vec<(u64, Tick)> {
        let mut story = Vec::new();
        while story.last().is_none_or(|(_, tick)| !matches!(tick, Tick::Suspect(_))) {
            let now = detector.deadline(Bounds::default());
            story.push((now.as_nanos() / 1_000_000, detector.tick(now, Bounds::default())));
        }
        assert_eq!(detector.deadline(Bounds::default()), Instant::NEVER, "it suspects only once");
        story
    }

    #[test]
    fn three_pings_in_a_row_go_unanswered_each_waited_for_twice_as_long_before_it_suspects() {
        let mut near = detector(true);
        assert_eq!(tick(&mut near, 1000), Tick::Ping(1));
        assert!(answer(&mut near, 1001, 1).is_some());
        let story = [
            (2001, Tick::Ping(2)),
            (2043, Tick::Ping(3)),
            (2129, Tick::Ping(4)),
            (2300, Tick::Suspect(Cause::PingsMissed)),
        ];
        assert_eq!(in_silence(near), story);
    }

    #[test]
    fn of_a_neighbour_of_whom_nothing_is_known_two_seconds_of_silence_are_borne() {
        let story = in_silence(detector(true));
        assert_eq!(story.first(), Some(&(1000, Tick::Ping(1))));
        assert_eq!(story.last(), Some(&(2999, Tick::Suspect(Cause::PingsMissed))));
    }

    #[test]
    fn the_higher_address_pings_only_when_the_lower_one_did_not() {
        assert_eq!(in_silence(detector(false))[0], (1285, Tick::Ping(1)));
        // After a 2 ms sample, the grace is 6 ms for the round trip plus 5 ms for timer slack.
        let mut near = detector(false);
        near.greeted(at(0));
        near.greeting_answered(at(2));
        assert_eq!(in_silence(near)[0], (1011, Tick::Ping(1)));
    }

    /// A slow machine answers the first ping after the second was sent. Discarding that sample would keep the timeout
    /// too short.
    #[test]
    fn a_late_answer_says_how_late_it_is_and_the_time_out_follows() {
        let mut slow = detector(true);
        assert_eq!(tick(&mut slow, 1000), Tick::Ping(1));
        answer(&mut slow, 1001, 1);
        assert_eq!(tick(&mut slow, 2001), Tick::Ping(2));
        assert_eq!(tick(&mut slow, 2044), Tick::Ping(3));
        let late = answer(&mut slow, 2061, 2).expect("the ping is still known");
        assert_eq!(late, Answered { asked: at(2001), was_repeated: true });
        assert!(slow.round_trips().smoothed().is_some_and(|s| s > 8 * MS), "{:?}", slow.round_trips());
        assert!(answer(&mut slow, 2104, 3).is_some(), "the next ping is known too");
        assert_eq!(tick(&mut slow, 3104), Tick::Ping(4));
        assert_eq!(tick(&mut slow, 3104 + 60), Tick::Wait, "60 ms is now within the timeout");
    }

    #[test]
    fn an_answer_to_no_ping_of_ours_teaches_nothing() {
        let mut detector = detector(true);
        assert_eq!(tick(&mut detector, 1000), Tick::Ping(1));
        assert_eq!(detector.pong(at(1001), 7), None);
        assert!(detector.pong(at(1002), 1).is_some());
        assert_eq!(detector.pong(at(1003), 1), None, "already answered");
    }

    #[test]
    fn a_json_program_that_repeats_no_number_teaches_by_unrepeated_pings_alone() {
        let mut json = Detector::new(at(0), 1000 * MS, 3, Wire::Json, true);
        assert_eq!(tick(&mut json, 1000), Tick::Ping(1));
        assert!(answer(&mut json, 1010, 0).is_some());
        assert_eq!(json.round_trips().smoothed(), Some(10 * MS));
        assert_eq!(tick(&mut json, 2010), Tick::Ping(2));
        assert_eq!(tick(&mut json, 3010), Tick::Ping(3));
        assert!(answer(&mut json, 3900, 0).is_some_and(|answered| answered.was_repeated));
        assert_eq!(json.round_trips().smoothed(), Some(10 * MS), "an ambiguous answer is not a sample");
    }

    /// The neighbour sends frames, but either receives nothing or has stopped answering.
    #[test]
    fn a_neighbour_that_speaks_and_answers_no_ping_is_deaf() {
        let mut detector = detector(true);
        assert_eq!(tick(&mut detector, 1000), Tick::Ping(1));
        answer(&mut detector, 1001, 1);
        for (ms, nonce) in [(2001, 2), (3001, 3), (4001, 4)] {
            assert_eq!(tick(&mut detector, ms), Tick::Ping(nonce));
            detector.heard(at(ms));
        }
        assert_eq!(tick(&mut detector, 4172), Tick::Wait, "the last ping has not timed out");
        assert_eq!(tick(&mut detector, 4173), Tick::Suspect(Cause::Deaf));
        assert_eq!(tick(&mut detector, 5001), Tick::Ping(5), "pinging resumes");
    }

    #[test]
    fn a_ping_is_missing_when_its_time_is_over_and_not_before() {
        let mut detector = detector(true);
        assert!(!detector.is_missing(at(900)), "no ping was sent");
        assert_eq!(tick(&mut detector, 1000), Tick::Ping(1));
        assert!(!detector.is_missing(at(1285)));
        assert!(detector.is_missing(at(1286)));
        assert_eq!(tick(&mut detector, 1300), Tick::Ping(2));
        assert!(detector.is_missing(at(1301)), "the first ping is still overdue");
    }

    /// A process that stalls for ten seconds finds every ping overdue, but its neighbours are not at fault.
    #[test]
    fn a_late_loop_forgives_before_it_looks() {
        let mut detector = detector(true);
        tick(&mut detector, 1000);
        tick(&mut detector, 1500);
        detector.forgive(at(12_000));
        assert_eq!(tick(&mut detector, 12_000), Tick::Wait);
        assert_eq!(tick(&mut detector, 12_500), Tick::Ping(3));
    }
}
