//! A candidate that cannot open connections blocks no election, although it answers
//! probes. While it stays cut off, every election with another candidate gets a leader that holds a lease.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::{Address, Instant, MemberId};
use coterie_peer::core::CampaignState;

use crate::check::campaigns::{OpenCampaign, OpenCampaigns};
use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct LeadersReplaced {
    campaigns: OpenCampaigns,
    /// The peers that have a cut of outgoing connections, each with the time of its latest cut.
    cut: BTreeMap<Address, Instant>,
    /// The end of each member's lease, and when the member reported it.
    leases: BTreeMap<MemberId, (Instant, Instant)>,
}

impl LeadersReplaced {
    /// Returns whether a campaign leads, with a lease that was renewed after any cut of its peer.
    fn leads(&self, campaign: &OpenCampaign, now: Instant) -> bool {
        let CampaignState::Leading { member, .. } = campaign.state else { return false };
        let Some((until, renewed)) = self.leases.get(&member) else { return false };
        !campaign.has_resigned && now < *until && self.cut.get(&campaign.peer).is_none_or(|cut| renewed > cut)
    }
}

impl Invariant for LeadersReplaced {
    fn name(&self) -> &'static str {
        "leaders_replaced"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, _truth: &Truth) -> Result<(), String> {
        self.campaigns.observe(observed);
        match *observed {
            Observed::OutgoingCut { peer } => drop(self.cut.insert(peer, now)),
            Observed::Healed => self.cut.clear(),
            Observed::Active { member, until } => drop(self.leases.insert(member, (until, now))),
            _ => {}
        }
        Ok(())
    }

    fn find_blocked(&self, now: Instant, truth: &Truth) -> Option<String> {
        let led: BTreeSet<&String> =
            self.campaigns.iter().filter(|it| self.leads(it, now)).map(|it| &it.election).collect();
        let is_reachable = |it: &&OpenCampaign| !it.has_resigned && !self.cut.contains_key(&it.peer);
        let waiting = self.campaigns.iter().filter(is_reachable).find(|it| !led.contains(&it.election))?;
        let first = truth.registry().campaigns().get(&waiting.election).and_then(|queue| queue.first());
        Some(format!(
            "{} waits in {}, which has no leader; the log has {first:?} first",
            waiting.peer, waiting.election
        ))
    }
}
