//! The parameters of a probe, and the rules by which a core evaluates its result.

use std::fmt;
use std::time::Duration;

use crate::base::limits::PROBE_LATE_MAX;
use crate::detection::timeouts::{CONNECT_ROUND_TRIPS, PROBE_ROUND_TRIPS};
use crate::{Address, Finding, Instant, ProbeConditions, RunId, Timeouts, Wire};

/// A core's order to check that a run ID answers at an address. [`crate::net::probe`] executes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbeOrder {
    /// The address to probe.
    pub address: Address,
    /// The run ID that must answer. [`RunId::NONE`] matches any client that sends no run ID.
    pub run_id: RunId,
    /// The target's wire protocol.
    pub wire: Wire,
    /// How long to wait for an answer, unless a connection [opens slowly](Self::timeout_at).
    pub timeout: Duration,
    /// How long to wait for a connection to open: at most `timeout`, and less if a connection to the suspect broke. If
    /// a connection opens, the host is up, so the process gets the full `timeout`.
    pub connect_timeout: Duration,
    /// The estimated round-trip time. Connections start at least this far apart, because the previous one may still be
    /// in flight.
    pub round_trip: Duration,
    /// The longest round trip with which the timeouts grow.
    pub round_trip_max: Duration,
    /// How many connections the probe may open.
    pub effort: Effort,
}

/// Whether a probe may open one TCP connection to its target, or retry with several.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effort {
    /// One connection. An answer or a refusal is conclusive, but its silence may be packet loss.
    FirstOnly,
    /// Up to [`PROBE_CONNECTIONS`] connections at the times in [`ProbeOrder::connect_schedule`], and one retry. Only
    /// such a *full* probe can count silence as evidence of a death.
    Whole,
}

impl fmt::Display for Effort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Effort::FirstOnly => "first_only",
            Effort::Whole => "whole",
        })
    }
}

/// The start times of a probe's connections, as fractions of its connect timeout.
///
/// The first retries come early, because packet loss is the most common cause of silence. At 20% loss, one connection
/// in three does not open at once. Eight then all fail in 3 of 10,000 probes. Five would all fail in 6 of 1,000, which
/// removed live members in simulations. After a connection to the target broke, the timeout is a quarter as long, so
/// the connections are evenly and closely spaced.
///
/// The last connections find a target whose network returns late in the probe. The kernel would repeat the earlier ones
/// only after a second.
const SCHEDULE_AFTER_SILENCE: [f64; 9] = [0.0, 0.03, 0.07, 0.12, 0.19, 0.32, 0.53, 0.78, 0.96];
const SCHEDULE_AFTER_BREAK: [f64; 8] = [0.0, 0.12, 0.24, 0.36, 0.48, 0.60, 0.72, 0.84];

/// The number of open, silent connections at which a probe stops opening more.
///
/// The kernel retransmits on them after 200 ms and again after 400 ms, and a busy suspect should not get more load. At
/// 20% loss, three open connections all stay silent in about 1 of 10,000 probes. A probe that ends before the second
/// retransmission may open all of its connections.
const OPEN_AT_ONCE: usize = 3;
const SECOND_RETRANSMISSION: Duration = Duration::from_millis(600);

/// The maximum number of scheduled connections of one probe. One more follows if the target closes a connection without
/// an answer after the last of them.
pub const PROBE_CONNECTIONS: usize = SCHEDULE_AFTER_SILENCE.len();

impl ProbeOrder {
    /// Creates the order for a full probe of a target whose round-trip time is unknown.
    pub fn new(target: ProbeTarget, wire: Wire, timeouts: Timeouts, conditions: ProbeConditions) -> Self {
        let ProbeTarget { address, run_id } = target;
        let (timeout, connect_timeout) = timeouts.probe_timeouts(conditions);
        ProbeOrder {
            address,
            run_id,
            wire,
            timeout,
            connect_timeout,
            round_trip: Duration::ZERO,
            round_trip_max: timeouts.round_trip_max(),
            effort: Effort::Whole,
        }
    }

