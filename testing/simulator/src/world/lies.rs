//! Closed worlds: the seeds have keys, and one of them lies whenever it leads. It wants members dead that live, by
//! votes that nobody has cast. And one of the peers lies: it has others say what they have not said, and as a juror
//! finds everybody dead. Of that nothing may follow.

use std::collections::BTreeMap;

use bytes::Bytes;
use coterie_common::message::{
    BallotId, Cause, LinkMessage, OwnRequest, OwnWish, Rumor, RumorId, SeedId, Stages, Subject, Vote,
};
use coterie_common::{Finding, Message, PublicKey, SecretKey, SeedKey};
use coterie_seed::core::entry::{Body, DeathRecord};
use coterie_seed::core::{Entry, Keys};

use super::World;
use crate::check::observed::FORGED;
use crate::model::host::Host;
use crate::plan::planted_bug::PlantedBug;

/// The seed that lies, and the peer.
const LIAR: usize = 0;

impl World {
    /// The key of a seed's host; none in an open world.
    pub(super) fn key_of(&self, seed: usize) -> Option<SecretKey> {
        self.plan.swarm.is_closed.then(|| SecretKey::from_bytes([seed as u8 + 1; 32]))
    }

    /// What a seed is told of keys.
    pub(super) fn keys_for(&self, seed: usize) -> Keys {
        let listed = (0..self.plan.swarm.seeds).chain([seed]).filter_map(|index| {
            Some((
                if index == seed { self.seeds[index].id } else { SeedId(index as u64) },
                self.key_of(index)?.public(),
            ))
        });
        Keys { own: self.key_of(seed).map(SeedKey::from), listed: listed.collect(), wants_tokens: false }
    }

    /// Everybody's seed list.
    pub(super) fn listed_keys(&self) -> BTreeMap<String, Option<PublicKey>> {
        let key = |index| self.key_of(index).map(|key| key.public());
        (0..self.plan.swarm.seeds)
            .map(|index| (Host::Seed(index).address().to_string(), key(index)))
            .collect()
    }

    /// What a leader that lies appends before an entry that admits somebody: that the first of all members is dead, by
    /// the votes of all seeds, or that it has left. It has no key but its own.
    pub(super) fn lie(&self, leader: usize, entry: &Entry) -> Option<Entry> {
        let registry = self.checker.truth().registry();
        let own = self.key_of(leader).filter(|_| leader == LIAR)?;
        let cluster = registry.cluster()?;
        let dead = registry.members().next().filter(|_| matches!(entry.body, Body::Join { .. }))?.id;
        if dead.incarnation.0 % 2 == 0 {
            return Some(Entry::new(Body::Own(OwnRequest::new(&own, OwnWish::Leave(dead)))));
        }
        let ballot = BallotId { term: self.seeds[leader].replica.term, number: 0 };
        let vote = |seed| {
            let vote = Vote::new(seed, ballot, Subject::Death(dead), Finding::Refused);
            // As if nobody looked at signatures.
            let stolen = self.plan.planted_bug == Some(PlantedBug::AnybodySigns);
            let theirs = self.seeds.iter().position(|it| it.id == seed).filter(|_| stolen);
            vote.signed(cluster, &theirs.and_then(|index| self.key_of(index)).unwrap_or_else(|| own.clone()))
        };
        Some(Entry::new(Body::Deaths(vec![DeathRecord {
            dead,
            ballot,
            votes: registry.voters().into_iter().map(vote).collect(),
            found: BTreeMap::new(),
            cause: Cause::Asked,
            reporter: None,
            jurors: Vec::new(),
            stages: Stages::default(),
        }])))
    }

    fn lies(&self, peer: usize) -> bool {
        self.plan.swarm.is_closed && peer == LIAR
    }

    /// What a peer that lies sends before it passes on the words of another: others in the name of that one, with the
    /// number of the next. It has no key but its own.
    pub(super) fn forged(&self, peer: usize, message: &Message) -> Option<Message> {
        let Message::Link(LinkMessage::Gossip(rumor)) = message else { return None };
        let own = self.peers[peer].core.as_ref().filter(|_| self.lies(peer))?.key();
        if rumor.origin == self.peers[peer].address || rumor.content.starts_with(FORGED) {
            return None;
        }
        let sequence = rumor.sequence + 1;
        let content = Bytes::from([FORGED, &rumor.content].concat());
        let id = RumorId::of(rumor.origin, rumor.incarnation, sequence, &content);
        let forged = Rumor { id, sequence, content, ..rumor.clone() }.signed(&own);
        Some(Message::Link(LinkMessage::Gossip(forged)))
    }

    /// As a juror it finds everybody dead.
    pub(super) fn as_told_by(&self, peer: usize, message: Message) -> Message {
        match message {
            Message::Link(LinkMessage::SuspectResponse { suspect, responder, .. }) if self.lies(peer) => {
                Message::Link(LinkMessage::SuspectResponse { suspect, alive: false, responder })
            }
            other => other,
        }
    }
}
