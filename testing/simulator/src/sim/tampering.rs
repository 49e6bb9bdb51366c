//! Applies injected bugs to messages, entries and effects (see [`crate::plan::injected_bug`]), and corrupts messages.

use std::sync::Arc;
use std::time::Duration;

use coterie_common::state::record::{Record, RecordUpdate, TopicChanges};
use coterie_common::wire::codec::{from_bytes, to_bytes};
use coterie_common::wire::message::{
    BallotId, CloseReason, Lapse, LinkMessage, MeshMessage, OwnAction, OwnRequest, Roster, RumorId,
    SessionMessage, Subject, SyncMessage, Vote,
};
use coterie_common::{
    Address, Amounts, Change, Event, Finding, MemberId, Message, Scope, Version, VersionRange,
};
use coterie_peer::core::{CampaignState, Effect, Peer};
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Entry, Input, Payload};
use rand::RngExt;

use super::Simulation;
use super::failure_tampering::{tamper_with_marks, without_ignored};
use crate::model::host::Host;
use crate::plan::injected_bug::InjectedBug;

/// The assumed delay of a grant, for the bug that counts a lease from the grant's arrival.
const SLOW_ANSWER: Duration = Duration::from_millis(300);

/// The first campaign number of the copies that an injected bug adds to an update.
const COPIES_FROM: u64 = 1_000_000;

/// The number of intact messages per corrupted message.
const INTACT_PER_CORRUPT: u32 = 4;

/// The wire encoding of `u64::MAX`.
const ENCODED_U64_MAX: [u8; 9] = [0xfd, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];

impl Simulation {
    /// Applies the injected bug to a message. Returns `None` if the bug drops it.
    pub(super) fn tamper_with_message(&self, id: u64, from: Host, message: Message) -> Option<Message> {
        let Some(bug) = self.plan.injected_bug else { return Some(message) };
        match message {
            Message::Link(message) => tamper_with_link(bug, from, message).map(Message::Link),
            Message::Session(message) => {
                self.tamper_with_session(bug, id, from, message).map(Message::Session)
            }
            Message::Mesh(MeshMessage::Vote(mut reply)) => {
                if let Subject::Death(dead) = reply.vote.subject
                    && self.votes_without_probe(bug, dead)
                {
                    reply.rejection = None;
                    reply.vote.finding = Finding::Silent;
                }
                if reply.waits_for_lease() && ignores_grant(bug, &reply.vote) {
                    (reply.rejection, reply.age_ms) = (None, 0);
                } else if reply.waits_for_lease() && bug == InjectedBug::VotesOmitGrantEnd {
                    reply.age_ms = 0;
                }
                Some(Message::Mesh(MeshMessage::Vote(reply)))
            }
            Message::Close(CloseReason::Duplicate) if bug == InjectedBug::DuplicateLinkClosedSilently => None,
            Message::Pong { run_id, address, incarnation, ready, .. }
                if bug == InjectedBug::PongsMatchNoPing && run_id.is_some() =>
            {
                Some(Message::Pong { nonce: 0, run_id, address, incarnation, ready })
            }
            Message::Close(_) if bug == InjectedBug::RemovalNotSent && matches!(from, Host::Seed(_)) => None,
            Message::Versions(mut build)
                if bug == InjectedBug::PeersStateOneVersion && matches!(from, Host::Peer(_)) =>
            {
                build.versions.min = build.versions.max;
                Some(Message::Versions(build))
            }
            other => Some(other),
        }
    }

