//! Derives the events of an entry by comparing the registry before and after it.

mod instances;

use std::collections::BTreeMap;

use coterie_common::history::{
    Actor, Claims, ClusterEvent, EventCause, EventKind, HistoryEvent, MemberEvent, Moment, UpdateKind,
};
use coterie_common::wire::message::{Note, OwnAction, OwnRequest, SeedId};
use coterie_common::{Epoch, Event, Incarnation, MemberId, Program, Restriction, Timestamp, Version};

use super::History;
use crate::core::entry::{Applied, Body, Entry, Outcome};
use crate::core::registry::Registry;
use crate::core::registry::replay::Rule;
use instances::MemberServices;

/// The maximum size of an operator's address and of a seed's name in an actor, in bytes.
const ACTOR_TEXT_BYTES_MAX: usize = 300;

/// What the events need from the registry before an entry.
#[derive(Default)]
pub(in crate::core::registry) struct Before {
    version: Version,
    had_large_views: bool,
    /// The services of each member that the entry may change or remove.
    services: Vec<MemberServices>,
    /// The name of the token of the entry's author.
    token: Option<String>,
    /// The address of the seed that the entry removes.
    removed_seed: Option<String>,
}

/// Adds the events of one entry to the history.
struct Recorder<'a> {
    history: &'a mut History,
    moment: Moment,
    /// The request, if the entry is a member's own.
    request: Option<&'a OwnRequest>,
    actor: Option<Box<Actor>>,
}

impl Recorder<'_> {
    /// Adds an event. `subjects` are the keys under which the member's claim about it can be, in order.
    fn push(&mut self, kind: EventKind, cause: EventCause, subjects: &[&str]) {
        self.push_work(kind, cause, subjects, None);
    }

    /// Like `push`, for an event that may concern a `program`.
    fn push_work(
        &mut self,
        kind: EventKind,
        cause: EventCause,
        subjects: &[&str],
        program: Option<&Program>,
    ) {
        let (claim, actor, program) =
            (self.claim(subjects), self.actor.clone(), program.cloned().map(Box::new));
        self.history.push(self.moment, &HistoryEvent { kind, cause, claim, actor, program });
    }

    #[inline]
    fn claim(&self, subjects: &[&str]) -> Option<String> {
        let claims = self.request.map(|request| &request.claims).filter(|claims| claims.is_valid())?;
        subjects.iter().find_map(|subject| claims.get(subject)).cloned()
    }

    fn push_member(&mut self, member: MemberId, event: MemberEvent, body: &Body) {
        let cause = match (event, body) {
            (MemberEvent::Replaced, _) => {
                let successor = MemberId { incarnation: Incarnation(self.moment.epoch.0), ..member };
                EventCause::Member(successor, MemberEvent::Joined)
            }
            (MemberEvent::ExitProved(_), _) => EventCause::Seeds,
            (_, Body::Join { .. } | Body::Own(_)) => EventCause::Own,
            (_, Body::Revoke(_)) => EventCause::Operator,
            _ => EventCause::Seeds,
        };
        // Every join comes here. `push` would copy the kind, which is large.
        let (claim, actor) = (self.claim(&[Claims::MEMBER]), self.actor.clone());
        let event =
            HistoryEvent { kind: EventKind::Member(member, event), cause, claim, actor, program: None };
        self.history.push(self.moment, &event);
    }
}

fn name_of(restriction: Option<&Restriction>) -> Option<String> {
    restriction?.name.clone()
}

impl Registry {
    /// Reads what [`record_history`](Self::record_history) needs. Call it before applying `body`.
    pub(in crate::core::registry) fn before_entry(&self, body: &Body) -> Before {
        let mut before =
            Before { version: self.version, had_large_views: self.has_large_views, ..Before::default() };
        if !Rule::History.applies_at(self.version) {
            return before;
        }
        let services = |member| MemberServices::of(self, member);
        match body {
            Body::Own(request) => {
                let token = self.known_tokens.members().get(&request.member().address);
                let token = token.and_then(|id| self.known_tokens.get(*id));
                before.token = token.and_then(|it| name_of(it.restriction.as_deref()));
                before.services.push(services(request.member()));
            }
            Body::Join { joiner, replaces, .. } => {
                before.token = joiner.token.as_ref().and_then(|it| name_of(it.restriction.as_deref()));
                if *replaces != Incarnation::NONE {
                    before
                        .services
                        .push(services(MemberId { address: joiner.address, incarnation: *replaces }));
                }
            }
            Body::Deaths(records) => before.services.extend(records.iter().map(|it| services(it.dead))),
            Body::Reachability(records) => {
                before.services.extend(records.iter().map(|it| services(it.change.member)));
            }
            Body::Revoke(revocation) => before.services.extend(revocation.revoked.member().map(services)),
            Body::SeedRemove(seed) | Body::SeedRemoveKeepingTokens(seed) => {
                before.removed_seed = Some(self.seed_name(*seed));
            }
            _ => {}
        }
        before
    }

