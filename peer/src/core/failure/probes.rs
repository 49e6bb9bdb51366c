//! Probes suspects, for this peer's own suspicions and for vote requests.
//!
//! At most one probe runs per member, and it serves all requesters. As in SWIM, both the suspecting peer and its jurors
//! ping the suspect. Unlike in SWIM, each opens new connections, because an existing connection may be what is broken.
//! A `PONG` on an existing link counts too.
//!
//! A probe's first connection is free, because it may prove a death. Further connections come from this peer's budget.
//! Its own suspicions may use all of the budget, other requesters together three quarters, and a single requester only
//! part of that. Without budget, the answer is "undecided" unless the first connection is conclusive.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::limits::PROBES_MAX;
use coterie_common::message::Cause;
use coterie_common::{
    Address, Allowance, Budget, Effort, Finding, HostEvidence, Instant, MemberId, Message, ProbeOrder,
    UnderWay,
};

use super::distance::answer_round_trip;
use super::findings::Findings;
use super::link_watch::LinkWatch;
use super::question::Question;
use crate::core::context::Context;
use crate::core::effect::{ConnectionId, Effect};
use crate::core::membership::Membership;
use crate::core::overlay::Overlay;

/// The maximum number of requests that wait for one probe. It exceeds the size of a jury (a guess).
const QUESTIONS_MAX: Knob<usize> = Knob::new("QUESTIONS_MAX", 64);

/// The probe budget of a healthy peer: concurrent probes of eight connections each, and connections for twice as many
/// probes per second (initial estimates).
const ALLOWANCE: Knob<Allowance> = Knob::new("ALLOWANCE", Allowance { probes: 16, connections: 256 });

/// The number of concurrent probes that even a degraded peer may run.
const PROBES_MIN: Knob<usize> = Knob::new("peer/probes/PROBES_MIN", 8);

/// The fraction of the budget open to other requesters. The rest is reserved for this peer's own suspicions.
const ASKED_SHARE: (usize, usize) = (3, 4);

/// The maximum number of concurrent full probes for one requester.
const PROBES_OF_ASKER_MAX: Knob<usize> = Knob::new("PROBES_OF_ASKER_MAX", 4);

/// How long after a broken connection probes use the shorter timeout. It is about the duration of the resulting
/// removal.
const BREAK_COUNTS_FOR: Knob<Duration> = Knob::new("BREAK_COUNTS_FOR", Duration::from_secs(2));

/// A frame within this time, or within two round trips, shows that its sender is alive.
const HEARD_LATELY: Knob<Duration> = Knob::new("peer/probes/HEARD_LATELY", Duration::from_millis(100));

/// The party for which a probe runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Asker {
    /// This peer's own suspicion.
    Oneself,
    /// Another member's vote request.
    Other(Address),
    /// A non-member. Even the first connection needs budget.
    Stranger,
    /// A check of a cooling-down member. It uses one connection, and only proof of a death has an effect.
    Proof,
}

/// A running probe and the requests that wait for it.
#[derive(Clone, Debug)]
struct RunningProbe {
    /// The probe's timing and effort, which determine whether its result is valid.
    probe: UnderWay,
    asker: Asker,
    /// Empty if only this peer needs the result.
    questions: Vec<Question>,
    /// The connections that wait for the round-trip time.
    measured_for: Vec<ConnectionId>,
}

/// The running probes, their budget and the recent results.
#[derive(Clone, Debug, Default)]
pub(super) struct Probes {
    /// Invariant: at most [`PROBES_MAX`] entries.
    running: BTreeMap<MemberId, RunningProbe>,
    budget: Budget,
    findings: Findings,
    /// The times at which connections to members broke. A recent break shortens a probe's connect timeout.
    broken_at: BTreeMap<MemberId, Instant>,
}

impl Probes {
    // ---- recent evidence ----

    /// Records that the connection to `id` broke.
    pub(super) fn broke(&mut self, now: Instant, id: MemberId) {
        self.broken_at.insert(id, now);
        self.findings.broke(id);
    }

    /// Forgets the break and the finding of a member that reconnected.
    pub(super) fn is_back(&mut self, id: MemberId) {
        self.broken_at.remove(&id);
        self.findings.forget(id);
    }

    /// Returns whether the connection to `id` broke recently.
    pub(super) fn broke_lately(&self, now: Instant, id: MemberId) -> bool {
        self.broken_at.get(&id).is_some_and(|at| now.since(*at) < BREAK_COUNTS_FOR.get())
    }

    /// Drops the expired breaks and findings.
    pub(super) fn expire(&mut self, now: Instant) {
        self.broken_at.retain(|_, at| now.since(*at) < BREAK_COUNTS_FOR.get());
        self.findings.expire(now);
    }

