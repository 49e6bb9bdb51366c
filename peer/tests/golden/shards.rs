//! The script commands and the output for shard groups. The only group is `jobs`, and it has two shards.
//!
//! ```text
//! candidacy 1 join | candidacy 1 release 0@7 | candidacy 1 withdraw | candidacy 1 fail
//! candidacy 1 join shards=0 | candidacy 1 taken 0@7 | candidacy 1 lease-expired 0@7
//! s0 shards 7 0=6001#5.1@7 1=6001#5.1@6! needs-lease     all owners at an epoch; `!` requests the release
//! s0 record-updated 2 | s0 record-updated 2 refused 1 superseded ...     the commit of that sequence number
//! s0 record-updated 2 rejected bad_request ...           the rejection of that whole update
//! ```

use coterie_common::state::record::{Record, RecordUpdate, Topic, TopicChanges, TopicUpdate};
use coterie_common::state::shard_group::{CandidateId, Grant, ShardChanges};
use coterie_peer::core::{CandidacyId, CandidacyRequest};

use super::*;

const GROUP: &str = "jobs";
const SHARDS: u32 = 2;

pub(super) fn parse_request(words: Words<'_>) -> Input {
    let holding = |text: &&str| {
        let (shard, token) = text.split_once('@').unwrap();
        (number(shard) as u32, number(token))
    };
    let shards = words.number("shards").map_or(SHARDS, |count| count as u32);
    let request = match words.at(1) {
        "join" => CandidacyRequest::Join { program: None, group: GROUP.to_owned(), shards },
        "taken" => CandidacyRequest::Taken(words.from(2).0.iter().map(holding).collect()),
        "lease-expired" => {
            let (shard, token) = holding(&words.at(2));
            CandidacyRequest::LeaseExpired { shard, token }
        }
        "release" => CandidacyRequest::Release(words.from(2).0.iter().map(holding).collect()),
        "release-failed" => CandidacyRequest::ReleaseFailed(words.from(2).0.iter().map(holding).collect()),
        "withdraw" => CandidacyRequest::Withdraw,
        "fail" => CandidacyRequest::Fail,
        other => panic!("unknown request {other:?}"),
    };
    Input::Candidacy(CandidacyId(number(words.at(0))), request)
}

pub(super) fn parse_owners(words: Words<'_>) -> SessionMessage {
    let owner = |text: &&str| {
        let (shard, rest) = text.split_once('=')?;
        let (candidate, token) = rest.trim_end_matches('!').split_once('@')?;
        let (member, candidacy) = candidate.rsplit_once('.')?;
        let grant = Grant {
            shard: number(shard) as u32,
            token: number(token),
            is_release_requested: rest.ends_with('!'),
        };
        Some((CandidateId { member: id(member), number: number(candidacy) }, vec![grant]))
    };
    let owned = words.0.iter().filter_map(owner).collect();
    SessionMessage::Topic(Arc::new(TopicUpdate {
        topic: Topic::shard_group(GROUP),
        previous: None,
        epoch: Epoch(number(words.at(0))),
        needs_lease: true,
        changes: TopicChanges::ShardGroup(ShardChanges { shards: SHARDS, owned, unowned: Vec::new() }),
    }))
}

pub(super) fn show_record(update: &RecordUpdate) -> String {
    let mut text = format!("candidacies sequence={}", update.sequence);
    for candidacy in update.record.candidacies() {
        text += &format!(" {}:{}", candidacy.number, candidacy.group);
        text += if candidacy.is_withdrawing { " withdrawing" } else { "" };
        text.extend(candidacy.released.iter().map(|(shard, token)| format!(" released={shard}@{token}")));
    }
    if let Record::FailingShardGroups(record) = &update.record {
        text += &format!(" declined={:?} failed={:?}", record.declined, record.failed);
    }
    text
}
