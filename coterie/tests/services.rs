//! Services and the catalog, on real sockets.

use std::sync::Arc;

use coterie::testing::TestCluster;
use coterie::{Catalog, Endpoint, Error, Health, LocalMember, ServiceInstance};
use coterie_test_support::with_deadline;
use futures_util::FutureExt;

use crate::member::id;

async fn join(cluster: &TestCluster) -> LocalMember {
    with_deadline("joining", cluster.join().into_future()).await.unwrap()
}

/// Returns the ports of the available instances of `web`.
fn ports(catalog: &Catalog) -> Vec<u16> {
    let mut ports: Vec<u16> = catalog.available_endpoints("web").iter().map(|it| it.instance.port).collect();
    ports.sort_unstable();
    ports
}

async fn wait_for_ports(member: &LocalMember, expected: &[u16]) -> Arc<Catalog> {
    let mut changes = member.catalog_changes();
    let found = async {
        loop {
            let catalog = changes.next().await.unwrap();
            if ports(&catalog) == expected {
                return catalog;
            }
        }
    };
    with_deadline("the catalog", found).await
}

#[tokio::test(flavor = "multi_thread")]
async fn health_and_draining_reach_every_member_and_keep_membership() {
    let cluster = TestCluster::start(3).await.unwrap();
    let (one, other) = (join(&cluster).await, join(&cluster).await);
    let before = id(&one);
    assert_eq!(*one.catalog(), Catalog::default());
    one.register(ServiceInstance::new("web", 81)).await.unwrap();
    assert_eq!(ports(&one.catalog()), [81], "a member reads its own write");
    other.register(ServiceInstance::new("web", 82)).await.unwrap();
    let late = join(&cluster).await;
    assert_eq!(ports(&late.catalog()), [81, 82], "the first view comes with the catalog");

    one.set_instance_health("web", Health::Unhealthy).await.unwrap();
    let catalog = wait_for_ports(&late, &[82]).await;
    assert_eq!(catalog.endpoints("web").len(), 2);
    assert_eq!(catalog, one.catalog());
    one.set_instance_health("web", Health::Healthy).await.unwrap();
    other.set_draining(true).await.unwrap();
    assert!(wait_for_ports(&late, &[81]).await.endpoints_of(id(&other))[0].is_member_draining);
    other.set_draining(false).await.unwrap();
    one.deregister("web").await.unwrap();
    assert_eq!(wait_for_ports(&late, &[82]).await.endpoints_of(before), []);
    assert!(late.view().get(before).unwrap().tags.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn departure_removes_instances_no_later_than_the_view() {
    let cluster = TestCluster::start(1).await.unwrap();
    let (reader, leaves, dies) = (join(&cluster).await, join(&cluster).await, join(&cluster).await);
    leaves.register(ServiceInstance::new("web", 81)).await.unwrap();
    dies.register(ServiceInstance::new("web", 82)).await.unwrap();
    wait_for_ports(&reader, &[81, 82]).await;
    let mut changes = reader.changes();
    let mut own_changes = leaves.catalog_changes();
    leaves.leave().await;
    drop(dies);
    with_deadline("both departures", async { while changes.next().await.unwrap().view.len() > 1 {} }).await;
    assert_eq!(reader.catalog().endpoint_names().count(), 0);
    with_deadline("the stream's end", async { while own_changes.next().await.is_some() {} }).await;
    assert_eq!(own_changes.next().await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_changes_of_services_and_tags_all_commit() {
    let cluster = TestCluster::start(3).await.unwrap();
    let member = join(&cluster).await;
    let (web, api, tags) = tokio::join!(
        member.register(ServiceInstance::new("web", 81)),
        member.register(ServiceInstance::new("api", 82)),
        member.set_tags([("zone", "b")])
    );
    assert_eq!((web, api, tags.map(drop)), (Ok(()), Ok(()), Ok(())));
    assert_eq!(member.catalog().endpoint_names().collect::<Vec<_>>(), ["api", "web"]);

    // Both futures are dropped after their first poll. Only the last state may count as committed.
    for is_healthy in [false, true] {
        let _ = member.set_instance_health("web", is_healthy.into()).now_or_never();
    }
    member.set_instance_health("api", Health::Unhealthy).await.unwrap();
    assert_eq!((ports(&member.catalog()), member.catalog().available_endpoints("api").len()), (vec![81], 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn member_keeps_its_catalog_without_a_quorum() {
    let mut cluster = TestCluster::start(1).await.unwrap();
    let member = join(&cluster).await;
    member.register(ServiceInstance::new("web", 81)).await.unwrap();
    cluster.seeds.remove(0).stop().await;
    std::assert_matches!(member.set_instance_health("web", Health::Unhealthy).await, Err(Error::Unsure(_)));
    assert_eq!(ports(&member.catalog()), [81]);
}

fn authorities(catalog: &Catalog) -> Vec<String> {
    catalog.available_endpoints("web").iter().map(Endpoint::authority).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_reach_every_member_and_end_with_their_own() {
    let cluster = TestCluster::start(3).await.unwrap();
    let member = join(&cluster).await;
    let canary = ServiceInstance::new("web", 82).with_id("b").with_tag("canary").with_metadata("k", "v");
    let (plain, first, second) = tokio::join!(
        member.register(ServiceInstance::new("web", 81)),
        member.register(ServiceInstance::new("web", 80).with_id("a").with_address("2001:db8::1")),
        member.register(canary.clone().with_weight(5)),
    );
    assert_eq!((plain, first, second), (Ok(()), Ok(()), Ok(())));
    assert_eq!(authorities(&member.catalog()), ["[2001:db8::1]:80", "127.0.0.1:82", "127.0.0.1:81"]);
    let reader = join(&cluster).await;
    assert_eq!(*reader.catalog().endpoints("web")[1].instance, canary.with_weight(5));
    assert_eq!(ports(&reader.catalog()), [80, 81, 82]);

    member.set_instance_health("web", Health::Unhealthy).await.unwrap();
    member.set_instance_health("b", Health::Degraded).await.unwrap();
    member.set_instance_draining("a", true).await.unwrap();
    assert_eq!(authorities(&member.catalog()), ["127.0.0.1:82"]);
    wait_for_ports(&reader, &[82]).await;
    member.set_draining(true).await.unwrap();
    assert_eq!(authorities(&member.catalog()), [""; 0]);
    member.set_draining(false).await.unwrap();
    member.deregister("web").await.unwrap();
    member.register(ServiceInstance::new("db", 80).with_id("a").with_address("db")).await.unwrap();
    assert_eq!(member.catalog().endpoint_names().collect::<Vec<_>>(), ["db", "web"]);
    member.deregister("a").await.unwrap();
    assert_eq!(member.catalog().endpoints("web").len(), 1);

    drop(member);
    let mut changes = reader.catalog_changes();
    with_deadline("the death", async { while changes.next().await.unwrap().endpoint_names().count() > 0 {} })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_registrations_are_rejected_and_change_nothing() {
    let cluster = TestCluster::start(1).await.unwrap();
    let member = join(&cluster).await;
    let web = ServiceInstance::new("web", 80);
    member.register(web.clone()).await.unwrap();
    let before = member.catalog();
    std::assert_matches!(member.register(ServiceInstance::new("Web", 81)).await, Err(Error::Usage(_)));
    std::assert_matches!(member.register(web.clone().with_weight(0)).await, Err(Error::Usage(_)));
    std::assert_matches!(
        member.register(web.clone().with_tag("x".repeat(9_000))).await,
        Err(Error::Limit(_))
    );
    std::assert_matches!(member.set_instance_health("api", Health::Healthy).await, Err(Error::Usage(_)));
    assert_eq!((member.deregister("none").await, member.register(web).await), (Ok(()), Ok(())));
    assert_eq!(member.catalog(), before);

    member.clone().leave().await;
    assert_eq!(member.set_draining(true).await, Err(Error::Ended));
}

#[tokio::test(flavor = "multi_thread")]
async fn registration_commits_while_another_instance_keeps_changing() {
    let cluster = TestCluster::start(3).await.unwrap();
    let member = join(&cluster).await;
    let churn = async {
        for port in (1..=u16::MAX).cycle() {
            let _ = member.register(ServiceInstance::new("api", port)).now_or_never();
            tokio::task::yield_now().await;
        }
    };
    let changes = async {
        member.register(ServiceInstance::new("web", 80)).await.unwrap();
        assert_eq!(ports(&member.catalog()), [80]);
        member.deregister("web").await.unwrap();
        assert_eq!(ports(&member.catalog()), [0; 0]);
    };
    tokio::select! {
        () = churn => unreachable!(),
        () = changes => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reason_is_cut_and_ends_with_the_problem() {
    let cluster = TestCluster::start(1).await.unwrap();
    let member = with_deadline("joining", cluster.join().into_future()).await.unwrap();
    member.register(ServiceInstance::new("web", 80)).await.unwrap();
    let long = "x".repeat(100);
    for (health, reason, shown) in [
        (Health::Unhealthy, "disk\nfull", Some("disk full")),
        (Health::Unhealthy, "", None),
        (Health::Degraded, &long, Some(&long[..64])),
        (Health::Healthy, "fine", None),
    ] {
        member.set_instance_health_with_reason("web", health, reason).await.unwrap();
        let instance = member.catalog().endpoints("web")[0].instance.clone();
        assert_eq!((instance.health, instance.reason.as_deref()), (health, shown));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn check_of_a_registration_counts_the_other_instances_and_changes_nothing() {
    let cluster = TestCluster::start(1).await.unwrap();
    let member = with_deadline("joining", cluster.join().into_future()).await.unwrap();
    let large =
        |id: usize| ServiceInstance::new("web", 80).with_id(id.to_string()).with_tag("x".repeat(8_000));
    for id in 0..8 {
        member.register(large(id)).await.unwrap();
    }
    assert_eq!(member.check_registration(&large(0).with_weight(2)), Ok(()));
    std::assert_matches!(member.check_registration(&large(8)), Err(Error::Limit(_)));
    std::assert_matches!(member.check_registration(&large(0).with_weight(0)), Err(Error::Usage(_)));
    member.register(ServiceInstance::new("api", 81)).await.unwrap();
    assert!(member.catalog().endpoints("web").iter().all(|it| it.instance.weight == 1));
}
