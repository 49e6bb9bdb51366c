//! Shard groups: sets of shards that the seeds assign to candidates, each shard to one at a time.
//!
//! A member lists its [`Candidacy`]s in a record, and learns the owners from the group's topic. See [`crate::state::record`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::limits::{
    CANDIDACIES_PER_MEMBER_MAX, DECLINED_SHARDS_MAX, ELECTION_NAME_BYTES_MAX, GROUP_SHARDS_MAX,
    RELEASE_WARNING_AFTER, RELEASES_PER_UPDATE_MAX,
};
use crate::state::election::check_name;
use crate::{Epoch, MemberId, Program, RejectReason, Rejection};

/// A member's offer to own shards of a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Candidacy {
    /// The number by which the member tells this candidacy from its others. It never uses a number twice.
    pub number: u64,
    /// The name of the group.
    pub group: String,
    /// The number of shards that the member expects the group to have.
    pub shards: u32,
    /// Whether the member is handing its shards over. The candidacy then gets no more.
    pub is_withdrawing: bool,
    /// The shards on which the member has stopped working, each with its token.
    pub released: Vec<(u32, u64)>,
}

/// A member's candidacies, together with the failures of their work.
///
/// It replaces the whole record. A plain list of candidacies therefore means that nothing fails.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FailingCandidacies {
    /// The candidacies, in ascending order of their numbers.
    pub candidacies: Vec<Candidacy>,
    /// The numbers of listed candidacies, each with the shards whose work has failed and which it does not want now. Both
    /// ascend. The seeds accept a shard only while the candidacy owns it, so it must be here when its release is listed.
    pub declined: Vec<(u64, Vec<u32>)>,
    /// The numbers of the omitted candidacies that have ended by a failure, and not on purpose.
    pub failed: Vec<u64>,
}

impl FailingCandidacies {
    /// Returns the shards that the candidacy with `number` declines.
    pub fn declined_by(&self, number: u64) -> &[u32] {
        self.declined.iter().find(|(other, _)| *other == number).map_or(&[], |(_, shards)| shards)
    }

    pub(crate) fn check(&self) -> Result<(), Rejection> {
        let declined: usize = self.declined.iter().map(|(_, shards)| shards.len()).sum();
        if self.declined.len().max(self.failed.len()) > CANDIDACIES_PER_MEMBER_MAX
            || declined > DECLINED_SHARDS_MAX
            || !self.declined.is_sorted_by(|one, next| one.0 < next.0)
            || !self.declined.iter().all(|(_, shards)| shards.is_sorted_by(|one, next| one < next))
        {
            let detail = "too many failed candidacies or declined shards, or they do not ascend";
            return Err(Rejection::new(RejectReason::BadRequest, detail));
        }
        check_candidacies(&self.candidacies)
    }
}

/// Identifies a candidacy within the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CandidateId {
    /// The member.
    pub member: MemberId,
    /// The number of its [`Candidacy`].
    pub number: u64,
}

/// Checks the name of a group. It follows the rule for the name of an election.
pub fn check_group_name(name: &str) -> Result<(), Rejection> {
    check_name(name).map_err(|_| {
        let name: String = name.chars().take(2 * ELECTION_NAME_BYTES_MAX).collect();
        let detail = format!(
            "invalid shard group name {name:?}: use 1 to {ELECTION_NAME_BYTES_MAX} ASCII letters, digits, '-', '_' and \
             '.', and start with a letter or a digit"
        );
        Rejection::new(RejectReason::BadRequest, detail)
    })
}

/// Checks the name of a group and its number of shards.
pub fn check_group(name: &str, shards: u32) -> Result<(), Rejection> {
    check_group_name(name)?;
    if (1..=GROUP_SHARDS_MAX).contains(&shards) {
        return Ok(());
    }
    let detail =
        format!("shard group {name} must have between 1 and {GROUP_SHARDS_MAX} shards, not {shards}");
    Err(Rejection::new(RejectReason::BadRequest, detail))
}

pub(crate) fn check_candidacies(candidacies: &[Candidacy]) -> Result<(), Rejection> {
    let releases: usize = candidacies.iter().map(|it| it.released.len()).sum();
    if candidacies.len() > CANDIDACIES_PER_MEMBER_MAX
        || releases > RELEASES_PER_UPDATE_MAX
        || !candidacies.is_sorted_by(|one, next| one.number < next.number)
    {
        let detail = "too many candidacies or releases, or their numbers do not ascend";
        return Err(Rejection::new(RejectReason::BadRequest, detail));
    }
    candidacies.iter().try_for_each(|it| check_group(&it.group, it.shards))
}

/// The shards of a group that have changed, each with its present state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardChanges {
    /// The number of shards, or 0 if the group does not exist.
    pub shards: u32,
    /// The changed shards that have an owner, by owner.
    pub owned: Vec<(CandidateId, Vec<Grant>)>,
    /// The changed shards that have no owner.
    pub unowned: Vec<u32>,
}

/// The ownership of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The index of the shard.
    pub shard: u32,
    /// The fencing token: the index of the log entry that granted the shard.
    pub token: u64,
    /// Whether the seeds have asked the owner to release the shard.
    pub is_release_requested: bool,
}

/// The owner of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The owning candidacy.
    pub candidate: CandidateId,
    /// The fencing token. It rises with each new owner of the shard.
    pub token: u64,
    /// Whether the seeds have asked the owner to release the shard.
    pub is_release_requested: bool,
}

/// The owner of each shard of a group. A group that does not exist has no shards.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardTable(Vec<Option<Owner>>, BTreeMap<CandidateId, Program>);

impl ShardTable {
    /// Creates a table from the changes since the group was created.
    pub fn new(changes: &ShardChanges) -> Self {
        let mut table =
            ShardTable(vec![None; changes.shards.min(GROUP_SHARDS_MAX) as usize], BTreeMap::new());
        table.apply(changes);
        table
    }

