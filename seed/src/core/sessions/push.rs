//! What sessions are told of the view: lists, whole views, and the numbered changes pushed to them.
//!
//! Changes are numbered by epochs, from one that the session was told to one that it will have been told: so a peer
//! sees a gap, and asks (`ChangesSince`). One push is under way for each session, and what happens meanwhile goes into
//! the next, so that a slow reader is sent few large ones and no queue grows here.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::message::{CloseReason, MemberProgress, Registration, SessionMessage};
use coterie_common::{Address, Change, Epoch, Event, Instant, Life, MemberId, Message, Wire};

use super::recent_changes::RecentChanges;
use super::{Session, Sessions, pings};
use crate::core::context::Context;
use crate::core::effect::{Effect, SessionId};
use crate::core::presence::Presence;
use crate::core::registry::Registry;

/// How long a push of joins may wait for other joins: for each session, and at most. A guess, by how long a crowd of
/// two thousand took to form. Half of what a neighbour bears with the hello of a newcomer that it was not told of.
/// What ends a life never waits.
const JOINS_WAIT: Knob<(Duration, Duration)> =
    Knob::new("JOINS_WAIT", (Duration::from_millis(1), Duration::from_secs(1)));

impl Sessions {
    // ---- changes ----

    /// The view has changed. Before anything is pushed of them: what is pushed is read from here.
    pub(crate) fn note(&mut self, changes: &[Change]) {
        self.recent.extend(changes);
    }

    /// A snapshot has replaced the view. Sessions that missed more changes than the registry still knows are sent
    /// the whole view, except JSON programs (`tell_json_difference`).
    pub(crate) fn begin_anew(&mut self, registry: &Registry) {
        self.recent = RecentChanges::of(registry);
    }

    /// Pushes what is new to every session that has no push in flight: at once what nobody should wait for, joins at
    /// their pace. Where there are thousands of sessions, joins wait for the next ping of each.
    pub(crate) fn push(&mut self, cx: &mut Context, registry: &Registry, presence: &Presence) {
        let epoch = registry.epoch();
        let is_patient = |session: &Session| session.told >= Some(self.recent.urgent());
        let waits_for_pings = !pings::every(self.holders.len()).is_zero();
        let is_told_later =
            |session: &Session| waits_for_pings && session.wire == Wire::Native && is_patient(session);
        let is_behind = |session: &Session| {
            !session.in_flight && session.told.is_some_and(|told| told < epoch) && !is_told_later(session)
        };
        let behind = self.all.iter().filter(|(_, session)| is_behind(session));
        let behind: Vec<(SessionId, bool)> = behind.map(|(id, session)| (*id, is_patient(session))).collect();
        if behind.is_empty() {
            // Told otherwise, ended, or busy with the push before: what is new follows that.
            return self.joins.nobody_waits();
        }
        // Where everybody is to be told of an end, joins go with it.
        let may = !behind.iter().any(|(_, is_patient)| *is_patient)
            || self.joins.take(cx.now, JOINS_WAIT.get(), self.all.len());
        let due = behind.into_iter().filter(|(_, is_patient)| may || !is_patient);
        let due: Vec<SessionId> = due.map(|(id, _)| id).collect();
        self.push_to(cx, registry, presence, &due);
    }

    /// Joins that have waited for others are pushed with them. Asked at each step.
    pub(crate) fn push_what_waited(&mut self, cx: &mut Context, registry: &Registry, presence: &Presence) {
        if cx.now >= self.joins.deadline() {
            self.push(cx, registry, presence);
        }
    }

    /// When joins that wait are to be pushed.
    pub(crate) fn push_deadline(&self) -> Instant {
        self.joins.deadline()
    }

    fn push_to(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        sessions: &[SessionId],
    ) {
        let epoch = registry.epoch();
        let mut by_told: BTreeMap<Epoch, Vec<SessionId>> = BTreeMap::new();
        for id in sessions {
            if let Some(told) = self.all.get(id).and_then(|s| s.told).filter(|told| *told < epoch) {
                by_told.entry(told).or_default().push(*id);
            }
        }
        for (previous, to) in by_told {
            // Too long ago, or before a snapshot.
            let Some(changes) = self.recent.since(previous) else {
                to.into_iter().for_each(|id| self.send_whole(cx, registry, presence, id));
                continue;
            };
            for id in &to {
                let session = self.session(*id);
                session.told = Some(epoch);
                session.in_flight = true;
            }
            let message = Message::Session(SessionMessage::Changes { previous, epoch, changes });
            cx.want(Effect::Push { to, message });
        }
    }

