//! The wait of `coterie drain` for a member's shards to move.

use std::time::Duration;

use coterie_common::base::clock::Clock;
use coterie_common::health::wording::counted;
use coterie_common::net::Failure;
use coterie_common::net::observer::Observer;
use coterie_common::state::shard_group::GroupSummary;
use coterie_common::{Backoff, Instant, MemberId};
use tokio::time::sleep;

use crate::seed_client::{AnySeed, print};

/// The initial and maximum delay between two queries. Each query may go to another seed, so the wait survives a seed.
const POLL_DELAY: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(500));

/// The shards that a member owns: each group's name with their number.
pub(crate) struct OwnedShards {
    member: MemberId,
    groups: Vec<(String, u32)>,
}

impl OwnedShards {
    /// Reads the shards that `member` owns now. A seed that is out of sync counts only if no other answers.
    pub(crate) async fn read(seed: &AnySeed, member: MemberId) -> Result<Self, Failure> {
        let groups = match fetch_current(seed).await {
            Ok(groups) => groups,
            Err(_) => seed.status_with_session().await?.1.shard_groups().await?,
        };
        Ok(OwnedShards::new(member, &groups))
    }

    pub(crate) fn new(member: MemberId, groups: &[GroupSummary]) -> Self {
        let counts = groups.iter().map(|group| (group.name.clone(), group.owned_by(member)));
        OwnedShards { member, groups: counts.filter(|(_, count)| *count > 0).collect() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Waits until the member owns no shard, and prints what has become of these. Fails when `clock` reaches `time_max`.
    pub(crate) async fn wait_until_moved(
        &self,
        seed: &AnySeed,
        clock: &Clock,
        time_max: Duration,
    ) -> Result<(), Failure> {
        if self.groups.is_empty() {
            return Ok(());
        }
        let mut backoff = Backoff::new(POLL_DELAY.0, POLL_DELAY.1);
        loop {
            let problem = match fetch_current(seed).await {
                Ok(groups) => {
                    let left = OwnedShards::new(self.member, &groups);
                    if left.groups.is_empty() {
                        return self.print_outcome(&groups);
                    }
                    format!("still owns {}: its work has not stopped within {time_max:?}", left.describe())
                }
                Err(failure) => format!("may still own {}: {failure}", self.describe()),
            };
            if clock.now() >= Instant::START + time_max {
                return Err(Failure::running(format!(
                    "{} {problem}; the hand-over continues, so check `coterie shards`",
                    self.member.address
                )));
            }
            sleep(backoff.next_delay()).await;
        }
    }

    fn describe(&self) -> String {
        let parts = self
            .groups
            .iter()
            .map(|(name, count)| format!("{} of {name}", counted(*count as usize, "shard")));
        parts.collect::<Vec<_>>().join(", ")
    }

    fn print_outcome(&self, groups: &[GroupSummary]) -> Result<(), Failure> {
        for (name, count) in &self.groups {
            let shards = counted(*count as usize, "shard");
            print(&if groups.iter().any(|group| group.name == *name && group.unowned == 0) {
                format!("shard group {name}: {shards} moved to other candidates")
            } else {
                format!("shard group {name}: {shards} released, but the group has no other candidate")
            })?;
        }
        Ok(())
    }
}

/// Fetches the groups from the first seed that is in sync with the cluster.
async fn fetch_current(seed: &AnySeed) -> Result<Vec<GroupSummary>, Failure> {
    let fetch = async |mut session: Observer| {
        let status = session.status().await?;
        if status.cluster.is_none() || status.stale_for.is_some() {
            return Err(session.failure("is out of sync with the cluster"));
        }
        session.shard_groups().await
    };
    seed.query(fetch).await
}
