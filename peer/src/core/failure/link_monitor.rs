//! Monitors all links, with one detector each, and derives this peer's local health from them.
//!
//! The links are evaluated together. If most go silent at once, this peer is probably the one that is cut off.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::wire::message::Cause;
use coterie_common::{Address, Instant, LocalHealth, MemberId, Message, ProbeConditions, Timeouts, Wire};

use super::detector::{Detector, PingRole, Tick};
use super::ping_schedule::early_ping;
use super::ping_timeouts::Bounds;
use crate::core::Counter;
use crate::core::context::Context;
use crate::core::overlay::{Link, Linked, Overlay};

/// A timeout is at least this multiple of the peer's own scheduling delay, which is part of every round trip.
const LATENESS_FACTOR: u32 = 4;

/// The detectors of all links, and this peer's local health.
#[derive(Clone, Debug, Default)]
pub(super) struct LinkMonitor {
    /// Invariant: exactly one detector per link of the overlay.
    detectors: BTreeMap<MemberId, Detector>,
    /// This peer's own health. It outlives the links.
    local_health: LocalHealth,
}

impl LinkMonitor {
    /// Compares the wake-up time with `deadline`. If the process stalled, discards the missed pings and returns the
    /// length of the stall.
    pub(super) fn handle_wake(&mut self, cx: &mut Context, deadline: Instant) -> Option<Duration> {
        let was_late = self.local_health.record_wakeup(cx.now, deadline);
        if cx.now > deadline {
            cx.measure("wake_delay", cx.now.since(deadline));
        }
        if was_late {
            cx.count(Counter::LoopsLate);
            self.detectors.values_mut().for_each(|detector| detector.discard_misses(cx.now));
        }
        was_late.then(|| cx.now.since(deadline))
    }

    /// Returns this peer's local health.
    pub(super) fn local_health(&self) -> &LocalHealth {
        &self.local_health
    }

    /// Records that a probe failed because this peer lacked resources or time.
    pub(super) fn could_not_probe(&mut self, now: Instant) {
        self.local_health.record_probe_failure(now);
    }

    fn bounds(&self, now: Instant, timeouts: Timeouts) -> Bounds {
        let health = &self.local_health;
        let is_healthy = health.loss() == 0.0 && !health.is_degraded(now);
        Bounds {
            multiplier: f64::from(health.score(now)),
            min_timeout: health.lateness(now) * LATENESS_FACTOR,
            min_total: if is_healthy { timeouts.link_timeout() } else { Duration::MAX },
        }
    }

    /// Returns the smoothed round trip to a neighbour, or `None` without a link or a sample.
    pub(super) fn round_trip(&self, id: MemberId) -> Option<Duration> {
        self.detectors.get(&id)?.smoothed_round_trip()
    }

    /// Returns the recent round trip to `id`. Without a sample, returns the shortest one of any link, because this peer
    /// may itself be far from all members.
    pub(super) fn expected_round_trip(&self, id: MemberId) -> Duration {
        let shortest = || self.detectors.values().filter_map(Detector::recent_round_trip).min();
        self.detectors.get(&id).and_then(Detector::recent_round_trip).or_else(shortest).unwrap_or_default()
    }

    /// Returns the time since a neighbour's last frame, or `None` without a link.
    pub(super) fn quiet_for(&self, now: Instant, id: MemberId) -> Option<Duration> {
        self.detectors.get(&id).map(|detector| detector.quiet_for(now))
    }

    /// Returns whether most links are silent, so that this peer is probably cut off. It then treats silence as
    /// inconclusive.
    pub(super) fn suspects_own_isolation(&self, now: Instant) -> bool {
        self.local_health.is_silence_local(now)
    }

    /// Returns the neighbours that have a detector.
    pub(super) fn monitored(&self) -> Vec<MemberId> {
        self.detectors.keys().copied().collect()
    }

    // ---- link lifecycle ----

    /// Creates the detector of a new link.
    pub(super) fn begin(&mut self, cx: &Context, linked: &Linked) {
        // One ping serves both ends, so only the lower address pings. A JSON member may never ping.
        let pings_first = linked.wire == Wire::Json || cx.me < linked.id.address;
        let role = if pings_first { PingRole::Primary } else { PingRole::Backup };
        let detector =
            Detector::new(cx.now, cx.config.ping_interval, cx.config.ping_misses, linked.wire, role);
        let before = self.detectors.insert(linked.id, detector);
        assert!(before.is_none(), "the new link with {} already has a detector", linked.id);
    }

    /// Records this peer's `HELLO` on a link, for the first round-trip sample.
    pub(super) fn record_hello(&mut self, cx: &Context, linked: &Linked) {
        let detector = self.detector(linked.id);
        if let Some(at) = linked.hello_sent_at {
            detector.record_hello(at);
            if linked.is_answered {
                detector.handle_hello_answer(cx.now);
            }
        }
    }