    /// Says what a session was not told yet, whether a push is in flight or not. For an answer that must not come
    /// before the changes that led to it.
    pub(crate) fn flush(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        id: SessionId,
    ) {
        self.push_to(cx, registry, presence, &[id]);
    }

    /// What was pushed to a session is written: what has happened meanwhile may follow.
    pub(crate) fn drained(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        id: SessionId,
    ) {
        // It may have been closed while that was written.
        let Some(session) = self.all.get_mut(&id) else { return };
        session.in_flight = false;
        let is_urgent = session.told < Some(self.recent.urgent());
        if is_urgent || session.told >= Some(registry.epoch()) || self.joins.may(cx.now) {
            self.push_to(cx, registry, presence, &[id]);
        }
    }

    /// A ping came. With the answer goes what could wait for it.
    pub(crate) fn pinged(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        (id, leads): (SessionId, bool),
    ) {
        // Of members alone: strangers would make everybody slow.
        let every = pings::every(self.holders.len());
        let session = self.session(id);
        if session.wire == Wire::Json {
            return;
        }
        if std::mem::replace(&mut session.leads, leads) != leads {
            self.send(cx, id, SessionMessage::Leads(leads));
        }
        let session = self.session(id);
        if pings::is_news(session.ping_every, every) {
            session.ping_every = every;
            self.send(cx, id, SessionMessage::PingEvery(every));
        }
        // What is in flight is followed by the rest when it is written.
        let session = self.session(id);
        let Some(told) = session.told.filter(|told| *told < registry.epoch() && !session.in_flight) else {
            return;
        };
        session.told = Some(registry.epoch());
        self.send_changes_since(cx, registry, presence, (id, told));
    }

    /// A session asks for what has changed since `epoch`.
    pub(crate) fn send_changes_since(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        (id, epoch): (SessionId, Epoch),
    ) {
        match self.recent.since(epoch) {
            Some(changes) => {
                let to = registry.epoch();
                // What happens from now on is told as it happens, also to one that is not admitted again yet.
                self.session(id).told.get_or_insert(to);
                self.send(cx, id, SessionMessage::Changes { previous: epoch, epoch: to, changes });
            }
            None => self.send_whole(cx, registry, presence, id),
        }
    }

    // ---- whole views ----

    /// The members and their degrees, without whoever asks.
    pub(crate) fn send_list(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        (id, asker): (SessionId, Option<Address>),
    ) {
        let session = self.session(id);
        // A JSON program names itself in its request; a peer is known by its session.
        let wire = session.wire;
        let member = session.member;
        let asker = asker.or(member.map(|member| member.address));
        self.flush(cx, registry, presence, id);
        let mut roster = self.rosters.of(cx, registry, presence, wire);
        if asker.is_some_and(|asker| registry.at(asker).is_some()) {
            let mut others = roster.into_inner();
            others.members.retain(|(member, _)| Some(member.id.address) != asker);
            roster = others.into();
        }
        self.send(cx, id, SessionMessage::List(roster));
    }

    /// The whole view; changes follow from then on. Not counted as in flight: whatever changes next may follow it at
    /// once.
    pub(crate) fn send_whole(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        id: SessionId,
    ) {
        let session = self.session(id);
        session.told = Some(registry.epoch());
        let wire = session.wire;
        let ended = registry.ended().copied().collect();
        let whole = SessionMessage::Whole { roster: self.rosters.of(cx, registry, presence, wire), ended };
        self.send(cx, id, whole);
    }

    // ---- members ----

    /// How those members are that hold sessions here and have taken what was pushed to them.
    pub(crate) fn progress(&self) -> impl Iterator<Item = MemberProgress> {
        let settled = self.all.values().filter(|session| !session.in_flight);
        settled.filter_map(|session| {
            let address = session.member?.address;
            let epoch = session.told?;
            Some(MemberProgress { address, epoch, unwell: session.unwell })
        })
    }

    /// A member says that this session is its, and up to which epoch it was told: the rest follows.
    pub(crate) fn opened(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        (id, member, epoch): (SessionId, MemberId, Epoch),
    ) {
        self.bind(id, member);
        // Its own word, and it may be ahead of this registry: then it is pushed nothing until the registry is further.
        self.session(id).told = Some(epoch);
        if epoch < registry.epoch() {
            cx.count("sessions_behind");
        }
        self.push_to(cx, registry, presence, &[id]);
        self.tell_seeds(cx, registry, id);
    }

