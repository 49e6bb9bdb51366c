//! Routes for messages on sessions, and for the answers to them.
//!
//! This seed checks the sender's identity, the rate limits and the message size. The leader and the registry validate
//! the content.

use std::collections::BTreeMap;

use coterie_common::base::limits::{HEALTH_CHECK_NONCE, JURY_MAX, LINKS_MAX};
use coterie_common::history::HistoryMessage;
use coterie_common::wire::message::{
    Answer, Cause, Class, CloseReason, DeathReport, ForwardedRequest, Joiner, Links, Registration, Relay,
    SessionMessage, StateMessage, TokenRecordMessage, TransferMessage,
};
use coterie_common::{
    Address, Epoch, EventLine, Incarnation, MemberId, Message, RejectReason, Rejection, RunId, Wire,
};

use super::raise::{OUTDATED, is_handled_while_outdated};
use crate::core::Counter;
use crate::core::Seed;
use crate::core::effect::{Effect, SessionId};
use crate::core::forwarding::{Caller, PendingRequest};
use crate::core::leader::too_many_votes;
use crate::core::voter::check_tags;

impl Seed {
    pub(super) fn handle_session(&mut self, id: SessionId, wire: Wire, message: Message) {
        self.sessions.record_frame(self.cx.now, id, wire);
        match message {
            Message::Ping { nonce } => {
                self.sessions.send_cluster_version(&mut self.cx, &self.registry, id);
                let leads = self.leadership.leads();
                self.sessions.handle_ping(&mut self.cx, id, leads);
                let pong = self.pong(id, nonce);
                self.cx.emit(Effect::Send { to: id, message: pong });
                self.send_lease(id, nonce);
                self.poll_round_trip(id);
            }
            Message::Pong { nonce, .. } => self.handle_pong(id, nonce),
            Message::Versions(build) => self.handle_versions(id, build),
            Message::Close(_) => self.sessions.close(&mut self.cx, id, CloseReason::ShuttingDown),
            Message::Session(message) => self.handle_session_message(id, message),
            Message::ConfirmedRequest(dead) => {
                let at = self.cx.confirmed.confirmed_at(dead);
                let clock = self.cx.wall_time(self.cx.now);
                self.cx.emit(Effect::Send { to: id, message: Message::ConfirmedAt { at, clock } });
            }
            Message::Link(_) | Message::Mesh(_) | Message::Log(_) | Message::ConfirmedAt { .. } => {
                self.cx.count(Counter::FramesOutOfPlace);
                let reason = CloseReason::Protocol("this is a seed, not a peer".to_owned());
                self.sessions.close(&mut self.cx, id, reason);
            }
        }
    }

    /// Builds a pong. Its `ready` flag means that this seed can get a decision, not merely that it listens.
    ///
    /// A health check also requires that the seed has finished its startup. Peers must not wait for that, because they
    /// detect a quorum by the flag.
    fn pong(&mut self, id: SessionId, nonce: u64) -> Message {
        let is_health_check = nonce == HEALTH_CHECK_NONCE && !self.sessions.has_handshake(id);
        let ready = self.is_ready() && (!is_health_check || self.poll_startup());
        let address = self.cx.config.address;
        Message::Pong { nonce, address, run_id: None, incarnation: None, ready }
    }

