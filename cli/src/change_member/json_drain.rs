//! Drains a member that uses the JSON protocol. `clients/python/coterie/drains.py` is the other side.
//!
//! Python's TLS cannot authenticate a client's raw key, so the request is signed. It names the member's run, and TLS
//! lets only that run read it, which prevents a replay.

use std::collections::BTreeMap;
use std::io;

use coterie_common::net::Stream;
use coterie_common::wire::codec::to_bytes;
use coterie_common::wire::message::{ChangeRequest, MemberChange};
use coterie_common::{Member, Proof, SeedKey};
use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The size of the longest answer. It has at most 32 names of elections, or one error.
const ANSWER_BYTES_MAX: u32 = 64 << 10;

#[derive(Deserialize)]
#[serde(tag = "type")]
enum Answer {
    #[serde(rename = "COTERIE_DRAINED")]
    Drained {
        #[serde(default)]
        campaigns: BTreeMap<String, bool>,
        error: Option<String>,
    },
    #[serde(rename = "COTERIE_CHALLENGE")]
    Challenge { nonce: u64 },
    #[serde(other)]
    Other,
}

/// Requests the nonce for a permit.
pub(super) async fn challenge(stream: &mut Stream) -> io::Result<Result<u64, String>> {
    Ok(match ask(stream, json!({ "type": "COTERIE_CHALLENGE_REQUEST" })).await? {
        Answer::Challenge { nonce } => Ok(nonce),
        Answer::Drained { .. } | Answer::Other => Err("sent no challenge".to_owned()),
    })
}

/// Sends the request, and returns the member's campaigns or its error.
pub(super) async fn exchange(
    stream: &mut Stream,
    member: &Member,
    key: Option<SeedKey>,
    request: &ChangeRequest,
) -> io::Result<Result<BTreeMap<String, bool>, String>> {
    let ChangeRequest { change, reason, permit, .. } = request;
    let (is_draining, resigns) =
        (*change != MemberChange::Draining(false), *change == MemberChange::Drain { resigns: true });
    let signed = to_bytes(&("coterie: an operator's drain", member.id, member.life, is_draining, resigns));
    let proof =
        permit.as_ref().map(|permit| permit.proof).or_else(|| Some(Proof::new(&key?.secret, &signed)));
    let request = json!({
        "type": "COTERIE_DRAIN", "ip": member.id.address.ip().to_string(), "port": member.id.address.port(),
        "incarnation": member.id.incarnation, "draining": is_draining, "resigns": resigns, "reason": reason,
        "proof": proof.map(|proof| proof.to_string()), "operator": permit.as_ref().map(|permit| &permit.operator),
    });
    Ok(match ask(stream, request).await? {
        Answer::Drained { campaigns, error } => error.map_or(Ok(campaigns), Err),
        Answer::Challenge { .. } | Answer::Other => Err("sent no result".to_owned()),
    })
}

/// Sends `request`, and returns the first answer of a known type.
async fn ask(stream: &mut Stream, request: serde_json::Value) -> io::Result<Answer> {
    let payload = request.to_string();
    stream.write_all(&[&(payload.len() as u32).to_be_bytes(), payload.as_bytes()].concat()).await?;
    stream.flush().await?;
    loop {
        let mut payload = vec![0; stream.read_u32().await?.min(ANSWER_BYTES_MAX) as usize];
        stream.read_exact(&mut payload).await?;
        match serde_json::from_slice(&payload)? {
            Answer::Other => {}
            answer => return Ok(answer),
        }
    }
}
