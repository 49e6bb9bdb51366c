//! The library's member API, on real sockets.

use std::future::Future;
use std::time::Duration;

use coterie::testing::TestCluster;
use coterie::{Certainty, Changes, Error, LocalMember, MemberId, ViewChange, ViewEvent};
use coterie_common::net::ports;
use tokio::time::timeout;

pub(crate) const DEADLINE: Duration = Duration::from_secs(30);

pub(crate) async fn soon<T>(what: &str, work: impl Future<Output = T>) -> T {
    timeout(DEADLINE, work).await.unwrap_or_else(|_| panic!("{what}: not within {DEADLINE:?}"))
}

/// Returns the first change that satisfies the predicate.
pub(crate) async fn find(changes: &mut Changes, what: &str, is: impl Fn(&ViewChange) -> bool) -> ViewChange {
    let found = async {
        loop {
            let change = changes.next().await.expect("the member is running");
            if is(&change) {
                return change;
            }
        }
    };
    soon(what, found).await
}

pub(crate) async fn three(cluster: &TestCluster) -> [LocalMember; 3] {
    let members = [
        soon("the first join", cluster.join().tag("role", "cache").into_future()).await.unwrap(),
        soon("the second join", cluster.join().into_future()).await.unwrap(),
        soon("the third join", cluster.join().into_future()).await.unwrap(),
    ];
    for member in &members {
        let mut changes = member.changes();
        if member.view().len() < 3 {
            find(&mut changes, "a view of three members", |change| change.view.len() >= 3).await;
        }
    }
    members
}

pub(crate) fn id(member: &LocalMember) -> MemberId {
    member.id().expect("the member has an ID")
}

