//! Requests a seed's tokens, decides which are in use, and exports their expiry and their quotas as metrics.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::health::metric::Metric;
use coterie_common::net::Failure;
use coterie_common::net::observer::Observer;
use coterie_common::wire::message::{RenewalMessage, SessionMessage, TokenRecordMessage};
use coterie_common::{PublicKey, Quota, Restriction, Rights, Scope, Timestamp, TokenSummary};

/// How long a token counts as in use after a read. It covers a command that runs once a day.
const IN_USE_AFTER_READ: Duration = Duration::from_secs(25 * 3_600);

/// The maximum number of tokens that have a series for their expiry, or for their signer.
const EXPIRY_SERIES_MAX: usize = 256;

/// The maximum number of tokens that have series for their quotas.
const TOKENS_WITH_QUOTA_SERIES_MAX: usize = 64;

/// Requests the tokens that a seed knows.
pub async fn request_tokens(session: &mut Observer) -> Result<Vec<TokenSummary>, Failure> {
    let (mut tokens, mut renewals) = (Vec::<TokenSummary>::new(), BTreeMap::new());
    let mut kept = BTreeSet::new();
    let is_complete = |message| match message {
        SessionMessage::Renewal(RenewalMessage::Summaries(part)) => {
            renewals.extend(part);
            None
        }
        SessionMessage::TokenRecord(TokenRecordMessage::Kept(part)) => {
            kept.extend(part);
            None
        }
        SessionMessage::Tokens(part) if part.is_empty() => Some(()),
        SessionMessage::Tokens(part) => {
            tokens.extend(part);
            None
        }
        _ => None,
    };
    session.request(SessionMessage::TokensRequest, is_complete).await?;
    for token in &mut tokens {
        token.renewals = renewals.remove(&token.id).unwrap_or_default();
        token.is_kept = kept.contains(&token.id);
    }
    Ok(tokens)
}

/// Returns the word for a token's rights.
pub fn rights_name(restriction: Option<&Restriction>) -> &'static str {
    match restriction.map(|restriction| &restriction.rights) {
        None => "unscoped",
        Some(Rights::ReadOnly) => "read-only",
        Some(Rights::Scoped(_)) => "scoped",
        Some(Rights::Operator(_)) => "operator",
    }
}

/// Returns whether `token` has not reached its use limit, or that limit is unknown.
pub fn has_uses_left(token: &TokenSummary) -> bool {
    token.uses.is_none_or(|uses| token.used < uses)
}

/// Returns the number of members whose last valid token is `token`, whichever token admitted them.
pub fn holder_count(token: &TokenSummary) -> usize {
    token.members.len().saturating_sub(token.renewals.outgoing) + token.renewals.incoming.len()
}

/// Returns whether a workload or a reader depends on the validity of `token` at the time `now`.
///
/// A token readmits its known addresses even after its expiry. The members of one without uses left therefore lose
/// nothing. The record of an old log has no limit. A token with a recorded use is then assumed to have none
/// left, as with the default of one use.
pub fn is_in_use(token: &TokenSummary, now: Timestamp) -> bool {
    let is_read = token.last_read.is_some_and(|at| now.since(at) <= IN_USE_AFTER_READ);
    let admits_more = token.uses.map_or(token.used == 0, |uses| token.used < uses);
    !token.is_revoked && (is_read || holder_count(token) > 0 && admits_more)
}

