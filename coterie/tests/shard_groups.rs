//! Shard groups, on real sockets.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie::testing::TestCluster;
use coterie::{Candidacy, Error, LocalMember, LossReason, Shard, ShardOwners, Shards, ViewEvent};
use coterie_common::base::clock::time_including_suspend;
use coterie_common::base::limits::{CANDIDACIES_PER_MEMBER_MAX, GROUP_SHARDS_MAX};
use coterie_peer::tokio_shell::WATCHED_TOPICS_MAX;
use coterie_test_support::with_deadline;
use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt};

use crate::member::{id, wait_for_change};
use crate::seeds::Seeds;

const JOBS: &str = "jobs";
const LEASE: Duration = Duration::from_secs(2);

async fn member(cluster: &TestCluster) -> LocalMember {
    with_deadline("joining", cluster.join().into_future()).await.unwrap()
}

async fn candidate(member: &LocalMember, shards: u32) -> Candidacy {
    with_deadline("the candidacy", member.shard_group(JOBS, shards).join()).await.unwrap()
}

async fn take(candidacy: &mut Candidacy, count: usize) -> Vec<Shard> {
    let mut shards = Vec::new();
    while shards.len() < count {
        shards.push(with_deadline("a shard", StreamExt::next(candidacy)).await.unwrap());
    }
    shards
}

/// Waits until the release of `count` of `shards` is requested, and removes those from `shards`.
async fn requested(shards: &mut Vec<Shard>, count: usize) -> Vec<Shard> {
    let requests: futures_util::stream::FuturesUnordered<_> =
        shards.iter().map(Shard::release_requested).collect();
    with_deadline("the requests", requests.take(count).count()).await;
    shards.extract_if(.., |shard| shard.is_release_requested()).collect()
}

fn tokens(shards: &[Shard]) -> BTreeMap<u32, u64> {
    shards.iter().map(|shard| (shard.index(), shard.token())).collect()
}

#[track_caller]
fn assert_succeeds(old: &BTreeMap<u32, u64>, new: &[Shard]) {
    assert!(old.keys().eq(tokens(new).keys()));
    assert!(new.iter().all(|shard| shard.token() > old[&shard.index()]));
}

async fn wait_for_owners(
    member: &LocalMember,
    shards: u32,
    is_wanted: impl Fn(&ShardOwners) -> bool,
) -> ShardOwners {
    let found = async {
        let mut changes = member.shard_group(JOBS, shards).watch().await.unwrap();
        loop {
            let owners = changes.next().await.unwrap();
            if is_wanted(&owners) {
                return owners;
            }
        }
    };
    with_deadline("the owners", found).await
}

