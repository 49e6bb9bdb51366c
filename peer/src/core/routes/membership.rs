//! Joining the cluster, identifying this member to seeds, and leaving.

use std::sync::Arc;

use coterie_common::base::limits::LEASE_RANGE;
use coterie_common::history::Claims;
use coterie_common::wire::message::{
    CloseReason, ContentDigest, Credentials, OwnAction, Registration, SessionMessage, TransferMessage,
};
use coterie_common::{
    CatalogUpdate, Epoch, Incarnation, MemberId, Message, RejectReason, Rejection, Scope, Token,
};

use crate::core::Peer;
use crate::core::effect::{Effect, SeedSlot};
use crate::core::membership::LeaveAction;

impl Peer {
    /// Handles the answer to a registration. Ignores a rejection of an abandoned attempt, because another may be in
    /// flight. Ignores any answer unless this peer is joining.
    pub(super) fn handle_registration(
        &mut self,
        seed: SeedSlot,
        answer: Registration,
        services: Option<&CatalogUpdate>,
    ) {
        let scope = self.scope.take_announced(seed);
        let admits = matches!(answer, Registration::Admitted { .. });
        if !self.seeds.handle_registration_answer(seed, admits) || !self.membership.is_joining() {
            return;
        }
        let run_id = self.membership.run_id();
        match answer {
            Registration::Admitted { incarnation, roster }
                if !roster.has(self.cx.me, incarnation, run_id) =>
            {
                self.seeds.close(&mut self.cx, seed, "sent an admission for a different member");
            }
            Registration::Admitted { incarnation, roster } => {
                self.check_admission(seed, incarnation, &roster, services);
                self.become_member(seed, incarnation, roster.epoch, scope);
                self.apply_whole_view(seed, roster.into_inner(), &[], services);
                self.gossip.handle_admission(&mut self.cx, &self.membership);
            }
            Registration::Rejected(rejection) => self.handle_rejection(seed, &rejection),
        }
    }

    /// Fetches the admission from the first seed that offers it.
    pub(super) fn handle_offer(&mut self, seed: SeedSlot) {
        if self.seeds.handle_offer(seed) && self.membership.is_joining() {
            let view = self.membership.view();
            let epoch = (!view.is_empty()).then_some(view.epoch).or_else(|| self.saved_epoch_for(seed));
            self.seeds.fetch_admission(&mut self.cx, seed, epoch);
        }
    }

    /// Handles an admission without a view. If this peer's view differs from the seed's, it fetches the whole one, which
    /// also shows whether the seeds were rolled back.
    pub(super) fn handle_resumed(
        &mut self,
        seed: SeedSlot,
        incarnation: Incarnation,
        digest: &ContentDigest,
    ) {
        let scope = self.scope.take_announced(seed);
        if !self.seeds.handle_registration_answer(seed, true) || !self.membership.is_joining() {
            return;
        }
        let view = self.membership.view();
        let own = view.get(MemberId { address: self.cx.me, incarnation });
        // If another seed has pushed later changes, the history check compares the views.
        if own.is_some_and(|own| own.life == self.membership.run_id())
            && (view.epoch > digest.epoch || digest.matches(view, self.services.catalog()))
        {
            self.become_member(seed, incarnation, digest.epoch, scope);
            self.gossip.handle_admission(&mut self.cx, &self.membership);
        } else {
            self.seeds.fetch_admission(&mut self.cx, seed, None);
        }
    }

    /// Records an admission by `seed`, whose view is at `epoch`.
    fn become_member(
        &mut self,
        seed: SeedSlot,
        incarnation: Incarnation,
        epoch: Epoch,
        scope: Option<Arc<Scope>>,
    ) {
        let cluster = self.seeds.cluster_of(seed);
        let Some(cluster) = cluster else { panic!("the admitting seed has not named its cluster") };
        self.membership.handle_admission(self.cx.now, cluster, incarnation);
        self.succession.handle_admission(MemberId { address: self.cx.me, incarnation });
        self.saved_view = None;
        self.token.handle_admission(&mut self.cx);
        self.adopt_scope(scope);
        self.topics.resubscribe();
        let is_verified = self.is_replaced_by_admission(epoch);
        self.seeds.handle_admission(self.cx.now, seed, is_verified);
        self.seeds.record_quorum(&self.cx, cluster, seed);
        // Each incarnation samples a new link target. Dialling starts after `JOINED` is logged.
        self.overlay.sample_wanted(&mut self.cx);
    }

