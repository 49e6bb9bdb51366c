//! No successor starts while a program may still work under a renewal from a peer that has ended. Only that program gets the
//! work back, with the same token, and only if the log has given it to the new member.
//!
//! The check ends at a restore of all seeds, because those know nothing of the discarded work.

use std::collections::BTreeMap;

use coterie_common::Instant;
use coterie_peer::core::{CampaignState, CandidacyEvent};

use crate::check::campaigns::OpenCampaigns;
use crate::check::candidacies::Candidacies;
use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct ProgramsExclusive {
    campaigns: OpenCampaigns,
    candidacies: Candidacies,
    /// Until when a program may act, by election or group, shard and token.
    working: BTreeMap<(String, u32, u64), Instant>,
    is_restored: bool,
}

impl ProgramsExclusive {
    fn check_start(&self, now: Instant, name: &str, (shard, token): (u32, u64)) -> Result<(), String> {
        let mut others = self.working.range((name.to_owned(), shard, 0)..=(name.to_owned(), shard, u64::MAX));
        match others.find(|((.., other), until)| *other != token && now < **until) {
            Some(((.., other), until)) => Err(format!(
                "shard {shard} of {name} starts with token {token}, while a program may use {other} for {:?}",
                until.since(now)
            )),
            None => Ok(()),
        }
    }
}

impl Invariant for ProgramsExclusive {
    fn name(&self) -> &'static str {
        "programs_exclusive"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        self.campaigns.observe(observed);
        self.candidacies.observe(observed);
        match *observed {
            Observed::SeedsRestored { .. } => self.is_restored = true,
            _ if self.is_restored => {}
            Observed::WorkingWithoutPeer { name, work, until } => {
                self.working
                    .extend(work.iter().map(|(shard, token)| ((name.to_owned(), *shard, *token), until)));
            }
            Observed::CampaignChanged { id, state: &CampaignState::Leading { token, .. } }
                if let Some(campaign) = self.campaigns.get(id) =>
            {
                return self.check_start(now, &campaign.election, (0, token));
            }
            Observed::CandidacyChanged { id, event } if let Some(candidacy) = self.candidacies.get(id) => {
                let group = &candidacy.group;
                if let CandidacyEvent::Reclaimed { member, shards } = event
                    && !truth.may_be_stale(candidacy.peer)
                    && let Some(shard) = shards
                        .iter()
                        .find(|(shard, token)| !truth.has_granted(group, *shard, *member, *token))
                {
                    return Err(format!(
                        "{member} has reclaimed {shard:?} of {group}, which it has not inherited"
                    ));
                }
                if let CandidacyEvent::Granted { shards, .. } | CandidacyEvent::Reclaimed { shards, .. } =
                    event
                {
                    return shards.iter().try_for_each(|shard| self.check_start(now, group, *shard));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
