//! `coterie seed-add`, `seed-remove` and `seed-replace`.

use coterie_common::RejectReason;
use coterie_common::net::{Failure, diagnostics};
use coterie_common::wire::message::{SeedChange, SessionMessage};

use crate::seed_client::{AnySeed, Attempts, print, wait_for_change};
use crate::tokens::advice::SignedTokens;

/// Changes the seed set of a running cluster, and prints the operator's next step.
pub(crate) async fn run(seed: AnySeed, mut change: SeedChange) -> Result<(), Failure> {
    if let SeedChange::Add { address, key: key @ None } = &mut change {
        let mut listed = seed.secure_list().into_iter().flat_map(|list| &list.seeds);
        *key = listed.find(|entry| entry.to_string() == *address).and_then(|entry| entry.key);
    }
    let address = change.address();
    match change {
        SeedChange::Remove(_) if seed.secure_list().is_some() => {
            let signed = SignedTokens::fetch(&seed, address).await;
            signed.before_removal(address).iter().for_each(|line| diagnostics::print_line(line));
            request_change(&seed, &change).await?;
            diagnostics::print_line(&format!(
                "the join tokens that {address} signed admit no new addresses now, and its other tokens allow no \
                 reads; replace them with `coterie token` and the key of a remaining seed"
            ));
            signed.remedy(address).inspect(|line| diagnostics::print_line(line));
        }
        SeedChange::RemoveKeepingTokens(_) if seed.secure_list().is_some() => {
            let signed = SignedTokens::fetch(&seed, address).await;
            request_change(&seed, &change).await?;
            signed.after_keeping(&seed).await.iter().for_each(|line| diagnostics::print_line(line));
            diagnostics::print_line(&format!(
                "every token of {address} that the seeds had not recorded has ended"
            ));
        }
        // An insecure cluster has no tokens.
        SeedChange::RemoveKeepingTokens(_) => {
            request_change(&seed, &SeedChange::Remove(address.to_owned())).await?;
        }
        _ => request_change(&seed, &change).await?,
    }
    print(&match change {
        SeedChange::Add { address, .. } => {
            format!("added seed {address}; it becomes a voter once it is running")
        }
        SeedChange::Remove(address) | SeedChange::RemoveKeepingTokens(address) => {
            format!("removed seed {address}; it shuts down if it is running")
        }
        SeedChange::Replace { address, .. } => {
            format!("replaced seed {address}; start it with an empty data directory to make it a voter again")
        }
    })
    .map(drop)
}

/// Sends `change` to the first reachable seed. Skips the seed that the change affects, unless `--seed` names it.
///
/// If a seed does not accept changes from this host, it has done nothing, so the next seed is tried.
async fn request_change(seed: &AnySeed, change: &SeedChange) -> Result<(), Failure> {
    let target = change.address();
    let is_named = !seed.has_list();
    let names = seed.addresses_for_change()?.into_iter().filter(|name| is_named || *name != target);
    let mut attempts = Attempts::new(seed, names.collect())?;
    while let Some(mut session) = attempts.next_session().await {
        // The round trip fails if the cluster's version is too old.
        if let Err(failure) = session.round_trip().await {
            attempts.record(failure);
            continue;
        }
        session.send(SessionMessage::ChangeSeeds(change.clone()));
        let is_answer = |message| match message {
            SessionMessage::SeedsChanged(answer) => Some(answer),
            _ => None,
        };
        match wait_for_change(&mut session, is_answer).await? {
            Err(rejection) if rejection.reason == RejectReason::NotAllowed => {
                attempts.record(session.failure(&rejection.to_string()));
            }
            answer => return answer.map_err(|rejection| session.failure(&rejection.to_string())),
        }
    }
    let no_other_seed =
        || Failure::usage(format!("the seed list names only {target}; pass another seed with --seed"));
    Err(attempts.into_error().unwrap_or_else(no_other_seed))
}
