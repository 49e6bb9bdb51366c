//! Converts messages to JSON payloads.

use super::{Json, JsonPeer};
use crate::base::limits::FRAME_BYTES_MAX;
use crate::wire::message::{LinkMessage, Registration, Roster, RumorId, SessionMessage};
use crate::{Address, Build, Event, Incarnation, Member, MemberId, Message, RejectReason};

/// Encodes `message` from the sender `me` as JSON payloads. The list is empty if the message has no JSON form.
pub(crate) fn encode(message: &Message, me: Address) -> Vec<Vec<u8>> {
    let messages: Vec<Json> = match message {
        Message::Ping { nonce } => {
            vec![Json::Ping { from_ip: me.ip().to_string(), from_port: me.port(), nonce: Some(*nonce) }]
        }
        Message::Pong { nonce, address, run_id, incarnation, .. } => vec![Json::Pong {
            from_ip: address.ip().to_string(),
            from_port: address.port(),
            nonce: Some(*nonce),
            life: run_id.map(|l| l.0),
            incarnation: incarnation.map(|i| i.0),
        }],
        Message::Link(message) => encode_link(message, me).into_iter().collect(),
        Message::Session(message) => encode_session(message),
        Message::Close(_)
        | Message::ConfirmedRequest(_)
        | Message::ConfirmedAt { .. }
        | Message::Versions(_)
        | Message::Mesh(_)
        | Message::Log(_) => Vec::new(),
    };
    // Escapes can make a text too long for a frame, and the receiver would close the link.
    let fits = |payload: &Vec<u8>| payload.len() <= FRAME_BYTES_MAX || message.rumor().is_none();
    messages.iter().filter_map(|json| serde_json::to_vec(json).ok()).filter(fits).collect()
}

/// Encodes the statement that a native node sends in place of a binary [`Message::Versions`].
pub(crate) fn encode_versions(Build { versions, release }: &Build) -> Option<Vec<u8>> {
    let json = Json::CoterieVersions { min: versions.min.0, max: versions.max.0, release: release.clone() };
    serde_json::to_vec(&json).ok()
}

fn encode_link(message: &LinkMessage, me: Address) -> Option<Json> {
    let incarnation_of = |id: MemberId| Some(id.incarnation.0).filter(|&i| i != 0);
    match message {
        LinkMessage::Hello { address, .. } => {
            Some(Json::Hello { ip: address.ip().to_string(), port: address.port() })
        }
        LinkMessage::Gossip(rumor) => Some(Json::Gossip {
            content: String::from_utf8(rumor.content.to_vec()).ok()?,
            hash: Some(RumorId::of_content(&rumor.content).to_string()),
            origin_ip: rumor.origin.ip().to_string(),
            origin_port: rumor.origin.port(),
            sender_ip: Some(me.ip().to_string()),
            sender_port: Some(me.port()),
            id: Some(rumor.id.to_string()),
            seq: Some(rumor.sequence),
            incarnation: Some(rumor.incarnation.0),
            via: rumor.via.clone(),
            proof: rumor.proof.as_ref().map(ToString::to_string),
        }),
        LinkMessage::SuspectRequest { suspect, requester, .. } => Some(Json::SuspectRequest {
            suspect_ip: suspect.address.ip().to_string(),
            suspect_port: suspect.address.port(),
            requester_ip: requester.ip().to_string(),
            requester_port: requester.port(),
            incarnation: incarnation_of(*suspect),
        }),
        LinkMessage::SuspectResponse { suspect, alive, responder } => Some(Json::SuspectResponse {
            suspect_ip: suspect.address.ip().to_string(),
            suspect_port: suspect.address.port(),
            alive: *alive,
            responder_ip: responder.ip().to_string(),
            responder_port: responder.port(),
            incarnation: incarnation_of(*suspect),
        }),
        // JSON has no form for these. A JSON client that gets no vote asks other peers.
        LinkMessage::Recent(_)
        | LinkMessage::Want(_)
        | LinkMessage::Sync(_)
        | LinkMessage::SuspectUndecided { .. } => None,
        // Only the operator tools use these, and they use the binary protocol.
        LinkMessage::RoundTripRequest(_)
        | LinkMessage::RoundTrip(_)
        | LinkMessage::Campaigns(_)
        | LinkMessage::ChangeRequest(_)
        | LinkMessage::Change(_)
        | LinkMessage::ChangeResult(_) => None,
    }
}