    /// Tells whoever asked to be registered that it is a member now, and who the others are.
    pub(crate) fn admitted(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        (id, member): (SessionId, MemberId),
    ) {
        // A death of the address's former life is told before the new life becomes visible here. The order in which
        // a batch of entries is told to sessions does not see to that (`routes/log`, `catch_up`): this line does.
        self.flush(cx, registry, presence, id);
        let session = self.session(id);
        assert!(
            session.told.is_none_or(|told| told >= registry.epoch()),
            "a life before the end of the former"
        );
        let wire = session.wire;
        let roster = self.rosters.of(cx, registry, presence, wire);
        self.bind(id, member);
        self.session(id).told = Some(roster.epoch);
        let admitted = Registration::Admitted { incarnation: member.incarnation, roster };
        self.send(cx, id, SessionMessage::Registered(admitted));
        self.tell_seeds(cx, registry, id);
    }

    /// Whether a session may be said to be this member's; if not, it is closed with the reason.
    #[must_use]
    pub(crate) fn may_open(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        id: SessionId,
        (member, life): (MemberId, Life),
    ) -> bool {
        if !self.names_cluster(id) {
            let problem = "the member did not send its cluster ID".to_owned();
            self.close(cx, id, CloseReason::Protocol(problem));
            return false;
        }
        // One who is admitted elsewhere and not yet here may open: a seed that has just started knows of nobody.
        let is_another = registry.member(member).is_some_and(|known| known.life != life);
        if is_another || !registry.may_be_member(member) {
            // By its epoch the peer tells whether this is about the life that it is by now.
            let end = registry.ended().rev().find(|ended| ended.id == member).map(|ended| ended.epoch);
            self.close(cx, id, CloseReason::Ended(end.unwrap_or(registry.epoch())));
            return false;
        }
        let bound = self.member_on(id);
        // Another life at the same address may take over: the program has been admitted anew on it.
        if bound.is_some_and(|bound| bound.address != member.address) {
            self.close(cx, id, CloseReason::Protocol("this session belongs to another member".to_owned()));
            return false;
        }
        true
    }

    // ---- the seeds ----

    /// Every peer is told of the seeds that vote, if they have changed. Once a batch of entries, after its last: a seed
    /// that catches up must not tell of voters that were replaced long ago, for peers would leave it for those.
    pub(crate) fn tell_seeds_to_all(&mut self, cx: &mut Context, registry: &Registry) {
        let since = registry.voters_changed_at();
        if std::mem::replace(&mut self.voters_told_at, since) == since {
            return;
        }
        let bound = self.all.iter().filter(|(_, session)| session.member.is_some());
        for id in bound.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.tell_seeds(cx, registry, id);
        }
    }

    /// A peer is told of the seeds that vote, where they are no longer those of its list.
    fn tell_seeds(&mut self, cx: &mut Context, registry: &Registry, id: SessionId) {
        let since = registry.voters_changed_at();
        let session = self.session(id);
        if session.wire != Wire::Native || session.seeds_told_at >= since {
            return;
        }
        session.seeds_told_at = since;
        let voters = registry.voters();
        let seats = || voters.iter().filter_map(|id| registry.seeds().get(id));
        let seeds = seats().map(|seat| seat.address.clone()).collect();
        let keys = seats().filter_map(|seat| Some((seat.address.clone(), seat.key?))).collect();
        self.send(cx, id, SessionMessage::Seeds { since, seeds, keys });
    }

    // ---- JSON programs ----

    /// After a snapshot: JSON has no word for a whole view, so such programs are told the difference.
    pub(crate) fn tell_json_difference(&mut self, cx: &mut Context, registry: &Registry, changes: &[Change]) {
        let epoch = registry.epoch();
        let mut told: Vec<(SessionId, Epoch)> = Vec::new();
        for (id, session) in self.all.iter_mut().filter(|(_, session)| session.wire == Wire::Json) {
            if let Some(previous) = session.told {
                session.told = Some(epoch);
                told.push((*id, previous));
            }
        }
        for (id, previous) in told {
            // What waited behind a push is in the snapshot, too, and in no difference.
            let changes = self.recent.since(previous).unwrap_or_else(|| changes.to_vec());
            self.send(cx, id, SessionMessage::Changes { previous, epoch, changes });
        }
    }

    /// A JSON program ignores the news of its own end: its sessions are closed with it.
    pub(crate) fn close_ended_json(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        changes: &[Change],
    ) {
        for change in changes {
            let (Event::Died(member, _) | Event::Left(member)) = &change.event else {
                // A life that another replaces has its sessions' connections closed by the program itself.
                continue;
            };
            for id in self.of(*member) {
                if self.session(id).wire == Wire::Json {
                    self.flush(cx, registry, presence, id);
                    self.close(cx, id, CloseReason::Ended(change.epoch));
                }
            }
        }
    }
}
