//! Access control on sessions, for the requests of operators, and for reads in a secure cluster.
//!
//! In a secure cluster only a key or a token grants a right. A source address grants none, because every connection
//! through a proxy or a sidecar comes from the loopback. An insecure cluster has no keys, so there `--changes-from` is
//! the only check.
//!
//! A read-only token allows every read, but no registration, broadcast or session of a member. An operator's token adds
//! backups or permits to that. An expired join token allows only the requests with which its member rejoins.

use coterie_common::base::clock::wall;
use coterie_common::history::Actor;
use coterie_common::state::pinned::NEEDS_CREDENTIAL;
use coterie_common::wire::message::{
    Class, Credentials, ExitMessage, HolderMessage, Joiner, OperatorMessage, ProblemMessage, ProgramMessage,
    SessionMessage,
};
use coterie_common::{Address, Incarnation, Message, PublicKey, RejectReason, Rejection, Token};

use super::connections::OpenConnection;
use crate::core::Registry;
use crate::tokio_shell::config::{ChangesFrom, Options};

/// The reason for rejecting a change that `--changes-from` does not allow.
const FROM_HOST: &str = "this seed's --changes-from setting does not allow this request; run coterie on the \
                         seed's host, or restart the seed with another --changes-from; on a host behind NAT, \
                         give --seed the seed's inner address";

/// The reason for rejecting a change from a connection without this seed's key.
const NEEDS_KEY: &str = "in a secure cluster this request needs the key of the seed that receives it; run \
                         coterie on that seed's host, with --key-file if the key is not in the current \
                         directory or beside the seed list";

/// The end of the reason for rejecting a broadcast with a token that cannot join.
const CANNOT_BROADCAST: &str = "so it cannot broadcast; use a join token or a seed's key";

/// The result of checking a session's message against the rules for reads.
pub(super) enum Verdict {
    /// Pass the message to the core.
    Allow,
    /// Keep this `Open` and the later messages until the log has reached the incarnation.
    Hold(Incarnation),
    /// Drop the message and keep the connection open.
    Discard,
    /// Like `Discard`, and record the refusal.
    Deny(Rejection),
    /// Drop the broadcast, and answer with this reason.
    RejectBroadcast(String),
    /// Drop the request for a permit, and answer with this rejection.
    RejectPermit(Rejection),
    /// Like `Close`, and record no refusal.
    CloseUntilRejoin(String),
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

    /// Whether the connection has a token that cannot join, and no key that allows more. This also holds under
    /// `--admit open`.
    fn is_reader(&self, connection: &OpenConnection) -> bool {
        connection.pass.token.as_ref().is_some_and(|token| !token.can_join())
            && self.non_member_key(connection).is_some()
    }

