//! Time types, and the only code that reads the operating system's clocks and entropy.
//!
//! The cores never read a clock. They receive `now` as an [`Instant`] with every input, and take random numbers from a
//! generator that the caller initializes. A test therefore controls time, and one RNG seed reproduces a run.

use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A monotonic point in time, in nanoseconds since the process started.
///
/// Instants of different processes are not comparable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(u64);

impl Instant {
    /// The start of the process.
    pub const START: Instant = Instant(0);

    /// The latest possible instant, used to mean "no deadline".
    pub const NEVER: Instant = Instant(u64::MAX);

    /// Creates the instant `nanos` nanoseconds after the start.
    pub const fn from_nanos(nanos: u64) -> Self {
        Instant(nanos)
    }

    /// Returns the nanoseconds since the start.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Returns the time from `earlier` to this instant, or zero if `earlier` is later.
    pub fn since(self, earlier: Instant) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;
    fn add(self, rhs: Duration) -> Instant {
        Instant(self.0.saturating_add(u64::try_from(rhs.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub for Instant {
    type Output = Duration;
    fn sub(self, rhs: Instant) -> Duration {
        self.since(rhs)
    }
}

/// A wall-clock time, in microseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Timestamp(u64);

impl Timestamp {
    /// Creates a timestamp from microseconds since the Unix epoch.
    pub const fn from_micros(micros: u64) -> Self {
        Timestamp(micros)
    }

    /// Returns the time from `earlier` to this timestamp, or zero if `earlier` is later.
    pub fn since(self, earlier: Timestamp) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }

    /// Returns the microseconds since the Unix epoch.
    pub const fn as_micros(self) -> u64 {
        self.0
    }

    /// Returns the seconds since the Unix epoch, including the fraction.
    pub fn as_secs_f64(self) -> f64 {
        Duration::from_micros(self.0).as_secs_f64()
    }

    /// Returns this timestamp plus `elapsed`, saturating on overflow.
    pub fn after(self, elapsed: Duration) -> Self {
        Timestamp(self.0.saturating_add(u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX)))
    }

    /// Returns the time that is `elapsed` earlier.
    #[must_use]
    pub fn before(self, elapsed: Duration) -> Self {
        Timestamp(self.0.saturating_sub(u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX)))
    }
}

impl fmt::Display for Timestamp {
    /// Formats the timestamp as RFC 3339 in UTC with microseconds, as the event log does. That format ends with the year 9999.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const LAST_MICROS: u64 = 253_402_300_799_999_999;
        let time = std::time::UNIX_EPOCH + Duration::from_micros(self.0.min(LAST_MICROS));
        write!(f, "{}", humantime::format_rfc3339_micros(time))
    }
}

/// Converts instants to the time of the system clock, and follows that clock when it is set.
#[derive(Clone, Copy, Debug)]
pub struct WallClock {
    /// A reading of the system clock, and its instant.
    reading: (Timestamp, Instant),
}

impl WallClock {
    /// The largest difference that does not count as setting the clock. Two clocks cannot be read at the same moment, and
    /// that noise must not enter the sub-millisecond intervals between two timestamps.
    const TOLERANCE: Duration = Duration::from_millis(100);

    /// Creates the clock of a process that started at `started`.
    pub fn new(started: Timestamp) -> Self {
        WallClock { reading: (started, Instant::START) }
    }

    /// Records that the system clock showed `time` at `at`.
    pub fn record(&mut self, at: Instant, time: Timestamp) {
        let expected = self.time_of(at);
        if time.since(expected).max(expected.since(time)) > Self::TOLERANCE {
            self.reading = (time, at);
        }
    }

    /// Returns the time of `at` by the clock's present setting.
    pub fn time_of(&self, at: Instant) -> Timestamp {
        let (time, read_at) = self.reading;
        let earlier = u64::try_from(read_at.since(at).as_micros()).unwrap_or(u64::MAX);
        Timestamp(time.after(at.since(read_at)).0.saturating_sub(earlier))
    }
}

#[cfg(all(feature = "net", coterie_simulated))]
pub use system::seed_entropy;
#[cfg(feature = "net")]
pub use system::{Clock, entropy, sleep_thread, time_including_suspend, wall};

/// Whether a [`Clock`] follows the kernel's time and not a simulation's.
#[cfg(feature = "net")]
pub(crate) const IS_SYSTEM_TIME: bool = cfg!(not(coterie_simulated));

#[cfg(feature = "net")]
mod system {
    use super::{Instant, Timestamp};
    #[cfg(not(coterie_simulated))]
    use rand::TryRng;
    use std::time::Duration;
    #[cfg(not(coterie_simulated))]
    use std::time::{SystemTime, UNIX_EPOCH};

    /// A monotonic clock. It reads Tokio's time, which is the operating system's unless a test controls it.
    #[derive(Clone, Copy, Debug)]
    pub struct Clock {
        origin: tokio::time::Instant,
    }

    impl Clock {
        /// Creates a clock whose origin is the current time.
        #[expect(clippy::disallowed_methods, reason = "only this module reads the clock")]
        pub fn start() -> Self {
            Clock { origin: tokio::time::Instant::now() }
        }

        /// Returns the current instant.
        pub fn now(&self) -> Instant {
            let elapsed = self.origin.elapsed();
            Instant(u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX))
        }

        /// Converts `at` to an instant for Tokio's timers.
        pub fn timer(&self, at: Instant) -> tokio::time::Instant {
            self.origin + Duration::from_nanos(at.0)
        }
    }