    /// Applies `changes`, and ignores any shard that the table lacks.
    pub fn apply(&mut self, changes: &ShardChanges) {
        let owned = changes.owned.iter().flat_map(|&(candidate, ref grants)| {
            grants.iter().map(move |&Grant { shard, token, is_release_requested }| {
                (shard, Some(Owner { candidate, token, is_release_requested }))
            })
        });
        for (shard, owner) in owned.chain(changes.unowned.iter().map(|shard| (*shard, None))) {
            if let Some(slot) = self.0.get_mut(shard as usize) {
                *slot = owner;
            }
        }
    }

    /// Adds the `programs` of new owners, and forgets those of former ones.
    pub fn update_programs(&mut self, programs: &[(CandidateId, Program)]) {
        self.1.extend(programs.iter().cloned());
        if !self.1.is_empty() {
            let owners: BTreeSet<CandidateId> = self.owners().map(|(_, owner)| owner.candidate).collect();
            self.1.retain(|id, _| owners.contains(id));
        }
    }

    /// Returns the program of an owner, unless that is a member itself.
    pub fn program(&self, owner: CandidateId) -> Option<&Program> {
        self.1.get(&owner)
    }

    /// Returns the number of shards.
    pub fn count(&self) -> u32 {
        self.0.len() as u32
    }

    /// Returns the owner of `shard`, if it has one.
    pub fn owner(&self, shard: u32) -> Option<&Owner> {
        self.0.get(shard as usize)?.as_ref()
    }

    /// Returns the shards that have an owner, in ascending order.
    pub fn owners(&self) -> impl Iterator<Item = (u32, &Owner)> {
        (0..).zip(&self.0).filter_map(|(shard, owner)| Some((shard, owner.as_ref()?)))
    }
}

/// The state of a group, for operators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSummary {
    /// The name of the group.
    pub name: String,
    /// The epoch of the group's topic.
    pub epoch: Epoch,
    /// The number of shards.
    pub shards: u32,
    /// The number of shards without an owner.
    pub unowned: u32,
    /// The candidates, ordered by their IDs. The list is empty if the last one has failed.
    pub candidates: Vec<CandidateSummary>,
    /// The program of each candidate that has one. The encoding of this type is released, so a separate message carries them.
    #[serde(skip)]
    pub programs: BTreeMap<CandidateId, Program>,
}

impl GroupSummary {
    /// Returns the number of shards whose release the seeds have requested.
    pub fn releasing(&self) -> u32 {
        self.candidates.iter().map(|candidate| candidate.releasing).sum()
    }

    /// Returns the age of the oldest request for a release, or zero if there is none.
    pub fn releasing_for(&self) -> Duration {
        self.candidates.iter().map(|candidate| candidate.releasing_for).max().unwrap_or_default()
    }

    /// Returns the candidate with the oldest hanging release, if a release hangs.
    pub fn hanging(&self) -> Option<&CandidateSummary> {
        self.candidates.iter().filter(|it| it.is_hanging()).max_by_key(|it| it.releasing_for)
    }

    /// Returns the number of shards that the candidacies of `member` own.
    pub fn owned_by(&self, member: MemberId) -> u32 {
        self.candidates.iter().filter(|it| it.id.member == member).map(|it| it.owned).sum()
    }
}

/// The state of one candidacy, for operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CandidateSummary {
    /// The candidacy.
    pub id: CandidateId,
    /// The number of shards that it owns, including those that it must release.
    pub owned: u32,
    /// The number of shards whose release the seeds have requested.
    pub releasing: u32,
    /// The age of the oldest of those requests, on the seeds' wall clocks. Zero if there is none.
    pub releasing_for: Duration,
    /// Whether it is handing all its shards over.
    pub is_withdrawing: bool,
}

impl CandidateSummary {
    /// Returns whether a requested release has waited for at least [`RELEASE_WARNING_AFTER`].
    pub fn is_hanging(&self) -> bool {
        self.releasing_for >= RELEASE_WARNING_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidacy(number: u64, releases: usize) -> Candidacy {
        let released = vec![(0, 1); releases];
        Candidacy { number, group: "jobs".to_owned(), shards: 4, is_withdrawing: false, released }
    }

    #[test]
    fn group_needs_a_plain_name_and_a_count_within_the_limit() {
        assert_eq!(check_group("jobs", 1), Ok(()));
        assert_eq!(check_group("jobs", GROUP_SHARDS_MAX), Ok(()));
        for shards in [0, GROUP_SHARDS_MAX + 1] {
            let detail = check_group("jobs", shards).unwrap_err().detail;
            assert_eq!(
                detail,
                format!("shard group jobs must have between 1 and 16384 shards, not {shards}")
            );
        }
        assert!(check_group("a b", 1).unwrap_err().detail.starts_with("invalid shard group name \"a b\""));
    }

    #[test]
    fn record_has_bounded_and_distinct_items() {
        let many = |count: usize| (0..count as u64).map(|number| candidacy(number, 0)).collect::<Vec<_>>();
        assert_eq!(check_candidacies(&many(CANDIDACIES_PER_MEMBER_MAX)), Ok(()));
        assert!(check_candidacies(&many(CANDIDACIES_PER_MEMBER_MAX + 1)).is_err());
        assert_eq!(check_candidacies(&[candidacy(1, RELEASES_PER_UPDATE_MAX)]), Ok(()));
        assert!(check_candidacies(&[candidacy(1, RELEASES_PER_UPDATE_MAX), candidacy(2, 1)]).is_err());
        assert!(check_candidacies(&[candidacy(1, 0), candidacy(1, 0)]).is_err());
    }
}
