//! After healing, every election with a live candidate has exactly one leader, which knows that it leads. The registry
//! holds exactly the live campaigns, every resignation is confirmed, and every peer knows the leaders.
//!
//! `scopes` checks the refusals by a token.
//! No campaign is rejected for another reason, because the simulated applications stay within the cluster's limits.

use std::collections::BTreeMap;

use coterie_common::{Address, Instant};
use coterie_peer::core::CampaignState;
use coterie_seed::core::Registry;

use crate::check::campaigns::{OpenCampaigns, is_refused_claim};
use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::scoped_members::is_by_token;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct LeadersElected {
    campaigns: OpenCampaigns,
}

impl LeadersElected {
    /// Compares the campaigns of the applications with those in the registry.
    fn find_mismatch(&self, registry: &Registry) -> Option<String> {
        // Each candidate is listed with its token if it leads.
        let mut believed: BTreeMap<&str, Vec<(Address, Option<u64>)>> = BTreeMap::new();
        for campaign in self.campaigns.iter() {
            if campaign.has_resigned {
                return Some(format!("the resignation of {} is not confirmed", campaign.peer));
            }
            let token =
                if let CampaignState::Leading { token, .. } = campaign.state { Some(token) } else { None };
            believed.entry(&campaign.election).or_default().push((campaign.peer, token));
        }
        let mut logged: BTreeMap<&str, Vec<(Address, Option<u64>)>> = BTreeMap::new();
        for (election, queue) in registry.campaigns() {
            let places = queue.iter().enumerate();
            let candidates = places.map(|(place, it)| (it.member.address, (place == 0).then_some(it.token)));
            logged.insert(election, candidates.collect());
        }
        believed.values_mut().chain(logged.values_mut()).for_each(|candidates| candidates.sort_unstable());
        (believed != logged)
            .then(|| format!("the applications have the campaigns {believed:?}, but the log has {logged:?}"))
    }
}

impl Invariant for LeadersElected {
    fn name(&self) -> &'static str {
        "leaders_elected"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, _truth: &Truth) -> Result<(), String> {
        if let Observed::CampaignChanged { state: CampaignState::Rejected(rejection), .. } = *observed
            && !is_by_token(rejection)
            && !is_refused_claim(rejection)
        {
            return Err(format!("a valid campaign was rejected: {rejection}"));
        }
        self.campaigns.observe(observed);
        Ok(())
    }

    fn find_unconverged(&self, processes: &Processes<'_>, truth: &Truth) -> Option<String> {
        let registry = truth.registry();
        let leaders = registry.leaders();
        self.find_mismatch(registry).filter(|_| !truth.grants_no_leases()).or_else(|| {
            processes.peers.iter().find_map(|(peer, core)| {
                let known = (*core)?.leaders();
                (*known != leaders).then(|| format!("{peer} names {known:?}, but the log has {leaders:?}"))
            })
        })
    }
}
