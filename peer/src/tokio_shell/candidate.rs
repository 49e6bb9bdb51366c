//! Keeps the `peer` program a candidate in the elections of `--campaign` and the groups of `--shard-group`.

use std::fmt;
use std::future::poll_fn;
use std::str::FromStr;
use std::time::Duration;

use coterie_common::base::limits::GROUP_SHARDS_MAX;
use coterie_common::state::shard_group::check_group;
use coterie_common::{Backoff, RejectReason};

use super::node::{Candidacies, CandidacyState, Elections, ShardState};
use crate::core::{CampaignState, LossReason};

/// The initial and maximum delay before a rejected campaign or candidacy is repeated.
const RETRY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));

/// Campaigns in `election` until the peer stops. Warns of a rejection once, until its reason changes.
pub(super) async fn keep_campaigning(elections: Elections, election: String) {
    let mut backoff = Backoff::new(RETRY.0, RETRY.1);
    let mut last_rejection = None;
    loop {
        let end = elections.campaign(election.clone()).wait_for(|_| false).await;
        match end {
            CampaignState::Lost(LossReason::Left) => return,
            CampaignState::Rejected(rejection) => {
                // The core has logged a refusal by the scope. A rejoin with another token may end it.
                if last_rejection.as_ref() != Some(&rejection) && rejection.reason != RejectReason::NotAllowed
                {
                    let cause = rejection.message();
                    tracing::warn!("campaign in election {election} rejected, retrying later: {cause}");
                }
                last_rejection = Some(rejection);
                tokio::time::sleep(backoff.next_delay()).await;
            }
            CampaignState::Lost(_) | CampaignState::Waiting | CampaignState::Leading { .. } => {
                backoff.reset();
                last_rejection = None;
            }
        }
    }
}

/// A shard group on the command line, written `NAME:COUNT`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShardGroupArg {
    /// The name of the group.
    pub name: String,
    /// Its number of shards.
    pub shards: u32,
}

impl FromStr for ShardGroupArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = || format!("expected NAME:COUNT with 1 to {GROUP_SHARDS_MAX} shards, such as jobs:12");
        let (name, count) = text.split_once(':').ok_or_else(expected)?;
        let shards = count.parse().map_err(|_| expected())?;
        check_group(name, shards).map_err(|rejection| rejection.detail)?;
        Ok(ShardGroupArg { name: name.to_owned(), shards })
    }
}

impl fmt::Display for ShardGroupArg {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.name, self.shards)
    }
}

/// Holds shards of `group` until the peer stops, and releases each as soon as the seeds request that. Warns of a
/// rejection once, until its reason changes.
pub(super) async fn keep_holding_shards(candidacies: Candidacies, group: ShardGroupArg) {
    let mut backoff = Backoff::new(RETRY.0, RETRY.1);
    let mut last_rejection = None;
    loop {
        let mut candidacy = candidacies.join(group.name.clone(), group.shards);
        while let Some(shard) = poll_fn(|cx| candidacy.poll_next(cx)).await {
            last_rejection = None;
            tokio::spawn(async move { shard.wait_for(|state| state != ShardState::Owned).await });
        }
        let CandidacyState::Rejected(rejection) = candidacy.ended().await else { return };
        // The core has logged a refusal by the scope.
        if last_rejection.as_ref() != Some(&rejection) && rejection.reason != RejectReason::NotAllowed {
            tracing::warn!(
                "candidacy in shard group {} rejected, retrying later: {}",
                group.name,
                rejection.message()
            );
            backoff.reset();
        }
        last_rejection = Some(rejection);
        tokio::time::sleep(backoff.next_delay()).await;
    }
}
