//! The wait of `coterie drain` for a member's leaderships to move.

use std::time::Duration;

use coterie_common::base::clock::Clock;
use coterie_common::net::Failure;
use coterie_common::net::observer::ANSWER_TIME_MAX;
use coterie_common::wire::message::SessionMessage;
use coterie_common::{Instant, MemberId};
use tokio::time::timeout;

use super::request::Campaigns;
use crate::seed_client::{AnySeed, print};
use crate::snapshot::observe;

/// Waits until the seeds name `member` as the leader of no election, and prints what has become of its `campaigns`.
pub(super) async fn wait_for_successors(
    seed: &AnySeed,
    member: MemberId,
    campaigns: &Campaigns,
    clock: &Clock,
    time_max: Duration,
) -> Result<(), Failure> {
    let (mut session, mut leaders) = seed
        .query(async |mut session| {
            let leaders = observe(&mut session, true).await?.leaders;
            Ok((session, leaders))
        })
        .await?;
    loop {
        let led = leaders.elections.iter().filter(|(_, leader)| leader.member == member);
        let led = led.map(|(election, _)| election.as_str()).collect::<Vec<_>>().join(", ");
        if led.is_empty() {
            break;
        }
        let is_leaders = |message| match message {
            SessionMessage::Leaders { leaders, .. } => Some(leaders),
            _ => None,
        };
        let left = time_max.saturating_sub(clock.now().since(Instant::START));
        let cause = match timeout(left, session.wait_for(time_max + ANSWER_TIME_MAX, is_leaders)).await {
            Ok(Ok(next)) => {
                leaders = next;
                continue;
            }
            Ok(Err(failure)) => failure.to_string(),
            Err(_) => format!("its work has not stopped within {time_max:?}"),
        };
        return Err(Failure::running(format!(
            "{} still leads {led}: {cause}; it resigns when the work has stopped, so check `coterie elections`",
            member.address
        )));
    }
    for election in campaigns.keys() {
        print(&match leaders.elections.get(election) {
            Some(leader) => format!("{election} is led by {}", leader.member.address),
            None => format!("{election} has no leader, because it has no other candidate"),
        })?;
    }
    Ok(())
}