    /// Replaces the round-trip estimate of a link with a new sample.
    pub(super) fn measure_again(&mut self, cx: &mut Context, link: &Link) {
        let detector = self.detector(link.id);
        detector.forget_round_trips();
        let nonce = detector.send_untracked_ping(cx.now);
        cx.send(link.connection, Message::Ping { nonce });
    }

    /// Removes the detector of a closed link.
    pub(super) fn end(&mut self, id: MemberId) {
        let detector = self.detectors.remove(&id);
        assert!(detector.is_some(), "the link with {id} had no detector");
    }

    /// Removes an ended member's detector, if it has one.
    pub(super) fn forget(&mut self, id: MemberId) {
        self.detectors.remove(&id);
    }

    /// Removes all detectors.
    pub(super) fn clear(&mut self) {
        self.detectors.clear();
    }

    // ---- frames and pings ----

    /// Returns a link's detector. Panics if there is none, because that link's silence would go unnoticed.
    fn detector(&mut self, id: MemberId) -> &mut Detector {
        let Some(detector) = self.detectors.get_mut(&id) else {
            panic!("the link with {id} has no detector")
        };
        detector
    }

    /// Records a frame on a link. `pong` is the nonce if the frame is a `PONG`. Returns the send time of the answered
    /// ping.
    pub(super) fn handle_frame(&mut self, now: Instant, id: MemberId, pong: Option<u64>) -> Option<Instant> {
        let detector = self.detector(id);
        detector.handle_hello_answer(now);
        let answered = pong.and_then(|nonce| detector.handle_pong(now, nonce));
        detector.handle_frame(now);
        // Only a `PONG` shows whether pings were lost.
        if let Some(answered) = answered {
            self.local_health.record_answer(now, answered.was_repeated);
        }
        answered.map(|answered| answered.sent_at)
    }

    /// Returns the nonce for a probe's ping on a link. The detector does not wait for its answer.
    pub(super) fn ping(&mut self, now: Instant, id: MemberId) -> u64 {
        self.detector(id).send_untracked_ping(now)
    }

    /// Restarts a link's detector, if the link exists, so that continued silence is detected again.
    pub(super) fn restart_detector(&mut self, now: Instant, id: MemberId) {
        if let Some(detector) = self.detectors.get_mut(&id) {
            detector.restart(now);
        }
    }

    /// Pings idle links, and returns the neighbours to suspect with their causes. A JSON member in `busy` is exempt,
    /// because it may answer nothing while it probes a suspect for this peer.
    #[must_use]
    pub(super) fn poll_silent(
        &mut self,
        cx: &mut Context,
        overlay: &Overlay,
        busy: &BTreeSet<Address>,
    ) -> Vec<(MemberId, Cause)> {
        // Update local health first, so that widespread silence lengthens the timeouts of this step.
        let silent = self.detectors.values().filter(|detector| detector.is_missing(cx.now)).count();
        // Wait as long as a degraded prober would, because a local outage may end within that time.
        let isolation_time = cx.config.timeouts().probe_timeout_under(ProbeConditions::LENIENT);
        if self.local_health.record_silence(cx.now, silent, self.detectors.len(), isolation_time) {
            cx.count(Counter::LinksSilentTogether);
        }
        let bounds = self.bounds(cx.now, cx.config.timeouts());
        let suspects_own_isolation = self.suspects_own_isolation(cx.now);
        let mut suspects = Vec::new();
        assert_eq!(overlay.links().len(), self.detectors.len(), "each link needs one detector");
        // Both are ordered by address.
        for (link, (id, detector)) in overlay.links().zip(&mut self.detectors) {
            assert_eq!(link.id, *id, "the links and their detectors differ");
            if link.wire == Wire::Json && busy.contains(&link.id.address) {
                detector.discard_misses(cx.now);
            }
            if suspects_own_isolation && detector.is_exhausted() {
                // Postpone the suspicion while this peer may be cut off.
                continue;
            }
            match detector.tick(cx.now, bounds) {
                Tick::Wait => {}
                Tick::Ping(nonce) => cx.send(link.connection, Message::Ping { nonce }),
                Tick::Suspect(cause) => suspects.push((link.id, cause)),
            }
        }
        while let Some((due, id)) = early_ping(&self.detectors, cx.config.ping_interval)
            && cx.now >= due
            && let Some(link) = overlay.link_with(id.address)
        {
            let nonce = self.detector(id).send_tracked_ping(cx.now);
            cx.send(link.connection, Message::Ping { nonce });
        }
        suspects
    }

    /// Returns the time of the next ping or timeout.
    pub(super) fn deadline(&self, cx: &Context) -> Instant {
        let bounds = self.bounds(cx.now, cx.config.timeouts());
        let judged = self.local_health.silence_counts_from();
        let deadline = |detector: &Detector| {
            if detector.is_exhausted() {
                detector.deadline(bounds).max(judged)
            } else {
                detector.deadline(bounds)
            }
        };
        let early = early_ping(&self.detectors, cx.config.ping_interval).map(|(due, _)| due);
        self.detectors.values().map(deadline).chain(early).min().unwrap_or(Instant::NEVER)
    }
}
