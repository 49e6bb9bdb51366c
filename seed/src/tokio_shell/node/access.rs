//! Access control on sessions, for the requests of operators, and for reads in a secure cluster.
//!
//! In a secure cluster only a key or a token grants a right. A source address grants none, because every connection
//! through a proxy or a sidecar comes from the loopback. An insecure cluster has no keys, so there `--changes-from` is
//! the only check.
//!
//! A read-only token allows every read, but no registration, broadcast or session of a member.

use coterie_common::clock::wall;
use coterie_common::history::Actor;
use coterie_common::message::{Credentials, Joiner, SessionMessage};
use coterie_common::{Message, PublicKey, RejectReason, Rejection, Token};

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

/// The reason for rejecting a broadcast with a read-only token.
const CANNOT_BROADCAST: &str =
    "the token is read-only, so it cannot broadcast; use a join token or a seed's key";

/// The reason for closing a connection that claims to be a member with a read-only token.
const CANNOT_OPEN: &str = "the token is read-only, so it cannot open the session of a member";

/// Returns the origin of `connection` if `message` is a change that the history records.
pub(super) fn actor_of(connection: &OpenConnection, message: &Message) -> Option<Box<Actor>> {
    use SessionMessage::{ChangeSeeds, EnableLargeViews, Revoke, Upgrade};
    let actor =
        || Actor { address: Some(connection.outbox.remote()), key: connection.key, ..Actor::default() };
    matches!(message, Message::Session(ChangeSeeds(_) | Revoke(_) | Upgrade(_) | EnableLargeViews))
        .then(|| actor().into())
}

