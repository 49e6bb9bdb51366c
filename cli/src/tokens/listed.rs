//! A token that the seeds know, and its state.

use coterie_common::{Quota, Restriction, Scope, Timestamp, TokenSummary, Value};
use coterie_seed::tokio_shell::token_use::{has_uses_left, is_in_use, rights_name};

/// The holder of the key that has signed a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Signer {
    /// The seed at this address.
    Seed(String),
    /// No seed has the key any more.
    Former,
    /// The seeds have not recorded the key, or the seed list lacks a seed that may have it.
    Unknown,
}

/// Whether a token admits new addresses, or the first reason why it does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Revoked,
    Expired,
    NoSigner,
    UsedUp,
    Valid,
}

impl State {
    pub(super) fn name(self) -> &'static str {
        match self {
            State::Revoked => "revoked",
            State::Expired => "expired",
            State::NoSigner => "no-signer",
            State::UsedUp => "used-up",
            State::Valid => "valid",
        }
    }
}

/// A token as the seeds have listed it at the time `now`.
pub(crate) struct ListedToken {
    pub(crate) summary: TokenSummary,
    pub(crate) signer: Signer,
    pub(crate) now: Timestamp,
}

impl ListedToken {
    pub(crate) fn has_id(&self, id: &str) -> bool {
        self.summary.id.to_string().eq_ignore_ascii_case(id)
    }

    pub(super) fn restriction(&self) -> Option<&Restriction> {
        self.summary.restriction.as_deref()
    }

    pub(crate) fn name(&self) -> Option<&str> {
        self.restriction()?.name.as_deref()
    }

    pub(super) fn scope(&self) -> Option<&Scope> {
        Some(self.restriction()?.scope()?)
    }

    pub(crate) fn can_join(&self) -> bool {
        self.restriction().is_none() || self.scope().is_some()
    }

    /// Returns whether the rights are known. The seeds always record those of a scoped token with members.
    pub(super) fn has_known_rights(&self) -> bool {
        self.summary.signer.is_some() || !self.summary.members.is_empty()
    }

    pub(super) fn rights(&self) -> &'static str {
        if self.has_known_rights() { rights_name(self.restriction()) } else { "unknown" }
    }

    pub(super) fn state(&self) -> State {
        if self.summary.is_revoked {
            State::Revoked
        } else if self.summary.id.until() < self.now {
            State::Expired
        } else if self.signer == Signer::Former && !self.summary.is_kept {
            State::NoSigner
        } else if self.can_join() && !has_uses_left(&self.summary) {
            State::UsedUp
        } else {
            State::Valid
        }
    }

    /// Returns whether removing the signer's key would stop joins or reads.
    pub(super) fn needs_signer(&self) -> bool {
        let state = self.state();
        !self.summary.is_kept
            && (state == State::Valid || state == State::UsedUp && is_in_use(&self.summary, self.now))
    }

    /// Returns each quota of which the members hold a part, with that part in percent.
    pub(super) fn quota_percentages(&self) -> Vec<(Quota, usize)> {
        let Some(scope) = self.scope() else { return Vec::new() };
        let held = Quota::ALL.into_iter().filter(|quota| self.summary.usage[*quota] > 0);
        held.map(|quota| (quota, self.summary.usage[quota].saturating_mul(100) / scope.quotas[quota].max(1)))
            .collect()
    }

    /// Formats the usage and the limit of `quota`, such as `members=2/500`.
    pub(super) fn format_quota(&self, quota: Quota) -> String {
        let limit = self.scope().map_or(0, |scope| scope.quotas[quota]);
        format!("{}={}/{limit}", quota.name(), self.summary.usage[quota])
    }

    /// Formats the ID and the name for messages.
    pub(crate) fn label(&self) -> String {
        let name = self.name().map_or_default(|name| format!(" ({})", Value::from(name)));
        format!("token {}{name}", self.summary.id)
    }
}
