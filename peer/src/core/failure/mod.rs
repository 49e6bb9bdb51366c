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
//! - Recent results answer vote requests without a new probe (`findings`).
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
mod distance;
mod findings;
mod jury;
mod link_watch;
mod probes;
mod pursuit;
mod question;
mod reporting;
mod round_trips;
mod spacing;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::limits::SUSPICIONS_MAX;
use coterie_common::message::Cause;
use coterie_common::{Address, Finding, HostEvidence, Instant, Life, Line, MemberId, Refusal, Why};
use rand::RngExt;

pub(crate) use self::{probes::Asker, pursuit::ForSeeds, question::Question};

use cool_down::CoolDown;
use jury::Suspicion;
use link_watch::LinkWatch;
use probes::Probes;

use crate::core::context::Context;
use crate::core::effect::{ConnectionId, Effect};
use crate::core::membership::Membership;
use crate::core::overlay::{Link, Linked, Overlay};

/// The window over which peers spread their repeated reports, because all notice at once that the seeds regained a
/// quorum (a guess).
const REPORTED_AGAIN_WITHIN: Knob<Duration> = Knob::new("REPORTED_AGAIN_WITHIN", Duration::from_millis(200));

/// The link detectors, suspicions, probes and cool-downs of a peer.
#[derive(Clone, Debug, Default)]
pub(crate) struct FailureDetection {
    links: LinkWatch,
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
    Question,
}