    /// Returns the order with timeouts that are long enough for a target that is `round_trip` away.
    pub fn extended_for(self, round_trip: Duration) -> Self {
        let timeout = self.timeout_at(round_trip);
        let connect_timeout = if self.connect_timeout < self.timeout {
            self.connect_timeout.max(round_trip.min(self.round_trip_max) * CONNECT_ROUND_TRIPS)
        } else {
            timeout
        };
        ProbeOrder { timeout, connect_timeout, ..self }
    }

    /// Returns how long to wait for an answer if the target is `round_trip` away. The time in which the probe's first
    /// connection opens is such a round trip, which the target's kernel completes even if the process is paused.
    pub fn timeout_at(&self, round_trip: Duration) -> Duration {
        self.timeout.max(round_trip.min(self.round_trip_max) * PROBE_ROUND_TRIPS)
    }

    /// Returns the start time of each connection, relative to the start of the probe.
    pub fn connect_schedule(&self) -> Vec<Duration> {
        let parts: &[f64] =
            if self.connect_timeout < self.timeout { &SCHEDULE_AFTER_BREAK } else { &SCHEDULE_AFTER_SILENCE };
        let parts = match self.effort {
            Effort::FirstOnly => &parts[..1],
            Effort::Whole => parts,
        };
        let mut times: Vec<Duration> = Vec::with_capacity(parts.len());
        for part in parts {
            let earliest = times.last().map_or(Duration::ZERO, |before| *before + self.round_trip);
            times.push(self.connect_timeout.mul_f64(*part).max(earliest));
        }
        times
    }

    /// Returns the number of open, silent connections at which the probe stops opening more.
    pub fn open_at_once(&self) -> usize {
        if self.timeout > SECOND_RETRANSMISSION { OPEN_AT_ONCE } else { PROBE_CONNECTIONS }
    }

    /// Returns the probe's target.
    pub fn target(&self) -> ProbeTarget {
        ProbeTarget { address: self.address, run_id: self.run_id }
    }
}

/// The target of a probe: one run ID at one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProbeTarget {
    /// The address to probe.
    pub address: Address,
    /// The run ID that must answer.
    pub run_id: RunId,
}

/// A core's record of a probe in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingProbe {
    began: Instant,
    until: Instant,
    order: ProbeOrder,
}

impl PendingProbe {
    /// Creates the record of a probe that starts at `now`.
    pub(crate) fn new(now: Instant, order: &ProbeOrder) -> Self {
        PendingProbe { began: now, until: now + order.timeout, order: *order }
    }

    /// Returns the record with the deadline that the shell used, if a connection opened in `connect_time`.
    pub fn connected_in(self, connect_time: Option<Duration>) -> Self {
        PendingProbe { until: self.began + self.order.timeout_at(connect_time.unwrap_or_default()), ..self }
    }

    /// Returns whether the probe was started because a connection to the target broke.
    pub fn follows_break(self) -> bool {
        self.order.connect_timeout < self.order.timeout
    }

    /// Returns when the probe started. Its result may describe any time since then.
    pub fn began(self) -> Instant {
        self.began
    }

    /// Returns the time to which a result read at `now` applies, which is at most the probe's deadline.
    ///
    /// A late result counts from the start of the probe, because it may have waited in a socket while this node
    /// stalled.
    pub fn found_at(self, now: Instant) -> Instant {
        if self.is_late(now) { self.began } else { now.min(self.until) }
    }

    /// Returns whether a result read at `now` is so late that this node must have stalled.
    fn is_late(self, now: Instant) -> bool {
        now > self.until + PROBE_LATE_MAX.get()
    }

    /// Returns how many connections the probe may open.
    pub fn effort(self) -> Effort {
        self.order.effort
    }

