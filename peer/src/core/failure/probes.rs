//! Probes suspects, for this peer's own suspicions and for vote requests.
//!
//! At most one probe runs per member, and it serves all requesters. As in SWIM, both the suspecting peer and its jurors
//! ping the suspect. Unlike in SWIM, each opens new connections, because an existing connection may be what is broken.
//! A `PONG` on an existing link counts too.
//!
//! A probe's first connection is free, because it may be conclusive. Further connections come from this peer's budget.
//! Its own suspicions may use all of the budget, other requesters together three quarters, and a single requester only
//! part of that. Without budget, the answer is "undecided" unless the first connection is conclusive.
//!
//! Results are cached briefly, because many peers may request a vote about the same suspect. A cached "dead" answers
//! every requester. A cached "alive" does not answer a requester whose connection broke, because the break may be
//! newer. Silence is not cached, because it may have ended.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::PROBES_MAX;
use coterie_common::wire::message::Cause;
use coterie_common::{
    Address, Allowance, Effort, Finding, HostEvidence, Instant, MemberId, Message, PendingProbe,
    ProbeConditions, ProbeOrder, ProbeTable, ProbeTarget, RunningProbe,
};

use super::link_monitor::LinkMonitor;
use super::rtt_query::answer_round_trip;
use super::vote_request::{Vote, VoteRequest};
use crate::core::Counter;
use crate::core::context::Context;
use crate::core::effect::{ConnectionId, Effect};
use crate::core::membership::Membership;
use crate::core::overlay::Overlay;

/// The maximum number of requests that wait for one probe. It exceeds the size of a jury (a guess).
const WAITING_REQUESTS_MAX: Knob<usize> = Knob::new("WAITING_REQUESTS_MAX", 64);

/// The probe budget of a healthy peer: concurrent probes, and connections for about twice as many
/// probes per second (initial estimates).
const ALLOWANCE: Knob<Allowance> = Knob::new("ALLOWANCE", Allowance { probes: 16, connections: 256 });

/// The number of concurrent probes that even a degraded peer may run.
const PROBES_MIN: Knob<usize> = Knob::new("PROBES_MIN", 8);

/// The fraction of the budget open to other requesters. The rest is reserved for this peer's own suspicions.
const REQUESTERS_SHARE: (usize, usize) = (3, 4);

/// The maximum number of concurrent full probes for one requester.
const PROBES_PER_REQUESTER_MAX: Knob<usize> = Knob::new("PROBES_PER_REQUESTER_MAX", 4);

/// How long after a broken connection probes use the shorter timeout. It is about the duration of the resulting
/// removal.
const RECENT_BREAK: Knob<Duration> = Knob::new("RECENT_BREAK", Duration::from_secs(2));

/// A frame within this time, or within two round trips, shows that its sender is alive.
const RECENT_FRAME: Knob<Duration> = Knob::new("RECENT_FRAME", Duration::from_millis(100));

/// The party for which a probe runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requester {
    /// This peer's own suspicion.
    Local,
    /// Another member's vote request.
    Other(Address),
    /// A non-member. Even the first connection needs budget.
    NonMember,
    /// A check of a cooling-down member. It uses one connection, and only proof of a death has an effect.
    Recheck,
}

/// A request to probe a member of the view.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProbeRequest {
    pub(crate) target: MemberId,
    pub(crate) cause: Cause,
    pub(crate) requester: Requester,
}

/// The result of a probe as the shell reports it, before validation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProbeReport {
    pub(crate) target: MemberId,
    pub(crate) finding: Finding,
    pub(crate) host: HostEvidence,
    pub(crate) connect_time: Option<Duration>,
}

/// The requests that wait for one probe.
#[derive(Clone, Debug)]
struct Waiters {
    /// The party that started the probe.
    requester: Requester,
    /// Empty if only this peer needs the result.
    vote_requests: Vec<VoteRequest>,
    /// The connections that wait for the round-trip time.
    rtt_queries: Vec<ConnectionId>,
}

/// The running probes, their budget and the recent results.
#[derive(Clone, Debug, Default)]
pub(super) struct Probes {
    /// Invariant: at most [`PROBES_MAX`] probes run.
    table: ProbeTable<MemberId, Waiters, Finding>,
    /// The time at which each link broke, and its round trip. A recent break shortens a probe's connect timeout.
    broken_at: BTreeMap<MemberId, (Instant, Duration)>,
}

