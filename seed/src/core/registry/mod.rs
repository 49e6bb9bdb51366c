//! The Raft state machine: the members, the tombstones, the seeds, the voter sets and the epoch.
//!
//! [`Registry::apply`] is pure and total. It reads only the registry and the entry, never a clock, the configuration or
//! a file, and it emits no effects. Every seed that applies the same log therefore has the same registry. A rejected
//! entry is a normal outcome that changes neither the view nor the epoch. The registry checks the seeds' votes again,
//! so that a leader cannot commit a join or death that did not pass.
//!
//! Seeds of different releases must agree too. A change to these rules therefore needs a new cluster version, and
//! applies only once the log has reached it. `replay` has the table of the rules that old logs lack.
//!
//! Each epoch names exactly one view, as in virtual synchrony (Birman and Joseph, 1987). Here the epoch is a log index,
//! and no node waits for others to install a view.

mod capacity;
mod check;
mod drains;
mod elections;
mod encoding;
mod history;
mod holders;
mod instances;
mod limits;
mod marks;
mod programs;
mod reachability;
mod record_store;
mod records;
mod replay;
mod sections;
mod seed_set;
mod services;
mod shard_groups;
mod stopped_elections;
mod succession;
#[cfg(test)]
mod test_cluster;
mod tokens;
mod tolerances;
mod tombstones;
mod voters;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::limits::{DEATHS_KEPT, EPOCHS_KEPT};
use coterie_common::state::record::{Record, RecordUpdate};
use coterie_common::wire::message::{
    BallotId, ClusterId, DrainCause, Joiner, Lapse, OwnAction, OwnRequest, Revoked, SeedId, SeedRecord,
    Subject, TagUpdate, Vote,
};
use coterie_common::{
    Address, Campaign, Certainty, Change, Ended, Ending, Epoch, Event, Incarnation, Leaders, Member,
    MemberId, Past, RejectReason, Rejection, RunId, Timestamp, Version, View, tag_bytes,
};
use serde::{Deserialize, Serialize};

pub(crate) use holders::ANY_LEASE;
pub use marks::Marks;
pub use records::Records;
pub(super) use seed_set::SeedSet;
pub(crate) use services::InstanceCounts;
pub use shard_groups::ShardGroups;
pub use succession::{restored_from, successor_index, successor_of};
pub use tolerances::Tolerances;

use capacity::ViewSize;
use elections::Elections;
use record_store::EntryContext;
use services::Services;
use tokens::admissions::Admissions;
use tokens::bars::Bars;
use tokens::known_tokens::KnownTokens;
use tokens::reusable::ReusableTokens;
use tokens::revocations;
use tombstones::{Tombstone, Tombstones};
use voters::Voters;
pub(crate) use voters::{blocks_majority, has_majorities, has_majority};

use crate::core::entry::{Applied, Body, DeathRecord, Entry, Outcome};

/// The replicated state that results from applying the log. The module `encoding` defines its bytes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Registry {
    /// `None` before the bootstrap.
    cluster: Option<ClusterId>,
    version: Version,
    has_large_views: bool,
    /// The clusters that this one was recovered from, oldest first.
    predecessors: Vec<ClusterId>,
    applied: u64,
    epoch: Epoch,
    voters: Voters,
    seeds: BTreeMap<SeedId, SeedRecord>,
    /// The removed seeds and their directory IDs. They are kept forever, because an old directory may reappear at any
    /// time.
    removed_seeds: BTreeMap<SeedId, Option<u64>>,
    members: BTreeMap<Address, Arc<Member>>,
    /// The total size of all members' tags, in bytes. Cached, because every join is checked against the limit.
    tag_bytes: usize,
    /// The total of `members`. Cached for the same reason, and not stored in snapshots.
    view_size: ViewSize,
    elections: Elections,
    services: Services,
    records: Records,
    marks: Marks,
    drains: BTreeMap<MemberId, DrainCause>,
    /// The longest lease that each holder may get.
    holders: BTreeMap<MemberId, Duration>,
    programs: programs::Programs,
    history: history::History,
    ended: Tombstones,
    admissions: Admissions,
    reusable_tokens: ReusableTokens,
    bars: Bars,
    known_tokens: KnownTokens,
    recorded_tokens: tokens::records::RecordedTokens,
    renewed_tokens: tokens::renewed_tokens::RenewedTokens,
    /// The revocations that lack a majority, each with the seeds that support it, oldest first.
    revocations: VecDeque<(Revoked, BTreeSet<SeedId>)>,
    deaths: VecDeque<Death>,
    /// The timestamps of the most recent epochs. Informational only.
    epoch_times: VecDeque<(Epoch, Timestamp)>,
}

