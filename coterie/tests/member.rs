//! The library's member API, on real sockets.

use std::time::Duration;

use coterie::testing::TestCluster;
use coterie::{Certainty, Changes, Error, LocalMember, MemberId, ViewChange, ViewEvent};
use coterie_common::net::observer::Observer;
use coterie_common::net::{Authenticator, ports};
use coterie_common::wire::message::SessionMessage;
use coterie_test_support::with_deadline;

/// Polls `condition` until it holds. Panics after `DEADLINE`.
async fn wait_until(description: &str, condition: impl Fn() -> bool) {
    let polled = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    with_deadline(description, polled).await;
}

/// Returns the answer to a linearizable read, which is repeated while the seeds elect a leader. Panics after `DEADLINE`
/// and on any other error.
async fn answer_to<T>(description: &str, read: impl AsyncFn() -> Result<T, Error>) -> T {
    let answer = async {
        loop {
            match read().await {
                Err(Error::Unsure(_)) => tokio::time::sleep(Duration::from_millis(10)).await,
                answer => return answer,
            }
        }
    };
    with_deadline(description, answer).await.expect(description)
}

/// Returns whether the seeds count `subject` as a member.
pub(crate) async fn confirm(asking: &LocalMember, subject: MemberId) -> bool {
    answer_to("a confirmed read", async || asking.confirm(subject).await).await
}

/// Returns the first change that satisfies the predicate.
pub(crate) async fn wait_for_change(
    changes: &mut Changes,
    description: &str,
    predicate: impl Fn(&ViewChange) -> bool,
) -> ViewChange {
    let found = async {
        loop {
            let change = changes.next().await.expect("the member is running");
            if predicate(&change) {
                return change;
            }
        }
    };
    with_deadline(description, found).await
}

/// Joins three members, and waits until each has a view of at least three.
async fn join_three(cluster: &TestCluster) -> [LocalMember; 3] {
    let members = [
        with_deadline("the first join", cluster.join().tag("role", "cache").into_future()).await.unwrap(),
        with_deadline("the second join", cluster.join().into_future()).await.unwrap(),
        with_deadline("the third join", cluster.join().into_future()).await.unwrap(),
    ];
    for member in &members {
        let mut changes = member.changes();
        if member.view().len() < 3 {
            wait_for_change(&mut changes, "a view of three members", |change| change.view.len() >= 3).await;
        }
    }
    members
}

pub(crate) fn id(member: &LocalMember) -> MemberId {
    member.id().expect("the member has an ID")
}

#[tokio::test(flavor = "multi_thread")]
async fn leave_is_departure_and_drop_is_death() {
    let cluster = TestCluster::start(3).await.unwrap();
    let [one, two, three] = join_three(&cluster).await;
    assert_eq!(one.view().get(id(&one)).unwrap().tags["role"], "cache");
    let mut changes = one.changes();
    let ids = [id(&two), id(&three)];
    with_deadline("leaving", two.leave()).await;
    let left =
        wait_for_change(&mut changes, "a departure", |change| change.event == ViewEvent::Left(ids[0])).await;
    assert_eq!(left.view.len(), 2);
    drop(three);
    let died =
        wait_for_change(&mut changes, "a death", |change| matches!(change.event, ViewEvent::Died(..))).await;
    assert_eq!(died.event, ViewEvent::Died(ids[1], Certainty::Refused));
    assert!(died.epoch > left.epoch);
    assert_eq!(
        died.to_string(),
        format!("epoch {}: {} died (refused); 1 member", died.epoch, ids[1].address)
    );
    assert_eq!((confirm(&one, ids[1]).await, confirm(&one, id(&one)).await), (false, true));
    let evidence = answer_to("the evidence", async || one.evidence(ids[1]).await)
        .await
        .expect("a recent death has evidence");
    assert_eq!((evidence.dead, evidence.epoch), (ids[1], died.epoch));
    assert!(evidence.seeds.len() >= 2, "{evidence:?}");
    let evidence_of_leaver = answer_to("the evidence request", async || one.evidence(ids[0]).await).await;
    assert!(evidence_of_leaver.is_none(), "a member that left has no evidence of death");
}

