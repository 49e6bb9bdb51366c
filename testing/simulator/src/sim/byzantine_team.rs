//! A Byzantine peer that has a scoped token, and the leaders that help it. They must gain nothing.
//!
//! The peer adds items beyond its scope to each update, and signs the result. Its core is honest, so the simulator hides
//! the refusals of those items from it. Every leader appends forged copies of the peer's joins.

use coterie_common::state::record::{Record, RecordAnswer, RecordUpdate};
use coterie_common::state::shard_group::Candidacy;
use coterie_common::wire::message::{Joiner, OwnAction, OwnRequest, SessionMessage, Subject, TagUpdate};
use coterie_common::{Message, Rejection, Scope, SecretKey, Service, ServiceInstance};
use coterie_seed::core::Entry;
use coterie_seed::core::entry::Body;

use super::Simulation;
use super::byzantine::BYZANTINE;
use crate::model::host::Host;
use crate::plan::injected_bug::InjectedBug;

/// A name that no team's scope allows.
const FORBIDDEN: &str = "billing";

/// The number of the added campaign and candidacy. The core's own numbers stay below it.
const ADDED: u64 = 2_000_000;

impl Simulation {
    /// Returns the key of `host`, if it is the Byzantine peer and belongs to a team.
    fn key_of_byzantine_member(&self, host: Host) -> Option<SecretKey> {
        self.team_of(BYZANTINE).filter(|_| host == Host::Peer(BYZANTINE))?;
        Some(self.peers[BYZANTINE].core.as_ref()?.key())
    }

    /// Returns what `peer` sends to a seed in place of `message`.
    pub(super) fn exceed_scope(&self, peer: Host, message: Message) -> Vec<Message> {
        let Message::Session(SessionMessage::Own(request)) = &message else { return vec![message] };
        let Some(key) = self.key_of_byzantine_member(peer) else { return vec![message] };
        let forged = OwnRequest::new(&key, with_forbidden_items(request.action.clone()));
        let forged = Message::Session(SessionMessage::Own(forged));
        // The seeds reject a tag update as a whole, so the valid one must follow.
        if matches!(request.action, OwnAction::Update(_)) { vec![forged, message] } else { vec![forged] }
    }

    /// Returns the entries that a leader appends before `entry`, if that concerns the Byzantine member.
    pub(super) fn forge_team_entries(&mut self, leader: usize, entry: &Entry) -> Vec<Entry> {
        let (mark, bodies) = match &entry.body {
            Body::Join { joiner, .. } => ("scoped_joins_forged", self.forge_joins(leader, joiner, entry)),
            Body::Own(request) => ("scoped_updates_forged", self.forge_tags(request).into_iter().collect()),
            _ => return Vec::new(),
        };
        if !bodies.is_empty() {
            self.tally.marks.hit(mark);
        }
        bodies.into_iter().map(|body| Entry::new(body).with_timestamp(entry.at)).collect()
    }

    /// Returns an update that removes the member's fixed tag. It bypasses the checks of the seed that has its session.
    fn forge_tags(&self, request: &OwnRequest) -> Option<Body> {
        let key = self.key_of_byzantine_member(Host::at(request.member().address)?)?;
        let member = self.checker.truth().registry().member(request.member())?;
        let tags = [("turn".to_owned(), FORBIDDEN.to_owned())].into();
        let update = TagUpdate { member: member.id, after: member.updated, tags };
        Some(Body::Own(OwnRequest::new(&key, OwnAction::Update(update))))
    }