    /// Exits if the rejection is final, and otherwise schedules a retry. A former member exits only after final
    /// rejections from a majority of the seeds.
    fn handle_rejection(&mut self, seed: SeedSlot, rejection: &Rejection) {
        let is_final = !rejection.reason.may_retry();
        if is_final && (!self.membership.was_member() || self.seeds.record_final_rejection(seed)) {
            if rejection.reason == RejectReason::NotAllowed && self.token.postpone_exit(&self.cx, rejection) {
                // The next attempt reads the token file.
                return self.seeds.back_off_registration(&mut self.cx);
            }
            return self.give_up(rejection);
        }
        if rejection.reason == RejectReason::Ended {
            // The seeds would reject an ended run ID forever.
            self.membership.renew_identity(&mut self.cx);
        }
        if rejection.reason == RejectReason::NoQuorum || is_final {
            // Another seed may have a quorum or a different answer.
            self.seeds.prefer_others(seed);
        }
        self.cx.warn(format!("not registered yet: {rejection}; retrying"));
        self.last_rejection = Some(rejection.clone());
        self.seeds.back_off_registration(&mut self.cx);
    }

    /// Exits after a final rejection, unless the token that last admitted this peer is still to be tried.
    fn give_up(&mut self, rejection: &Rejection) {
        let Err(rejection) = self.token.fall_back(&mut self.cx, rejection) else {
            self.seeds.forget_final_rejections();
            return self.seeds.back_off_registration(&mut self.cx);
        };
        self.membership.stop();
        let reason = format!("registration of {} rejected: {rejection}", self.cx.me);
        self.cx.emit(Effect::Exit(Err(reason)));
    }

    /// Handles a read of the token file. Sends the registration that waited for it, or exits if the file still has a
    /// rejected token.
    pub(super) fn handle_token_read(&mut self, token: Option<Token>) {
        let outcome = self.token.handle_read(&mut self.cx, token);
        if outcome.is_renewed {
            self.seeds.forget_final_rejections();
            self.warn_of_refused_tags();
        }
        if !self.membership.is_joining() {
            return;
        }
        if let Some(rejection) = outcome.rejection {
            self.give_up(&rejection);
        }
        if let Some(seed) = outcome.seed.filter(|seed| self.seeds.is_registering_at(*seed))
            && self.membership.is_joining()
        {
            self.send_registration(seed);
        }
    }

    /// Does the due work for the sessions and for this peer's own membership.
    pub(super) fn poll_membership(&mut self) {
        if self.membership.is_stopped() {
            return;
        }
        self.poll_history_read();
        if let Some(own) = self.membership.cluster()
            && let Some(other) = self.seeds.to_follow(self.cx.now, own)
            && !self.membership.is_leaving()
        {
            self.follow_cluster(other);
        }
        self.seeds.send_cluster_id(&mut self.cx, self.membership.cluster());
        // The report of a predecessor's exit must precede the registration that replaces it.
        self.poll_exits();
        if self.membership.is_joining() {
            self.poll_joining();
        } else {
            // New sessions do not know this member yet.
            self.introduce();
            self.seeds.update_warnings(&mut self.cx);
            self.overlay.update_warnings(&mut self.cx, &self.membership);
            self.cx.emit_warnings();
            self.seeds.poll_warnings(&mut self.cx);
        }
        if let Some(admitted) = self.membership.unannounced_since()
            && self.seeds.is_settled(self.cx.now, admitted)
        {
            self.membership.announce(&mut self.cx, self.seeds.introduced().count());
            let now = self.cx.now;
            let is_excluded = |id| self.failure.is_suspected_or_cooling_down(now, id);
            self.overlay.choose_neighbours(&mut self.cx, &self.membership, is_excluded);
        }
        if let Some((turn, update)) = self.membership.poll_tag_update(self.cx.now) {
            self.send_to_open_seeds(turn, OwnAction::Update(update), self.tag_claims.clone());
        }
        match self.membership.poll_leave(self.cx.now) {
            LeaveAction::Nothing => {}
            LeaveAction::Send { attempt: turn } => {
                let Some(member) = self.membership.id() else { panic!("a leaving peer has no member ID") };
                self.send_to_open_seeds(turn, OwnAction::Leave(member), Claims::default());
            }
            LeaveAction::GiveUp => self.finish(),
        }
        let own = self.membership.id().filter(|_| self.membership.is_member());
        self.poll_history(own);
        let health_score = self.failure.health_score(self.cx.now);
        // A leaving member gives up its lease, because the seeds commit a leave without waiting for their grants.
        self.seeds.poll(&mut self.cx, own.map(|own| own.incarnation), health_score);
        self.seeds.poll_digests(&mut self.cx, own, self.membership.view());
    }

