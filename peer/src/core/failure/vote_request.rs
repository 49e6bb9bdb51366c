//! A vote request from another peer, and the answers to it.

use coterie_common::wire::message::LinkMessage;
use coterie_common::{Address, EventLine, MemberId, Message};

use crate::core::Counter;
use crate::core::context::Context;
use crate::core::effect::ConnectionId;

/// A juror's finding about the suspect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Vote {
    Alive,
    Dead,
}

/// A request for this peer's vote on a suspect.
#[derive(Clone, Debug)]
pub(crate) struct VoteRequest {
    /// The connection for the answer.
    pub(crate) connection: ConnectionId,
    /// The requesting peer.
    pub(crate) requester: Address,
    /// The suspect as the request named it, possibly without an incarnation.
    pub(crate) suspect: MemberId,
}

impl VoteRequest {
    /// Logs and sends a vote. `found` describes the evidence. The answer names the suspect exactly as the request did.
    pub(super) fn answer(&self, cx: &mut Context, vote: Vote, found: &str) {
        let alive = vote == Vote::Alive;
        cx.log(
            EventLine::new("SUSPECT_REQUEST")
                .with("suspect", self.suspect.address)
                .with("from", self.requester)
                .with("answer", if alive { "alive" } else { "dead" })
                .with("probe", found),
        );
        let message = LinkMessage::SuspectResponse { suspect: self.suspect, alive, responder: cx.me };
        cx.send(self.connection, Message::Link(message));
    }

    /// Answers "undecided", so that the requester can replace this juror before its timeout.
    pub(super) fn answer_undecided(&self, cx: &mut Context) {
        cx.count(Counter::VotesUndecided);
        let message = LinkMessage::SuspectUndecided { suspect: self.suspect, responder: cx.me };
        cx.send(self.connection, Message::Link(message));
    }
}
