//! The health warning of a peer that keeps refusing its programs.
//!
//! A refused program registers nothing and never campaigns, so nothing else in the cluster shows that it is missing. Any
//! client can cause a refusal, so the peer keeps one series for each cause and none of the client's text.

use std::sync::Arc;
use std::time::Duration;

use axum::http::header::ORIGIN;
use axum::http::request::Parts;
use coterie_common::Instant;
use coterie_common::base::clock::Clock;
use coterie_common::health::warnings::PROGRAMS_REFUSED;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::node::NodeApi;

/// The pause that ends a series. A program that backs off to 30 s, with jitter, stays below it.
const PAUSE_MAX: Duration = Duration::from_secs(50);

/// Refusals within this time are one attempt, such as the parallel requests of one command.
const ATTEMPT_TIME: Duration = Duration::from_secs(1);

/// The number of attempts and the duration from which a series is more than a mistake. Retries every 5 s reach both in 10 s.
const ATTEMPTS_MIN: u8 = 3;
const DURATION_MIN: Duration = Duration::from_secs(8);

/// The shortest pause between two updates of the warning, which bounds the work during a flood.
const UPDATE_INTERVAL: Duration = Duration::from_millis(500);

/// Why a node has answered a program with status 403.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    WrongToken,
    NoToken,
    MissingRight,
}

impl Cause {
    const ALL: [Cause; 3] = [Cause::WrongToken, Cause::NoToken, Cause::MissingRight];

    fn text(self) -> &'static str {
        match self {
            Cause::WrongToken => "requests have a wrong or outdated HTTP token",
            Cause::NoToken => "requests have no HTTP token",
            Cause::MissingRight => "requests need a right that is missing",
        }
    }
}

/// Whether a browser has sent the request. Node's `fetch` sends `Sec-Fetch-Mode` too, but neither of these headers.
pub(super) fn is_from_browser(request: &Parts) -> bool {
    request.headers.contains_key("sec-fetch-site") || request.headers.contains_key(ORIGIN)
}

/// Refusals of one cause without a pause of `PAUSE_MAX`.
#[derive(Clone, Copy, Debug)]
struct Series {
    first: Instant,
    last: Instant,
    attempts: u8,
    /// When the last attempt began.
    attempt_began: Instant,
}

/// The latest series of each cause.
#[derive(Debug, Default)]
struct AllSeries([Option<Series>; Cause::ALL.len()]);

impl AllSeries {
    fn current(&self, now: Instant, cause: Cause) -> Option<Series> {
        self.0[cause as usize].filter(|series| now.since(series.last) < PAUSE_MAX)
    }

    fn record(&mut self, now: Instant, cause: Cause) {
        let new = Series { first: now, last: now, attempts: 1, attempt_began: now };
        self.0[cause as usize] = Some(match self.current(now, cause) {
            None => new,
            Some(series) if now.since(series.attempt_began) < ATTEMPT_TIME => Series { last: now, ..series },
            Some(series) => {
                Series { first: series.first, attempts: series.attempts.saturating_add(1), ..new }
            }
        });
    }

    /// Returns the detail of the warning.
    fn detail(&self, now: Instant) -> Option<String> {
        let is_lasting = |it: Series| it.attempts >= ATTEMPTS_MIN && it.last.since(it.first) >= DURATION_MIN;
        let causes = Cause::ALL.into_iter().filter(|cause| self.current(now, *cause).is_some_and(is_lasting));
        let texts: Vec<_> = causes.map(Cause::text).collect();
        (!texts.is_empty()).then(|| texts.join(", and "))
    }
}

/// The refusals on all HTTP ports of a node.
#[derive(Clone, Debug)]
pub(crate) struct Refusals {
    clock: Clock,
    series: watch::Sender<AllSeries>,
}

impl Refusals {
    pub(super) fn new() -> Self {
        Refusals { clock: Clock::start(), series: watch::Sender::default() }
    }

    pub(super) fn record(&self, cause: Cause) {
        self.series.send_modify(|series| series.record(self.clock.now(), cause));
    }

    /// Keeps the health warning of `peer` up to date. Never returns.
    pub(crate) async fn warn(self, peer: Arc<dyn NodeApi>) {
        let (mut series, mut warned) = (self.series.subscribe(), None);
        loop {
            let detail = series.borrow_and_update().detail(self.clock.now());
            if detail != warned {
                warned.clone_from(&detail);
                peer.set_warning((&PROGRAMS_REFUSED).into(), detail).await;
            }
            sleep(UPDATE_INTERVAL).await;
            if warned.is_none() {
                // `self` holds the sender, so this cannot fail.
                let _ = series.changed().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::START + Duration::from_millis(ms)
    }

    /// Returns the first and the last millisecond of the warning after refusals at `times`. Checks that it has no gap.
    fn warned(times: impl IntoIterator<Item = u64>) -> Option<(u64, u64)> {
        let (times, mut all) = (Vec::from_iter(times), AllSeries::default());
        let steps = (0..300_000).step_by(100).filter(|ms| {
            if times.contains(ms) {
                all.record(at(*ms), Cause::WrongToken);
            }
            all.detail(at(*ms)).is_some()
        });
        let steps: Vec<u64> = steps.collect();
        assert!(steps.is_sorted_by(|earlier, later| earlier + 100 == *later));
        steps.first().copied().zip(steps.last().copied())
    }

    #[test]
    fn retries_warn_until_50_s_after_the_last() {
        assert_eq!(warned((0..=60_000).step_by(500)), Some((8_000, 109_900)));
        assert_eq!(warned((0..=60_000).step_by(5_000)), Some((10_000, 109_900)));
        assert_eq!(warned((0..=120_000).step_by(30_000)), Some((60_000, 169_900)));
        let backoff = [0, 1_000, 3_000, 7_000, 15_000, 31_000, 63_000, 108_000];
        assert_eq!(warned(backoff), Some((15_000, 157_900)));
    }

    #[test]
    fn mistakes_and_bursts_do_not_warn() {
        assert_eq!(warned([0]), None);
        assert_eq!(warned((0..5_000).step_by(100)), None);
        assert_eq!(warned([0, 100, 200, 20_000, 20_100, 20_200]), None);
        assert_eq!(warned((0..300_000).step_by(60_000)), None);
    }

    #[test]
    fn detail_names_each_lasting_cause() {
        let mut all = AllSeries::default();
        all.record(at(0), Cause::WrongToken);
        for ms in [0, 5_000, 10_000] {
            all.record(at(ms), Cause::MissingRight);
            all.record(at(ms), Cause::NoToken);
        }
        let expected = "requests have no HTTP token, and requests need a right that is missing";
        assert_eq!(all.detail(at(10_000)).as_deref(), Some(expected));
    }
}
