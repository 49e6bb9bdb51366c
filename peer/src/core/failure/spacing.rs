//! Keeps the pings of a peer's links apart in time.
//!
//! A peer that falls silent is missed at the next ping on any of its links. Links that came up together, or carried the
//! same gossip, would all be pinged in one moment, and then none for a whole interval. So where all have rested for
//! long, the quietest is pinged ahead of its time. From then on it keeps its new place by itself: that costs one ping.
//!
//! A peer that is cut off would then find its links silent one by one, and accuse the first before it doubts itself. So
//! when an answer is missed, and nothing has come on any link since, all are pinged at once.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::{Instant, MemberId};

use super::detector::{Detector, LinkTraffic};

/// For how many hundredths of the interval all links may rest, where they are two, three, or more. That is more than an
/// even share: each link has another end that wants its own links apart, and without room they would never settle.
const LONGEST_REST: [u32; 3] = [53, 50, 40];

/// Links that fall due within this part of the interval are in step, as all are after gossip or a jury. They are given
/// even shares at once.
const IN_STEP_PART: u32 = 10;

/// So many shares at most, so that what was set apart is not in step any more.
const SHARES_MAX: u32 = IN_STEP_PART / 2;

/// Whom to ping next ahead of time, and when, where links are pinged after that `interval` of quiet.
pub(super) fn early_ping(
    detectors: &BTreeMap<MemberId, Detector>,
    interval: Duration,
) -> Option<(Instant, MemberId)> {
    let mut resting = 0;
    let mut latest = Instant::START;
    let mut quietest = None;
    let mut earliest = Instant::NEVER;
    let mut second = Instant::NEVER;
    let mut missed = None;
    let mut is_awaited = false;
    for (id, detector) in detectors {
        match detector.traffic() {
            Some(LinkTraffic::RestsSince(since)) => {
                resting += 1;
                latest = latest.max(since);
                second = second.min(since.max(earliest));
                if since < earliest {
                    quietest = Some(*id);
                    earliest = since;
                }
            }
            Some(LinkTraffic::MissedSince(since)) => missed = missed.max(Some(since)),
            Some(LinkTraffic::Awaited) => is_awaited = true,
            None => {}
        }
    }
    let due = match missed {
        Some(since) => (latest < since).then_some(since),
        None if resting < 2 || is_awaited => None,
        None => Some(latest + longest_rest(resting, second.since(earliest), interval)),
    };
    due.zip(quietest)
}

/// For how long so many links may all rest, of which the next two fall due so far `apart`.
fn longest_rest(links: u32, apart: Duration, interval: Duration) -> Duration {
    assert!(links > 1, "{links} links have nothing to be kept apart from");
    match apart < interval / IN_STEP_PART {
        true => interval / links.min(SHARES_MAX),
        false => interval * LONGEST_REST[(links as usize - 2).min(LONGEST_REST.len() - 1)] / 100,
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Incarnation, Wire};

    use super::*;

    /// When a link is pinged early, where they were last heard at these times: milliseconds, of an interval of 1,000.
    fn due(heard: &[u64]) -> Option<u128> {
        let address = "10.0.0.1:6000".parse().unwrap();
        let interval = Duration::from_secs(1);
        let link = |at: &u64| {
            let detector =
                Detector::new(Instant::START + Duration::from_millis(*at), interval, 3, Wire::Native, true);
            (MemberId { address, incarnation: Incarnation(u64::MAX - at) }, detector)
        };
        early_ping(&heard.iter().map(link).collect(), interval)
            .map(|(due, _)| due.since(Instant::START).as_millis())
    }

    #[test]
    fn links_in_step_get_even_shares_and_those_that_are_apart_are_left_so() {
        assert_eq!(due(&[0]), None);
        assert_eq!(due(&[0, 1]), Some(501));
        assert_eq!(due(&[0, 1, 2, 250]), Some(500));
        assert_eq!(due(&[0, 1, 2, 3, 4, 5, 6]), Some(206));
        assert_eq!(due(&[0, 480]), Some(1_010));
        assert_eq!(due(&[0, 300, 600]), Some(1_100));
        assert_eq!(due(&[0, 150, 400, 650]), Some(1_050));
    }
}
