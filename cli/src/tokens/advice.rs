//! The warnings about tokens in `doctor`, `revoke`, `seed-remove` and `backup restore`.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::{Address, PublicKey, Timestamp, TokenSummary};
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
    let held = tokens.iter().filter(|token| token.summary.is_revoked).filter_map(|it| lockout(it, None));
    [limited(held), limited(unscoped), limited(invalid), limited(tokens.iter().filter_map(quota_warning))]
        .concat()
}

/// Names the members that cannot rejoin after a restart once `token` is revoked, apart from the member `except`.
///
/// A revoked token still readmits the members that it has admitted, but not those that have only renewed to it.
pub(crate) fn lockout(token: &ListedToken, except: Option<Address>) -> Option<String> {
    let holders = token.summary.renewals.incoming.iter().filter(|address| Some(**address) != except);
    let holders: Vec<_> = holders.map(ToString::to_string).collect();
    let mut names = holders.iter().take(NAMED_MAX).cloned().collect::<Vec<_>>().join(", ");
    if holders.len() > NAMED_MAX {
        names += &format!(" and {} more", holders.len() - NAMED_MAX);
    }
    let (label, id) = (token.label(), token.summary.id);
    let cause = if token.summary.is_revoked {
        format!("{label} is revoked")
    } else {
        format!("this revokes {label}")
    };
    (!holders.is_empty()).then(|| {
        format!(
            "{cause}, so these members, which have renewed to it, cannot rejoin after a restart: {names}. Put a valid \
             token into their token files; `coterie tokens {id}` lists them"
        )
    })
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

/// The valid tokens that a seed has signed, or may have signed.
#[derive(Default)]
pub(crate) struct SignedTokens {
    tokens: Vec<ListedToken>,
    /// The reasons why the list may be incomplete.
    warnings: Vec<String>,
}

impl SignedTokens {
    pub(crate) async fn fetch(seed: &AnySeed, address: &str) -> Self {
        match Inventory::fetch(seed, SHORT_WAIT).await {
            Ok(Inventory { mut tokens, warnings, .. }) => {
                let signers = [Signer::Seed(address.to_owned()), Signer::Unknown];
                tokens.retain(|token| token.needs_signer() && signers.contains(&token.signer));
                SignedTokens { tokens, warnings }
            }
            Err(failure) => {
                let warnings = vec![format!("cannot list the tokens that {address} signed: {failure}")];
                SignedTokens { warnings, ..SignedTokens::default() }
            }
        }
    }

    /// Returns the lines that name the tokens that end if the seed at `address` is removed without `--keep-tokens`.
    pub(crate) fn before_removal(&self, address: &str) -> Vec<String> {
        let line = |token: &ListedToken| {
            let verb = if token.signer == Signer::Unknown { "may invalidate" } else { "invalidates" };
            format!("removing {address} {verb} {}", summarize(token))
        };
        let option = (!self.tokens.is_empty())
            .then(|| "--keep-tokens keeps them valid; do not use it if the key was stolen".to_owned());
        limited(self.tokens.iter().map(line)).into_iter().chain(option).chain(self.warnings.clone()).collect()
    }

    /// Returns the line that says how to undo the end of the tokens.
    pub(crate) fn remedy(&self, address: &str) -> Option<String> {
        let known = self.tokens.iter().filter(|token| token.signer != Signer::Unknown);
        let key = known.filter_map(|token| token.summary.signer).next()?;
        Some(format!(
            "only if the key was not stolen, you can make them valid again: run `coterie seed-add {address} --key {key}`, and then `coterie seed-remove \
             {address} --keep-tokens`"
        ))
    }

    /// Returns the lines that name the tokens that a removal with `--keep-tokens` has kept, and those that it has not.
    pub(crate) async fn after_keeping(&self, seed: &AnySeed) -> Vec<String> {
        let listed = match Inventory::fetch(seed, SHORT_WAIT).await {
            Ok(inventory) => inventory.tokens,
            Err(failure) => return vec![format!("cannot list the tokens that were kept: {failure}")],
        };
        let kept: BTreeSet<_> =
            listed.iter().filter(|it| it.summary.is_kept).map(|it| it.summary.id).collect();
        let (valid, ended): (Vec<_>, Vec<_>) =
            self.tokens.iter().partition(|it| kept.contains(&it.summary.id));
        let lost = ended.into_iter().map(|token| format!("could not keep {}", summarize(token)));
        [limited(valid.into_iter().map(|token| format!("kept {}", summarize(token)))), limited(lost)].concat()
    }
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
        0 => "no member".to_owned(),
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
