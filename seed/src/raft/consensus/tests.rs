use coterie_common::wire::codec::{from_bytes, to_bytes};
use coterie_test_support::DEADLINE;
use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};
use tokio::sync::oneshot;

use super::*;
use crate::core::Registry;
use crate::core::entry::Body;
use crate::raft::Vote;
use crate::raft::encoding::rpc::AppendReply;

/// A network on which no other seed answers.
struct Unreachable;

impl Transport for Unreachable {
    fn call(&self, _: SeedId, _: Bytes) -> oneshot::Receiver<Bytes> {
        oneshot::channel().1
    }
}

/// Starts Raft on seed 0, with an owner that acknowledges everything.
async fn start(
    directory: &std::path::Path,
    options: &Options,
    transport: impl Transport,
    initial_voters: Option<Vec<SeedId>>,
) -> Consensus {
    let (owner, mut requests) = mpsc::channel(16);
    let (notices, mut notified) = mpsc::channel(16);
    tokio::spawn(async move {
        loop {
            tokio::select! {
                Some(request) = requests.recv() => match request {
                    StateRequest::Apply(_, done) | StateRequest::Replace(_, done) => _ = done.send(()),
                    StateRequest::Copy(reply) => _ = reply.send(Registry::default()),
                },
                Some(notice) = notified.recv() => if let Notice::Watchdog(reply) = notice {
                    let _ = reply.send(true);
                },
                else => return,
            }
        }
    });
    let store = Store::open(directory).unwrap();
    let owner = Owner { requests: owner, notices };
    Consensus::start(SeedId(0), options, store, owner, Arc::new(transport), initial_voters).await.unwrap()
}

/// Starts Raft with a single voter, and waits until it leads.
async fn single_voter(directory: &std::path::Path) -> Consensus {
    let log = start(directory, &Options::default(), Unreachable, Some(vec![SeedId(0)])).await;
    assert!(timeout(DEADLINE, log.leadership.wait_until_elected()).await.unwrap());
    commit(&log).await;
    log
}

/// Commits an entry. A new leader rejects entries for a moment, so this retries.
async fn commit(log: &Consensus) {
    commit_body(log, Body::Lease(Duration::ZERO)).await;
}