/// A death with its evidence.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Death {
    /// The epoch of its entry.
    pub epoch: Epoch,
    /// The dead member, the seeds' votes and the report.
    pub record: DeathRecord,
}

impl Registry {
    /// Applies the entry at `index`.
    pub fn apply(&mut self, index: u64, entry: &Entry) -> Outcome {
        self.applied = index;
        let before = self.before_entry(&entry.body);
        let mut changes = Vec::new();
        let applied = match &entry.body {
            Body::Bootstrap { cluster, seeds } => self.bootstrap(*cluster, entry.version, seeds),
            _ if self.cluster.is_none() => {
                rejected(RejectReason::BadRequest, "the cluster has not bootstrapped")
            }
            Body::Upgrade(version) => self.upgrade(*version),
            _ if entry.version > self.version => {
                rejected(RejectReason::BadRequest, "the entry needs a higher cluster version")
            }
            body @ (Body::SeedDirectory { .. }
            | Body::SeedAdd { .. }
            | Body::SeedRemove(_)
            | Body::SeedRemoveKeepingTokens(_)
            | Body::SeedKey { .. }
            | Body::Secure(_)) => {
                let outliving = self.tokens_kept_by(body);
                let applied = self.seed_set().apply(index, body);
                let applied = applied.unwrap_or_else(|| unreachable!("not a seed entry: {body:?}"));
                self.recorded_tokens.keep(outliving, &self.seed_keys());
                if applied == Applied::KeysRecorded {
                    self.voters.changed_at = index;
                }
                applied
            }
            Body::Revoke(revocation) => revocations::apply(self, index, entry.at, revocation, &mut changes),
            Body::Join { ballot, joiner, replaces, votes } => {
                self.join(index, *ballot, joiner, *replaces, votes, &mut changes)
            }
            Body::Own(request) => {
                let applied = self.apply_own_request(index, request, &mut changes);
                self.record_drain(request, entry.at);
                applied
            }
            Body::Renewal { renewal, votes } => self.apply_renewal(renewal, votes),
            Body::Deaths(records) => self.apply_deaths(index, records, &mut changes),
            Body::LargeViews => {
                self.has_large_views = true;
                Applied::Upgraded
            }
            Body::Actor(_) => Applied::Updated,
            Body::Note(note) => {
                if let Some((id, record)) = note.token() {
                    self.recorded_tokens.insert(id, record);
                }
                Applied::Updated
            }
            Body::Lease(time) => self.voters.record_lease(*time),
            Body::Holder { member, time } => self.record_holder(*member, *time),
            Body::Exit(report)
                if self.is_bequest(&report.statement)
                    && !self.has_working_programs(report.statement.member) =>
            {
                Applied::ExitProved
            }
            Body::Exit(_) => rejected(RejectReason::LeaseGranted, "a program of this member may still work"),
            Body::Lapse { ballot, lapse, votes } => self.apply_lapse(index, *ballot, *lapse, votes),
            Body::Reachability(records) => self.apply_reachability(index, records, &mut changes),
        };
        self.records.finish_entry(EntryContext {
            index,
            at: entry.at,
            version: self.version,
            marks: &self.marks,
        });
        self.elections.finish_entry(entry.at);
        if !changes.is_empty() {
            assert!(self.epoch.0 < index, "epoch {} is followed by {index}", self.epoch);
            self.epoch = Epoch(index);
            self.epoch_times.push_back((self.epoch, entry.at));
            if self.epoch_times.len() > EPOCHS_KEPT {
                self.epoch_times.pop_front();
            }
        }
        let outcome = Outcome { applied, changes };
        self.record_history(index, entry, before, &outcome);
        outcome
    }

    /// Applies Raft's membership entry, which sets the voter sets from `index` on.
    pub fn set_voter_sets(&mut self, index: u64, sets: Vec<BTreeSet<SeedId>>) {
        self.applied = index;
        self.voters.set(sets);
        if self.cluster.is_some() {
            self.voters.changed_at = index;
        }
    }

