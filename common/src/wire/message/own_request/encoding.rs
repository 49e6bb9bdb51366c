//! The serialized form of a member's request. Claims travel in a further variant of the action, so a request without
//! them keeps its released bytes and its signature.

use std::borrow::Cow::{self, Borrowed};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{OwnAction, OwnRequest, TagUpdate};
use crate::base::binary::to_bytes;
use crate::state::record::RecordUpdate;
use crate::wire::message::history::Claims;
use crate::{CampaignUpdate, MemberId, Proof, ServiceUpdate};

#[derive(Serialize, Deserialize)]
#[serde(rename = "OwnRequest")]
struct Request<'a> {
    action: Action<'a>,
    proof: Cow<'a, Proof>,
}

/// The variants of [`OwnAction`] in their order, and one for an action with claims.
#[derive(Serialize, Deserialize)]
#[serde(rename = "OwnAction")]
enum Action<'a> {
    Leave(MemberId),
    Update(Cow<'a, TagUpdate>),
    Campaigns(Cow<'a, CampaignUpdate>),
    Services(Cow<'a, ServiceUpdate>),
    Record(Cow<'a, RecordUpdate>),
    FailedCampaigns { update: Cow<'a, CampaignUpdate>, failed: Cow<'a, [u64]> },
    WithClaims(Cow<'a, OwnAction>, Cow<'a, Claims>),
}

impl<'a> Action<'a> {
    fn of(action: &'a OwnAction, claims: &'a Claims) -> Self {
        match action {
            _ if !claims.is_empty() => Action::WithClaims(Borrowed(action), Borrowed(claims)),
            OwnAction::Leave(member) => Action::Leave(*member),
            OwnAction::Update(update) => Action::Update(Borrowed(update)),
            OwnAction::Campaigns(update) => Action::Campaigns(Borrowed(update)),
            OwnAction::Services(update) => Action::Services(Borrowed(update)),
            OwnAction::Record(update) => Action::Record(Borrowed(update)),
            OwnAction::FailedCampaigns { update, failed } => {
                Action::FailedCampaigns { update: Borrowed(update), failed: Borrowed(failed) }
            }
        }
    }

    fn into_parts(self) -> (OwnAction, Claims) {
        let action = match self {
            Action::WithClaims(action, claims) => return (action.into_owned(), claims.into_owned()),
            Action::Leave(member) => OwnAction::Leave(member),
            Action::Update(update) => OwnAction::Update(update.into_owned()),
            Action::Campaigns(update) => OwnAction::Campaigns(update.into_owned()),
            Action::Services(update) => OwnAction::Services(update.into_owned()),
            Action::Record(update) => OwnAction::Record(update.into_owned()),
            Action::FailedCampaigns { update, failed } => {
                OwnAction::FailedCampaigns { update: update.into_owned(), failed: failed.into_owned() }
            }
        };
        (action, Claims::default())
    }
}

pub(super) fn signed_bytes(action: &OwnAction, claims: &Claims) -> Vec<u8> {
    to_bytes(&("coterie: a member's own wish", Action::of(action, claims)))
}

impl Serialize for OwnRequest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Request { action: Action::of(&self.action, &self.claims), proof: Borrowed(&self.proof) }
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for OwnRequest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Request { action, proof } = Request::deserialize(deserializer)?;
        let (action, claims) = action.into_parts();
        Ok(OwnRequest { action, claims, proof: proof.into_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::binary::from_bytes;
    use crate::{Address, Incarnation, SecretKey};

    #[test]
    fn signature_covers_the_claims() {
        let (key, address) = (SecretKey::from_bytes([1; 32]), Address::new([10, 0, 0, 1].into(), 1));
        let leave = OwnAction::Leave(MemberId { address, incarnation: Incarnation(2) });
        let request = OwnRequest::with_claims(&key, leave, Claims::single(Claims::MEMBER, "why"));
        let decoded: OwnRequest = from_bytes(&to_bytes(&request)).unwrap();
        assert_eq!(decoded, request);
        assert!(decoded.is_signed_by(key.public().run_id(address)));
        for claims in [Claims::default(), Claims::single(Claims::MEMBER, "other")] {
            assert!(!OwnRequest { claims, ..request.clone() }.is_signed_by(key.public().run_id(address)));
        }
    }
}