async fn commit_body(log: &Consensus, body: Body) {
    let committed = async {
        while log.raft.client_write(Entry::new(body.clone())).await.is_err() {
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
async fn large_entries_cause_early_snapshots_and_purges() {
    let directory = tempfile::tempdir().unwrap();
    let log = single_voter(directory.path()).await;
    for _ in 0..2 {
        let before = log.metrics().snapshot;
        for _ in 0..8 {
            assert_eq!(log.metrics().snapshot, before);
            commit_body(&log, Body::SeedAdd { address: "a".repeat(1 << 20), key: None, replaces: None })
                .await;
        }
        // Each entry takes a little more than 1 MiB, so three fit in 4 MiB.
        let is_compacted = |now: &RaftMetrics<Types>| {
            now.snapshot > before && now.purged.map(|it| it.index + 3) == now.last_log_index
        };
        log.raft.wait(Some(DEADLINE)).metrics(is_compacted, "").await.unwrap();
    }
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
            now.membership_config.membership().non_write_voter_ids().eq(expected.iter().copied())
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
        let to = ForwardToLeader::empty().with_reason(reason);
        describe_change_error(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))
    };
    assert!(describe(ForwardReason::LeaseExpired).contains("has not answered the latest heartbeats"));
    assert_eq!(describe(ForwardReason::NotLeader), "the leader is changing");
}

/// The term in which seed 1 leads the `follower`.
const TERM: u64 = 4;

async fn call(log: &Consensus, request: Request) -> Reply {
    from_bytes(&log.handle_request(to_bytes(&request).into()).await).unwrap()
}

/// Starts a seed that has just received a heartbeat. The leader's lease outlasts the test.
async fn follower(directory: &std::path::Path) -> Consensus {
    let log = start(directory, &Options::new(Duration::from_secs(3_600)), Unreachable, None).await;
    let vote = Vote::new_committed(TERM, 1);
    let heartbeat =
        AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    assert!(matches!(
        call(&log, Request::Append(heartbeat.into())).await,
        Reply::Append(AppendReply::Success)
    ));
    log
}

/// Requests a vote for seed 2 in `term`, and returns whether it is granted.
async fn request_vote(log: &Consensus, term: u64, leadership_transfer_from: Option<Vote>) -> bool {
    let request = VoteRequest { vote: Vote::new(term, 2), last_log_id: None, leadership_transfer_from };
    let Reply::Vote(reply) = call(log, Request::Vote(request.into())).await else {
        panic!("the vote failed")
    };
    VoteResponse::from(reply).vote_granted
}

#[tokio::test]
async fn transfer_overrides_leader_lease() {
    let directory = tempfile::tempdir().unwrap();
    let log = follower(directory.path()).await;
    assert!(!request_vote(&log, TERM + 1, None).await);
    assert!(request_vote(&log, TERM + 1, Some(Vote::new_committed(TERM, 1))).await);
}

#[tokio::test]
async fn delayed_transfer_spares_later_leader() {
    let directory = tempfile::tempdir().unwrap();
    let log = follower(directory.path()).await;
    assert!(!request_vote(&log, TERM, Some(Vote::new_committed(TERM - 1, 3))).await);
}

#[tokio::test]
async fn crash_overrides_only_that_leaders_lease() {
    let directory = tempfile::tempdir().unwrap();
    let log = follower(directory.path()).await;
    log.ignore_leader(TERM - 1);
    assert!(!request_vote(&log, TERM + 1, None).await);
    log.ignore_leader(TERM);
    assert!(request_vote(&log, TERM + 1, None).await);
}

/// A network whose seeds grant every vote and accept every entry, but never take over.
struct PassiveVoters;

impl Transport for PassiveVoters {
    fn call(&self, _: SeedId, request: Bytes) -> oneshot::Receiver<Bytes> {
        let reply = match from_bytes(&request).unwrap() {
            Request::Append(_) => Reply::Append(AppendReply::Success),
            Request::Vote(candidacy) | Request::PreVote(candidacy) => {
                Reply::Vote(VoteResponse::new(candidacy.into_request(None).vote, None, true).into())
            }
            Request::Transfer(_) => Reply::Transfer(Ok(())),
            Request::Snapshot { .. }
            | Request::ReadIndex
            | Request::Ping(_)
            | Request::EntryDigest { .. } => Reply::Failed("unexpected".to_owned()),
        };
        let (sender, receiver) = oneshot::channel();
        sender.send(to_bytes(&reply).into()).unwrap();
        receiver
    }
}

/// Starts the leader of two `PassiveVoters`. Returns it with its term.
async fn leader_of_passive_voters(directory: &std::path::Path) -> (Consensus, u64) {
    // The lease is shorter than the timeout of a transfer.
    let options = Options::new(Duration::from_millis(10));
    let log = start(directory, &options, PassiveVoters, Some((0..3).map(SeedId).collect())).await;
    commit(&log).await;
    let term = log.metrics().current_term;
    (log, term)
}

#[tokio::test]
async fn leader_campaigns_again_after_failed_transfer() {
    let directory = tempfile::tempdir().unwrap();
    let (log, term) = leader_of_passive_voters(directory.path()).await;
    log.leadership.transfer(LAG_MAX).await;
    commit(&log).await;
    assert!(log.metrics().current_term > term);
    assert!(!log.is_transferring());
}

#[tokio::test]
async fn stopping_leader_does_not_campaign() {
    let directory = tempfile::tempdir().unwrap();
    let (log, term) = leader_of_passive_voters(directory.path()).await;
    log.stop().await;
    assert_eq!(log.metrics().current_term, term);
}
