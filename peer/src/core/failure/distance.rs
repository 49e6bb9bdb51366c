//! Answers operators' queries for the round-trip time to a member. No decision depends on them.

use std::time::Duration;

use coterie_common::message::{Cause, LinkMessage};
use coterie_common::{Address, Message};

use super::link_watch::LinkWatch;
use super::probes::{Asker, Probes};
use crate::core::context::Context;
use crate::core::effect::ConnectionId;
use crate::core::membership::Membership;
use crate::core::overlay::Overlay;

/// Answers from the link's estimate for a neighbour, and probes any other member. Never probes a non-member.
pub(super) fn tell_round_trip(
    cx: &mut Context,
    room: (&Membership, &Overlay),
    (links, probes): (&mut LinkWatch, &mut Probes),
    asker: ConnectionId,
    to: Address,
) {
    let id = room.0.view().at(to).map(|member| member.id).filter(|id| id.address != cx.me);
    let known = id.and_then(|id| links.round_trip(id));
    match id {
        Some(id) if known.is_none() => {
            if probes.begin(cx, room, links, (id, Cause::Asked), Asker::Stranger) {
                probes.measure(cx, id, asker);
            } else {
                answer_round_trip(cx, asker, None);
            }
        }
        Some(_) | None => answer_round_trip(cx, asker, known),
    }
}

/// Sends the answer to a round-trip query. `None` means that the time is unknown.
pub(super) fn answer_round_trip(cx: &mut Context, asker: ConnectionId, took: Option<Duration>) {
    cx.send(asker, Message::Link(LinkMessage::RoundTrip(took)));
}
