//! Leader elections, on real sockets.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use coterie::testing::TestCluster;
use coterie::{Error, Leader, Leadership, LocalMember, LossReason};
use coterie_common::base::clock::time_including_suspend;
use coterie_common::base::limits::{CAMPAIGNS_PER_MEMBER_MAX, ELECTION_NAME_BYTES_MAX};
use coterie_test_support::{DEADLINE, with_deadline};
use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt};

use crate::member::{confirm, id};
use crate::seeds::Seeds;

const JOBS: &str = "jobs";
const LEASE: Duration = Duration::from_secs(2);

type Campaign = Pin<Box<dyn Future<Output = Result<Leadership, Error>> + Send>>;

async fn join<const N: usize>(cluster: &TestCluster) -> [LocalMember; N] {
    let joins = join_all((0..N).map(|_| cluster.join().into_future().map(Result::unwrap)));
    with_deadline("joining", joins).await.try_into().unwrap()
}

async fn win(campaign: impl Future<Output = Result<Leadership, Error>>) -> Leadership {
    with_deadline("the leadership", campaign).await.unwrap()
}

async fn lead(member: &LocalMember) -> Leadership {
    win(member.election(JOBS).campaign()).await
}

/// Waits until the seeds have committed the member's campaigns, and the member knows the resulting leaders. Every
/// update lists all campaigns of the member, so winning an uncontested election shows both.
async fn synchronize(member: &LocalMember) {
    let name = format!("own-{}", member.address().port());
    drop(win(member.election(name).campaign()).await);
}

/// Starts a campaign behind the current leader, and returns it when it is committed.
async fn queue(member: &LocalMember) -> Campaign {
    let mut campaign: Campaign = Box::pin(member.election(JOBS).campaign());
    assert_waits(&mut campaign);
    synchronize(member).await;
    assert_waits(&mut campaign);
    campaign
}

#[track_caller]
fn assert_waits(campaign: &mut Campaign) {
    let outcome = campaign.now_or_never();
    assert!(outcome.is_none(), "{outcome:?}");
}

fn leader(leadership: &Leadership) -> Option<Leader> {
    Some(Leader { id: leadership.id(), token: leadership.token() })
}