    /// Returns joins that use the votes for `joiner` to admit it without a token, with a wider scope, and with a
    /// forbidden tag.
    fn forge_joins(&self, leader: usize, joiner: &Joiner, entry: &Entry) -> Vec<Body> {
        let Body::Join { ballot, replaces, ref votes, .. } = entry.body else { return Vec::new() };
        let is_helped = joiner.address == Host::Peer(BYZANTINE).address();
        let Some(scope) = joiner.scope().filter(|_| is_helped) else { return Vec::new() };
        let wider = Scope { services: vec!["*".into()], elections: vec!["*".into()], ..Scope::clone(scope) };
        let forgeries = [
            Joiner { token: None, ..joiner.clone() },
            Joiner { token: self.sign_scope(leader, wider).map(Box::new), ..joiner.clone() },
            Joiner { tags: [("name".to_owned(), FORBIDDEN.to_owned())].into(), ..joiner.clone() },
        ];
        // Signing again with the voters' keys simulates signatures that do not cover the token.
        let is_uncovered = self.plan.injected_bug == Some(InjectedBug::VotesOmitToken);
        let cluster = self.checker.truth().registry().cluster().filter(|_| is_uncovered);
        let join = |joiner: Joiner| {
            let mut votes = votes.clone();
            for vote in &mut votes {
                let voter = self.seeds.iter().position(|seed| seed.id == vote.seed);
                if let Some((cluster, key)) = cluster.zip(voter.and_then(|index| self.key_of(index))) {
                    vote.subject = Subject::admission(&joiner, replaces);
                    *vote = vote.clone().signed(cluster, &key);
                }
            }
            Body::Join { ballot, joiner, replaces, votes }
        };
        forgeries.map(join).into()
    }
}

fn with_forbidden_items(mut action: OwnAction) -> OwnAction {
    let name = FORBIDDEN.to_owned();
    match &mut action {
        OwnAction::Leave(_) => {}
        OwnAction::Update(update) => drop(update.tags.insert("name".to_owned(), name)),
        OwnAction::Campaigns(update) | OwnAction::FailedCampaigns { update, .. } => {
            update.campaigns.insert(ADDED, name);
        }
        OwnAction::Services(update) => {
            update.advertisement.services.insert(name, Service { port: 83, is_healthy: true });
        }
        OwnAction::Record(RecordUpdate { record: Record::ShardGroups(candidacies), .. }) => {
            candidacies.push(forbidden_candidacy());
        }
        OwnAction::Record(RecordUpdate { record: Record::FailingShardGroups(record), .. }) => {
            record.candidacies.push(forbidden_candidacy());
        }
        OwnAction::Record(RecordUpdate { record: Record::Instances(instances), .. }) => {
            instances.extend(forbidden_instances());
        }
        // No scope restricts a tolerance.
        OwnAction::Record(RecordUpdate { record: Record::PauseTolerance(_), .. }) => {}
        OwnAction::Record(RecordUpdate { record: Record::InstanceChanges(changes), .. }) => {
            changes.changed.extend(forbidden_instances().map(Into::into));
        }
    }
    action
}

fn forbidden_candidacy() -> Candidacy {
    Candidacy {
        number: ADDED,
        group: FORBIDDEN.to_owned(),
        shards: 1,
        is_withdrawing: false,
        released: Vec::new(),
    }
}

fn forbidden_instances() -> [ServiceInstance; 2] {
    [
        ServiceInstance::new("web", 83).with_id("y").with_address(FORBIDDEN),
        ServiceInstance::new(FORBIDDEN, 83).with_id("z"),
    ]
}

/// Removes the refusals of the added items from a seed's message. Returns `None` if nothing remains of the message.
pub(super) fn hide_added_refusals(mut message: Message) -> Option<Message> {
    fn keep_own<T>(refused: &mut Vec<(T, Rejection)>) -> bool {
        refused.retain(|(_, rejection)| !rejection.detail.contains(FORBIDDEN));
        !refused.is_empty()
    }
    let is_kept = match &mut message {
        Message::Session(SessionMessage::ServicesRefused { refused, .. }) => keep_own(refused),
        Message::Session(SessionMessage::CampaignsRefused { refused, .. }) => keep_own(refused),
        Message::Session(SessionMessage::RecordUpdated(RecordAnswer { result: Ok(refused), .. })) => {
            keep_own(refused);
            true
        }
        _ => true,
    };
    is_kept.then_some(message)
}