    /// Returns whether `id` is alive and on what evidence, if that is known without a probe.
    ///
    /// A cached "alive" does not count if the cause is a break. A recent frame counts only if the cause is silence and
    /// this peer is healthy, because after a stall the frame may be old.
    pub(super) fn known(
        &self,
        now: Instant,
        links: &LinkWatch,
        id: MemberId,
        cause: Cause,
    ) -> Option<(bool, String)> {
        match self.findings.of(now, id) {
            Some(gone) if gone.is_dead() == Some(true) => return Some((false, gone.to_string())),
            Some(_) if !cause.is_break() => return Some((true, "answered_before".to_owned())),
            Some(_) | None => {}
        }
        let lately =
            links.round_trip(id).map_or(HEARD_LATELY.get(), |trip| (trip * 2).max(HEARD_LATELY.get()));
        let is_heard = links.quiet_for(now, id).is_some_and(|quiet| quiet <= lately);
        let is_alive = cause.is_silence() && is_heard && !links.local_health().is_unwell(now);
        is_alive.then(|| (true, "heard".to_owned()))
    }

    // ---- probes ----

    /// Probes a member of the view, or joins its running probe. Returns false if there is no capacity. The timeouts
    /// depend on the round trip, local health and any recent break.
    #[must_use]
    pub(super) fn begin(
        &mut self,
        cx: &mut Context,
        (members, overlay): (&Membership, &Overlay),
        links: &mut LinkWatch,
        (id, cause): (MemberId, Cause),
        asker: Asker,
    ) -> bool {
        if self.running.contains_key(&id) {
            return true;
        }
        if self.running.len() >= PROBES_MAX.get() {
            cx.count("probes_over_limit");
            return false;
        }
        let member = members.view().get(id);
        let Some(member) = member else { panic!("probe target {id} is not a member") };
        let broke = self.broke_lately(cx.now, id) || cause.is_break();
        let health = links.local_health();
        let loss = health.loss();
        let unwell = health.is_unwell(cx.now);
        let (patience, open_within) = cx.config.patience.of_probe(broke, loss, unwell);
        let mut order = ProbeOrder {
            address: id.address,
            life: member.life,
            wire: member.wire,
            patience,
            open_within,
            round_trip: Duration::ZERO,
            effort: Effort::Whole,
        };
        if let Some(round_trip) = links.round_trip(id) {
            // Leave enough time for the probe's connections to open on a slow path.
            order.patience =
                order.patience.max(round_trip * 8).min(cx.config.patience.for_probe(loss, unwell));
            order.open_within = order.open_within.max(round_trip * 8).min(order.patience);
            order.round_trip = round_trip;
        }
        let own = ALLOWANCE.get().shared_by(health.score(cx.now), PROBES_MIN.get());
        order.effort = self.effort_for(cx.now, asker, own, order.opens_at().len());
        if asker == Asker::Stranger && order.effort == Effort::FirstOnly {
            return false;
        }
        if order.effort == Effort::FirstOnly {
            cx.count("probes_of_one_connection");
        }
        if let Some(link) = overlay.link_with(id.address).filter(|link| link.id == id) {
            // The open link counts as one of the probe's connections.
            let nonce = links.ping(cx.now, id);
            cx.send(link.connection, Message::Ping { nonce });
        }
        let probe = UnderWay::new(cx.now, &order);
        self.running
            .insert(id, RunningProbe { probe, asker, questions: Vec::new(), measured_for: Vec::new() });
        cx.want(Effect::Probe { target: id, order });
        true
    }

    fn effort_for(&mut self, now: Instant, asker: Asker, own: Allowance, connections: usize) -> Effort {
        let allowance = match asker {
            Asker::Proof => return Effort::FirstOnly,
            Asker::Oneself => own,
            Asker::Other(_) | Asker::Stranger => {
                let is_his = |running: &&RunningProbe| {
                    running.asker == asker && running.probe.effort() == Effort::Whole
                };
                if self.running.values().filter(is_his).count() >= PROBES_OF_ASKER_MAX.get() {
                    return Effort::FirstOnly;
                }
                Allowance { probes: own.probes * ASKED_SHARE.0 / ASKED_SHARE.1, ..own }
            }
        };
        assert!(allowance.probes > 0, "{asker:?} has no probe allowance");
        self.budget.begin(now, allowance, connections)
    }

    /// Queues a vote request on the running probe of `id`. Answers "undecided" if the queue is full.
    pub(super) fn wait(&mut self, cx: &mut Context, id: MemberId, question: Question) {
        let running = self.running.get_mut(&id);
        let Some(running) = running else {
            panic!("{} waits for a probe of {id} that is not running", question.requester)
        };
        if running.questions.len() < QUESTIONS_MAX.get() {
            running.questions.push(question);
        } else {
            cx.count("suspect_requests_over_limit");
            question.answer_undecided(cx);
        }
    }