impl Probes {
    // ---- recent evidence ----

    /// Records that the connection to `id` broke, which makes a cached "alive" stale.
    pub(super) fn record_break(&mut self, now: Instant, id: MemberId, round_trip: Duration) {
        self.broken_at.insert(id, (now, round_trip));
        if self.table.cached(now, id) == Some(Finding::Alive) {
            self.table.forget(id);
        }
    }

    /// Forgets the break and the finding of a member that reconnected.
    pub(super) fn handle_reconnect(&mut self, id: MemberId) {
        self.broken_at.remove(&id);
        self.table.forget(id);
    }

    /// Returns whether the connection to `id` broke recently.
    pub(super) fn broke_recently(&self, now: Instant, id: MemberId) -> bool {
        self.broken_at.get(&id).is_some_and(|(at, _)| now.since(*at) < RECENT_BREAK.get())
    }

    /// Returns the round trip to expect to `id`, also if its link has just broken.
    pub(super) fn expected_round_trip(&self, links: &LinkMonitor, id: MemberId) -> Duration {
        self.broken_at.get(&id).map_or_else(|| links.expected_round_trip(id), |(_, round_trip)| *round_trip)
    }

    /// Drops the expired breaks and findings.
    pub(super) fn expire(&mut self, now: Instant) {
        if !self.broken_at.is_empty() {
            self.broken_at.retain(|_, (at, _)| now.since(*at) < RECENT_BREAK.get());
        }
        self.table.expire(now);
    }

    /// Returns this peer's vote on `id` and the evidence for it, if the vote needs no probe.
    ///
    /// A cached "alive" does not count if the cause is a break. A recent frame counts only if the cause is silence and
    /// this peer is healthy, because after a stall the frame may be old.
    pub(super) fn known_result(
        &self,
        now: Instant,
        links: &LinkMonitor,
        id: MemberId,
        cause: Cause,
    ) -> Option<(Vote, String)> {
        match self.table.cached(now, id) {
            Some(gone) if gone.is_dead() == Some(true) => return Some((Vote::Dead, gone.to_string())),
            Some(_) if !cause.is_break() => return Some((Vote::Alive, "answered_before".to_owned())),
            Some(_) | None => {}
        }
        let window =
            links.round_trip(id).map_or(RECENT_FRAME.get(), |trip| (trip * 2).max(RECENT_FRAME.get()));
        let has_recent_frame = links.quiet_for(now, id).is_some_and(|quiet| quiet <= window);
        let is_alive = cause.is_silence() && has_recent_frame && !links.local_health().is_degraded(now);
        is_alive.then(|| (Vote::Alive, "heard".to_owned()))
    }

    // ---- probes ----

    /// Probes a member of the view, or joins its running probe. Returns false if there is no capacity. The timeouts
    /// depend on the round trip, local health and any recent break.
    #[must_use]
    pub(super) fn begin(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        overlay: &Overlay,
        links: &mut LinkMonitor,
        request: ProbeRequest,
    ) -> bool {
        let ProbeRequest { target: id, cause, requester } = request;
        if self.table.running().contains_key(&id) {
            return true;
        }
        if self.table.running().len() >= PROBES_MAX.get() {
            cx.count(Counter::ProbesOverLimit);
            return false;
        }
        let Some(member) = members.view().get(id) else { panic!("probe target {id} is not a member") };
        let health = links.local_health();
        let conditions = ProbeConditions {
            after_break: self.broke_recently(cx.now, id) || cause.is_break(),
            loss: health.loss(),
            lenient: health.is_degraded(cx.now),
        };
        let timeouts = cx.config.timeouts();
        let target = ProbeTarget { address: id.address, run_id: member.life };
        let mut order = ProbeOrder::new(target, member.wire, timeouts, conditions);
        if let Some(round_trip) = links.round_trip(id) {
            // Leave enough time for the probe's connections to open on a slow path.
            order.timeout = order.timeout.max(round_trip * 8).min(timeouts.probe_timeout_under(conditions));
            order.connect_timeout = order.connect_timeout.max(round_trip * 8).min(order.timeout);
            order.round_trip = round_trip;
        }
        order = order.extended_for(self.expected_round_trip(links, id));
        let own = ALLOWANCE.get().divided_by(health.score(cx.now), PROBES_MIN.get());
        let connections = order.connect_schedule().len();
        let allowance = self
            .share_of(own, requester)
            .filter(|share| self.table.budget().has_capacity(cx.now, *share, connections));
        if allowance.is_none() {
            if requester == Requester::NonMember {
                return false;
            }
            order.effort = Effort::FirstOnly;
            cx.count(Counter::ProbesOfOneConnection);
        }
        if let Some(link) = overlay.link_with(id.address).filter(|link| link.id == id) {
            // The open link counts as one of the probe's connections.
            let nonce = links.ping(cx.now, id);
            cx.send(link.connection, Message::Ping { nonce });
        }
        let waiters = Waiters { requester, vote_requests: Vec::new(), rtt_queries: Vec::new() };
        let order = self.table.start(cx.now, id, order, allowance, waiters);
        cx.emit(Effect::Probe { target: id, order });
        true
    }

