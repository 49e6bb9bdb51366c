//! Converts a seed's messages to the payloads of an extended session.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use serde_json::{Map, Value, json};

use super::parts::{List, split};
use super::{Id, JsonService};
use crate::state::record::{RecordAnswer, TopicChanges, TopicUpdate};
use crate::state::shard_group::ShardChanges;
use crate::wire::message::{
    CloseReason, ClusterId, Lease, Registration, RenewalMessage, Roster, SessionMessage, SilenceMessage,
    TransferMessage,
};
use crate::{
    Address, Change, Ended, Ending, Epoch, Event, Incarnation, Leaders, Member, MemberId, Message, Rejection,
    RunId, ServiceUpdate, Tags, Wire,
};

/// Encodes `message` from the seed `me`. A message that the extension does not change has its basic form.
pub(crate) fn encode(message: &Message, me: Address) -> Vec<Vec<u8>> {
    let extended = match message {
        Message::Versions(build) => Some(frame(
            &json!({"type": "COTERIE_EXTENDED", "version": build.versions.max, "release": build.release}),
        )),
        Message::Pong { nonce, address, ready, .. } => Some(frame(&json!({
            "type": "PONG", "from_ip": address.ip().to_string(), "from_port": address.port(),
            "nonce": nonce, "ready": ready,
        }))),
        Message::Close(reason) => Some(frame(&close(reason))),
        Message::Session(message) => {
            encode_lists(message).or_else(|| encode_session(message).as_ref().map(frame))
        }
        Message::Ping { .. }
        | Message::Link(_)
        | Message::Mesh(_)
        | Message::Log(_)
        | Message::ConfirmedRequest(_)
        | Message::ConfirmedAt { .. } => None,
    };
    extended.unwrap_or_else(|| crate::wire::json::encode(message, me))
}

fn frame(message: &Value) -> Vec<Vec<u8>> {
    vec![message.to_string().into_bytes()]
}

/// Encodes the messages whose size grows with the cluster.
fn encode_lists(message: &SessionMessage) -> Option<Vec<Vec<u8>>> {
    Some(match message {
        SessionMessage::Registered(Registration::Admitted { incarnation, roster }) => split(
            &json!({"type": "COTERIE_ADMITTED", "incarnation": incarnation, "epoch": roster.epoch}),
            [members(roster)],
        ),
        SessionMessage::Whole { roster, ended } => split(
            &json!({"type": "COTERIE_VIEW", "epoch": roster.epoch}),
            [members(roster), List::new("ended", ended.iter().copied().map(JsonChange::removal))],
        ),
        SessionMessage::Changes { previous, epoch, changes } => split(
            &json!({"type": "COTERIE_CHANGES", "previous": previous, "epoch": epoch}),
            [List::new("changes", changes.iter().map(JsonChange::new))],
        ),
        SessionMessage::Catalog(catalog) => split(
            &json!({"type": "COTERIE_CATALOG", "epoch": catalog.epoch}),
            [List::new("members", catalog.members.iter().map(|update| JsonServices::new(update)))],
        ),
        SessionMessage::Instances(members) => split(
            &json!({"type": "COTERIE_INSTANCES"}),
            [List::new(
                "members",
                members.iter().map(|it| {
                    with_id(json!({"sequence": it.sequence, "instances": it.instances}), it.member)
                }),
            )],
        ),
        SessionMessage::InstanceChanges(members) => split(
            &json!({"type": "COTERIE_INSTANCE_CHANGES"}),
            [List::new(
                "members",
                members
                    .iter()
                    .map(|it| with_id(json!({"sequence": it.sequence, "changes": it.changes}), it.member)),
            )],
        ),
        SessionMessage::Topic(update) => topic(update),
        _ => return None,
    })
}

