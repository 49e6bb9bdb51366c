//! Sessions with seeds, and the registration over one of them.
//!
//! A peer keeps sessions with floor(n/2)+1 seeds, drawn at random; another takes the place of one that is down. So
//! every two peers share a seed, and any seed that is up knows of every peer by way of the others. One of the
//! sessions carries the registration. Which seeds have sessions says nothing about who is a member: that stands in
//! the log.
//!
//! A session with every seed is not needed for that, and each seed would have to hold all members.
//!
//! *Owns.* The seeds that it knows with a session for each, what they say of their clusters, and the registration under
//! way.
//!
//! *May read.* The context.
//!
//! *Never.* Says who is a member, or what a seed's message means: routes do that.

mod clusters;
mod following;
mod history;
mod lease;
mod reasons;
mod registration;
mod session;
mod slots;

use std::time::Duration;

use coterie_common::limits::{JOIN_SETTLES, LEASES, SESSION_SILENCE_MAX};
use coterie_common::message::{CloseReason, ClusterId, Lease, SessionMessage};
use coterie_common::{Incarnation, Instant, LocalHealth, Message, majority};
use rand::{Rng, RngExt};

use clusters::Clusters;
pub(crate) use clusters::Followed;
pub(crate) use history::Comparison;
use history::HistoryCheck;
use lease::HeldLeases;
use reasons::Reasons;
use registration::RegistrationAttempt;
use session::SessionState;
use slots::{Overdue, SeedSlots};

use crate::core::config::Config;
use crate::core::context::Context;
use crate::core::effect::{Effect, SeedSlot};

/// The seeds as this peer sees them.
#[derive(Clone, Debug)]
pub(crate) struct SeedSessions {
    slots: SeedSlots,
    clusters: Clusters,
    reasons: Reasons,
    /// Invariant: under way only at a seed whose session is open.
    registration: RegistrationAttempt,
    leases: HeldLeases,
    history: HistoryCheck,
}

impl SeedSessions {
    /// No session yet with any of the seeds of the list.
    pub(crate) fn new(config: &Config, rng: &mut impl Rng) -> Self {
        let silence = config.patience.scale(SESSION_SILENCE_MAX.get());
        SeedSessions {
            slots: SeedSlots::new(config, silence, rng),
            clusters: Clusters::new(silence),
            reasons: Reasons::default(),
            registration: RegistrationAttempt::new(),
            leases: HeldLeases::default(),
            history: HistoryCheck::default(),
        }
    }

    // ---- who they are ----

    /// The name of a seed.
    pub(crate) fn name_of(&self, seed: SeedSlot) -> &str {
        &self.slots.names[seed.0]
    }

    /// The names of those in force.
    pub(crate) fn names_in_use(&self) -> Vec<String> {
        self.slots.in_use().map(|seed| self.name_of(seed).to_owned()).collect()
    }

    /// How many sessions are wanted: a majority of those that are seeds now. All of them while those that are there are
    /// of several clusters, for the others decide which this peer belongs to; and where seeds promise leases, for one
    /// of them may fail, and a majority must have promised all the same.
    pub(crate) fn quorum(&self) -> usize {
        let in_use = self.slots.in_use().count();
        let wants_all = self.clusters.are_several(self.greeted()) || self.slots.leasing() > 0;
        if wants_all { in_use } else { majority(in_use) }
    }

    /// A seed told who the seeds are since that entry. Of two lists the later one counts, whichever seed told it.
    pub(crate) fn follow_list(&mut self, cx: &mut Context, since: u64, seeds: &[String]) {
        // Otherwise another seed has told it already, or a newer one; or no cluster has such a list.
        if let Some(left) = self.slots.follow(cx, since, seeds) {
            left.into_iter().for_each(|seed| self.part_with(cx, seed));
        }
    }

    /// Closes a session that is of no use any more, and says so. No reason is noted: the seed did nothing wrong.
    fn part_with(&mut self, cx: &mut Context, seed: SeedSlot) {
        self.tell(cx, seed, Message::Close(CloseReason::ShuttingDown));
        cx.want(Effect::CloseSession(seed));
        self.slots.get_mut(seed).left(cx.now, cx.rng.random());
        self.registration.end_at(seed);
        self.leases.end(seed);
        self.history.session_ended(cx.now, seed);
    }

    // ---- sessions ----