    /// Returns the part of this peer's `own` allowance that `requester` may use, or `None` if it gets one connection.
    fn share_of(&self, own: Allowance, requester: Requester) -> Option<Allowance> {
        let allowance = match requester {
            Requester::Recheck => return None,
            Requester::Local => own,
            Requester::Other(_) | Requester::NonMember => {
                let is_same_requester = |running: &&RunningProbe<Waiters>| {
                    running.waiters.requester == requester && running.probe.effort() == Effort::Whole
                };
                if self.table.running().values().filter(is_same_requester).count()
                    >= PROBES_PER_REQUESTER_MAX.get()
                {
                    return None;
                }
                Allowance { probes: own.probes * REQUESTERS_SHARE.0 / REQUESTERS_SHARE.1, ..own }
            }
        };
        assert!(allowance.probes > 0, "{requester:?} has no probe allowance");
        Some(allowance)
    }

    /// Queues a vote request on the running probe of `id`. Answers "undecided" if the queue is full.
    pub(super) fn queue_vote_request(&mut self, cx: &mut Context, id: MemberId, request: VoteRequest) {
        let Some(waiters) = self.table.waiters_mut(id) else {
            panic!("{} waits for a probe of {id} that is not running", request.requester)
        };
        if waiters.vote_requests.len() < WAITING_REQUESTS_MAX.get() {
            waiters.vote_requests.push(request);
        } else {
            cx.count(Counter::SuspectRequestsOverLimit);
            request.answer_undecided(cx);
        }
    }

    /// Queues a round-trip query on the running probe of `id`. Answers "unknown" if the queue is full.
    pub(super) fn queue_rtt_query(&mut self, cx: &mut Context, id: MemberId, requester: ConnectionId) {
        let Some(waiters) = self.table.waiters_mut(id) else {
            panic!("{requester:?} waits for a probe of {id} that is not running")
        };
        if waiters.rtt_queries.len() < WAITING_REQUESTS_MAX.get() {
            waiters.rtt_queries.push(requester);
        } else {
            answer_round_trip(cx, requester, None);
        }
    }

    /// Returns whether the `PONG` to a ping sent at `sent_at` answers the probe of `id`. A ping from before the probe
    /// does not, because its answer may be old.
    pub(super) fn is_answered_by(&self, id: MemberId, sent_at: Instant) -> bool {
        self.table.running().get(&id).is_some_and(|running| sent_at >= running.probe.began())
    }