#[tokio::test(flavor = "multi_thread")]
async fn newcomer_gets_its_share_only_after_the_release() {
    let cluster = TestCluster::start(3).await.unwrap();
    let [first, second, router] = [member(&cluster).await, member(&cluster).await, member(&cluster).await];
    let mut of_first = candidate(&first, 6).await;
    let mut kept = take(&mut of_first, 6).await;
    let mut of_second = candidate(&second, 6).await;
    let moving = requested(&mut kept, 3).await;
    assert!(kept.len() == 3 && moving.iter().all(Shard::is_owner));

    let is_requested =
        |owners: &ShardOwners| owners.shard_owner(moving[0].index()).is_some_and(|it| it.is_releasing);
    assert_eq!(wait_for_owners(&router, 6, is_requested).await.shards_of(id(&first)).len(), 6);
    assert!(of_second.next().now_or_never().is_none());

    let old = tokens(&moving);
    drop(moving);
    let moved = take(&mut of_second, 3).await;
    assert_succeeds(&old, &moved);
    let owners = wait_for_owners(&router, 6, |owners| owners.shards_of(id(&second)).len() == 3).await;
    let index = Shards::new(6).unwrap().shard_of("tenant-7");
    let shard = kept.iter().chain(&moved).find(|shard| shard.index() == index).unwrap();
    assert_eq!(owners.owner("tenant-7").map(|it| (it.id, it.token)), Some((shard.id(), shard.token())));
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_that_were_never_taken_move_without_the_application() {
    let cluster = TestCluster::start(3).await.unwrap();
    let both = member(&cluster).await;
    let idle = candidate(&both, GROUP_SHARDS_MAX).await;
    let mut busy = candidate(&both, GROUP_SHARDS_MAX).await;
    let half = GROUP_SHARDS_MAX as usize / 2;
    let mut shards = take(&mut busy, half).await;
    with_deadline("the withdrawal", idle.withdraw()).await.unwrap();
    shards.extend(take(&mut busy, half).await);
    assert!(tokens(&shards).into_keys().eq(0..GROUP_SHARDS_MAX));
    assert!(!shards.iter().any(Shard::is_release_requested));
}

/// Returns the only shard of a group with its owner's candidacy, and the candidacy of `other`, which waits.
async fn contest(owner: &LocalMember, other: &LocalMember) -> (Shard, Candidacy, Candidacy) {
    let mut own = candidate(owner, 1).await;
    let shard = take(&mut own, 1).await.remove(0);
    (shard, own, candidate(other, 1).await)
}

/// Checks that the release of `shard` is requested and that `next` gets it after the release.
async fn hand_over(shard: Shard, next: &mut Candidacy) -> Shard {
    with_deadline("the request", shard.release_requested()).await;
    assert!(shard.is_owner() && next.next().now_or_never().is_none());
    let token = shard.token();
    drop(shard);
    let shard = take(next, 1).await.remove(0);
    assert!(shard.token() > token);
    shard
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_withdrawal_and_leave_hand_the_shard_over() {
    let cluster = TestCluster::start(3).await.unwrap();
    let [first, second] = [member(&cluster).await, member(&cluster).await];
    let (shard, mut of_first, mut of_second) = contest(&first, &second).await;

    with_deadline("the drain", first.set_draining(true)).await.unwrap();
    let shard = hand_over(shard, &mut of_second).await;
    with_deadline("the end of the drain", first.set_draining(false)).await.unwrap();

    let withdrawal = tokio::spawn(of_second.withdraw());
    let shard = hand_over(shard, &mut of_first).await;
    with_deadline("the withdrawal", withdrawal).await.unwrap().unwrap();

    let mut of_second = candidate(&second, 1).await;
    let (mut changes, leaver) = (second.changes(), id(&first));
    let leave = tokio::spawn(first.leave());
    let _shard = hand_over(shard, &mut of_second).await;
    with_deadline("the leave", leave).await.unwrap();
    wait_for_change(&mut changes, "the leave", |it| matches!(it.event, ViewEvent::Left(id) if id == leaver))
        .await;
    assert!(of_first.next().await.is_none());
    assert_eq!(of_first.withdraw().await, Err(Error::Ended));
}

#[tokio::test(flavor = "multi_thread")]
async fn leave_that_cannot_wait_lets_the_lease_expire() {
    let cluster = TestCluster::start_with_leases(3, 3 * LEASE).await.unwrap();
    let join = cluster.join().hand_over_timeout(Duration::ZERO);
    let [first, second] =
        [with_deadline("joining", join.into_future()).await.unwrap(), member(&cluster).await];
    let (shard, _own, mut next) = contest(&first, &second).await;
    let (mut changes, (leaver, until)) = (second.changes(), first.active_until().unwrap());
    with_deadline("the leave", first.leave()).await;
    assert!(!shard.is_owner());
    assert!(take(&mut next, 1).await[0].token() > shard.token());
    assert!(time_including_suspend() >= until);
    wait_for_change(
        &mut changes,
        "the death",
        |it| matches!(it.event, ViewEvent::Died(id, _) if id == leaver),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_quorum_stops_the_work_and_it_resumes_under_new_tokens() {
    let mut seeds = Seeds::start(LEASE).await;
    let worker = seeds.join().await;
    let mut candidacy = candidate(&worker, 4).await;
    let shards = take(&mut candidacy, 4).await;
    seeds.stop_all_but(1).await;
    let reasons = with_deadline("the loss", join_all(shards.iter().map(Shard::lost))).await;
    assert_eq!(reasons, [LossReason::LeaseLapsed; 4]);
    seeds.start_stopped().await;
    assert_succeeds(&tokens(&shards), &take(&mut candidacy, 4).await);
    assert!(shards.iter().all(|shard| !shard.is_owner() && shard.is_release_requested()));
}

#[tokio::test(flavor = "multi_thread")]
async fn ownership_survives_a_restart_of_all_seeds_without_leases() {
    let mut seeds = Seeds::start(Duration::ZERO).await;
    let worker = seeds.join().await;
    let mut candidacy = candidate(&worker, 2).await;
    let mut shards = take(&mut candidacy, 2).await;
    seeds.stop_all_but(0).await;
    let released = tokens(&shards.split_off(1));
    seeds.start_stopped().await;
    assert_succeeds(&released, &take(&mut candidacy, 1).await);
    assert!(!shards[0].is_release_requested());
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_name_their_cause() {
    let cluster = TestCluster::start(1).await.unwrap();
    let member = member(&cluster).await;
    for (name, shards) in [("a b", 1), (JOBS, 0), (JOBS, GROUP_SHARDS_MAX + 1)] {
        let group = member.shard_group(name, shards);
        std::assert_matches!(
            (group.join().await, group.watch().await),
            (Err(Error::Usage(_)), Err(Error::Usage(_)))
        );
    }
    let mut candidacies = vec![candidate(&member, 4).await];
    let other = member.shard_group(JOBS, 8);
    let (joined, watched) =
        with_deadline("the refusals", async { (other.join().await, other.watch().await) }).await;
    for error in [joined.unwrap_err(), watched.unwrap_err()] {
        let cause = "shard group jobs has 4 shards, but this member expects 8";
        assert!(matches!(&error, Error::Refused(detail) if detail.starts_with(cause)), "{error:?}");
    }
    candidacies.extend(join_all((1..CANDIDACIES_PER_MEMBER_MAX).map(|_| candidate(&member, 4))).await);
    let error = member.shard_group(JOBS, 4).join().await.unwrap_err();
    assert!(matches!(&error, Error::Limit(detail) if detail.contains("256 candidacies")), "{error:?}");

    let watch = |number: usize| member.shard_group(format!("g{number}"), 1).watch();
    let mut watches = with_deadline("the watches", join_all((0..WATCHED_TOPICS_MAX).map(watch))).await;
    assert!(watches.iter().all(|watch| watch.as_ref().unwrap().current().shard_owner(0).is_none()));
    std::assert_matches!(watch(WATCHED_TOPICS_MAX).await, Err(Error::Limit(_)));
    watches.pop();
    with_deadline("a further watch", watch(WATCHED_TOPICS_MAX)).await.unwrap();
}
