//! `coterie rtt`: measures the round-trip time between two members.

use coterie_common::net::request::request_node;
use coterie_common::net::{Authenticator, Failure, Identity};
use coterie_common::wire::message::LinkMessage;
use coterie_common::{Address, Member, Message, Wire};

use crate::member_name::resolve_member;
use crate::seed_client::{AnySeed, find_member, print};

/// Asks each of the two members to ping the other, because the network may be slow in one direction only.
pub async fn rtt(seed: AnySeed, from: String, to: String) -> Result<(), Failure> {
    let from = resolve_member(&seed, &from).await?;
    let to = resolve_member(&seed, &to).await?;
    let (roster, _) = seed.members().await?;
    let auth = seed.auth()?;
    for (member, to) in [(find_member(&roster, from)?, to), (find_member(&roster, to)?, from)] {
        let from = member.id.address;
        let result = match member.wire {
            Wire::Json => "not measured, because the sender uses the JSON protocol".to_owned(),
            Wire::Native => measure_rtt(&auth, member, to).await?,
        };
        print(&format!("{from} to {to}: {result}"))?;
    }
    Ok(())
}

async fn measure_rtt(auth: &Authenticator, member: &Member, to: Address) -> Result<String, Failure> {
    let from = member.id.address;
    let request = Message::Link(LinkMessage::RoundTripRequest(to));
    let target = Identity::Member(from, member.life, member.wire);
    let answer = |message| match message {
        Message::Link(LinkMessage::RoundTrip(took)) => Some(took),
        _ => None,
    };
    let took = request_node(auth, &from.to_string(), target, &request, answer).await?;
    let took = took.ok_or_else(|| {
        Failure::running(format!("{from} got no answer from {to}; check the network between them"))
    })?;
    Ok(format!("{:.3} ms", took.as_secs_f64() * 1e3))
}
