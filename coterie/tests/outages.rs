//! What library calls do while the seeds have no quorum, and after they were restored from an older copy.

use std::path::Path;
use std::time::Duration;

use coterie::testing::TestCluster;
use coterie::{DeathEvent, Epoch, Error, LocalSeed, ViewEvent};
use coterie_common::net::ports;
use coterie_test_support::{eventually, with_deadline};

use crate::member::{id, wait_for_change};

#[tokio::test(flavor = "multi_thread")]
async fn set_tags_and_leave_return_without_a_quorum() {
    let mut cluster = TestCluster::start(3).await.unwrap();
    let member = with_deadline("joining", cluster.join().into_future()).await.unwrap();
    for seed in cluster.seeds.split_off(1) {
        with_deadline("a seed to stop", seed.stop()).await;
    }
    let outcome = with_deadline("set_tags to give up", member.set_tags([("state", "draining")])).await;
    assert!(
        matches!(&outcome, Err(Error::Unsure(reason)) if reason.contains("not committed")),
        "{outcome:?}"
    );
    let (waiting, ()) =
        with_deadline("leave", async { tokio::join!(member.set_tags([("a", "b")]), member.clone().leave()) })
            .await;
    assert!(waiting.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn view_ages_and_calls_learn_the_cause_only_during_an_outage() {
    let directory = tempfile::tempdir().unwrap();
    let address = ports::free([127, 0, 0, 1].into(), 1).unwrap()[0].to_string();
    let seed = start_seed(&address, directory.path()).await;
    let member =
        with_deadline("joining", coterie::join("127.0.0.1:0").seeds([&address]).into_future()).await.unwrap();
    seed.stop().await;
    let (limit, stale) = (Duration::from_millis(50), Duration::from_secs(2));
    let late = with_deadline("the timeout", member.with_commit_timeout(limit).set_tags([("a", "b")])).await;
    assert!(matches!(&late, Err(Error::Unsure(text)) if text.contains("within 50ms")), "{late:?}");
    let wait_for = async |is_outage: bool| {
        eventually("the age and the obstacle", async || {
            let (age, obstacle) = (member.view_age(), member.obstacle());
            let names_outage = obstacle.as_ref().map(|text| text.starts_with("no seed with a quorum"));
            let is_expected = (age > stale, names_outage) == (is_outage, is_outage.then_some(true));
            if is_expected { Ok(()) } else { Err((age, obstacle)) }
        })
        .await;
    };
    wait_for(true).await;
    let _seed = start_seed(&address, directory.path()).await;
    let patient = member.with_commit_timeout(Duration::MAX);
    with_deadline("the commit", patient.set_tags([("a", "c")])).await.unwrap();
    wait_for(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_leave_is_still_a_leave() {
    let cluster = TestCluster::start(1).await.unwrap();
    let observer = with_deadline("joining", cluster.join().into_future()).await.unwrap();
    let member = with_deadline("joining", cluster.join().into_future()).await.unwrap();
    let mut changes = observer.changes();
    let left = id(&member);
    // Polls the call once and drops it, together with the last clone of the member.
    futures_util::FutureExt::now_or_never(member.leave());
    let end = wait_for_change(&mut changes, "the departure", |change| {
        matches!(change.event, ViewEvent::Left(_) | ViewEvent::Died(..))
    })
    .await;
    assert_eq!(end.event, ViewEvent::Left(left));
}

#[tokio::test(flavor = "multi_thread")]
async fn join_that_is_cancelled_after_the_admission_is_a_leave() {
    let cluster = TestCluster::start(1).await.unwrap();
    let observer = with_deadline("joining", cluster.join().into_future()).await.unwrap();
    let mut changes = observer.changes();
    let mut joining = cluster.join().into_future();
    // The first poll starts the member. It can finish only if this thread stalls for the whole join.
    while let Some(joined) = futures_util::FutureExt::now_or_never(&mut joining) {
        joined.unwrap().leave().await;
        (changes, joining) = (observer.changes(), cluster.join().into_future());
    }
    // Only a member that knows of its admission has a link.
    eventually("a link", async || {
        let links = observer.metrics().await.unwrap().get("coterie_links");
        if links == Some(1.0) { Ok(()) } else { Err(links) }
    })
    .await;
    drop(joining);
    let end = wait_for_change(&mut changes, "the departure", |change| {
        matches!(change.event, ViewEvent::Left(_) | ViewEvent::Died(..))
    })
    .await;
    std::assert_matches!(end.event, ViewEvent::Left(_));
}

/// Starts the only seed of a cluster. The previous one may not have released its port and its file yet.
/// Starts a seed. A new cluster starts at epoch 0, so its epochs can be lower than those of a lost one.
pub(crate) async fn start_seed(address: &str, data: &Path) -> LocalSeed {
    let started = async {
        loop {
            match coterie::seed(address).seeds([address]).data_dir(data).first_epoch(Epoch(0)).await {
                Ok(seed) => return seed,
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    with_deadline("the seed to start", started).await
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_resets_epochs_and_later_deaths_are_delivered() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let copy = directory.path().join("copy");
    let address = ports::free([127, 0, 0, 1].into(), 1).unwrap()[0].to_string();
    let join = async || {
        with_deadline("joining", coterie::join("127.0.0.1:0").seeds([&address]).into_future()).await.unwrap()
    };
    let seed = start_seed(&address, &data).await;
    let member = join().await;
    // The seed is idle, so the copy is consistent.
    std::fs::create_dir(&copy).unwrap();
    std::fs::copy(data.join("log.redb"), copy.join("log.redb")).unwrap();
    for round in 0..10 {
        member.set_tags([("round", round.to_string())]).await.unwrap();
    }
    let before = member.view().epoch;
    assert_eq!(member.view_and_resets().1, 0);
    let mut changes = member.changes();
    let mut deaths = member.deaths();
    seed.stop().await;
    let _seed = start_seed(&address, &copy).await;
    let reset =
        wait_for_change(&mut changes, "the reset", |change| change.event == ViewEvent::EpochsReset).await;
    assert_eq!(member.view_and_resets().1, 1);
    assert!(reset.view.epoch < before && reset.view.at(member.address()).unwrap().tags["round"] == "9");
    assert_eq!(changes.next().await.unwrap().event, ViewEvent::Missed);
    std::assert_matches!(with_deadline("the gap", deaths.next()).await, Some(DeathEvent::Gap { .. }));
    let victim = id(&join().await);
    assert!(victim.incarnation.0 < before.0, "the epoch is reused");
    let death = with_deadline("the death", deaths.next()).await;
    assert!(matches!(death, Some(DeathEvent::Died { member, .. }) if member == victim), "{death:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn first_epoch_keeps_epochs_rising_and_member_sees_the_new_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let address = ports::free([127, 0, 0, 1].into(), 1).unwrap()[0].to_string();
    let empty_seed = |epoch| {
        let data = directory.path().join("empty");
        coterie::seed(&address).seeds([&address]).data_dir(data).first_epoch(Epoch(epoch))
    };
    let too_high = empty_seed(coterie_common::base::limits::FIRST_EPOCH_MAX + 1).await;
    assert!(matches!(&too_high, Err(Error::Usage(text)) if text.contains("first epoch")), "{too_high:?}");
    let seed = start_seed(&address, &directory.path().join("lost")).await;
    let member =
        with_deadline("joining", coterie::join("127.0.0.1:0").seeds([&address]).into_future()).await.unwrap();
    let from = member.view().cluster().unwrap();
    let mut changes = member.changes();
    seed.stop().await;
    let _seed = with_deadline("the seed to start", empty_seed(1_000).into_future()).await.unwrap();
    let moved = with_deadline("the move", changes.next()).await.unwrap();
    let to = member.view().cluster().unwrap();
    assert_eq!(moved.event, ViewEvent::ClusterChanged { from, to });
    assert!(moved.view.epoch > Epoch(1_000) && id(&member).incarnation.0 > 1_000, "{moved}");
    assert_eq!(changes.next().await.unwrap().event, ViewEvent::EpochsReset);
}