    /// Applies the injected bug to the input of a seed's core. An input that the bug drops becomes a wake-up.
    pub(super) fn tamper_with_seed_input(&self, index: usize, mut input: Input) -> Input {
        let Some(bug) = self.plan.injected_bug else { return input };
        let is_old = |peer: Address| {
            let cluster_version = self.checker.truth().registry().version();
            Host::at(peer).is_some_and(|peer| self.max_version(peer) < cluster_version)
        };
        match (bug, &mut input) {
            (InjectedBug::SeedsAssumeLatestVersion, Input::SeedVersions { versions, .. }) => {
                *versions = VersionRange::up_to(Version::LATEST);
            }
            (InjectedBug::SeedVersionsIgnored, Input::SeedVersions { .. }) => return Input::Wake,
            (InjectedBug::UpgradeSkipped, Input::Committed(commits)) if index == 0 => {
                for commit in commits {
                    if matches!(commit.payload, Payload::Entry(Entry { body: Body::Upgrade(_), .. })) {
                        commit.payload = Payload::Blank;
                    }
                }
            }
            (InjectedBug::OldPeersNotUnderstood, Input::Session { session, .. })
                if self.peer_on(session.0).is_some_and(|peer| is_old(peer.address())) =>
            {
                return Input::Wake;
            }
            (InjectedBug::OldPeersNotUnderstood, Input::Probed { target, finding, .. })
                if is_old(target.address) =>
            {
                *finding = Finding::Silent;
            }
            _ => {}
        }
        input
    }

    /// Returns whether the injected bug makes seeds vote for the death of `dead` regardless of their probes.
    fn votes_without_probe(&self, bug: InjectedBug, dead: MemberId) -> bool {
        match bug {
            InjectedBug::VoteWithoutProbe | InjectedBug::StalledReporterTrusted => true,
            InjectedBug::SuspicionsIgnoreIncarnation => self.checker.truth().has_other_removed_member(dead),
            _ => false,
        }
    }

