//! Probing a suspect, for oneself and for those who ask for this peer's vote.
//!
//! One probe of a member is under way at most, and serves everybody who wants to know. It is made of some connections
//! of its own; where there is a link with the suspect, a ping on that counts too.
//!
//! In SWIM the one who suspects and those it asks all ping the suspect. So it is here, with one difference: each
//! opens connections of its own, for the one that is open may be what is broken.
//!
//! The first connection of a probe is free, since it may bring proof. More are drawn from this peer's budget: its
//! own suspicions may take all of it, other askers together a part, and no single one all of that part. If there
//! is no room, the asker is told that this peer cannot tell, unless the first connection decides.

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

/// Questions about one suspect that wait for one probe: more than a jury asks (a guess).
const QUESTIONS_MAX: Knob<usize> = Knob::new("QUESTIONS_MAX", 64);

/// What doubts may cost a peer that is well: so many probes at a time, each with seven connections beyond its first,
/// and twice as many in a second (starting points).
const ALLOWANCE: Knob<Allowance> = Knob::new("ALLOWANCE", Allowance { probes: 16, connections: 256 });

/// Of one that is not well, that many probes remain.
const PROBES_MIN: Knob<usize> = Knob::new("peer/probes/PROBES_MIN", 8);

/// Those who ask leave a quarter of the budget to this peer's own suspicions.
const ASKED_SHARE: (usize, usize) = (3, 4);

/// Probes of one asker at a time that take from the budget.
const PROBES_OF_ASKER_MAX: Knob<usize> = Knob::new("PROBES_OF_ASKER_MAX", 4);

/// How long a broken connection is a reason for a shorter probe: about as long as what follows from it takes.
const BREAK_COUNTS_FOR: Knob<Duration> = Knob::new("BREAK_COUNTS_FOR", Duration::from_secs(2));

/// A frame that came so lately, or within two round trips, says that its sender lives.
const HEARD_LATELY: Knob<Duration> = Knob::new("peer/probes/HEARD_LATELY", Duration::from_millis(100));

/// For whom a probe is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Asker {
    /// A suspicion of this peer.
    Oneself,
    /// Another member, who asks for this peer's vote.
    Other(Address),
    /// Somebody who is no member: not even one connection is free.
    Stranger,
    /// Nobody suspects it yet: one connection is to bring proof, or nothing follows.
    Proof,
}

/// A probe under way, and who wants to know.
#[derive(Clone, Debug)]
struct RunningProbe {
    /// Says what a result is still worth when it comes.
    probe: UnderWay,
    asker: Asker,
    /// None where only this peer wants to know.
    questions: Vec<Question>,
    /// Who wants to know how long it takes.
    measured_for: Vec<ConnectionId>,
}

/// The probes under way, and what is known without one.
#[derive(Clone, Debug, Default)]
pub(super) struct Probes {
    /// Own ones, and those that others asked for. At most [`PROBES_MAX`].
    running: BTreeMap<MemberId, RunningProbe>,
    budget: Budget,
    findings: Findings,
    /// Lives whose connection to us broke, and when: a probe of them must open another soon.
    broke: BTreeMap<MemberId, Instant>,
}

impl Probes {
    // ---- what is known ----

    /// The connection to a life broke.
    pub(super) fn broke(&mut self, now: Instant, id: MemberId) {
        self.broke.insert(id, now);
        self.findings.broke(id);
    }

    /// It is connected again.
    pub(super) fn is_back(&mut self, id: MemberId) {
        self.broke.remove(&id);
        self.findings.forget(id);
    }

    /// Whether the connection to that life broke lately.
    pub(super) fn broke_lately(&self, now: Instant, id: MemberId) -> bool {
        self.broke.get(&id).is_some_and(|at| now.since(*at) < BREAK_COUNTS_FOR.get())
    }

    /// Forgets what is too old to count.
    pub(super) fn expire(&mut self, now: Instant) {
        self.broke.retain(|_, at| now.since(*at) < BREAK_COUNTS_FOR.get());
        self.findings.expire(now);
    }

