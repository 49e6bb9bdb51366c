//! Staggers the pings of a peer's links.
//!
//! A silent peer is noticed at the next ping on any of its links. Links that came up together or carried the same
//! gossip would be pinged together, leaving a whole interval without pings. So if all links have been idle for long,
//! the quietest is pinged early. That one extra ping shifts its phase permanently.
//!
//! With staggered pings, a peer that is cut off would suspect its first silent link before it noticed its own
//! isolation. So if a ping is missed and no link has received a frame since, all links are pinged at once.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::{Instant, MemberId};

use super::detector::{Detector, LinkTraffic};

/// The percentage of the interval for which all links may be idle, with two, three or more links. It exceeds an even
/// share because each neighbour staggers its own links too. Without slack they would never converge.
const MAX_IDLE_PERCENT: [u32; 3] = [53, 50, 40];

/// Links that are due within the interval divided by this number are in step, as after gossip or a jury. They are
/// spread evenly at once.
const IN_STEP_DIVISOR: u32 = 10;

/// The maximum number of even shares, so that spread links no longer count as in step.
const SHARES_MAX: u32 = IN_STEP_DIVISOR / 2;

/// Returns the time and the neighbour of the next early ping. `interval` is the normal ping interval.
pub(super) fn early_ping(
    detectors: &BTreeMap<MemberId, Detector>,
    interval: Duration,
) -> Option<(Instant, MemberId)> {
    let mut idle = 0;
    let mut latest = Instant::START;
    let mut quietest = None;
    let mut earliest = Instant::NEVER;
    let mut second = Instant::NEVER;
    let mut missed = None;
    let mut is_awaited = false;
    for (id, detector) in detectors {
        match detector.traffic() {
            Some(LinkTraffic::IdleSince(since)) => {
                idle += 1;
                latest = latest.max(since);
                second = second.min(since.max(earliest));
                if since < earliest {
                    quietest = Some(*id);
                    earliest = since;
                }
            }
            Some(LinkTraffic::MissedSince(since)) => missed = missed.max(Some(since)),
            Some(LinkTraffic::AwaitingPong) => is_awaited = true,
            None => {}
        }
    }
    let due = match missed {
        Some(since) => (latest < since).then_some(since),
        None if idle < 2 || is_awaited => None,
        None => Some(latest + max_idle_time(idle, second.since(earliest), interval)),
    };
    due.zip(quietest)
}

/// Returns how long all `links` may be idle, if the next two pings are due `apart` from each other.
fn max_idle_time(links: u32, apart: Duration, interval: Duration) -> Duration {
    assert!(links > 1, "staggering needs at least two links, not {links}");
    if apart < interval / IN_STEP_DIVISOR {
        interval / links.min(SHARES_MAX)
    } else {
        interval * MAX_IDLE_PERCENT[(links as usize - 2).min(MAX_IDLE_PERCENT.len() - 1)] / 100
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Incarnation, Wire};

    use super::*;
    use crate::core::failure::detector::PingRole;

    /// Returns the time of the early ping for links with these last-frame times. Times are in milliseconds, and the
    /// interval is 1,000.
    fn due(last_frames: &[u64]) -> Option<u128> {
        let address = "10.0.0.1:6000".parse().unwrap();
        let interval = Duration::from_secs(1);
        let link = |at: &u64| {
            let detector = Detector::new(
                Instant::START + Duration::from_millis(*at),
                interval,
                3,
                Wire::Native,
                PingRole::Primary,
            );
            (MemberId { address, incarnation: Incarnation(u64::MAX - at) }, detector)
        };
        early_ping(&last_frames.iter().map(link).collect(), interval)
            .map(|(due, _)| due.since(Instant::START).as_millis())
    }

    #[test]
    fn early_ping_staggers_idle_links() {
        assert_eq!(due(&[0]), None);
        assert_eq!(due(&[0, 1]), Some(501));
        assert_eq!(due(&[0, 1, 2, 250]), Some(500));
        assert_eq!(due(&[0, 1, 2, 3, 4, 5, 6]), Some(206));
        assert_eq!(due(&[0, 480]), Some(1_010));
        assert_eq!(due(&[0, 300, 600]), Some(1_100));
        assert_eq!(due(&[0, 150, 400, 650]), Some(1_050));
    }
}
