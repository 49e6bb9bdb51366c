//! The warnings about tokens in `doctor`, `seed-remove` and `backup restore`.

use std::time::Duration;

use coterie_common::{PublicKey, Timestamp, TokenSummary};
use coterie_seed::tokio_shell::token_use::is_in_use;

use super::describe::relative;
use super::inventory::{Inventory, SHORT_WAIT};
use super::listed::{ListedToken, Signer, State};
use crate::seed_client::AnySeed;

/// How long before its expiry a token gets a warning. The alert `CoterieTokenExpiring` has the same value.
const WARNING_BEFORE_EXPIRY: Duration = Duration::from_secs(7 * 86_400);

/// The share of a quota, in percent, from which a token gets a warning.
const QUOTA_WARNING_PERCENT: usize = 90;

/// The number of tokens that a command names for one cause.
const NAMED_MAX: usize = 20;

/// Returns the warnings of `coterie doctor` about `tokens`.
pub(crate) fn warnings(tokens: &[ListedToken]) -> Vec<String> {
    let has_scopes = tokens.iter().any(|token| token.scope().is_some() && is_active(token));
    let unscoped = tokens.iter().filter(|_| has_scopes).filter_map(unscoped_warning);
    let in_use =
        tokens.iter().filter(|token| is_in_use(&token.summary, token.now) && !is_replaced(token, tokens));
    let invalid = in_use.filter_map(validity_warning);
    [limited(unscoped), limited(invalid), limited(tokens.iter().filter_map(quota_warning))].concat()
}

fn is_active(token: &ListedToken) -> bool {
    token.state() == State::Valid || !token.summary.members.is_empty()
}

/// Returns whether a valid token with the same name, the same rights and a later expiry is in use.
fn is_replaced(token: &ListedToken, tokens: &[ListedToken]) -> bool {
    let replaces = |other: &ListedToken| {
        other.name() == token.name()
            && other.rights() == token.rights()
            && other.summary.id > token.summary.id
            && other.state() == State::Valid
            && is_in_use(&other.summary, other.now)
    };
    token.name().is_some() && tokens.iter().any(replaces)
}

fn unscoped_warning(token: &ListedToken) -> Option<String> {
    if token.restriction().is_some() || !is_active(token) {
        return None;
    }
    let verb = if token.has_known_rights() { "has" } else { "may have" };
    let remedy = if token.state() == State::Valid {
        "Move its members to a scoped token before you revoke it"
    } else {
        "Move its members to a scoped token"
    };
    Some(format!(
        "{} {verb} no scope, so its holders can use the services, elections and shard groups of every team ({}). \
         {remedy}; see \"Retire a token\" in docs/operate/teams.md",
        token.label(),
        holders(token)
    ))
}

fn validity_warning(token: &ListedToken) -> Option<String> {
    let until = token.summary.id.until();
    let problem = match token.state() {
        State::Revoked => return None,
        State::NoSigner => "was signed with a key that no seed has any more".to_owned(),
        State::Expired => format!("expired {}", relative(until, token.now)),
        State::UsedUp | State::Valid if until.since(token.now) > WARNING_BEFORE_EXPIRY => return None,
        State::UsedUp | State::Valid => format!("expires {}", relative(until, token.now)),
    };
    Some(format!(
        "{} is in use ({}) and {problem}. New addresses and commands need a valid token. Create one with the same \
         name and rights (`coterie token`), and give it to every holder. Only then run `coterie revoke --token-id {}`, \
         which removes no member",
        token.label(),
        holders(token),
        token.summary.id
    ))
}

fn quota_warning(token: &ListedToken) -> Option<String> {
    let full =
        token.quota_percentages().into_iter().filter(|(_, percentage)| *percentage >= QUOTA_WARNING_PERCENT);
    let full: Vec<_> = full.map(|(quota, _)| token.format_quota(quota)).collect();
    (!full.is_empty()).then(|| {
        format!(
            "{} is at or near a quota: {}. If its members need more, create a token with the same scope and a \
             higher --quota",
            token.label(),
            full.join(" ")
        )
    })
}

/// Returns the lines that name the tokens that become invalid if the seed at `address` is removed.
pub(crate) async fn before_seed_removal(seed: &AnySeed, address: &str) -> Vec<String> {
    if seed.secure_list().is_none() {
        return Vec::new();
    }
    let Inventory { tokens, warnings, .. } = match Inventory::fetch(seed, SHORT_WAIT).await {
        Ok(inventory) => inventory,
        Err(failure) => return vec![format!("cannot list the tokens that {address} signed: {failure}")],
    };
    let line = |token: &ListedToken| {
        let verb = match &token.signer {
            Signer::Seed(signer) if signer == address => "invalidates",
            Signer::Unknown => "may invalidate",
            Signer::Seed(_) | Signer::Former => return None,
        };
        Some(format!("removing {address} {verb} {}", summarize(token)))
    };
    [limited(tokens.iter().filter(|token| token.needs_signer()).filter_map(line)), warnings].concat()
}

/// Returns the lines that name the `tokens` that are invalid while `key` belongs to the only seed.
pub(crate) fn after_restore(tokens: Vec<TokenSummary>, key: PublicKey, now: Timestamp) -> Vec<String> {
    let of_others = tokens.into_iter().filter(|token| token.signer.is_some_and(|signer| signer != key));
    let listed = of_others.map(|summary| ListedToken { summary, signer: Signer::Unknown, now });
    limited(listed.filter(ListedToken::needs_signer).map(|token| {
        format!(
            "{} admits no new address until you add the seed that signed it, with the same key",
            token.label()
        )
    }))
}

fn summarize(token: &ListedToken) -> String {
    let expiry = relative(token.summary.id.until(), token.now);
    format!("{}: {}, {}, expires {expiry}", token.label(), token.rights(), holders(token))
}

fn holders(token: &ListedToken) -> String {
    match token.summary.members.len() + token.summary.renewals.incoming.len() {
        0 if token.summary.last_read.is_some() => "used for reads".to_owned(),
        1 => "1 member".to_owned(),
        count => format!("{count} members"),
    }
}

fn limited(mut lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut named: Vec<String> = lines.by_ref().take(NAMED_MAX).collect();
    let others = lines.count();
    named.extend(
        (others > 0).then(|| format!("the same applies to further tokens ({others}); see `coterie tokens`")),
    );
    named
}