    /// Advances the applied index past a no-op entry.
    pub fn skip(&mut self, index: u64) {
        self.applied = index;
    }

    fn bootstrap(
        &mut self,
        cluster: ClusterId,
        version: Version,
        seeds: &BTreeMap<SeedId, SeedRecord>,
    ) -> Applied {
        if self.cluster.is_some() {
            return rejected(RejectReason::Superseded, "the cluster has already bootstrapped");
        }
        self.cluster = Some(cluster);
        self.version = version;
        self.has_large_views = version >= Version::NINTH;
        self.seeds = seeds.clone();
        Applied::Bootstrapped
    }

    fn seed_set(&mut self) -> SeedSet<'_> {
        SeedSet { current: &mut self.seeds, removed: &mut self.removed_seeds }
    }

    fn join(
        &mut self,
        index: u64,
        ballot: BallotId,
        joiner: &Joiner,
        replaces: Incarnation,
        votes: &[Vote],
        changes: &mut Vec<Change>,
    ) -> Applied {
        let address = joiner.address;
        let present = self.members.get(&address);
        if let Some(member) = present.filter(|m| m.life == joiner.run_id) {
            // A duplicate join is idempotent.
            return Applied::AlreadyMember(member.id.incarnation);
        }
        if self.is_ended(address, joiner.run_id) {
            return Applied::Rejected(RejectReason::Ended.into());
        }
        if present.map_or(Incarnation::NONE, |m| m.id.incarnation) != replaces {
            return rejected(
                RejectReason::Superseded,
                "the member at this address changed during the ballot",
            );
        }
        if !self.is_valid_quorum(ballot, &Subject::admission(joiner, replaces), votes) {
            return Applied::Rejected(RejectReason::BadVotes.into());
        }
        // The seeds have voted without waiting for the predecessor's lease, so this join must free no work.
        if joiner.heir.is_some() && !self.is_heir(joiner) {
            return rejected(
                RejectReason::Superseded,
                "the joiner cannot inherit from the member at this address",
            );
        }
        if let Some(token) = &joiner.token
            && let Err(rejection) = self.check_uses(token, address)
        {
            return Applied::Rejected(rejection);
        }
        if let Err(rejection) = self.check_restriction(joiner).and_then(|()| self.check_scope(joiner)) {
            return Applied::Rejected(rejection);
        }
        let id = MemberId { address, incarnation: Incarnation(index) };
        let tags = joiner.member_tags().into_owned();
        if let Err(rejection) = self.check_view_size(address, &tags) {
            return Applied::Rejected(rejection);
        }
        let new =
            Arc::new(Member { id, life: joiner.run_id, wire: joiner.wire, tags, updated: Epoch(index) });
        joiner.heir.iter().for_each(|heir| self.inherit(index, heir, id));
        let event = match self.remove_member(address, Epoch(index), Ending::Replaced) {
            Some(old) => Event::Replaced { old, new: new.clone() },
            None => Event::Joined(new.clone()),
        };
        changes.push(Change { epoch: Epoch(index), event });
        self.tag_bytes += tag_bytes(&new.tags);
        self.view_size.add(&new);
        let displaced = self.members.insert(address, new);
        assert!(displaced.is_none(), "{id} overwrote a current member: {displaced:?}");
        if let Some(token) = &joiner.token {
            self.record_admission(token, address);
        }
        self.renewed_tokens.forget_address(address);
        Applied::Joined(id.incarnation)
    }

    /// Applies a member's own request. In a secure cluster the member must have signed it, so that no seed can forge
    /// one.
    fn apply_own_request(&mut self, index: u64, request: &OwnRequest, changes: &mut Vec<Change>) -> Applied {
        let Some(member) = self.member(request.member()).cloned() else {
            return Applied::Rejected(RejectReason::NotMember.into());
        };
        if self.is_secure() && !request.is_signed_by(member.life) {
            return rejected(RejectReason::NotAllowed, "the request is not signed by this member");
        }
        let sequence = self.lapse_sequence(member.id);
        let applied = self.charging([member.id.address], |registry| {
            registry.apply_own_action(index, &member, &request.action, changes)
        });
        // A rejected or outdated update leaves the sequence as it is.
        if self.lapse_sequence(member.id) != sequence {
            self.record_participants(index, request);
        }
        applied
    }

    fn apply_own_action(
        &mut self,
        index: u64,
        member: &Member,
        action: &OwnAction,
        changes: &mut Vec<Change>,
    ) -> Applied {
        let result = match action {
            OwnAction::Leave(id) => {
                // A revocation also ends a member as `Left`, but only this removal is planned.
                self.drop_records(index, *id, true);
                let ended = self.remove_member(id.address, Epoch(index), Ending::Left);
                assert_eq!(ended, Some(*id), "removed the wrong member");
                changes.push(Change { epoch: Epoch(index), event: Event::Left(*id) });
                return Applied::Left;
            }
            OwnAction::Update(update) => return self.update_tags(index, member, update, changes),
            OwnAction::Services(update) => return self.update_services(index, member, update, changes),
            OwnAction::Campaigns(update) => self.update_campaigns(index, update, &[]),
            OwnAction::FailedCampaigns { update, failed } => self.update_campaigns(index, update, failed),
            OwnAction::Record(update) => match update.record {
                Record::Instances(_) | Record::InstanceChanges(_) => {
                    self.update_instances(index, member, update, changes)
                }
                Record::ShardGroups(_) | Record::FailingShardGroups(_) | Record::PauseTolerance(_) => {
                    self.update_record(index, member, update)
                }
            },
        };
        result.map_or_else(Applied::Rejected, |()| Applied::Updated)
    }

    fn update_record(&mut self, index: u64, member: &Member, update: &RecordUpdate) -> Result<(), Rejection> {
        let bounds = self.known_tokens.bounds(member.id.address);
        self.records.update(index, self.version, member, update, self.instance_budget(), bounds)
    }

    fn update_tags(
        &mut self,
        index: u64,
        member: &Member,
        update: &TagUpdate,
        changes: &mut Vec<Change>,
    ) -> Applied {
        if member.tags == update.tags {
            return Applied::Updated;
        }
        if member.updated != update.after {
            return rejected(
                RejectReason::Superseded,
                "the member's tags changed after this update was made",
            );
        }
        let new = tag_bytes(&update.tags);
        let old = tag_bytes(&member.tags);
        let checked = self
            .check_tag_update(member, &update.tags)
            .and_then(|()| self.check_view_size(member.id.address, &update.tags));
        if let Err(rejection) = checked.and_then(|()| self.check_all_tags(new.saturating_sub(old))) {
            return Applied::Rejected(rejection);
        }
        let id = member.id;
        let updated = Arc::new(Member { tags: update.tags.clone(), updated: Epoch(index), ..*member });
        self.tag_bytes = self.tag_bytes + new - old;
        self.view_size.remove(member);
        self.view_size.add(&updated);
        let before = self.members.insert(id.address, Arc::clone(&updated));
        assert!(before.is_some_and(|before| before.id == id), "{id} was updated but is not a member");
        changes.push(Change { epoch: Epoch(index), event: Event::Updated(updated) });
        Applied::Updated
    }

    /// Validates each death separately, and removes the members whose deaths are valid.
    fn apply_deaths(&mut self, index: u64, records: &[DeathRecord], changes: &mut Vec<Change>) -> Applied {
        let mut rejected = Vec::new();
        for record in records {
            let id = record.dead;
            let is_evidence = |v: &Vote| v.finding.is_dead() == Some(true);
            if self.member(id).is_none() {
                rejected.push((id, RejectReason::NotMember.into()));
            } else if !record.votes.iter().all(is_evidence)
                || !self.is_valid_quorum(record.ballot, &Subject::Death(id), &record.votes)
            {
                rejected.push((id, RejectReason::BadVotes.into()));
            } else {
                let certainty = Certainty::of(record.votes.iter().map(|vote| vote.finding));
                let ended = self.remove_member(id.address, Epoch(index), Ending::Died(certainty));
                assert_eq!(ended, Some(id), "removed the wrong member");
                changes.push(Change { epoch: Epoch(index), event: Event::Died(id, certainty) });
                self.deaths.push_back(Death { epoch: Epoch(index), record: record.clone() });
            }
        }
        while self.deaths.len() > DEATHS_KEPT {
            self.deaths.pop_front();
        }
        Applied::Died { rejected }
    }

    /// Ends the campaigns and candidacies of a member without a lease, unless it has changed them since the ballot opened.
    fn apply_lapse(&mut self, index: u64, ballot: BallotId, lapse: Lapse, votes: &[Vote]) -> Applied {
        if self.lapse_sequence(lapse.member) != Some(lapse.sequence) {
            return rejected(RejectReason::Superseded, "the member's campaigns changed during the ballot");
        }
        if !self.is_valid_quorum(ballot, &Subject::Lapse(lapse), votes) {
            return Applied::Rejected(RejectReason::BadVotes.into());
        }
        self.elections.end_campaigns(index, self.version, lapse.member, true);
        self.charging([lapse.member.address], |registry| registry.records.end_leased(index, lapse.member));
        self.programs.end_work(lapse.member);
        Applied::CampaignsEnded
    }

    /// Returns whether `votes` form a quorum for `subject` in `ballot`, and have valid signatures.
    fn is_valid_quorum(&self, ballot: BallotId, subject: &Subject, votes: &[Vote]) -> bool {
        self.voters.is_quorum(ballot, subject, votes) && votes.iter().all(|vote| self.is_authentic(vote))
    }

    /// Removes the member at `address`, if there is one, and leaves a tombstone.
    fn remove_member(&mut self, address: Address, epoch: Epoch, ending: Ending) -> Option<MemberId> {
        self.drop_records(epoch.0, self.at(address)?.id, false);
        let member = self.members.remove(&address)?;
        self.tag_bytes -= tag_bytes(&member.tags);
        self.view_size.remove(&member);
        self.ended.add(&member, epoch, ending);
        self.marks.remove_member(member.id);
        self.drains.remove(&member.id);
        self.holders.remove(&member.id);
        self.programs.remove_member(member.id);
        self.reusable_tokens.remove_member(epoch.0, address);
        self.renewed_tokens.remove_member(epoch.0, address);
        self.recorded_tokens.revoked_renewals.remove(&address);
        Some(member.id)
    }

    /// Drops the services, campaigns and other records of `member`, and its share of its token's quotas, if it still has any.
    fn drop_records(&mut self, index: u64, member: MemberId, is_planned: bool) {
        self.release_quotas(member.address);
        self.services.remove_member(index, member, self.records.instances());
        self.records.remove_member(index, member, is_planned);
        self.elections.remove_member(index, self.version, member, is_planned);
    }

    // ---- queries ----

    /// Returns the cluster ID, or `None` before bootstrap.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// Returns whether the cluster has bootstrapped, and its log is still below the oldest version of this release.
    pub fn is_outdated(&self) -> bool {
        self.cluster.is_some() && self.version < Version::OLDEST
    }

    /// Returns whether the cluster has bootstrapped, and is not [outdated](Self::is_outdated).
    pub fn has_current_rules(&self) -> bool {
        self.cluster.is_some() && !self.is_outdated()
    }

    /// Returns the cluster version. It never decreases.
    pub fn version(&self) -> Version {
        self.version
    }

    /// Returns the leader of each election.
    pub fn leaders(&self) -> Leaders {
        let mut leaders = self.elections.leaders();
        let programs = leaders
            .elections
            .iter()
            .filter_map(|(name, it)| Some((name.clone(), self.programs.of_campaign(it)?.clone())));
        leaders.programs = programs.collect();
        leaders
    }

    /// Returns the campaigns of each election, oldest first.
    pub fn campaigns(&self) -> &BTreeMap<String, Vec<Campaign>> {
        self.elections.queues()
    }

    /// Returns the elections without a candidate whose last candidate has failed in the hour before `now`, in order.
    pub fn stopped_elections(&self, now: Timestamp) -> impl Iterator<Item = &String> {
        self.elections.stopped.names_at(now)
    }

    /// Returns the sequence number of the last update of `member`'s campaigns, or `None` if it has never campaigned.
    pub fn campaign_sequence(&self, member: MemberId) -> Option<u64> {
        self.elections.sequence(member)
    }

    /// Returns a number that changes whenever `member` updates its campaigns or a record, or `None` if it never has.
    pub fn lapse_sequence(&self, member: MemberId) -> Option<u64> {
        self.records.sequences_of(member).chain(self.campaign_sequence(member)).reduce(u64::wrapping_add)
    }

    /// Returns the state that results from the members' records.
    pub fn records(&self) -> &Records {
        &self.records
    }

    /// Returns the epoch of [`leaders`](Self::leaders) without building them.
    pub fn leaders_epoch(&self) -> Epoch {
        self.elections.epoch()
    }

    /// Returns the clusters that an operator recovered this one from, oldest first.
    pub fn predecessors(&self) -> &[ClusterId] {
        &self.predecessors
    }

    /// Returns the index of the last applied entry.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Returns the epoch of the current view.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the index at which the voters or their keys last changed after bootstrap, or 0 if they never did.
    pub fn voters_changed_at(&self) -> u64 {
        self.voters.changed_at
    }

    /// Returns the voter sets. There are two during joint consensus.
    pub fn voter_sets(&self) -> &[BTreeSet<SeedId>] {
        self.voters.sets()
    }

    /// Returns whether `seed` is in a voter set.
    pub fn is_voter(&self, seed: SeedId) -> bool {
        self.voters.contains(seed)
    }

    /// Returns the union of the voter sets.
    pub fn voters(&self) -> Vec<SeedId> {
        let voters: BTreeSet<SeedId> = self.voters.sets().iter().flatten().copied().collect();
        voters.into_iter().collect()
    }

    /// Returns whether `seeds` contains a majority of every voter set.
    pub fn is_majority(&self, seeds: &BTreeSet<SeedId>) -> bool {
        has_majorities(self.voters.sets(), |seed| seeds.contains(&seed))
    }

    /// Returns the seeds that should vote: the current seeds that already vote or have a recorded directory ID.
    pub fn desired_voters(&self) -> BTreeSet<SeedId> {
        let wanted =
            self.seeds.iter().filter(|(id, seed)| seed.directory_id.is_some() || self.is_voter(**id));
        wanted.map(|(id, _)| *id).collect()
    }

    /// Returns whether the seeds have keys, in which case votes must be signed.
    pub fn is_secure(&self) -> bool {
        self.seeds.values().any(|record| record.key.is_some())
    }

    /// Returns whether `vote` is signed by the seed that it names. Always `true` in an insecure cluster.
    pub fn is_authentic(&self, vote: &Vote) -> bool {
        let key = self.seeds.get(&vote.seed).and_then(|record| record.key);
        match (self.cluster, key) {
            (Some(cluster), Some(key)) => vote.is_signed_by(cluster, key),
            (Some(_) | None, _) => !self.is_secure(),
        }
    }

    /// Returns whether `seed` supports a revocation of either kind that would remove `member`.
    pub fn supports_removal(&self, seed: SeedId, member: MemberId) -> bool {
        Revoked::kinds_of(member).into_iter().any(|revoked| self.supports_revocation(seed, revoked))
    }

    /// Returns whether `seed` supports a revocation of `revoked` that has not taken effect.
    pub fn supports_revocation(&self, seed: SeedId, revoked: Revoked) -> bool {
        self.supporters_of(revoked).is_some_and(|all| all.contains(&seed))
    }

    /// Returns whether another request of `seed` for this revocation would change nothing.
    ///
    /// A change of the voters can turn the supporters into a majority. Only an entry executes a revocation, so a
    /// supporter's repeated request then counts.
    pub fn is_revocation_redundant(&self, seed: SeedId, revoked: Revoked) -> bool {
        self.supporters_of(revoked).is_some_and(|all| all.contains(&seed) && self.voters.missing(all) > 0)
    }

    /// Returns how many more seeds must request the revocation. Zero if it has taken effect or no seed supports it.
    pub fn missing_to_revoke(&self, revoked: Revoked) -> u32 {
        let missing = self.supporters_of(revoked).map_or(0, |all| self.voters.missing(all).max(1));
        u32::try_from(missing).unwrap_or(u32::MAX)
    }

    fn supporters_of(&self, revoked: Revoked) -> Option<&BTreeSet<SeedId>> {
        self.revocations.iter().find(|(other, _)| *other == revoked).map(|(_, supporters)| supporters)
    }

    /// Returns the records of the current seeds.
    pub fn seeds(&self) -> &BTreeMap<SeedId, SeedRecord> {
        &self.seeds
    }

    /// Returns the removed seeds and their directory IDs.
    pub fn removed_seeds(&self) -> &BTreeMap<SeedId, Option<u64>> {
        &self.removed_seeds
    }

    /// Returns the recorded directory ID of a current or removed seed.
    pub fn directory_id_of(&self, seed: SeedId) -> Option<u64> {
        let of_seed = self.seeds.get(&seed).map(|record| record.directory_id);
        of_seed.or_else(|| self.removed_seeds.get(&seed).copied()).flatten()
    }

    /// Returns whether `seed` was removed and no longer votes. A removed seed votes until Raft's membership entry
    /// follows.
    pub fn is_gone(&self, seed: SeedId) -> bool {
        self.removed_seeds.contains_key(&seed) && !self.is_voter(seed)
    }

    /// Returns the seed with this address.
    pub fn seed_at(&self, address: &str) -> Option<SeedId> {
        self.seeds.iter().find(|(_, record)| record.address == address).map(|(id, _)| *id)
    }

    /// Returns whether `request` would have no effect, because its member is removed or it was applied or superseded.
    pub fn is_obsolete(&self, request: &OwnRequest) -> bool {
        self.member(request.member()).is_none_or(|known| request.is_stale(known))
            || matches!(&request.action, OwnAction::Services(update) if self.has_applied_services(update))
            || matches!(&request.action, OwnAction::Record(update) if self.records.has_applied(update))
    }

    /// Returns whether `id` is a member, or may have been admitted by an entry that is not applied here yet.
    pub fn may_be_member(&self, id: MemberId) -> bool {
        self.member(id).is_some() || id.incarnation.0 > self.applied
    }

    /// Returns whether to accept link reports from `id`. It must be a member, or a possible member whose address is
    /// free in this registry.
    pub fn may_report_links(&self, id: MemberId) -> bool {
        match self.at(id.address) {
            Some(member) => member.id == id,
            None => self.may_be_member(id),
        }
    }

    /// Returns the member with this ID, unless that incarnation has been removed.
    pub fn member(&self, id: MemberId) -> Option<&Member> {
        self.at(id.address).filter(|m| m.id == id)
    }

    /// Returns the member at `address`.
    pub fn at(&self, address: Address) -> Option<&Member> {
        self.members.get(&address).map(AsRef::as_ref)
    }

    /// Returns all members, ordered by address.
    pub fn members(&self) -> impl ExactSizeIterator<Item = &Arc<Member>> {
        self.members.values()
    }

    /// Returns the current view.
    pub fn view(&self) -> View {
        View::new(self.epoch, self.members.values().cloned())
    }

    /// Returns whether the process with `run_id` was a member and has been removed. Always `false` without a run ID.
    pub fn is_ended(&self, address: Address, run_id: RunId) -> bool {
        self.ended.contains(address, run_id)
    }

    /// Returns the most recently removed members, oldest first.
    pub fn ended(&self) -> impl DoubleEndedIterator<Item = &Ended> {
        self.ended.iter()
    }

    /// Returns the last tags of the removed members, as far as they are kept.
    pub(crate) fn former_tags(&self) -> impl Iterator<Item = (MemberId, &coterie_common::Tags)> {
        self.ended.entries.iter().map(|it| (it.ended.id, &it.tags))
    }

    /// Returns the first retained epoch that is at most `time` older than `epoch`.
    pub(crate) fn epoch_before(&self, epoch: Epoch, time: Duration) -> Epoch {
        let mut earlier = self.epoch_times.iter().rev().skip_while(|(it, _)| *it > epoch).peekable();
        let from = earlier.peek().map(|(_, at)| at.before(time));
        earlier.take_while(|(_, at)| Some(*at) >= from).last().map_or(epoch, |(first, _)| *first)
    }

    /// Returns the retained history of epochs and removals, oldest first.
    pub fn past(&self) -> impl Iterator<Item = Past> {
        let past = |epoch| Past { epoch, at: None, ended: Vec::new() };
        let mut all: BTreeMap<Epoch, Past> = BTreeMap::new();
        for (epoch, at) in &self.epoch_times {
            all.entry(*epoch).or_insert(past(*epoch)).at = Some(*at);
        }
        for Tombstone { ended, tags, .. } in &self.ended.entries {
            let removals = &mut all.entry(ended.epoch).or_insert(past(ended.epoch)).ended;
            // Most epochs have one removal, and the first push would reserve four.
            removals.reserve_exact(usize::from(removals.is_empty()));
            removals.push((*ended, tags.clone()));
        }
        all.into_values()
    }

    /// Returns the most recent deaths, oldest first.
    pub fn deaths(&self) -> impl DoubleEndedIterator<Item = &Death> {
        self.deaths.iter()
    }
}

fn rejected(reason: RejectReason, detail: &str) -> Applied {
    Applied::Rejected(Rejection::new(reason, detail))
}

#[cfg(test)]
pub(super) mod tests;
