//! The periodic work for tokens: the sessions that read with one, and the warnings about `--admit open`.

use std::time::Duration;

use coterie_common::base::clock::wall;
use coterie_common::health::warnings::SCOPES_NOT_ISOLATED;
use coterie_common::{Rejection, Token};

use super::Node;
use super::access::Access;
use super::connections::OpenConnection;

/// The interval between checks, and so the longest time by which a session outlasts its token.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The text of the warnings about `--admit open`.
const OPEN_ADMISSION: &str = "this seed runs with --admit open, so any client can read and join without a token; to \
                              separate teams, give every client a token, then restart the seeds one at a time \
                              with --admit token";

impl OpenConnection {
    /// Returns the token with which a command or a dashboard reads. A peer also reads while it joins, but it names its
    /// address and needs no valid token later.
    pub(super) fn token_used_for_reads(&self) -> Option<&Token> {
        self.reader_token.as_deref().filter(|token| self.pass.member.is_none() || !token.can_join())
    }
}

impl Node {
    /// Whether the cluster is secure, but a client needs no token.
    pub(super) fn admits_without_token(&self) -> bool {
        self.options.auth.is_secure() && !self.options.requires_tokens
    }

    /// Prints the warning with which a seed under `--admit open` starts.
    pub(super) fn warn_of_open_admission(&self) {
        if self.admits_without_token() {
            tracing::warn!("scoped and read-only tokens give no isolation: {OPEN_ADMISSION}");
        }
    }

    /// Checks the token of an HTTP client, and records its use.
    pub(super) fn admit_http_reader(&mut self, token: &Token) -> Result<(), Rejection> {
        self.core.registry().check_named_token(token, wall())?;
        self.core.note_token_read(token, wall());
        Ok(())
    }

    /// Checks the sessions that read with a token, and sets the health warning about scopes, if that is due.
    pub(super) fn poll_tokens(&mut self) {
        let now = self.clock.now();
        if now < self.next_token_check {
            return;
        }
        self.next_token_check = now + CHECK_INTERVAL;
        for id in self.connections.reader_ids() {
            self.poll_reader(id);
        }
        let lacks_isolation = self.admits_without_token() && self.core.registry().has_scoped_members();
        self.core.set_warning(&SCOPES_NOT_ISOLATED, lacks_isolation.then(|| OPEN_ADMISSION.to_owned()));
    }

    /// Records that the token of session `id` is still in use, or closes the session if the token has expired.
    fn poll_reader(&mut self, id: u64) {
        let access = Access { options: &self.options, registry: self.core.registry() };
        let Some(connection) = self.connections.get_mut(id) else { return };
        if access.non_member_key(connection).is_none() {
            // The client has joined.
            connection.reader_token = None;
        }
        let Some(token) = connection.reader_token.as_deref() else { return };
        let now = wall();
        if token.until < now
            && let Err(rejection) = access.check_credentials(connection)
        {
            self.end_access(id, &rejection);
        } else if let Some(token) = connection.token_used_for_reads() {
            self.core.note_token_read(token, now);
        }
    }
}
