//! Each new owner of a shard has a higher token than every earlier one, also after a recovery that loses entries. An
//! application gets only grants that the log has made, and each of them at most once.
//!
//! A restore of all seeds can repeat tokens, and a peer that ran during it may still act on the discarded history.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::state::shard_group::CandidateId;
use coterie_common::{Instant, MemberId};
use coterie_peer::core::{CandidacyEvent, CandidacyId};

use crate::check::candidacies::Candidacies;
use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::survivors::Survivors;
use crate::check::truth::Truth;

/// The owner and the token of each shard, by group and shard.
type Owners = BTreeMap<(String, u32), (CandidateId, u64)>;

#[derive(Default)]
pub(super) struct ShardTokens {
    candidacies: Candidacies,
    survivors: Survivors,
    /// The latest owner of each shard, which may have lost it by now.
    latest: Owners,
    /// `latest` before the current recovery lost entries. The successor's tokens must exceed these too.
    lost: Owners,
    /// The grants that the applications have got, by group, shard and token.
    delivered: BTreeSet<(String, u32, u64)>,
}

fn owners(truth: &Truth) -> Owners {
    let groups = truth.shard_groups().iter();
    let owners = groups.flat_map(|(name, group)| group.table.owners().map(move |owner| (name, owner)));
    owners.map(|(name, (shard, it))| ((name.clone(), shard), (it.candidate, it.token))).collect()
}

impl ShardTokens {
    fn check_log(&mut self, truth: &Truth) -> Result<(), String> {
        if let Some((former, heir)) = truth.last_inheritance() {
            self.latest
                .values_mut()
                .filter(|(id, _)| id.member == former)
                .for_each(|(id, _)| id.member = heir);
        }
        for (shard, owner) in owners(truth) {
            if let Some(previous) = self.latest.insert(shard.clone(), owner)
                && previous != owner
                && owner.1 <= previous.1
            {
                return Err(format!("{owner:?} follows {previous:?} on {shard:?} without a higher token"));
            }
        }
        Ok(())
    }

    fn check_grants(
        &mut self,
        id: CandidacyId,
        member: MemberId,
        shards: &[(u32, u64)],
        truth: &Truth,
    ) -> Result<(), String> {
        let candidacy =
            self.candidacies.get(id).ok_or_else(|| format!("{member} got shards for an ended candidacy"))?;
        if self.survivors.may_have_other_history(candidacy.peer, truth) {
            return Ok(());
        }
        let group = &candidacy.group;
        for &(shard, token) in shards {
            let grant = || format!("{member} got shard {shard} of {group} with token {token}");
            if member.address != candidacy.peer || !truth.has_granted(group, shard, member, token) {
                return Err(format!("{}, which the log never granted", grant()));
            }
            if !self.delivered.insert((group.clone(), shard, token)) {
                return Err(format!("{} of an earlier owner", grant()));
            }
        }
        Ok(())
    }
}

impl Invariant for ShardTokens {
    fn name(&self) -> &'static str {
        "shard_tokens"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        self.candidacies.observe(observed);
        self.survivors.observe(observed);
        match *observed {
            Observed::Committed { .. } => return self.check_log(truth),
            Observed::CandidacyChanged { id, event: CandidacyEvent::Granted { member, shards, .. } } => {
                return self.check_grants(id, *member, shards, truth);
            }
            Observed::EntriesLost { .. } => self.lost = std::mem::replace(&mut self.latest, owners(truth)),
            Observed::Recovered => {
                for (shard, lost) in std::mem::take(&mut self.lost) {
                    if self.latest.get(&shard).is_none_or(|kept| kept.1 < lost.1) {
                        self.latest.insert(shard, lost);
                    }
                }
            }
            Observed::SeedsRestored { .. } => {
                self.latest = owners(truth);
                self.delivered.clear();
            }
            _ => {}
        }
        Ok(())
    }
}
