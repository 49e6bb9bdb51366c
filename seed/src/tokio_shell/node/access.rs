//! Access control on sessions, for the requests of operators, and for reads in a secure cluster.
//!
//! In a secure cluster only a key or a token grants a right. A source address grants none, because every connection
//! through a proxy or a sidecar comes from the loopback. An insecure cluster has no keys, so there `--changes-from` is
//! the only check.

use coterie_common::clock::wall;
use coterie_common::message::{Candidate, CloseReason, Credentials, SessionMessage};
use coterie_common::{Message, RejectReason, Rejection};

use super::connections::OpenConnection;
use crate::core::Registry;
use crate::tokio_shell::config::{ChangesFrom, Options};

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

/// The result of checking a session's message against the rules for reads.
pub(super) enum Verdict {
    /// Pass the message to the core.
    Allow,
    /// Drop the message and keep the connection open.
    Discard,
    /// Close the connection.
    Close(CloseReason),
}

/// The access checks for sessions, with the options and the registry that they read.
pub(super) struct Access<'a> {
    pub(super) options: &'a Options,
    pub(super) registry: &'a Registry,
}

impl Access<'_> {
    /// Whether the other end has proven this seed's own key, as an operator on its host or its HTTP server can.
    fn has_own_key(&self, connection: &OpenConnection) -> bool {
        self.options.key.as_ref().is_some_and(|own| connection.key == Some(own.secret.public()))
    }

    /// Checks that the connection may read: it has a seed's key, a member's key, or a token.
    pub(super) fn check_credentials(&self, connection: &OpenConnection) -> Result<(), Rejection> {
        // A connection has no key only in an insecure cluster.
        let Some(key) = connection.key.filter(|_| self.options.requires_tokens) else { return Ok(()) };
        if self.has_own_key(connection)
            || self.registry.seeds().values().any(|record| record.key == Some(key))
        {
            return Ok(());
        }
        self.registry.check_access(key, &connection.pass, wall())
    }

    /// Records the credentials in a message, and rejects a read that lacks them.
    pub(super) fn authorize_read(&self, connection: &mut OpenConnection, message: &Message) -> Verdict {
        let Message::Session(message) = message else { return Verdict::Allow };
        match message {
            SessionMessage::Authorize(pass) => {
                connection.pass = Credentials::clone(pass);
                return Verdict::Discard;
            }
            // A JSON client has no `Authorize` message, so its registration carries the token.
            SessionMessage::Register(Candidate { address, token, .. }) => {
                connection.pass = Credentials { member: Some(*address), token: token.as_deref().cloned() };
                return Verdict::Allow;
            }
            // A removed peer requests changes before it rejoins. It can do without them, so keep its connection open.
            SessionMessage::ChangesSince(_) => {
                return self.check_credentials(connection).map_or(Verdict::Discard, |()| Verdict::Allow);
            }
            // A removed member has proven the key of its run ID. It may learn that it was removed, and nothing else.
            SessionMessage::Open { member, run_id, .. }
                if self.registry.is_ended(member.address, *run_id)
                    && !self.registry.may_be_member(*member) =>
            {
                return Verdict::Allow;
            }
            // This seed's log may lag and lack the member, so check the credentials.
            SessionMessage::Open { member, .. } if self.registry.member(*member).is_none() => {}
            SessionMessage::Observe { .. }
            | SessionMessage::ListRequest { .. }
            | SessionMessage::Confirm(_)
            | SessionMessage::Broadcast { .. }
            | SessionMessage::EvidenceRequest(_)
            | SessionMessage::OverlayRequest
            | SessionMessage::ProgressRequest
            | SessionMessage::PastRequest
            | SessionMessage::ReportsRequest
            | SessionMessage::Subscribe(_)
            | SessionMessage::ShardGroupsRequest
            | SessionMessage::TokensRequest
            | SessionMessage::StatusRequest => {}
            _ => return Verdict::Allow,
        }
        match self.check_credentials(connection) {
            Ok(()) => {
                connection.was_authorized = true;
                Verdict::Allow
            }
            Err(rejection) => {
                Verdict::Close(CloseReason::Rejected(format!("{NEEDS_CREDENTIAL} ({rejection})")))
            }
        }
    }

    /// Returns the reply to a seed change, revocation, upgrade or backup that this connection may not request.
    pub(super) fn change_rejection(
        &self,
        connection: &OpenConnection,
        message: &Message,
    ) -> Option<SessionMessage> {
        let answer = match message {
            Message::Session(SessionMessage::ChangeSeeds(_)) => {
                |rejection| SessionMessage::SeedsChanged(Err(rejection))
            }
            Message::Session(SessionMessage::Revoke(_)) => {
                |rejection| SessionMessage::Revocation(Err(rejection))
            }
            Message::Session(SessionMessage::Upgrade(_)) => {
                |rejection| SessionMessage::Upgraded(Err(rejection))
            }
            Message::Session(SessionMessage::BackupRequest { .. }) => {
                |rejection| SessionMessage::Backup(Err(rejection))
            }
            _ => return None,
        };
        let is_allowed = match self.options.changes_from {
            ChangesFrom::Nowhere => false,
            ChangesFrom::Host => connection.outbox.is_from_this_host(),
            ChangesFrom::Anywhere => true,
        };
        let reason = if !is_allowed {
            FROM_HOST
        } else if self.options.auth.is_secure() && !self.has_own_key(connection) {
            NEEDS_KEY
        } else {
            return None;
        };
        Some(answer(Rejection::new(RejectReason::NotAllowed, reason)))
    }
}
