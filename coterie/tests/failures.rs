//! Which ends of a worker the seeds show as an outage, and what happens to work that keeps failing.

use std::time::Duration;

use coterie::testing::TestCluster;
use coterie::{Candidacy, Leadership, LocalMember, LossReason, Shard};
use coterie_common::base::clock::time_including_suspend;
use coterie_common::net::Authenticator;
use coterie_common::net::observer::Observer;
use coterie_test_support::{eventually, with_deadline};

const JOBS: &str = "jobs";

async fn member(cluster: &TestCluster) -> LocalMember {
    with_deadline("joining", cluster.join().into_future()).await.unwrap()
}

/// Makes `member` the only leader and the only candidate for shards.
async fn work(member: &LocalMember) -> (Leadership, Candidacy) {
    let leadership = with_deadline("the leadership", member.election(JOBS).campaign()).await.unwrap();
    (leadership, with_deadline("the candidacy", member.shard_group(JOBS, 1).join()).await.unwrap())
}

/// Waits until the election and the group have no candidate, and both are or both are not shown as an outage.
async fn wait_for_end(cluster: &TestCluster, is_outage: bool) {
    let address = cluster.seeds[0].address().to_string();
    eventually("the end of the work", async || {
        // A seed limits the queries of one session.
        let mut seed = Observer::open(&Authenticator::default(), &address).await.unwrap();
        seed.status().await.unwrap();
        let groups = seed.shard_groups().await.unwrap();
        let unowned: Vec<_> = groups.iter().map(|it| (it.candidates.len(), it.unowned)).collect();
        let found = (unowned, seed.failures().stopped_elections.clone());
        let expected = if is_outage { (vec![(0, 1)], vec![JOBS.to_owned()]) } else { Default::default() };
        if found == expected { Ok(()) } else { Err(found) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn panic_is_an_outage_even_if_the_member_then_leaves() {
    let cluster = TestCluster::start(1).await.unwrap();
    let member = member(&cluster).await;
    let handles = work(&member).await;
    let task = tokio::spawn(async move {
        let _handles = handles;
        panic!("the work failed");
    });
    assert!(task.await.unwrap_err().is_panic());
    with_deadline("the leave", member.leave()).await;
    wait_for_end(&cluster, true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reported_failure_of_the_last_leader_is_an_outage() {
    let cluster = TestCluster::start(1).await.unwrap();
    let member = member(&cluster).await;
    with_deadline("the leadership", member.election(JOBS).campaign()).await.unwrap().fail();
    let address = cluster.seeds[0].address().to_string();
    eventually("the outage", async || {
        let mut seed = Observer::open(&Authenticator::default(), &address).await.unwrap();
        seed.status().await.unwrap();
        seed.shard_groups().await.unwrap();
        let stopped = seed.failures().stopped_elections.clone();
        if stopped == [JOBS] { Ok(()) } else { Err(stopped) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ends_through_shared_handles_wake_their_waiters() {
    for failure in [None, Some("the program has raised KeyError")] {
        let cluster = TestCluster::start(1).await.unwrap();
        let member = member(&cluster).await;
        let (leadership, mut candidacy) = work(&member).await;
        let shard = with_deadline("the shard", candidacy.next()).await.unwrap();
        let end = async {
            leadership.end(failure);
            candidacy.end(failure);
            shard.release_requested().await;
            shard.end(false);
            assert!(!leadership.is_leader() && !shard.is_owner());
        };
        let waits = async { tokio::join!(biased; leadership.lost(), shard.lost(), candidacy.ended(), end) };
        let ends = with_deadline("the ends", waits).await;
        assert_eq!(ends, (LossReason::Resigned, LossReason::Resigned, Ok(()), ()));
        assert_eq!(leadership.resign_shared().await, Ok(()));
        wait_for_end(&cluster, failure.is_some()).await;
    }
}

#[tokio::test]
async fn early_return_that_drops_the_member_is_an_outage() {
    let cluster = TestCluster::start(1).await.unwrap();
    let member = member(&cluster).await;
    drop((work(&member).await, member));
    wait_for_end(&cluster, true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ends_on_purpose_are_no_outage() {
    let cluster = TestCluster::start(1).await.unwrap();
    let member = member(&cluster).await;
    let election = member.election(JOBS);
    let mut leaders = election.watch();
    drop(work(&member).await);
    wait_for_end(&cluster, false).await;
    with_deadline("a vacancy", async {
        while election.leader().is_some() {
            leaders.next().await;
        }
    })
    .await;
    wait_for_end(&cluster, false).await;

    let (leadership, candidacy) = work(&member).await;
    with_deadline("the resignation", leadership.resign()).await.unwrap();
    with_deadline("the withdrawal", candidacy.withdraw()).await.unwrap();
    wait_for_end(&cluster, false).await;

    drop(work(&member).await);
    with_deadline("the leave", member.leave()).await;
    wait_for_end(&cluster, false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_candidacy_ends_before_the_next_one_starts() {
    let cluster = TestCluster::start(1).await.unwrap();
    let member = member(&cluster).await;
    for shards in 1..=3 {
        drop(with_deadline("the candidacy", member.shard_group(JOBS, shards).join()).await.unwrap());
    }
}

/// No other worker can take the shard, so the member keeps only the short pace.
#[tokio::test(flavor = "multi_thread")]
async fn supervised_worker_that_keeps_panicking_is_paced() {
    let cluster = TestCluster::start(1).await.unwrap();
    let member = member(&cluster).await;
    let mut failed_at = time_including_suspend();
    for failures in 0..=5 {
        let mut shards = with_deadline("the candidacy", member.shard_group(JOBS, 1).join()).await.unwrap();
        assert!(failures < 5 || time_including_suspend() >= failed_at + Duration::from_millis(250));
        let shard = with_deadline("the shard", shards.next()).await.unwrap();
        failed_at = time_including_suspend();
        let task = tokio::spawn(async move {
            let _handles = (shard, shards);
            panic!("the work failed");
        });
        assert!(task.await.unwrap_err().is_panic());
    }
}

/// Each attempt is quick, although 5 s pass between the fifth grant and its release.
#[tokio::test(flavor = "multi_thread")]
async fn wait_in_the_stream_does_not_count_as_work() {
    let cluster = TestCluster::start(1).await.unwrap();
    let member = member(&cluster).await;
    let mut shards = with_deadline("the candidacy", member.shard_group(JOBS, 1).join()).await.unwrap();
    for _ in 0..4 {
        drop(with_deadline("the shard", shards.next()).await.unwrap());
    }
    tokio::time::sleep(Duration::from_millis(5_500)).await;
    let shard = with_deadline("the fifth grant", shards.next()).await.unwrap();
    let failed_at = time_including_suspend();
    drop(shard);
    let _retried = with_deadline("the grant after the pause", shards.next()).await.unwrap();
    assert!(time_including_suspend() >= failed_at + Duration::from_secs(1));
}

/// Lets each attempt at a shard end by `fail` after more than 5 s, until a healthy member gets that shard.
async fn fail_slowly_until_the_shard_moves(fail: impl AsyncFn(Shard)) {
    let cluster = TestCluster::start(1).await.unwrap();
    let (broken, healthy) = (member(&cluster).await, member(&cluster).await);
    let mut shards = with_deadline("the first candidacy", healthy.shard_group(JOBS, 2).join()).await.unwrap();
    let mut attempts = with_deadline("the second one", broken.shard_group(JOBS, 2).join()).await.unwrap();
    for _ in 0..5 {
        let shard = with_deadline("the next attempt", attempts.next()).await.unwrap();
        tokio::time::sleep(Duration::from_millis(5_200)).await;
        fail(shard).await;
    }
    let own = with_deadline("the healthy member's share", shards.next()).await.unwrap();
    assert_ne!(with_deadline("the move", shards.next()).await.unwrap().index(), own.index());
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_panics_and_reported_failures_move_the_shard() {
    let panic = async |shard: Shard| {
        let task = tokio::spawn(async move {
            let _shard = shard;
            panic!("the work failed");
        });
        assert!(task.await.unwrap_err().is_panic());
    };
    tokio::join!(
        fail_slowly_until_the_shard_moves(panic),
        fail_slowly_until_the_shard_moves(async |shard: Shard| shard.fail()),
    );
}
