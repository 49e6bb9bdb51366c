//! Failure-detection timeouts, all scaled from one base value.
//!
//! `--failure-timeout` scales every timeout that waits for a silent node. It also scales the Raft heartbeat interval,
//! and with it the election timeouts. Ping intervals, retries and work limits do not scale. One
//! setting therefore adapts a cluster to a slow network, or speeds up a test.

use std::time::Duration;

use crate::base::knob::Knob;
use crate::detection::round_trip::NEAR_MAX;

/// The default of `--failure-timeout`.
///
/// It is an estimate: eight round trips of 100 ms. It is also the longest round trip with which the timeouts grow.
pub const DEFAULT: Duration = Duration::from_millis(800);

/// The default as a knob. Simulations do not lower it, because their slowest links need all of it.
const FAILURE_TIMEOUT: Knob<Duration> = Knob::new("FAILURE_TIMEOUT", DEFAULT).at_least(DEFAULT);

/// The allowed values of `--failure-timeout`. Below this range, scheduling delays look like deaths. Above it, detecting
/// a paused peer takes minutes.
pub const RANGE: std::ops::RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_secs(60);

/// The number of round trips within which a probe's connection must open after a break, which suggests that the host is
/// gone. A near member gets this many times [`NEAR_MAX`].
pub(crate) const CONNECT_ROUND_TRIPS: u32 = 4;

/// The number of round trips within which a probe must be answered. TCP, TLS and the ping take one each, and the first
/// retransmission on a new connection follows after three.
pub(crate) const PROBE_ROUND_TRIPS: u32 = 6;

/// The maximum probe timeout of a near member before scaling, whatever the packet loss. It is no knob, because
/// the minimums of `BALLOT_TIME_MAX` and `EVIDENCE_AGE_MAX` must cover it.
pub const PROBE_TIMEOUT_MAX: Duration = Duration::from_millis(1500);

/// The probe timeout of a healthy prober without recent packet loss: six round trips of 100 ms.
///
/// At 20% packet loss, one probe in 1,000 gets no answer in this time, as with 800 ms. With 600 ms, simulations removed
/// overloaded peers more often. Simulations do not lower it, because it must outlast TCP's second retransmission.
const HEALTHY_PROBE_TIMEOUT: Knob<Duration> =
    Knob::new("HEALTHY_PROBE_TIMEOUT", Duration::from_millis(650)).at_least(Duration::from_millis(650));

/// The healthy probe timeout divided by this value is the minimum time without a `Pong` before a link counts as silent.
/// That time never exceeds the one used under packet loss. With 4, simulated peers that received nothing for a second
/// opened more connections.
const LINK_SILENCE_DIVISOR: u32 = 2;

/// How long after its probe timeout a juror may answer, before scaling.
const JUROR_GRACE: Knob<Duration> = Knob::new("JUROR_GRACE", Duration::from_millis(200));

/// The factor that extends a lenient probe, such as one by a degraded node or of one of many joiners.
const LENIENT_FACTOR: f64 = 1.5;

/// The conditions that lengthen or shorten a probe's timeouts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ProbeConditions {
    /// Whether a connection to the target broke, which shortens the connect timeout.
    pub after_break: bool,
    /// The prober's recent ping loss, from 0 to 1, which lengthens both timeouts.
    pub loss: f64,
    /// Whether both timeouts are extended by half, as for a degraded prober or for one of many joiners.
    pub lenient: bool,
}

impl ProbeConditions {
    /// No broken connection, no packet loss and no leniency.
    pub const NORMAL: Self = ProbeConditions { after_break: false, loss: 0.0, lenient: false };

    /// Like [`Self::NORMAL`], but lenient.
    pub const LENIENT: Self = ProbeConditions { lenient: true, ..Self::NORMAL };
}

/// The failure-detection timeouts that follow from `--failure-timeout`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    base: Duration,
    /// The probe timeout of a healthy prober, before scaling.
    when_healthy: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Timeouts::new(FAILURE_TIMEOUT.get())
    }
}

impl Timeouts {
    /// Creates the timeouts for the failure timeout `base`.
    pub fn new(base: Duration) -> Self {
        Timeouts { base, when_healthy: HEALTHY_PROBE_TIMEOUT.get() }
    }

    /// Returns the value of `--failure-timeout`.
    pub fn base(self) -> Duration {
        self.base
    }

    /// Sets the probe timeout of a healthy prober without packet loss, before scaling.
    pub fn when_healthy(self, time: Duration) -> Self {
        Timeouts { when_healthy: time, ..self }
    }

    /// Returns the timeouts for a degraded node, which does not shorten its probes.
    pub fn when_degraded(self) -> Self {
        self.when_healthy(DEFAULT)
    }

    /// Scales `time` by the ratio of the failure timeout to its default.
    pub fn scale(self, time: Duration) -> Duration {
        time.mul_f64(self.base.as_secs_f64() / DEFAULT.as_secs_f64())
    }

    /// Returns how long after its probe timeout a juror may answer before the requester asks another.
    pub fn juror_grace(self) -> Duration {
        self.scale(JUROR_GRACE.get())
    }

