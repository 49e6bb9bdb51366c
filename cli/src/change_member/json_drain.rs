//! Drains a member that uses the JSON protocol. `clients/python/coterie/drains.py` is the other side.
//!
//! Python's TLS cannot authenticate a client's raw key, so the request is signed. It names the member's run, and TLS
//! lets only that run read it, which prevents a replay.

use std::io;

use coterie_common::codec::to_bytes;
use coterie_common::net::Stream;
use coterie_common::{Member, Proof, SeedKey};
use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::Campaigns;

/// The size of the longest answer. It has at most 32 names of elections, or one error.
const ANSWER_BYTES_MAX: u32 = 64 << 10;

#[derive(Deserialize)]
#[serde(tag = "type")]
enum Answer {
    #[serde(rename = "COTERIE_DRAINED")]
    Drained {
        #[serde(default)]
        campaigns: Campaigns,
        error: Option<String>,
    },
    #[serde(other)]
    Other,
}

/// Sends the request, and returns the member's campaigns or its error.
pub(super) async fn exchange(
    stream: &mut Stream,
    member: &Member,
    key: Option<SeedKey>,
    is_draining: bool,
    resigns: bool,
) -> io::Result<Result<Campaigns, String>> {
    let signed = to_bytes(&("coterie: an operator's drain", member.id, member.life, is_draining, resigns));
    let request = json!({
        "type": "COTERIE_DRAIN", "ip": member.id.address.ip().to_string(), "port": member.id.address.port(),
        "incarnation": member.id.incarnation, "draining": is_draining, "resigns": resigns,
        "proof": key.map(|key| Proof::new(&key.secret, &signed).to_string()),
    });
    let payload = request.to_string();
    stream.write_all(&[&(payload.len() as u32).to_be_bytes(), payload.as_bytes()].concat()).await?;
    stream.flush().await?;
    loop {
        let mut payload = vec![0; stream.read_u32().await?.min(ANSWER_BYTES_MAX) as usize];
        stream.read_exact(&mut payload).await?;
        if let Answer::Drained { campaigns, error } = serde_json::from_slice(&payload)? {
            return Ok(error.map_or(Ok(campaigns), Err));
        }
    }
}
