//! Access control on sessions: who may change the seeds or revoke, and who may read in a secure cluster.
//!
//! In a secure cluster only a key or a token grants a right. A source address grants none, because every connection
//! through a proxy or a sidecar comes from the loopback. An insecure cluster has no keys, so there `--changes-from` is
//! the only check.

use coterie_common::clock::wall;
use coterie_common::message::{Candidate, CloseReason, Credentials, SessionMessage};
use coterie_common::{Message, RejectReason, Rejection};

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
const NEEDS_CREDENTIAL: &str =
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
    fn check_access(&self, id: u64) -> Result<(), Rejection> {
        let Some(connection) = self.connections.get(id) else { return Ok(()) };
        let registry = self.core.registry();
        // A connection has no key only in an insecure cluster.
        let Some(key) = connection.key.filter(|_| self.options.requires_tokens) else { return Ok(()) };
        if self.has_own_key(id) || registry.seeds().values().any(|record| record.key == Some(key)) {
            return Ok(());
        }
        registry.check_access(key, &connection.pass, wall())
    }

    /// Records the credentials in a message, and rejects a read that lacks them. Returns true if the message was
    /// consumed and must not reach the core.
    pub(super) fn intercept_read(&mut self, id: u64, message: &Message) -> bool {
        let Message::Session(message) = message else { return false };
        match message {
            SessionMessage::Authorize(pass) => {
                if let Some(connection) = self.connections.get_mut(id) {
                    connection.pass = Credentials::clone(pass);
                }
                return true;
            }
            // A JSON client has no `Show` message, so its registration carries the token.
            SessionMessage::Register(Candidate { address, token, .. }) => {
                if let Some(connection) = self.connections.get_mut(id) {
                    connection.pass =
                        Credentials { member: Some(*address), token: token.as_deref().cloned() };
                }
                return false;
            }
            // A removed peer requests changes before it rejoins. It can do without them, so keep its connection open.
            SessionMessage::ChangesSince(_) => return self.check_access(id).is_err(),
            // A removed member has proven the key of its run ID. It may learn that it was removed, and nothing else.
            SessionMessage::Open { member, run_id, .. }
                if self.core.registry().is_ended(member.address, *run_id)
                    && !self.core.registry().may_be_member(*member) =>
            {
                return false;
            }
            // This seed's log may lag and lack the member, so check the credentials.
            SessionMessage::Open { member, .. } if self.core.registry().member(*member).is_none() => {}
            SessionMessage::Observe { .. }
            | SessionMessage::ListRequest { .. }
            | SessionMessage::Confirm(_)
            | SessionMessage::Broadcast { .. }
            | SessionMessage::EvidenceRequest(_)
            | SessionMessage::OverlayRequest
            | SessionMessage::ProgressRequest
            | SessionMessage::PastRequest
            | SessionMessage::StatusRequest => {}
            _ => return false,
        }
        match self.check_access(id) {
            Ok(()) => {
                self.connections
                    .get_mut(id)
                    .into_iter()
                    .for_each(|connection| connection.was_authorized = true);
                false
            }
            Err(rejection) => {
                self.close_with_reason(
                    id,
                    CloseReason::Rejected(format!("{NEEDS_CREDENTIAL} ({rejection})")),
                );
                true
            }
        }
    }

    /// Closes the connections whose member or token has been revoked since they were authorised.
    pub(super) fn close_revoked_connections(&mut self) {
        for id in self.connections.authorized_ids() {
            if let Err(rejection) = self.check_access(id) {
                self.close_with_reason(id, CloseReason::Rejected(rejection.to_string()));
            }
        }
    }

    /// Rejects a seed change or revocation that this connection may not request. Returns true if it sent a rejection.
    pub(super) fn reject_forbidden_change(&mut self, id: u64, message: &Message) -> bool {
        let answer = match message {
            Message::Session(SessionMessage::ChangeSeeds(_)) => {
                |rejection| SessionMessage::SeedsChanged(Err(rejection))
            }
            Message::Session(SessionMessage::Revoke(_)) => {
                |rejection| SessionMessage::Revocation(Err(rejection))
            }
            _ => return false,
        };
        let is_allowed = match self.options.changes_from {
            ChangesFrom::Nowhere => false,
            ChangesFrom::Host => self.is_from_this_host(id),
            ChangesFrom::Anywhere => true,
        };
        let reason = if !is_allowed {
            FROM_HOST
        } else if self.options.auth.is_secure() && !self.has_own_key(id) {
            NEEDS_KEY
        } else {
            return false;
        };
        self.send(id, &Message::Session(answer(Rejection::new(RejectReason::NotAllowed, reason))));
        true
    }
}
