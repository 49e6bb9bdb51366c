//! The serialized form of a member's request. Claims and participants travel in further variants of the action, so a request
//! without them keeps its released bytes and its signature.

use std::borrow::Cow::{self, Borrowed};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{OwnAction, OwnRequest, TagUpdate};
use crate::base::binary::to_bytes;
use crate::state::program::Participants;
use crate::state::record::RecordUpdate;
use crate::wire::message::history::Claims;
use crate::{CampaignUpdate, MemberId, Proof, ServiceUpdate};

#[derive(Serialize, Deserialize)]
#[serde(rename = "OwnRequest")]
struct Request<'a> {
    action: Action<'a>,
    proof: Cow<'a, Proof>,
}

/// The variants of [`OwnAction`] in their order, and those for an action with claims or participants.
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
    WithParticipants(Cow<'a, OwnAction>, Cow<'a, Claims>, Cow<'a, Participants>),
}

impl<'a> Action<'a> {
    fn of(action: &'a OwnAction, claims: &'a Claims, participants: Option<&'a Participants>) -> Self {
        match action {
            _ if let Some(all) = participants => {
                Action::WithParticipants(Borrowed(action), Borrowed(claims), Borrowed(all))
            }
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

    fn into_parts(self) -> (OwnAction, Claims, Option<Box<Participants>>) {
        let action = match self {
            Action::WithClaims(action, claims) => return (action.into_owned(), claims.into_owned(), None),
            Action::WithParticipants(action, claims, all) => {
                return (action.into_owned(), claims.into_owned(), Some(Box::new(all.into_owned())));
            }
            Action::Leave(member) => OwnAction::Leave(member),
            Action::Update(update) => OwnAction::Update(update.into_owned()),
            Action::Campaigns(update) => OwnAction::Campaigns(update.into_owned()),
            Action::Services(update) => OwnAction::Services(update.into_owned()),
            Action::Record(update) => OwnAction::Record(update.into_owned()),
            Action::FailedCampaigns { update, failed } => {
                OwnAction::FailedCampaigns { update: update.into_owned(), failed: failed.into_owned() }
            }
        };
        (action, Claims::default(), None)
    }
}

pub(super) fn signed_bytes(
    action: &OwnAction,
    claims: &Claims,
    participants: Option<&Participants>,
) -> Vec<u8> {
    to_bytes(&("coterie: a member's own wish", Action::of(action, claims, participants)))
}

impl Serialize for OwnRequest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Request {
            action: Action::of(&self.action, &self.claims, self.participants.as_deref()),
            proof: Borrowed(&self.proof),
        }
        .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for OwnRequest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Request { action, proof } = Request::deserialize(deserializer)?;
        let (action, claims, participants) = action.into_parts();
        Ok(OwnRequest { action, claims, participants, proof: Box::new(proof.into_owned()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::binary::from_bytes;
    use crate::{Address, Incarnation, SecretKey};

    #[test]
    fn signature_covers_the_claims_and_the_participants() {
        let (key, address) = (SecretKey::from_bytes([1; 32]), Address::new([10, 0, 0, 1].into(), 1));
        let leave = OwnAction::Leave(MemberId { address, incarnation: Incarnation(2) });
        let request = OwnRequest::with_claims(&key, leave, Claims::single(Claims::MEMBER, "why"));
        let decoded: OwnRequest = from_bytes(&to_bytes(&request)).unwrap();
        assert_eq!(decoded, request);
        assert!(decoded.is_signed_by(key.public().run_id(address)));
        for claims in [Claims::default(), Claims::single(Claims::MEMBER, "other")] {
            assert!(!OwnRequest { claims, ..request.clone() }.is_signed_by(key.public().run_id(address)));
        }
        let described = OwnRequest { participants: Some(Box::default()), ..request };
        assert!(!described.is_signed_by(key.public().run_id(address)));
        assert_eq!(from_bytes::<OwnRequest>(&to_bytes(&described)).unwrap(), described);
    }
}