/// Returns the gauges of `tokens`. Above the limits, the tokens nearest to their expiry or to a quota have series.
pub(super) fn token_gauges(tokens: &[TokenSummary], seed_keys: &[PublicKey], now: Timestamp) -> [Metric; 4] {
    let mut in_use: Vec<_> = tokens.iter().filter(|token| is_in_use(token, now)).collect();
    in_use.sort_by_key(|token| token.id.until().as_micros().abs_diff(now.as_micros()));
    let with_rights = |token: &TokenSummary| {
        let mut labels = labels(token);
        labels.push(("rights", rights_name(token.restriction.as_deref()).to_owned()));
        labels
    };
    let expiries = in_use.iter().take(EXPIRY_SERIES_MAX);
    let expiries =
        expiries.map(|token| (with_rights(token), token.id.until().since(Timestamp::default()).as_secs()));
    let unexpired = in_use.iter().filter(|token| now <= token.id.until());
    let mut signers: Vec<_> = unexpired
        .filter_map(|token| Some((*token, token.is_kept || seed_keys.contains(&token.signer?))))
        .collect();
    signers.sort_by_key(|(_, is_valid)| *is_valid);
    signers.truncate(EXPIRY_SERIES_MAX);

    let with_members = tokens.iter().filter(|token| !token.members.is_empty());
    let mut scoped: Vec<(&TokenSummary, &Scope)> =
        with_members.filter_map(|token| Some((token, &**token.restriction.as_ref()?.scope()?))).collect();
    scoped.sort_by_cached_key(|(token, scope)| {
        let percentages = Quota::ALL.map(|quota| token.usage[quota] * 100 / scope.quotas[quota].max(1));
        Reverse(percentages.into_iter().max())
    });
    scoped.truncate(TOKENS_WITH_QUOTA_SERIES_MAX);
    let quota_family = |name, help, read: fn(&TokenSummary, &Scope, Quota) -> usize| {
        let series = scoped.iter().flat_map(|&(token, scope)| {
            Quota::ALL.map(|quota| {
                let mut labels = labels(token);
                labels.push(("quota", quota.name().to_owned()));
                (labels, read(token, scope, quota) as u64)
            })
        });
        Metric::gauge_family(name, help, series)
    };
    [
        Metric::gauge_family(
            "token_expiry_timestamp_seconds",
            "Unix time at which the token with the labels `id`, `name` and `rights` expires, if it has members and uses \
             left or a client has read with it from this seed within 25 hours; `name` is the ID if the token has no name",
            expiries,
        ),
        Metric::gauge_family(
            "token_signer_valid",
            "1 if a seed has the key that signed the token with the labels `id`, `name` and `rights`, or \
             `seed-remove` has kept the token, otherwise 0; only for unexpired tokens that are in use",
            signers.into_iter().map(|(token, is_valid)| (with_rights(token), u64::from(is_valid))),
        ),
        quota_family(
            "token_quota_used",
            "Amount of the `quota` that the members of the scoped token with the labels `id` and `name` hold",
            |token, _, quota| token.usage[quota],
        ),
        quota_family(
            "token_quota_limit",
            "Limit of the `quota` of the scoped token with the labels `id` and `name`, while it has members",
            |_, scope, quota| scope.quotas[quota],
        ),
    ]
}

/// An alert groups by `name` and `rights`, so that a token's replacement ends it. A token without a name forms its own group.
fn labels(token: &TokenSummary) -> Vec<(&'static str, String)> {
    let name = token.restriction.as_ref().and_then(|restriction| restriction.name.clone());
    vec![("id", token.id.to_string()), ("name", name.unwrap_or_else(|| token.id.to_string()))]
}

#[cfg(test)]
mod tests {
    use coterie_common::health::metric::Metrics;
    use coterie_common::{Address, Amounts, SecretKey, Token, TokenRenewals};

    use super::*;

    fn at(hours: u64) -> Timestamp {
        Timestamp::default().after(Duration::from_secs(hours * 3_600))
    }

    /// Returns a token with one member and one use left.
    fn token(until: Timestamp) -> TokenSummary {
        TokenSummary {
            id: Token::signed(&SecretKey::from_bytes([1; 32]), 1, until, 2).id(),
            signer: None,
            uses: Some(2),
            used: 1,
            restriction: None,
            is_revoked: false,
            members: vec![Address::new([10, 0, 0, 1].into(), 1)],
            usage: Amounts::default(),
            last_read: None,
            renewals: TokenRenewals::default(),
            is_kept: false,
        }
    }

    #[test]
    fn token_is_in_use_while_its_expiry_has_an_effect() {
        let used_up = TokenSummary { used: 2, ..token(at(200)) };
        let left = TokenRenewals { outgoing: 1, incoming: Vec::new() };
        let presented = TokenRenewals { outgoing: 0, incoming: used_up.members.clone() };
        for (token, expected) in [
            (token(at(200)), true),
            (TokenSummary { renewals: left, ..token(at(200)) }, false),
            (TokenSummary { renewals: presented, members: Vec::new(), ..token(at(200)) }, true),
            (TokenSummary { is_revoked: true, ..token(at(200)) }, false),
            (TokenSummary { members: Vec::new(), ..token(at(200)) }, false),
            (TokenSummary { last_read: Some(at(75)), ..used_up.clone() }, true),
            (TokenSummary { last_read: Some(at(74)), ..used_up.clone() }, false),
            (TokenSummary { uses: None, ..token(at(200)) }, false),
            (TokenSummary { uses: None, used: 0, ..token(at(200)) }, true),
            (used_up, false),
        ] {
            assert_eq!(is_in_use(&token, at(100)), expected, "{token:?}");
        }
    }

    #[test]
    fn long_expired_tokens_do_not_displace_the_next_expiry() {
        let tokens: Vec<_> = (0..300).chain([1_001]).map(|hours| token(at(hours))).collect();
        let text = Metrics::from_iter(token_gauges(&tokens, &[], at(1_000))).to_string();
        assert_eq!(text.matches("{id=").count(), EXPIRY_SERIES_MAX);
        assert!(text.contains("} 3603600\n"), "{text}");
    }
}