    fn handle_session_message(&mut self, id: SessionId, message: SessionMessage) {
        let has_json_form = matches!(
            message,
            SessionMessage::Register(_) | SessionMessage::ListRequest { .. } | SessionMessage::Report(_)
        );
        if self.sessions.is_json(id) && !has_json_form {
            return self.cx.count(Counter::FramesOutOfPlace);
        }
        if !self.check_client_versions(id, &message) {
            return;
        }
        if self.registry.is_outdated() && !is_handled_while_outdated(&message) {
            return self.sessions.close(&mut self.cx, id, CloseReason::Rejected(OUTDATED.to_owned()));
        }
        let Class::ToSeed(limit) = message.class() else { return self.cx.count(Counter::FramesOutOfPlace) };
        let Some(message) = self.apply_rate_limit(id, limit, message) else { return };
        match message {
            SessionMessage::Cluster(theirs) => {
                let own = self.leadership.cluster();
                if self.sessions.handle_handshake(&mut self.cx, &self.registry, own, id, theirs) {
                    self.forwarding.drop_requests_of(&[id].into());
                }
            }
            SessionMessage::Register(joiner) if self.sessions.needs_extension(id) => {
                self.refuse_old_package(id, &joiner);
            }
            SessionMessage::Register(joiner) => self.handle_register(id, joiner),
            SessionMessage::Open { member, run_id, epoch } => self.handle_open(id, member, run_id, epoch),
            SessionMessage::Observe { linearizable } => self.handle_observe(id, linearizable),
            SessionMessage::ListRequest { requester } => self.handle_list_request(id, requester),
            SessionMessage::Confirm(member) => self.handle_confirm(id, member),
            SessionMessage::ChangesSince(epoch) => self.handle_changes_since(id, epoch),
            SessionMessage::Hint { suspect, cause } => self.handle_hint(id, suspect, cause),
            SessionMessage::Report(report) => self.handle_report(id, report),
            SessionMessage::Own(request) => self.handle_own_request(id, request),
            SessionMessage::Neighbours(links) => self.handle_links(id, links),
            SessionMessage::Broadcast { content, via } => self.handle_broadcast(id, content, via),
            SessionMessage::Relay(Relay::Answer { number, is_accepted }) => {
                self.sessions.handle_relay_answer(&mut self.cx, &self.registry, id, number, is_accepted);
            }
            SessionMessage::ChangeSeeds(change) => self.handle_change_seeds(id, change),
            SessionMessage::Revoke(revoked) => self.handle_revoke(id, revoked),
            SessionMessage::EvidenceRequest(dead) => self.handle_evidence_request(id, dead),
            SessionMessage::OverlayRequest => self.handle_overlay_request(id),
            SessionMessage::ProgressRequest => self.handle_progress_request(id),
            SessionMessage::PastRequest => self.handle_past_request(id),
            SessionMessage::ReadsServices(reads) => {
                self.sessions.set_reads_services(&mut self.cx, &self.registry, &self.presence, id, reads);
            }
            SessionMessage::HealthScore(score) => self.sessions.set_health_score(id, score),
            SessionMessage::Upgrade(target) => self.handle_upgrade(id, target),
            SessionMessage::ViewDigest(digest) => {
                self.note_view(id);
                self.sessions.set_digest(id, digest);
            }
            SessionMessage::ReportsRequest => self.handle_reports_request(id),
            SessionMessage::BackupRequest { linearizable } => self.handle_backup_request(id, linearizable),
            SessionMessage::StatusRequest => self.handle_status_request(id),
            SessionMessage::Subscribe(topic) => self.handle_subscribe(id, topic),
            SessionMessage::Unsubscribe(topic) => self.sessions.unsubscribe(id, &topic),
            SessionMessage::ShardGroupsRequest => self.handle_shard_groups_request(id),
            SessionMessage::Renewal(message) => self.handle_renewal_message(id, message),
            SessionMessage::History(HistoryMessage::Request(query)) => {
                self.handle_history_request(id, &query);
            }
            SessionMessage::Transfer(message) => self.handle_transfer_message(id, &message),
            SessionMessage::State(StateMessage::Request { index, .. }) => {
                self.handle_state_request(id, index);
            }
            SessionMessage::Silence(message) => self.handle_silence_message(id, &message),
            SessionMessage::Holder(message) => self.handle_holder_message(id, &message),
            SessionMessage::Program(message) => self.handle_program_message(id, &message),
            SessionMessage::Operator(message) => self.handle_operator_message(id, message),
            SessionMessage::Problems(message) => self.handle_problem_message(id, &message),
            SessionMessage::Exit(message) => self.handle_exit_message(id, message),
            SessionMessage::TokenRecord(TokenRecordMessage::Request(token)) => {
                self.handle_token_record(id, &token);
            }
            SessionMessage::SeedsRequest => self.handle_seeds_request(id),
            SessionMessage::TokensRequest => self.handle_tokens_request(id),
            SessionMessage::EnableLargeViews => {
                self.forward(ForwardedRequest::LargeViews, Caller::Session(id));
            }
            SessionMessage::CapacityRequest => {
                let capacity = self.capacity();
                self.sessions.send(&mut self.cx, id, SessionMessage::Capacity(capacity));
            }
            // The shell checks the pass, because it knows the connection's origin.
            SessionMessage::Authorize(_) => {}
            other => debug_assert!(false, "{other:?} is a request, but has no handler"),
        }
    }