fn encode_session(message: &SessionMessage) -> Vec<Json> {
    match message {
        SessionMessage::Registered(Registration::Admitted { incarnation, roster }) => {
            vec![Json::RegisterResponse {
                status: "ok".to_owned(),
                peer_list: peers(roster, Some(*incarnation)),
                reason: None,
                retry: None,
                epoch: Some(roster.epoch.0),
                incarnation: Some(incarnation.0),
            }]
        }
        SessionMessage::Registered(Registration::Rejected(rejection)) => vec![Json::RegisterResponse {
            status: if rejection.reason == RejectReason::NoQuorum { "timeout" } else { "rejected" }
                .to_owned(),
            peer_list: Vec::new(),
            reason: Some(rejection.to_string()),
            retry: Some(rejection.reason.may_retry()),
            epoch: None,
            incarnation: None,
        }],
        SessionMessage::List(roster) => {
            vec![Json::PeerListResponse { peer_list: peers(roster, None), epoch: Some(roster.epoch.0) }]
        }
        SessionMessage::Changes { changes, .. } => changes.iter().filter_map(|it| death(&it.event)).collect(),
        SessionMessage::Cluster(_)
        | SessionMessage::Register(_)
        | SessionMessage::Open { .. }
        | SessionMessage::Observe { .. }
        | SessionMessage::ListRequest { .. }
        | SessionMessage::ChangesSince(_)
        | SessionMessage::Whole { .. }
        | SessionMessage::Hint { .. }
        | SessionMessage::Report(_)
        | SessionMessage::Rejected { .. }
        | SessionMessage::Own(_)
        | SessionMessage::TagsRejected { .. }
        | SessionMessage::Confirm(_)
        | SessionMessage::Confirmed { .. }
        | SessionMessage::Neighbours(_)
        | SessionMessage::Seeds { .. }
        | SessionMessage::ChangeSeeds(_)
        | SessionMessage::SeedsChanged(_)
        | SessionMessage::Dial(_)
        | SessionMessage::Broadcast { .. }
        | SessionMessage::BroadcastResult(_)
        | SessionMessage::EvidenceRequest(_)
        | SessionMessage::Evidence(_)
        | SessionMessage::StatusRequest
        | SessionMessage::OverlayRequest
        | SessionMessage::Overlay(_)
        | SessionMessage::ProgressRequest
        | SessionMessage::Progress(_)
        | SessionMessage::PastRequest
        | SessionMessage::Past(_)
        | SessionMessage::HealthScore(_)
        | SessionMessage::SilenceMax(_)
        | SessionMessage::PingEvery(_)
        | SessionMessage::Leads(_)
        | SessionMessage::Authorize(_)
        | SessionMessage::Revoke(_)
        | SessionMessage::Revocation(_)
        | SessionMessage::Leaders { .. }
        | SessionMessage::CampaignsUpdated { .. }
        | SessionMessage::Catalog(_)
        | SessionMessage::Instances(_)
        | SessionMessage::InstanceChanges(_)
        | SessionMessage::ServicesRejected { .. }
        | SessionMessage::ClusterVersion(_)
        | SessionMessage::Upgrade(_)
        | SessionMessage::Upgraded(_)
        | SessionMessage::ViewDigest(_)
        | SessionMessage::ReportsRequest
        | SessionMessage::Reports(_)
        | SessionMessage::Outages(_)
        | SessionMessage::Failures(_)
        | SessionMessage::Renewal(_)
        | SessionMessage::History(_)
        | SessionMessage::State(_)
        | SessionMessage::Silence(_)
        | SessionMessage::Operator(_)
        | SessionMessage::Problems(_)
        | SessionMessage::Exit(_)
        | SessionMessage::TokenRecord(_)
        | SessionMessage::SeedsRequest
        | SessionMessage::Transfer(_)
        | SessionMessage::RecordUpdated(_)
        | SessionMessage::Subscribe(_)
        | SessionMessage::Unsubscribe(_)
        | SessionMessage::Topic(_)
        | SessionMessage::ShardGroupsRequest
        | SessionMessage::ShardGroups(_)
        | SessionMessage::TokensRequest
        | SessionMessage::ReadsServices(_)
        | SessionMessage::CompactChanges { .. }
        | SessionMessage::Scope(_)
        | SessionMessage::CampaignsRefused { .. }
        | SessionMessage::ServicesRefused { .. }
        | SessionMessage::Tokens(_)
        | SessionMessage::EnableLargeViews
        | SessionMessage::CapacityRequest
        | SessionMessage::Capacity(_)
        | SessionMessage::Relay(_)
        | SessionMessage::BackupRequest { .. }
        | SessionMessage::Backup(_)
        | SessionMessage::Lease(_)
        | SessionMessage::Holder(_)
        | SessionMessage::Program(_)
        | SessionMessage::Status(_) => Vec::new(),
    }
}

/// Converts a death to `DEAD_CONFIRMED`. JSON clients are not notified of other changes.
fn death(event: &Event) -> Option<Json> {
    match event {
        Event::Died(id, _) => {
            Some(Json::DeadConfirmed { dead_ip: id.address.ip().to_string(), dead_port: id.address.port() })
        }
        Event::Joined(_) | Event::Left(_) | Event::Replaced { .. } | Event::Updated(_) => None,
    }
}

/// Returns the members of `roster`, except the requester.
fn peers(roster: &Roster, requester: Option<Incarnation>) -> Vec<JsonPeer> {
    let others = roster.members.iter().filter(|(m, _)| Some(m.id.incarnation) != requester);
    let peer = |Member { id, life: run_id, .. }: &Member, degree| JsonPeer {
        ip: id.address.ip().to_string(),
        port: id.address.port(),
        degree,
        incarnation: Some(id.incarnation.0),
        life: Some(run_id.0).filter(|run_id| *run_id != 0),
    };
    others.map(|(member, degree)| peer(member, *degree)).collect()
}
