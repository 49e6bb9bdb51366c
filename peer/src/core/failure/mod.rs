//! The first tier of failure detection: a peer suspects a member and checks that with a jury.
//!
//! ```text
//! a link breaks, or pings go unanswered --> suspicion --> own probe, and a jury of up to seven
//!                                                           |
//!                        more than half dead, or undecided  |  too many alive
//!                              DEAD_REPORT to a seed <------+------> dropped
//! ```
//!
//! The jury corresponds to the indirect pings of SWIM (Das, Gupta, Motivala, DSN 2002), and local health comes from
//! Lifeguard (2018). Unlike in those, a peer never removes a member. A report makes the seeds probe the suspect
//! (`seed/core/leader`), and only their commit changes the view.
//!
//! Suspicions cause load, and an overloaded machine looks dead to others. Four mechanisms limit that feedback:
//!
//! - Recent results answer vote requests without a new probe (`probes`).
//! - All probes share one budget (`probes`).
//! - An undecided juror reports that, and is replaced only once (`jury`).
//! - A member that was found alive is not suspected again for a while (`cool_down`).
//!
//! A refused connection is proof of a death; silence is not.
//!
//! This module reads the context, membership and the overlay. It never sends to a seed, closes a link or changes the
//! view.

mod asking;
mod cool_down;
mod detector;
mod jury;
mod link_monitor;
mod ping_schedule;
mod probes;
mod pursuit;
mod reporting;
mod round_trips;
mod rtt_query;
mod vote_request;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::limits::SUSPICIONS_MAX;
use coterie_common::message::Cause;
use coterie_common::{
    Address, EventLine, Finding, HostEvidence, Instant, MemberId, RejectReason, Rejection, RunId,
};
use rand::RngExt;

pub(crate) use self::{probes::Requester, pursuit::SeedNotice, vote_request::VoteRequest};

use cool_down::CoolDown;
use jury::Suspicion;
use link_monitor::LinkMonitor;
use probes::{ProbeReport, ProbeRequest, Probes};

use crate::core::context::Context;
use crate::core::effect::{ConnectionId, Effect};
use crate::core::membership::Membership;
use crate::core::overlay::{Link, Linked, Overlay};

/// The window over which peers spread their repeated reports, because all notice at once that the seeds regained a
/// quorum (a guess).
const REPORT_RETRY_SPREAD: Knob<Duration> = Knob::new("REPORTED_AGAIN_WITHIN", Duration::from_millis(200));

/// The link detectors, suspicions, probes and cool-downs of a peer.
#[derive(Clone, Debug, Default)]
pub(crate) struct FailureDetection {
    links: LinkMonitor,
    /// Invariant: at most [`SUSPICIONS_MAX`] entries, all for members of the view. They are polled in address order.
    suspicions: BTreeMap<MemberId, Suspicion>,
    probes: Probes,
    cool_down: CoolDown,
}

/// The result of an attempt to raise a suspicion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Raised {
    /// No probe is needed: the suspicion exists already, or was suppressed.
    Nothing,
    /// The suspicion is new or escalated, and needs a probe.
    Suspicion,
    /// The member is cooling down, but its connection broke or was refused. One connection attempt may prove it dead.
    Recheck,
}

