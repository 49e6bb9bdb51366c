//! Joining the cluster, identifying this member to seeds, and leaving.

use coterie_common::message::{CloseReason, OwnRequest, OwnWish, Pass, Registration, SessionMessage};
use coterie_common::{Message, Refusal, Why};

use crate::core::Peer;
use crate::core::effect::{Effect, SeedSlot};
use crate::core::membership::LeaveDue;

impl Peer {
    /// Handles the answer to a registration. Ignores a rejection of an abandoned attempt, because another may be in
    /// flight. Ignores any answer unless this peer is joining.
    pub(super) fn on_registered(&mut self, seed: SeedSlot, answer: Registration) {
        let admits = matches!(answer, Registration::Admitted { .. });
        if !self.seeds.registration_answered(seed, admits) || !self.membership.is_joining() {
            return;
        }
        let life = self.membership.life();
        match answer {
            Registration::Admitted { incarnation, roster }
                if !roster.has((self.cx.me, incarnation), life) =>
            {
                self.seeds.close(&mut self.cx, seed, "sent an admission for a different member");
            }
            Registration::Admitted { incarnation, roster } => {
                let cluster = self.seeds.cluster_of(seed);
                let Some(cluster) = cluster else { panic!("the admitting seed has not named its cluster") };
                self.check_admission(seed, incarnation, &roster);
                self.membership.admitted(self.cx.now, cluster, incarnation);
                let took_view = roster.epoch >= self.membership.view().epoch;
                self.seeds.admitted(self.cx.now, seed, took_view);
                self.seeds.note_own(&self.cx, cluster, seed);
                // Each incarnation samples a new link target. Dialling starts after `JOINED` is logged.
                self.overlay.draw_wanted(&mut self.cx);
                self.take_whole(seed, roster.into_inner(), &[]);
            }
            Registration::Refused(refusal) => self.on_refused(seed, &refusal),
        }
    }

    /// Exits if the rejection is final, and otherwise schedules a retry. A former member exits only after final
    /// rejections from a majority of the seeds.
    fn on_refused(&mut self, seed: SeedSlot, refusal: &Refusal) {
        let is_final = !refusal.why.may_retry();
        if is_final && (!self.membership.was_member() || self.seeds.is_turned_away(seed)) {
            self.membership.stop();
            let reason = format!("registration of {} rejected: {refusal}", self.cx.me);
            return self.cx.want(Effect::Exit(Err(reason)));
        }
        if refusal.why == Why::Ended {
            // The seeds would reject an ended run ID forever.
            self.membership.take_another_life(&mut self.cx);
        }
        if refusal.why == Why::NoQuorum || is_final {
            // Another seed may have a quorum or a different answer.
            self.seeds.prefer_others(seed);
        }
        self.cx.warn(format!("not registered yet: {refusal}; retrying"));
        self.seeds.ask_later(&mut self.cx);
    }

    /// Does the due work for the sessions and for this peer's own membership.
    pub(super) fn settle_membership(&mut self) {
        if self.membership.is_stopped() {
            return;
        }
        if let Some(own) = self.membership.cluster()
            && let Some(other) = self.seeds.to_follow(self.cx.now, own)
            && !self.membership.is_leaving()
        {
            self.follow(other);
        }
        self.seeds.greet(&mut self.cx, self.membership.cluster());
        if self.membership.is_joining() {
            self.settle_joining();
        } else {
            // New sessions do not know this member yet.
            self.introduce();
            self.seeds.note_troubles(&mut self.cx);
            self.overlay.note_troubles(&mut self.cx, &self.membership);
            self.cx.say_troubles();
        }
        if let Some(admitted) = self.membership.to_be_announced()
            && self.seeds.is_settled(self.cx.now, admitted)
        {
            self.membership.announce(&mut self.cx, self.seeds.introduced().count());
            let now = self.cx.now;
            let leave_alone = |id| self.failure.leaves_alone(now, id);
            self.overlay.choose(&mut self.cx, &self.membership, leave_alone);
        }
        if let Some((turn, update)) = self.membership.update_due(self.cx.now) {
            self.ask_for_itself(turn, OwnWish::Update(update));
        }
        match self.membership.leave_due(self.cx.now) {
            LeaveDue::Nothing => {}
            LeaveDue::Ask { turn } => {
                let Some(member) = self.membership.id() else { panic!("a leaving peer has no member ID") };
                self.ask_for_itself(turn, OwnWish::Leave(member));
            }
            LeaveDue::GiveUp => self.finish(),
        }
        let own = self.membership.id().filter(|_| self.membership.is_member());
        self.seeds.poll_history(&mut self.cx, own, self.membership.view());
        let (unwell, _) = self.failure.strain(self.cx.now);
        self.seeds.settle(&mut self.cx, self.membership.incarnation(), unwell);
    }

