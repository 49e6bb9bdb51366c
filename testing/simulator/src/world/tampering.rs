//! Applies injected bugs to messages, entries and effects. See [`crate::plan::injected_bug`].

use std::sync::Arc;
use std::time::Duration;

use coterie_common::message::{
    CloseReason, LinkMessage, MeshMessage, OwnRequest, OwnWish, Roster, RumorId, SessionMessage, Subject,
    Vote,
};
use coterie_common::{Change, Event, Finding, MemberId, Message, Why};
use coterie_peer::core::{Effect, Peer};
use coterie_seed::core::Entry;
use coterie_seed::core::entry::Body;

use super::World;
use crate::model::host::Host;
use crate::plan::planted_bug::PlantedBug;

/// The assumed delay of a grant, for the bug that counts a lease from the grant's arrival.
const SLOW_ANSWER: Duration = Duration::from_millis(300);

impl World {
    /// Applies the injected bug to a message. Returns `None` if the bug drops it.
    pub(super) fn tampered(&self, id: u64, from: Host, message: Message) -> Option<Message> {
        let Some(planted_bug) = self.plan.planted_bug else { return Some(message) };
        match message {
            Message::Link(message) => tampered_link(planted_bug, from, message).map(Message::Link),
            Message::Session(message) => {
                self.tampered_session(planted_bug, id, from, message).map(Message::Session)
            }
            Message::Mesh(MeshMessage::Vote(mut reply)) => {
                if let Subject::Death(dead) = reply.vote.subject
                    && self.votes_without_probe(planted_bug, dead)
                {
                    reply.refusal = None;
                    reply.vote.finding = Finding::Silent;
                }
                let is_kept = reply.refusal.as_ref().is_some_and(|refusal| refusal.why == Why::Promised);
                if is_kept && ignores_grant(planted_bug, &reply.vote) {
                    reply.refusal = None;
                }
                Some(Message::Mesh(MeshMessage::Vote(reply)))
            }
            Message::Close(CloseReason::Duplicate)
                if planted_bug == PlantedBug::DuplicatesEndWithoutAWord =>
            {
                None
            }
            Message::Pong { life, address, incarnation, ready, .. }
                if planted_bug == PlantedBug::PongsAnswerNothing && life.is_some() =>
            {
                Some(Message::Pong { nonce: 0, life, address, incarnation, ready })
            }
            Message::Close(_)
                if planted_bug == PlantedBug::RemovedAreNotTold && matches!(from, Host::Seed(_)) =>
            {
                None
            }
            other => Some(other),
        }
    }

    /// Returns whether the injected bug makes seeds vote for the death of `dead` regardless of their probes.
    fn votes_without_probe(&self, planted_bug: PlantedBug, dead: MemberId) -> bool {
        match planted_bug {
            PlantedBug::VoteWithoutProbe | PlantedBug::SleepersAreBelieved => true,
            PlantedBug::DoubtsNameAddresses => self.checker.truth().has_another_life(dead),
            _ => false,
        }
    }

    fn tampered_session(
        &self,
        planted_bug: PlantedBug,
        id: u64,
        from: Host,
        mut message: SessionMessage,
    ) -> Option<SessionMessage> {
        match (planted_bug, &mut message) {
            (PlantedBug::NobodyMends, SessionMessage::Dial(_))
            | (PlantedBug::RejectionsAreNotTold, SessionMessage::Rejected { .. })
            | (
                PlantedBug::TagsAreForgotten,
                SessionMessage::Own(OwnRequest { wish: OwnWish::Update(_), .. }),
            ) => {
                return None;
            }
            (PlantedBug::PushLeavesOneOut, SessionMessage::Changes { changes, .. }) if changes.len() > 1 => {
                changes.pop();
            }
            (PlantedBug::SessionsMix, SessionMessage::Cluster(named)) => {
                let seed = self.traffic.connections.get(id).map(|connection| connection.ends[1].host);
                if let Some(Host::Seed(seed)) = seed {
                    let of_seed = self.seeds[seed].replica.history().map(|history| history.cluster);
                    let of_peers = self.checker.truth().registry().cluster();
                    *named = if matches!(from, Host::Peer(_)) { of_seed } else { of_peers };
                }
            }
            (PlantedBug::DoubtsNameAddresses, SessionMessage::Report(report)) => {
                let there = self.checker.truth().registry().at(report.dead.address);
                report.dead = there.map_or(report.dead, |member| member.id);
            }
            (PlantedBug::EndedComeBack, SessionMessage::Changes { epoch, changes, .. }) => {
                let died = changes.iter().find_map(|change| match &change.event {
                    Event::Died(id, _) => self.checker.revenant(*id),
                    Event::Joined(_) | Event::Replaced { .. } | Event::Left(_) | Event::Updated(_) => None,
                });
                changes.extend(
                    died.map(|member| Change { epoch: *epoch, event: Event::Joined(Arc::new(member)) }),
                );
            }
            (PlantedBug::RemovalsNameAddresses, SessionMessage::Changes { changes, .. }) => {
                removals_name_addresses(changes);
            }
            (PlantedBug::HistoryIsNotChecked, SessionMessage::Confirmed { epoch, is_member, .. }) => {
                epoch.0 = u64::MAX;
                *is_member = true;
            }
            (
                PlantedBug::HistoryIsNotChecked | PlantedBug::ListsAreNotCompared,
                SessionMessage::List(roster),
            ) => {
                let view = self.peer_on(id)?.view();
                let members = view.members().map(|member| (Arc::clone(member), 0)).collect();
                *roster = Roster { epoch: view.epoch, members }.into();
            }
            (PlantedBug::ReadsAreStale, SessionMessage::Confirmed { epoch, .. }) => {
                epoch.0 = epoch.0.saturating_sub(1);
            }
            (PlantedBug::ReadsDenyMembership, SessionMessage::Confirmed { epoch, is_member, .. }) => {
                epoch.0 = u64::MAX;
                *is_member = false;
            }
            (PlantedBug::VotersPromise, SessionMessage::Lease(lease)) => {
                let member = self.member_on(id).map(|member| member.incarnation);
                lease.promised = lease.promised.or(member);
            }
            (PlantedBug::LeasesCountFromTheAnswer, SessionMessage::Lease(lease)) => {
                let peer = self.traffic.connections.get(id).map(|connection| connection.ends[0].host);
                if let Some(Host::Peer(peer)) = peer {
                    // The nonce is the time from which the peer counts the lease.
                    lease.nonce = self.peers[peer].local(self.now + SLOW_ANSWER).as_nanos();
                }
            }
            (PlantedBug::RemovedAreNotTold, SessionMessage::Changes { changes, .. }) => {
                let peer =
                    self.traffic.connections.get(id).map(|connection| connection.ends[0].host.address());
                changes.retain(
                    |change| !matches!(&change.event, Event::Died(id, _) if Some(id.address) == peer),
                );
            }
            _ => {}
        }
        Some(message)
    }