/// The result of checking a session's message against the rules for reads.
pub(super) enum Verdict {
    /// Pass the message to the core.
    Allow,
    /// Drop the message and keep the connection open.
    Discard,
    /// Drop the broadcast, and answer with this reason.
    RejectBroadcast(&'static str),
    /// Close the connection with this reason.
    Close(String),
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

    /// Returns the connection's key, unless it is a seed's or a member's. In an insecure cluster there is no key.
    pub(super) fn non_member_key(&self, connection: &OpenConnection) -> Option<PublicKey> {
        connection.key.filter(|key| {
            !self.has_own_key(connection)
                && !self.registry.seeds().values().any(|record| record.key == Some(*key))
                && !self.registry.is_member_key(*key, &connection.pass)
        })
    }

    /// Whether the connection has a read-only token and no key that allows more. This also holds under `--admit open`.
    fn is_read_only(&self, connection: &OpenConnection) -> bool {
        connection.pass.token.as_ref().is_some_and(Token::is_read_only)
            && self.non_member_key(connection).is_some()
    }

    /// Checks that the connection may read: it has a seed's key, a member's key, or a token. Returns the token if the
    /// client is not a member and the token is valid.
    pub(super) fn check_credentials<'c>(
        &self,
        connection: &'c OpenConnection,
    ) -> Result<Option<&'c Token>, Rejection> {
        let Some(key) = self.non_member_key(connection) else { return Ok(None) };
        match self.registry.check_access(key, &connection.pass, wall()) {
            Ok(()) => Ok(connection.pass.token.as_ref()),
            Err(rejection) if self.options.requires_tokens => Err(rejection),
            Err(_) => Ok(None),
        }
    }

    /// Checks the credentials, and stores the token with which the connection reads.
    fn admit_reader(&self, connection: &mut OpenConnection) -> Result<(), Rejection> {
        connection.reader_token = self.check_credentials(connection)?.cloned().map(Box::new);
        Ok(())
    }

    /// Records the credentials in a message, and rejects a message that they do not allow.
    pub(super) fn authorize_read(&self, connection: &mut OpenConnection, message: &Message) -> Verdict {
        let Message::Session(message) = message else { return Verdict::Allow };
        match message {
            SessionMessage::Authorize(pass) => {
                connection.pass = Credentials::clone(pass);
                Verdict::Discard
            }
            // A JSON client has no `Authorize` message, so its registration carries the token. The core rejects a
            // read-only one.
            SessionMessage::Register(Joiner { address, token, .. }) => {
                connection.pass = Credentials { member: Some(*address), token: token.as_deref().cloned() };
                Verdict::Allow
            }
            // A removed peer requests changes before it rejoins. It can do without them, so keep its connection open.
            SessionMessage::ChangesSince(_) if !self.is_read_only(connection) => {
                self.admit_reader(connection).map_or(Verdict::Discard, |()| Verdict::Allow)
            }
            // A removed member has proven the key of its run ID. It may learn that it was removed, and nothing else.
            SessionMessage::Open { member, run_id, .. }
                if self.registry.is_ended(member.address, *run_id)
                    && !self.registry.may_be_member(*member) =>
            {
                Verdict::Allow
            }
            // The transport has checked the run ID against the key, and the core checks it against the member.
            SessionMessage::Open { member, .. } if self.registry.member(*member).is_some() => Verdict::Allow,
            // The core would accept reports and links from the session, in case this seed's log lags.
            SessionMessage::Open { .. } if self.is_read_only(connection) => {
                Verdict::Close(CANNOT_OPEN.to_owned())
            }
            SessionMessage::Broadcast { .. } if self.is_read_only(connection) => {
                Verdict::RejectBroadcast(CANNOT_BROADCAST)
            }
            // `Open` is here because this seed's log may lag and lack the member.
            SessionMessage::Open { .. }
            | SessionMessage::Broadcast { .. }
            | SessionMessage::ChangesSince(_)
            | SessionMessage::Observe { .. }
            | SessionMessage::ListRequest { .. }
            | SessionMessage::Confirm(_)
            | SessionMessage::EvidenceRequest(_)
            | SessionMessage::OverlayRequest
            | SessionMessage::ProgressRequest
            | SessionMessage::PastRequest
            | SessionMessage::ReportsRequest
            | SessionMessage::Subscribe(_)
            | SessionMessage::ShardGroupsRequest
            | SessionMessage::TokensRequest
            | SessionMessage::CapacityRequest
            | SessionMessage::History(_)
            | SessionMessage::State(_)
            | SessionMessage::Silence(_)
            | SessionMessage::SeedsRequest
            | SessionMessage::StatusRequest => match self.admit_reader(connection) {
                Ok(()) => {
                    connection.was_authorized = true;
                    Verdict::Allow
                }
                Err(rejection) => {
                    Verdict::Close(format!("{NEEDS_CREDENTIAL} ({rejection})"))
                }
            },
            // `change_rejection` has checked that the client is an operator.
            SessionMessage::BackupRequest { .. } => {
                connection.outbox.allow_backup();
                Verdict::Allow
            }
            // `change_rejection` has checked these. No token allows them.
            SessionMessage::ChangeSeeds(_)
            | SessionMessage::Revoke(_)
            | SessionMessage::Upgrade(_)
            | SessionMessage::EnableLargeViews
            // The core accepts these only after `Open` or an admission.
            | SessionMessage::Hint { .. }
            | SessionMessage::Report(_)
            | SessionMessage::Own(_)
            | SessionMessage::Neighbours(_)
            | SessionMessage::Relay(_)
            | SessionMessage::Renewal(_)
            | SessionMessage::Transfer(_)
            // These affect only the sender's session.
            | SessionMessage::Cluster(_)
            | SessionMessage::SilenceMax(_)
            | SessionMessage::HealthScore(_)
            | SessionMessage::ViewDigest(_)
            | SessionMessage::Unsubscribe(_)
            | SessionMessage::ReadsServices(_)
            // Only a seed sends these. The core counts and drops them.
            | SessionMessage::Registered(_)
            | SessionMessage::List(_)
            | SessionMessage::Changes { .. }
            | SessionMessage::CompactChanges { .. }
            | SessionMessage::Whole { .. }
            | SessionMessage::Rejected { .. }
            | SessionMessage::TagsRejected { .. }
            | SessionMessage::Dial(_)
            | SessionMessage::BroadcastResult(_)
            | SessionMessage::Confirmed { .. }
            | SessionMessage::Evidence(_)
            | SessionMessage::Seeds { .. }
            | SessionMessage::SeedsChanged(_)
            | SessionMessage::Status(_)
            | SessionMessage::PingEvery(_)
            | SessionMessage::Leads(_)
            | SessionMessage::Overlay(_)
            | SessionMessage::Progress(_)
            | SessionMessage::Past(_)
            | SessionMessage::Revocation(_)
            | SessionMessage::Lease(_)
            | SessionMessage::ClusterVersion(_)
            | SessionMessage::Upgraded(_)
            | SessionMessage::Reports(_)
            | SessionMessage::Backup(_)
            | SessionMessage::Leaders { .. }
            | SessionMessage::CampaignsUpdated { .. }
            | SessionMessage::Catalog(_)
            | SessionMessage::ServicesRejected { .. }
            | SessionMessage::Outages(_)
            | SessionMessage::Failures(_)
            | SessionMessage::Capacity(_)
            | SessionMessage::RecordUpdated(_)
            | SessionMessage::Topic(_)
            | SessionMessage::ShardGroups(_)
            | SessionMessage::Instances(_)
            | SessionMessage::InstanceChanges(_)
            | SessionMessage::Scope(_)
            | SessionMessage::CampaignsRefused { .. }
            | SessionMessage::ServicesRefused { .. }
            | SessionMessage::Tokens(_) => Verdict::Allow,
        }
    }

    /// Returns the reply and the reason if this connection may not request the change, revocation, upgrade or backup.
    pub(super) fn change_rejection(
        &self,
        connection: &OpenConnection,
        message: &Message,
    ) -> Option<(SessionMessage, &'static str)> {
        let answer = match message {
            Message::Session(SessionMessage::ChangeSeeds(_)) => {
                |rejection| SessionMessage::SeedsChanged(Err(rejection))
            }
            Message::Session(SessionMessage::Revoke(_)) => {
                |rejection| SessionMessage::Revocation(Err(rejection))
            }
            Message::Session(SessionMessage::Upgrade(_) | SessionMessage::EnableLargeViews) => {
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
        Some((answer(Rejection::new(RejectReason::NotAllowed, reason)), reason))
    }
}
