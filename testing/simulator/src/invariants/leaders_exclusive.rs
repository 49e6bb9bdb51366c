//! `is_leader()` is never true for two campaigns of one election at the same instant of true time.
//!
//! The check follows `CampaignHandle::state`: a campaign leads from the core's report until it is lost, the application
//! resigns, or the lease ends on the peer's own clock. That also holds while the process is paused. Only a report or a
//! renewed lease can make `is_leader()` true, so it is enough to check at those instants.
//!
//! A leadership that a restore of all seeds has discarded does not count, because the seeds know nothing of it. One that
//! a recovery has lost does count.

use std::collections::BTreeMap;

use coterie_common::{Instant, MemberId};
use coterie_peer::core::CampaignState;

use crate::check::campaigns::{OpenCampaign, OpenCampaigns};
use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct LeadersExclusive {
    campaigns: OpenCampaigns,
    /// The true time at which each member's own clock shows the end of its lease.
    active_until: BTreeMap<MemberId, Instant>,
    ignores_leases: bool,
    /// Whether all seeds were restored in this run.
    is_restored: bool,
}

impl LeadersExclusive {
    /// Returns the member and the token of a campaign if its `is_leader()` is true at `now`.
    fn leadership(&self, campaign: &OpenCampaign, now: Instant) -> Option<(MemberId, u64)> {
        let CampaignState::Leading { member, token } = campaign.state else { return None };
        let has_lease = self.active_until.get(&member).is_some_and(|until| now < *until);
        (!campaign.has_resigned && (has_lease || self.ignores_leases)).then_some((member, token))
    }

    fn check(&self, now: Instant, truth: &Truth) -> Result<(), String> {
        let mut leaders = BTreeMap::new();
        for campaign in self.campaigns.iter() {
            let election = campaign.election.as_str();
            if let Some((member, token)) = self.leadership(campaign, now)
                && (!self.is_restored || truth.has_led(election, member, token))
                && let Some(other) = leaders.insert(election, member)
            {
                return Err(format!("{other} and {member} both lead {election}"));
            }
        }
        Ok(())
    }
}

impl Invariant for LeadersExclusive {
    fn name(&self) -> &'static str {
        "leaders_exclusive"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        self.campaigns.observe(observed);
        let may_have_begun = match *observed {
            Observed::Active { member, until } => {
                self.active_until.insert(member, until).is_none_or(|before| before <= now)
            }
            Observed::CampaignChanged { state, .. } => matches!(state, CampaignState::Leading { .. }),
            Observed::LeasesIgnored => {
                self.ignores_leases = true;
                false
            }
            Observed::SeedsRestored { .. } => {
                self.is_restored = true;
                false
            }
            _ => false,
        };
        if may_have_begun { self.check(now, truth) } else { Ok(()) }
    }
}
