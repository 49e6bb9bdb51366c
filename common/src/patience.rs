//! How long silence is borne.
//!
//! One option, `--patience`, scales every time-out that waits for silence to end. The time between two heartbeats of
//! the seeds' log grows with it, too, for each has to be answered before the next. Pings, retries and limits on work
//! keep their own clocks. So a cluster on a slow network is given time in one place, and a test takes time away in one
//! place.

use std::time::Duration;

use crate::knob::Knob;

/// The default of `--patience`: eight round trips of 100 ms, the slowest link between two continents on
/// which a membership service is still of use (a guess). Seeds that are so far apart need a longer `--patience`.
pub const DEFAULT: Duration = Duration::from_millis(800);

/// The default, as a world may draw it: not less, for the slow links of the worlds are as slow as it bears.
const BORNE: Knob<Duration> = Knob::new("patience", DEFAULT).at_least(DEFAULT);

/// The limits of `--patience`: below, a busy machine's scheduler looks like death; above, the detection of a
/// paused peer takes minutes.
pub const RANGE: std::ops::RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_secs(60);

/// How long a connection may take to open, for a prober that has reason to think the suspect's host gone: a
/// connection to it broke. Four round trips of 50 ms, or one of 200 ms.
const AFTER_A_BREAK: Duration = Duration::from_millis(200);

/// The longest patience of one probe, however much is lost on the way.
const LONGEST: Duration = Duration::from_millis(1500);

/// How long a probe waits while nothing speaks for more: its prober is well, and has lost nothing lately. Six round
/// trips of 100 ms. Where each fifth packet is lost, one probe in a thousand finds nobody in that time, as in 800 ms.
/// With 600, simulated peers that had no time to read were removed more often.
const WHILE_WELL: Duration = Duration::from_millis(650);

/// Of that, half is how long the pings of one link go unanswered, at least, before it counts as silent; never longer
/// than where packets are lost. With a quarter, simulated peers that heard nothing for a second opened more
/// connections.
const SILENT_PART: u32 = 2;

/// How far a probe is stretched where there is a reason to be lenient: a node that is unwell, a joiner in a crowd.
const LENIENT_FACTOR: f64 = 1.5;

/// The value of `--patience`, from which the others follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Patience {
    silence: Duration,
    /// Where `silence` is the default.
    while_well: Duration,
}

impl Default for Patience {
    fn default() -> Self {
        Patience::new(BORNE.get())
    }
}

impl Patience {
    /// Patience of `silence` with a suspect that nothing else speaks against.
    pub fn new(silence: Duration) -> Self {
        Patience { silence, while_well: WHILE_WELL }
    }

    /// The same, but a probe waits no longer than that while nothing speaks for more.
    pub fn while_well(self, time: Duration) -> Self {
        Patience { while_well: time, ..self }
    }

    /// The same for who is not well.
    pub fn careful(self) -> Self {
        self.while_well(DEFAULT)
    }

    /// `time`, scaled as `--patience` is to its default.
    pub fn scale(self, time: Duration) -> Duration {
        time.mul_f64(self.silence.as_secs_f64() / DEFAULT.as_secs_f64())
    }

    /// How long a juror may take beyond its own patience before another is asked.
    pub fn juror_grace(self) -> Duration {
        self.scale(Duration::from_millis(200))
    }

    /// How long one probe waits: longer by the share of this node's own pings that needed a repeat (`loss`, 0 to 1),
    /// and where it is to be `lenient`.
    pub fn for_probe(self, loss: f64, lenient: bool) -> Duration {
        self.stretched(DEFAULT, loss, lenient)
    }

    /// How long it waits for a connection to open: shorter when a connection to the suspect `broke`.
    pub fn for_opening(self, broke: bool, loss: f64, lenient: bool) -> Duration {
        self.stretched(if broke { AFTER_A_BREAK } else { DEFAULT }, loss, lenient)
    }

    /// How long a probe waits for an answer, and how long for a connection to open.
    pub fn of_probe(self, broke: bool, loss: f64, lenient: bool) -> (Duration, Duration) {
        let whole = self.for_probe(loss, lenient);
        let opening = self.for_opening(broke, loss, lenient);
        let while_well = self.scale(self.while_well);
        match loss > 0.0 || lenient {
            true => (whole, opening),
            false => (whole.min(while_well), opening.min(while_well)),
        }
    }

    /// How long pings go unanswered, at least, until a link counts as silent, for who is well and has lost nothing.
    pub fn of_link(self) -> Duration {
        self.scale(self.while_well) / SILENT_PART
    }

    fn stretched(self, base: Duration, loss: f64, lenient: bool) -> Duration {
        let doubt = if lenient { LENIENT_FACTOR } else { 1.0 };
        self.scale(base.mul_f64((1.0 + loss) * doubt).min(LONGEST))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_waits_less_while_all_is_well() {
        let ms = |(whole, opening): (Duration, Duration)| (whole.as_millis(), opening.as_millis());
        let patience = Patience::default();
        assert_eq!(ms(patience.of_probe(false, 0.0, false)), (650, 650));
        assert_eq!(ms(patience.of_probe(true, 0.0, false)), (650, 200));
        assert_eq!(ms(patience.of_probe(false, 0.1, false)), (880, 880));
        assert_eq!(ms(patience.of_probe(false, 0.0, true)), (1200, 1200));
        assert_eq!(ms(patience.careful().of_probe(false, 0.0, false)), (800, 800));
        let lan = patience.while_well(Duration::from_millis(180));
        assert_eq!(ms(lan.of_probe(true, 0.0, false)), (180, 180));
        assert_eq!(ms(lan.of_probe(true, 0.1, false)), (880, 220));
    }

    #[test]
    fn a_probe_waits_longer_on_a_lossy_network_but_not_for_ever() {
        let patience = Patience::default();
        assert_eq!(patience.for_opening(true, 0.0, false), Duration::from_millis(200));
        assert_eq!(patience.for_opening(false, 0.0, false), patience.for_probe(0.0, false));
        assert_eq!(patience.for_probe(0.5, false), Duration::from_millis(1200));
        assert_eq!(patience.for_probe(0.5, true), Duration::from_millis(1500));
        assert_eq!(
            Patience::new(Duration::from_millis(80)).for_opening(true, 0.0, false),
            Duration::from_millis(20)
        );
    }
}
