//! Routes for messages on sessions, and for the answers to them.
//!
//! This seed checks the sender's identity, the rate limits and the message size. The leader and the registry validate
//! the content. A request over a rate limit is rejected if the client waits for an answer, and is counted and dropped
//! if the client retries by itself.

use coterie_common::limits::{JURY_MAX, LINKS_MAX, TAG_BYTES_MAX};
use coterie_common::message::{
    Answer, Candidate, Cause, CloseReason, DeathReport, ForwardedRequest, Links, OwnRequest, OwnWish,
    Registration, SessionMessage,
};
use coterie_common::{
    Address, Epoch, Incarnation, Life, Line, MemberId, Message, Refusal, Why, Wire, tag_bytes,
};

use crate::core::Seed;
use crate::core::effect::{Effect, SessionId};
use crate::core::forwarding::{Caller, PendingRequest};
use crate::core::leader::too_many_votes;
use crate::core::sessions::{MEMBERS_TOLD_PER_SECOND, REGISTRATIONS_PER_SECOND, VIEWS_PER_SECOND};
use crate::core::voter::check_tags;

impl Seed {
    pub(super) fn on_session(&mut self, id: SessionId, wire: Wire, message: Message) {
        self.sessions.heard(self.cx.now, id, wire);
        match message {
            Message::Ping { nonce } => {
                let leads = self.leadership.leads();
                let registry = &self.registry;
                self.sessions.pinged(&mut self.cx, registry, &self.presence, (id, leads));
                self.cx.want(Effect::Send { to: id, message: self.pong(nonce) });
                self.promise(id, wire, nonce);
            }
            Message::Pong { .. } => {}
            Message::Close(_) => self.sessions.close(&mut self.cx, id, CloseReason::ShuttingDown),
            Message::Session(message) => self.on_session_message(id, message),
            Message::ConfirmedRequest(dead) => {
                let at = self.cx.confirmed.when(dead);
                let clock = self.cx.wall(self.cx.now);
                self.cx.want(Effect::Send { to: id, message: Message::ConfirmedAt { at, clock } });
            }
            Message::Link(_) | Message::Mesh(_) | Message::Log(_) | Message::ConfirmedAt { .. } => {
                self.cx.count("frames_out_of_place");
                let reason = CloseReason::Protocol("this is a seed, not a peer".to_owned());
                self.sessions.close(&mut self.cx, id, reason);
            }
        }
    }

    /// Builds a pong. Its `ready` flag means that this seed can get a decision, not merely that it listens.
    fn pong(&self, nonce: u64) -> Message {
        let address = self.cx.config.address;
        let ready = self.takes_part();
        Message::Pong { nonce, address, life: None, incarnation: None, ready }
    }

    /// Applies the rate limits to a request for a list or a view, which is expensive. Returns the reason if a limit is
    /// exceeded.
    fn asks_too_often(&mut self, id: SessionId, message: &SessionMessage) -> Option<String> {
        let asks_for_all = matches!(
            message,
            SessionMessage::ListRequest { .. }
                | SessionMessage::Observe { .. }
                | SessionMessage::OverlayRequest
                | SessionMessage::PastRequest
                | SessionMessage::ProgressRequest
        );
        let asks_for_some = matches!(message, SessionMessage::Open { .. } | SessionMessage::ChangesSince(_));
        if (asks_for_all || asks_for_some) && !self.sessions.may_have_view(self.cx.now, id) {
            return Some(format!(
                "rate limit exceeded: at most {VIEWS_PER_SECOND} lists or views per second on one session"
            ));
        }
        let members = self.registry.members().len();
        let is_too_much = asks_for_all && !self.sessions.may_ask_for_all(self.cx.now, id, members);
        is_too_much.then(|| {
            format!(
                "rate limit exceeded: this seed lists at most {MEMBERS_TOLD_PER_SECOND} members per second \
                 to all clients; retry later"
            )
        })
    }

