//! The registry keeps shards away from the candidates that cannot work on them.
//!
//! - An unreachable candidate keeps its shards, and gets none while a reachable one exists.
//! - A newcomer causes no move if its unreachable namesakes hold a whole share.
//! - A candidate gets no shard that it declines. Such a shard waits only if three candidates decline it, or all.
//! - A newcomer that works in several groups and ranks first gets a shard, also if the group has too few for all.
//!   From version 7, that is certain only for a new name, because a known one may have failed.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::Instant;
use coterie_common::state::record::{Record, RecordUpdate};
use coterie_common::state::rendezvous::{ShardHash, member_hash};
use coterie_common::state::shard_group::{Candidacy, CandidateId, CandidateSummary, Owner};
use coterie_common::wire::message::OwnAction;
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Entry, Payload};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::reachability::VotedMarks;
use crate::check::sent_actions::SentActions;
use crate::check::truth::{LoggedGroup, LoggedGroups, Truth};

/// The number of declining candidates after which a shard may wait.
const DECLINERS: usize = 3;

#[derive(Default)]
pub(super) struct ShardPlacement {
    marks: VotedMarks,
    sent: SentActions,
    /// The groups before the entry that is being committed.
    before: LoggedGroups,
    /// That entry's record as its member sent it, and the member's sum of sequence numbers before it.
    committing: Option<(RecordUpdate, Option<u64>)>,
    /// The shards that each candidacy declines.
    declined: BTreeMap<CandidateId, BTreeSet<u32>>,
    /// The hash of each candidacy's name when the registry added it.
    names: BTreeMap<CandidateId, u64>,
    /// The hashes of all names that each group has had.
    known: BTreeSet<(String, u64)>,
}

impl ShardPlacement {
    fn is_marked(&self, id: CandidateId) -> bool {
        self.marks.marked_at(id.member).is_some()
    }

    fn reachable<'a>(&'a self, group: &'a LoggedGroup) -> impl Iterator<Item = &'a CandidateSummary> {
        group.candidates.iter().filter(|it| !it.is_withdrawing && !self.is_marked(it.id))
    }

    /// Records the declines of an applied `update`.
    fn record_declines(&mut self, update: &RecordUpdate, truth: &Truth) {
        for candidacy in update.record.candidacies() {
            let id = CandidateId { member: update.member, number: candidacy.number };
            let earlier = self.declined.remove(&id).unwrap_or_default();
            let (Record::FailingShardGroups(record), Some(group)) =
                (&update.record, self.before.get(&candidacy.group))
            else {
                continue;
            };
            let is_accepted = |shard: &u32| {
                let recorded = truth.registry().records().shard_groups().decliners(&candidacy.group, *shard);
                let is_owner = group.table.owner(*shard).is_some_and(|it| it.candidate == id);
                earlier.contains(shard) || is_owner && recorded.len() <= DECLINERS
            };
            self.declined
                .insert(id, record.declined_by(id.number).iter().copied().filter(is_accepted).collect());
        }
    }

    /// Checks that the candidacies which the applied `update` has added get the shards that their ranks give them.
    fn check_spread(&mut self, update: &RecordUpdate, truth: &Truth) -> Result<(), String> {
        let candidacies = update.record.candidacies();
        let Some(member) = truth.registry().member(update.member) else { return Ok(()) };
        for Candidacy { number, group: name, .. } in candidacies {
            let id = CandidateId { member: update.member, number: *number };
            let has = |group: &LoggedGroup| group.candidates.iter().any(|it| it.id == id);
            let before = self.before.get(name);
            let Some(after) = truth.shard_groups().get(name).filter(|it| has(it) && !before.is_some_and(has))
            else {
                continue;
            };
            self.names.insert(id, member_hash(member));
            let rank =
                |id: CandidateId| self.names.get(&id).map(|hash| ShardHash::of_group(name).score(*hash));
            let mut others = after.candidates.iter().filter(|it| it.id != id);
            if self.known.insert((name.clone(), member_hash(member)))
                && candidacies.iter().any(|other| other.group != *name)
                && !after.has_declines
                && self.reachable(after).count() == after.candidates.len()
                && others.all(|it| rank(it.id).is_some_and(|other| Some(other) < rank(id)))
                && !after.table.owners().any(|(_, it)| it.candidate == id || it.is_release_requested)
            {
                return Err(format!("no shard of {name} moves to {}, which ranks first", id.member));
            }
        }
        Ok(())
    }