    /// Adds the events of the entry at `index`, which is applied.
    pub(in crate::core::registry) fn record_history(
        &mut self,
        index: u64,
        entry: &Entry,
        before: Before,
        outcome: &Outcome,
    ) {
        let (leaders, shards) =
            (self.elections.take_changes(), self.records.take_shard_changes(index, &self.programs));
        if !Rule::History.applies_at(self.version) {
            return;
        }
        let (moment, body) = (Moment { epoch: Epoch(index), at: entry.at }, &entry.body);
        self.history.starts.get_or_insert(moment);
        let of_cluster = self.cluster_event(body, &before, &outcome.applied);
        let next = if let Body::Actor(actor) = body { valid_actor(actor) } else { None };
        let previous = std::mem::replace(&mut self.history.next_actor, next);
        let named = match body {
            Body::Note(note) => match &**note {
                Note::Backup(actor) | Note::Upgrade(_, actor) => valid_actor(actor),
                Note::Token(..)
                | Note::OtherToken(..)
                | Note::Leader(..)
                | Note::Outage(_)
                | Note::LeasesStopped(_)
                | Note::LeasesResumed => None,
            },
            _ => previous,
        };
        let actor = match &of_cluster {
            Some((_, EventCause::Operator)) => named,
            Some(_) | None => {
                before.token.map(|name| Box::new(Actor { token: Some(name), ..Actor::default() }))
            }
        };
        let request = if let Body::Own(request) = body { Some(request) } else { None };
        let mut recorder = Recorder { history: &mut self.history, moment, request, actor };
        if let Some((event, cause)) = of_cluster {
            recorder.push(EventKind::Cluster(event), cause, &[]);
        }
        let exits = (!entry.extensions.is_empty()).then(|| entry.exits());
        for_each_member_event(body, outcome, |member, event| {
            if let Some(exits) = &exits
                && matches!(event, MemberEvent::Died(..) | MemberEvent::Replaced)
                && let Some(witness) = exits.get(&member)
            {
                recorder.push_member(member, MemberEvent::ExitProved(*witness), body);
            }
            recorder.push_member(member, event, body);
        });
        // A program's own changes of its tags have no claim.
        if let Some(OwnRequest { action: OwnAction::Update(update), claims, .. }) = request
            && Rule::StatedCauses.applies_at(self.version)
            && !claims.is_empty()
            && !outcome.changes.is_empty()
        {
            recorder.push_member(update.member, MemberEvent::Retagged, body);
        }
        // Most joins end here.
        if before.services.is_empty() && leaders.is_empty() && shards.is_empty() {
            return;
        }
        let actor = recorder.actor;
        let after: Vec<_> = before.services.iter().map(|it| MemberServices::of(self, it.member)).collect();
        let mut recorder = Recorder { history: &mut self.history, moment, request, actor };
        let mut members = BTreeMap::new();
        for_each_member_event(body, outcome, |member, event| _ = members.insert(member, event));
        let cause_of = |member: MemberId, update: UpdateKind| {
            members
                .get(&member)
                .map_or(EventCause::Update(member, update), |it| EventCause::Member(member, *it))
        };
        for (old, new) in before.services.iter().zip(&after) {
            instances::record(&mut recorder, old, new, cause_of(old.member, UpdateKind::Services), body);
        }
        for (election, former) in leaders {
            let leader = self.elections.queues().get(&election).and_then(|queue| queue.first());
            let cause = match (former, leader) {
                (Some(former), _) if has_failed(request, former.number) => {
                    cause_of(former.member, UpdateKind::Failed)
                }
                (Some(former), _) => cause_of(former.member, UpdateKind::Ended),
                (None, Some(leader)) => cause_of(leader.member, UpdateKind::Started),
                (None, None) => continue,
            };
            let subjects: &[&str] = if former.is_some() { &[&election] } else { &[] };
            let program = leader.and_then(|it| self.programs.of_campaign(it));
            let (leader, former) = (leader.map(|it| (it.member, it.token)), former.map(|it| it.member));
            recorder.push_work(
                EventKind::Leader { election: election.clone(), leader, former },
                cause,
                subjects,
                program,
            );
        }
        for it in shards {
            let cause = it.cause.map_or(EventCause::Seeds, |(member, update)| cause_of(member, update));
            let kind = EventKind::Shards { group: it.group.clone(), change: it.change, shards: it.shards };
            let program = it.candidate.and_then(|id| self.programs.of_candidacy(id));
            recorder.push_work(kind, cause, &[&it.group, Claims::MEMBER], program);
        }
    }

    /// Adds the event with which the cluster continues under a new ID at `index`. It stands for all that ends with it.
    pub(in crate::core::registry) fn record_succession(
        &mut self,
        index: u64,
        now: Timestamp,
        event: ClusterEvent,
    ) {
        drop((self.elections.take_changes(), self.records.take_shard_changes(index, &self.programs)));
        let moment = Moment { epoch: Epoch(index), at: now };
        self.history.starts.get_or_insert(moment);
        self.history.next_actor = None;
        let seed = self.seeds.values().next().map(|it| it.address.clone());
        let actor = Some(Box::new(Actor { seed, ..Actor::default() }));
        let mut recorder = Recorder { history: &mut self.history, moment, request: None, actor };
        recorder.push(EventKind::Cluster(event), EventCause::Operator, &[]);
    }

