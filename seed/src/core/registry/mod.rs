//! The replicated state: who is a member, decided by the log alone.
//!
//! [`Registry::apply`] is pure and total. It reads the registry and the entry and nothing else: no clock, no
//! configuration, no file; so every seed that applies the same log has the same registry, whenever and wherever
//! it does. A refusal is an outcome: no change, no epoch. The seeds' votes are checked again here, so that a
//! leader cannot slip in what was not carried.
//!
//! One view belongs to each number, wherever it is seen, as in virtual synchrony (Birman and Joseph, 1987); but the
//! number is an index of the log, and nobody waits for others to take a view in.
//!
//! *Owns.* Members, those who ended, the seeds and their votes, the epoch.
//!
//! *May read.* The entry that is applied.
//!
//! *Never.* Reads a clock, a configuration or a file, or says what anybody should do.

mod admissions;
mod check;
mod deaths;
mod ended_lives;
mod own_requests;
mod revocations;
mod seats;
mod succession;
mod voters;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use coterie_common::limits::EPOCHS_KEPT;
use coterie_common::message::{BallotId, Candidate, ClusterId, Pass, Revoked, Seat, SeedId, Subject, Vote};
use coterie_common::{
    Address, Change, Ended, Ending, Epoch, Event, Incarnation, Life, Member, MemberId, Past, PublicKey,
    Refusal, Timestamp, View, Why, tag_bytes,
};
use serde::{Deserialize, Serialize};

pub(super) use seats::Seats;
pub use succession::succeed;

use admissions::Admissions;
use ended_lives::{EndedLife, EndedLives};
use voters::Voters;

use crate::core::entry::{Applied, Body, DeathRecord, Entry, Outcome};

/// The state that the log makes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Registry {
    cluster: Option<ClusterId>,
    /// The clusters that it goes on for, the latest last.
    predecessors: Vec<ClusterId>,
    applied: u64,
    epoch: Epoch,
    voters: Voters,
    seeds: BTreeMap<SeedId, Seat>,
    /// With their directory ids. Never forgotten: a directory may come back at any time.
    removed_seeds: BTreeMap<SeedId, Option<u64>>,
    members: BTreeMap<Address, Arc<Member>>,
    /// The bytes of all their tags. Kept, because each new member is checked against the limit.
    tag_bytes: usize,
    ended: EndedLives,
    admissions: Admissions,
    /// Of whom some seeds were told that they are to go, and not enough yet; the oldest first.
    revocations: VecDeque<(Revoked, BTreeSet<SeedId>)>,
    deaths: VecDeque<Death>,
    /// When the last epochs were made, for people.
    made: VecDeque<(Epoch, Timestamp)>,
}

/// A death with its evidence.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Death {
    /// The epoch of its entry.
    pub epoch: Epoch,
    /// What the seeds found.
    pub record: DeathRecord,
}

impl Registry {
    /// Applies the entry at `index`.
    pub fn apply(&mut self, index: u64, entry: &Entry) -> Outcome {
        self.applied = index;
        let mut changes = Vec::new();
        let applied = match &entry.body {
            Body::Found { cluster, seeds } => self.found(*cluster, seeds),
            _ if self.cluster.is_none() => refused(Why::BadRequest, "the cluster has not bootstrapped"),
            body @ (Body::SeedDirectory { .. }
            | Body::SeedAdd { .. }
            | Body::SeedRemove(_)
            | Body::SeedKey { .. }
            | Body::Close(_)) => {
                let applied = self.seats().apply(index, body);
                let applied = applied.unwrap_or_else(|| unreachable!("no entry about seats: {body:?}"));
                if applied == Applied::KeysRecorded {
                    self.voters.changed_at = index;
                }
                applied
            }
            Body::Revoke(revocation) => revocations::hear(self, index, revocation, &mut changes),
            Body::Join { ballot, candidate, replaces, votes } => {
                self.join(index, (*ballot, candidate, *replaces, votes), &mut changes)
            }
            Body::Own(request) => own_requests::grant(self, index, request, &mut changes),
            Body::Deaths(records) => deaths::record(self, index, records, &mut changes),
            Body::Lease(time) => self.voters.may_promise(*time),
        };
        if !changes.is_empty() {
            assert!(self.epoch.0 < index, "epoch {} is followed by {index}", self.epoch);
            self.epoch = Epoch(index);
            self.made.push_back((self.epoch, entry.at));
            if self.made.len() > EPOCHS_KEPT {
                self.made.pop_front();
            }
        }
        Outcome { applied, changes }
    }