    /// Sends a registration when one is due. Also warns periodically, because a peer that cannot join appears to hang.
    fn poll_joining(&mut self) {
        if let Some(limit) = self.membership.expired_join_timeout(&self.cx) {
            self.membership.stop();
            let text = format!("failed to join within {}", humantime::format_duration(limit));
            let last =
                self.last_rejection.as_ref().map_or_default(|it| format!("; the last rejection was {it}"));
            return self.cx.emit(Effect::Exit(Err(self.with_reasons(text) + &last)));
        }
        if self.membership.poll_join_warning(self.cx.now) {
            self.cx.warn(self.join_warning());
        }
        if let Some(seed) = self.seeds.poll_registration(&self.cx, self.membership.cluster())
            && !self.token.read_before_registration(&mut self.cx, seed)
        {
            self.send_registration(seed);
        }
    }

    /// Explains why this peer is not a member yet.
    fn join_warning(&self) -> String {
        if let Some(rest) = self.seeds.rejoin_delay(self.cx.now) {
            return format!(
                "this peer was removed repeatedly, so it waits another {} s before it rejoins; check for pauses and \
                 packet loss, or restart it to join at once",
                rest.as_millis().div_ceil(1_000)
            );
        }
        let open = self.seeds.open().count();
        let wanted = self.seeds.quorum();
        self.with_reasons(format!(
            "waiting for the seeds: {open} of {wanted} sessions are open, not registered yet"
        ))
    }

    fn send_registration(&mut self, seed: SeedSlot) {
        let view = self.membership.view();
        // The changes may be on their way from a slow seed. Otherwise the fetch brings them.
        if !view.is_empty() && !self.seeds.expects_late_admission() {
            // A rejoining peer first learns how the members of its old view ended.
            let missed = SessionMessage::ChangesSince(view.epoch);
            self.send_pass(seed);
            self.seeds.send(&mut self.cx, seed, Message::Session(missed));
        }
        self.seeds.send(
            &mut self.cx,
            seed,
            Message::Session(SessionMessage::Transfer(TransferMessage::Hold)),
        );
        let mut joiner = self.membership.joiner(self.token.for_registration());
        if self.seeds.is_ninth(&self.cx, seed) {
            joiner.heir = self.succession.request(self.cx.config.lease.unwrap_or(*LEASE_RANGE.end()));
        }
        self.seeds.send(&mut self.cx, seed, Message::Session(SessionMessage::Register(joiner)));
    }

    /// Appends to `text` the known reasons that the seeds are unavailable.
    fn with_reasons(&self, text: String) -> String {
        let reasons = self.seeds.reasons(self.cx.now);
        if reasons.is_empty() { text } else { format!("{text}: {reasons}") }
    }

    /// Sends this member's ID to each seed that does not know it. Includes all links, because that seed may have missed
    /// earlier link reports.
    fn introduce(&mut self) {
        let Some(member) = self.membership.id() else { panic!("a non-member introduces itself to a seed") };
        for seed in self.seeds.not_introduced() {
            let run_id = self.membership.run_id();
            let epoch = self.membership.view().epoch;
            let open = SessionMessage::Open { member, run_id, epoch };
            self.send_pass(seed);
            self.seeds.send(&mut self.cx, seed, Message::Session(open));
            let links = SessionMessage::Neighbours(self.overlay.link_report());
            self.seeds.send(&mut self.cx, seed, Message::Session(links));
            self.seeds.mark_introduced(seed);
        }
    }

    /// Sends this peer's credentials in a secure cluster. A seed there answers only members, and may not have applied
    /// this peer's join yet.
    fn send_pass(&mut self, seed: SeedSlot) {
        if self.cx.config.signs {
            let pass = Credentials { member: Some(self.cx.me), token: self.token.current() };
            self.seeds.send(&mut self.cx, seed, Message::Session(SessionMessage::Authorize(Box::new(pass))));
        }
    }

    /// Sends a leave or tag request. If no session is open, this attempt is lost and the caller retries or times out.
    fn send_to_open_seeds(&mut self, attempt: usize, action: OwnAction, claims: Claims) {
        let open: Vec<SeedSlot> = self.seeds.open().collect();
        self.send_own_request(&open, attempt, action, claims);
    }

    /// Shuts down gracefully. Closes each link with a reason first, so that no neighbour suspects this peer.
    pub(super) fn finish(&mut self) {
        self.gossip.handle_exit(&mut self.cx);
        self.overlay.close_all(&mut self.cx, &CloseReason::ShuttingDown);
        self.failure.clear_links();
        self.seeds.close_all(&mut self.cx);
        self.membership.stop();
        self.cx.emit(Effect::Exit(Ok(())));
    }
}