    /// A session was opened. A new session counts as heard, so that a seed has the whole time to say its first word.
    pub(crate) fn opened(&mut self, cx: &Context, seed: SeedSlot) {
        self.slots.get_mut(seed).opened(cx.now);
        self.clusters.bear(self.slots.longest_silence());
    }

    /// This peer stood still for so long: what the seeds said meanwhile waits in its sockets.
    pub(crate) fn stood_still(&mut self, now: Instant, time: Duration) {
        self.slots.stood_still(now, time);
    }

    /// A session could not be opened, or broke; the registration that it carried is over.
    pub(crate) fn lost(&mut self, cx: &mut Context, seed: SeedSlot, why: String) {
        self.reasons.note(seed, why);
        self.slots.get_mut(seed).lost(cx.now, cx.rng.random());
        self.registration.end_at(seed);
        self.leases.end(seed);
        self.history.session_ended(cx.now, seed);
        if self.greeted().next().is_none() {
            self.clusters.nobody_is_there();
        }
    }

    /// A frame came from a seed.
    pub(crate) fn heard(&mut self, cx: &Context, seed: SeedSlot) {
        self.slots.get_mut(seed).heard(cx.now);
        self.reasons.heard(seed);
    }

    /// A seed tells how long a silence it bears.
    pub(crate) fn bears(&mut self, cx: &mut Context, seed: SeedSlot, limit: Duration) {
        self.slots.bears(cx, seed, limit);
    }

    /// A seed has many sessions, and wants no more pings than one in that time.
    pub(crate) fn wants_pings(&mut self, seed: SeedSlot, every: Duration) {
        self.slots.wants_pings(seed, every);
        self.clusters.bear(self.slots.longest_silence());
    }

    /// Why there is no session with the seeds, as far as it is known.
    pub(crate) fn reasons(&self) -> String {
        self.reasons.reasons(&self.slots, self.registration.at())
    }

    /// Notes what keeps a member from its seeds, if anything does.
    pub(crate) fn note_troubles(&self, cx: &mut Context) {
        let why = || self.reasons.unserved(&self.slots);
        cx.trouble("no seed with a quorum is reachable", (!self.is_served(cx.now)).then(why));
        let why = || "too few seeds have granted one".to_owned();
        cx.trouble("this peer has no lease and may have been removed", self.lacks_lease().then(why));
    }

    /// Whether a seed knows this member, and one of its cluster was heard lately that can have something decided.
    pub(crate) fn is_served(&self, now: Instant) -> bool {
        self.introduced().next().is_some() && self.clusters.can_decide(now)
    }

    /// Closes a session that the seed has closed, or that is of no use.
    pub(crate) fn close(&mut self, cx: &mut Context, seed: SeedSlot, why: &str) {
        cx.want(Effect::CloseSession(seed));
        self.lost(cx, seed, why.to_owned());
    }

    /// A seed has closed the session for want of room. Where others know this member, they are enough for a while.
    pub(crate) fn is_full(&mut self, cx: &mut Context, seed: SeedSlot) {
        if self.introduced().next().is_some() {
            self.slots.is_full(cx.now, seed, cx.rng.random());
        }
    }

    /// Says something to a seed.
    pub(crate) fn tell(&mut self, cx: &mut Context, seed: SeedSlot, message: Message) {
        cx.want(Effect::Tell { seed, message });
    }

    /// Says the same to every seed that knows which member this is. There may be none, and nobody waits for it.
    pub(crate) fn tell_all(&mut self, cx: &mut Context, message: &SessionMessage) {
        for seed in self.introduced().collect::<Vec<_>>() {
            self.tell(cx, seed, Message::Session(message.clone()));
        }
    }

    /// A seed says whether it leads.
    pub(crate) fn leads(&mut self, seed: SeedSlot, leads: bool) {
        if leads {
            // Whoever led before may be gone without a word.
            self.slots.iter_mut().for_each(|slot| slot.leads = false);
        }
        self.slots.get_mut(seed).leads = leads;
    }

    /// Says something to one seed that knows this member, to another one at each `turn`: first to the leader, which
    /// need not pass it on. There must be one.
    pub(crate) fn tell_in_turn(&mut self, cx: &mut Context, turn: usize, message: SessionMessage) {
        let mut seeds: Vec<SeedSlot> = self.introduced().collect();
        seeds.sort_by_key(|seed| !self.slots.get(*seed).leads);
        assert!(!seeds.is_empty(), "no seed knows this member, so {message:?} can be told to none");
        self.tell(cx, seeds[turn % seeds.len()], Message::Session(message));
    }