    /// Sends a registration when one is due. Also warns periodically, because a peer that cannot join appears to hang.
    fn settle_joining(&mut self) {
        if let Some(limit) = self.membership.gives_up_joining(&self.cx) {
            self.membership.stop();
            let text = format!("failed to join within {}", humantime::format_duration(limit));
            let reason = self.with_reasons(text);
            return self.cx.want(Effect::Exit(Err(reason)));
        }
        if self.membership.says_waiting(self.cx.now) {
            let open = self.seeds.open().count();
            let wanted = self.seeds.quorum();
            let text =
                format!("waiting for the seeds: {open} of {wanted} sessions are open, not registered yet");
            let text = self.with_reasons(text);
            self.cx.warn(text);
        }
        if let Some(seed) = self.seeds.registration_due(&self.cx, self.membership.cluster()) {
            let view = self.membership.view();
            if !view.is_empty() {
                // A rejoining peer first learns how the members of its old view ended.
                let missed = SessionMessage::ChangesSince(view.epoch);
                self.show_pass(seed);
                self.seeds.tell(&mut self.cx, seed, Message::Session(missed));
            }
            let register = SessionMessage::Register(self.membership.candidate(&self.cx));
            self.seeds.tell(&mut self.cx, seed, Message::Session(register));
        }
    }

    /// Appends to `text` the known reasons that the seeds are unavailable.
    fn with_reasons(&self, text: String) -> String {
        let reasons = self.seeds.reasons();
        if reasons.is_empty() { text } else { format!("{text}: {reasons}") }
    }

    /// Sends this member's ID to each seed that does not know it. Includes all links, because that seed may have missed
    /// earlier link reports.
    fn introduce(&mut self) {
        let Some(member) = self.membership.id() else { panic!("a non-member introduces itself to a seed") };
        for seed in self.seeds.strangers() {
            let life = self.membership.life();
            let epoch = self.membership.view().epoch;
            let open = SessionMessage::Open { member, life, epoch };
            self.show_pass(seed);
            self.seeds.tell(&mut self.cx, seed, Message::Session(open));
            let links = SessionMessage::Neighbours(self.overlay.tale());
            self.seeds.tell(&mut self.cx, seed, Message::Session(links));
            self.seeds.introduce(seed);
        }
    }

    /// Sends this peer's credentials in a secure cluster. A seed there answers only members, and may not have applied
    /// this peer's join yet.
    fn show_pass(&mut self, seed: SeedSlot) {
        if self.cx.config.signs {
            let pass = Pass { member: Some(self.cx.me), token: self.cx.config.token.clone() };
            self.seeds.tell(&mut self.cx, seed, Message::Session(SessionMessage::Show(Box::new(pass))));
        }
    }

    /// Sends a leave or tag request to two seeds, because one may have just failed or hung. The leader merges the
    /// duplicates. If no session is open, this attempt is lost and the caller retries or times out.
    fn ask_for_itself(&mut self, turn: usize, wish: OwnWish) {
        let open: Vec<SeedSlot> = self.seeds.open().collect();
        let request = SessionMessage::Own(OwnRequest::new(self.membership.key(), wish));
        for seed in open.iter().cycle().skip(turn).take(open.len().min(2)) {
            self.seeds.tell(&mut self.cx, *seed, Message::Session(request.clone()));
        }
    }

    /// Shuts down gracefully. Closes each link with a reason first, so that no neighbour suspects this peer.
    pub(super) fn finish(&mut self) {
        self.overlay.drop_everything(&mut self.cx, &CloseReason::ShuttingDown);
        self.failure.all_links_gone();
        self.seeds.say_goodbye(&mut self.cx);
        self.membership.stop();
        self.cx.want(Effect::Exit(Ok(())));
    }
}