async fn wait_for_leader(member: &LocalMember, expected: Option<Leader>) {
    let mut watch = member.election(JOBS).watch();
    with_deadline("the leader", async { while watch.next().await.unwrap() != expected {} }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn candidates_lead_in_campaign_order_with_rising_tokens() {
    let cluster = TestCluster::start(3).await.unwrap();
    let mut members: [_; 4] = join(&cluster).await;
    // The youngest member campaigns first, so age cannot explain the order.
    members.sort_by_key(|member| std::cmp::Reverse(id(member).incarnation));
    let mut leadership = lead(&members[0]).await;
    let mut waiting = Vec::new();
    for member in &members[1..] {
        waiting.push(queue(member).await);
    }
    for member in &members[1..] {
        assert!(leadership.is_leader(), "a later candidate displaced the leader");
        waiting.iter_mut().for_each(assert_waits);
        let token = leadership.token();
        leadership.resign().await.unwrap();
        leadership = win(waiting.remove(0)).await;
        assert!(leadership.token() > token);
        assert_eq!(leadership.id(), id(member));
        assert_eq!(member.election(JOBS).leader(), leader(&leadership));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn second_campaign_of_a_member_waits_behind_its_first() {
    let cluster = TestCluster::start(1).await.unwrap();
    let [member] = join(&cluster).await;
    let first = lead(&member).await;
    let second = queue(&member).await;
    let token = first.token();
    drop(first);
    assert!(win(second).await.token() > token);
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_campaign_and_dropped_leadership_resign() {
    let cluster = TestCluster::start(1).await.unwrap();
    let [first, second, third] = join(&cluster).await;
    let leadership = lead(&first).await;
    let cancelled = queue(&second).await;
    let next = queue(&third).await;
    drop(cancelled);
    drop(leadership);
    assert_eq!(win(next).await.id(), id(&third));
    wait_for_leader(&first, None).await;
    assert_eq!(first.view().len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_keeps_its_member_alive_until_it_is_dropped() {
    let cluster = TestCluster::start(1).await.unwrap();
    let [first, second] = join(&cluster).await;
    let leadership = lead(&first).await;
    let mut watch = first.election(JOBS).watch();
    drop(first);
    let next = queue(&second).await;
    assert!(leadership.is_leader() && confirm(&second, leadership.id()).await);
    let dead = leadership.id();
    let mut changes = second.changes();
    drop(leadership);
    assert!(win(next).await.is_leader());
    crate::member::wait_for_change(&mut changes, "the death", |change| change.view.get(dead).is_none()).await;
    with_deadline("the stream to end", async { while watch.next().await.is_some() {} }).await;
    assert_eq!(watch.next().await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn leave_ends_the_leadership_before_the_next_begins() {
    let cluster = TestCluster::start(1).await.unwrap();
    let [first, second] = join(&cluster).await;
    let election = first.election(JOBS);
    let leadership = lead(&first).await;
    let next = queue(&second).await;
    let own_next = queue(&first).await;
    let left = tokio::spawn(first.leave());
    let _next = win(next).await;
    assert!(!leadership.is_leader());
    assert_eq!(leadership.lost().now_or_never(), Some(LossReason::Left));
    assert_eq!(leadership.resign().await, Ok(()));
    with_deadline("the leave", left).await.unwrap();
    assert_eq!(own_next.await.unwrap_err(), Error::Ended);
    assert_eq!(with_deadline("the error", election.campaign()).await.unwrap_err(), Error::Ended);
    assert_eq!(election.leader(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn first_candidates_leaving_together_leave_one_leader() {
    let cluster = TestCluster::start(3).await.unwrap();
    let members: [_; 5] = join(&cluster).await;
    let first = lead(&members[0]).await;
    let mut waiting = Vec::new();
    for member in &members[1..] {
        waiting.push(queue(member).await);
    }
    let leaves =
        tokio::spawn(join_all(members[..3].iter().cloned().map(LocalMember::leave).collect::<Vec<_>>()));
    let mut last = waiting.pop().unwrap();
    let survivor = win(waiting.pop().unwrap()).await;
    assert!(!first.is_leader() && survivor.token() > first.token());
    for campaign in waiting {
        assert_eq!(with_deadline("the end", campaign).await.unwrap_err(), Error::Ended);
    }
    with_deadline("the leaves", leaves).await.unwrap();
    synchronize(&members[4]).await;
    assert_waits(&mut last);
    assert!(survivor.is_leader());
}

#[tokio::test(flavor = "multi_thread")]
async fn tags_cannot_create_or_clear_a_campaign() {
    let cluster = TestCluster::start(1).await.unwrap();
    let [first, other] = join(&cluster).await;
    let tags = [(JOBS, "1"), ("election", JOBS), ("campaign", JOBS), ("leader", "true")];
    other.set_tags(tags).await.unwrap();
    first.set_tags(tags).await.unwrap();
    let leadership = lead(&first).await;
    first.set_tags::<&str, &str>([]).await.unwrap();
    synchronize(&first).await;
    assert!(leadership.is_leader());
    assert_eq!(first.election(JOBS).leader(), leader(&leadership));
    leadership.resign().await.unwrap();
    synchronize(&other).await;
    assert_eq!(other.election(JOBS).leader(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_yields_the_current_leader_and_each_change() {
    let cluster = TestCluster::start(1).await.unwrap();
    let [member] = join(&cluster).await;
    let mut watch = member.election(JOBS).watch();
    assert_eq!(watch.next().now_or_never(), Some(Some(None)));
    let leadership = lead(&member).await;
    assert_eq!(watch.next().now_or_never(), Some(Some(leader(&leadership))));
    // A change in another election yields nothing.
    synchronize(&member).await;
    assert_eq!(watch.next().now_or_never(), None);
    leadership.resign().await.unwrap();
    assert_eq!(with_deadline("the vacancy", StreamExt::next(&mut watch)).await, Some(None));
}

#[tokio::test(flavor = "multi_thread")]
async fn late_joiner_sees_the_leader() {
    let cluster = TestCluster::start(3).await.unwrap();
    let [member] = join(&cluster).await;
    let leadership = lead(&member).await;
    let [late] = join(&cluster).await;
    wait_for_leader(&late, leader(&leadership)).await;
    assert_eq!(late.election(JOBS).leader(), leader(&leadership));
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_and_queue_survive_a_restart_of_all_seeds() {
    let mut seeds = Seeds::start(Duration::ZERO).await;
    let [first, second] = [seeds.join().await, seeds.join().await];
    let leadership = lead(&first).await;
    let mut next = queue(&second).await;
    seeds.stop_all_but(0).await;
    assert!(leadership.is_leader());
    seeds.start_stopped().await;
    wait_for_leader(&seeds.join().await, leader(&leadership)).await;
    synchronize(&second).await;
    assert_waits(&mut next);
    assert!(leadership.is_leader());
    let token = leadership.token();
    drop(leadership);
    assert!(win(next).await.token() > token);
}

#[tokio::test(flavor = "multi_thread")]
async fn resign_without_a_quorum_times_out_and_continues() {
    let mut seeds = Seeds::start(Duration::ZERO).await;
    let [first, second, leaving] = [seeds.join().await, seeds.join().await, seeds.join().await];
    let leadership = lead(&first).await;
    let mut next = queue(&second).await;
    let of_leaving = win(leaving.election("other").campaign()).await;
    seeds.stop_all_but(1).await;
    let mut late: Campaign = Box::pin(second.election("late").campaign());
    assert_waits(&mut late);
    let start = time_including_suspend();
    let calls = async { tokio::join!(leadership.resign(), of_leaving.resign(), leaving.leave()) };
    let (outcome, cut_short, ()) = with_deadline("resign to give up", calls).await;
    assert!(
        matches!(&outcome, Err(Error::Unsure(reason)) if reason.contains("not committed")),
        "{outcome:?}"
    );
    assert!(time_including_suspend() >= start + Duration::from_secs(10));
    assert_eq!(cut_short, Err(Error::Ended));
    assert_waits(&mut next);
    assert_waits(&mut late);
    let resigned = id(&first);
    seeds.start_stopped().await;
    assert!(win(next).await.is_leader() && win(late).await.is_leader());
    assert!(confirm(&second, resigned).await, "the resignation ended the campaign, not a removal");
}

#[tokio::test(flavor = "multi_thread")]
async fn lapsed_lease_ends_the_leadership_by_the_clock() {
    let mut seeds = Seeds::start(LEASE).await;
    let [first, second] = [seeds.join().await, seeds.join().await];
    let leadership = lead(&first).await;
    let mut next = queue(&second).await;
    let (_, mut until) = first.active_until().unwrap();
    seeds.stop_all_but(1).await;
    // The loop spins near the expiry, so it would notice if the result waited for a timer.
    let lapsed = async {
        loop {
            until = first.active_until().map_or(until, |(_, until)| until);
            let now = time_including_suspend();
            if !leadership.is_leader() {
                return assert!(time_including_suspend() >= until);
            }
            assert!(now < until || first.is_active());
            if until.saturating_sub(now) > Duration::from_millis(30) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    };
    with_deadline("the lapse", lapsed).await;
    assert_eq!(leadership.lost().now_or_never(), Some(LossReason::LeaseLapsed));
    with_deadline("the other lapse", second.inactive()).await;
    assert_waits(&mut next);
    // New leases revive the waiting campaign, but not the lost leadership.
    seeds.start_stopped().await;
    let next = win(next).await;
    assert!(next.token() > leadership.token() && second.is_active() && !leadership.is_leader());
    assert_eq!(leadership.resign().now_or_never(), Some(Ok(())));
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_completes_when_the_lease_lapses() {
    let mut cluster = TestCluster::start_with_leases(1, LEASE).await.unwrap();
    let [member] = join(&cluster).await;
    let leadership = lead(&member).await;
    let mut lost = pin!(leadership.lost());
    assert!(tokio::time::timeout(LEASE, &mut lost).await.is_err(), "the seed renews the lease");
    cluster.seeds.clear();
    assert_eq!(with_deadline("the loss", lost).await, LossReason::LeaseLapsed);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_name_is_a_usage_error() {
    let cluster = TestCluster::start(1).await.unwrap();
    let [member] = join(&cluster).await;
    let longest = "a".repeat(ELECTION_NAME_BYTES_MAX);
    for name in ["", "a b", "a/b", "-a", "é", &format!("{longest}a")] {
        let error = member.election(name).campaign().await.unwrap_err();
        assert!(matches!(&error, Error::Usage(text) if text.contains("1 to 63 ASCII letters")), "{error:?}");
        assert_eq!(member.election(name).leader(), None);
    }
    assert!(win(member.election(longest).campaign()).await.is_leader());
}

/// The seed's script `elections_are_limited` has the limit of the cluster.
#[tokio::test(flavor = "multi_thread")]
async fn campaigns_of_a_member_are_limited() {
    let cluster = TestCluster::start(1).await.unwrap();
    let [member] = join(&cluster).await;
    // The member enforces this limit by itself. An unoptimized seed would be slow with so many campaigns.
    drop(cluster);
    let mut waiting: Vec<Campaign> = Vec::new();
    for _ in 0..CAMPAIGNS_PER_MEMBER_MAX {
        waiting.push(Box::pin(member.election(JOBS).campaign()));
        assert_waits(waiting.last_mut().unwrap());
    }
    let error = with_deadline("the rejection", member.election("new").campaign()).await.unwrap_err();
    assert!(matches!(&error, Error::Limit(text) if text.contains("2048 campaigns")), "{error:?}");
    waiting.iter_mut().for_each(assert_waits);
}

/// Runs a future on this thread, without Tokio.
#[expect(clippy::disallowed_methods, reason = "the waker unparks this thread")]
fn block_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(std::thread::Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    let mut future = pin!(future);
    let deadline = time_including_suspend() + DEADLINE;
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        std::thread::park_timeout(deadline.saturating_sub(time_including_suspend()));
        assert!(time_including_suspend() < deadline, "the future did not complete");
    }
}

#[test]
fn election_works_without_tokio() -> Result<(), Error> {
    block_on(async {
        let cluster = TestCluster::start(1).await?;
        let member = cluster.join().await?;
        let work = async |token| {
            let leader = member.election("scheduler").watch().next().await.flatten();
            assert_eq!(leader.map(|leader| leader.token), Some(token));
        };
        let leadership = member.election("scheduler").campaign().await?;
        tokio::select! { _ = work(leadership.token()) => {}, _ = leadership.lost() => {} }
        leadership.resign().await?;
        Ok(())
    })
}
