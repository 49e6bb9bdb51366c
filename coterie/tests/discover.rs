//! tower's load balancer over the instances of a service, with backends on real sockets.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie::testing::TestCluster;
use coterie::{Endpoint, Error, Health, LocalMember, ServiceInstance, ViewEvent};
use coterie_common::net::ports;
use coterie_test_support::with_deadline;
use futures_util::{FutureExt, StreamExt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tower::balance::p2c::Balance;
use tower::discover::Change;
use tower::load::{CompleteOnResponse, PendingRequestsDiscover};
use tower::util::BoxService;
use tower::{BoxError, ServiceExt, service_fn};

use crate::member::{id, wait_for_change};
use crate::outages::start_seed;

/// A balancer whose response is the name of the backend that it chose.
type Balancer = BoxService<(), char, BoxError>;

fn new_balancer(member: &LocalMember) -> Balancer {
    async fn read_name(endpoint: Endpoint) -> std::io::Result<char> {
        Ok(TcpStream::connect(endpoint.authority()).await?.read_u8().await?.into())
    }
    let instances =
        member.discover_endpoints("web", |it| service_fn(move |()| read_name(it.clone()))).unwrap();
    BoxService::new(Balance::new(PendingRequestsDiscover::new(instances, CompleteOnResponse::default())))
}

/// Registers a new backend that answers with `name`. It outlives the member, so only discovery can stop its traffic.
async fn serve(member: &LocalMember, name: u8) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        loop {
            let _ = listener.accept().await.unwrap().0.write_u8(name).await;
        }
    });
    member.register(ServiceInstance::new("web", port)).await.unwrap();
    port
}

/// Waits until 100 requests in a row reach exactly the backends in `names`. No request may fail.
async fn wait_for_backends(balancer: &mut Balancer, names: &str) {
    let reached = async {
        let mut seen = BTreeSet::new();
        while seen != names.chars().collect() {
            seen.clear();
            for _ in 0..100 {
                seen.insert(balancer.oneshot(()).await.unwrap());
            }
            sleep(Duration::from_millis(10)).await;
        }
    };
    with_deadline(&format!("requests to reach only {names}"), reached).await;
}

async fn wait_for_ports(member: &LocalMember, ports: &[u16]) {
    let mut catalogs = member.catalog_changes();
    let has_ports = async {
        while !catalogs
            .next()
            .await
            .unwrap()
            .available_endpoints("web")
            .iter()
            .map(|it| &it.instance.port)
            .eq(ports)
        {}
    };
    with_deadline("the ports in the catalog", has_ports).await;
}

