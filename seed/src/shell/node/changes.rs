//! Access control on sessions: who may change the seeds or revoke, and who may read in a secure cluster.
//!
//! In a secure cluster only a key or a token grants a right. A source address grants none, because every connection
//! through a proxy or a sidecar comes from the loopback. An insecure cluster has no keys, so there `--changes-from` is
//! the only check.

use coterie_common::clock::wall;
use coterie_common::message::{Candidate, CloseReason, Pass, SessionMessage};
use coterie_common::{Message, Refusal, Why};

use super::Node;

/// The hosts from which a seed accepts seed changes and revocations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
pub enum ChangesFrom {
    /// No client; use this if a proxy on the seed's host makes remote clients look local
    Nowhere,
    /// Clients on the seed's own host
    Host,
    /// Clients on any host
    Anywhere,
}

/// The reason for rejecting a change that `--changes-from` does not allow.
const FROM_HOST: &str = "this seed's --changes-from setting does not allow this request; run coterie on the \
                         seed's host, or restart the seed with another --changes-from";

/// The reason for rejecting a change from a connection without this seed's key.
const NEEDS_KEY: &str = "in a secure cluster this request needs the key of the seed that receives it; run \
                         coterie on that seed's host, with --key-file if the key is not in the current \
                         directory or beside the seed list";

/// The reason for rejecting a read from a connection without a credential.
const CLOSED: &str =
    "this cluster is secure, so a request needs a token (--token-file) or a seed's key (--key-file)";

impl Node {
    fn is_from_this_host(&self, id: u64) -> bool {
        self.connections.get(id).is_some_and(|connection| connection.outbox.is_from_this_host())
    }

    /// Whether the other end has proven this seed's own key, as an operator on its host or its HTTP server can.
    fn has_own_key(&self, id: u64) -> bool {
        let proven = self.connections.get(id).and_then(|connection| connection.key);
        self.options.key.as_ref().is_some_and(|own| proven == Some(own.secret.public()))
    }

    /// Checks that the connection may read: it has a seed's key, a member's key, or a token.
    fn may_ask(&self, id: u64) -> Result<(), Refusal> {
        let Some(connection) = self.connections.get(id) else { return Ok(()) };
        let registry = self.core.registry();
        // A connection has no key only in an insecure cluster.
        let Some(key) = connection.key.filter(|_| self.options.wants_tokens) else { return Ok(()) };
        if self.has_own_key(id) || registry.seeds().values().any(|seat| seat.key == Some(key)) {
            return Ok(());
        }
        registry.may_ask(key, &connection.pass, wall())
    }

    /// Records the credentials in a message, and rejects a read that lacks them. Returns true if the message was
    /// consumed and must not reach the core.
    pub(super) fn refuses_question(&mut self, id: u64, message: &Message) -> bool {
        let Message::Session(message) = message else { return false };
        match message {
            SessionMessage::Show(pass) => {
                if let Some(connection) = self.connections.get_mut(id) {
                    connection.pass = Pass::clone(pass);
                }
                return true;
            }
            // A JSON client has no `Show` message, so its registration carries the token.
            SessionMessage::Register(Candidate { address, token, .. }) => {
                if let Some(connection) = self.connections.get_mut(id) {
                    connection.pass = Pass { member: Some(*address), token: token.as_deref().cloned() };
                }
                return false;
            }
            // A removed peer requests changes before it rejoins. It can do without them, so keep its connection open.
            SessionMessage::ChangesSince(_) => return self.may_ask(id).is_err(),
            // A removed member has proven the key of its run ID. It may learn that it was removed, and nothing else.
            SessionMessage::Open { member, life, .. }
                if self.core.registry().is_ended(member.address, *life)
                    && !self.core.registry().may_be_member(*member) =>
            {
                return false;
            }
            // This seed's log may lag and lack the member, so check the credentials.
            SessionMessage::Open { member, .. } if self.core.registry().member(*member).is_none() => {}
            SessionMessage::Observe { .. }
            | SessionMessage::ListRequest { .. }
            | SessionMessage::Confirm(_)
            | SessionMessage::Say { .. }
            | SessionMessage::EvidenceRequest(_)
            | SessionMessage::OverlayRequest
            | SessionMessage::ProgressRequest
            | SessionMessage::PastRequest
            | SessionMessage::StatusRequest => {}
            _ => return false,
        }
        match self.may_ask(id) {
            Ok(()) => {
                self.connections.get_mut(id).into_iter().for_each(|connection| connection.was_told = true);
                false
            }
            Err(refusal) => {
                self.refuse(id, CloseReason::Refused(format!("{CLOSED} ({refusal})")));
                true
            }
        }
    }

    /// Closes the connections whose member or token has been revoked since they were authorised.
    pub(super) fn part_with_strangers(&mut self) {
        for id in self.connections.that_were_told() {
            if let Err(refusal) = self.may_ask(id) {
                self.refuse(id, CloseReason::Refused(refusal.to_string()));
            }
        }
    }

    /// Rejects a seed change or revocation that this connection may not request. Returns true if it sent a rejection.
    pub(super) fn refuses_change(&mut self, id: u64, message: &Message) -> bool {
        let answer = match message {
            Message::Session(SessionMessage::ChangeSeeds(_)) => {
                |refusal| SessionMessage::SeedsChanged(Err(refusal))
            }
            Message::Session(SessionMessage::Revoke(_)) => |refusal| SessionMessage::Revocation(Err(refusal)),
            _ => return false,
        };
        let takes = match self.options.changes_from {
            ChangesFrom::Nowhere => false,
            ChangesFrom::Host => self.is_from_this_host(id),
            ChangesFrom::Anywhere => true,
        };
        let why = if !takes {
            FROM_HOST
        } else if self.options.guard.is_closed() && !self.has_own_key(id) {
            NEEDS_KEY
        } else {
            return false;
        };
        self.say(id, &Message::Session(answer(Refusal::new(Why::NotAllowed, why))));
        true
    }
}