    // ---- members ----

    fn handle_register(&mut self, id: SessionId, joiner: Joiner) {
        let checked = self.check_restriction(&joiner).and_then(|()| check_tags(&joiner));
        self.submit_registration(id, joiner, checked);
    }

    /// Logs a registration. Forwards it if this seed's checks have passed, and otherwise rejects it.
    pub(super) fn submit_registration(
        &mut self,
        id: SessionId,
        joiner: Joiner,
        checked: Result<(), Rejection>,
    ) {
        self.cx.log(EventLine::new("REGISTER_REQUEST").with("peer", joiner.address));
        let forwarded = ForwardedRequest::Register(joiner);
        let caller = Caller::Session(id);
        match checked {
            Ok(()) => self.forward(forwarded, caller),
            Err(rejection) => {
                self.answer(PendingRequest::new(forwarded, caller), Answer::Rejected(rejection));
            }
        }
    }

    fn handle_transfer_message(&mut self, id: SessionId, message: &TransferMessage) {
        match message {
            TransferMessage::Hold => self.sessions.hold_view(id),
            TransferMessage::Fetch(epoch) => match self.sessions.handle_fetch(id, *epoch) {
                Some(member) => {
                    if let Some(epoch) = epoch {
                        self.announce_marks(id, None, *epoch);
                    }
                    self.answer_admitted(id, member);
                }
                None => self.cx.count(Counter::FramesOutOfPlace),
            },
            TransferMessage::DigestRequest if self.sessions.member_on(id).is_some() => {
                self.sessions.send_digest(&mut self.cx, &self.registry, &self.presence, id);
            }
            TransferMessage::DigestRequest
            | TransferMessage::Offer
            | TransferMessage::Resumed(..)
            | TransferMessage::Digest(_) => self.cx.count(Counter::FramesOutOfPlace),
        }
    }

    /// Handles a registration from within this process, without a session.
    pub(super) fn register_local(&mut self, request: u64, joiner: Joiner) {
        self.cx.log(EventLine::new("REGISTER_REQUEST").with("peer", joiner.address));
        match self.check_restriction(&joiner) {
            Ok(()) => self.forward(ForwardedRequest::Register(joiner), Caller::Local(request)),
            Err(rejection) => self.cx.emit(Effect::Reply { request, answer: Answer::Rejected(rejection) }),
        }
    }

    fn handle_open(&mut self, id: SessionId, member: MemberId, run_id: RunId, epoch: Epoch) {
        if self.sessions.check_open(&mut self.cx, &self.registry, id, member, run_id) {
            self.note_open(member, epoch);
            self.announce_marks(id, Some(member), epoch);
            self.sessions.handle_open(&mut self.cx, &self.registry, &self.presence, id, member, epoch);
            self.grant_for_last_ping(id);
        }
    }

