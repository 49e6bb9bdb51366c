//! Generates the messages of leader elections. Random bytes rarely decode as one of them.

use std::sync::Arc;

use coterie_common::wire::message::{OwnAction, OwnRequest, SessionMessage};
use coterie_common::{
    Address, Campaign, CampaignUpdate, Epoch, Incarnation, Leaders, MemberId, RejectReason, SecretKey,
};

use crate::stream::Stream;

/// Generates the name of an election. Most names are one of a few, so that campaigns meet. The others may be invalid.
pub(crate) fn name(stream: &mut Stream<'_>) -> String {
    match stream.below(8) {
        7 => String::from_utf8_lossy(stream.slice()).into_owned(),
        number => format!("e{}", number % 3),
    }
}

/// Generates one of the first two members of the `peer` target.
pub(crate) fn member(stream: &mut Stream<'_>) -> MemberId {
    let number = stream.below(2);
    MemberId {
        address: Address::new([10, 0, 0, number as u8].into(), 7_000),
        incarnation: Incarnation(number + 1),
    }
}

/// Generates an update of the campaigns of `member`.
pub(crate) fn update(stream: &mut Stream<'_>, member: MemberId) -> OwnAction {
    let sequence = stream.below(16);
    let campaigns = (0..stream.below(4)).map(|_| (stream.below(4), name(stream))).collect();
    OwnAction::Campaigns(CampaignUpdate { member, sequence, campaigns })
}

fn leader(stream: &mut Stream<'_>) -> (String, Campaign) {
    (name(stream), Campaign { member: member(stream), number: stream.below(4), token: stream.below(16) })
}

/// Generates an announcement of leaders, an update of campaigns, or the answer to one.
pub(crate) fn message(stream: &mut Stream<'_>) -> SessionMessage {
    match stream.below(5) {
        0 | 1 => {
            let epoch = Epoch(stream.below(32));
            let elections = (0..stream.below(4)).map(|_| leader(stream)).collect();
            let leaders = Arc::new(Leaders { programs: [].into(), epoch, elections });
            SessionMessage::Leaders { leaders, needs_lease: stream.below(4) == 3 }
        }
        2 => SessionMessage::CampaignsUpdated { sequence: stream.below(8), result: Ok(()) },
        3 => SessionMessage::CampaignsUpdated {
            sequence: stream.below(8),
            result: Err(RejectReason::Limit.into()),
        },
        _ => {
            let member = member(stream);
            SessionMessage::Own(OwnRequest::new(&SecretKey::from_bytes([1; 32]), update(stream, member)))
        }
    }
}