    fn on_session_message(&mut self, id: SessionId, message: SessionMessage) {
        if let Some(why) = self.asks_too_often(id, &message) {
            return self.sessions.close(&mut self.cx, id, CloseReason::Refused(why));
        }
        match message {
            SessionMessage::Cluster(theirs) => {
                let own = self.leadership.cluster();
                if self.sessions.greeted(&mut self.cx, &self.registry, own, id, theirs) {
                    self.forwarding.drop_requests_of(&[id].into());
                }
            }
            SessionMessage::Register(joiner) => self.on_register(id, joiner),
            SessionMessage::Open { member, life, epoch } => self.on_open(id, (member, life), epoch),
            SessionMessage::Observe { linearizable } => self.on_observe(id, linearizable),
            SessionMessage::ListRequest { asker } => self.on_list_request(id, asker),
            SessionMessage::Confirm(member) => self.on_confirm(id, member),
            SessionMessage::ChangesSince(epoch) => self.on_changes_since(id, epoch),
            SessionMessage::Hint { suspect, cause } => self.on_hint(id, suspect, cause),
            // The peer retries these by itself.
            SessionMessage::Report(_) | SessionMessage::Own(_) if !self.may_ask(id) => {
                self.cx.count("requests_dropped");
            }
            SessionMessage::Report(report) => self.on_report(id, report),
            SessionMessage::Own(request) => self.on_own_request(id, request),
            SessionMessage::Neighbours(links) => self.on_links(id, links),
            SessionMessage::Say { content, via } => self.on_say(id, content, via),
            SessionMessage::ChangeSeeds(change) => self.on_change_seeds(id, change),
            SessionMessage::Revoke(revoked) => self.on_revoke(id, revoked),
            SessionMessage::EvidenceRequest(dead) => self.on_evidence_request(id, dead),
            SessionMessage::OverlayRequest => self.on_overlay_request(id),
            SessionMessage::ProgressRequest => self.on_progress_request(id),
            SessionMessage::PastRequest => self.on_past_request(id),
            SessionMessage::Unwell(score) => self.sessions.unwell(id, score),
            SessionMessage::StatusRequest => self.on_status_request(id),
            // The shell checks the pass, because it knows the connection's origin.
            SessionMessage::Show(_) => {}
            SessionMessage::Registered(_)
            | SessionMessage::List(_)
            | SessionMessage::Changes { .. }
            | SessionMessage::Whole { .. }
            | SessionMessage::Rejected { .. }
            | SessionMessage::Dial(_)
            | SessionMessage::Said(_)
            | SessionMessage::Evidence(_)
            | SessionMessage::Overlay(_)
            | SessionMessage::Progress(_)
            | SessionMessage::Past(_)
            | SessionMessage::Seeds { .. }
            | SessionMessage::SeedsChanged(_)
            | SessionMessage::Revocation(_)
            | SessionMessage::SilenceMax(_)
            | SessionMessage::PingEvery(_)
            | SessionMessage::Leads(_)
            | SessionMessage::TagsRefused { .. }
            | SessionMessage::Confirmed { .. }
            | SessionMessage::Lease(_)
            | SessionMessage::Status(_) => self.cx.count("frames_out_of_place"),
        }
    }

    pub(super) fn may_ask(&mut self, id: SessionId) -> bool {
        self.sessions.may_ask(self.cx.now, &self.registry, id)
    }

    // ---- members ----

    fn on_register(&mut self, id: SessionId, joiner: Candidate) {
        self.cx.log(Line::new("REGISTER_REQUEST").with("peer", joiner.address));
        let checked = if self.sessions.may_register(self.cx.now, id) {
            check_tags(&joiner)
        } else {
            let most = REGISTRATIONS_PER_SECOND.get();
            let detail =
                format!("rate limit exceeded: at most {most} registrations per second on one session");
            Err(Refusal::new(Why::TooOften, detail))
        };
        let forwarded = ForwardedRequest::Register(joiner);
        let caller = Caller::Session(id);
        match checked {
            Ok(()) => self.forward(forwarded, caller),
            Err(refusal) => self.answer(PendingRequest { forwarded, caller }, Answer::Refused(refusal)),
        }
    }