    /// Queues a round-trip query on the running probe of `id`. Answers "unknown" if the queue is full.
    pub(super) fn measure(&mut self, cx: &mut Context, id: MemberId, asker: ConnectionId) {
        let running = self.running.get_mut(&id);
        let Some(running) = running else {
            panic!("{asker:?} waits for a probe of {id} that is not running")
        };
        if running.measured_for.len() < QUESTIONS_MAX.get() {
            running.measured_for.push(asker);
        } else {
            answer_round_trip(cx, asker, None);
        }
    }

    /// Returns whether the `PONG` to a ping sent at `sent_at` answers the probe of `id`. A ping from before the probe
    /// does not, because its answer may be old.
    pub(super) fn is_answered_by(&self, id: MemberId, asked: Instant) -> bool {
        self.running.get(&id).is_some_and(|running| asked >= running.probe.began())
    }

    /// Finishes a probe and answers its waiting requests. Returns the requester and the validated finding, or `None` if
    /// the probe was cancelled. Silence yields a dead vote only if `has_seed`, because this peer may be cut off.
    pub(super) fn ended(
        &mut self,
        cx: &mut Context,
        links: &mut LinkWatch,
        has_seed: bool,
        target: MemberId,
        (finding, host): (Finding, HostEvidence),
    ) -> Option<(Asker, Finding)> {
        let RunningProbe { probe, asker, questions, measured_for } = self.running.remove(&target)?;
        self.budget.end(probe.effort());
        let finding = weigh(cx.now, links, probe, finding);
        self.findings.note(probe.found_at(cx.now), target, finding);
        // Without a link, the probe took two round trips: the connect and the ping.
        let took = links.round_trip(target).unwrap_or(cx.now.since(probe.began()) / 2);
        let took = Some(took).filter(|_| finding == Finding::Alive);
        measured_for.into_iter().for_each(|asker| answer_round_trip(cx, asker, took));
        let found = match host {
            HostEvidence::Unknown => finding.to_string(),
            HostEvidence::Answers | HostEvidence::Silent => format!("{finding},host_{host}"),
        };
        for question in &questions {
            match finding.is_dead() {
                None => question.answer_undecided(cx),
                Some(true) if finding == Finding::Silent && !has_seed => question.answer_undecided(cx),
                Some(dead) => question.answer(cx, !dead, &found),
            }
        }
        Some((asker, finding))
    }

    /// Cancels any probe of an ended member and answers its waiting requests.
    pub(super) fn life_ended(&mut self, cx: &mut Context, id: MemberId) {
        self.broken_at.remove(&id);
        self.findings.forget(id);
        if let Some(RunningProbe { probe, questions, measured_for, .. }) = self.running.remove(&id) {
            self.budget.end(probe.effort());
            cx.want(Effect::CancelProbe(id));
            for question in &questions {
                question.answer(cx, false, "not_member");
            }
            measured_for.into_iter().for_each(|asker| answer_round_trip(cx, asker, None));
        }
    }

    /// Cancels all probes when this peer rejoins. Requesters get no answer, because their connections are closed; they
    /// ask another juror.
    pub(super) fn begin_anew(&mut self, cx: &mut Context) {
        for id in std::mem::take(self).running.into_keys() {
            cx.want(Effect::CancelProbe(id));
        }
    }

    /// Returns the number of probes that count against the budget.
    pub(super) fn under_way(&self) -> usize {
        self.budget.under_way()
    }

    /// Checks the invariants that hold between steps.
    ///
    /// # Panics
    /// Panics if an invariant is broken.
    pub(super) fn verify(&self) {
        for (id, running) in &self.running {
            let waiting = running.questions.len();
            assert!(
                waiting <= QUESTIONS_MAX.get(),
                "{waiting} vote requests about {id}; the limit is {QUESTIONS_MAX}"
            );
        }
        let probes = self.running.len();
        assert!(probes <= PROBES_MAX.get(), "{probes} probes; the limit is {PROBES_MAX}");
        let is_whole = |running: &&RunningProbe| running.probe.effort() == Effort::Whole;
        let whole = self.running.values().filter(is_whole).count();
        assert_eq!(whole, self.budget.under_way(), "the budget must count every full probe");
    }
}

/// Downgrades silence to `CannotProbe` if this peer was late, used only one connection, or may be cut off.
fn weigh(now: Instant, links: &mut LinkWatch, probe: UnderWay, found: Finding) -> Finding {
    let finding = probe.weigh(now, found);
    let was_late = found == Finding::Silent && finding == Finding::CannotProbe;
    if found == Finding::CannotProbe || was_late && probe.effort() == Effort::Whole {
        links.could_not_probe(now);
    }
    match finding {
        Finding::Silent if links.doubts_itself(now) && !probe.follows_a_break() => Finding::CannotProbe,
        Finding::Silent
        | Finding::Alive
        | Finding::Refused
        | Finding::OtherLife(_)
        | Finding::CannotProbe => finding,
    }
}
