//! Byzantine nodes in secure clusters. None of their messages may have any effect.
//!
//! While it leads, one seed proposes the removal of live members with forged votes or requests. One peer forges
//! broadcasts of other members, and always votes dead as a juror.

use std::collections::BTreeMap;

use bytes::Bytes;
use coterie_common::wire::message::{
    BallotId, Cause, LinkMessage, OwnAction, OwnRequest, Rumor, RumorId, SeedId, Stages, Subject, Vote,
};
use coterie_common::{Finding, Message, PublicKey, SecretKey, SeedKey};
use coterie_seed::core::entry::{Body, DeathRecord};
use coterie_seed::core::{Entry, Keys};

use super::Simulation;
use crate::check::observed::FORGED;
use crate::model::host::Host;
use crate::plan::injected_bug::InjectedBug;

/// The index of the Byzantine seed, and of the Byzantine peer.
pub(super) const BYZANTINE: usize = 0;

impl Simulation {
    /// Returns the secret key of a seed's host, or `None` in an insecure cluster.
    pub(super) fn key_of(&self, seed: usize) -> Option<SecretKey> {
        self.plan.swarm.is_secure.then(|| SecretKey::from_bytes([seed as u8 + 1; 32]))
    }

    /// Returns the key configuration of a seed.
    pub(super) fn keys_for(&self, seed: usize) -> Keys {
        let listed = (0..self.plan.swarm.seeds).chain([seed]).filter_map(|index| {
            Some((
                if index == seed { self.seeds[index].id } else { SeedId(index as u64) },
                self.key_of(index)?.public(),
            ))
        });
        Keys { own: self.key_of(seed).map(SeedKey::from), listed: listed.collect(), requires_tokens: false }
    }

    /// Returns the seed list that all nodes start with.
    pub(super) fn listed_keys(&self) -> BTreeMap<String, Option<PublicKey>> {
        let key = |index| self.key_of(index).map(|key| key.public());
        (0..self.plan.swarm.seeds)
            .map(|index| (Host::Seed(index).address().to_string(), key(index)))
            .collect()
    }

    /// Returns the entry that a Byzantine leader appends before a join: the death or departure of the first member. The
    /// leader signs everything with its own key.
    pub(super) fn forge_entry(&self, leader: usize, entry: &Entry) -> Option<Entry> {
        let registry = self.checker.truth().registry();
        // The only seed of a recovered cluster is a majority, so its own vote would be valid.
        let own = self.key_of(leader).filter(|_| leader == BYZANTINE && !self.operator.has_recovered())?;
        let cluster = registry.cluster()?;
        let dead = registry.members().next().filter(|_| matches!(entry.body, Body::Join { .. }))?.id;
        if dead.incarnation.0 % 2 == 0 {
            return Some(Entry::new(Body::Own(OwnRequest::new(&own, OwnAction::Leave(dead)))));
        }
        let ballot = BallotId { term: self.seeds[leader].replica.term, number: 0 };
        let vote = |seed| {
            let vote = Vote::new(seed, ballot, Subject::Death(dead), Finding::Refused);
            // Using the real keys simulates nodes that do not verify signatures.
            let stolen = self.plan.injected_bug == Some(InjectedBug::LeaderForgesVotes);
            let theirs = self.seeds.iter().position(|it| it.id == seed).filter(|_| stolen);
            vote.signed(cluster, &theirs.and_then(|index| self.key_of(index)).unwrap_or_else(|| own.clone()))
        };
        Some(Entry::new(Body::Deaths(vec![DeathRecord {
            dead,
            ballot,
            votes: registry.voters().into_iter().map(vote).collect(),
            found_at: BTreeMap::new(),
            cause: Cause::Asked,
            reporter: None,
            jurors: Vec::new(),
            stages: Stages::default(),
        }])))
    }

    fn is_byzantine_peer(&self, peer: usize) -> bool {
        self.plan.swarm.is_secure && peer == BYZANTINE
    }

    /// Returns the broadcast that a Byzantine peer forges before it forwards `message`. The forgery has the same origin
    /// and the next sequence number, but the Byzantine peer's signature.
    pub(super) fn forge_broadcast(&self, peer: usize, message: &Message) -> Option<Message> {
        let Message::Link(LinkMessage::Gossip(rumor)) = message else { return None };
        let own = self.peers[peer].core.as_ref().filter(|_| self.is_byzantine_peer(peer))?.key();
        if rumor.origin == self.peers[peer].address || rumor.content.starts_with(FORGED) {
            return None;
        }
        let sequence = rumor.sequence + 1;
        let content = Bytes::from([FORGED, &rumor.content].concat());
        let id = RumorId::of(rumor.origin, rumor.incarnation, sequence, &content);
        let forged = Rumor { id, sequence, content, ..rumor.clone() }.signed(&own);
        Some(Message::Link(LinkMessage::Gossip(forged)))
    }

    /// Turns a Byzantine peer's jury vote into a vote for death. Returns other messages unchanged.
    pub(super) fn falsify_vote(&self, peer: usize, message: Message) -> Message {
        match message {
            Message::Link(LinkMessage::SuspectResponse { suspect, responder, .. })
                if self.is_byzantine_peer(peer) =>
            {
                Message::Link(LinkMessage::SuspectResponse { suspect, alive: false, responder })
            }
            other => other,
        }
    }
}