    /// Handles a registration from within this process, without a session.
    pub(super) fn register_local(&mut self, request: u64, joiner: Candidate) {
        self.cx.log(Line::new("REGISTER_REQUEST").with("peer", joiner.address));
        self.forward(ForwardedRequest::Register(joiner), Caller::Local(request));
    }

    fn on_open(&mut self, id: SessionId, (member, life): (MemberId, Life), epoch: Epoch) {
        if self.sessions.may_open(&mut self.cx, &self.registry, id, (member, life)) {
            let registry = &self.registry;
            let presence = &self.presence;
            self.sessions.opened(&mut self.cx, registry, presence, (id, member, epoch));
        }
    }

    /// Handles a hint. Only members may send one, because it costs a probe. Dropping a hint is harmless, because the
    /// report follows.
    fn on_hint(&mut self, id: SessionId, suspect: MemberId, cause: Cause) {
        let is_allowed = self.sessions.may_hint(self.cx.now, id);
        let member = self.sessions.member_on(id);
        if !is_allowed || member.is_none_or(|m| self.registry.member(m).is_none()) {
            return self.cx.count("hints_dropped");
        }
        self.voter.hint(&mut self.cx, &self.registry, suspect, cause);
    }

    fn on_report(&mut self, id: SessionId, mut report: DeathReport) {
        if report.votes.len() > JURY_MAX.get() {
            let dead = report.dead;
            let refusal = too_many_votes(&report);
            return self.sessions.send(&mut self.cx, id, SessionMessage::Rejected { dead, refusal });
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
            let why = Why::Stranger;
            self.cx.log(Line::new("DEAD_REJECTED").with("dead", dead.address).with("reason", why.as_str()));
            let rejected = SessionMessage::Rejected { dead, refusal: why.into() };
            return self.sessions.send(&mut self.cx, id, rejected);
        };
        self.cx.log(report.line(report.dead, reporter.address));
        self.forward(ForwardedRequest::Report { report, reporter }, Caller::Session(id));
    }

    /// Forwards a leave or tag change that arrives on the member's own session with its signature. The signature is
    /// needed because anyone who reads the view could open a session in the member's name.
    ///
    /// The member sees the result in its view. If its join is not applied here yet, it retries.
    fn on_own_request(&mut self, id: SessionId, request: OwnRequest) {
        let member = request.member();
        if let OwnWish::Update(update) = &request.wish
            && tag_bytes(&update.tags) > TAG_BYTES_MAX
        {
            // A correct peer checks the size before it sends.
            return self.cx.count("frames_out_of_place");
        }
        if self.sessions.member_on(id) != Some(member) {
            return self.cx.count("frames_out_of_place");
        }
        match self.registry.member(member) {
            Some(known) if request.is_of(known.life) => {
                self.forward(ForwardedRequest::Own(request), Caller::Session(id));
            }
            Some(_) => self.cx.count("requests_of_others"),
            None => {}
        }
    }

    fn on_links(&mut self, id: SessionId, links: Links) {
        let fits = links.to.len() <= LINKS_MAX;
        let member = self.sessions.member_on(id).filter(|_| fits);
        let taken = member.is_some_and(|m| self.presence.told_of_links(&self.registry, m, links));
        if !taken {
            self.cx.count("neighbours_over_limit");
        }
    }

    // ---- answers ----

