//! Translates the entries of b7a2f8a.
//!
//! The translation reads only the entry, so every seed produces the same bytes. The registry accepts a translated entry
//! exactly if b7a2f8a accepted the original.

use std::collections::BTreeMap;

use coterie_common::wire::message::{
    BallotId, Cause, ClusterId, Joiner, JurorVote, OwnAction, OwnRequest, SeedId, SeedRecord, Stages,
    Subject, Vote,
};
use coterie_common::{
    Address, Finding, HostEvidence, Incarnation, MemberId, RunId, SecretKey, Timestamp, Wire,
};

use super::old;
use crate::core::entry::{Body, DeathRecord, Entry};
use crate::raft::store::format::FIRST_VERSION;

/// Translates an entry. Its timestamp is zero, because b7a2f8a stored none.
pub(super) fn entry(entry: old::Entry) -> Result<Entry, String> {
    if entry.rules != old::RULES {
        return Err(format!("it has the unknown rules version {}", entry.rules));
    }
    let body = match entry.body {
        old::Body::Bootstrap { cluster, seeds } => {
            Body::Bootstrap { cluster: ClusterId(cluster), seeds: seed_records(seeds) }
        }
        // b7a2f8a generated only odd IDs. It would have accepted this entry, and the registry would reject it.
        old::Body::SeedDirectory { directory_id: 0, .. } => return Err("it has directory ID 0".to_owned()),
        old::Body::SeedDirectory { seed, directory_id } => {
            Body::SeedDirectory { seed: SeedId(seed), directory_id }
        }
        old::Body::SeedAdd { address, replaces } => {
            Body::SeedAdd { address, key: None, replaces: replaces.map(SeedId) }
        }
        old::Body::SeedRemove(seed) => Body::SeedRemove(SeedId(seed)),
        old::Body::Join { ballot, joiner, replaces, votes } => {
            let joiner = Joiner {
                address: joiner.address.into(),
                run_id: RunId(joiner.run_id),
                wire: wire(joiner.wire),
                tags: joiner.tags,
                token: None,
                heir: None,
            };
            let replaces = Incarnation(replaces);
            let admission = Subject::admission(&joiner, replaces);
            let votes = votes.iter().map(|old| vote(old, &admission)).collect();
            Body::Join { ballot: ballot_id(ballot), joiner, replaces, votes }
        }
        // The clusters of b7a2f8a are insecure, so the registry does not check who signed the request.
        old::Body::Leave(id) => {
            Body::Own(OwnRequest::new(&SecretKey::from_bytes([0; 32]), OwnAction::Leave(member_id(id))))
        }
        old::Body::Deaths(records) => Body::Deaths(records.iter().map(death_record).collect()),
    };
    Ok(Entry { version: FIRST_VERSION, ..Entry::new(body) })
}

pub(super) fn seed_records(seeds: BTreeMap<u64, old::SeedRecord>) -> BTreeMap<SeedId, SeedRecord> {
    let record = |old::SeedRecord { address, directory_id }| SeedRecord { address, directory_id, key: None };
    seeds.into_iter().map(|(id, seed)| (SeedId(id), record(seed))).collect()
}

/// Translates a death. b7a2f8a stored no times of single votes, so a juror's vote gets the time of the report.
pub(super) fn death_record(record: &old::DeathRecord) -> DeathRecord {
    let dead = member_id(record.dead);
    let stages = Stages {
        suspected: record.stages.suspected.map(Timestamp::from_micros),
        reported: record.stages.reported.map(Timestamp::from_micros),
        opened: Timestamp::from_micros(record.stages.opened),
        carried: Timestamp::from_micros(record.stages.carried),
        proposed: Timestamp::from_micros(record.stages.proposed),
    };
    let at = stages.reported.unwrap_or(stages.opened);
    let juror = |vote: &old::JurorVote| JurorVote { juror: member_id(vote.juror), dead: vote.dead, at };
    DeathRecord {
        dead,
        ballot: ballot_id(record.ballot),
        votes: record.votes.iter().map(|old| vote(old, &Subject::Death(dead))).collect(),
        found_at: BTreeMap::new(),
        cause: match record.cause {
            old::Cause::ConnectionLost => Cause::ConnectionLost,
            old::Cause::PingsMissed => Cause::PingsMissed,
            old::Cause::ConnectRefused => Cause::ConnectRefused,
            old::Cause::Asked => Cause::Asked,
            old::Cause::Absent => Cause::Absent,
        },
        reporter: record.reporter.map(Address::from),
        jurors: record.jurors.iter().map(juror).collect(),
        stages,
    }
}

/// Translates a vote of an entry about `expected`. An admission gains the hash of that entry's joiner. The rest of
/// the subject stays, so a vote about something else remains invalid.
fn vote(vote: &old::Vote, expected: &Subject) -> Vote {
    let subject = match vote.subject {
        old::Subject::Admission { address, run_id, replaces } => Subject::Admission {
            address: address.into(),
            run_id: RunId(run_id),
            replaces: Incarnation(replaces),
            joiner_hash: match expected {
                Subject::Admission { joiner_hash, .. } => *joiner_hash,
                Subject::Death(_) | Subject::Lapse(_) | Subject::Reachability(_) => [0; 32],
            },
        },
        old::Subject::Death(id) => Subject::Death(member_id(id)),
    };
    let finding = match vote.finding {
        old::Finding::Alive => Finding::Alive,
        old::Finding::Refused => Finding::Refused,
        old::Finding::OtherRun(run_id) => Finding::OtherLife(RunId(run_id)),
        old::Finding::Silent => Finding::Silent,
        old::Finding::CannotProbe => Finding::CannotProbe,
    };
    let host = match vote.host {
        old::HostEvidence::Answers => HostEvidence::Answers,
        old::HostEvidence::Silent => HostEvidence::Silent,
        old::HostEvidence::Unknown => HostEvidence::Unknown,
    };
    Vote { seed: SeedId(vote.seed), ballot: ballot_id(vote.ballot), subject, finding, host, signature: None }
}

fn ballot_id(ballot: old::BallotId) -> BallotId {
    BallotId { term: ballot.term, number: ballot.number }
}

pub(super) fn member_id(id: old::MemberId) -> MemberId {
    MemberId { address: id.address.into(), incarnation: Incarnation(id.incarnation) }
}

pub(super) fn wire(wire: old::Wire) -> Wire {
    match wire {
        old::Wire::Native => Wire::Native,
        old::Wire::Json => Wire::Json,
    }
}
