//! Converts JSON payloads to messages.

use std::net::IpAddr;

use bytes::Bytes;

use super::{Json, JsonError};
use crate::wire::message::{Cause, DeathReport, Joiner, LinkMessage, Rumor, RumorId, SessionMessage};
use crate::{Address, Build, Incarnation, MemberId, Message, RunId, Timestamp, Version, VersionRange, Wire};

/// Decodes a JSON payload. The message is `None` for a type that nodes ignore.
pub(crate) fn decode(payload: &[u8]) -> Result<(Wire, Option<Message>), JsonError> {
    let json = serde_json::from_slice(payload)?;
    let wire = if let Json::CoterieVersions { .. } = json { Wire::Native } else { Wire::Json };
    Ok((wire, to_message(json)?))
}

/// Decodes a `PING` as a registration of its sender. Any other type keeps its meaning.
pub(crate) fn decode_ping_as_registration(payload: &[u8]) -> Result<Option<Message>, JsonError> {
    to_message(match serde_json::from_slice(payload)? {
        Json::Ping { from_ip: ip, from_port: port, .. } => {
            Json::RegisterRequest { ip, port, life: None, token: None }
        }
        other => other,
    })
}

fn to_message(json: Json) -> Result<Option<Message>, JsonError> {
    let session = |message| Some(Message::Session(message));
    let link = |message| Some(Message::Link(message));
    Ok(match json {
        Json::RegisterRequest { ip, port, life: run_id, token } => {
            session(SessionMessage::Register(Joiner {
                wire: Wire::Json,
                // Treat a malformed token as missing. The seeds then reply that a token is required.
                token: token.and_then(|token| token.parse().ok()).map(Box::new),
                ..Joiner::new(address("ip", &ip, port)?, RunId(run_id.unwrap_or(0)))
            }))
        }
        Json::PeerListRequest { ip, port } => {
            let requester = ip.zip(port).map(|(ip, port)| address("ip", &ip, port)).transpose()?;
            session(SessionMessage::ListRequest { requester })
        }
        Json::DeadReport { dead_ip, dead_port, timestamp } => session(SessionMessage::Report(DeathReport {
            dead: member_id(address("dead_ip", &dead_ip, dead_port)?, None),
            suspected: None,
            timestamp: Timestamp::from_micros((timestamp.max(0.0) * 1e6) as u64),
            cause: Cause::Asked,
            votes: Vec::new(),
            undecided: true,
        })),
        Json::Hello { ip, port } => link(LinkMessage::Hello {
            address: address("ip", &ip, port)?,
            run_id: RunId::NONE,
            incarnation: Incarnation::NONE,
            is_repair: false,
            cluster: None,
        }),
        gossip @ Json::Gossip { .. } => link(LinkMessage::Gossip(rumor(gossip)?)),
        Json::Ping { nonce, .. } => Some(Message::Ping { nonce: nonce.unwrap_or(0) }),
        Json::Pong { from_ip, from_port, nonce, life: run_id, incarnation } => Some(Message::Pong {
            nonce: nonce.unwrap_or(0),
            address: address("from_ip", &from_ip, from_port)?,
            run_id: run_id.map(RunId),
            incarnation: incarnation.map(Incarnation),
            ready: true,
        }),
        Json::SuspectRequest { suspect_ip, suspect_port, requester_ip, requester_port, incarnation } => {
            link(LinkMessage::SuspectRequest {
                suspect: member_id(address("suspect_ip", &suspect_ip, suspect_port)?, incarnation),
                cause: Cause::Asked,
                requester: address("requester_ip", &requester_ip, requester_port)?,
                cluster: None,
            })
        }
        Json::SuspectResponse {
            suspect_ip,
            suspect_port,
            alive,
            responder_ip,
            responder_port,
            incarnation,
        } => link(LinkMessage::SuspectResponse {
            suspect: member_id(address("suspect_ip", &suspect_ip, suspect_port)?, incarnation),
            alive,
            responder: address("responder_ip", &responder_ip, responder_port)?,
        }),
        Json::CoterieVersions { min, max, release } => {
            Some(versions(VersionRange { min: Version(min), max: Version(max) }, release)?)
        }
        Json::CoterieExtend { version, release } => {
            Some(versions(VersionRange { min: Version::default(), max: Version(version) }, release)?)
        }
        Json::RegisterResponse { .. }
        | Json::PeerListResponse { .. }
        | Json::DeadConfirmed { .. }
        | Json::Unknown => None,
    })
}

