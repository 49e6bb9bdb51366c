//! `coterie drain --host`: drains all members at the addresses of one host.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::clock::{Clock, wall};
use coterie_common::health::wording::counted;
use coterie_common::net::Failure;
use coterie_common::net::departures::Departures;
use coterie_common::net::diagnostics::print_line;
use coterie_common::net::resolve::resolve_all;
use coterie_common::wire::message::{ChangeRequest, MemberChange};
use coterie_common::{Address, Certainty, Ending, MemberId, Past, Timestamp};
use futures_util::{StreamExt, stream};

use super::request::Requester;
use super::successors::wait_for_successors;
use crate::hand_over::OwnedShards;
use crate::seed_client::{AnySeed, print};
use crate::snapshot::{Snapshot, observe};

/// The number of members that get their request at once.
const CONCURRENT_MAX: usize = 32;

/// For how long a member that has died is expected back. It covers the longest delay of a rejoin.
const RETURNS_WITHIN: Duration = Duration::from_secs(120);

/// Sends `request` to each member on `host`, and waits up to `time_max` for their work to move.
pub(super) async fn drain(
    seed: &AnySeed,
    host: &str,
    request: &ChangeRequest,
    time_max: Duration,
) -> Result<(), Failure> {
    let addresses = resolve_all(host, 0).await.map_err(Failure::running)?;
    // A stale view could lack a member.
    let read = seed.query(async |mut session| {
        let snapshot = observe(&mut session, true).await?;
        Ok((snapshot, session.shard_groups().await?, Departures::read(&mut session).await?))
    });
    let (Snapshot { roster, leaders, status, .. }, groups, departures) = read.await?;
    let is_on_host = |member: MemberId| addresses.iter().any(|it| it.ip() == member.address.ip());
    let members = roster.members.iter().map(|(member, _)| &**member).filter(|member| is_on_host(member.id));
    let present: Vec<MemberId> = members.clone().map(|member| member.id).collect();
    let is_undo = request.change == MemberChange::Draining(false);
    let missing = may_return(wall(), &departures.past, &present, |member| !is_undo && is_on_host(member));
    // The leaders come last, so that no leadership moves within the host.
    let (leading, others): (Vec<_>, Vec<_>) =
        members.partition(|member| leaders.elections.values().any(|it| it.member == member.id));
    if present.is_empty() && missing.is_empty() {
        let ips: Vec<_> = addresses.iter().map(|it| it.ip().to_string()).collect();
        return Err(Failure::running(format!(
            "no member has the IP address {}; see `coterie members`",
            ips.join(" or ")
        )));
    }
    let requester = Requester::new(seed, &status).await?;
    let mut answers = Vec::new();
    for members in [others, leading] {
        let requests =
            stream::iter(members).map(async |member| (member.id, requester.drain(member, request).await));
        answers.extend(requests.buffered(CONCURRENT_MAX).collect::<Vec<_>>().await);
    }
    let clock = Clock::start();
    let (all, mut failed) = (counted(answers.len() + missing.len(), "member"), missing.len());
    for (address, age) in missing {
        print_line(&format!(
            "{address}: was removed {} s ago and may return in service; repeat the command when it is back, or in {} s",
            age.as_secs(),
            (RETURNS_WITHIN - age).as_secs() + 1
        ));
    }
    for (member, answer) in answers.into_iter().rev() {
        let moved = async {
            let campaigns = answer?;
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

/// Returns the addresses on the host whose members have died recently and have not returned, each with the time since.
///
/// A program that lets the system choose its port returns at another one. Any later member therefore counts as the return
/// of a process that has ended.
fn may_return(
    now: Timestamp,
    past: &[Past],
    present: &[MemberId],
    is_on_host: impl Fn(MemberId) -> bool,
) -> BTreeMap<Address, Duration> {
    let mut missing = BTreeMap::new();
    for (age, past) in past.iter().filter_map(|past| Some((now.since(past.at?), past))) {
        for (ended, _) in past.ended.iter().filter(|(ended, _)| is_on_host(ended.id) && age <= RETURNS_WITHIN)
        {
            let is_successor = |member: &MemberId| {
                member.address == ended.id.address
                    || (matches!(ended.how, Ending::Died(Certainty::Refused | Certainty::OtherLife))
                        && member.incarnation.0 > ended.epoch.0)
            };
            if matches!(ended.how, Ending::Died(_)) && !present.iter().any(is_successor) {
                missing.insert(ended.id.address, age);
            } else {
                missing.remove(&ended.id.address);
            }
        }
    }
    missing
}

#[cfg(test)]
mod tests {
    use coterie_common::{Ended, Epoch, Incarnation, Tags};

    use super::*;

    #[test]
    fn only_a_recent_death_without_a_successor_is_missing() {
        let id = |port, number| MemberId {
            address: Address::new([10, 0, 0, 7].into(), port),
            incarnation: Incarnation(number),
        };
        let is_missing = |seconds_ago: u64, how, present: &[MemberId]| {
            let ended = vec![(Ended { id: id(1, 3), epoch: Epoch(5), how }, Tags::new())];
            let past = Past { epoch: Epoch(5), at: Some(Timestamp::from_micros(1)), ended };
            !may_return(Timestamp::from_micros(1 + seconds_ago * 1_000_000), &[past], present, |_| true)
                .is_empty()
        };
        let (silent, crashed) = (Ending::Died(Certainty::Silent), Ending::Died(Certainty::Refused));
        assert!(is_missing(120, silent, &[id(2, 6)]) && is_missing(120, crashed, &[id(2, 4)]));
        assert!(!is_missing(121, silent, &[]) && !is_missing(1, Ending::Left, &[]));
        assert!(!is_missing(1, silent, &[id(1, 6)]) && !is_missing(1, crashed, &[id(2, 6)]));
    }
}
