//! The stream of deaths loses nothing when its reader is slow or cancels a call.

use std::time::Duration;

use coterie::testing::TestCluster;
use coterie::{DeathEvent, ViewEvent};
use coterie_test_support::with_deadline;
use futures_util::FutureExt;

use crate::member::{id, wait_for_change};

const WRITERS: usize = 12;

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_calls_lose_no_death() {
    let cluster = TestCluster::start(1).await.unwrap();
    let member = with_deadline("joining", cluster.join().into_future()).await.unwrap();
    let mut deaths = member.deaths();
    let victim = id(&with_deadline("joining", cluster.join().into_future()).await.unwrap());
    let polled = async {
        loop {
            match deaths.next().now_or_never() {
                Some(event) => return event,
                None => tokio::time::sleep(Duration::from_millis(1)).await,
            }
        }
    };
    let death = with_deadline("the death", polled).await;
    assert!(
        matches!(&death, Some(DeathEvent::Died { member, evidence: Some(_) }) if *member == victim),
        "{death:?}"
    );
}

/// The victim joins and dies inside the gap, so no view that the reader sees has it.
#[tokio::test(flavor = "multi_thread")]
async fn slow_reader_gets_a_death_that_its_queue_dropped() {
    let cluster = TestCluster::start(1).await.unwrap();
    let member = with_deadline("joining", cluster.join().into_future()).await.unwrap();
    let (sender, mut fenced) = tokio::sync::mpsc::unbounded_channel();
    let on_death = member.on_death(|dead, _| {
        sender.send(dead).unwrap();
        std::future::ready(())
    });
    let mut changes = member.changes();
    let victim = id(&with_deadline("joining", cluster.join().into_future()).await.unwrap());
    wait_for_change(&mut changes, "the death", |change| matches!(change.event, ViewEvent::Died(..))).await;
    // Make more changes than a reader's queue holds. Use several members, because each one is rate-limited.
    let mut writers = tokio::task::JoinSet::new();
    for _ in 0..WRITERS {
        let writer =
            with_deadline("joining", cluster.join().failure_timeout(Duration::from_secs(4)).into_future())
                .await
                .unwrap();
        writers.spawn(async move {
            for round in 0..4_200 / WRITERS {
                writer.set_tags([("round", round.to_string())]).await.unwrap();
            }
            writer.leave().await;
        });
    }
    writers.join_all().await;
    let has_all_changes = async {
        while member.view().len() > 1 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    with_deadline("the writers to be gone", has_all_changes).await;
    assert_eq!(changes.next().await.unwrap().event, ViewEvent::Missed);
    tokio::select! {
        () = on_death => panic!("the member has ended"),
        dead = with_deadline("the death", fenced.recv()) => assert_eq!(dead, Some(victim)),
    }
}
