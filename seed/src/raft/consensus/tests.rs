use coterie_test_support::DEADLINE;
use tokio::sync::oneshot;

use super::*;
use crate::core::entry::Body;

/// A network on which no other seed answers.
struct Unreachable;

impl Transport for Unreachable {
    fn call(&self, _: SeedId, _: Bytes) -> oneshot::Receiver<Bytes> {
        oneshot::channel().1
    }
}

/// Starts Raft with a single voter, and waits until it leads.
async fn single_voter(directory: &std::path::Path) -> Consensus {
    let (owner, mut requests) = mpsc::channel(16);
    let (notices, mut notified) = mpsc::channel(16);
    tokio::spawn(async move {
        loop {
            tokio::select! {
                Some(request) = requests.recv() => if let StateRequest::Apply(_, done) = request {
                    let _ = done.send(());
                },
                Some(notice) = notified.recv() => if let Notice::Watchdog(reply) = notice {
                    let _ = reply.send(());
                },
                else => return,
            }
        }
    });
    let store = Store::open(directory).unwrap();
    let options = Options::new(crate::raft::HEARTBEAT);
    let initial_voters = Some(vec![SeedId(0)]);
    let owner = Owner { requests: owner, notices };
    let log = Consensus::start(SeedId(0), &options, store, owner, Arc::new(Unreachable), initial_voters)
        .await
        .unwrap();
    assert!(timeout(DEADLINE, log.leadership.wait_until_elected()).await.unwrap());
    commit(&log).await;
    log
}

/// Commits an entry. A new leader rejects entries for a moment, so this retries.
async fn commit(log: &Consensus) {
    let committed = async {
        while log.raft.client_write(Entry::new(Body::Lease(Duration::ZERO))).await.is_err() {
            sleep(PROPOSE_RETRY_DELAY).await;
        }
    };
    timeout(DEADLINE, committed).await.expect("the log commits");
}

#[tokio::test]
async fn single_voter_keeps_leading_beside_a_learner() {
    let directory = tempfile::tempdir().unwrap();
    let log = single_voter(directory.path()).await;
    log.raft.add_learner(7, (), false).await.unwrap();
    log.raft
        .wait(Some(DEADLINE))
        .metrics(|now| now.replication.as_ref().is_some_and(|to| to.contains_key(&7)), "")
        .await
        .unwrap();
    log.leadership.transfer(u64::MAX).await;
    commit(&log).await;
    assert!(!log.is_transferring());
}

#[tokio::test]
async fn stale_learner_is_removed() {
    let directory = tempfile::tempdir().unwrap();
    let log = single_voter(directory.path()).await;
    for learner in [7, 8] {
        log.raft.add_learner(learner, (), false).await.unwrap();
    }
    let has_learners = async |expected: &[u64]| {
        let has = |now: &RaftMetrics<Types>| {
            now.membership_config.membership().learner_ids().eq(expected.iter().copied())
        };
        log.raft.wait(Some(DEADLINE)).metrics(has, "").await.unwrap();
    };
    has_learners(&[7, 8]).await;
    let stale = log.stale_learners(|seed| seed != SeedId(7));
    assert_eq!(stale, [SeedId(7)].into());
    log.remove_learners(stale).await.unwrap();
    has_learners(&[8]).await;
}

#[test]
fn rejected_voter_change_names_its_cause() {
    let describe = |reason| {
        let to = openraft::errors::ForwardToLeader::empty().with_reason(reason);
        describe_change_error(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))
    };
    assert!(describe(ForwardReason::LeaseExpired).contains("has not answered the latest heartbeats"));
    assert_eq!(describe(ForwardReason::NotLeader), "the leader is changing");
}