    /// The log's own entries: the sets of voters in force from `index` on.
    pub fn set_seeds(&mut self, index: u64, sets: Vec<BTreeSet<SeedId>>) {
        self.applied = index;
        self.voters.set(sets);
        if self.cluster.is_some() {
            self.voters.changed_at = index;
        }
    }

    /// An entry without meaning for the registry. What waits for its index goes on.
    pub fn skip(&mut self, index: u64) {
        self.applied = index;
    }

    fn found(&mut self, cluster: ClusterId, seeds: &BTreeMap<SeedId, Seat>) -> Applied {
        if self.cluster.is_some() {
            return refused(Why::Superseded, "the cluster has already bootstrapped");
        }
        self.cluster = Some(cluster);
        self.seeds = seeds.clone();
        Applied::Founded
    }

    fn seats(&mut self) -> Seats<'_> {
        Seats { taken: &mut self.seeds, left: &mut self.removed_seeds }
    }

    fn join(
        &mut self,
        index: u64,
        (ballot, candidate, replaces, votes): (BallotId, &Candidate, Incarnation, &[Vote]),
        changes: &mut Vec<Change>,
    ) -> Applied {
        let address = candidate.address;
        let present = self.members.get(&address);
        if let Some(member) = present.filter(|m| m.life == candidate.life) {
            // Asked twice, which is no fault: the answer is the same.
            return Applied::Known(member.id.incarnation);
        }
        if self.is_ended(address, candidate.life) {
            return Applied::Refused(Why::Ended.into());
        }
        if present.map_or(Incarnation::NONE, |m| m.id.incarnation) != replaces {
            return refused(Why::Superseded, "the member at this address changed during the ballot");
        }
        if !self.carry(ballot, &Subject::admission(candidate, replaces), votes) {
            return Applied::Refused(Why::BadVotes.into());
        }
        if let Some(token) = &candidate.token {
            if let Err(refusal) = self.admissions.check(token, address) {
                return Applied::Refused(refusal);
            }
            self.admissions.add(token, address);
        }
        let id = MemberId { address, incarnation: Incarnation(index) };
        let tags = candidate.tags.clone();
        let new =
            Arc::new(Member { id, life: candidate.life, wire: candidate.wire, tags, updated: Epoch(index) });
        let event = match self.end(address, Epoch(index), Ending::Replaced) {
            Some(old) => Event::Replaced { old, new: new.clone() },
            None => Event::Joined(new.clone()),
        };
        changes.push(Change { epoch: Epoch(index), event });
        self.tag_bytes += tag_bytes(&new.tags);
        let displaced = self.members.insert(address, new);
        assert!(displaced.is_none(), "{id} took the place of a life that has not ended: {displaced:?}");
        Applied::Joined(id.incarnation)
    }

    /// Whether these votes carry it, by who may vote and by what each has signed.
    fn carry(&self, ballot: BallotId, subject: &Subject, votes: &[Vote]) -> bool {
        self.voters.carry(ballot, subject, votes) && votes.iter().all(|vote| self.is_genuine(vote))
    }

    /// Ends the life at `address`, if there is one.
    fn end(&mut self, address: Address, epoch: Epoch, how: Ending) -> Option<MemberId> {
        let member = self.members.remove(&address)?;
        self.tag_bytes -= tag_bytes(&member.tags);
        self.ended.add(&member, epoch, how);
        Some(member.id)
    }

    // ---- reading ----

    /// The cluster, once it is founded.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// The clusters that it goes on for, by an operator's word, the latest last.
    pub fn predecessors(&self) -> &[ClusterId] {
        &self.predecessors
    }

    /// The index of the last entry applied.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The epoch of the view.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The index at which the voters, or their keys, last changed after the founding; 0 if they never did.
    pub fn voters_changed_at(&self) -> u64 {
        self.voters.changed_at
    }

    /// The longest lease that any seed may have promised a member; zero, where none did.
    pub fn lease(&self) -> Duration {
        self.voters.lease
    }

    /// The sets of seeds whose votes count.
    pub fn seed_sets(&self) -> &[BTreeSet<SeedId>] {
        self.voters.sets()
    }

    /// Whether a seed has a vote.
    pub fn votes(&self, seed: SeedId) -> bool {
        self.voters.has(seed)
    }

    /// The seeds that have a vote, each once.
    pub fn voters(&self) -> Vec<SeedId> {
        let voters: BTreeSet<SeedId> = self.voters.sets().iter().flatten().copied().collect();
        voters.into_iter().collect()
    }

    /// Whether these are enough to have something decided.
    pub fn is_majority(&self, seeds: &BTreeSet<SeedId>) -> bool {
        !self.voters.sets().is_empty() && self.voters.missing(seeds) == 0
    }

    /// The seeds that should vote: current seeds that vote already, or whose directory id is recorded.
    pub fn voters_wanted(&self) -> BTreeSet<SeedId> {
        let wanted = self.seeds.iter().filter(|(id, seed)| seed.directory_id.is_some() || self.votes(**id));
        wanted.map(|(id, _)| *id).collect()
    }

    /// Whether its seeds have keys. Then nobody is believed to have voted who has not signed.
    pub fn is_closed(&self) -> bool {
        self.seeds.values().any(|seat| seat.key.is_some())
    }

    /// Whether that seed has cast this vote, as far as can be told: in an open cluster whoever says so did.
    pub fn is_genuine(&self, vote: &Vote) -> bool {
        let key = self.seeds.get(&vote.seed).and_then(|seat| seat.key);
        match (self.cluster, key) {
            (Some(cluster), Some(key)) => vote.is_signed_by(cluster, key),
            (Some(_) | None, _) => !self.is_closed(),
        }
    }

    /// Whether somebody may join at that time, where a token is wanted.
    pub fn check_token(&self, joiner: &Candidate, now: Timestamp) -> Result<(), Refusal> {
        self.admissions.judge(&self.seeds, joiner, now)
    }

    /// Whether somebody may ask who has proven that key and shows this: a member, or who has a token that is good, or
    /// has let it in.
    pub fn may_ask(&self, key: PublicKey, pass: &Pass, now: Timestamp) -> Result<(), Refusal> {
        let is_member =
            |address: Address| self.at(address).is_some_and(|member| member.life == key.life(address));
        match &pass.token {
            _ if pass.member.is_some_and(is_member) => Ok(()),
            Some(token) => self.admissions.is_good(&self.seeds, token, now).or_else(|refusal| {
                let is_known = pass.member.is_some_and(|address| self.admissions.still_knows(token, address));
                if is_known { Ok(()) } else { Err(refusal) }
            }),
            None => Err(Refusal::new(Why::NotAllowed, "the client is not a member and has no token")),
        }
    }

    /// Whether that seed was told before that it is to be revoked, and not enough others yet.
    pub fn was_told_to_revoke(&self, seed: SeedId, revoked: Revoked) -> bool {
        self.revocations.iter().any(|(other, told)| *other == revoked && told.contains(&seed))
    }

    /// How many seeds have yet to be told that it is to be revoked. None, where it is, or where nobody was told.
    pub fn missing_to_revoke(&self, revoked: Revoked) -> u32 {
        let told = self.revocations.iter().find(|(other, _)| *other == revoked);
        told.map_or(0, |(_, told)| u32::try_from(self.voters.missing(told)).unwrap_or(u32::MAX))
    }

    /// The seeds, with their directory ids.
    pub fn seeds(&self) -> &BTreeMap<SeedId, Seat> {
        &self.seeds
    }

    /// The seeds that were removed, with their directory ids.
    pub fn removed_seeds(&self) -> &BTreeMap<SeedId, Option<u64>> {
        &self.removed_seeds
    }

    /// The number of the directory that the log has for a seed, also for one that was removed.
    pub fn directory_id_of(&self, seed: SeedId) -> Option<u64> {
        let of_seed = self.seeds.get(&seed).map(|record| record.directory_id);
        of_seed.or_else(|| self.removed_seeds.get(&seed).copied()).flatten()
    }

    /// Whether a seed was removed, and has no vote any more: until the log's own entry says so, it has.
    pub fn is_gone(&self, seed: SeedId) -> bool {
        self.removed_seeds.contains_key(&seed) && !self.votes(seed)
    }

    /// The seed at that address.
    pub fn seed_at(&self, address: &str) -> Option<SeedId> {
        self.seeds.iter().find(|(_, record)| record.address == address).map(|(id, _)| *id)
    }

    /// A member; or one that is admitted somewhere and not yet here: a seed that has just started knows of nobody.
    pub fn may_be_member(&self, id: MemberId) -> bool {
        self.member(id).is_some() || id.incarnation.0 > self.applied
    }

    /// Whose links are of interest: a member's; or those of one who is admitted somewhere and not yet here, unless its
    /// address is another's as far as is known here.
    pub fn may_tell_of_links(&self, id: MemberId) -> bool {
        match self.at(id.address) {
            Some(member) => member.id == id,
            None => self.may_be_member(id),
        }
    }

    /// The member that `id` names, if that life is still in it.
    pub fn member(&self, id: MemberId) -> Option<&Member> {
        self.at(id.address).filter(|m| m.id == id)
    }

    /// The member at `address`.
    pub fn at(&self, address: Address) -> Option<&Member> {
        self.members.get(&address).map(AsRef::as_ref)
    }

    /// All members, by address.
    pub fn members(&self) -> impl ExactSizeIterator<Item = &Arc<Member>> {
        self.members.values()
    }

    /// The view.
    pub fn view(&self) -> View {
        View::new(self.epoch, self.members.values().cloned())
    }

    /// Whether that life was a member and is one no longer; never true of programs without lives.
    pub fn is_ended(&self, address: Address, life: Life) -> bool {
        self.ended.has(address, life)
    }

    /// The last lives that ended, oldest first.
    pub fn ended(&self) -> impl DoubleEndedIterator<Item = &Ended> {
        self.ended.iter()
    }

    /// What is remembered of the epochs before, oldest first.
    pub fn past(&self) -> impl Iterator<Item = Past> {
        let past = |epoch| Past { epoch, at: None, ended: Vec::new() };
        let mut all: BTreeMap<Epoch, Past> = BTreeMap::new();
        for (epoch, at) in &self.made {
            all.entry(*epoch).or_insert_with_key(|epoch| past(*epoch)).at = Some(*at);
        }
        for EndedLife { ended, tags, .. } in &self.ended.lives {
            let its = all.entry(ended.epoch).or_insert_with_key(|epoch| past(*epoch));
            its.ended.push((*ended, tags.clone()));
        }
        all.into_values()
    }

    /// The last deaths, oldest first.
    pub fn deaths(&self) -> impl DoubleEndedIterator<Item = &Death> {
        self.deaths.iter()
    }
}

fn refused(why: Why, detail: &str) -> Applied {
    Applied::Refused(Refusal::new(why, detail))
}

#[cfg(test)]
mod tests;