    /// Handles a hint, which is a peer's early notice of a suspicion. Only members may send one, because it costs a
    /// probe. Dropping a hint is harmless, because the death report follows.
    fn handle_hint(&mut self, id: SessionId, suspect: MemberId, cause: Cause) {
        let member = self.sessions.member_on(id);
        if member.is_none_or(|m| self.registry.member(m).is_none()) {
            return self.cx.count(Counter::HintsDropped);
        }
        self.voter.handle_hint(&mut self.cx, &self.registry, suspect, cause);
    }

    fn handle_report(&mut self, id: SessionId, mut report: DeathReport) {
        if report.votes.len() > JURY_MAX.get() {
            let dead = report.dead;
            let rejection = too_many_votes(&report);
            return self.sessions.send(&mut self.cx, id, SessionMessage::Rejected { dead, rejection });
        }
        // A JSON client knows only addresses, so it means the current member at this address.
        if report.dead.incarnation == Incarnation::NONE
            && let Some(member) = self.registry.at(report.dead.address)
        {
            report.dead = member.id;
        }
        // Accept a reporter whose join is not applied here yet, or a seed that has just started would reject everyone.
        // The leader checks again with its complete registry.
        let reporter = self.sessions.member_on(id).filter(|m| self.registry.may_be_member(*m));
        let Some(reporter) = reporter else {
            let dead = report.dead;
            let reason = RejectReason::NonMember;
            self.cx.log(
                EventLine::new("DEAD_REJECTED").with("dead", dead.address).with("reason", reason.as_str()),
            );
            let rejected = SessionMessage::Rejected { dead, rejection: reason.into() };
            return self.sessions.send(&mut self.cx, id, rejected);
        };
        self.cx.log(report.line(report.dead, reporter.address));
        if self.may_be_timeout(id, &report) {
            report.cause = Cause::PingsMissed;
        }
        self.forward(ForwardedRequest::Report { report, reporter }, Caller::Session(id));
    }

    fn handle_links(&mut self, id: SessionId, links: Links) {
        let fits = links.to.len() <= LINKS_MAX;
        let member = self.sessions.member_on(id).filter(|_| fits);
        let taken = member.is_some_and(|m| self.presence.handle_link_report(&self.registry, m, links));
        if !taken {
            self.cx.count(Counter::NeighboursOverLimit);
        }
    }

    // ---- answers ----

