//! Generates the messages and inputs of shard groups. Random bytes rarely decode as one of them.

use std::sync::Arc;

use coterie_common::state::record::{
    Record, RecordAnswer, RecordKind, RecordUpdate, Topic, TopicChanges, TopicUpdate,
};
use coterie_common::state::shard_group::{Candidacy, CandidateId, Grant, ShardChanges};
use coterie_common::wire::message::{OwnAction, OwnRequest, SessionMessage};
use coterie_common::{Build, Epoch, MemberId, Message, RejectReason, SecretKey, Version};
use coterie_peer::core::{CandidacyId, CandidacyRequest, Input, SeedSlot};

use crate::elections::{member, name};
use crate::stream::Stream;

/// Generates a number of shards. Most are equal, so that candidates agree. The others may be invalid.
fn count(stream: &mut Stream<'_>) -> u32 {
    [4, 4, 4, 4, 4, 7, 0, u32::MAX][stream.below(8) as usize]
}

fn releases(stream: &mut Stream<'_>) -> Vec<(u32, u64)> {
    (0..stream.below(4)).map(|_| (stream.below(5) as u32, stream.below(16))).collect()
}

/// Generates an update of the candidacies of `member`.
pub(crate) fn update(stream: &mut Stream<'_>, member: MemberId) -> OwnAction {
    let sequence = stream.below(16);
    let mut number = 0;
    let mut candidacy = |stream: &mut Stream<'_>| {
        number += stream.below(4);
        let (group, shards, is_withdrawing) = (name(stream), count(stream), stream.below(4) == 3);
        Candidacy { number, group, shards, is_withdrawing, released: releases(stream) }
    };
    let record = Record::ShardGroups((0..stream.below(4)).map(|_| candidacy(stream)).collect());
    OwnAction::Record(RecordUpdate { member, sequence, record })
}

/// Generates a push of `group`, which need not continue an earlier one.
fn push(stream: &mut Stream<'_>, group: String) -> SessionMessage {
    let grant = |stream: &mut Stream<'_>| Grant {
        shard: stream.below(5) as u32,
        token: stream.below(16),
        is_release_requested: stream.below(4) == 3,
    };
    let owner = |stream: &mut Stream<'_>| {
        let candidate = CandidateId { member: member(stream), number: 1 + stream.below(2) };
        (candidate, (0..stream.below(4)).map(|_| grant(stream)).collect())
    };
    let changes = ShardChanges {
        shards: count(stream),
        owned: (0..stream.below(3)).map(|_| owner(stream)).collect(),
        unowned: (0..stream.below(2)).map(|_| stream.below(5) as u32).collect(),
    };
    SessionMessage::Topic(Arc::new(TopicUpdate {
        topic: Topic::shard_group(group),
        previous: stream.below(16).checked_sub(8).map(Epoch),
        epoch: Epoch(stream.below(8)),
        needs_lease: stream.below(8) == 7,
        changes: TopicChanges::ShardGroup(changes),
    }))
}

fn answer(stream: &mut Stream<'_>) -> SessionMessage {
    let result = match stream.below(4) {
        0 => Ok(Vec::new()),
        1 => Ok(vec![(stream.below(4), RejectReason::Ended.into())]),
        2 => Ok(vec![(stream.below(4), RejectReason::Limit.into())]),
        _ => Err(RejectReason::BadRequest.into()),
    };
    SessionMessage::RecordUpdated(RecordAnswer {
        kind: RecordKind::ShardGroups,
        sequence: stream.below(8),
        result,
    })
}

/// Generates a push, an update, the answer to one, or a request of a subscriber.
pub(crate) fn message(stream: &mut Stream<'_>) -> SessionMessage {
    let group = name(stream);
    match stream.below(8) {
        0..3 => push(stream, group),
        3 => answer(stream),
        4 => SessionMessage::Subscribe(Topic::shard_group(group)),
        5 => SessionMessage::Unsubscribe(Topic::shard_group(group)),
        6 => SessionMessage::ShardGroupsRequest,
        _ => {
            let member = member(stream);
            SessionMessage::Own(OwnRequest::new(&SecretKey::from_bytes([1; 32]), update(stream, member)))
        }
    }
}

/// Generates a request of the application, or what `seed` sends. `candidacies` counts the candidacies so far, because a
/// shell reuses no ID.
pub(crate) fn inputs(stream: &mut Stream<'_>, seed: SeedSlot, candidacies: &mut u64) -> Vec<Input> {
    let from_seed = |message| Input::Session { seed, message: Message::Session(message) };
    let id = CandidacyId(candidacies.saturating_sub(stream.below(2)));
    let request = match stream.below(10) {
        0..3 => {
            *candidacies += 1;
            let group = name(stream);
            let join = CandidacyRequest::Join { program: None, group: group.clone(), shards: count(stream) };
            return vec![
                Input::Session { seed, message: Message::Versions(Build::own(Version::LATEST)) },
                Input::Candidacy(CandidacyId(*candidacies), join),
                from_seed(push(stream, group.clone())),
                from_seed(push(stream, group)),
            ];
        }
        3 => CandidacyRequest::Release(releases(stream)),
        4 => CandidacyRequest::LeaseExpired { shard: stream.below(5) as u32, token: stream.below(16) },
        5 => CandidacyRequest::Withdraw,
        8 => CandidacyRequest::Fail,
        9 => CandidacyRequest::Taken(vec![(stream.below(5) as u32, stream.below(16))]),
        _ => return vec![from_seed(message(stream))],
    };
    vec![Input::Candidacy(id, request)]
}
