//! Translates a snapshot of b7a2f8a.
//!
//! The result decides every later entry like a registry that has applied the translated log. It lacks only history that
//! b7a2f8a did not keep: the tags of removed members, and the certainty of deaths whose evidence was evicted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::limits::EPOCHS_KEPT;
use coterie_common::wire::codec::to_bytes;
use coterie_common::wire::message::{SeedId, SeedRecord};
use coterie_common::{
    Address, Certainty, Ended, Ending, Epoch, Member, MemberId, RunId, Tags, Timestamp, tag_bytes,
};
use serde::Serialize;

use super::entries::{death_record, member_id, seed_records, wire};
use super::old;
use crate::core::registry::{Death, Registry};
use crate::raft::encoding::read;

/// The layout of a snapshot of cluster version 1, with the registry's nested structs flattened. It is frozen.
#[derive(Default, Serialize)]
struct Snapshot {
    cluster: Option<[u8; 16]>,
    predecessors: Vec<()>,
    applied: u64,
    epoch: u64,
    voter_sets: Vec<BTreeSet<u64>>,
    voters_changed_at: u64,
    lease: Duration,
    seeds: BTreeMap<SeedId, SeedRecord>,
    removed_seeds: BTreeMap<u64, Option<u64>>,
    members: BTreeMap<Address, Member>,
    tag_bytes: usize,
    tombstones: Vec<(Ended, RunId, Tags)>,
    tombstone_index: BTreeSet<(Address, RunId)>,
    tombstone_tag_bytes: usize,
    tombstones_without_tags: usize,
    tokens: Vec<()>,
    token_count: usize,
    revocations: Vec<()>,
    deaths: Vec<Death>,
    epoch_times: Vec<(Epoch, Timestamp)>,
}

/// Returns the bytes of the translated snapshot, after checking that they decode to a consistent registry.
pub(super) fn translate(old: old::Registry) -> Result<Vec<u8>, String> {
    let death = |(epoch, record): &(u64, _)| Death { epoch: Epoch(*epoch), record: death_record(record) };
    let deaths: Vec<Death> = old.deaths.iter().map(death).collect();
    let tombstones = tombstones(&old, &deaths)?;
    let members: BTreeMap<Address, Member> =
        old.members.into_iter().map(|(address, old)| (address.into(), member(old))).collect();
    let bytes = to_bytes(&Snapshot {
        cluster: old.cluster,
        applied: old.applied,
        epoch: old.epoch,
        voter_sets: old.voter_sets,
        voters_changed_at: old.voters_changed_at,
        seeds: seed_records(old.seeds),
        removed_seeds: old.removed_seeds,
        tag_bytes: members.values().map(|member| tag_bytes(&member.tags)).sum(),
        tombstone_index: old.ended_index.iter().map(|(at, run_id)| ((*at).into(), RunId(*run_id))).collect(),
        epoch_times: epoch_times(&members, &tombstones),
        members,
        tombstones,
        deaths,
        ..Snapshot::default()
    });
    read::<Registry>(&bytes).map_err(|error| error.to_string())?.check()?;
    Ok(bytes)
}

/// Translates a member. b7a2f8a could not change tags, so they date from the join.
fn member(old::Member { id, run_id, wire: protocol, tags }: old::Member) -> Member {
    let updated = Epoch(id.incarnation);
    Member { id: member_id(id), life: RunId(run_id), wire: wire(protocol), tags, updated }
}

fn tombstones(old: &old::Registry, deaths: &[Death]) -> Result<Vec<(Ended, RunId, Tags)>, String> {
    if !old.ended.iter().map(|ended| ended.id.address).eq(old.ended_runs.iter().map(|run| run.0)) {
        return Err("the removed members do not match their run IDs".to_owned());
    }
    let certainty = |death: &Death| Certainty::of(death.record.votes.iter().map(|vote| vote.finding));
    let certainties: BTreeMap<MemberId, Certainty> =
        deaths.iter().map(|death| (death.record.dead, certainty(death))).collect();
    let tombstones = old.ended.iter().zip(&old.ended_runs).map(|(ended, (_, run_id))| {
        let id = member_id(ended.id);
        let how = match ended.how {
            old::Ending::Left => Ending::Left,
            old::Ending::Died => Ending::Died(certainties.get(&id).copied().unwrap_or(Certainty::Forgotten)),
            old::Ending::Replaced => Ending::Replaced,
        };
        (Ended { id, epoch: Epoch(ended.epoch), how }, RunId(*run_id), Tags::new())
    });
    Ok(tombstones.collect())
}

/// Lists the most recent epochs, with the zero timestamp of a translated entry. Each was a join or a removal.
fn epoch_times(
    members: &BTreeMap<Address, Member>,
    tombstones: &[(Ended, RunId, Tags)],
) -> Vec<(Epoch, Timestamp)> {
    let of_removed = tombstones.iter().flat_map(|(ended, ..)| [Epoch(ended.id.incarnation.0), ended.epoch]);
    let epochs: BTreeSet<Epoch> = members.values().map(|member| member.updated).chain(of_removed).collect();
    let evicted = epochs.len().saturating_sub(EPOCHS_KEPT);
    epochs.into_iter().skip(evicted).map(|epoch| (epoch, Timestamp::default())).collect()
}