fn versions(versions: VersionRange, release: String) -> Result<Message, JsonError> {
    let build = Build { versions, release };
    if !build.is_valid() {
        let value = format!("{} {:.80}", build.versions, build.release);
        return Err(invalid_value("versions", value, "a range and a release number"));
    }
    Ok(Message::Versions(build))
}

fn rumor(gossip: Json) -> Result<Rumor, JsonError> {
    let Json::Gossip { content, hash, origin_ip, origin_port, id, seq, incarnation, via, proof, .. } = gossip
    else {
        unreachable!("called for GOSSIP only")
    };
    let origin = address("origin_ip", &origin_ip, origin_port)?;
    let content_hash = RumorId::of_content(content.as_bytes());
    if let Some(hash) = hash.filter(|h| *h != content_hash.to_string()) {
        return Err(invalid_value("hash", hash, "the SHA-256 of the content"));
    }
    let numbered = id.is_some();
    let sequence = if numbered { seq.unwrap_or(0) } else { 0 };
    let incarnation = Incarnation(if numbered { incarnation.unwrap_or(0) } else { 0 });
    let expected = match sequence {
        0 => content_hash,
        n => RumorId::of(origin, incarnation, n, content.as_bytes()),
    };
    if let Some(id) = id.filter(|id| *id != expected.to_string()) {
        return Err(invalid_value("id", id, "the SHA-256 of the origin, incarnation, seq and content"));
    }
    let content = Bytes::from(content);
    let parse =
        |proof: String| proof.parse().map_err(|()| invalid_value("proof", proof, "a key and a signature"));
    let proof = proof.map(parse).transpose()?.map(Box::new);
    Ok(Rumor { id: expected, origin, incarnation, sequence, via, content, proof })
}

/// Returns the ID of a member. Without an `incarnation`, the ID means the current member at `address`.
fn member_id(address: Address, incarnation: Option<u64>) -> MemberId {
    MemberId { address, incarnation: Incarnation(incarnation.unwrap_or(0)) }
}

fn address(field: &'static str, ip: &str, port: u16) -> Result<Address, JsonError> {
    let parsed = ip.parse::<IpAddr>().map_err(|_| invalid_value(field, ip.to_owned(), "an IP address"))?;
    Ok(Address::new(parsed, port))
}

fn invalid_value(field: &'static str, value: String, expected: &'static str) -> JsonError {
    JsonError::Value { field, value, expected }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_id_is_an_alias_of_life() {
        for key in ["life", "run_id"] {
            let request = format!(r#"{{"type":"REGISTER_REQUEST","ip":"10.0.0.1","port":1,"{key}":7}}"#);
            let request = decode(request.as_bytes()).unwrap().1;
            let Some(Message::Session(SessionMessage::Register(joiner))) = request else {
                panic!("expected a registration with the key {key}");
            };
            assert_eq!(joiner.run_id, RunId(7), "{key}");

            let pong = format!(r#"{{"type":"PONG","from_ip":"10.0.0.1","from_port":1,"{key}":7}}"#);
            let pong = decode(pong.as_bytes()).unwrap().1;
            assert!(matches!(pong, Some(Message::Pong { run_id: Some(RunId(7)), .. })), "{key}");
        }
    }

    #[test]
    fn run_id_is_sent_as_life() {
        let pong = r#"{"type":"PONG","from_ip":"10.0.0.1","from_port":1,"run_id":7}"#;
        let pong: Json = serde_json::from_str(pong).unwrap();
        let sent = serde_json::to_string(&pong).unwrap();
        assert_eq!(sent, r#"{"type":"PONG","from_ip":"10.0.0.1","from_port":1,"life":7}"#);
    }
}
