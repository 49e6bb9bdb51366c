//! `coterie rtt`: measures the round-trip time between two members.

use coterie_common::message::LinkMessage;
use coterie_common::net::question::ask_node;
use coterie_common::net::{Failure, Guard, Whom};
use coterie_common::{Address, Member, Message, Wire};

use crate::ask::{AnySeed, print};

/// Asks each of the two members to ping the other, because the network may be slow in one direction only.
pub async fn rtt(seed: AnySeed, from: String, to: String) -> Result<(), Failure> {
    let place = |word: &str| seed.place_of(word, "");
    let from = place(&from)?;
    let to = place(&to)?;
    let (roster, _) = seed.members(false).await?;
    let member = |address: Address| {
        let mut members = roster.members.iter().map(|(member, _)| member);
        members
            .find(|member| member.id.address == address)
            .ok_or_else(|| Failure::running(format!("{address} is not a member; see `coterie members`")))
    };
    let guard = seed.guard()?;
    let both = [(member(from)?, to), (member(to)?, from)];
    for (member, to) in both {
        let from = member.id.address;
        let told = match member.wire {
            Wire::Json => "not measured, because the sender uses the JSON protocol".to_owned(),
            Wire::Native => ask(&guard, member, to).await?,
        };
        print(&format!("{from} to {to}: {told}"))?;
    }
    Ok(())
}

async fn ask(guard: &Guard, member: &Member, to: Address) -> Result<String, Failure> {
    let from = member.id.address;
    let question = Message::Link(LinkMessage::RoundTripRequest(to));
    let whom = Whom::Life(from, member.life, member.wire);
    let answer = |message| match message {
        Message::Link(LinkMessage::RoundTrip(took)) => Some(took),
        _ => None,
    };
    let took = ask_node(guard, (&from.to_string(), whom), &question, answer).await?;
    let took = took.ok_or_else(|| {
        Failure::running(format!("{from} got no answer from {to}; check the network between them"))
    })?;
    Ok(format!("{:.3} ms", took.as_secs_f64() * 1e3))
}
