//! The library's elections against seeds and candidates that run as processes.

use std::time::Duration;

use coterie::{Error, Leadership, LocalMember, LossReason};
use coterie_local_cluster::directory::seed_list_path;
use tokio::task::JoinHandle;

use crate::common::backup::{lose_seeds, restore, save};
use crate::common::{ClusterLogs, DEADLINE, TestCluster};

const JOBS: &str = "jobs";

pub(crate) async fn with_deadline<T>(work: impl IntoFuture<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, work).await.expect("the call completes")
}

fn form(seeds: usize, seed_args: &[&str]) -> TestCluster {
    let mut cluster = TestCluster::prepare(seeds, 0, seed_args, &["--messages", "0", "--campaign", JOBS]);
    cluster.start_all();
    cluster
}

pub(crate) async fn join(cluster: &TestCluster) -> LocalMember {
    let join = coterie::join(format!("{}:0", cluster.ip)).seed_list(seed_list_path(cluster.path()));
    with_deadline(join).await.unwrap()
}

pub(crate) async fn lead(member: &LocalMember) -> Leadership {
    with_deadline(member.election(JOBS).campaign()).await.unwrap()
}

/// Starts a campaign behind the current leader, and returns it when it is committed.
pub(crate) async fn queue(member: &LocalMember) -> JoinHandle<Result<Leadership, Error>> {
    let mut campaign = Box::pin(member.election(JOBS).campaign());
    assert!(tokio::time::timeout(Duration::ZERO, &mut campaign).await.is_err());
    // Every update lists all campaigns of the member, so this one commits the first too.
    drop(with_deadline(member.election("uncontested").campaign()).await.unwrap());
    tokio::spawn(campaign)
}

/// Waits until a peer process leads after `mark`, and returns its token.
fn token_of(cluster: &mut TestCluster, mark: usize, peer: usize) -> u64 {
    cluster.wait_for("the leadership", mark, &[peer], |_, event| event.event == "LEADING");
    let events = cluster.events_of(mark, peer);
    events.iter().find(|event| event.event == "LEADING").unwrap().number("token").unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_leader_is_succeeded_and_queues_last_after_its_restart() {
    let mut cluster = form(3, &[]);
    let peer = cluster.add_peer();
    let killed = token_of(&mut cluster, 0, peer);
    let member = join(&cluster).await;
    let next = queue(&member).await;
    cluster.kill(peer);
    let mark = cluster.mark();
    // The restart at the same address races with the detection of the death.
    cluster.start(peer);
    let leadership = with_deadline(next).await.unwrap().unwrap();
    let token = leadership.token();
    assert!(token > killed);
    cluster.wait_for("the restart", mark, &[peer], |_, event| event.event == "JOINED");
    assert!(leadership.is_leader());
    leadership.resign().await.unwrap();
    assert!(token_of(&mut cluster, mark, peer) > token);
}

/// The member can notice first that the seeds of the new cluster have not granted it a lease.
async fn assert_lost_with_its_cluster(leadership: &Leadership) {
    let reason = with_deadline(leadership.lost()).await;
    assert!(matches!(reason, LossReason::ClusterChanged | LossReason::LeaseLapsed), "{reason:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_ends_campaigns_and_tokens_rise() {
    let mut cluster = form(1, &[]);
    let [first, second] = [join(&cluster).await, join(&cluster).await];
    // The backup names a leader that has resigned by the time of the restore.
    let saved = lead(&second).await;
    let file = save(&cluster);
    saved.resign().await.unwrap();
    let leadership = lead(&first).await;
    let next = queue(&second).await;
    lose_seeds(&mut cluster);
    let epoch = restore(&mut cluster, &file);
    assert_lost_with_its_cluster(&leadership).await;
    let next = with_deadline(next).await.unwrap().unwrap();
    assert!(next.token() > epoch && epoch > leadership.token(), "{next:?}");
    assert!(next.is_leader() && !leadership.is_leader());
}

#[tokio::test(flavor = "multi_thread")]
async fn forced_recovery_ends_campaigns_and_tokens_rise() {
    let mut cluster = form(3, &[]);
    let [first, second] = [join(&cluster).await, join(&cluster).await];
    let leadership = lead(&first).await;
    let next = queue(&second).await;
    let former = first.view().cluster().unwrap().to_string();
    // The surviving seed must have both members, so the test keeps the Raft leader.
    let survivor = cluster.leader();
    cluster.seeds().into_iter().filter(|seed| *seed != survivor).for_each(|seed| cluster.kill(seed));
    // The followers can commit an entry before the leader has written it, so a kill could lose a member.
    assert_eq!(cluster.stop(survivor), Some(0));
    cluster.cluster.layout.seed_args = vec!["--force-new-cluster".to_owned(), former];
    cluster.start(survivor);
    assert_lost_with_its_cluster(&leadership).await;
    let next = with_deadline(next).await.unwrap().unwrap();
    assert!(next.token() > leadership.token() + 1_000_000, "{next:?}");
    assert_eq!(first.id(), Some(leadership.id()), "the member stays, and only its campaign ends");
    next.resign().await.unwrap();
    assert!(lead(&first).await.is_leader());
}

#[tokio::test(flavor = "multi_thread")]
async fn drained_leader_is_succeeded_only_when_it_has_resigned() {
    let cluster = form(1, &[]);
    let (drained, other) = (join(&cluster).await, join(&cluster).await);
    let first = lead(&drained).await;
    let next = queue(&other).await;
    let (address, seed) = (first.id().address.to_string(), cluster.address(0).to_string());
    let drain = tokio::task::spawn_blocking(move || {
        crate::common::run(&["drain", &address, "--resign", "--seed", &seed])
    });
    assert_eq!(with_deadline(first.lost()).await, LossReason::Drained);
    // A resignation at the time of the loss would commit before these two entries.
    drop(with_deadline(other.election("uncontested").campaign()).await.unwrap());
    assert!(!first.is_leader() && !next.is_finished() && !drain.is_finished());
    drop(first);
    let second = with_deadline(next).await.unwrap().unwrap();
    let report = String::from_utf8(with_deadline(drain).await.unwrap().stdout).unwrap();
    assert!(report.ends_with(&format!("jobs is led by {}\n", second.id().address)), "{report}");
}
