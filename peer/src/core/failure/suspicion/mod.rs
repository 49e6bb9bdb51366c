//! The course of a suspicion, from its cause to the dead report. The functions appear in this order:
//!
//! 1. `suspect` raises the suspicion and starts this peer's own probe. `handle_probe_result` records that vote.
//! 2. `poll_suspicion` runs after every input. It calls `fill_jury` to send vote requests, and returns a hint for the
//!    seeds so that they start probing early.
//! 3. `handle_vote` and `handle_undecided` record the jurors' answers.
//! 4. Once the jury has a result, `poll_suspicion` drops the suspicion or calls `poll_report`. The report is repeated
//!    until the suspicion ends.
//! 5. The suspicion ends when the seeds reject the report (`handle_report_rejected`), the suspect opens a new link
//!    (`handle_reconnect`), or the view drops the suspect (`handle_member_ended` in the parent module).
//!
//! `jury` holds the state of one suspicion and counts its votes. `schedule` times its vote requests and reports.

mod jury;
mod schedule;

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::{JURY_MAX, SUSPICIONS_MAX};
use coterie_common::state::pinned::is_return_from_pause;
use coterie_common::wire::message::{Cause, DeathReport, LinkMessage};
use coterie_common::{
    Address, EventLine, Finding, Instant, MemberId, Message, RejectReason, Rejection, Wire,
};
use rand::RngExt;

use jury::JuryResult;
pub(super) use jury::Suspicion;

use super::FailureDetection;
use super::probes::{ProbeReport, ProbeRequest, Requester};
use super::vote_request::Vote;
use crate::core::Counter;
use crate::core::context::Context;
use crate::core::effect::{ConnectionId, Effect};
use crate::core::membership::Membership;
use crate::core::overlay::Overlay;

/// The range of the random delay before an undecided juror is replaced. The overload may be widespread, so reporters
/// neither retry at once nor all together.
const REPLACE_UNDECIDED_AFTER: Knob<(Duration, Duration)> =
    Knob::new("REPLACE_UNDECIDED_AFTER", (Duration::from_millis(50), Duration::from_millis(150)));

/// The window over which peers spread their repeated reports, because all notice at once that the seeds regained a
/// quorum (a guess).
const REPORT_RETRY_SPREAD: Knob<Duration> = Knob::new("REPORT_RETRY_SPREAD", Duration::from_millis(200));

/// The age at which a suspicion no longer prevents a dial while the seeds have no quorum. The jury has ended by then.
const LONG_SUSPICION: Duration = Duration::from_secs(5);

/// A message for the seeds about a suspect.
#[derive(Debug)]
pub(crate) enum SeedNotice {
    /// A hint for all seeds, with the cause of the suspicion.
    Hint(Cause),
    /// A report for one seed. The attempt number selects the seed.
    Report { attempt: usize, report: DeathReport },
}

impl FailureDetection {
    /// Returns whether `id` has been suspected for [`LONG_SUSPICION`].
    pub(crate) fn is_long_suspected(&self, now: Instant, id: MemberId) -> bool {
        self.suspicions.get(&id).is_some_and(|suspicion| now.since(suspicion.since) >= LONG_SUSPICION)
    }

    // ---- 1. raising, and the own probe ----

    /// Raises a suspicion and starts this peer's probe, unless `id` is not a member, is cooling down, or the suspicion
    /// limit is reached. Every cause of a suspicion passes through here.
    pub(crate) fn suspect(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        overlay: &Overlay,
        id: MemberId,
        cause: Cause,
    ) {
        if members.view().get(id).is_none() || !members.is_member() {
            return;
        }
        if let Some(suspicion) = self.suspicions.get_mut(&id) {
            cx.count(Counter::SuspicionsJoined);
            // If a silent suspect's connection breaks, earlier alive votes are stale.
            if suspicion.escalate(cx.now, cause) {
                self.start_own_probe(cx, members, overlay, id, cause);
            }
            return;
        }
        if self.cool_down.covers(cx.now, id) {
            cx.count(Counter::SuspicionsCoolingDown);
            if cause.is_break() && self.cool_down.try_recheck(cx.now, id) {
                // The connection broke or was refused, so one connection attempt may be conclusive.
                let probe = ProbeRequest { target: id, cause, requester: Requester::Recheck };
                let _ = self.probes.begin(cx, members, overlay, &mut self.links, probe);
            }
            return;
        }
        if self.suspicions.len() >= SUSPICIONS_MAX.get() {
            cx.count(Counter::SuspicionsOverLimit);
            return;
        }
        let line =
            EventLine::new("SUSPICION").with("suspect", id.address).with("incarnation", id.incarnation);
        cx.log(line.show("cause", cause));
        let others = members.view().len() - 1;
        let round_trip = self.probes.expected_round_trip(&self.links, id);
        self.suspicions
            .insert(id, Suspicion::new(cx.now, id, cause, others, cx.config.timeouts(), round_trip));
        self.start_own_probe(cx, members, overlay, id, cause);
    }

