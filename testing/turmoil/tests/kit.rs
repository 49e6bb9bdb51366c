//! Tests of `coterie::testing::SimulatedCluster`, the test kit for applications that use the library.

#![cfg(coterie_simulated)]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

#[rustfmt::skip]
#[path = "../../released/64252871/api_simulated.rs"]
mod released_api;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use coterie::testing::SimulatedCluster;
use coterie::{Join, View};

const SOON: Duration = Duration::from_secs(20);

/// Each member's view, by host name.
type Seen = Rc<RefCell<BTreeMap<&'static str, View>>>;

/// Starts three seeds, and three members that publish their views.
fn cluster(number: u64) -> (SimulatedCluster, Seen) {
    let mut cluster = SimulatedCluster::new(number, 3);
    let seen = Seen::default();
    for name in ["one", "two", "three"] {
        let seen = Rc::clone(&seen);
        cluster.add(name, move |join: Join| {
            let seen = Rc::clone(&seen);
            async move {
                let member = join.tag("name", name).await?;
                let mut changes = member.changes();
                loop {
                    seen.borrow_mut().insert(name, View::clone(&member.view()));
                    changes.next().await.ok_or(coterie::Error::Ended)?;
                }
            }
        });
    }
    cluster.run_until(SOON, || all_see(&seen, &["one", "two", "three"], 3));
    (cluster, seen)
}

fn all_see(seen: &Seen, names: &[&str], members: usize) -> bool {
    names.iter().all(|name| seen.borrow().get(name).is_some_and(|view| view.len() == members))
}

/// Returns the incarnation of member `name` in the view of member `by`.
fn incarnation_of(seen: &Seen, name: &str, by: &str) -> Option<u64> {
    let seen = seen.borrow();
    let member = seen[by].members().find(|member| member.tags["name"] == name)?;
    Some(member.id.incarnation.0)
}

#[test]
fn killed_member_is_removed_and_rejoins() {
    let (mut cluster, seen) = cluster(1);
    let before = incarnation_of(&seen, "three", "one");
    cluster.kill("three");
    let took = cluster.run_until(SOON, || all_see(&seen, &["one", "two"], 2));
    assert!(took < Duration::from_secs(1), "{took:?}");
    cluster.start("three");
    cluster.run_until(SOON, || all_see(&seen, &["one", "two", "three"], 3));
    assert!(incarnation_of(&seen, "three", "one") > before, "the restarted member has a higher incarnation");
}

#[test]
fn paused_member_is_removed_and_rejoins() {
    let (mut cluster, seen) = cluster(2);
    let before = incarnation_of(&seen, "three", "one");
    cluster.pause("three");
    cluster.run_until(SOON, || all_see(&seen, &["one", "two"], 2));
    cluster.run_for(SOON);
    assert!(all_see(&seen, &["three"], 3), "the paused member still has its old view");
    cluster.resume("three");
    cluster.run_until(SOON, || {
        all_see(&seen, &["one", "two", "three"], 3) && incarnation_of(&seen, "three", "one") > before
    });
}

#[test]
fn rejoined_member_gets_a_loss_notice() {
    let (mut cluster, seen) = cluster(7);
    let causes = Rc::new(RefCell::new(Vec::new()));
    let recorded = Rc::clone(&causes);
    cluster.add("reader", move |join| {
        let recorded = Rc::clone(&recorded);
        async move {
            let member = join.tag("name", "reader").await?;
            let mut messages = member.messages();
            while let Some(Err(missed)) = messages.next_or_missed().await {
                recorded.borrow_mut().push(missed.cause);
            }
            Ok(())
        }
    });
    cluster.run_until(SOON, || all_see(&seen, &["one"], 4));
    cluster.run_for(SOON);
    assert!(causes.borrow().is_empty(), "a healthy cluster raises no notice");
    cluster.pause("reader");
    cluster.run_until(SOON, || all_see(&seen, &["one"], 3));
    cluster.resume("reader");
    cluster.run_until(SOON, || causes.borrow().contains(&coterie::MissCause::Rejoined));
}

#[test]
fn no_removal_without_seed_quorum() {
    let (mut cluster, seen) = cluster(3);
    cluster.cut("seed1", "seed2");
    cluster.cut("seed1", "seed3");
    cluster.cut("seed2", "seed3");
    cluster.kill("three");
    cluster.run_for(Duration::from_secs(60));
    assert!(all_see(&seen, &["one", "two"], 3));
    cluster.heal("seed1", "seed2");
    cluster.run_until(Duration::from_secs(30), || all_see(&seen, &["one", "two"], 2));
}

#[test]
fn restarted_seeds_keep_their_logs() {
    let (mut cluster, seen) = cluster(4);
    let seeds = ["seed1", "seed2", "seed3"];
    seeds.iter().for_each(|seed| cluster.kill(seed));
    seeds.iter().for_each(|seed| cluster.start(seed));
    cluster.kill("two");
    cluster.run_until(Duration::from_secs(60), || all_see(&seen, &["one", "three"], 2));
}

#[test]
fn dropped_member_is_removed() {
    let (mut cluster, seen) = cluster(5);
    cluster.add("short", |join| async move {
        let member = join.tag("name", "short").await?;
        tokio::time::sleep(Duration::from_secs(20)).await;
        drop(member);
        Ok(())
    });
    cluster.run_until(SOON, || all_see(&seen, &["one", "two", "three"], 4));
    cluster.run_until(SOON + SOON, || all_see(&seen, &["one", "two", "three"], 3));
}

#[test]
fn simulated_cluster_is_deterministic() {
    let run = || {
        let (mut cluster, seen) = cluster(6);
        cluster.kill("two");
        cluster.run_until(SOON, || all_see(&seen, &["one", "three"], 2))
    };
    assert_eq!(run(), run());
}

/// The example from the library's README.
#[test]
fn readme_pause_example_works() {
    let mut cluster = SimulatedCluster::new(1, 3); // the run's number, and how many seeds
    let members = Rc::new(RefCell::new(Vec::new()));
    for name in ["ada", "bob"] {
        let members = Rc::clone(&members);
        cluster.add(name, move |join| {
            let members = Rc::clone(&members);
            async move {
                let member = join.await?;
                members.borrow_mut().push(member);
                std::future::pending().await // or the rest of your program
            }
        });
    }
    let seen = || members.borrow().iter().map(|member| member.view().len()).collect::<Vec<_>>();
    cluster.run_until(SOON, || seen() == [2, 2]);
    cluster.pause("ada");
    cluster.run_until(SOON, || seen().contains(&1));
    cluster.resume("ada");
    cluster.run_until(SOON, || seen() == [2, 2]);
}