    fn check_owners(&self, index: u64, name: &str, after: &LoggedGroup, truth: &Truth) -> Result<(), String> {
        for shard in 0..after.table.count() {
            let Some(&Owner { candidate: id, token, .. }) = after.table.owner(shard) else {
                let decliners = truth.registry().records().shard_groups().decliners(name, shard);
                let willing = self.reachable(after).find(|it| !decliners.contains(&it.id));
                match willing.filter(|_| decliners.len() < DECLINERS) {
                    Some(it) => {
                        return Err(format!(
                            "shard {shard} of {name} waits, although {:?} can take it",
                            it.id
                        ));
                    }
                    None => continue,
                }
            };
            if token == index && self.is_marked(id) && self.reachable(after).next().is_some() {
                return Err(format!(
                    "shard {shard} of {name} was granted to the unreachable member {}",
                    id.member
                ));
            }
            if token == index && self.declined.get(&id).is_some_and(|it| it.contains(&shard)) {
                return Err(format!(
                    "shard {shard} of {name} was granted to {}, which declines it",
                    id.member
                ));
            }
        }
        Ok(())
    }

    fn check_requests(
        &self,
        name: &str,
        before: &LoggedGroup,
        after: &LoggedGroup,
        truth: &Truth,
    ) -> Result<(), String> {
        let is_withdrawing =
            |id: CandidateId| after.candidates.iter().any(|it| it.id == id && it.is_withdrawing);
        let mut requested = after.table.owners().filter(|(shard, it)| {
            it.is_release_requested && before.table.owner(*shard) != Some(it) && !is_withdrawing(it.candidate)
        });
        if let Some(newcomer) = self.sole_successor(before, after, truth)
            && let Some((shard, _)) = requested.next()
        {
            return Err(format!(
                "shard {shard} of {name} moves for {}, whose namesakes hold a share",
                newcomer.member
            ));
        }
        match requested.find(|(_, it)| self.is_marked(it.candidate)) {
            Some((shard, it)) => Err(format!(
                "shard {shard} of {name} is taken from the unreachable member {}",
                it.candidate.member
            )),
            None => Ok(()),
        }
    }

    /// Returns the candidate that the entry has added, if that is its only change and marked namesakes hold a whole share.
    fn sole_successor(
        &self,
        before: &LoggedGroup,
        after: &LoggedGroup,
        truth: &Truth,
    ) -> Option<CandidateId> {
        let new = after.candidates.iter().find(|it| before.candidates.iter().all(|old| old.id != it.id))?;
        let name = |id: CandidateId| truth.registry().member(id.member).map(member_hash);
        let precedes = |it: &&CandidateSummary| {
            let marked_at = self.marks.marked_at(it.id.member);
            !it.is_withdrawing && marked_at.is_some_and(|at| at.0 < new.id.member.incarnation.0)
        };
        let namesakes = || before.candidates.iter().filter(|it| name(it.id) == name(new.id));
        let held: u32 = namesakes().filter(precedes).map(|it| it.owned - it.releasing).sum();
        let state = |it: &CandidateSummary| (it.id, it.owned, it.is_withdrawing);
        let others = after.candidates.iter().filter(|it| it.id != new.id);
        (namesakes().all(|it| self.is_marked(it.id))
            && others.map(state).eq(before.candidates.iter().map(state))
            && !(before.has_declines || after.has_declines || self.is_marked(new.id))
            && held * self.reachable(after).count() as u32 >= after.table.count())
        .then_some(new.id)
    }
}

impl Invariant for ShardPlacement {
    fn name(&self) -> &'static str {
        "shard_placement"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        self.marks.observe(observed, truth);
        self.sent.observe(observed);
        match *observed {
            Observed::Committing { payload, .. } => {
                self.before.clone_from(truth.shard_groups());
                if let Payload::Entry(Entry { body: Body::Own(request), .. }) = payload
                    && let OwnAction::Record(update) = self.sent.original(&request.action)
                {
                    self.committing = Some((update.clone(), truth.registry().lapse_sequence(update.member)));
                }
            }
            Observed::Committed { index, .. } => {
                if let Some((update, sequence)) = self.committing.take()
                    && truth.registry().lapse_sequence(update.member) != sequence
                {
                    self.record_declines(&update, truth);
                    self.check_spread(&update, truth)?;
                }
                for (name, after) in truth.shard_groups() {
                    self.check_owners(index, name, after, truth)?;
                    if let Some(before) = self.before.get(name) {
                        self.check_requests(name, before, after, truth)?;
                    }
                }
            }
            Observed::SeedsRestored { .. } | Observed::EntriesLost { .. } => {
                self.declined.clear();
                self.names.clear();
            }
            _ => {}
        }
        Ok(())
    }

    fn find_unconverged(&self, _processes: &Processes<'_>, truth: &Truth) -> Option<String> {
        let failing = truth.shard_groups().iter().find(|(_, group)| group.has_declines);
        failing.map(|(name, _)| format!("a candidate still declines shards of {name}"))
    }
}