#[tokio::test(flavor = "multi_thread")]
async fn on_death_gets_evidence_and_skips_leaves() {
    let cluster = TestCluster::start(3).await.unwrap();
    let [one, two, three] = join_three(&cluster).await;
    let dead = id(&three);
    let mut fenced = Vec::new();
    let fencing = one.on_death(|member, evidence| {
        fenced.push((member, evidence.map(|evidence| evidence.dead)));
        one.clone().leave()
    });
    with_deadline("leaving", two.leave()).await;
    drop(three);
    with_deadline("the callback to run and leave", fencing).await;
    assert_eq!(fenced, [(dead, Some(dead))]);
}

#[tokio::test(flavor = "multi_thread")]
async fn on_death_waits_for_seeds_to_return() {
    let address = ports::free([127, 0, 0, 1].into(), 1).unwrap()[0].to_string();
    let data = tempfile::tempdir().unwrap();
    let start = || {
        with_deadline("a seed", coterie::seed(&address).seeds([&address]).data_dir(data.path()).into_future())
    };
    let join = || with_deadline("joining", coterie::join("127.0.0.1:0").seeds([&address]).into_future());
    let seed = start().await.unwrap();
    let other = join().await.unwrap();
    let one = join().await.unwrap();
    let dead = id(&other);
    let mut changes = one.changes();
    let mut fenced = Vec::new();
    let mut fencing = Box::pin(one.on_death(|member, evidence| {
        fenced.push((member, evidence.map(|evidence| evidence.dead)));
        one.clone().leave()
    }));
    drop(other);
    wait_for_change(&mut changes, "the death", |change| matches!(change.event, ViewEvent::Died(..))).await;
    seed.stop().await;
    tokio::select! {
        biased;
        () = &mut fencing => panic!("`on_death` returned without the evidence"),
        answer = one.evidence(dead) => assert!(matches!(answer, Err(Error::Unsure(_))), "{answer:?}"),
    }
    let _seed = start().await.unwrap();
    with_deadline("the callback to run and leave", fencing).await;
    assert_eq!(fenced, [(dead, Some(dead))]);
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_carry_origin_and_sequence() {
    let cluster = TestCluster::start(1).await.unwrap();
    let [one, two, three] = join_three(&cluster).await;
    let mut streams = [two.messages(), three.messages()];
    for word in ["hello", "again"] {
        with_deadline("the broadcast", one.broadcast(word)).await.unwrap();
    }
    for messages in &mut streams {
        let mut both = Vec::new();
        for _ in 0..2 {
            both.push(with_deadline("a message", messages.next()).await.unwrap());
        }
        // Delivery order is not guaranteed: a link that comes up between the two broadcasts delivers the second first.
        both.sort_by_key(|message| message.sequence);
        for (message, (sequence, word)) in both.iter().zip([(1, "hello"), (2, "again")]) {
            assert_eq!((message.origin, message.sequence), (id(&one), sequence));
            assert_eq!((&message.content[..], message.missed), (word.as_bytes(), 0));
        }
    }
    let long = one.broadcast(vec![0; (1 << 20) + 1]).await.unwrap_err();
    assert_eq!(long.to_string(), "cannot send a message of 1048577 bytes: the limit is 1048576 bytes");
}

#[tokio::test(flavor = "multi_thread")]
async fn member_receives_a_seeds_message_but_not_its_own() {
    let cluster = TestCluster::start(1).await.unwrap();
    let member = with_deadline("joining", cluster.join().into_future()).await.unwrap();
    let mut messages = member.messages();
    member.broadcast("own").await.unwrap();
    let seed = cluster.seeds[0].address().to_string();
    let observer = Observer::open(&Authenticator::default(), &seed).await.unwrap();
    observer.send(SessionMessage::Broadcast { content: "passed".into(), via: "test".to_owned() });
    let delivery = with_deadline("a message", messages.next()).await.unwrap();
    assert_eq!((delivery.origin, delivery.content), (id(&member), "passed".into()));
}

/// The burst is longer than the channel between the peer and the streams.
#[tokio::test(flavor = "multi_thread")]
async fn burst_before_a_leave_arrives_without_a_notice() {
    let cluster = TestCluster::start(1).await.unwrap();
    let [one, two, _three] = join_three(&cluster).await;
    let mut messages = two.messages();
    let send = async |count| {
        for _ in 0..count {
            with_deadline("a broadcast", one.broadcast("burst")).await.unwrap();
        }
    };
    let mut progress = two.messages();
    send(1_450).await;
    // A leave waits only 5 s for a confirmation, and a receiver on a busy machine can fall further behind.
    while with_deadline("a message", progress.next()).await.unwrap().sequence < 1_450 {}
    send(50).await;
    with_deadline("the leave", one.leave()).await;
    let mut sequences = Vec::new();
    while sequences.len() < 1_500 {
        sequences
            .push(with_deadline("a message", messages.next_or_missed()).await.unwrap().unwrap().sequence);
    }
    sequences.sort_unstable();
    assert!(sequences.into_iter().eq(1..=1_500));
}

/// The senders keep the member's queue of broadcasts full.
#[tokio::test(flavor = "multi_thread")]
async fn leave_ends_while_other_tasks_keep_broadcasting() {
    let cluster = TestCluster::start(1).await.unwrap();
    let member = with_deadline("joining", cluster.join().into_future()).await.unwrap();
    let mut senders = tokio::task::JoinSet::new();
    for _ in 0..2 {
        let member = member.clone();
        let (started, start) = tokio::sync::oneshot::channel();
        senders.spawn(async move {
            member.broadcast("first").await.unwrap();
            started.send(()).unwrap();
            while member.broadcast("more").await.is_ok() {}
        });
        with_deadline("a sender", start).await.unwrap();
    }
    with_deadline("the leave", member.leave()).await;
    with_deadline("an error for each sender", senders.join_all()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tag_update_has_one_epoch_everywhere() {
    let cluster = TestCluster::start(3).await.unwrap();
    let [one, two, three] = join_three(&cluster).await;
    let mut changes = three.changes();
    let me = id(&one);
    let epoch = with_deadline("other tags", one.set_tags([("role", "store"), ("zone", "b")])).await.unwrap();
    let update = |change: &ViewChange| matches!(&change.event, ViewEvent::Updated(member) if member.id == me);
    let seen = wait_for_change(&mut changes, "other tags", update).await;
    let tags: Vec<_> = seen.view.get(me).unwrap().tags.clone().into_iter().collect();
    assert_eq!((seen.epoch, tags.len(), &*tags[1].1), (epoch, 2, "b"));
    assert_eq!(
        with_deadline("the same tags", one.set_tags([("zone", "b"), ("role", "store")])).await,
        Ok(epoch)
    );
    let long = two.set_tags([("a", "b".repeat(20_000))]).await.unwrap_err();
    assert!(matches!(long, Error::TooLong { what: "tags", .. }), "{long}");
}

/// A report triggers a probe. The member answers, so it stays.
#[tokio::test(flavor = "multi_thread")]
async fn reported_live_member_stays() {
    let cluster = TestCluster::start(3).await.unwrap();
    let log = tempfile::tempdir().unwrap();
    let file = log.path().join("member.log");
    let reporter = cluster.join().log_file(file.to_str().unwrap());
    let one = with_deadline("a member with a log", reporter.into_future()).await.unwrap();
    let [two, ..] = join_three(&cluster).await;
    let mut changes = one.changes();
    if one.view().get(id(&two)).is_none() {
        wait_for_change(&mut changes, "the other member", |change| change.view.get(id(&two)).is_some()).await;
    }
    one.report(id(&two), "answers no query").await.unwrap();
    let wait = async {
        let logged = || std::fs::read_to_string(&file).unwrap();
        while !logged().contains("SUSPICION_DROPPED") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        logged()
    };
    let logged = with_deadline("the end of the suspicion", wait).await;
    assert!(logged.contains("why=\"answers no query\"") && logged.contains("cause=complaint"), "{logged}");
    assert!(confirm(&one, id(&two)).await);
    let unknown = MemberId { incarnation: coterie::Incarnation(9_999), ..id(&two) };
    assert_eq!(one.report(unknown, "gone").await, Err(Error::NotMember(unknown)));
}

/// With two of three seeds gone, no seed can notify the member of a removal. Its lease expires locally.
#[tokio::test(flavor = "multi_thread")]
async fn lease_expires_without_quorum() {
    let mut cluster = TestCluster::start_with_leases(3, Duration::from_secs(1)).await.unwrap();
    let member = with_deadline("joining", cluster.join().into_future()).await.unwrap();
    wait_until("a lease", || member.is_active()).await;
    let first = member.active_until();
    wait_until("a renewed lease", || member.active_until() > first).await;
    cluster.seeds.truncate(1);
    wait_until("the lease to expire", || !member.is_active()).await;
    assert_eq!(member.id(), first.map(|(id, _)| id), "the member keeps its ID");
    let default = TestCluster::start(1).await.unwrap();
    let member = with_deadline("joining", default.join().into_future()).await.unwrap();
    assert!(!member.is_active(), "the first check only asks for a lease");
    wait_until("a lease of seeds without options", || member.is_active()).await;
}

/// Dropping a node must also stop its event log's thread and close its log file.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn drop_closes_files() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    let is_open = || {
        let mut descriptors = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        descriptors
            .any(|open| std::fs::read_link(open.path()).is_ok_and(|it| it.starts_with(directory.path())))
    };
    let free = ports::free([127, 0, 0, 1].into(), 1).unwrap()[0].to_string();
    let seed = coterie::seed(&free).seeds([&free]).data_dir(file("data")).log_file(file("seed.log"));
    let seed = with_deadline("a seed", seed.into_future()).await.unwrap();
    let member = coterie::join("127.0.0.1:0").seeds([&free]).log_file(file("member.log"));
    let member = with_deadline("a member", member.into_future()).await.unwrap();
    assert!(is_open());
    drop((member, seed));
    wait_until("all files to be closed", || !is_open()).await;
}

/// The member runs on its own thread. This test blocks its only thread for longer than the failure timeout.
#[tokio::test]
async fn blocked_application_thread_keeps_membership() {
    let cluster = TestCluster::start(1).await.unwrap();
    let [one, two, three] = join_three(&cluster).await;
    let before = id(&one);
    let mut changes = two.changes();
    let (_silent, nothing) = std::sync::mpsc::channel::<()>();
    assert!(nothing.recv_timeout(Duration::from_secs(6)).is_err());
    three.leave().await;
    let next = with_deadline("the next change", changes.next()).await.unwrap();
    assert!(matches!(next.event, ViewEvent::Left(_)), "{next}");
    assert_eq!(id(&one), before);
}

#[tokio::test]
async fn invalid_join_options_return_errors() {
    let wrong = |address: &str| coterie::join(address).seeds(["127.0.0.1:1"]).into_future();
    assert_eq!(wrong("10.0.0.7").await.unwrap_err().to_string(), "\"10.0.0.7\" is not `ip:port`");
    let unknown = coterie::join("127.0.0.1:0").seeds(["127.0.0.1:1"]).timeout(Duration::from_millis(200));
    let late = with_deadline("the join to time out", unknown.into_future()).await.unwrap_err();
    assert!(
        matches!(&late, Error::NotAdmitted(reason) if reason.starts_with("failed to join within 200ms")),
        "{late}"
    );
    let two = coterie::join("127.0.0.1:0").seeds(["127.0.0.1"]).await.unwrap_err();
    assert!(matches!(two, Error::Usage(_)), "{two}");
}
