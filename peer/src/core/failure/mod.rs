//! The first tier of failure detection: a peer suspects a member and checks that with a jury.
//!
//! ```text
//! a link breaks, or pings go unanswered --> suspicion --> own probe, and a jury of up to seven
//!                                                           |
//!                        more than half dead, or undecided  |  too many alive
//!                              DEAD_REPORT to a seed <------+------> dropped
//! ```
//!
//! This file watches the links and answers other peers' vote requests. `suspicion` has the path from a suspicion to its
//! report.
//!
//! The jury corresponds to the indirect pings of SWIM (Das, Gupta, Motivala, DSN 2002), and local health comes from
//! Lifeguard (2018). Unlike in those, a peer never removes a member. A report makes the seeds probe the suspect
//! (`seed/core/leader`), and only their commit changes the view.
//!
//! Suspicions cause load, and an overloaded machine looks dead to others. Four mechanisms limit that feedback:
//!
//! - Recent results answer vote requests without a new probe (`probes`).
//! - All probes share one budget (`probes`).
//! - An undecided juror reports that, and is replaced only once (`suspicion`).
//! - A member that was found alive is not suspected again for a while (`cool_down`).
//!
//! One refused connection is enough for a vote; silence on one is not. The code calls such a finding *proof*. It does
//! not show that the process has exited, because a firewall or a proxy can refuse in its place.
//!
//! This module reads the context, membership and the overlay. It never sends to a seed, closes a link or changes the
//! view.

mod cool_down;
mod detector;
mod link_monitor;
mod ping_schedule;
mod ping_timeouts;
mod probes;
mod rtt_query;
mod suspicion;
mod vote_request;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::limits::SUSPICIONS_MAX;
use coterie_common::wire::message::Cause;
use coterie_common::{Address, Finding, HostEvidence, Instant, MemberId, Message};

pub(crate) use probes::ProbeReport;
pub(crate) use suspicion::SeedNotice;
pub(crate) use vote_request::VoteRequest;

use cool_down::CoolDown;
use link_monitor::LinkMonitor;
use probes::{ProbeRequest, Probes, Requester};
use suspicion::Suspicion;
use vote_request::Vote;

use crate::core::Counter;
use crate::core::context::Context;
use crate::core::effect::{ConnectionId, Effect};
use crate::core::membership::Membership;
use crate::core::overlay::{Link, Linked, Overlay};

/// The link detectors, suspicions, probes and cool-downs of a peer.
#[derive(Clone, Debug, Default)]
pub(crate) struct FailureDetection {
    links: LinkMonitor,
    /// Invariant: at most [`SUSPICIONS_MAX`] entries, all for members of the view. They are polled in address order.
    suspicions: BTreeMap<MemberId, Suspicion>,
    probes: Probes,
    cool_down: CoolDown,
}

impl FailureDetection {
    /// Returns the suspected members.
    pub(crate) fn suspicions(&self) -> impl ExactSizeIterator<Item = MemberId> + '_ {
        self.suspicions.keys().copied()
    }

    /// Returns the local health score.
    pub(crate) fn health_score(&self, now: Instant) -> u32 {
        self.links.local_health().score(now)
    }

    /// Returns the number of running probes that count against the budget.
    pub(crate) fn full_probes(&self) -> usize {
        self.probes.full_probes()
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
        self.probes.record_break(now, id, self.links.expected_round_trip(id));
        self.links.end(id);
    }

    /// Handles a link that one end closed deliberately. This is not evidence against the neighbour.
    pub(crate) fn handle_link_closed(&mut self, id: MemberId) {
        self.links.end(id);
    }

    /// Handles a frame on a link. Any frame shows that the neighbour is alive, but only a `PONG` also proves which run
    /// ID is answering.
    pub(crate) fn handle_frame(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        link: &Link,
        message: &Message,
    ) {
        let pong =
            if let Message::Pong { nonce, run_id, .. } = message { Some((*nonce, *run_id)) } else { None };
        let sent_at = self.links.handle_frame(cx.now, link.id, pong.map(|(nonce, _)| nonce));
        if let Some(sent_at) = sent_at {
            cx.measure("link_round_trip", cx.now.since(sent_at));
        }
        // A JSON member may omit its run ID, and then any `PONG` counts.
        let is_same = pong.is_some_and(|(_, run_id)| run_id.is_none_or(|run_id| run_id == link.run_id));
        if is_same && sent_at.is_some_and(|sent_at| self.probes.is_answered_by(link.id, sent_at)) {
            // The link answered the probe before the probe's own connections did.
            cx.emit(Effect::CancelProbe(link.id));
            let result = ProbeReport {
                target: link.id,
                finding: Finding::Alive,
                host: HostEvidence::Unknown,
                connect_time: None,
            };
            // Contact with a seed matters only for a silent target.
            let has_seed = true;
            let is_proof = self.handle_probe_result(cx, members, has_seed, result);
            assert!(!is_proof, "{} answered but is proved dead", link.id);
        }
    }

    /// Pings idle links, and returns the neighbours to suspect with their causes.
    #[must_use]
    pub(crate) fn poll_silent_links(
        &mut self,
        cx: &mut Context,
        overlay: &Overlay,
    ) -> Vec<(MemberId, Cause)> {
        let busy: BTreeSet<Address> = self.suspicions.values().flat_map(Suspicion::pending_jurors).collect();
        self.links.poll_silent(cx, overlay, &busy)
    }

    /// Restarts a link's detector, so that continued silence is detected again.
    pub(crate) fn restart_detector(&mut self, now: Instant, id: MemberId) {
        self.links.restart_detector(now, id);
    }

    // ---- requests from other nodes ----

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
            return request.answer(cx, Vote::Dead, "not_member");
        };
        if id.address == cx.me {
            return request.answer(cx, Vote::Alive, "self");
        }
        self.defer_to_requester(cx, overlay, id, request.connection);
        if let Some((vote, found)) = self.probes.known_result(cx.now, &self.links, id, cause) {
            cx.count(Counter::QuestionsAnsweredFromMemory);
            return request.answer(cx, vote, &found);
        }
        // Prefer the link's address, because the requester named in a message could be forged.
        let requester = overlay.link_on(request.connection).map_or(request.requester, |link| link.id.address);
        let requester = match members.view().at(requester) {
            Some(_) => Requester::Other(requester),
            None => Requester::NonMember,
        };
        let probe = ProbeRequest { target: id, cause, requester };
        if self.probes.begin(cx, members, overlay, &mut self.links, probe) {
            self.probes.queue_vote_request(cx, id, request);
        } else {
            request.answer_undecided(cx);
        }
    }

    /// Handles an operator's query for the round-trip time to the member at `to`. Answers from the link's estimate for
    /// a neighbour, and probes any other member. Never probes a non-member.
    pub(crate) fn handle_round_trip_query(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        overlay: &Overlay,
        requester: ConnectionId,
        to: Address,
    ) {
        let id = members.view().at(to).map(|member| member.id).filter(|id| id.address != cx.me);
        let known = id.and_then(|id| self.links.round_trip(id));
        let probe = |target| ProbeRequest { target, cause: Cause::Asked, requester: Requester::NonMember };
        if let Some(id) = id
            && known.is_none()
            && self.probes.begin(cx, members, overlay, &mut self.links, probe(id))
        {
            self.probes.queue_rtt_query(cx, id, requester);
        } else {
            rtt_query::answer_round_trip(cx, requester, known);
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

    /// Returns whether any member is suspected.
    pub(crate) fn has_suspicions(&self) -> bool {
        !self.suspicions.is_empty()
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
