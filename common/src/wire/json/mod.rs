//! The JSON protocol for clients in other languages.
//!
//! Existing clients depend on the field names, so they never change. Added fields are optional in both directions.
//! Unknown fields and unknown `type`s are ignored. Messages that have no JSON form, such as whole views, exchanges of
//! recent gossip and messages between seeds, are not sent to JSON clients.

mod decode;
mod encode;

use serde::{Deserialize, Serialize};

pub(crate) use decode::{decode, decode_ping_as_registration};
pub(crate) use encode::{encode, encode_versions};

/// An error in decoding a JSON payload.
#[derive(Debug, thiserror::Error)]
pub enum JsonError {
    /// The payload is not JSON, or a field has the wrong type.
    #[error("invalid JSON: {0}")]
    Malformed(#[from] serde_json::Error),
    /// A field has an invalid value.
    #[error("{field} {value:?} is not {expected}")]
    Value {
        /// The name of the field.
        field: &'static str,
        /// The invalid value.
        value: String,
        /// A description of the valid values.
        expected: &'static str,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "SCREAMING_SNAKE_CASE")]
enum Json {
    RegisterRequest {
        ip: String,
        port: u16,
        #[serde(default, alias = "run_id", skip_serializing_if = "Option::is_none")]
        life: Option<u64>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        token: Option<String>,
    },
    RegisterResponse {
        status: String,
        peer_list: Vec<JsonPeer>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        retry: Option<bool>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        epoch: Option<u64>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        incarnation: Option<u64>,
    },
    PeerListRequest {
        #[serde(default)]
        ip: Option<String>,
        #[serde(default)]
        port: Option<u16>,
    },
    PeerListResponse {
        peer_list: Vec<JsonPeer>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        epoch: Option<u64>,
    },
    DeadReport {
        dead_ip: String,
        dead_port: u16,
        #[serde(default)]
        timestamp: f64,
    },
    DeadConfirmed {
        dead_ip: String,
        dead_port: u16,
    },
    Hello {
        ip: String,
        port: u16,
    },
    Gossip {
        content: String,
        #[serde(default)]
        hash: Option<String>,
        origin_ip: String,
        origin_port: u16,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        sender_ip: Option<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        sender_port: Option<u16>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        id: Option<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seq: Option<u64>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        incarnation: Option<u64>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        via: Option<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        proof: Option<String>,
    },
    Ping {
        from_ip: String,
        from_port: u16,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        nonce: Option<u64>,
    },
    Pong {
        from_ip: String,
        from_port: u16,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        nonce: Option<u64>,
        #[serde(default, alias = "run_id", skip_serializing_if = "Option::is_none")]
        life: Option<u64>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        incarnation: Option<u64>,
    },
    SuspectRequest {
        suspect_ip: String,
        suspect_port: u16,
        requester_ip: String,
        requester_port: u16,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        incarnation: Option<u64>,
    },
    SuspectResponse {
        suspect_ip: String,
        suspect_port: u16,
        alive: bool,
        responder_ip: String,
        responder_port: u16,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        incarnation: Option<u64>,
    },
    /// The first frame of a client that needs the extension of releases 0.1.1 to 0.5.0. The seeds refuse that client.
    CoterieExtend {
        version: u8,
        release: String,
    },
    /// Only native nodes send it.
    CoterieVersions {
        min: u8,
        max: u8,
        release: String,
    },
    #[serde(other)]
    Unknown,
}

#[derive(Serialize, Deserialize)]
struct JsonPeer {
    ip: String,
    port: u16,
    degree: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    incarnation: Option<u64>,
    #[serde(default, alias = "run_id", skip_serializing_if = "Option::is_none")]
    life: Option<u64>,
}
