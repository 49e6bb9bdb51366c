//! No seed's registry and no peer's view shows a member beyond the scope of the token that it presented, or a token
//! beyond a quota. That includes the states after snapshots, rejoins, restores and recoveries.
//!
//! A token refuses a campaign or a candidacy only if its scope lacks the name, or if the plan gave it a small quota.
//! `catalogs` checks the same for services and instances.

use coterie_common::{Address, Instant, Pattern, Quota, RejectReason, Rejection, Scope};
use coterie_peer::core::{CampaignState, CandidacyEvent};
use coterie_seed::core::Registry;

use crate::check::campaigns::OpenCampaigns;
use crate::check::candidacies::Candidacies;
use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::scoped_members::{Holdings, ScopedMembers, is_by_token, is_listed};
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct Scopes {
    members: ScopedMembers,
    campaigns: OpenCampaigns,
    candidacies: Candidacies,
}

impl Scopes {
    fn check_registry(&self, registry: &Registry) -> Result<(), String> {
        let excess =
            self.members.find_excess(registry.members(), |member| Holdings::in_registry(registry, member));
        excess.map_or(Ok(()), |excess| Err(format!("after entry {}, {excess}", registry.applied())))
    }

    /// Checks that the token of `peer` has a cause to refuse `name`.
    fn check_refusal(
        &self,
        (peer, name): (Address, &str),
        rejection: &Rejection,
        patterns: fn(&Scope) -> &[Pattern],
    ) -> Result<(), String> {
        let has_cause = |scope: &Scope| {
            let is_small = |quota: &Quota| scope.quotas[*quota] < quota.default_limit();
            let is_named = |quota: Quota| rejection.detail.contains(&format!("quota {}=", quota.name()));
            if is_listed(patterns(scope), name) {
                rejection.reason == RejectReason::Limit
                    && Quota::ALL.into_iter().filter(is_small).any(is_named)
            } else {
                rejection.reason == RejectReason::NotAllowed
            }
        };
        if !is_by_token(rejection) || self.members.scope_at(peer).is_some_and(has_cause) {
            return Ok(());
        }
        Err(format!("{name} was refused to {peer} without a cause: {rejection}"))
    }
}

impl Invariant for Scopes {
    fn name(&self) -> &'static str {
        "scopes"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        let result = match *observed {
            Observed::Applied { registry, .. } => self.check_registry(registry),
            Observed::Committed { .. } | Observed::Recovered => self.check_registry(truth.registry()),
            Observed::CampaignChanged { id, state: CampaignState::Rejected(rejection) } => {
                let campaign = self.campaigns.get(id).map(|it| (it.peer, it.election.as_str()));
                campaign.map_or(Ok(()), |it| self.check_refusal(it, rejection, |scope| &scope.elections))
            }
            Observed::CandidacyChanged { id, event: CandidacyEvent::Rejected(rejection) } => {
                let candidacy = self.candidacies.get(id).map(|it| (it.peer, it.group.as_str()));
                candidacy.map_or(Ok(()), |it| self.check_refusal(it, rejection, |scope| &scope.shard_groups))
            }
            _ => Ok(()),
        };
        self.members.observe(observed);
        self.campaigns.observe(observed);
        self.candidacies.observe(observed);
        result
    }

    fn check_state(&mut self, _now: Instant, processes: &Processes<'_>, truth: &Truth) -> Result<(), String> {
        processes.seeds.iter().try_for_each(|(_, core)| self.check_registry(core.registry()))?;
        // A stale peer may combine the members of one history with the leaders of another.
        let current = processes.peers.iter().filter(|(peer, _)| !truth.may_be_stale(*peer));
        for core in current.filter_map(|(_, core)| *core) {
            let holdings = |member| Holdings::at_peer(core, member);
            if let Some(excess) = self.members.find_excess(core.view().members(), holdings) {
                return Err(format!("in the view of {}, {excess}", core.address()));
            }
        }
        Ok(())
    }
}