    /// Blocks this thread for at least `time`. Use it between two polls of a condition, or to make a delay that a test
    /// injects. It is not a way to wait for another thread or process.
    #[expect(clippy::disallowed_methods, reason = "every blocking pause goes through this function")]
    pub fn sleep_thread(time: Duration) {
        std::thread::sleep(time);
    }

    /// Returns the current wall-clock time. It can jump when the system clock is set.
    #[cfg(not(coterie_simulated))]
    #[expect(clippy::disallowed_methods, reason = "only this module reads the clock")]
    pub fn wall() -> Timestamp {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Timestamp(u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
    }

    /// Returns the simulation's current wall-clock time.
    #[cfg(coterie_simulated)]
    pub fn wall() -> Timestamp {
        let since = turmoil::since_epoch().unwrap_or_default();
        Timestamp(u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
    }

    /// Returns the time since an arbitrary origin, on a monotonic clock that includes system suspend.
    #[cfg(all(unix, not(coterie_simulated)))]
    pub fn time_including_suspend() -> Duration {
        #[cfg(target_os = "linux")]
        const CLOCK_ID: rustix::time::ClockId = rustix::time::ClockId::Boottime;
        // On macOS and the BSDs, the monotonic clock includes suspend.
        #[cfg(not(target_os = "linux"))]
        const CLOCK_ID: rustix::time::ClockId = rustix::time::ClockId::Monotonic;
        let time = rustix::time::clock_gettime(CLOCK_ID);
        Duration::new(u64::try_from(time.tv_sec).unwrap_or(0), u32::try_from(time.tv_nsec).unwrap_or(0))
    }

    /// Returns the time since an arbitrary origin. On these platforms the standard clock includes system suspend.
    #[cfg(all(not(unix), not(coterie_simulated)))]
    #[expect(clippy::disallowed_methods, reason = "only this module reads the clock")]
    pub fn time_including_suspend() -> Duration {
        static FIRST: std::sync::LazyLock<std::time::Instant> =
            std::sync::LazyLock::new(std::time::Instant::now);
        // Start above zero, so that a deadline of zero is always in the past.
        Duration::from_secs(1) + FIRST.elapsed()
    }

    /// Returns the simulation's time. Simulated hosts are never suspended.
    #[cfg(coterie_simulated)]
    pub fn time_including_suspend() -> Duration {
        turmoil::since_epoch().unwrap_or_default()
    }

    /// Returns 32 random bytes from the operating system, for a key or an RNG seed.
    ///
    /// # Panics
    ///
    /// Panics if the operating system provides no entropy, because keys and IDs would be predictable.
    #[cfg(not(coterie_simulated))]
    pub fn entropy() -> [u8; 32] {
        let mut seed = [0; 32];
        assert!(
            rand::rngs::SysRng.try_fill_bytes(&mut seed).is_ok(),
            "cannot read entropy from the operating system; keys, run IDs and cluster IDs require it"
        );
        seed
    }

    #[cfg(coterie_simulated)]
    thread_local! {
        static ENTROPY: std::cell::RefCell<rand::rngs::ChaCha8Rng> =
            std::cell::RefCell::new(rand::SeedableRng::seed_from_u64(0));
    }

    /// Returns 32 deterministic bytes from the simulation's generator.
    #[cfg(coterie_simulated)]
    pub fn entropy() -> [u8; 32] {
        ENTROPY.with_borrow_mut(rand::RngExt::random)
    }

    /// Initializes the generator behind [`entropy`] on this thread with `rng_seed`.
    #[cfg(coterie_simulated)]
    pub fn seed_entropy(rng_seed: u64) {
        ENTROPY.set(rand::SeedableRng::seed_from_u64(rng_seed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wall_clock_follows_a_step_and_ignores_noise() {
        let at = |millis| Instant::START + Duration::from_millis(millis);
        let time = |millis: u64| Timestamp::from_micros(millis * 1_000);
        let mut clock = WallClock::new(time(50_000));
        clock.record(at(1_000), time(51_100));
        assert_eq!(clock.time_of(at(2_000)), time(52_000));
        clock.record(at(1_000), time(51_101));
        assert_eq!(clock.time_of(at(2_000)), time(52_101));
        clock.record(at(3_000), time(9_000));
        assert_eq!([at(2_500), at(3_500)].map(|at| clock.time_of(at)), [time(8_500), time(9_500)]);
    }

    #[test]
    fn timestamp_formats_as_rfc_3339() {
        let text = |micros| Timestamp::from_micros(micros).to_string();
        assert_eq!(text(0), "1970-01-01T00:00:00.000000Z");
        assert_eq!(text(951_782_400_000_001), "2000-02-29T00:00:00.000001Z");
        assert_eq!(text(1_795_153_490_047_147), "2026-11-20T05:44:50.047147Z");
        assert_eq!(text(4_107_542_399_999_999), "2100-02-28T23:59:59.999999Z");
        assert_eq!(text(4_107_542_400_000_000), "2100-03-01T00:00:00.000000Z");
        assert_eq!(text(u64::MAX), "9999-12-31T23:59:59.999999Z");
    }

    #[test]
    fn elapsed_time_saturates_at_zero() {
        let later = Instant::START + Duration::from_secs(1);
        assert_eq!(Instant::START.since(later), Duration::ZERO);
        assert_eq!(later - Instant::START, Duration::from_secs(1));
    }
}
