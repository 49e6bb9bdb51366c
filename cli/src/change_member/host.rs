//! `coterie drain --host`: drains all members at the addresses of one host.

use std::time::Duration;

use coterie_common::base::clock::Clock;
use coterie_common::health::wording::counted;
use coterie_common::net::Failure;
use coterie_common::net::diagnostics::print_line;
use coterie_common::net::resolve::resolve_all;
use coterie_common::wire::message::{ChangeRequest, MemberChange};
use futures_util::{StreamExt, stream};

use super::request::Requester;
use super::successors::wait_for_successors;
use crate::hand_over::OwnedShards;
use crate::seed_client::{AnySeed, print};
use crate::snapshot::{Snapshot, observe};

/// The number of members that get their request at once.
const CONCURRENT_MAX: usize = 32;

/// Sends `request` to each member on `host`, and waits up to `time_max` for their work to move.
pub(super) async fn drain(
    seed: &AnySeed,
    host: &str,
    request: &ChangeRequest,
    time_max: Duration,
) -> Result<(), Failure> {
    let addresses = resolve_all(host, 0).await.map_err(Failure::running)?;
    // A stale view could lack a member.
    let read = seed
        .query(async |mut session| Ok((observe(&mut session, true).await?, session.shard_groups().await?)));
    let (Snapshot { roster, leaders, status, .. }, groups) = read.await?;
    let members = roster.members.iter().map(|(member, _)| &**member);
    let members = members.filter(|member| addresses.iter().any(|it| it.ip() == member.id.address.ip()));
    // The leaders come last, so that no leadership moves within the host.
    let (leading, others): (Vec<_>, Vec<_>) =
        members.partition(|member| leaders.elections.values().any(|it| it.member == member.id));
    if leading.is_empty() && others.is_empty() {
        let ips: Vec<_> = addresses.iter().map(|it| it.ip().to_string()).collect();
        return Err(Failure::running(format!(
            "no member has the IP address {}; see `coterie members`",
            ips.join(" or ")
        )));
    }
    let requester = Requester::new(seed, &status, true).await?;
    let mut answers = Vec::new();
    for members in [others, leading] {
        let requests =
            stream::iter(members).map(async |member| (member.id, requester.drain(member, request).await));
        answers.extend(requests.buffered(CONCURRENT_MAX).collect::<Vec<_>>().await);
    }
    let (is_undo, clock) = (request.change == MemberChange::Draining(false), Clock::start());
    let (all, mut failed) = (counted(answers.len(), "member"), 0);
    for (member, answer) in answers.into_iter().rev() {
        let moved = async {
            let campaigns = answer?.unwrap_or_default();
            if is_undo {
                return Ok(());
            }
            if !campaigns.is_empty() {
                wait_for_successors(seed, member, &campaigns, &clock, time_max).await?;
            }
            let initial = OwnedShards::new(member, &groups);
            // A shard may have moved to this member before it got its request.
            let shards = if initial.is_empty() { OwnedShards::read(seed, member).await? } else { initial };
            shards.wait_until_moved(seed, &clock, time_max).await
        };
        if let Err(failure) = moved.await {
            print_line(&failure.to_string());
            failed += 1;
        }
    }
    let state = if is_undo { "in service" } else { "out of service" };
    if failed > 0 {
        return Err(Failure::running(format!(
            "{host} is not {state}: the command has failed for {failed} of {all}"
        )));
    }
    print(&format!("{host} is {state}, with {all}")).map(drop)
}