/// Encodes the messages that fit one frame. The others are for native nodes or have a basic form.
fn encode_session(message: &SessionMessage) -> Option<Value> {
    Some(match message {
        SessionMessage::Cluster(cluster) => {
            json!({"type": "COTERIE_CLUSTER", "cluster": cluster.map(ClusterId::to_hex)})
        }
        SessionMessage::ClusterVersion(version) => {
            json!({"type": "COTERIE_CLUSTER_VERSION", "version": version})
        }
        SessionMessage::SilenceMax(time) => json!({"type": "COTERIE_SESSION_TIMEOUT", "ms": millis(*time)}),
        SessionMessage::PingEvery(time) => json!({"type": "COTERIE_PING_EVERY", "ms": millis(*time)}),
        SessionMessage::Status(status) if status.is_in_rejoin_period() => {
            json!({"type": "COTERIE_REJOINING"})
        }
        SessionMessage::Transfer(TransferMessage::Offer) => json!({"type": "COTERIE_OFFER"}),
        SessionMessage::Transfer(TransferMessage::Resumed(incarnation, digest)) => json!({
            "type": "COTERIE_RESUMED", "incarnation": incarnation, "epoch": digest.epoch,
            "digest": format!("{:016x}", digest.hash),
        }),
        SessionMessage::Transfer(TransferMessage::Digest(digest)) => {
            json!({"type": "COTERIE_DIGEST", "epoch": digest.epoch, "digest": format!("{:016x}", digest.hash)})
        }
        SessionMessage::Silence(SilenceMessage::Marks(count)) => json!({
            "type": "COTERIE_MARKS", "epoch": count.epoch, "members": count.members,
            "includes_receiver": count.includes_receiver,
        }),
        SessionMessage::Renewal(RenewalMessage::Answer { sequence, result }) => with_rejection(
            json!({"type": "COTERIE_TOKEN_RENEWED", "sequence": sequence}),
            result.as_ref().err(),
        ),
        SessionMessage::Leads(leads) => json!({"type": "COTERIE_LEADS", "leads": leads}),
        SessionMessage::Confirmed { member, epoch, is_member } => {
            with_id(json!({"type": "COTERIE_CONFIRMED", "epoch": epoch, "is_member": is_member}), *member)
        }
        SessionMessage::Seeds { since, seeds, keys } => {
            let keys: Map<_, _> =
                keys.iter().map(|(seed, key)| (seed.clone(), key.to_string().into())).collect();
            json!({"type": "COTERIE_SEEDS", "since": since, "seeds": seeds, "keys": keys})
        }
        SessionMessage::Lease(Lease { nonce, time, granted, by, voters }) => json!({
            "type": "COTERIE_LEASE", "nonce": nonce, "ms": millis(*time), "granted": granted, "seed": by,
            "voters": voters,
        }),
        SessionMessage::Leaders { leaders, needs_lease } => json!({
            "type": "COTERIE_LEADERS", "epoch": leaders.epoch, "needs_lease": needs_lease,
            "elections": elections(leaders),
        }),
        SessionMessage::CampaignsUpdated { sequence, result } => with_rejection(
            json!({"type": "COTERIE_CAMPAIGNS_UPDATED", "sequence": sequence}),
            result.as_ref().err(),
        ),
        SessionMessage::ServicesRejected { sequence, rejection } => with_rejection(
            json!({"type": "COTERIE_SERVICES_REJECTED", "sequence": sequence}),
            Some(rejection),
        ),
        SessionMessage::RecordUpdated(RecordAnswer { kind, sequence, result }) => {
            let refused = refusals("number", result.as_deref().unwrap_or_default());
            with_rejection(
                json!({"type": "COTERIE_RECORD_UPDATED", "kind": kind, "sequence": sequence, "refused": refused}),
                result.as_ref().err(),
            )
        }
        // The seeds check everything else of a scope, and their refusals name what it allows.
        SessionMessage::Scope(scope) => json!({"type": "COTERIE_SCOPE", "fixed_tags": scope.fixed_tags}),
        SessionMessage::CampaignsRefused { sequence, refused } => json!({
            "type": "COTERIE_CAMPAIGNS_REFUSED", "sequence": sequence, "refused": refusals("number", refused),
        }),
        SessionMessage::ServicesRefused { sequence, refused } => json!({
            "type": "COTERIE_SERVICES_REFUSED", "sequence": sequence, "refused": refusals("name", refused),
        }),
        SessionMessage::TagsRejected { tags, rejection } => {
            with_rejection(json!({"type": "COTERIE_TAGS_REJECTED", "tags": tags}), Some(rejection))
        }
        SessionMessage::Rejected { dead, rejection } => {
            with_rejection(with_id(json!({"type": "COTERIE_REPORT_REJECTED"}), *dead), Some(rejection))
        }
        _ => return None,
    })
}

/// Returns whole milliseconds. It rounds down, so that a lease never grows.
fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn with_id(mut message: Value, id: MemberId) -> Value {
    let Id { ip, port, incarnation } = id.into();
    message["ip"] = ip.into();
    message["port"] = port.into();
    message["incarnation"] = incarnation.into();
    message
}

fn with_rejection(mut message: Value, rejection: Option<&Rejection>) -> Value {
    if let Some(Rejection { reason, detail }) = rejection {
        message["reason"] = reason.as_str().into();
        message["detail"] = detail.as_str().into();
    }
    message
}

/// Encodes the refused items of an update. `key` names the field that identifies an item.
fn refusals<T: Serialize>(key: &str, refused: &[(T, Rejection)]) -> Vec<Value> {
    refused.iter().map(|(item, why)| with_rejection(json!({key: item}), Some(why))).collect()
}

fn elections(leaders: &Leaders) -> Map<String, Value> {
    let entries = leaders.elections.iter().map(|(name, leader)| {
        (name.clone(), with_id(json!({"number": leader.number, "token": leader.token}), leader.member))
    });
    entries.collect()
}

