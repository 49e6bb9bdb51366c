//! Answers operators' queries for the round-trip time to a member. No decision depends on them.

use std::time::Duration;

use coterie_common::Message;
use coterie_common::wire::message::LinkMessage;

use crate::core::context::Context;
use crate::core::effect::ConnectionId;

/// Sends the answer to a round-trip query. `None` means that the time is unknown.
pub(super) fn answer_round_trip(cx: &mut Context, requester: ConnectionId, took: Option<Duration>) {
    cx.send(requester, Message::Link(LinkMessage::RoundTrip(took)));
}
