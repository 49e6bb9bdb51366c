//! Asks the seeds to record a new token, so that an operator can list, revoke and keep it before its first use.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::time::Duration;

use coterie_common::identity::seed_list::SeedList;
use coterie_common::net::check::check;
use coterie_common::net::failover::open_first;
use coterie_common::net::observer::Observer;
use coterie_common::net::seed_failure::{SeedFailure, SeedFailureKind};
use coterie_common::net::seed_source::{SeedSource, find_seed_list};
use coterie_common::net::variables::variable;
use coterie_common::net::{Authenticator, Failure, Identity};
use coterie_common::wire::message::{SessionMessage, TokenRecordMessage};
use coterie_common::{Role, SeedKey, Token};
use tokio::time::timeout;

use crate::config_directory::{self, SEED_LIST};
use crate::seed_client::find_own_seeds;
use crate::seed_key::is_listed;

/// How long the command waits for the record. The token works without it.
const RECORD_TIME_MAX: Duration = Duration::from_secs(5);

/// Why the seeds have not recorded a token.
pub(super) enum NotRecorded {
    /// A ready seed has refused the signing key, as after the removal of its seed or a later rotation.
    UnknownKey,
    Other(Failure),
}

/// Records `token`, which `key` has signed.
pub(super) async fn record(
    token: &Token,
    key: &SeedKey,
    config: Option<PathBuf>,
    key_file: Option<&Path>,
) -> Result<(), NotRecorded> {
    let list = find_list(key, config, key_file).map_err(NotRecorded::Other)?;
    let late = |_| {
        NotRecorded::Other(Failure::running(format!("no seed has confirmed it within {RECORD_TIME_MAX:?}")))
    };
    timeout(RECORD_TIME_MAX, send(token, key, &list)).await.map_err(late)?
}

/// Returns a list that has `key`. The token is a secret, so the seeds of another cluster must not get it.
fn find_list(key: &SeedKey, config: Option<PathBuf>, key_file: Option<&Path>) -> Result<SeedList, Failure> {
    if let Some(file) = config {
        let list = SeedSource::File(file.clone()).load()?;
        let lacks_key = || Failure::usage(format!("{} does not list this key", file.display()));
        return is_listed(key, &list).then_some(list).ok_or_else(lacks_key);
    }
    let beside_key = ["config.csv", SEED_LIST].map(|name| Some(key_file?.with_file_name(name)));
    let files = find_seed_list(None).into_iter().chain(beside_key.into_iter().flatten());
    let inline = variable("COTERIE_SEEDS").and_then(|text| text.into_string().ok());
    let inline = inline.map(|text| SeedSource::Inline { origin: "COTERIE_SEEDS", text });
    let sources = inline.into_iter().chain(files.chain(config_directory::seed_lists()).map(SeedSource::File));
    sources
        .filter_map(|source| source.load().ok())
        .find(|list| is_listed(key, list))
        .ok_or_else(|| Failure::usage("no seed list with this key was found; pass one with --config"))
}

async fn send(token: &Token, key: &SeedKey, list: &SeedList) -> Result<(), NotRecorded> {
    let auth = Authenticator::for_seeds(&list.seeds).map_err(|error| NotRecorded::Other(error.into()))?;
    // Without its rotations, the key cannot make a seed distrust the one that its running owner still uses.
    auth.set_key(&key.secret.clone().into());
    let names: Vec<_> = list.seeds.iter().map(ToString::to_string).collect();
    find_own_seeds(&auth, names.clone()).await;
    let mut seeds: VecDeque<_> = names.iter().map(|name| (name.clone(), auth.clone())).collect();
    let (mut unopened, mut answered) = (Vec::new(), Vec::new());
    while let Some(session) = open_first(&mut seeds, |failure| unopened.push(failure)).await {
        match request(session, token).await {
            Ok(()) => return Ok(()),
            Err(failure) => answered.push(failure),
        }
    }
    // A seed that is in no cluster yet refuses the key of every other seed too.
    for SeedFailure { seed: name, .. } in answered.iter().chain(&unopened).filter_map(refusal_of_key) {
        if check(&auth, Role::Seed, name, Identity::Seed(name)).await.is_ok() {
            return Err(NotRecorded::UnknownKey);
        }
    }
    let cause = answered.into_iter().find(|failure| refusal_of_key(failure).is_none());
    Err(NotRecorded::Other(
        cause.unwrap_or_else(|| Failure::running("no seed of a running cluster is reachable")),
    ))
}

/// Returns the seed's answer, if `failure` is its refusal of a key that is not a seed's.
fn refusal_of_key(failure: &Failure) -> Option<&SeedFailure> {
    SeedFailure::of(failure).filter(|it| it.kind == SeedFailureKind::NoCredential)
}

async fn request(mut session: Observer, token: &Token) -> Result<(), Failure> {
    session.status().await?;
    let is_answer = |message| match message {
        SessionMessage::TokenRecord(TokenRecordMessage::Answer(result)) => Some(result),
        _ => None,
    };
    let request = SessionMessage::TokenRecord(TokenRecordMessage::Request(Box::new(token.clone())));
    session.request(request, is_answer).await?.map_err(|rejection| session.failure(rejection.message()))
}
