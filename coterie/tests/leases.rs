//! The seeds remove a holder against its will only after its lease has expired.

use std::time::Duration;

use coterie::testing::TestCluster;
use coterie::{LocalMember, MemberId, ViewEvent};
use coterie_common::base::clock::{time_including_suspend, wall};
use coterie_common::net::key_file::{generate_key, read_key};
use coterie_common::net::observer::Observer;
use coterie_common::net::{Authenticator, ports};
use coterie_common::wire::message::{Revoked, SessionMessage};
use coterie_common::{RejectReason, Token};
use coterie_test_support::{DEADLINE, with_deadline};

use crate::member::wait_for_change;

const LEASE: Duration = Duration::from_secs(2);

/// Waits for a lease that was granted after the seeds' first lease period, in which they withhold every vote anyway.
/// Returns the member and the end of the lease.
async fn fresh_lease(member: &LocalMember) -> (MemberId, Duration) {
    let earliest_end = time_including_suspend() + 2 * LEASE;
    let granted = async {
        loop {
            match member.active_until() {
                Some((id, until)) if until >= earliest_end => return (id, until),
                _ => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    with_deadline("a lease", granted).await
}

#[tokio::test(flavor = "multi_thread")]
async fn death_waits_for_the_lease_although_the_port_refuses() {
    let cluster = TestCluster::start_with_leases(3, LEASE).await.unwrap();
    let observer = with_deadline("joining", cluster.join().into_future()).await.unwrap();
    let member = with_deadline("joining", cluster.join().into_future()).await.unwrap();
    let mut changes = observer.changes();
    let (id, until) = fresh_lease(&member).await;
    drop(member);
    wait_for_change(
        &mut changes,
        "the death",
        |change| matches!(change.event, ViewEvent::Died(dead, _) if dead == id),
    )
    .await;
    assert!(time_including_suspend() >= until);
}

#[tokio::test(flavor = "multi_thread")]
async fn join_at_the_same_address_waits_for_the_lease() {
    let cluster = TestCluster::start_with_leases(3, LEASE).await.unwrap();
    let seeds: Vec<String> = cluster.seeds.iter().map(|seed| seed.address().to_string()).collect();
    let address = ports::free([127, 0, 0, 1].into(), 1).unwrap()[0].to_string();
    let join = async || loop {
        // The first member releases the port shortly after it is dropped.
        match coterie::join(&address).seeds(&seeds).await {
            Err(coterie::Error::System(_)) => tokio::time::sleep(Duration::from_millis(10)).await,
            joined => return joined.unwrap(),
        }
    };
    let first = with_deadline("joining", join()).await;
    let (id, until) = fresh_lease(&first).await;
    drop(first);
    let second = with_deadline("joining again", join()).await;
    assert!(time_including_suspend() >= until);
    assert!(second.view().get(id).is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn inactive_completes_when_the_lease_expires() {
    let mut cluster = TestCluster::start_with_leases(3, LEASE).await.unwrap();
    let member = with_deadline("joining", cluster.join().into_future()).await.unwrap();
    fresh_lease(&member).await;
    let mut inactive = std::pin::pin!(member.inactive());
    assert!(tokio::time::timeout(LEASE, &mut inactive).await.is_err(), "the seeds renew the lease");
    let (_, until) = member.active_until().unwrap();
    cluster.seeds.truncate(1);
    with_deadline("the expiry", inactive).await;
    assert!(time_including_suspend() >= until && !member.is_active());
}

#[tokio::test(flavor = "multi_thread")]
async fn inactive_completes_on_a_leave() {
    // The lease outlasts the test's deadlines, so only the leave can end it.
    let cluster = TestCluster::start_with_leases(1, Duration::from_secs(60)).await.unwrap();
    let member = with_deadline("joining", cluster.join().into_future()).await.unwrap();
    fresh_lease(&member).await;
    let left = async { tokio::join!(member.inactive(), member.clone().leave()) };
    with_deadline("the leave", left).await;
    assert!(!member.is_active());
    assert!(tokio::time::timeout(Duration::ZERO, member.inactive()).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn inactive_asks_for_a_lease_and_waits_for_the_first_grant() {
    let cluster = TestCluster::start(1).await.unwrap();
    let member = with_deadline("joining", cluster.join().into_future()).await.unwrap();
    let mut inactive = std::pin::pin!(member.inactive());
    assert!(tokio::time::timeout(Duration::ZERO, &mut inactive).await.is_err());
    with_deadline("the first grant", async {
        while !member.is_active() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    assert!(tokio::time::timeout(Duration::ZERO, &mut inactive).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn revocation_waits_for_the_lease() {
    let directory = tempfile::tempdir().unwrap();
    let key_file = directory.path().join("seed.key");
    let list = directory.path().join("seeds.csv");
    let address = ports::free([127, 0, 0, 1].into(), 1).unwrap()[0];
    let public = generate_key(&key_file).unwrap();
    std::fs::write(&list, format!("{},{},{public}\n", address.ip(), address.port())).unwrap();
    let name = address.to_string();
    let key = read_key(&key_file).unwrap();
    let seed =
        coterie::seed(&name).seed_list(&list).key_file(&key_file).data_dir(directory.path().join("data"));
    let _seed = seed.lease(LEASE).await.unwrap();
    let token = Token::signed(&key.secret, 1, wall().after(10 * DEADLINE), 1);
    let join = coterie::join("127.0.0.1:0").seed_list(&list).token(token.to_string());
    let member = with_deadline("joining", join.into_future()).await.unwrap();
    let mut operator =
        Observer::open(&Authenticator::secure(&key, [(name.clone(), public)]).unwrap(), &name).await.unwrap();
    let (id, until) = fresh_lease(&member).await;
    operator.send(SessionMessage::Revoke(Revoked::Member(id)));
    let is_answer = |message| match message {
        SessionMessage::Revocation(answer) => Some(answer.map_err(|rejection| rejection.reason)),
        _ => None,
    };
    let mut answer = operator.wait_for(DEADLINE, is_answer).await.unwrap();
    if answer == Err(RejectReason::LeaseGranted) {
        answer = operator.wait_for(DEADLINE, is_answer).await.unwrap();
    }
    assert_eq!(answer, Ok(0));
    assert!(time_including_suspend() >= until && !member.is_active());
}

#[tokio::test(flavor = "multi_thread")]
async fn settled_member_has_its_lease_and_knows_the_leaders() {
    let cluster = TestCluster::start_with_leases(3, 10 * LEASE).await.unwrap();
    let leader = with_deadline("joining", cluster.join().into_future()).await.unwrap();
    let leadership = with_deadline("the leadership", leader.election("jobs").campaign()).await.unwrap();
    let member = with_deadline("joining", cluster.join().lease(10 * LEASE).into_future()).await.unwrap();
    with_deadline("settling", member.settled()).await;
    assert!(member.is_active());
    assert_eq!(member.election("jobs").leader().map(|it| it.id), Some(leadership.id()));
}