    /// Returns the member ID that the peer of a session believes it has.
    fn member_on(&self, id: u64) -> Option<MemberId> {
        self.peer_on(id)?.member()
    }

    /// Returns the peer that opened a session.
    fn peer_on(&self, id: u64) -> Option<&Peer> {
        let Host::Peer(peer) = self.traffic.connections.get(id)?.ends[0].host else { return None };
        self.peers[peer].core.as_ref()
    }

    /// Applies the injected bug to a proposed entry. Returns `None` if the bug drops it.
    pub(super) fn tampered_entry(&self, mut entry: Entry) -> Option<Entry> {
        match (self.plan.planted_bug, &mut entry.body) {
            (Some(PlantedBug::StagesReversed), Body::Deaths(verdicts)) => {
                for verdict in verdicts {
                    std::mem::swap(&mut verdict.stages.opened, &mut verdict.stages.proposed);
                }
            }
            (Some(PlantedBug::AbsenceIsIgnored), Body::Deaths(verdicts)) => {
                verdicts.retain(|verdict| verdict.reporter.is_some());
                if verdicts.is_empty() {
                    return None;
                }
            }
            _ => {}
        }
        Some(entry)
    }
}

/// Returns whether the injected bug lets a seed cast `vote` although it has granted the member a lease.
fn ignores_grant(planted_bug: PlantedBug, vote: &Vote) -> bool {
    match (planted_bug, &vote.subject) {
        (PlantedBug::PromisesAreBroken, _) | (PlantedBug::JoinsIgnoreLeases, Subject::Admission { .. }) => {
            true
        }
        (PlantedBug::RefusalsEndLeases, Subject::Death(_)) => vote.finding != Finding::Silent,
        _ => false,
    }
}

/// Removes from a peer's effects what the injected bug hides from the application.
pub(super) fn tamper_with_reports(planted_bug: Option<PlantedBug>, effects: &mut Vec<Effect>) {
    effects.retain_mut(|effect| match (planted_bug, effect) {
        (Some(PlantedBug::ResetsAreNotReported), Effect::EpochsReset) => false,
        (Some(PlantedBug::UpdatesAreNotReported), Effect::Changed { changes, .. }) => {
            changes.retain(|change| !matches!(change.event, Event::Updated(_)));
            true
        }
        _ => true,
    });
}

/// Redirects each death in a push to a member that joins at the same address later in that push.
fn removals_name_addresses(changes: &mut [Change]) {
    let joined_after = |changes: &[Change], address| {
        changes.iter().find_map(|change| match &change.event {
            Event::Joined(new) if new.id.address == address => Some(new.id),
            Event::Joined(_)
            | Event::Replaced { .. }
            | Event::Left(_)
            | Event::Died(..)
            | Event::Updated(_) => None,
        })
    };
    for place in 0..changes.len() {
        let (before, after) = changes.split_at_mut(place + 1);
        let Event::Died(dead, _) = &mut before[place].event else { continue };
        if let Some(new) = joined_after(after, dead.address) {
            *dead = new;
            changes[place..].rotate_left(1);
        }
    }
}

fn tampered_link(planted_bug: PlantedBug, from: Host, mut message: LinkMessage) -> Option<LinkMessage> {
    match (planted_bug, &mut message) {
        (PlantedBug::EveryHelloMends, LinkMessage::Hello { mending, .. }) => *mending = true,
        (PlantedBug::SleepersAreBelieved, LinkMessage::SuspectResponse { alive, .. }) => *alive = false,
        (PlantedBug::GossipRenumbered, LinkMessage::Gossip(rumor)) if rumor.origin != from.address() => {
            rumor.sequence += 1_000;
            rumor.id = RumorId::of(rumor.origin, rumor.incarnation, rumor.sequence, &rumor.content);
        }
        (PlantedBug::GossipNotPassedOn, LinkMessage::Gossip(rumor)) if rumor.origin != from.address() => {
            return None;
        }
        _ => {}
    }
    Some(message)
}