    /// Returns the connection's token if that is valid and names its holder.
    pub(super) fn named_token<'c>(&self, connection: &'c OpenConnection) -> Option<&'c Token> {
        connection.pass.token.as_ref().filter(|token| self.registry.check_named_token(token, wall()).is_ok())
    }

    /// Returns the origin of `connection`. A command without a seed's key proves a random one, which identifies nothing.
    pub(super) fn actor_of(&self, connection: &OpenConnection) -> Actor {
        Actor {
            address: Some(connection.outbox.remote()),
            key: connection.key.filter(|_| self.non_member_key(connection).is_none()),
            seed: None,
            token: self.named_token(connection).and_then(Token::name).map(str::to_owned),
        }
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

    /// Returns whether the connection may not read, but has a token that readmits `address`.
    fn may_only_rejoin(&self, connection: &OpenConnection, address: Address) -> bool {
        self.registry.readmitted_address(&connection.pass) == Some(address)
            && self.check_credentials(connection).is_err()
    }

    /// Checks the credentials, and stores the token with which the connection reads.
    fn admit_reader(&self, connection: &mut OpenConnection) -> Result<(), Rejection> {
        connection.reader_token = self.check_credentials(connection)?.cloned().map(Box::new);
        Ok(())
    }

    /// Records the credentials in a message, and rejects a message that they do not allow.
    pub(super) fn authorize_read(&self, connection: &mut OpenConnection, message: &Message) -> Verdict {
        let Message::Session(message) = message else { return Verdict::Allow };
        let is_operator = connection.pass.token.as_ref().and_then(Token::operator).is_some();
        let kind = if is_operator { "an operator's" } else { "read-only" };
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
            // The core checks again when this seed is up to date, and may know the member only then.
            SessionMessage::Operator(OperatorMessage::PermitRequest(request)) => {
                let (token, subject) = &**request;
                connection.pass.token = Some(token.clone());
                match self.registry.check_permit(token, subject, wall()) {
                    Err(it) if it.reason != RejectReason::NotMember => Verdict::RejectPermit(it),
                    Ok(()) | Err(_) => Verdict::Allow,
                }
            }
            // A removed peer requests changes before it rejoins. It can do without them, so keep its connection open.
            SessionMessage::ChangesSince(_) if !self.is_reader(connection) => {
                match self.admit_reader(connection) {
                    Ok(()) => Verdict::Allow,
                    Err(_) if self.registry.readmitted_address(&connection.pass).is_some() => Verdict::Discard,
                    Err(rejection) if connection.pass.token.is_some() => Verdict::Deny(rejection),
                    Err(_) => Verdict::Discard,
                }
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
            // The core closes the session of an incarnation that has ended.
            SessionMessage::Open { member, .. } if self.may_only_rejoin(connection, member.address) => {
                let is_ahead = self.registry.may_be_member(*member);
                if is_ahead { Verdict::Hold(member.incarnation) } else { Verdict::Allow }
            }
            // A former member learns of its removal, or of a rollback, from this answer. It has only the epoch.
            SessionMessage::Confirm(member) if self.may_only_rejoin(connection, member.address) => Verdict::Allow,
            // The core would accept reports and links from the session, in case this seed's log lags.
            SessionMessage::Open { .. } if self.is_reader(connection) => {
                Verdict::Close(format!("the token is {kind}, so it cannot open the session of a member"))
            }
            SessionMessage::Broadcast { .. } if self.is_reader(connection) => {
                Verdict::RejectBroadcast(format!("the token is {kind}, {CANNOT_BROADCAST}"))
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
            | SessionMessage::TokenRecord(_)
            | SessionMessage::CapacityRequest
            | SessionMessage::History(_)
            | SessionMessage::State(_)
            | SessionMessage::Silence(_)
            | SessionMessage::Holder(HolderMessage::ListRequest)
            | SessionMessage::Program(ProgramMessage::WaitingRequest(_))
            | SessionMessage::Operator(_)
            | SessionMessage::Problems(ProblemMessage::Request | ProblemMessage::List(_))
            | SessionMessage::Exit(ExitMessage::WitnessRequest(_))
            | SessionMessage::SeedsRequest
            | SessionMessage::StatusRequest => match self.admit_reader(connection) {
                Ok(()) => {
                    connection.was_authorized = true;
                    Verdict::Allow
                }
                // The hooks and the HTTP server of a removed member still send reads. They succeed after its rejoin.
                Err(rejection)
                    if self.registry.readmitted_address(&connection.pass).is_some()
                        && !matches!(message, SessionMessage::Broadcast { .. }) =>
                {
                    Verdict::CloseUntilRejoin(format!("the token allows only a rejoin ({rejection})"))
                }
                Err(rejection) if connection.pass.token.is_some() => {
                    Verdict::Close(format!("the seed does not accept the token ({rejection})"))
                }
                Err(rejection) => Verdict::Close(format!("{NEEDS_CREDENTIAL} ({rejection})")),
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
            | SessionMessage::Program(ProgramMessage::InheritanceRequest(_))
            | SessionMessage::Problems(ProblemMessage::Warnings(_))
            // The core checks the member's signature in it. A supervisor has no other credential.
            | SessionMessage::Exit(ExitMessage::Report(_))
            // These affect only the sender's session.
            | SessionMessage::Cluster(_)
            | SessionMessage::Holder(HolderMessage::Request { .. })
            | SessionMessage::HealthScore(_)
            | SessionMessage::ViewDigest(_)
            | SessionMessage::Unsubscribe(_)
            | SessionMessage::ReadsServices(_) => Verdict::Allow,
            other => match other.class() {
                // The core counts and drops these.
                Class::ToPeer | Class::ToObserver => Verdict::Allow,
                Class::ToSeed(_) => Verdict::Close("this seed has no access rule for the request".to_owned()),
            },
        }
    }

    /// Returns the reply and the reason if this connection may not request the change, revocation, upgrade or backup.
    pub(super) fn change_rejection(
        &self,
        connection: &OpenConnection,
        message: &Message,
    ) -> Option<(SessionMessage, String)> {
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
            FROM_HOST.to_owned()
        } else if !self.options.auth.is_secure() || self.has_own_key(connection) {
            return None;
        } else if !matches!(message, Message::Session(SessionMessage::BackupRequest { .. })) {
            NEEDS_KEY.to_owned()
        } else if let Some(token) = connection.pass.token.as_ref().filter(|token| token.operator().is_some())
        {
            self.registry.check_backup(token, wall()).err()?.detail
        } else {
            format!("{NEEDS_KEY}; a token from `coterie token --backup` also allows it")
        };
        Some((answer(Rejection::new(RejectReason::NotAllowed, reason.clone())), reason))
    }
}