    fn tamper_with_session(
        &self,
        bug: InjectedBug,
        id: u64,
        from: Host,
        mut message: SessionMessage,
    ) -> Option<SessionMessage> {
        match (bug, &mut message) {
            (InjectedBug::OverlayRepairsDropped, SessionMessage::Dial(_))
            | (InjectedBug::RejectionNotSent, SessionMessage::Rejected { .. })
            | (
                InjectedBug::TagUpdatesDropped,
                SessionMessage::Own(OwnRequest { action: OwnAction::Update(_), .. }),
            ) => {
                return None;
            }
            (InjectedBug::PushLeavesOneOut, SessionMessage::Changes { changes, .. }) if changes.len() > 1 => {
                changes.pop();
            }
            (InjectedBug::ForeignSessionAccepted, SessionMessage::Cluster(named)) => {
                let seed = self.traffic.connections.get(id).map(|connection| connection.ends[1].host);
                if let Some(Host::Seed(seed)) = seed {
                    let of_seed = self.seeds[seed].replica.history().map(|history| history.cluster);
                    let of_peers = self.checker.truth().registry().cluster();
                    *named = if matches!(from, Host::Peer(_)) { of_seed } else { of_peers };
                }
            }
            (InjectedBug::SuspicionsIgnoreIncarnation, SessionMessage::Report(report)) => {
                let there = self.checker.truth().registry().at(report.dead.address);
                report.dead = there.map_or(report.dead, |member| member.id);
            }
            (InjectedBug::DeadMemberResurrected, SessionMessage::Changes { epoch, changes, .. }) => {
                let died = changes.iter().find_map(|change| match &change.event {
                    Event::Died(id, _) => self.checker.resurrected_member(*id),
                    Event::Joined(_) | Event::Replaced { .. } | Event::Left(_) | Event::Updated(_) => None,
                });
                changes.extend(
                    died.map(|member| Change { epoch: *epoch, event: Event::Joined(Arc::new(member)) }),
                );
            }
            (InjectedBug::RemovalsIgnoreIncarnation, SessionMessage::Changes { changes, .. }) => {
                redirect_removals(changes);
            }
            (InjectedBug::HistoryIsNotChecked, SessionMessage::Confirmed { epoch, is_member, .. }) => {
                epoch.0 = u64::MAX;
                *is_member = true;
            }
            (
                InjectedBug::HistoryIsNotChecked | InjectedBug::ListsAreNotCompared,
                SessionMessage::List(roster),
            ) => {
                let view = self.peer_on(id)?.view();
                let members = view.members().map(|member| (Arc::clone(member), 0)).collect();
                *roster = Roster { epoch: view.epoch, members }.into();
            }
            (InjectedBug::ReadsAreStale, SessionMessage::Confirmed { epoch, .. }) => {
                epoch.0 = epoch.0.saturating_sub(1);
            }
            (InjectedBug::ReadsDenyMembership, SessionMessage::Confirmed { epoch, is_member, .. }) => {
                epoch.0 = u64::MAX;
                *is_member = false;
            }
            (InjectedBug::GrantsIgnoreVotes, SessionMessage::Lease(lease)) => {
                let member = self.member_on(id).map(|member| member.incarnation);
                lease.granted = lease.granted.or(member);
            }
            (InjectedBug::GrantsPrecedeRecord, SessionMessage::Lease(lease)) => {
                let is_plain =
                    |member: &MemberId| self.checker.truth().registry().lease_limit(*member).is_none();
                lease.granted =
                    lease.granted.or(self.member_on(id).filter(is_plain).map(|member| member.incarnation));
            }
            (InjectedBug::GrantsExceedRecord, SessionMessage::Lease(lease)) => {
                lease.time = self.checker.truth().registry().lease().max(lease.time);
            }
            (InjectedBug::LeaseStartsAtGrant, SessionMessage::Lease(lease)) => {
                let peer = self.traffic.connections.get(id).map(|connection| connection.ends[0].host);
                if let Some(Host::Peer(peer)) = peer {
                    // The nonce is the time from which the peer counts the lease.
                    lease.nonce = self.peers[peer].local(self.now + SLOW_ANSWER).as_nanos();
                }
            }
            (InjectedBug::CatalogLeavesOneOut, SessionMessage::Catalog(update)) => {
                Arc::make_mut(update).members.pop();
            }
            (InjectedBug::CatalogLeavesOneOut, SessionMessage::Instances(_)) => return None,
            (
                InjectedBug::DrainsDropped,
                SessionMessage::Own(OwnRequest { action: OwnAction::Services(update), .. }),
            ) if update.advertisement.is_draining => return None,
            (InjectedBug::GrantsShareToken, SessionMessage::Topic(update)) => {
                let (TopicChanges::ShardGroup(changes) | TopicChanges::ShardGroupWithPrograms(changes, _)) =
                    &mut Arc::make_mut(update).changes;
                changes.owned.iter_mut().flat_map(|(_, grants)| grants).for_each(|grant| grant.token = 1);
            }
            (InjectedBug::QuotasIgnored, SessionMessage::Register(joiner)) => {
                if let Host::Peer(peer) = from
                    && let Some(team) = self.team_of(peer)
                {
                    let scope = Scope { quotas: Amounts::default_limits(), ..team.scope.clone() };
                    joiner.token = self.sign_scope(team.signer, scope).map(Box::new);
                }
            }
            (InjectedBug::ShardPushLeavesOneOut, SessionMessage::Topic(update))
                if update.previous.is_some() =>
            {
                let (TopicChanges::ShardGroup(changes) | TopicChanges::ShardGroupWithPrograms(changes, _)) =
                    &mut Arc::make_mut(update).changes;
                changes.owned.pop();
            }
            (
                InjectedBug::ReleasesDropped,
                SessionMessage::Own(OwnRequest {
                    action: OwnAction::Record(RecordUpdate { record: Record::ShardGroups(candidacies), .. }),
                    ..
                }),
            ) if candidacies.iter().any(|it| !it.released.is_empty()) => return None,
            (
                InjectedBug::DeclinesIgnored | InjectedBug::FailuresIgnored | InjectedBug::OtherGroupsIgnored,
                SessionMessage::Own(request),
            ) => {
                *request =
                    OwnRequest::new(&self.peer_on(id)?.key(), without_ignored(bug, request.action.clone()));
            }
            (_, SessionMessage::Leaders { .. } | SessionMessage::Own(_)) => {
                return self.tamper_with_elections(bug, id, message);
            }
            (InjectedBug::RemovalNotSent, SessionMessage::Changes { changes, .. }) => {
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

    /// Applies the injected bug to an announcement of leaders or an update of campaigns.
    fn tamper_with_elections(
        &self,
        bug: InjectedBug,
        id: u64,
        mut message: SessionMessage,
    ) -> Option<SessionMessage> {
        match (bug, &mut message) {
            (InjectedBug::LatestCampaignLeads, SessionMessage::Leaders { leaders, .. }) => {
                let queues = self.checker.truth().registry().campaigns();
                let latest = queues.iter().filter_map(|(name, queue)| Some((name.clone(), *queue.last()?)));
                Arc::make_mut(leaders).elections = latest.collect();
            }
            (
                InjectedBug::ResignationsDropped,
                SessionMessage::Own(OwnRequest { action: OwnAction::Campaigns(update), .. }),
            ) if update.campaigns.is_empty() => return None,
            (InjectedBug::CampaignsShareToken, SessionMessage::Own(request)) => {
                if let OwnAction::Campaigns(mut update) = request.action.clone() {
                    // A copy outlasts its original if the next update has another campaign in that election.
                    let copies: Vec<_> = update.campaigns.values().cloned().zip(COPIES_FROM..).collect();
                    update.campaigns.extend(copies.into_iter().map(|(election, number)| (number, election)));
                    *request = OwnRequest::new(&self.peer_on(id)?.key(), OwnAction::Campaigns(update));
                }
            }
            _ => {}
        }
        Some(message)
    }

    /// Returns the state that the injected bug gives a new campaign of a peer, if it changes that state.
    pub(super) fn tamper_with_new_campaign(&self, index: usize, election: &str) -> Option<CampaignState> {
        self.plan.injected_bug.filter(|bug| *bug == InjectedBug::CampaignNumbersIgnored)?;
        let core = self.peers[index].core.as_ref()?;
        let leader = core.leaders().elections.get(election).filter(|it| Some(it.member) == core.member())?;
        Some(CampaignState::Leading { member: leader.member, token: leader.token })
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
    pub(super) fn tamper_with_entry(&self, mut entry: Entry) -> Option<Entry> {
        match (self.plan.injected_bug, &mut entry.body) {
            (Some(InjectedBug::BallotTimesSwapped), Body::Deaths(records)) => {
                for record in records {
                    std::mem::swap(&mut record.stages.opened, &mut record.stages.proposed);
                }
            }
            (Some(bug), Body::Reachability(records)) => {
                tamper_with_marks(bug, self.checker.truth().registry(), records);
            }
            (Some(InjectedBug::RenewalsDropped), Body::Renewal { .. }) => return None,
            (Some(InjectedBug::LapsesDropped), Body::Lapse { .. }) => return None,
            (Some(InjectedBug::AbsenceIsIgnored), Body::Deaths(records)) => {
                records.retain(|record| record.reporter.is_some());
                if records.is_empty() {
                    return None;
                }
            }
            _ => {}
        }
        Some(entry)
    }

    /// If `bug` is injected, has the leader of the seeds end the campaigns of each election's leader without a ballot.
    pub(super) fn tamper_with_leaderships(&mut self, bug: InjectedBug) {
        let Some(leader) = self.leader().filter(|_| self.plan.injected_bug == Some(bug)) else { return };
        let registry = self.checker.truth().registry();
        let ballot = BallotId { term: self.seeds[leader].replica.term, number: 0 };
        let entry = |member| {
            let lapse = Lapse { member, sequence: registry.lapse_sequence(member)? };
            let vote = |seed| Vote::new(seed, ballot, Subject::Lapse(lapse), Finding::CannotProbe);
            Some(Entry::new(Body::Lapse {
                ballot,
                lapse,
                votes: registry.voters().into_iter().map(vote).collect(),
            }))
        };
        let entries: Vec<Entry> =
            registry.leaders().elections.values().filter_map(|it| entry(it.member)).collect();
        entries.into_iter().for_each(|entry| self.propose(leader, entry));
    }

    // ---- corruption ----

    /// Corrupts some messages of one host into arbitrary well-formed ones, as a faulty node might send. Such runs check
    /// only that no node panics.
    pub(super) fn garble(&mut self, from: Host, message: Message) -> Message {
        // Other seeds would hold a corrupt directory state against this seed when it reconnects, and it would exit.
        let is_directory_state = matches!(message, Message::Mesh(MeshMessage::Directory(_)));
        if self.plan.garbled != Some(from)
            || is_directory_state
            // This message has no binary form.
            || matches!(message, Message::Versions(_))
            || self.rng.random_ratio(INTACT_PER_CORRUPT, INTACT_PER_CORRUPT + 1)
        {
            return message;
        }
        let encoded = to_bytes(&message);
        // Most mutations do not decode, so retry until one does.
        let changed = (0..64).find_map(|_| {
            let mut bytes = encoded.clone();
            for _ in 0..self.rng.random_range(1..=3) {
                let at = self.rng.random_range(0..bytes.len());
                let new = match self.rng.random_range(0..4) {
                    0 => vec![self.rng.random()],
                    1 => vec![self.rng.random_range(0..3)],
                    2 => ENCODED_U64_MAX.to_vec(),
                    _ => Vec::new(),
                };
                bytes.splice(at..=at, new);
                if bytes.is_empty() {
                    break;
                }
            }
            from_bytes(&bytes).ok().filter(|changed| *changed != message)
        });
        changed.unwrap_or(message)
    }
}

/// Returns whether the injected bug lets a seed cast `vote` although it has granted the member a lease.
fn ignores_grant(bug: InjectedBug, vote: &Vote) -> bool {
    match (bug, &vote.subject) {
        (InjectedBug::VotesIgnoreLeases, _) | (InjectedBug::JoinsIgnoreLeases, Subject::Admission { .. }) => {
            true
        }
        (InjectedBug::RefusalsEndLeases, Subject::Death(_)) => vote.finding != Finding::Silent,
        _ => false,
    }
}

/// Removes from a peer's effects what the injected bug hides from the application.
pub(super) fn tamper_with_reports(bug: Option<InjectedBug>, effects: &mut Vec<Effect>) {
    effects.retain_mut(|effect| match (bug, effect) {
        (Some(InjectedBug::ResetsAreNotReported), Effect::EpochsReset) => false,
        (Some(InjectedBug::UpdatesAreNotReported), Effect::Changed { changes, .. }) => {
            changes.retain(|change| !matches!(change.event, Event::Updated(_)));
            true
        }
        _ => true,
    });
}

/// Redirects each death in a push to a member that joins at the same address later in that push.
fn redirect_removals(changes: &mut [Change]) {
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
    for index in 0..changes.len() {
        let (before, after) = changes.split_at_mut(index + 1);
        let Event::Died(dead, _) = &mut before[index].event else { continue };
        if let Some(new) = joined_after(after, dead.address) {
            *dead = new;
            changes[index..].rotate_left(1);
        }
    }
}

fn tamper_with_link(bug: InjectedBug, from: Host, mut message: LinkMessage) -> Option<LinkMessage> {
    match (bug, &mut message) {
        (InjectedBug::EveryHelloClaimsRepair, LinkMessage::Hello { is_repair, .. }) => *is_repair = true,
        (InjectedBug::StalledReporterTrusted, LinkMessage::SuspectResponse { alive, .. }) => *alive = false,
        (InjectedBug::GossipRenumbered, LinkMessage::Gossip(rumor)) if rumor.origin != from.address() => {
            rumor.sequence += 1_000;
            rumor.id = RumorId::of(rumor.origin, rumor.incarnation, rumor.sequence, &rumor.content);
        }
        (InjectedBug::SummariesOmitHead, LinkMessage::Sync(SyncMessage::Summary(entries))) => {
            entries.iter_mut().for_each(|entry| entry.head = None);
        }
        (
            InjectedBug::GossipNotForwarded,
            LinkMessage::Gossip(rumor) | LinkMessage::Sync(SyncMessage::Rumor { rumor, .. }),
        ) if rumor.origin != from.address() => {
            return None;
        }
        _ => {}
    }
    Some(message)
}