    fn cluster_event(
        &self,
        body: &Body,
        before: &Before,
        applied: &Applied,
    ) -> Option<(ClusterEvent, EventCause)> {
        let event = match body {
            _ if matches!(applied, Applied::Rejected(_)) => return None,
            Body::Bootstrap { .. } => return Some((ClusterEvent::Started, EventCause::Seeds)),
            Body::Secure(_) => return Some((ClusterEvent::Secured, EventCause::Seeds)),
            Body::SeedKey { seed, .. } => {
                return Some((ClusterEvent::SeedKeyChanged(self.seed_name(*seed)), EventCause::Seeds));
            }
            Body::Upgrade(version) if before.version < *version => ClusterEvent::Upgraded(*version),
            Body::Note(note) => match **note {
                Note::Backup(_) => ClusterEvent::BackedUp,
                Note::Upgrade(version, _) => ClusterEvent::UpgradeRequested(version),
                Note::Leader(seed, term) => {
                    return Some((ClusterEvent::SeedLeader(self.seed_name(seed), term), EventCause::Seeds));
                }
                Note::Outage(ref outage) => {
                    let mut outage = outage.clone();
                    outage.restarted = self.seeds_among(&outage.restarted);
                    outage.stalled = self.seeds_among(&outage.stalled);
                    outage.extensions = coterie_common::Extensions::default();
                    return Some((ClusterEvent::Outage(outage), EventCause::Seeds));
                }
                Note::LeasesStopped(ref seeds) => {
                    return Some((ClusterEvent::LeasesStopped(self.seeds_among(seeds)), EventCause::Seeds));
                }
                Note::LeasesResumed => return Some((ClusterEvent::LeasesResumed, EventCause::Seeds)),
                Note::Token(..) | Note::OtherToken(..) => return None,
            },
            Body::LargeViews if !before.had_large_views => ClusterEvent::LargeViewsEnabled,
            Body::SeedAdd { address, replaces: None, .. } => ClusterEvent::SeedAdded(address.clone()),
            Body::SeedAdd { address, .. } => ClusterEvent::SeedReplaced(address.clone()),
            Body::SeedRemove(_) | Body::SeedRemoveKeepingTokens(_) => {
                ClusterEvent::SeedRemoved(before.removed_seed.clone()?)
            }
            Body::Revoke(revocation) => ClusterEvent::Revocation {
                seed: self.seed_name(revocation.seed),
                revoked: revocation.revoked,
                is_in_effect: self.missing_to_revoke(revocation.revoked) == 0,
            },
            _ => return None,
        };
        Some((event, EventCause::Operator))
    }

    fn seed_name(&self, seed: SeedId) -> String {
        self.seeds.get(&seed).map_or_else(|| seed.to_string(), |record| record.address.clone())
    }
}

/// Returns `actor`, unless a faulty seed has made it too large.
fn valid_actor(actor: &Actor) -> Option<Box<Actor>> {
    let mut texts = [&actor.address, &actor.seed, &actor.token].into_iter().flatten();
    texts.all(|text| text.len() <= ACTOR_TEXT_BYTES_MAX).then(|| Box::new(actor.clone()))
}

fn has_failed(request: Option<&OwnRequest>, campaign: u64) -> bool {
    request.is_some_and(
        |it| matches!(&it.action, OwnAction::FailedCampaigns { failed, .. } if failed.contains(&campaign)),
    )
}

/// Calls `visit` for each change of a member that an entry has made, except a drain.
fn for_each_member_event(body: &Body, outcome: &Outcome, mut visit: impl FnMut(MemberId, MemberEvent)) {
    for change in &outcome.changes {
        match (&change.event, body) {
            (Event::Joined(new), _) => visit(new.id, MemberEvent::Joined),
            (Event::Replaced { old, new }, _) => {
                visit(*old, MemberEvent::Replaced);
                visit(new.id, MemberEvent::Joined);
            }
            (Event::Left(member), Body::Revoke(_)) => visit(*member, MemberEvent::Revoked),
            (Event::Left(member), _) => visit(*member, MemberEvent::Left),
            (Event::Died(member, certainty), Body::Deaths(records)) => {
                if let Some(record) = records.iter().find(|it| it.dead == *member) {
                    visit(*member, MemberEvent::Died(record.cause, *certainty));
                }
            }
            (Event::Died(..) | Event::Updated(_), _) => {}
        }
    }
    match (&outcome.applied, body) {
        (Applied::CampaignsEnded, Body::Lapse { lapse, .. }) => visit(lapse.member, MemberEvent::NoLease),
        (Applied::ReachabilityChanged(changes), _) => {
            for change in changes {
                visit(
                    change.member,
                    if change.is_reachable { MemberEvent::Reachable } else { MemberEvent::Unreachable },
                );
            }
        }
        _ => {}
    }
}