    /// Delivers an answer to the client. The entry that it refers to is already applied here.
    pub(super) fn answer(&mut self, request: PendingRequest, answer: Answer) {
        let session = match request.caller {
            Caller::Local(request) => return self.cx.want(Effect::Reply { request, answer }),
            Caller::Session(session) => session,
        };
        match (request.forwarded, answer) {
            (ForwardedRequest::Register(joiner), Answer::Refused(refusal)) => {
                let event =
                    if refusal.why == Why::NoQuorum { "REGISTER_TIMEOUT" } else { "REGISTER_REJECTED" };
                self.cx.log(Line::new(event).with("peer", joiner.address).show("reason", &refusal));
                let refused = SessionMessage::Registered(Registration::Refused(refusal));
                self.sessions.send(&mut self.cx, session, refused);
            }
            (ForwardedRequest::Register(joiner), Answer::Admitted { incarnation, .. }) => {
                self.answer_admitted(session, MemberId { address: joiner.address, incarnation });
            }
            (ForwardedRequest::Report { report, .. }, Answer::Refused(refusal)) => {
                let dead = report.dead;
                let has_ended = || self.registry.ended().rev().any(|ended| ended.id == dead);
                if refusal.why == Why::NotMember && has_ended() {
                    // Other reports already removed the member. That is the desired outcome, so log no rejection.
                    self.cx.count("reports_late");
                    return self.sessions.send(
                        &mut self.cx,
                        session,
                        SessionMessage::Rejected { dead, refusal },
                    );
                }
                self.cx.log(Line::new("DEAD_REJECTED").with("dead", dead.address).show("reason", &refusal));
                self.sessions.send(&mut self.cx, session, SessionMessage::Rejected { dead, refusal });
            }
            (ForwardedRequest::Seeds { .. }, Answer::Refused(refusal)) => {
                self.sessions.send(&mut self.cx, session, SessionMessage::SeedsChanged(Err(refusal)));
            }
            (ForwardedRequest::Seeds { .. }, Answer::Recorded { .. } | Answer::Admitted { .. }) => {
                self.sessions.send(&mut self.cx, session, SessionMessage::SeedsChanged(Ok(())));
            }
            (ForwardedRequest::Revoke(revocation), answer) => {
                let answer = match answer {
                    Answer::Refused(refusal) => Err(refusal),
                    Answer::Recorded { .. } | Answer::Admitted { .. } => {
                        Ok(self.registry.missing_to_revoke(revocation.revoked))
                    }
                };
                self.sessions.send(&mut self.cx, session, SessionMessage::Revocation(answer));
            }
            // Committed changes are pushed to every session, so no separate answer is needed.
            (
                ForwardedRequest::Report { .. } | ForwardedRequest::Own(_),
                Answer::Recorded { .. } | Answer::Admitted { .. },
            )
            | (ForwardedRequest::Register(_), Answer::Recorded { .. })
            | (ForwardedRequest::Own(OwnRequest { wish: OwnWish::Leave(_), .. }), Answer::Refused(_)) => {}
            (
                ForwardedRequest::Own(OwnRequest { wish: OwnWish::Update(update), .. }),
                Answer::Refused(refusal),
            ) => {
                let refused = SessionMessage::TagsRefused { tags: update.tags, refusal };
                self.sessions.send(&mut self.cx, session, refused);
            }
        }
    }

    fn answer_admitted(&mut self, id: SessionId, member: MemberId) {
        if !self.sessions.is_there(id) {
            // The joiner will retry, and then be recognised as a member.
            return;
        }
        if self.registry.member(member).is_none() {
            // The joiner was admitted and has been removed since. It must rejoin with a new run ID.
            let ended = SessionMessage::Registered(Registration::Refused(Why::Ended.into()));
            return self.sessions.send(&mut self.cx, id, ended);
        }
        self.sessions.admitted(&mut self.cx, &self.registry, &self.presence, (id, member));
    }

    /// Orders `member` to dial `dials`, to repair the overlay. Does nothing if the member has no session here.
    pub(super) fn mend(&mut self, member: MemberId, dials: Address) {
        if let Some(session) = self.sessions.of(member).first() {
            self.sessions.send(&mut self.cx, *session, SessionMessage::Dial(dials));
        }
    }
}