    /// Delivers an answer to the client. The entry that it refers to is already applied here.
    pub(super) fn answer(&mut self, request: PendingRequest, answer: Answer) {
        let session = match request.caller {
            Caller::Local(request) => return self.cx.emit(Effect::Reply { request, answer }),
            Caller::Session(session) => session,
            Caller::Seed => return,
        };
        match (request.forwarded, answer) {
            (ForwardedRequest::Register(joiner), Answer::Rejected(rejection)) => {
                // Without a quorum, every join fails, and the list names that cause.
                if self.is_ready() {
                    let token = joiner.token.as_ref().map(|it| it.id());
                    self.monitor.joins.record(self.cx.now, joiner.address, token, &rejection);
                }
                let event = if rejection.reason == RejectReason::NoQuorum {
                    "REGISTER_TIMEOUT"
                } else {
                    "REGISTER_REJECTED"
                };
                self.cx.log(EventLine::new(event).with("peer", joiner.address).show("reason", &rejection));
                let rejected = SessionMessage::Registered(Registration::Rejected(rejection));
                self.sessions.send(&mut self.cx, session, rejected);
            }
            (ForwardedRequest::Register(joiner), Answer::Admitted { incarnation, .. }) => {
                let member = MemberId { address: joiner.address, incarnation };
                if !self.sessions.offer_admission(&mut self.cx, session, member) {
                    self.answer_admitted(session, member);
                }
            }
            (ForwardedRequest::Report { report, .. }, Answer::Rejected(rejection)) => {
                let dead = report.dead;
                let has_ended = || self.registry.ended().rev().any(|ended| ended.id == dead);
                if rejection.reason == RejectReason::NotMember && has_ended() {
                    // Other reports already removed the member. That is the desired outcome, so log no rejection.
                    self.cx.count(Counter::ReportsLate);
                } else {
                    let line = EventLine::new("DEAD_REJECTED").with("dead", dead.address);
                    self.cx.log(line.show("reason", &rejection));
                }
                self.sessions.send(&mut self.cx, session, SessionMessage::Rejected { dead, rejection });
            }
            (ForwardedRequest::Seeds { .. }, Answer::Rejected(rejection)) => {
                self.sessions.send(&mut self.cx, session, SessionMessage::SeedsChanged(Err(rejection)));
            }
            (ForwardedRequest::Seeds { .. }, Answer::Recorded { .. } | Answer::Admitted { .. }) => {
                self.sessions.send(&mut self.cx, session, SessionMessage::SeedsChanged(Ok(())));
            }
            (ForwardedRequest::Own(request), answer) => {
                self.answer_own_request(session, request.action, answer);
            }
            (ForwardedRequest::Upgrade(_) | ForwardedRequest::LargeViews, answer) => {
                let answer = match answer {
                    Answer::Rejected(rejection) => Err(rejection),
                    Answer::Recorded { .. } | Answer::Admitted { .. } => Ok(self.registry.version()),
                };
                self.sessions.send(&mut self.cx, session, SessionMessage::Upgraded(answer));
            }
            (ForwardedRequest::Revoke(revocation), answer) => {
                let answer = match answer {
                    Answer::Rejected(rejection) => Err(rejection),
                    Answer::Recorded { .. } | Answer::Admitted { .. } => {
                        Ok(self.registry.missing_to_revoke(revocation.revoked))
                    }
                };
                self.sessions.send(&mut self.cx, session, SessionMessage::Revocation(answer));
            }
            (ForwardedRequest::Note(note), answer) => self.answer_token_record(session, &note, answer),
            // Committed changes are pushed to every session, so no separate answer is needed.
            (ForwardedRequest::Report { .. }, Answer::Recorded { .. } | Answer::Admitted { .. })
            | (ForwardedRequest::Register(_), Answer::Recorded { .. }) => {}
        }
    }

    fn answer_admitted(&mut self, id: SessionId, member: MemberId) {
        if let Some(earlier) = self.sessions.queue_admission(id, member) {
            self.send_admissions([(id, earlier)].into());
        }
        self.poll_admissions();
    }

    pub(in crate::core) fn poll_admissions(&mut self) {
        if let Some(due) = self.sessions.poll_admissions(&self.cx, &self.registry) {
            self.send_admissions(due);
        }
    }

    fn send_admissions(&mut self, mut admitted: BTreeMap<SessionId, MemberId>) {
        // A joiner whose session has ended will retry, and then be recognised as a member.
        admitted.retain(|id, _| self.sessions.contains(*id));
        // A joiner that has been removed since must rejoin with a new run ID.
        for (id, _) in admitted.extract_if(.., |_, member| self.registry.member(*member).is_none()) {
            let ended = SessionMessage::Registered(Registration::Rejected(RejectReason::Ended.into()));
            self.sessions.send(&mut self.cx, id, ended);
        }
        for (id, member) in &admitted {
            self.announce_rejoin_period(*id);
            self.announce_scope(*id, *member);
            // A JSON member registers again on each session.
            if self.registry.member(*member).is_some_and(|it| it.wire == Wire::Native) {
                self.monitor.stalls.record_request(self.cx.now, *member, None);
            }
        }
        self.sessions.send_admissions(&mut self.cx, &self.registry, &self.presence, &admitted);
        admitted.into_keys().for_each(|id| _ = self.grant_for_last_ping(id));
    }

    /// Orders `member` to dial `target`, to repair the overlay. Does nothing if the member has no session here.
    pub(super) fn send_dial_order(&mut self, member: MemberId, target: Address) {
        if let Some(session) = self.sessions.of(member).first() {
            self.sessions.send(&mut self.cx, *session, SessionMessage::Dial(target));
        }
    }
}