    /// The seeds with open sessions, in the order of this peer's preference, also those that do not know this member.
    pub(crate) fn open(&self) -> impl Iterator<Item = SeedSlot> + '_ {
        self.slots.that_are(|state| matches!(state, SessionState::Up { .. }))
    }

    /// The seeds that know which member this is.
    pub(crate) fn introduced(&self) -> impl Iterator<Item = SeedSlot> + '_ {
        self.slots.that_are(|state| matches!(state, SessionState::Up { introduced: true, .. }))
    }

    /// Whether a report would be heard. Who is cut off suspects everybody, and is to find out about itself first.
    pub(crate) fn may_report(&self, now: Instant) -> bool {
        self.slots.is_any_heard(now)
    }

    /// Connected seeds that do not know this member. A list, as the caller introduces itself to each.
    pub(crate) fn strangers(&self) -> Vec<SeedSlot> {
        self.slots.that_are(|state| matches!(state, SessionState::Up { introduced: false, .. })).collect()
    }

    /// A seed was told which member this is.
    pub(crate) fn introduce(&mut self, seed: SeedSlot) {
        if let SessionState::Up { introduced, .. } = &mut self.slots.get_mut(seed).state {
            *introduced = true;
        }
    }

    /// This peer has a new life: no seed knows it yet, and a registration of the old one no longer counts. An answer
    /// names no life, so who may still answer the old one is left.
    pub(crate) fn forget_introductions(&mut self, cx: &mut Context) {
        for slot in self.slots.iter_mut() {
            if let SessionState::Up { introduced, .. } = &mut slot.state {
                slot.names_unverified_incarnation |= *introduced && !slot.is_verified;
                *introduced = false;
            }
        }
        self.leases.clear();
        for seed in self.registration.end() {
            self.close(cx, seed, "did not answer the registration of the previous run ID");
        }
    }

    /// Whether the peer has as many sessions as it wants, or has waited long enough since it was admitted.
    pub(crate) fn is_settled(&self, now: Instant, admitted: Instant) -> bool {
        self.introduced().count() >= self.quorum() || now >= admitted + JOIN_SETTLES.get()
    }

    /// Ends all sessions in order. The slots are left as they are, for nothing is looked at after the end.
    pub(crate) fn say_goodbye(&self, cx: &mut Context) {
        for seed in self.open() {
            cx.want(Effect::Tell { seed, message: Message::Close(CloseReason::ShuttingDown) });
            cx.want(Effect::CloseSession(seed));
        }
    }

    // ---- leases ----

    /// A seed tells how long the leases are that it promises, and may have promised this member one.
    pub(crate) fn leased(&mut self, now: Instant, seed: SeedSlot, lease: Lease, own: Option<Incarnation>) {
        self.slots.get_mut(seed).lease = lease.time.clamp(*LEASES.start(), *LEASES.end());
        if let Some(own) = own {
            self.leases.take(now, seed, lease, own);
        }
    }

    /// Whether a majority of the seeds promises leases, and not enough of them have promised this peer one. While they
    /// are given that option one by one, nobody can have one.
    pub(crate) fn lacks_lease(&self) -> bool {
        self.leases.told().is_none() && self.slots.leasing() >= majority(self.slots.in_use().count())
    }

    // ---- the registration ----

    /// Which seed to send a registration to now, if one is due. The next falls due when its time is over. None as
    /// well while no session is open: the one that opens first brings it about.
    #[must_use]
    pub(crate) fn registration_due(&mut self, cx: &Context, own: Option<ClusterId>) -> Option<SeedSlot> {
        // It did not answer in all that time: a seed that hangs is not to be asked twice in a row.
        if let Some(seed) = self.registration.expired(cx.now) {
            self.prefer_others(seed);
        }
        if !self.registration.may_begin(cx.now) {
            return None;
        }
        let seed = self.to_register_with(cx.now, own)?;
        self.registration.begin(cx.now, seed);
        Some(seed)
    }

    /// That seed could not have anything decided: another is asked first from now on.
    pub(crate) fn prefer_others(&mut self, seed: SeedSlot) {
        self.slots.prefer_others(seed);
    }

    /// The registration was answered; returns whether that counts.
    #[must_use]
    pub(crate) fn registration_answered(&mut self, seed: SeedSlot, admits: bool) -> bool {
        self.registration.answered(seed, admits)
    }

    /// A seed has refused this peer for good; returns whether as many have as are asked at all.
    pub(crate) fn is_turned_away(&mut self, seed: SeedSlot) -> bool {
        let quorum = majority(self.slots.in_use().count());
        self.registration.turned_away_by(seed) >= quorum
    }

    /// The next registration is to wait: the last one was refused.
    pub(crate) fn ask_later(&mut self, cx: &mut Context) {
        self.registration.refused(cx.now, cx.rng.random());
    }

    /// The next registration is to wait until then: this peer was declared dead.
    pub(crate) fn ask_after(&mut self, at: Instant) {
        self.registration.wait_until(at);
    }

    /// The registration succeeded, at a seed that knows this member from now on. `took_view` is false if the peer keeps
    /// a view that is newer than the seed's.
    pub(crate) fn admitted(&mut self, now: Instant, seed: SeedSlot, took_view: bool) {
        self.verify_by_admission(now, seed, took_view);
        self.registration.granted();
        self.introduce(seed);
    }

    // ---- time ----

    /// Opens, pings and gives up what is due, and says for how long this peer, which is that member, may take itself
    /// for one. With a ping goes how unwell it is, where that is news.
    pub(crate) fn settle(&mut self, cx: &mut Context, own: Option<Incarnation>, unwell: u32) {
        assert!(
            (LocalHealth::WELL..=LocalHealth::WORST).contains(&unwell),
            "it says that it is {unwell} unwell"
        );
        let overdue = self.slots.overdue(cx.now);
        // Sessions that are about to be given up still count here: others take their places at the next step.
        let opened = self.slots.open_missing(cx.now, self.quorum());
        for (seed, overdue) in overdue {
            match overdue {
                Overdue::Seed => self.close(cx, seed, "timed out"),
                Overdue::Peer => {
                    if std::mem::replace(&mut self.slots.get_mut(seed).unwell_told, unwell) != unwell {
                        self.tell(cx, seed, Message::Session(SessionMessage::Unwell(unwell)));
                    }
                    // By it the answer says when it was asked. 0 is that of a JSON program.
                    let nonce = cx.now.as_nanos().max(1);
                    cx.want(Effect::Tell { seed, message: Message::Ping { nonce } });
                }
            }
        }
        for seed in opened {
            let address = self.name_of(seed).to_owned();
            cx.want(Effect::OpenSession { seed, address });
        }
        if let Some(seed) = self.slots.move_due(cx.now, self.quorum(), &mut cx.rng) {
            let address = self.name_of(seed).to_owned();
            cx.want(Effect::OpenSession { seed, address });
        }
        let superfluous = [self.slots.former_to_leave(), self.slots.surplus(self.quorum())].concat();
        superfluous.into_iter().for_each(|seed| self.part_with(cx, seed));
        self.leases.settle(cx, own, self.slots.in_use().count());
    }

    /// When something is due, for a peer of that cluster that still has to register or does not.
    pub(crate) fn deadline(&self, now: Instant, own: Option<ClusterId>, has_to_register: bool) -> Instant {
        let sessions = self.slots.deadline(now, self.quorum()).min(self.history.deadline());
        let other = own.and_then(|own| self.other_cluster(now, own));
        let follows = other.map_or(Instant::NEVER, |other| other.due());
        let due = sessions.min(follows).min(self.leases.told().unwrap_or(Instant::NEVER));
        if !has_to_register {
            return due;
        }
        let seed = self.to_register_with(now, own);
        let settles = match (own, seed) {
            // It may be clear by then with which.
            (None, None) => self.clusters.settles(now),
            (Some(_), _) | (_, Some(_)) => Instant::NEVER,
        };
        due.min(self.registration.deadline(seed.is_some())).min(settles)
    }

    /// Checks what must hold between steps.
    ///
    /// # Panics
    /// If it does not.
    pub(crate) fn verify(&self) {
        self.slots.verify();
        if let Some(seed) = self.registration.at() {
            let is_open = matches!(self.slots.get(seed).state, SessionState::Up { .. });
            assert!(is_open, "a registration is under way at {seed:?}, whose session is not open");
        }
    }
}

#[cfg(test)]
mod tests;