impl FailureDetection {
    /// Returns the suspected members.
    pub(crate) fn suspicions(&self) -> impl ExactSizeIterator<Item = MemberId> + '_ {
        self.suspicions.keys().copied()
    }

    /// Returns the health score and the number of probes that count against the budget.
    pub(crate) fn health_score_and_probes(&self, now: Instant) -> (u32, usize) {
        (self.links.local_health().score(now), self.probes.full_probes())
    }

    /// Returns whether this peer suspects `id`.
    pub(crate) fn is_suspected(&self, id: MemberId) -> bool {
        self.suspicions.contains_key(&id)
    }

    /// Returns whether `id` is suspected or was recently found alive. Such a member is not dialled.
    pub(crate) fn is_suspected_or_cooling_down(&self, now: Instant, id: MemberId) -> bool {
        self.cool_down.covers(now, id) || self.suspicions.contains_key(&id)
    }

    // ---- links ----

    /// Compares the wake-up time with `deadline`. If the process stalled, discards the missed pings and returns the
    /// length of the stall.
    #[must_use]
    pub(crate) fn handle_wake(&mut self, cx: &mut Context, deadline: Instant) -> Option<Duration> {
        self.links.handle_wake(cx, deadline)
    }

    /// Handles a new link, or a link that changed its connection.
    pub(crate) fn handle_linked(&mut self, cx: &mut Context, linked: &Linked) {
        if linked.is_new {
            self.links.begin(cx, linked);
            self.handle_reconnect(cx, linked.id);
        }
        self.links.record_hello(cx, linked);
    }

    /// Handles the loss of a link's last connection.
    pub(crate) fn handle_link_broken(&mut self, now: Instant, id: MemberId) {
        self.links.end(id);
        self.probes.record_break(now, id);
    }

    /// Handles a link that one end closed deliberately. This is not evidence against the neighbour.
    pub(crate) fn handle_link_closed(&mut self, id: MemberId) {
        self.links.end(id);
    }

    /// Pings idle links, and returns the neighbours to suspect with their causes.
    #[must_use]
    pub(crate) fn poll_silent_links(
        &mut self,
        cx: &mut Context,
        overlay: &Overlay,
    ) -> Vec<(MemberId, Cause)> {
        let busy: BTreeSet<Address> = self.suspicions.values().flat_map(Suspicion::awaited_jurors).collect();
        self.links.poll_silent(cx, overlay, &busy)
    }

    /// Restarts a link's detector, so that continued silence is detected again.
    pub(crate) fn restart_detector(&mut self, now: Instant, id: MemberId) {
        self.links.restart_detector(now, id);
    }

    // ---- suspicions ----

    /// Raises a suspicion, unless `id` is not a member, is cooling down, or the suspicion limit is reached.
    #[must_use]
    pub(crate) fn suspect(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        id: MemberId,
        cause: Cause,
    ) -> Raised {
        if members.view().get(id).is_none() || !members.is_member() {
            return Raised::Nothing;
        }
        if let Some(suspicion) = self.suspicions.get_mut(&id) {
            cx.count("suspicions_joined");
            // If a silent suspect's connection breaks, earlier alive votes are stale.
            let escalated = suspicion.escalate(cx.now, cause);
            return if escalated { Raised::Suspicion } else { Raised::Nothing };
        }
        if self.cool_down.covers(cx.now, id) {
            cx.count("suspicions_cooling_down");
            let rechecks = cause.is_break() && self.cool_down.try_recheck(cx.now, id);
            return if rechecks { Raised::Recheck } else { Raised::Nothing };
        }
        if self.suspicions.len() >= SUSPICIONS_MAX.get() {
            cx.count("suspicions_over_limit");
            return Raised::Nothing;
        }
        let line =
            EventLine::new("SUSPICION").with("suspect", id.address).with("incarnation", id.incarnation);
        cx.log(line.show("cause", cause));
        let others = members.view().len() - 1;
        self.suspicions.insert(id, Suspicion::new(cx.now, id, cause, others, cx.config.timeouts()));
        Raised::Suspicion
    }

    /// Handles the seeds' rejection of a report. Drops the suspicion if the suspect is alive or is not a member. After
    /// any other rejection the report is retried.
    pub(crate) fn handle_report_rejected(&mut self, cx: &mut Context, dead: MemberId, rejection: &Rejection) {
        if !self.suspicions.contains_key(&dead) {
            return;
        }
        match rejection.reason {
            RejectReason::Alive => self.cool_down.begin(cx.now, dead),
            RejectReason::NotMember => {}
            _ => return cx.count("reports_undecided"),
        }
        cx.count("reports_rejected");
        self.drop_suspicion(cx, dead, &rejection.to_string());
    }

    /// Repeats all unanswered reports soon, because the seeds have regained a quorum.
    pub(crate) fn report_again(&mut self, cx: &mut Context) {
        let soon = cx.now + REPORT_RETRY_SPREAD.get().mul_f64(cx.rng.random());
        self.suspicions.values_mut().for_each(|suspicion| suspicion.report_again(soon));
    }

    /// Drops a suspicion. Its probe continues, because vote requests may be waiting for it.
    fn drop_suspicion(&mut self, cx: &mut Context, id: MemberId, reason: &str) {
        let dropped = self.suspicions.remove(&id);
        assert!(dropped.is_some(), "dropped a suspicion of {id} that does not exist: {reason}");
        cx.log(EventLine::new("SUSPICION_DROPPED").with("suspect", id.address).with("reason", reason));
        // The link may still be open and silent.
        self.restart_detector(cx.now, id);
    }

    /// Drops any suspicion of a member that has proved itself alive on a new link.
    fn handle_reconnect(&mut self, cx: &mut Context, id: MemberId) {
        self.probes.handle_reconnect(id);
        if self.suspicions.remove(&id).is_some() {
            cx.log(EventLine::new("SUSPICION_DROPPED").with("suspect", id.address).with("reason", "heard"));
        }
    }

    // ---- probes ----

    /// Handles a vote request. Answers immediately if the result is known, and otherwise when the probe ends.
    pub(crate) fn handle_vote_request(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        overlay: &Overlay,
        request: VoteRequest,
        cause: Cause,
    ) {
        let Some(id) = members.resolve_member(request.suspect) else {
            // This view may be stale, but the other jurors and the seeds check too.
            return request.answer(cx, false, "not_member");
        };
        if id.address == cx.me {
            return request.answer(cx, true, "self");
        }
        self.defer_to_requester(cx, overlay, id, request.connection);
        if let Some((alive, found)) = self.probes.known_result(cx.now, &self.links, id, cause) {
            cx.count("questions_answered_from_memory");
            return request.answer(cx, alive, &found);
        }
        // Prefer the link's address, because the requester named in a message could be forged.
        let requester = overlay.link_on(request.connection).map_or(request.requester, |link| link.id.address);
        let requester = match members.view().at(requester) {
            Some(_) => Requester::Other(requester),
            None => Requester::NonMember,
        };
        if self.probe(cx, members, overlay, (id, cause), requester) {
            self.probes.queue_vote_request(cx, id, request);
        } else {
            request.answer_undecided(cx);
        }
    }

    /// Handles an operator's query for the round-trip time to the member at `to`.
    pub(crate) fn handle_round_trip_query(
        &mut self,
        cx: &mut Context,
        modules: (&Membership, &Overlay),
        requester: ConnectionId,
        to: Address,
    ) {
        rtt_query::handle_round_trip_query(cx, modules, (&mut self.links, &mut self.probes), requester, to);
    }

    /// Probes a member of the view, or joins its running probe. Returns false if there is no capacity.
    pub(crate) fn probe(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        overlay: &Overlay,
        about: (MemberId, Cause),
        requester: Requester,
    ) -> bool {
        let request = ProbeRequest { target: about.0, cause: about.1, requester };
        let begins = self.probes.begin(cx, members, overlay, &mut self.links, request);
        if !begins && requester == Requester::Local {
            self.record_own_undecided(cx, about.0);
        }
        begins
    }

    /// Schedules a retry of this peer's inconclusive probe.
    fn record_own_undecided(&mut self, cx: &mut Context, id: MemberId) {
        let jitter = cx.rng.random();
        if let Some(suspicion) = self.suspicions.get_mut(&id) {
            suspicion.record_own_undecided(cx.now, jitter);
        }
    }

    /// Handles a probe's result. Returns whether it proves a cooling-down member dead. `has_seed` is true if a seed
    /// answered recently.
    #[must_use]
    pub(crate) fn handle_probe_result(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        has_seed: bool,
        target: MemberId,
        found: (Finding, HostEvidence),
    ) -> bool {
        let Some((requester, finding)) = self.probes.handle_result(
            cx,
            &mut self.links,
            has_seed,
            ProbeReport { target, finding: found.0, host: found.1 },
        ) else {
            return false;
        };
        let Some(dead) = finding.is_dead() else {
            cx.count("probes_abstained");
            self.record_own_undecided(cx, target);
            return false;
        };
        if let (Some(suspicion), Some(me)) = (self.suspicions.get_mut(&target), members.id()) {
            suspicion.record_own_vote(cx.now, me, dead);
            return false;
        }
        // A break followed by a refused connection is newer evidence than the votes that found the member alive.
        let is_proof = matches!(finding, Finding::Refused | Finding::OtherLife(_))
            && (requester == Requester::Recheck || self.probes.broke_recently(cx.now, target))
            && self.cool_down.covers(cx.now, target);
        if is_proof {
            self.cool_down.end(cx.now, target);
        }
        is_proof
    }

    /// Handles a frame on a link. If it is a `PONG`, `pong` holds its nonce and run ID.
    pub(crate) fn handle_frame(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        link: &Link,
        pong: Option<(u64, Option<RunId>)>,
    ) {
        let sent_at = self.links.handle_frame(cx.now, link.id, pong.map(|(nonce, _)| nonce));
        if let Some(sent_at) = sent_at {
            cx.measure("link_round_trip", cx.now.since(sent_at));
        }
        // A JSON member may omit its run ID, and then any `PONG` counts.
        let is_same = pong.is_some_and(|(_, run_id)| run_id.is_none_or(|run_id| run_id == link.run_id));
        if is_same && sent_at.is_some_and(|sent_at| self.probes.is_answered_by(link.id, sent_at)) {
            // The link answered the probe before the probe's own connections did.
            cx.emit(Effect::CancelProbe(link.id));
            let found = (Finding::Alive, HostEvidence::Unknown);
            let is_proof = self.handle_probe_result(cx, members, true, link.id, found);
            assert!(!is_proof, "{} answered but is proved dead", link.id);
        }
    }

    // ---- cleanup ----

    /// Forgets an ended member and answers the requests about it. Its link must already be closed.
    pub(crate) fn handle_member_ended(&mut self, cx: &mut Context, id: MemberId) {
        self.links.forget(id);
        self.suspicions.remove(&id);
        self.cool_down.forget(id);
        self.probes.handle_member_ended(cx, id);
    }

    /// Removes all detectors when this peer stops or rejoins.
    pub(crate) fn clear_links(&mut self) {
        self.links.clear();
    }

    /// Discards the suspicions, cool-downs and probes of this peer's previous incarnation.
    pub(crate) fn reset(&mut self, cx: &mut Context) {
        self.suspicions.clear();
        self.cool_down = CoolDown::default();
        self.probes.reset(cx);
    }

    // ---- time ----

    /// Returns the next deadline.
    pub(crate) fn deadline(&self, cx: &Context, may_report: bool) -> Instant {
        let cool_down = self.cool_down.deadline(cx.now).unwrap_or(Instant::NEVER);
        self.links.deadline(cx).min(cool_down).min(self.suspicions_deadline(cx.now, may_report))
    }

    fn suspicions_deadline(&self, now: Instant, may_report: bool) -> Instant {
        let deadlines = self.suspicions.values().filter(|s| may_report || !s.is_reported());
        let deadlines = deadlines.map(Suspicion::deadline);
        // While no seed is reachable, overdue work waits for a session instead of a deadline.
        deadlines.filter(|at| may_report || *at > now).min().unwrap_or(Instant::NEVER)
    }

    /// Checks the invariants that hold between steps.
    ///
    /// # Panics
    /// Panics if an invariant is broken.
    pub(crate) fn verify(&self, members: &Membership, overlay: &Overlay) {
        let linked: Vec<MemberId> = overlay.links().map(|link| link.id).collect();
        assert_eq!(linked, self.links.monitored(), "every link must have exactly one detector");
        let suspected = self.suspicions.len();
        assert!(suspected <= SUSPICIONS_MAX.get(), "{suspected} suspicions; the limit is {SUSPICIONS_MAX}");
        for id in self.suspicions.keys() {
            assert!(members.view().get(*id).is_some(), "suspect {id} is not a member");
        }
        self.probes.verify();
    }
}