async fn join(cluster: &TestCluster) -> LocalMember {
    with_deadline("joining", cluster.join().into_future()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn balancer_follows_health_drain_port_and_death() {
    let cluster = TestCluster::start(1).await.unwrap();
    let (client, a, b) = (join(&cluster).await, join(&cluster).await, join(&cluster).await);
    let mut balancer = new_balancer(&client);
    client.register(ServiceInstance::new("other", 1)).await.unwrap();
    assert!(timeout(Duration::from_millis(50), balancer.ready()).await.is_err(), "no instance exists yet");
    // This request waits inside the balancer, so the first instance must wake it.
    let waiting = tokio::spawn(new_balancer(&client).oneshot(()));
    serve(&a, b'a').await;
    assert_eq!(with_deadline("the waiting request", waiting).await.unwrap().unwrap(), 'a');
    serve(&b, b'b').await;
    wait_for_backends(&mut balancer, "ab").await;

    a.set_instance_health("web", Health::Unhealthy).await.unwrap();
    wait_for_backends(&mut balancer, "b").await;
    a.set_instance_health("web", Health::Healthy).await.unwrap();
    b.set_draining(true).await.unwrap();
    wait_for_backends(&mut balancer, "a").await;
    b.set_draining(false).await.unwrap();
    serve(&a, b'c').await;
    wait_for_backends(&mut balancer, "bc").await;
    drop(b);
    wait_for_backends(&mut balancer, "c").await;

    client.leave().await;
    for _ in 0..2 {
        let error = (&mut balancer).oneshot(()).await.unwrap_err();
        assert!(error.to_string().contains(&Error::Ended.to_string()), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_discover_skips_to_the_newest_instances() {
    let cluster = TestCluster::start(1).await.unwrap();
    let (client, backend) = (join(&cluster).await, join(&cluster).await);
    let invalid = client.discover_endpoints("Web", drop).unwrap_err();
    assert!(matches!(&invalid, Error::Usage(text) if text.contains("Web")), "{invalid}");
    let mut changes = client.discover_endpoints("web", |it| it.instance.port).unwrap();
    backend.register(ServiceInstance::new("web", 1)).await.unwrap();
    let first = with_deadline("the instance", changes.next()).await;
    assert!(matches!(first, Some(Ok(Change::Insert((member, _), 1))) if member == id(&backend)), "{first:?}");
    for port in 2..=5 {
        backend.register(ServiceInstance::new("web", port)).await.unwrap();
    }
    wait_for_ports(&client, &[5]).await;
    let rest: Vec<_> = std::iter::from_fn(|| changes.next().now_or_never()?).collect();
    assert!(matches!(rest[..], [Ok(Change::Remove(_)), Ok(Change::Insert(_, 5))]), "{rest:?}");
}

/// The new cluster has lower epochs, and every member rejoins it with a new incarnation.
#[tokio::test(flavor = "multi_thread")]
async fn balancer_survives_a_rejoin_with_reset_epochs() {
    let directory = tempfile::tempdir().unwrap();
    let address = ports::free([127, 0, 0, 1].into(), 1).unwrap()[0].to_string();
    let join = async || {
        with_deadline("joining", coterie::join("127.0.0.1:0").seeds([&address]).into_future()).await.unwrap()
    };
    let seed = start_seed(&address, &directory.path().join("lost")).await;
    let client = join().await;
    for round in 0..20 {
        client.set_tags([("round", round.to_string())]).await.unwrap();
    }
    let (a, b) = (join().await, join().await);
    let port = serve(&a, b'a').await;
    serve(&b, b'b').await;
    let mut balancer = new_balancer(&client);
    wait_for_backends(&mut balancer, "ab").await;
    let before = id(&a);
    let mut changes = client.changes();

    seed.stop().await;
    wait_for_backends(&mut balancer, "ab").await;
    // No cluster ever records this death.
    drop(b);
    let _seed = start_seed(&address, &directory.path().join("empty")).await;
    wait_for_change(&mut changes, "the reset", |change| change.event == ViewEvent::EpochsReset).await;
    wait_for_ports(&client, &[port]).await;
    assert!(client.catalog().available_endpoints("web")[0].member.incarnation < before.incarnation);
    wait_for_backends(&mut balancer, "a").await;
    serve(&a, b'c').await;
    wait_for_backends(&mut balancer, "c").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn endpoints_are_inserted_and_replaced_by_id() {
    let cluster = TestCluster::start(1).await.unwrap();
    let member = with_deadline("joining", cluster.join().into_future()).await.unwrap();
    let mut endpoints = member.discover_endpoints("web", |endpoint| endpoint.authority()).unwrap();
    let mut next = async || match with_deadline("a change", endpoints.next()).await.unwrap() {
        Ok(Change::Insert((_, id), authority)) => format!("+{id} {authority}"),
        Ok(Change::Remove((_, id))) => format!("-{id}"),
        Err(error) => format!("{error:?}"),
    };
    let web = |id: &str| ServiceInstance::new("web", 80).with_id(id);
    member.register(web("a")).await.unwrap();
    member.register(web("b").with_address("db")).await.unwrap();
    assert_eq!([next().await, next().await], ["+a 127.0.0.1:80", "+b db:80"]);
    member.register(web("b").with_address("db-2")).await.unwrap();
    member.deregister("a").await.unwrap();
    assert_eq!([next().await, next().await, next().await], ["-a", "-b", "+b db-2:80"]);
    member.leave().await;
    while next().await != "Ended" {}
    assert_eq!(next().await, "Ended");
}