fn topic(TopicUpdate { topic, previous, epoch, needs_lease, changes }: &TopicUpdate) -> Vec<Vec<u8>> {
    let mut head = json!({
        "type": "COTERIE_TOPIC", "kind": topic.kind, "name": topic.name, "previous": previous, "epoch": epoch,
        "needs_lease": needs_lease,
    });
    match changes {
        TopicChanges::ShardGroup(ShardChanges { shards, owned, unowned }) => {
            head["shards"] = (*shards).into();
            // One owner's entry takes at most 35 bytes per shard, so it fits in half a frame.
            let owned = owned.iter().map(|(owner, grants)| {
                let grants: Vec<_> =
                    grants.iter().map(|it| (it.shard, it.token, it.is_release_requested)).collect();
                with_id(json!({"number": owner.number, "grants": grants}), owner.member)
            });
            split(&head, [List::new("owned", owned), List::new("unowned", unowned.iter())])
        }
    }
}

fn close(reason: &CloseReason) -> Value {
    let mut message = match reason {
        CloseReason::Ended(epoch) => json!({"reason": "ended", "epoch": epoch}),
        CloseReason::OtherCluster(cluster) => json!({"reason": "other_cluster", "cluster": cluster.to_hex()}),
        CloseReason::Recovered(cluster) => json!({"reason": "recovered", "cluster": cluster.to_hex()}),
        CloseReason::Full => json!({"reason": "full"}),
        CloseReason::ShuttingDown => json!({"reason": "shutting_down"}),
        CloseReason::Silent => json!({"reason": "silent"}),
        CloseReason::Protocol(_) => json!({"reason": "protocol"}),
        CloseReason::Rejected(_)
        | CloseReason::Unknown
        | CloseReason::Duplicate
        | CloseReason::Rejoining
        | CloseReason::Removed(_)
        | CloseReason::DirectoryCopy(_)
        | CloseReason::Replaced(_) => json!({"reason": "refused"}),
    };
    message["type"] = "COTERIE_CLOSE".into();
    message["detail"] = reason.to_string().into();
    message
}

/// A member's fields other than its ID.
#[derive(Serialize)]
struct Details<'a> {
    life: RunId,
    wire: &'static str,
    tags: &'a Tags,
    updated: Epoch,
}

impl<'a> Details<'a> {
    fn new(member: &'a Member) -> Self {
        let wire = match member.wire {
            Wire::Native => "native",
            Wire::Json => "json",
        };
        Details { life: member.life, wire, tags: &member.tags, updated: member.updated }
    }
}

#[derive(Serialize)]
struct JsonMember<'a> {
    #[serde(flatten)]
    id: Id,
    #[serde(flatten)]
    details: Details<'a>,
    degree: u32,
}

fn members(roster: &Roster) -> List {
    let entries = roster.members.iter().map(|(member, degree)| JsonMember {
        id: member.id.into(),
        details: Details::new(member),
        degree: *degree,
    });
    List::new("members", entries)
}

#[derive(Serialize)]
struct JsonChange<'a> {
    epoch: Epoch,
    what: &'static str,
    #[serde(flatten)]
    id: Id,
    #[serde(flatten)]
    details: Option<Details<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replaces: Option<Incarnation>,
    #[serde(skip_serializing_if = "Option::is_none")]
    certainty: Option<String>,
}

impl<'a> JsonChange<'a> {
    fn new(change: &'a Change) -> Self {
        let epoch = change.epoch;
        let (what, member, replaces) = match &change.event {
            Event::Joined(member) => ("joined", member, None),
            Event::Updated(member) => ("updated", member, None),
            Event::Replaced { old, new } => ("replaced", new, Some(old.incarnation)),
            Event::Left(id) => return Self::removal(Ended { id: *id, epoch, how: Ending::Left }),
            Event::Died(id, certainty) => {
                return Self::removal(Ended { id: *id, epoch, how: Ending::Died(*certainty) });
            }
        };
        let details = Some(Details::new(member));
        JsonChange { epoch, what, id: member.id.into(), details, replaces, certainty: None }
    }

    fn removal(Ended { id, epoch, how }: Ended) -> Self {
        let (what, certainty) = match how {
            Ending::Left => ("left", None),
            Ending::Replaced => ("replaced", None),
            Ending::Died(certainty) => ("died", Some(certainty.to_string())),
        };
        JsonChange { epoch, what, id: id.into(), details: None, replaces: None, certainty }
    }
}

/// One member's entry in the catalog.
#[derive(Serialize)]
struct JsonServices<'a> {
    #[serde(flatten)]
    id: Id,
    sequence: u64,
    services: BTreeMap<&'a str, JsonService>,
    draining: bool,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    reasons: &'a BTreeMap<String, String>,
}

impl<'a> JsonServices<'a> {
    fn new(ServiceUpdate { member, sequence, advertisement, reasons }: &'a ServiceUpdate) -> Self {
        let services = advertisement.services.iter();
        let services =
            services.map(|(name, it)| (name.as_str(), JsonService { port: it.port, healthy: it.is_healthy }));
        JsonServices {
            id: (*member).into(),
            sequence: *sequence,
            services: services.collect(),
            draining: advertisement.is_draining,
            reasons,
        }
    }
}
