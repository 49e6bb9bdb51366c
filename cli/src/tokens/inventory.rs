//! Collects the tokens that the seeds know.
//!
//! Only the contacted seed knows of a read, and the log may lack a token that is used only for reads.
//! Every seed of the list is therefore asked, even with `--seed`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::clock::wall;
use coterie_common::net::observer::Observer;
use coterie_common::net::{Authenticator, Failure};
use coterie_common::state::election::check_name;
use coterie_common::wire::message::SeedStatus;
use coterie_common::{TokenId, TokenSummary};
use coterie_seed::tokio_shell::token_use::request_tokens;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::listed::{ListedToken, Signer};
use crate::seed_client::{AnySeed, find_own_seeds, no_seed, staleness_warning};

/// The wait if the list is the command's result. Only the session's own timeouts apply, which allow for a slow link.
pub(crate) const FULL_WAIT: Duration = Duration::MAX;

/// The time that a seed gets if the list only adds advice to another command.
pub(crate) const SHORT_WAIT: Duration = Duration::from_secs(3);

/// The merged answers of the seeds.
pub(crate) struct Inventory {
    /// The tokens, ordered by expiry.
    pub(crate) tokens: Vec<ListedToken>,
    /// The reasons why the list may be incomplete or out of date.
    pub(crate) warnings: Vec<String>,
    /// Whether no answering seed is in sync with the cluster.
    pub(crate) is_stale: bool,
}

/// One seed's answer.
struct Answer {
    status: SeedStatus,
    tokens: Vec<TokenSummary>,
    /// The authenticator of the session. It has followed any rotation of this seed's key.
    auth: Authenticator,
}

impl Inventory {
    /// Asks all seeds at once, and waits up to `time_max`. Fails if none answers.
    pub(crate) async fn fetch(seed: &AnySeed, time_max: Duration) -> Result<Self, Failure> {
        let listed_keys = seed.auth()?;
        if !listed_keys.is_secure() {
            return Err(Failure::running(
                "only a secure cluster has tokens, and there is no seed list with keys; if the cluster is secure, pass \
                 its list with --config",
            ));
        }
        let mut requests = JoinSet::new();
        let listed = seed.secure_list().into_iter().flat_map(|list| &list.seeds).map(ToString::to_string);
        let names: BTreeSet<String> = seed.addresses()?.into_iter().chain(listed).collect();
        for name in names.clone() {
            let auth = seed.auth_for(&name)?;
            find_own_seeds(&auth, names.clone()).await;
            requests.spawn(async move {
                let answer = timeout(time_max, ask(auth, &name)).await;
                answer.unwrap_or_else(|_| Err(Failure::running(format!("{name}: no answer"))))
            });
        }
        let (mut answers, mut failures) = (Vec::new(), Vec::new());
        while let Some(answer) = requests.join_next().await {
            match answer.map_err(Failure::running)? {
                Ok(answer) => answers.push(answer),
                Err(failure) => failures.push(failure.to_string()),
            }
        }
        failures.sort();
        answers.sort_by_key(|answer| (answer.status.stale_for.is_none(), answer.status.applied));
        let Some(newest) = answers.last() else {
            return Err(if failures.is_empty() { no_seed() } else { Failure::running(failures.join("; ")) });
        };
        let incomplete =
            |failure| format!("{failure}; the list lacks tokens that were used only for reads at this seed");
        let mut warnings: Vec<String> = failures.into_iter().map(incomplete).collect();
        warnings.extend(staleness_warning(&newest.status));
        let now = wall();
        let list = |summary: TokenSummary| {
            let signer = find_signer(&summary, &answers, &newest.status, seed, &listed_keys);
            ListedToken { summary, signer, now }
        };
        let merged = merge(answers.iter().flat_map(|answer| &answer.tokens));
        Ok(Inventory {
            tokens: merged.into_values().map(list).collect(),
            warnings,
            is_stale: newest.status.stale_for.is_some(),
        })
    }

    /// Returns the tokens whose ID or name is `selector`. Fails if there is none.
    pub(crate) fn select(&self, selector: &str) -> Result<Vec<&ListedToken>, Failure> {
        // Any other text may be a secret that was pasted by mistake.
        if check_name(selector).is_err() {
            return Err(Failure::usage(
                "expected an ID or a name as `coterie tokens` lists it; `coterie token --inspect` explains a file",
            ));
        }
        let is_selected = |token: &&ListedToken| token.has_id(selector) || token.name() == Some(selector);
        let selected: Vec<_> = self.tokens.iter().filter(is_selected).collect();
        if selected.is_empty() {
            return Err(Failure::running(format!(
                "the seeds know no token {selector}; they learn of a token when it is recorded, first used or revoked"
            )));
        }
        Ok(selected)
    }
}

async fn ask(auth: Authenticator, name: &str) -> Result<Answer, Failure> {
    let mut session = Observer::open(&auth, name).await?;
    let status = session.status().await?;
    let tokens = request_tokens(&mut session).await?;
    Ok(Answer { status, tokens, auth })
}

/// Merges `summaries` by ID. A later one has the newer state of the log, but only a seed that has seen the token itself
/// may know its signer and rights.
fn merge<'a>(summaries: impl Iterator<Item = &'a TokenSummary>) -> BTreeMap<TokenId, TokenSummary> {
    let mut merged = BTreeMap::<TokenId, TokenSummary>::new();
    for summary in summaries {
        let mut summary = summary.clone();
        if let Some(earlier) = merged.remove(&summary.id) {
            summary.last_read = summary.last_read.max(earlier.last_read);
            summary.signer = summary.signer.or(earlier.signer);
            summary.uses = summary.uses.or(earlier.uses);
            summary.restriction = summary.restriction.or(earlier.restriction);
        }
        merged.insert(summary.id, summary);
    }
    merged
}

/// Finds the seed of `status` that has signed `token`. The key that a seed has proved overrides the seed list.
fn find_signer(
    token: &TokenSummary,
    answers: &[Answer],
    status: &SeedStatus,
    seed: &AnySeed,
    listed_keys: &Authenticator,
) -> Signer {
    let Some(key) = token.signer else { return Signer::Unknown };
    let mut names = status.seeds.iter().map(|(name, _)| name);
    let has_signed = |name: &&String| {
        let answer = answers.iter().find(|answer| answer.status.seed == **name);
        answer.map_or(listed_keys, |answer| &answer.auth).is_seed_key(key, std::slice::from_ref(*name))
    };
    match names.clone().find(has_signed) {
        Some(name) => Signer::Seed(name.clone()),
        None if names.all(|name| seed.has_key_of(name)) => Signer::Former,
        None => Signer::Unknown,
    }
}