    /// Probes the suspect, or joins its running probe. If there is no capacity, schedules a retry.
    fn start_own_probe(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        overlay: &Overlay,
        id: MemberId,
        cause: Cause,
    ) {
        let probe = ProbeRequest { target: id, cause, requester: Requester::Local };
        if !self.probes.begin(cx, members, overlay, &mut self.links, probe) {
            self.record_own_undecided(cx, id);
        }
    }

    /// Handles a probe's result, which is this peer's own vote if it suspects the target. Returns whether the result
    /// finds a cooling-down member dead. `has_seed` is true if a seed answered recently.
    #[must_use]
    pub(crate) fn handle_probe_result(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        has_seed: bool,
        result: ProbeReport,
    ) -> bool {
        let target = result.target;
        let Some((requester, finding)) = self.probes.handle_result(cx, &mut self.links, has_seed, result)
        else {
            return false;
        };
        let Some(dead) = finding.is_dead() else {
            cx.count(Counter::ProbesAbstained);
            self.record_own_undecided(cx, target);
            return false;
        };
        if let (Some(suspicion), Some(me)) = (self.suspicions.get_mut(&target), members.id()) {
            suspicion.record_own_vote(cx.now, me, if dead { Vote::Dead } else { Vote::Alive });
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

    /// Schedules a retry of this peer's inconclusive probe.
    fn record_own_undecided(&mut self, cx: &mut Context, id: MemberId) {
        let jitter = cx.rng.random();
        if let Some(suspicion) = self.suspicions.get_mut(&id) {
            suspicion.record_own_undecided(cx.now, jitter);
        }
    }

    // ---- 2. vote requests ----

    /// Drops expired probe evidence and returns the suspects to poll.
    pub(crate) fn suspects(&mut self, now: Instant) -> Vec<MemberId> {
        self.probes.expire(now);
        if self.suspicions.is_empty() { Vec::new() } else { self.suspicions.keys().copied().collect() }
    }

    /// Advances a suspicion: sends vote requests, reports or drops it. Returns the next message for the seeds; call it
    /// until it returns `None`. `may_report` is true if a seed is reachable.
    #[must_use]
    pub(crate) fn poll_suspicion(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        overlay: &Overlay,
        may_report: bool,
        id: MemberId,
    ) -> Option<SeedNotice> {
        if self.suspicion(id).poll_probe(cx.now) {
            let cause = self.suspicion(id).cause;
            self.start_own_probe(cx, members, overlay, id, cause);
        }
        if self.suspicion(id).result(cx.now) == JuryResult::Pending {
            self.fill_jury(cx, members, overlay, id);
            let suspicion = self.suspicion(id);
            if !suspicion.is_deferred(cx.now) && suspicion.begin_vote_requests(cx.now) {
                // Send the hint after the vote requests, because the jury takes longer than the seeds.
                return Some(SeedNotice::Hint(suspicion.cause));
            }
        }
        let suspicion = self.suspicion(id);
        let is_undecided = match suspicion.result(cx.now) {
            // Late votes do not withdraw a report. Only the seeds' answer, a new link or the member's end does.
            _ if suspicion.is_reported() => false,
            JuryResult::Dead => false,
            JuryResult::Undecided => true,
            JuryResult::Pending => return None,
            JuryResult::Alive => {
                cx.count(Counter::JuriesAlive);
                self.cool_down.begin(cx.now, id);
                self.drop_suspicion(cx, id, "alive");
                return None;
            }
        };
        // Without a reachable seed, the report stays due until a session opens.
        if may_report { self.poll_report(cx, members, id, is_undecided) } else { None }
    }

    /// Sends vote requests for the free jury slots, to neighbours first and then to other members.
    fn fill_jury(&mut self, cx: &mut Context, members: &Membership, overlay: &Overlay, id: MemberId) {
        let mut wanted = self.suspicion(id).poll_open_slots(cx.now);
        assert!(wanted < JURY_MAX.get(), "{wanted} free slots in a jury of at most {JURY_MAX}");
        let suspicion = self.suspicion(id);
        let is_neighbours_only = suspicion.is_neighbours_only(cx.now);
        if wanted == 0 || suspicion.is_deferred(cx.now) || is_neighbours_only && suspicion.has_pending_votes()
        {
            return;
        }
        // Suspects make poor jurors, because they may not answer.
        let suspected: BTreeSet<MemberId> = self.suspicions.keys().copied().collect();
        let suspicion = self.suspicion(id);
        let cause = suspicion.cause;
        let is_eligible = |other: MemberId| {
            other.address != cx.me
                && !suspected.contains(&other)
                && suspicion.juror_at(other.address).is_none()
        };
        let mut candidates: Vec<(bool, u32, MemberId, Wire)> = members
            .view()
            .members()
            .filter(|m| is_eligible(m.id))
            // Neighbours sort first. The random key spreads the load among the rest.
            .map(|m| (overlay.link_with(m.id.address).is_none(), cx.rng.random(), m.id, m.wire))
            .collect();
        // A full sort is too slow in a large cluster. Keep one extra candidate, so the loop can see that others remain.
        if candidates.len() > wanted {
            candidates.select_nth_unstable(wanted);
            candidates.truncate(wanted + 1);
        }
        candidates.sort_unstable();
        let has_neighbours = candidates.first().is_some_and(|(needs_connection, ..)| !needs_connection);
        if is_neighbours_only && !has_neighbours {
            // Each juror costs a connection, so ask only the minimum. If one does not answer, all slots are filled
            // shortly after.
            wanted = wanted.min(suspicion.votes_missing());
        }
        // Replace a juror once it should have noticed a dead host. A host that accepts connections takes longer to
        // probe, so a later vote still counts.
        let timeouts = cx.config.timeouts();
        let grace = timeouts.juror_grace() + suspicion.extension;
        let replaced_after = timeouts.connect_timeout(cause.is_break()) + grace;
        let timeout = timeouts.probe_timeout() + grace;
        for (needs_connection, _, juror, wire) in candidates {
            if wanted == 0 || needs_connection && has_neighbours && is_neighbours_only {
                return;
            }
            wanted -= 1;
            suspicion.add_juror(juror, wire, cx.now + replaced_after);
            if suspicion.has_replaced() {
                cx.count(Counter::JurorsReplaced);
            }
            let message = LinkMessage::SuspectRequest {
                suspect: id,
                cause,
                requester: cx.me,
                cluster: members.cluster(),
            };
            match overlay.link_with(juror.address) {
                Some(link) => cx.send(link.connection, Message::Link(message)),
                None => cx.emit(Effect::RequestVote { juror: juror.address, wire, message, timeout }),
            }
        }
        // Every eligible member was asked, so the jury need not wait for its timeout.
        suspicion.mark_exhausted();
    }

    /// Defers this peer's suspicion of `id` to a neighbour that requested a vote on it. Requests without a link are
    /// ignored, because their sender could be forged.
    pub(super) fn defer_to_requester(
        &mut self,
        cx: &Context,
        overlay: &Overlay,
        id: MemberId,
        connection: ConnectionId,
    ) {
        if let (Some(suspicion), Some(link)) = (self.suspicions.get_mut(&id), overlay.link_on(connection)) {
            suspicion.defer_to_reporter(cx, link.id.address);
        }
    }

    // ---- 3. votes ----

    /// Handles a juror's vote.
    pub(crate) fn handle_vote(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        juror: Address,
        suspect: MemberId,
        alive: bool,
    ) {
        let Some(suspicion) = self.suspicion_for_answer(members, juror, suspect) else { return };
        if !suspicion.record_vote(cx.now, juror, if alive { Vote::Alive } else { Vote::Dead }) {
            return cx.count(Counter::VotesUnasked);
        }
        cx.log(
            EventLine::new("SUSPECT_RESPONSE")
                .with("suspect", suspect.address)
                .with("from", juror)
                .with("alive", alive)
                .with("dead_votes", suspicion.dead_votes())
                .with("jury", suspicion.jury),
        );
    }

    /// Handles a juror's answer that it is undecided.
    pub(crate) fn handle_undecided(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        juror: Address,
        suspect: MemberId,
    ) {
        let Some(suspicion) = self.suspicion_for_answer(members, juror, suspect) else { return };
        cx.count(Counter::JurorsUndecided);
        let (min, max) = REPLACE_UNDECIDED_AFTER.get();
        let pause = min + (max - min).mul_f64(cx.rng.random());
        suspicion.record_undecided(juror, cx.now + pause);
    }

    /// Returns the suspicion that a juror's answer refers to. Returns `None` if the suspicion, the suspect or the juror
    /// has ended.
    fn suspicion_for_answer(
        &mut self,
        members: &Membership,
        juror: Address,
        suspect: MemberId,
    ) -> Option<&mut Suspicion> {
        let suspicion = self.suspicions.get_mut(&members.resolve_member(suspect)?)?;
        let has_ended = suspicion.juror_at(juror).is_some_and(|juror| members.view().get(juror).is_none());
        (!has_ended).then_some(suspicion)
    }

    // ---- 4. the report ----

    /// Builds and logs the first or a repeated report, if one is due.
    fn poll_report(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        id: MemberId,
        is_undecided: bool,
    ) -> Option<SeedNotice> {
        let suspicion = self.suspicion(id);
        if !suspicion.poll_report(cx.now, &mut cx.rng) {
            return None;
        }
        // The seeds reject a report that contains a non-member's vote, so drop such votes.
        let mut votes = suspicion.votes_for_report(|at| cx.wall_time(at));
        votes.retain(|vote| members.resolve_member(vote.juror).is_some());
        let dead_votes = votes.iter().filter(|vote| vote.dead).count();
        let undecided = is_undecided || dead_votes < suspicion.votes_needed();
        let sent = suspicion.reports();
        assert!(sent > 0, "the due report about {id} was not counted");
        let attempt = sent - 1;
        let report = DeathReport {
            dead: id,
            suspected: Some(cx.wall_time(suspicion.since)),
            timestamp: cx.wall_time(cx.now),
            cause: suspicion.cause,
            votes,
            undecided,
        };
        cx.log(report.line(id, cx.me));
        match attempt {
            0 if undecided => cx.count(Counter::JuriesUndecided),
            0 => {}
            _ => cx.count(Counter::ReportsRepeated),
        }
        Some(SeedNotice::Report { attempt, report })
    }

    /// Repeats all unanswered reports soon, because the seeds have regained a quorum.
    pub(crate) fn report_again(&mut self, cx: &mut Context) {
        let soon = cx.now + REPORT_RETRY_SPREAD.get().mul_f64(cx.rng.random());
        self.suspicions.values_mut().for_each(|suspicion| suspicion.report_again(soon));
    }

    // ---- 5. the end ----

    /// Handles the seeds' rejection of a report. Drops the suspicion if the suspect is alive or is not a member. After
    /// any other rejection the report is retried.
    pub(crate) fn handle_report_rejected(
        &mut self,
        cx: &mut Context,
        overlay: &Overlay,
        dead: MemberId,
        rejection: &Rejection,
    ) {
        if !self.suspicions.contains_key(&dead) {
            return;
        }
        match rejection.reason {
            // The report was right. Neither a cool-down nor the late pongs may delay the report of the next pause.
            RejectReason::Alive if is_return_from_pause(&rejection.detail) => {
                if let Some(link) = overlay.link_with(dead.address) {
                    self.links.measure_again(cx, link);
                }
            }
            RejectReason::Alive => self.cool_down.begin(cx.now, dead),
            RejectReason::NotMember => {}
            _ => return cx.count(Counter::ReportsUndecided),
        }
        cx.count(Counter::ReportsRejected);
        self.drop_suspicion(cx, dead, &rejection.to_string());
    }

    /// Drops any suspicion of a member that has proved itself alive on a new link.
    pub(super) fn handle_reconnect(&mut self, cx: &mut Context, id: MemberId) {
        self.probes.handle_reconnect(id);
        if self.suspicions.remove(&id).is_some() {
            cx.log(EventLine::new("SUSPICION_DROPPED").with("suspect", id.address).with("reason", "heard"));
        }
    }

    /// Drops a suspicion. Its probe continues, because vote requests may be waiting for it.
    fn drop_suspicion(&mut self, cx: &mut Context, id: MemberId, reason: &str) {
        let dropped = self.suspicions.remove(&id);
        assert!(dropped.is_some(), "dropped a suspicion of {id} that does not exist: {reason}");
        cx.log(EventLine::new("SUSPICION_DROPPED").with("suspect", id.address).with("reason", reason));
        // The link may still be open and silent.
        self.restart_detector(cx.now, id);
    }

    // ---- lookups ----

    /// Returns the earliest deadline of any suspicion.
    pub(super) fn suspicions_deadline(&self, now: Instant, may_report: bool) -> Instant {
        let deadlines = self.suspicions.values().filter(|s| may_report || !s.is_reported());
        let deadlines = deadlines.map(Suspicion::deadline);
        // While no seed is reachable, overdue work waits for a session instead of a deadline.
        deadlines.filter(|at| may_report || *at > now).min().unwrap_or(Instant::NEVER)
    }

    fn suspicion(&mut self, id: MemberId) -> &mut Suspicion {
        let Some(suspicion) = self.suspicions.get_mut(&id) else { panic!("{id} is not suspected") };
        suspicion
    }
}
