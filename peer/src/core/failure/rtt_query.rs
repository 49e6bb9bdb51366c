//! Answers operators' queries for the round-trip time to a member. No decision depends on them.

use std::time::Duration;

use coterie_common::message::{Cause, LinkMessage};
use coterie_common::{Address, Message};

use super::link_monitor::LinkMonitor;
use super::probes::{ProbeRequest, Probes, Requester};
use crate::core::context::Context;
use crate::core::effect::ConnectionId;
use crate::core::membership::Membership;
use crate::core::overlay::Overlay;

/// Answers from the link's estimate for a neighbour, and probes any other member. Never probes a non-member.
pub(super) fn handle_round_trip_query(
    cx: &mut Context,
    modules: (&Membership, &Overlay),
    (links, probes): (&mut LinkMonitor, &mut Probes),
    requester: ConnectionId,
    to: Address,
) {
    let id = modules.0.view().at(to).map(|member| member.id).filter(|id| id.address != cx.me);
    let known = id.and_then(|id| links.round_trip(id));
    match id {
        Some(id) if known.is_none() => {
            let request = ProbeRequest { target: id, cause: Cause::Asked, requester: Requester::NonMember };
            if probes.begin(cx, modules.0, modules.1, links, request) {
                probes.queue_rtt_query(cx, id, requester);
            } else {
                answer_round_trip(cx, requester, None);
            }
        }
        Some(_) | None => answer_round_trip(cx, requester, known),
    }
}

/// Sends the answer to a round-trip query. `None` means that the time is unknown.
pub(super) fn answer_round_trip(cx: &mut Context, requester: ConnectionId, took: Option<Duration>) {
    cx.send(requester, Message::Link(LinkMessage::RoundTrip(took)));
}
