//! Requests that a member makes about itself. They need no ballot, because only the member can sign them.

mod encoding;

use serde::{Deserialize, Serialize};

use super::history::Claims;
use crate::state::program::Participants;
use crate::state::record::RecordUpdate;
use crate::{CampaignUpdate, Epoch, Member, MemberId, Proof, RunId, SecretKey, ServiceUpdate, Tags};
use encoding::signed_bytes;

/// A member's action, signed with the key from which its run ID is derived.
///
/// Any node with the view can verify the sender, so a seed cannot forge the request. Replaying it has no effect,
/// because it names the incarnation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OwnRequest {
    /// The requested action.
    pub action: OwnAction,
    /// The causes that the member states for it.
    pub claims: Claims,
    /// The participants of the work that the action lists, if the member serves programs.
    pub participants: Option<Box<Participants>>,
    /// Boxed, because the largest message sets the size of all.
    proof: Box<Proof>,
}

/// An action that a member may request for itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OwnAction {
    /// Leaves the cluster.
    Leave(MemberId),
    /// Replaces the member's tags.
    Update(TagUpdate),
    /// Replaces the member's campaigns.
    Campaigns(CampaignUpdate),
    /// Replaces the member's services.
    Services(ServiceUpdate),
    /// Replaces a record of any later kind.
    Record(RecordUpdate),

    // ---- version 6 ----
    /// Replaces the member's campaigns, and names the omitted ones that have ended by a failure.
    FailedCampaigns {
        /// The campaigns that remain.
        update: CampaignUpdate,
        /// The numbers of the failed campaigns. There are at most as many as a member may have campaigns.
        failed: Vec<u64>,
    },
}

impl OwnAction {
    /// Returns the action for `update`. It names failures only if a campaign has `failed`.
    pub fn campaigns(update: CampaignUpdate, failed: Vec<u64>) -> Self {
        if failed.is_empty() {
            OwnAction::Campaigns(update)
        } else {
            OwnAction::FailedCampaigns { update, failed }
        }
    }
}

/// A replacement of a member's tags.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TagUpdate {
    /// The member.
    pub member: MemberId,
    /// The epoch of the tags to replace. A late or repeated request does not match it and has no effect.
    pub after: Epoch,
    /// The complete new set of tags.
    pub tags: Tags,
}

impl OwnRequest {
    /// Creates a request for `action`, signed with the member's `key`.
    pub fn new(key: &SecretKey, action: OwnAction) -> Self {
        Self::with_claims(key, action, Claims::default())
    }

    /// Like [`new`](Self::new), with the causes of the action.
    pub fn with_claims(key: &SecretKey, action: OwnAction, claims: Claims) -> Self {
        Self::with_participants(key, action, claims, None)
    }

    /// Like [`with_claims`](Self::with_claims), with the participants of the listed work.
    pub fn with_participants(
        key: &SecretKey,
        action: OwnAction,
        claims: Claims,
        participants: Option<Box<Participants>>,
    ) -> Self {
        let proof = Proof::new(key, &signed_bytes(&action, &claims, participants.as_deref()));
        OwnRequest { action, claims, participants, proof: Box::new(proof) }
    }

    /// Returns the requesting member.
    pub fn member(&self) -> MemberId {
        match &self.action {
            OwnAction::Leave(member)
            | OwnAction::Update(TagUpdate { member, .. })
            | OwnAction::Services(ServiceUpdate { member, .. })
            | OwnAction::Record(RecordUpdate { member, .. })
            | OwnAction::FailedCampaigns { update: CampaignUpdate { member, .. }, .. }
            | OwnAction::Campaigns(CampaignUpdate { member, .. }) => *member,
        }
    }

    /// Returns whether the request no longer applies to the member `current`, because it was applied or superseded.
    pub fn is_stale(&self, current: &Member) -> bool {
        match &self.action {
            OwnAction::Leave(_)
            | OwnAction::Campaigns(_)
            | OwnAction::FailedCampaigns { .. }
            | OwnAction::Services(_)
            | OwnAction::Record(_) => false,
            OwnAction::Update(update) => current.updated != update.after,
        }
    }

    /// Returns whether the member with `run_id` signed the request.
    pub fn is_signed_by(&self, run_id: RunId) -> bool {
        let signed = signed_bytes(&self.action, &self.claims, self.participants.as_deref());
        self.proof.signer(self.member().address, &signed) == Some(run_id)
    }
}