    /// Returns `finding`, or `CannotProbe` if it is a silence that is not evidence of a death.
    ///
    /// Silence does not count if the result arrives long after the timeout, because this node stalled and may not have
    /// sent the ping or read the answer. It also does not count if the probe had only one connection. Other findings
    /// are conclusive, however late they are read.
    pub fn evaluate(self, now: Instant, finding: Finding) -> Finding {
        match finding {
            Finding::Silent if self.is_late(now) || self.effort() == Effort::FirstOnly => {
                Finding::CannotProbe
            }
            Finding::Silent
            | Finding::Refused
            | Finding::OtherLife(_)
            | Finding::Alive
            | Finding::CannotProbe => finding,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn order(connect_timeout: u32, round_trip: Duration, effort: Effort) -> ProbeOrder {
        let address = Address::new([127, 0, 0, 1].into(), 1);
        let run_id = RunId(1);
        let wire = Wire::Native;
        let timeout = 800 * MS;
        ProbeOrder {
            address,
            run_id,
            wire,
            timeout,
            connect_timeout: connect_timeout * MS,
            round_trip,
            round_trip_max: timeout,
            effort,
        }
    }

    #[test]
    fn late_silence_is_inconclusive() {
        let probe = PendingProbe::new(Instant::START, &order(800, MS, Effort::Whole));
        let in_time = Instant::START + 800 * MS + PROBE_LATE_MAX.get();
        let late = in_time + Duration::from_nanos(1);
        assert_eq!(probe.evaluate(in_time, Finding::Silent), Finding::Silent);
        assert_eq!(probe.evaluate(late, Finding::Silent), Finding::CannotProbe);
        for proved in [Finding::Refused, Finding::OtherLife(RunId(2)), Finding::Alive] {
            assert_eq!(probe.evaluate(late, proved), proved);
        }
        let found_at = [400 * MS, 801 * MS].map(|after| probe.found_at(Instant::START + after));
        assert_eq!(found_at, [400 * MS, 800 * MS].map(|after| Instant::START + after));
        assert_eq!((probe.found_at(in_time), probe.found_at(late)), (found_at[1], Instant::START));
    }

    #[test]
    fn timeouts_grow_with_the_round_trip_up_to_a_cap() {
        let ms = |connect_timeout, round_trip: u32| {
            let order = order(connect_timeout, MS, Effort::Whole).extended_for(round_trip * MS);
            (order.connect_timeout.as_millis(), order.timeout.as_millis())
        };
        assert_eq!([50, 400, 9_000].map(|trip| ms(200, trip)), [(200, 800), (1_600, 2_400), (3_200, 4_800)]);
        assert_eq!([50, 400].map(|trip| ms(800, trip)), [(800, 800), (2_400, 2_400)]);
    }

    #[test]
    fn silence_after_a_slow_connection_is_not_late() {
        let probe = PendingProbe::new(Instant::START, &order(800, MS, Effort::Whole));
        let evaluate = |time| probe.connected_in(time).evaluate(Instant::START + 2_400 * MS, Finding::Silent);
        assert_eq!([Some(400 * MS), None].map(evaluate), [Finding::Silent, Finding::CannotProbe]);
    }

    #[test]
    fn single_connection_silence_is_inconclusive() {
        let probe = PendingProbe::new(Instant::START, &order(800, MS, Effort::FirstOnly));
        assert_eq!(probe.evaluate(Instant::START, Finding::Silent), Finding::CannotProbe);
        assert_eq!(probe.evaluate(Instant::START, Finding::Refused), Finding::Refused);
    }

    #[test]
    fn connections_start_a_round_trip_apart() {
        let ms = |order: ProbeOrder| -> Vec<u128> {
            order.connect_schedule().iter().map(Duration::as_millis).collect()
        };
        assert_eq!(ms(order(800, MS, Effort::Whole)), [0, 24, 56, 96, 152, 256, 424, 624, 768]);
        assert_eq!(ms(order(200, MS, Effort::Whole)), [0, 24, 48, 72, 96, 120, 144, 168]);
        assert_eq!(ms(order(200, 40 * MS, Effort::Whole)), [0, 40, 80, 120, 160, 200, 240, 280]);
        assert_eq!(ms(order(200, MS, Effort::FirstOnly)), [0]);
    }
}