impl FailureDetection {
    /// Returns the suspected members.
    pub(crate) fn suspicions(&self) -> impl ExactSizeIterator<Item = MemberId> + '_ {
        self.suspicions.keys().copied()
    }

    /// Returns the health score and the number of probes that count against the budget.
    pub(crate) fn strain(&self, now: Instant) -> (u32, usize) {
        (self.links.local_health().score(now), self.probes.under_way())
    }

    /// Returns whether this peer suspects `id`.
    pub(crate) fn is_suspected(&self, id: MemberId) -> bool {
        self.suspicions.contains_key(&id)
    }

    /// Returns whether `id` is suspected or was recently found alive. Such a member is not dialled.
    pub(crate) fn leaves_alone(&self, now: Instant, id: MemberId) -> bool {
        self.cool_down.covers(now, id) || self.suspicions.contains_key(&id)
    }

    // ---- links ----

    /// Compares the wake-up time with `deadline`. If the process stalled, discards the missed pings and returns the
    /// length of the stall.
    #[must_use]
    pub(crate) fn woke(&mut self, cx: &mut Context, deadline: Instant) -> Option<Duration> {
        self.links.woke(cx, deadline)
    }

    /// Handles a new link, or a link that changed its connection.
    pub(crate) fn linked(&mut self, cx: &mut Context, linked: &Linked) {
        if linked.is_new {
            self.links.begin(cx, linked);
            self.met_again(cx, linked.id);
        }
        self.links.greeted(cx, linked);
    }

    /// Handles the loss of a link's last connection.
    pub(crate) fn link_broke(&mut self, now: Instant, id: MemberId) {
        self.links.end(id);
        self.probes.broke(now, id);
    }

    /// Handles a link that one end closed deliberately. This is not evidence against the neighbour.
    pub(crate) fn link_gone(&mut self, id: MemberId) {
        self.links.end(id);
    }

    /// Pings idle links, and returns the neighbours to suspect with their causes.
    #[must_use]
    pub(crate) fn silent_links(&mut self, cx: &mut Context, overlay: &Overlay) -> Vec<(MemberId, Cause)> {
        let busy: BTreeSet<Address> = self.suspicions.values().flat_map(Suspicion::owing).collect();
        self.links.silent(cx, overlay, &busy)
    }

    /// Restarts a link's detector, so that continued silence is detected again.
    pub(crate) fn look_again(&mut self, now: Instant, id: MemberId) {
        self.links.look_again(now, id);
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
            let is_news = suspicion.breaks(cx.now, cause);
            return if is_news { Raised::Suspicion } else { Raised::Nothing };
        }
        if self.cool_down.covers(cx.now, id) {
            cx.count("suspicions_cooling_down");
            let is_asked = cause.is_break() && self.cool_down.may_ask(cx.now, id);
            return if is_asked { Raised::Question } else { Raised::Nothing };
        }
        if self.suspicions.len() >= SUSPICIONS_MAX.get() {
            cx.count("suspicions_over_limit");
            return Raised::Nothing;
        }
        let line = Line::new("SUSPICION").with("suspect", id.address).with("incarnation", id.incarnation);
        cx.log(line.show("cause", cause));
        let others = members.view().len() - 1;
        self.suspicions.insert(id, Suspicion::new(cx.now, id, cause, others, cx.config.patience));
        Raised::Suspicion
    }

    /// Handles the seeds' rejection of a report. Drops the suspicion if the suspect is alive or is not a member. After
    /// any other rejection the report is retried.
    pub(crate) fn report_rejected(&mut self, cx: &mut Context, dead: MemberId, refusal: &Refusal) {
        if !self.suspicions.contains_key(&dead) {
            return;
        }
        match refusal.why {
            Why::Alive => self.cool_down.begin(cx.now, dead),
            Why::NotMember => {}
            _ => return cx.count("reports_undecided"),
        }
        cx.count("reports_rejected");
        self.drop_suspicion(cx, dead, &refusal.to_string());
    }

    /// Repeats all unanswered reports soon, because the seeds have regained a quorum.
    pub(crate) fn report_again(&mut self, cx: &mut Context) {
        let soon = cx.now + REPORTED_AGAIN_WITHIN.get().mul_f64(cx.rng.random());
        self.suspicions.values_mut().for_each(|suspicion| suspicion.report_again(soon));
    }

    /// Drops a suspicion. Its probe continues, because vote requests may be waiting for it.
    fn drop_suspicion(&mut self, cx: &mut Context, id: MemberId, reason: &str) {
        let dropped = self.suspicions.remove(&id);
        assert!(dropped.is_some(), "dropped a suspicion of {id} that does not exist: {reason}");
        cx.log(Line::new("SUSPICION_DROPPED").with("suspect", id.address).with("reason", reason));
        // The link may still be open and silent.
        self.look_again(cx.now, id);
    }

    /// Drops any suspicion of a member that has proved itself alive on a new link.
    fn met_again(&mut self, cx: &mut Context, id: MemberId) {
        self.probes.is_back(id);
        if self.suspicions.remove(&id).is_some() {
            cx.log(Line::new("SUSPICION_DROPPED").with("suspect", id.address).with("reason", "heard"));
        }
    }

    // ---- probes ----

    /// Handles a vote request. Answers immediately if the result is known, and otherwise when the probe ends.
    pub(crate) fn asked(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        overlay: &Overlay,
        question: Question,
        cause: Cause,
    ) {
        let Some(id) = members.member_named(question.suspect) else {
            // This view may be stale, but the other jurors and the seeds check too.
            return question.answer(cx, false, "not_member");
        };
        if id.address == cx.me {
            return question.answer(cx, true, "self");
        }
        self.share_suspicion(cx, overlay, id, question.connection);
        if let Some((alive, found)) = self.probes.known(cx.now, &self.links, id, cause) {
            cx.count("questions_answered_from_memory");
            return question.answer(cx, alive, &found);
        }
        // Prefer the link's address, because the requester named in a message could be forged.
        let asker = overlay.link_on(question.connection).map_or(question.requester, |link| link.id.address);
        let asker = match members.view().at(asker) {
            Some(_) => Asker::Other(asker),
            None => Asker::Stranger,
        };
        if self.probe(cx, members, overlay, (id, cause), asker) {
            self.probes.wait(cx, id, question);
        } else {
            question.answer_undecided(cx);
        }
    }

    /// Handles an operator's query for the round-trip time to the member at `to`.
    pub(crate) fn round_trip_asked(
        &mut self,
        cx: &mut Context,
        room: (&Membership, &Overlay),
        asker: ConnectionId,
        to: Address,
    ) {
        distance::tell_round_trip(cx, room, (&mut self.links, &mut self.probes), asker, to);
    }

    /// Probes a member of the view, or joins its running probe. Returns false if there is no capacity.
    pub(crate) fn probe(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        overlay: &Overlay,
        about: (MemberId, Cause),
        asker: Asker,
    ) -> bool {
        let begins = self.probes.begin(cx, (members, overlay), &mut self.links, about, asker);
        if !begins && asker == Asker::Oneself {
            self.own_undecided(cx, about.0);
        }
        begins
    }

    /// Schedules a retry of this peer's inconclusive probe.
    fn own_undecided(&mut self, cx: &mut Context, id: MemberId) {
        let chance = cx.rng.random();
        if let Some(suspicion) = self.suspicions.get_mut(&id) {
            suspicion.own_undecided(cx.now, chance);
        }
    }

    /// Handles a probe's result. Returns whether it proves a cooling-down member dead. `has_seed` is true if a seed
    /// answered recently.
    #[must_use]
    pub(crate) fn probed(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        has_seed: bool,
        target: MemberId,
        found: (Finding, HostEvidence),
    ) -> bool {
        let Some((asker, finding)) = self.probes.ended(cx, &mut self.links, has_seed, target, found) else {
            return false;
        };
        let Some(dead) = finding.is_dead() else {
            cx.count("probes_abstained");
            self.own_undecided(cx, target);
            return false;
        };
        if let (Some(suspicion), Some(me)) = (self.suspicions.get_mut(&target), members.id()) {
            suspicion.own_vote(cx.now, me, dead);
            return false;
        }
        // A break followed by a refused connection is newer evidence than the votes that found the member alive.
        let is_proof = matches!(finding, Finding::Refused | Finding::OtherLife(_))
            && (asker == Asker::Proof || self.probes.broke_lately(cx.now, target))
            && self.cool_down.covers(cx.now, target);
        if is_proof {
            self.cool_down.end(cx.now, target);
        }
        is_proof
    }

    /// Handles a frame on a link. If it is a `PONG`, `pong` holds its nonce and run ID.
    pub(crate) fn heard(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        link: &Link,
        pong: Option<(u64, Option<Life>)>,
    ) {
        let asked = self.links.heard(cx.now, link.id, pong.map(|(nonce, _)| nonce));
        if let Some(asked) = asked {
            cx.measure("link_round_trip", cx.now.since(asked));
        }
        // A JSON member may omit its run ID, and then any `PONG` counts.
        let is_same = pong.is_some_and(|(_, life)| life.is_none_or(|life| life == link.life));
        if is_same && asked.is_some_and(|asked| self.probes.is_answered_by(link.id, asked)) {
            // The link answered the probe before the probe's own connections did.
            cx.want(Effect::CancelProbe(link.id));
            let found = (Finding::Alive, HostEvidence::Unknown);
            let is_proof = self.probed(cx, members, true, link.id, found);
            assert!(!is_proof, "{} answered but is proved dead", link.id);
        }
    }

    // ---- cleanup ----

    /// Forgets an ended member and answers the requests about it. Its link must already be closed.
    pub(crate) fn life_ended(&mut self, cx: &mut Context, id: MemberId) {
        self.links.forget(id);
        self.suspicions.remove(&id);
        self.cool_down.forget(id);
        self.probes.life_ended(cx, id);
    }

    /// Removes all detectors when this peer stops or rejoins.
    pub(crate) fn all_links_gone(&mut self) {
        self.links.clear();
    }

    /// Discards the suspicions, cool-downs and probes of this peer's previous incarnation.
    pub(crate) fn begin_anew(&mut self, cx: &mut Context) {
        self.suspicions.clear();
        self.cool_down = CoolDown::default();
        self.probes.begin_anew(cx);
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
        assert_eq!(linked, self.links.watched(), "every link must have exactly one detector");
        let suspected = self.suspicions.len();
        assert!(suspected <= SUSPICIONS_MAX.get(), "{suspected} suspicions; the limit is {SUSPICIONS_MAX}");
        for id in self.suspicions.keys() {
            assert!(members.view().get(*id).is_some(), "suspect {id} is not a member");
        }
        self.probes.verify();
    }
}
