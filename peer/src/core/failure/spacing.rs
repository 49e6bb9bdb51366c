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
const LONGEST_REST: [u32; 3] = [53, 42, 33];

/// Whom to ping next ahead of time, and when, where links are pinged after that `interval` of quiet.
pub(super) fn early_ping(
    detectors: &BTreeMap<MemberId, Detector>,
    interval: Duration,
) -> Option<(Instant, MemberId)> {
    let (mut resting, mut latest, mut quietest) = (0, Instant::START, None);
    let (mut missed, mut is_awaited) = (None, false);
    for (id, detector) in detectors {
        match detector.traffic() {
            Some(LinkTraffic::RestsSince(since)) => {
                (resting, latest) = (resting + 1, latest.max(since));
                quietest = quietest.filter(|(earliest, _)| *earliest <= since).or(Some((since, id)));
            }
            Some(LinkTraffic::MissedSince(since)) => missed = missed.max(Some(since)),
            Some(LinkTraffic::Awaited) => is_awaited = true,
            None => {}
        }
    }
    let due = match missed {
        Some(since) => (latest < since).then_some(since),
        None => (resting > 1 && !is_awaited).then(|| latest + longest_rest(resting, interval)),
    };
    due.zip(quietest.map(|(_, id)| *id))
}

fn longest_rest(links: usize, interval: Duration) -> Duration {
    assert!(links > 1, "{links} links have nothing to be kept apart from");
    interval * LONGEST_REST[(links - 2).min(LONGEST_REST.len() - 1)] / 100
}
