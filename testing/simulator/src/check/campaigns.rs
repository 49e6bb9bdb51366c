//! The state of every campaign, as its application sees it.

use std::collections::BTreeMap;

use coterie_common::Address;
use coterie_peer::core::{CampaignId, CampaignState};

use super::observed::Observed;

/// A record of the observations about campaigns, for the invariants that need it.
#[derive(Debug, Default)]
pub(crate) struct OpenCampaigns(BTreeMap<CampaignId, OpenCampaign>);

/// A campaign that has not reached a final state.
#[derive(Debug)]
pub(crate) struct OpenCampaign {
    pub(crate) peer: Address,
    pub(crate) election: String,
    /// The last state that the peer's core reported.
    pub(crate) state: CampaignState,
    /// Whether the application has resigned. It no longer leads then, whatever `state` is.
    pub(crate) has_resigned: bool,
}

impl OpenCampaigns {
    /// Records an observation if it is about a campaign.
    pub(crate) fn observe(&mut self, observed: &Observed<'_>) {
        match *observed {
            Observed::Campaigning { peer, id, election } => {
                let election = election.to_owned();
                let state = CampaignState::Waiting;
                self.0.insert(id, OpenCampaign { peer, election, state, has_resigned: false });
            }
            Observed::Resigning { id } => {
                self.0.entry(id).and_modify(|campaign| campaign.has_resigned = true);
            }
            Observed::CampaignChanged { id, state: CampaignState::Lost(_) | CampaignState::Rejected(_) } => {
                self.0.remove(&id);
            }
            Observed::CampaignChanged { id, state } => {
                self.0.entry(id).and_modify(|campaign| campaign.state = state.clone());
            }
            _ => {}
        }
    }

    pub(crate) fn get(&self, id: CampaignId) -> Option<&OpenCampaign> {
        self.0.get(&id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &OpenCampaign> {
        self.0.values()
    }
}

/// Returns whether a peer has refused a program's claim, because it has not inherited that work or does not know yet.
pub(crate) fn is_refused_claim(rejection: &coterie_common::Rejection) -> bool {
    ["does not know its inherited work yet", "has not inherited that work"]
        .iter()
        .any(|it| rejection.detail.contains(it))
}