#[tokio::test(flavor = "multi_thread")]
async fn who_leaves_has_left_and_who_is_dropped_is_dead() {
    let cluster = TestCluster::start(3).await.unwrap();
    let [one, two, three] = three(&cluster).await;
    assert_eq!(one.view().get(id(&one)).unwrap().tags["role"], "cache");
    let mut changes = one.changes();
    let ids = [id(&two), id(&three)];
    soon("leaving", two.leave()).await;
    let left = find(&mut changes, "a departure", |change| change.event == ViewEvent::Left(ids[0])).await;
    assert_eq!(left.view.len(), 2);
    drop(three);
    let died = find(&mut changes, "a death", |change| matches!(change.event, ViewEvent::Died(..))).await;
    assert_eq!(died.event, ViewEvent::Died(ids[1], Certainty::Refused));
    assert!(died.epoch > left.epoch);
    assert_eq!(
        died.to_string(),
        format!("epoch {}: {} died (refused); 1 member", died.epoch, ids[1].address)
    );
    let asked = |id| soon("an answer", one.confirm(id));
    assert_eq!((asked(ids[1]).await, asked(id(&one)).await), (Ok(false), Ok(true)));
    let evidence =
        soon("the evidence", one.evidence(ids[1])).await.unwrap().expect("a recent death has evidence");
    assert_eq!((evidence.dead, evidence.epoch), (ids[1], died.epoch));
    assert!(evidence.seeds.len() >= 2, "{evidence:?}");
    let of_who_left = soon("the evidence request", one.evidence(ids[0])).await;
    assert!(of_who_left.unwrap().is_none(), "a member that left has no evidence of death");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_function_is_called_for_who_dies_with_the_evidence_and_not_for_who_leaves() {
    let cluster = TestCluster::start(3).await.unwrap();
    let [one, two, three] = three(&cluster).await;
    let dead = id(&three);
    let mut fenced = Vec::new();
    let fencing = one.on_death(|life, evidence| {
        fenced.push((life, evidence.map(|evidence| evidence.dead)));
        one.clone().leave()
    });
    soon("leaving", two.leave()).await;
    drop(three);
    soon("the callback to run and leave", fencing).await;
    assert_eq!(fenced, [(dead, Some(dead))]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_death_whose_evidence_cannot_be_had_waits_until_the_seeds_are_back() {
    let address = ports::free([127, 0, 0, 1].into(), 1).unwrap()[0].to_string();
    let data = tempfile::tempdir().unwrap();
    let start =
        || soon("a seed", coterie::seed(&address).seeds([&address]).data_dir(data.path()).into_future());
    let join = || soon("joining", coterie::join("127.0.0.1:0").seeds([&address]).into_future());
    let seed = start().await.unwrap();
    let other = join().await.unwrap();
    let one = join().await.unwrap();
    let dead = id(&other);
    let mut changes = one.changes();
    let mut fenced = Vec::new();
    let mut fencing = Box::pin(one.on_death(|life, evidence| {
        fenced.push((life, evidence.map(|evidence| evidence.dead)));
        one.clone().leave()
    }));
    drop(other);
    find(&mut changes, "the death", |change| matches!(change.event, ViewEvent::Died(..))).await;
    seed.stop().await;
    tokio::select! {
        biased;
        () = &mut fencing => panic!("`on_death` returned without the evidence"),
        asked = one.evidence(dead) => assert!(matches!(asked, Err(Error::Unsure(_))), "{asked:?}"),
    }
    let _seed = start().await.unwrap();
    soon("the callback to run and leave", fencing).await;
    assert_eq!(fenced, [(dead, Some(dead))]);
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_come_once_with_who_said_them_and_their_number() {
    let cluster = TestCluster::start(1).await.unwrap();
    let [one, two, three] = three(&cluster).await;
    let mut heard = [two.messages(), three.messages()];
    for word in ["hello", "again"] {
        soon("the broadcast", one.broadcast(word)).await.unwrap();
    }
    for messages in &mut heard {
        let mut both = Vec::new();
        for _ in 0..2 {
            both.push(soon("a message", messages.next()).await.unwrap());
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
async fn tags_change_for_everybody_under_one_epoch() {
    let cluster = TestCluster::start(3).await.unwrap();
    let [one, two, three] = three(&cluster).await;
    let mut changes = three.changes();
    let me = id(&one);
    let epoch = soon("other tags", one.set_tags([("role", "store"), ("zone", "b")])).await.unwrap();
    let update = |change: &ViewChange| matches!(&change.event, ViewEvent::Updated(member) if member.id == me);
    let seen = find(&mut changes, "other tags", update).await;
    let tags: Vec<_> = seen.view.get(me).unwrap().tags.clone().into_iter().collect();
    assert_eq!((seen.epoch, tags.len(), &*tags[1].1), (epoch, 2, "b"));
    assert_eq!(soon("the same tags", one.set_tags([("zone", "b"), ("role", "store")])).await, Ok(epoch));
    let long = two.set_tags([("a", "b".repeat(20_000))]).await.unwrap_err();
    assert!(matches!(long, Error::TooLong { what: "tags", .. }), "{long}");
}

/// A report triggers a probe. The member answers, so it stays.
#[tokio::test(flavor = "multi_thread")]
async fn nobody_dies_of_a_complaint() {
    let cluster = TestCluster::start(3).await.unwrap();
    let log = tempfile::tempdir().unwrap();
    let file = log.path().join("member.log");
    let complains = cluster.join().log_file(file.to_str().unwrap());
    let one = soon("a member with a log", complains.into_future()).await.unwrap();
    let [two, ..] = three(&cluster).await;
    let mut changes = one.changes();
    if one.view().get(id(&two)).is_none() {
        find(&mut changes, "the other member", |change| change.view.get(id(&two)).is_some()).await;
    }
    one.report(id(&two), "answers no query").await.unwrap();
    let wait = async {
        let told = || std::fs::read_to_string(&file).unwrap();
        while !told().contains("SUSPICION_DROPPED") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        told()
    };
    let told = soon("the end of the suspicion", wait).await;
    assert!(told.contains("why=\"answers no query\"") && told.contains("cause=complaint"), "{told}");
    assert_eq!(soon("an answer", one.confirm(id(&two))).await, Ok(true));
    let nobody = MemberId { incarnation: coterie::Incarnation(9_999), ..id(&two) };
    assert_eq!(one.report(nobody, "gone").await, Err(Error::NotMember(nobody)));
}

/// With two of three seeds gone, no seed can notify the member of a removal. Its lease expires locally.
#[tokio::test(flavor = "multi_thread")]
async fn who_loses_the_seeds_knows_by_itself_when_it_may_have_been_removed() {
    let mut cluster = TestCluster::start_with_leases(3, Duration::from_secs(1)).await.unwrap();
    let member = soon("joining", cluster.join().into_future()).await.unwrap();
    let until = async |active: bool| {
        while member.is_active() != active {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    soon("a lease", until(true)).await;
    let first = member.active_until();
    soon("a renewed lease", async {
        while member.active_until() <= first {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    cluster.seeds.truncate(1);
    soon("the lease to expire", until(false)).await;
    assert_eq!(member.id(), first.map(|(id, _)| id), "the member keeps its ID");
    let without = TestCluster::start(1).await.unwrap();
    let member = soon("joining", without.join().into_future()).await.unwrap();
    assert!(!member.is_active(), "these seeds grant no leases");
}

/// Dropping a node must also stop its event log's thread and close its log file.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn who_is_dropped_leaves_no_file_open() {
    let place = tempfile::tempdir().unwrap();
    let file = |name: &str| place.path().join(name).to_str().unwrap().to_owned();
    let is_open = || {
        let mut descriptors = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        descriptors.any(|open| std::fs::read_link(open.path()).is_ok_and(|it| it.starts_with(place.path())))
    };
    let free = ports::free([127, 0, 0, 1].into(), 1).unwrap()[0].to_string();
    let seed = coterie::seed(&free).seeds([&free]).data_dir(file("data")).log_file(file("seed.log"));
    let seed = soon("a seed", seed.into_future()).await.unwrap();
    let member = coterie::join("127.0.0.1:0").seeds([&free]).log_file(file("member.log"));
    let member = soon("a member", member.into_future()).await.unwrap();
    assert!(is_open());
    drop((member, seed));
    let closing = async {
        while is_open() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    soon("all files to be closed", closing).await;
}

/// The member runs on its own thread. This test blocks its only thread for longer than the failure timeout.
#[tokio::test]
async fn a_handler_that_blocks_harms_nobody() {
    let cluster = TestCluster::start(1).await.unwrap();
    let [one, two, three] = three(&cluster).await;
    let before = id(&one);
    let mut changes = two.changes();
    let (_silent, nothing) = std::sync::mpsc::channel::<()>();
    assert!(nothing.recv_timeout(Duration::from_secs(6)).is_err());
    three.leave().await;
    let next = soon("the next change", changes.next()).await.unwrap();
    assert!(matches!(next.event, ViewEvent::Left(_)), "{next}");
    assert_eq!(id(&one), before);
}

#[tokio::test]
async fn what_cannot_be_meant_is_named() {
    let wrong = |address: &str| coterie::join(address).seeds(["127.0.0.1:1"]).into_future();
    assert_eq!(wrong("10.0.0.7").await.unwrap_err().to_string(), "\"10.0.0.7\" is not `ip:port`");
    let nobody = coterie::join("127.0.0.1:0").seeds(["127.0.0.1:1"]).timeout(Duration::from_millis(200));
    let late = soon("the join to time out", nobody.into_future()).await.unwrap_err();
    assert!(
        matches!(&late, Error::NotAdmitted(why) if why.starts_with("failed to join within 200ms")),
        "{late}"
    );
    let two = coterie::join("127.0.0.1:0").seeds(["127.0.0.1"]).await.unwrap_err();
    assert!(matches!(two, Error::Usage(_)), "{two}");
}
