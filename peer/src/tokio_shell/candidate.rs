//! Keeps the `peer` program a candidate in the elections of `--campaign`.

use std::time::Duration;

use coterie_common::Backoff;

use super::node::Elections;
use crate::core::{CampaignState, LossReason};

/// The initial and maximum delay before a rejected campaign is repeated.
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
                if last_rejection.as_ref() != Some(&rejection) {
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