    /// Returns the probe timeout under normal conditions, without the cap for a healthy prober.
    pub fn probe_timeout(self) -> Duration {
        self.probe_timeout_under(ProbeConditions::NORMAL)
    }

    /// Returns the probe timeout under `conditions`, without the cap for a healthy prober.
    pub fn probe_timeout_under(self, conditions: ProbeConditions) -> Duration {
        self.stretched(DEFAULT, conditions)
    }

    /// Returns the uncapped connect timeout of a probe without packet loss or leniency. `after_break` is whether a
    /// connection to the target broke.
    pub fn connect_timeout(self, after_break: bool) -> Duration {
        self.connect_timeout_under(ProbeConditions { after_break, ..ProbeConditions::NORMAL })
    }

    fn connect_timeout_under(self, conditions: ProbeConditions) -> Duration {
        let base = if conditions.after_break { NEAR_MAX.get() * CONNECT_ROUND_TRIPS } else { DEFAULT };
        self.stretched(base, conditions)
    }

    /// Returns a probe's answer timeout and connect timeout. Both are capped if there is no loss and no leniency.
    pub(crate) fn probe_timeouts(self, conditions: ProbeConditions) -> (Duration, Duration) {
        let answer = self.probe_timeout_under(conditions);
        let connect = self.connect_timeout_under(conditions);
        let when_healthy = self.scale(self.when_healthy);
        if conditions.loss > 0.0 || conditions.lenient {
            (answer, connect)
        } else {
            (answer.min(when_healthy), connect.min(when_healthy))
        }
    }

    /// Returns the longest round trip with which the timeouts grow.
    pub fn round_trip_max(self) -> Duration {
        self.base
    }

    /// Returns whether a prober that has not measured this round trip may find a live member silent.
    pub fn is_distant(self, round_trip: Duration) -> bool {
        round_trip > self.scale(NEAR_MAX.get())
    }

    /// Returns the time that a jury, a ballot and its evidence get in addition if their subject is `round_trip` away.
    /// It covers the longer probe, and is zero for a near member.
    pub fn extension(self, round_trip: Duration) -> Duration {
        if self.is_distant(round_trip) {
            round_trip.min(self.round_trip_max()) * PROBE_ROUND_TRIPS
        } else {
            Duration::ZERO
        }
    }

    /// Returns the minimum time without a `Pong` before a link counts as silent, for a healthy node without loss.
    pub fn link_timeout(self) -> Duration {
        self.scale(self.when_healthy) / LINK_SILENCE_DIVISOR
    }

    /// Returns `base`, extended for loss and leniency, limited to `PROBE_TIMEOUT_MAX` and then scaled.
    fn stretched(self, base: Duration, conditions: ProbeConditions) -> Duration {
        let leniency = if conditions.lenient { LENIENT_FACTOR } else { 1.0 };
        self.scale(base.mul_f64((1.0 + conditions.loss) * leniency).min(PROBE_TIMEOUT_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NORMAL: ProbeConditions = ProbeConditions::NORMAL;
    const LENIENT: ProbeConditions = ProbeConditions::LENIENT;
    const AFTER_BREAK: ProbeConditions = ProbeConditions { after_break: true, ..NORMAL };

    #[test]
    fn healthy_prober_uses_shorter_timeout() {
        let ms = |(answer, connect): (Duration, Duration)| (answer.as_millis(), connect.as_millis());
        let timeouts = Timeouts::default();
        assert_eq!(ms(timeouts.probe_timeouts(NORMAL)), (650, 650));
        assert_eq!(ms(timeouts.probe_timeouts(AFTER_BREAK)), (650, 200));
        assert_eq!(ms(timeouts.probe_timeouts(ProbeConditions { loss: 0.1, ..NORMAL })), (880, 880));
        assert_eq!(ms(timeouts.probe_timeouts(LENIENT)), (1200, 1200));
        assert_eq!(ms(timeouts.when_degraded().probe_timeouts(NORMAL)), (800, 800));
        let lan = timeouts.when_healthy(Duration::from_millis(180));
        assert_eq!(ms(lan.probe_timeouts(AFTER_BREAK)), (180, 180));
        assert_eq!(ms(lan.probe_timeouts(ProbeConditions { loss: 0.1, ..AFTER_BREAK })), (880, 220));
    }

    #[test]
    fn loss_extends_timeout_up_to_cap() {
        let timeouts = Timeouts::default();
        assert_eq!(timeouts.connect_timeout_under(AFTER_BREAK), Duration::from_millis(200));
        assert_eq!(timeouts.connect_timeout_under(NORMAL), timeouts.probe_timeout());
        assert_eq!(
            timeouts.probe_timeout_under(ProbeConditions { loss: 0.5, ..NORMAL }),
            Duration::from_millis(1200)
        );
        assert_eq!(
            timeouts.probe_timeout_under(ProbeConditions { loss: 0.5, ..LENIENT }),
            Duration::from_millis(1500)
        );
        assert_eq!(
            Timeouts::new(Duration::from_millis(80)).connect_timeout_under(AFTER_BREAK),
            Duration::from_millis(20)
        );
    }
}
