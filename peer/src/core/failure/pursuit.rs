//! Drives a suspicion: fills its jury, counts the votes, and produces the hint and the reports for the seeds.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::limits::JURY_MAX;
use coterie_common::message::{Cause, DeathReport, LinkMessage};
use coterie_common::{Address, EventLine, Instant, MemberId, Message, Wire};
use rand::RngExt;

use super::FailureDetection;
use super::jury::{JuryResult, Suspicion};
use super::probes::Requester;
use crate::core::context::Context;
use crate::core::effect::{ConnectionId, Effect};
use crate::core::membership::Membership;
use crate::core::overlay::Overlay;

/// The range of the random delay before an undecided juror is replaced. The overload may be widespread, so reporters
/// neither retry at once nor all together.
const REPLACE_UNDECIDED_AFTER: Knob<(Duration, Duration)> =
    Knob::new("ASK_ANOTHER_AFTER", (Duration::from_millis(50), Duration::from_millis(150)));

/// A message for the seeds about a suspect.
#[derive(Debug)]
pub(crate) enum SeedNotice {
    /// A hint for all seeds, with the cause of the suspicion.
    Hint(Cause),
    /// A report for one seed. The attempt number selects the seed.
    Report { attempt: usize, report: DeathReport },
}

impl FailureDetection {
    /// Drops expired probe evidence and returns the suspects to poll.
    pub(crate) fn suspects(&mut self, now: Instant) -> Vec<MemberId> {
        self.probes.expire(now);
        self.suspicions.keys().copied().collect()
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
            self.probe(cx, members, overlay, (id, cause), Requester::Local);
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
                cx.count("juries_alive");
                self.cool_down.begin(cx.now, id);
                self.drop_suspicion(cx, id, "alive");
                return None;
            }
        };
        // Without a reachable seed, the report stays due until a session opens.
        if may_report { self.poll_report(cx, members, id, is_undecided) } else { None }
    }

    fn suspicion(&mut self, id: MemberId) -> &mut Suspicion {
        let suspicion = self.suspicions.get_mut(&id);
        let Some(suspicion) = suspicion else { panic!("{id} is not suspected") };
        suspicion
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
        let broke = cause.is_break();
        // Replace a juror once it should have noticed a dead host. A host that accepts connections takes longer to
        // probe, so a later vote still counts.
        let timeouts = cx.config.timeouts();
        let grace = timeouts.juror_grace();
        let replaced_after = timeouts.connect_timeout(broke) + grace;
        let timeout = timeouts.probe_timeout() + grace;
        for (needs_connection, _, juror, wire) in candidates {
            if wanted == 0 || needs_connection && has_neighbours && is_neighbours_only {
                return;
            }
            wanted -= 1;
            suspicion.add_juror(juror, wire, cx.now + replaced_after);
            if suspicion.has_replaced() {
                cx.count("jurors_replaced");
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
        if !suspicion.record_vote(cx.now, juror, !alive) {
            return cx.count("votes_unasked");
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
        cx.count("jurors_undecided");
        let pause = REPLACE_UNDECIDED_AFTER.get().0
            + (REPLACE_UNDECIDED_AFTER.get().1 - REPLACE_UNDECIDED_AFTER.get().0).mul_f64(cx.rng.random());
        suspicion.record_undecided(juror, cx.now + pause);
    }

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
            0 if undecided => cx.count("juries_undecided"),
            0 => {}
            _ => cx.count("reports_repeated"),
        }
        Some(SeedNotice::Report { attempt, report })
    }
}
