//! All nodes name the same leaders at the same epoch of the leaders. A peer leads only with a campaign that the log has
//! put first, and no two campaigns lead with one token, unless a program reclaims it.
//!
//! A peer that ran during a restore of all seeds may still act on the leaders of the discarded history. After a
//! recovery that loses entries, it may do so only until it has followed the successor.

use std::collections::BTreeMap;

use coterie_common::{Instant, Leaders, MemberId};
use coterie_peer::core::{CampaignId, CampaignState};

use crate::check::campaigns::OpenCampaigns;
use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::survivors::Survivors;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct LeadersAgree {
    campaigns: OpenCampaigns,
    /// The campaign that has led with each token of each election.
    holders: BTreeMap<(String, u64), CampaignId>,
    survivors: Survivors,
}

fn compare(node: &str, leaders: &Leaders, truth: &Truth) -> Result<(), String> {
    let logged = truth.leaders_at(leaders.epoch);
    if logged == Some(leaders) || *leaders == Leaders::default() {
        Ok(())
    } else {
        Err(format!("{node} names {leaders:?}, but the log has {logged:?}"))
    }
}

impl LeadersAgree {
    fn check_leader(
        &mut self,
        id: CampaignId,
        member: MemberId,
        token: u64,
        truth: &Truth,
    ) -> Result<(), String> {
        let campaign =
            self.campaigns.get(id).ok_or_else(|| format!("{member} leads with an ended campaign"))?;
        let election = &campaign.election;
        if member.address != campaign.peer || !truth.has_led(election, member, token) {
            if self.survivors.may_have_other_history(campaign.peer, truth) {
                return Ok(());
            }
            return Err(format!(
                "{member} leads {election} with token {token}, which the log never put first"
            ));
        }
        match self.holders.insert((election.clone(), token), id) {
            Some(_) => Err(format!("{member} leads {election} with token {token} of an earlier campaign")),
            None => Ok(()),
        }
    }
}

impl Invariant for LeadersAgree {
    fn name(&self) -> &'static str {
        "leaders_agree"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        self.campaigns.observe(observed);
        self.survivors.observe(observed);
        match *observed {
            Observed::LeadersChanged { peer, leaders } if !truth.may_be_stale(peer) => {
                return compare(&peer.to_string(), leaders, truth);
            }
            Observed::Applied { seed, registry, .. } if registry.cluster() == truth.registry().cluster() => {
                return compare(&format!("seed {seed}"), &registry.leaders(), truth);
            }
            Observed::CampaignChanged { id, state: &CampaignState::Leading { member, token, .. } } => {
                return self.check_leader(id, member, token, truth);
            }
            Observed::Reclaiming { name, work: &[(_, token)] } => {
                self.holders.remove(&(name.to_owned(), token));
            }
            Observed::SeedsRestored { .. } => self.holders.clear(),
            _ => {}
        }
        Ok(())
    }
}