    /// Finishes a probe and answers its waiting requests. Returns the requester and the validated finding, or `None` if
    /// the probe was cancelled. Silence yields a dead vote only if `has_seed`, because this peer may be cut off.
    pub(super) fn handle_result(
        &mut self,
        cx: &mut Context,
        links: &mut LinkMonitor,
        has_seed: bool,
        report: ProbeReport,
    ) -> Option<(Requester, Finding)> {
        let ProbeReport { target, finding, host, connect_time } = report;
        let RunningProbe { probe, waiters, .. } = self.table.finish(target)?;
        let Waiters { requester, vote_requests, rtt_queries } = waiters;
        let probe = probe.connected_in(connect_time);
        let finding = validate_finding(cx.now, links, probe, finding);
        if !matches!(finding, Finding::Silent | Finding::CannotProbe) {
            self.table.cache(target, probe.found_at(cx.now), finding);
        }
        // Without a link, the probe took two round trips: the connect and the ping.
        let took = links.round_trip(target).unwrap_or(cx.now.since(probe.began()) / 2);
        let took = (finding == Finding::Alive).then_some(took);
        rtt_queries.into_iter().for_each(|requester| answer_round_trip(cx, requester, took));
        let found = match host {
            HostEvidence::Unknown => finding.to_string(),
            HostEvidence::Answers | HostEvidence::Silent => format!("{finding},host_{host}"),
        };
        for request in &vote_requests {
            match finding.is_dead() {
                None => request.answer_undecided(cx),
                Some(true) if finding == Finding::Silent && !has_seed => request.answer_undecided(cx),
                Some(true) => request.answer(cx, Vote::Dead, &found),
                Some(false) => request.answer(cx, Vote::Alive, &found),
            }
        }
        Some((requester, finding))
    }

    /// Cancels any probe of an ended member and answers its waiting requests.
    pub(super) fn handle_member_ended(&mut self, cx: &mut Context, id: MemberId) {
        self.broken_at.remove(&id);
        self.table.forget(id);
        if let Some(running) = self.table.finish(id) {
            let Waiters { vote_requests, rtt_queries, .. } = running.waiters;
            cx.emit(Effect::CancelProbe(id));
            for request in &vote_requests {
                request.answer(cx, Vote::Dead, "not_member");
            }
            rtt_queries.into_iter().for_each(|requester| answer_round_trip(cx, requester, None));
        }
    }

    /// Cancels all probes when this peer rejoins. Requesters get no answer, because their connections are closed; they
    /// ask another juror.
    pub(super) fn reset(&mut self, cx: &mut Context) {
        for &id in std::mem::take(self).table.running().keys() {
            cx.emit(Effect::CancelProbe(id));
        }
    }

    /// Returns the number of probes that count against the budget.
    pub(super) fn full_probes(&self) -> usize {
        self.table.budget().in_flight()
    }

    /// Checks the invariants that hold between steps.
    ///
    /// # Panics
    /// Panics if an invariant is broken.
    pub(super) fn verify(&self) {
        for (id, running) in self.table.running() {
            let waiting = running.waiters.vote_requests.len();
            assert!(
                waiting <= WAITING_REQUESTS_MAX.get(),
                "{waiting} vote requests about {id}; the limit is {WAITING_REQUESTS_MAX}"
            );
        }
        let probes = self.table.running().len();
        assert!(probes <= PROBES_MAX.get(), "{probes} probes; the limit is {PROBES_MAX}");
        self.table.verify();
    }
}

/// Downgrades silence to `CannotProbe` if this peer was late, used only one connection, or may be cut off.
fn validate_finding(now: Instant, links: &mut LinkMonitor, probe: PendingProbe, found: Finding) -> Finding {
    let finding = probe.evaluate(now, found);
    let was_late = found == Finding::Silent && finding == Finding::CannotProbe;
    if found == Finding::CannotProbe || was_late && probe.effort() == Effort::Whole {
        links.could_not_probe(now);
    }
    match finding {
        Finding::Silent if links.suspects_own_isolation(now) && !probe.follows_break() => {
            Finding::CannotProbe
        }
        Finding::Silent
        | Finding::Alive
        | Finding::Refused
        | Finding::OtherLife(_)
        | Finding::CannotProbe => finding,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::Incarnation;

    #[test]
    fn break_drops_only_alive_finding() {
        let now = Instant::START;
        let id = MemberId { address: "127.0.0.1:1".parse().unwrap(), incarnation: Incarnation(4) };
        let mut probes = Probes::default();
        for (finding, after_break) in [(Finding::Refused, Some(Finding::Refused)), (Finding::Alive, None)] {
            probes.table.cache(id, now, finding);
            probes.record_break(now, id, Duration::ZERO);
            assert_eq!(probes.table.cached(now, id), after_break);
        }
    }
}
