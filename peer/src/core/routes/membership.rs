//! What this peer does to be a member, to be known as one by its seeds, and to be none any more.

use coterie_common::message::{CloseReason, OwnRequest, OwnWish, Pass, Registration, SessionMessage};
use coterie_common::{Message, Refusal, Why};

use crate::core::Peer;
use crate::core::effect::{Effect, SeedSlot};
use crate::core::membership::LeaveDue;

impl Peer {
    /// The answer to a registration. A refusal of one that was given up meanwhile is passed over, for another may be
    /// under way; and so is any answer to a peer that is a member already, or that was told to stop meanwhile.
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
                let Some(cluster) = cluster else { panic!("it registered with a seed of no cluster") };
                self.check_admission(seed, incarnation, &roster);
                self.membership.admitted(self.cx.now, cluster, incarnation);
                let took_view = roster.epoch >= self.membership.view().epoch;
                self.seeds.admitted(self.cx.now, seed, took_view);
                self.seeds.note_own(&self.cx, cluster, seed);
                // Each life draws anew; dialling waits until JOINED is said.
                self.overlay.draw_wanted(&mut self.cx);
                self.take_whole(seed, roster.into_inner(), &[]);
            }
            Registration::Refused(refusal) => self.on_refused(seed, &refusal),
        }
    }

    /// Some refusals are for good, and end the process with their reason; for the others it asks again after a pause.
    /// Who was a member is not ended by the word of one seed.
    fn on_refused(&mut self, seed: SeedSlot, refusal: &Refusal) {
        let is_final = !refusal.why.may_retry();
        if is_final && (!self.membership.was_member() || self.seeds.is_turned_away(seed)) {
            self.membership.stop();
            let reason = format!("registration of {} rejected: {refusal}", self.cx.me);
            return self.cx.want(Effect::Exit(Err(reason)));
        }
        if refusal.why == Why::Ended {
            // Nothing can bring that life back, so asking again for it would be refused for ever.
            self.membership.take_another_life(&mut self.cx);
        }
        if refusal.why == Why::NoQuorum || is_final {
            // A seed that reaches no majority cannot have anything decided; another one may.
            self.seeds.prefer_others(seed);
        }
        self.cx.warn(format!("not registered yet: {refusal}; retrying"));
        self.seeds.ask_later(&mut self.cx);
    }

    /// What is due with the seeds and with this peer's own membership.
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
            // A member: sessions that were opened since the last step do not know it yet.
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
                let Some(member) = self.membership.id() else { panic!("who is no member leaves") };
                self.ask_for_itself(turn, OwnWish::Leave(member));
            }
            LeaveDue::GiveUp => self.finish(),
        }
        let own = self.membership.id().filter(|_| self.membership.is_member());
        self.seeds.poll_history(&mut self.cx, own, self.membership.view());
        let (unwell, _) = self.failure.strain(self.cx.now);
        self.seeds.settle(&mut self.cx, self.membership.incarnation(), unwell);
    }

    /// Asks to be registered, where a session is open and it is time; and says from time to time that it waits, for a
    /// peer that cannot join looks like one that hangs.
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
                // A life that was removed first learns how everything ended that it had in its view.
                let missed = SessionMessage::ChangesSince(view.epoch);
                self.show_pass(seed);
                self.seeds.tell(&mut self.cx, seed, Message::Session(missed));
            }
            let register = SessionMessage::Register(self.membership.candidate(&self.cx));
            self.seeds.tell(&mut self.cx, seed, Message::Session(register));
        }
    }

    /// `text`, and why the seeds are of no use, as far as that is known.
    fn with_reasons(&self, text: String) -> String {
        let reasons = self.seeds.reasons();
        if reasons.is_empty() { text } else { format!("{text}: {reasons}") }
    }

    /// Tells the seeds that do not know it which member this is, and with whom it is linked. Links are told along
    /// with the name, in full: what was told to others this seed may not have heard.
    fn introduce(&mut self) {
        let Some(member) = self.membership.id() else { panic!("who is no member introduces itself") };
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

    /// A seed of a closed cluster tells strangers nothing, and may lag behind the log that has this peer in it.
    fn show_pass(&mut self, seed: SeedSlot) {
        if self.cx.config.signs {
            let pass = Pass { member: Some(self.cx.me), token: self.cx.config.token.clone() };
            self.seeds.tell(&mut self.cx, seed, Message::Session(SessionMessage::Show(Box::new(pass))));
        }
    }

    /// Two seeds are asked at once, where there are two: one may just have gone, or hang. The leader makes one entry of
    /// it. With no session open nobody is asked, and the turn is spent: the next try, or the end of its time, follows
    /// anyway.
    fn ask_for_itself(&mut self, turn: usize, wish: OwnWish) {
        let open: Vec<SeedSlot> = self.seeds.open().collect();
        let request = SessionMessage::Own(OwnRequest::new(self.membership.key(), wish));
        for seed in open.iter().cycle().skip(turn).take(open.len().min(2)) {
            self.seeds.tell(&mut self.cx, *seed, Message::Session(request.clone()));
        }
    }

    /// The end, in order. Neighbours are told before the process ends, so that none of them takes the broken
    /// connection for a death.
    pub(super) fn finish(&mut self) {
        self.overlay.drop_everything(&mut self.cx, &CloseReason::ShuttingDown);
        self.failure.all_links_gone();
        self.seeds.say_goodbye(&mut self.cx);
        self.membership.stop();
        self.cx.want(Effect::Exit(Ok(())));
    }
}