    /// What is known of a life without probing it: whether it is alive, and how that was found. That it was alive
    /// counts only where no connection to it broke; a recent frame counts only against mere silence, and only while
    /// this peer is well: after a standstill it may have waited here.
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

    /// Probes a member, which must be in the view, or joins the probe that is under way. What is known of the way
    /// there decides how long it may take: the round trip, this peer's own health, and whether a connection has just
    /// broken. False: as many are under way as may be.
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
        let Some(member) = member else { panic!("{id} is probed, and no member") };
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
            // Enough of its connections must have the time to open.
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
        assert!(allowance.probes > 0, "{asker:?} may not probe at all");
        self.budget.begin(now, allowance, connections)
    }

    /// Somebody waits for the probe of `id`, which must be under way.
    pub(super) fn wait(&mut self, cx: &mut Context, id: MemberId, question: Question) {
        let running = self.running.get_mut(&id);
        let Some(running) = running else { panic!("{} waits for a probe of {id}", question.requester) };
        if running.questions.len() < QUESTIONS_MAX.get() {
            running.questions.push(question);
        } else {
            cx.count("suspect_requests_over_limit");
            question.answer_undecided(cx);
        }
    }

    /// Somebody wants to know how long it takes to `id`, whose probe must be under way.
    pub(super) fn measure(&mut self, cx: &mut Context, id: MemberId, asker: ConnectionId) {
        let running = self.running.get_mut(&id);
        let Some(running) = running else { panic!("{asker:?} waits for a probe of {id}") };
        if running.measured_for.len() < QUESTIONS_MAX.get() {
            running.measured_for.push(asker);
        } else {
            answer_round_trip(cx, asker, None);
        }
    }

    /// Whether a PONG to a ping sent at `asked` answers the probe of `id`. Not if the ping is older than the
    /// probe: its answer may have waited here for long.
    pub(super) fn is_answered_by(&self, id: MemberId, asked: Instant) -> bool {
        self.running.get(&id).is_some_and(|running| asked >= running.probe.began())
    }

    /// A probe has ended: returns for whom it was and what it is worth; none if it was cancelled too late. Answers
    /// those who asked, but calls a silent member dead only if `has_seed`: this peer may itself be cut off.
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
        // Where it was no neighbour that answered, a connection was opened, and then it was asked.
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

    /// The life that may be being probed is over: whoever asked about it is told.
    pub(super) fn life_ended(&mut self, cx: &mut Context, id: MemberId) {
        self.broke.remove(&id);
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

    /// This peer is somebody else from now on. Who asked gets no answer: the connections of the old life were closed,
    /// and another is asked in its place.
    pub(super) fn begin_anew(&mut self, cx: &mut Context) {
        for id in std::mem::take(self).running.into_keys() {
            cx.want(Effect::CancelProbe(id));
        }
    }

    /// How many probes take from the budget.
    pub(super) fn under_way(&self) -> usize {
        self.budget.under_way()
    }

    /// Checks what must hold between steps.
    ///
    /// # Panics
    /// If it does not.
    pub(super) fn verify(&self) {
        for (id, running) in &self.running {
            let asked = running.questions.len();
            assert!(
                asked <= QUESTIONS_MAX.get(),
                "{asked} questions about {id}, {QUESTIONS_MAX} are the most"
            );
        }
        let probes = self.running.len();
        assert!(probes <= PROBES_MAX.get(), "{probes} probes, {PROBES_MAX} are the most");
        let is_whole = |running: &&RunningProbe| running.probe.effort() == Effort::Whole;
        let whole = self.running.values().filter(is_whole).count();
        assert_eq!(whole, self.budget.under_way(), "probes with all connections, and what the budget counts");
    }
}

/// What a finding is worth: silence none where this peer was late, had not all its connections, or hears hardly anybody
/// at all.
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
