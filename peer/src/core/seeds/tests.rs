//! Tests of which seeds a peer connects to, and in which order.

use super::*;
use coterie_common::{Address, LocalHealth, Version};

fn at(ms: u64) -> Instant {
    Instant::START + Duration::from_millis(ms)
}

/// Returns five unconnected seeds and a context at the start time.
fn five_seeds() -> (SeedSessions, Context) {
    let seeds = (1..=5).map(|n| format!("10.0.0.{n}:1")).collect();
    let config = Config { seeds, ..Config::default() };
    let mut cx = Context::new(Address::new([127, 0, 0, 1].into(), 1), config.clone(), [1; 32]);
    let sessions = SeedSessions::new(&config, &mut cx.rng);
    (sessions, cx)
}

/// Polls the sessions at `ms` and returns the effects.
fn poll(sessions: &mut SeedSessions, cx: &mut Context, ms: u64) -> Vec<Effect> {
    cx.begin_step(at(ms));
    sessions.poll(cx, None, LocalHealth::HEALTHY);
    cx.take_effects()
}

/// Opens a session on which the seed states the latest cluster version.
fn open(sessions: &mut SeedSessions, cx: &mut Context, seed: SeedSlot) {
    sessions.handle_opened(cx, seed);
    sessions.set_cluster_version(cx, seed, Version::LATEST);
    cx.take_effects();
}

fn opened(effects: &[Effect]) -> Vec<SeedSlot> {
    let seed = |effect: &Effect| match effect {
        Effect::OpenSession { seed, .. } => Some(*seed),
        _ => None,
    };
    effects.iter().filter_map(seed).collect()
}

#[test]
fn opens_majority_and_replaces_lost_session() {
    let (mut sessions, mut cx) = five_seeds();
    let first = opened(&poll(&mut sessions, &mut cx, 0));
    assert_eq!(first.len(), 3);
    sessions.handle_lost(&mut cx, first[0], "is gone".to_owned());
    let next = opened(&poll(&mut sessions, &mut cx, 1));
    assert!(next.len() == 1 && next[0] != first[0], "{next:?}");
}

#[test]
fn registration_fails_over_to_another_seed() {
    let (mut sessions, mut cx) = five_seeds();
    let cluster = ClusterId([1; 16]);
    for seed in opened(&poll(&mut sessions, &mut cx, 0)) {
        open(&mut sessions, &mut cx, seed);
        assert_eq!(sessions.poll_registration(&cx, None), None, "no majority has named a cluster");
        assert!(!sessions.handle_cluster_id(
            &mut cx,
            None,
            seed,
            SeedCluster { id: cluster, is_successor: false }
        ));
    }
    let first = sessions.poll_registration(&cx, None).unwrap();
    assert_eq!(sessions.poll_registration(&cx, None), None);
    sessions.handle_lost(&mut cx, first, "is gone".to_owned());
    assert_eq!(sessions.poll_registration(&cx, None), None, "two of five are not a majority");
    for seed in opened(&poll(&mut sessions, &mut cx, 1)) {
        open(&mut sessions, &mut cx, seed);
        assert!(!sessions.handle_cluster_id(
            &mut cx,
            None,
            seed,
            SeedCluster { id: cluster, is_successor: false }
        ));
    }
    let second = sessions.poll_registration(&cx, None).unwrap();
    assert_ne!(first, second);
    let admits = true;
    assert!(sessions.handle_registration_answer(second, admits));
    assert!(!sessions.handle_registration_answer(second, admits), "no attempt is in flight");
}

#[test]
fn sessions_follow_seed_list_changes() {
    let (mut sessions, mut cx) = five_seeds();
    let first = opened(&poll(&mut sessions, &mut cx, 0));
    first.iter().for_each(|seed| open(&mut sessions, &mut cx, *seed));
    let mut list: Vec<String> = sessions.slots.names.clone();
    list.push("10.0.0.6:1".to_owned());
    sessions.handle_seed_list(&mut cx, 7, &list);
    cx.take_effects();
    assert_eq!((sessions.quorum(), opened(&poll(&mut sessions, &mut cx, 1)).len()), (4, 1));
    list.retain(|name| name != sessions.name_of(first[0]));
    sessions.handle_seed_list(&mut cx, 8, &list);
    assert!(cx.take_effects().contains(&Effect::CloseSession(first[0])));
    assert_eq!(sessions.quorum(), 3);
    assert!(!opened(&poll(&mut sessions, &mut cx, 10_000)).contains(&first[0]));
    sessions.handle_seed_list(&mut cx, 7, &[]);
    assert_eq!(sessions.quorum(), 3, "an older list is ignored");
}

/// The peer holds a short-lived list whose seeds are all gone, so only a former seed can send the newer list.
#[test]
fn dials_former_seeds_when_current_fail() {
    let (mut sessions, mut cx) = five_seeds();
    let first = opened(&poll(&mut sessions, &mut cx, 0));
    first.iter().for_each(|seed| open(&mut sessions, &mut cx, *seed));
    let former = first[0];
    let current = [first[1], first[2]];
    let list: Vec<String> = current.iter().map(|seed| sessions.name_of(*seed).to_owned()).collect();
    sessions.handle_seed_list(&mut cx, 7, &list);
    cx.take_effects();
    // A seed that names no cluster would count as failed.
    let own = SeedCluster { id: ClusterId([1; 16]), is_successor: false };
    for seed in current {
        sessions.handle_frame(&cx, seed);
        let _ = sessions.handle_cluster_id(&mut cx, Some(own.id), seed, own);
    }
    sessions.handle_lost(&mut cx, current[0], "is gone".to_owned());
    let while_one_answers = opened(&poll(&mut sessions, &mut cx, 60_000));
    assert_eq!(while_one_answers, [current[0]]);
    sessions.handle_lost(&mut cx, current[0], "is gone".to_owned());
    sessions.handle_lost(&mut cx, current[1], "is gone".to_owned());
    // Two sessions are wanted. The current seeds go first, and the former ones follow when those fail again.
    let mut dialled = Vec::new();
    for seconds in 61..70 {
        for seed in opened(&poll(&mut sessions, &mut cx, seconds * 1_000)) {
            dialled.push(seed);
            sessions.handle_lost(&mut cx, seed, "is gone".to_owned());
        }
    }
    assert_eq!(dialled[..2].iter().filter(|seed| current.contains(seed)).count(), 2, "{dialled:?}");
    assert!(dialled.contains(&former), "{dialled:?}");
    open(&mut sessions, &mut cx, former);
    open(&mut sessions, &mut cx, current[0]);
    sessions.handle_frame(&cx, current[0]);
    let _ = sessions.handle_cluster_id(&mut cx, Some(own.id), current[0], own);
    let effects = poll(&mut sessions, &mut cx, 71_000);
    assert!(
        effects.contains(&Effect::CloseSession(former)),
        "the former seed is no longer needed: {effects:?}"
    );
}

#[test]
fn silent_session_is_pinged_then_closed() {
    let (mut sessions, mut cx) = five_seeds();
    let seed = opened(&poll(&mut sessions, &mut cx, 0))[0];
    open(&mut sessions, &mut cx, seed);
    assert!(!sessions.handle_cluster_id(
        &mut cx,
        None,
        seed,
        SeedCluster { id: ClusterId([1; 16]), is_successor: false }
    ));
    // The nonce encodes the send time.
    let ping =
        |millis: u64| Effect::SendToSeed { seed, message: Message::Ping { nonce: millis * 1_000_000 } };
    assert_eq!(poll(&mut sessions, &mut cx, 1), [ping(1)], "the first ping is immediate");
    assert_eq!(poll(&mut sessions, &mut cx, 1000), []);
    assert_eq!(poll(&mut sessions, &mut cx, 1001), [ping(1001)]);
    sessions.send(&mut cx, seed, Message::Ping { nonce: 7 });
    let effects = cx.take_effects();
    assert_eq!(effects.len(), 1);
    assert_eq!(poll(&mut sessions, &mut cx, 2001), [ping(2001)], "other messages do not delay the ping");
    let closed = poll(&mut sessions, &mut cx, 3000);
    assert!(closed.contains(&Effect::CloseSession(seed)), "{closed:?}");
}

/// No current seed belongs to the new cluster, but the seeds of the initial list do.
#[test]
fn follows_cluster_of_initial_seed_list() {
    let (mut sessions, mut cx) = five_seeds();
    let own = ClusterId([1; 16]);
    let other = ClusterId([2; 16]);
    sessions.handle_seed_list(&mut cx, 9, &["10.0.9.1:1".to_owned()]);
    for index in 0..3 {
        open(&mut sessions, &mut cx, SeedSlot(index));
        assert!(sessions.handle_cluster_id(
            &mut cx,
            Some(own),
            SeedSlot(index),
            SeedCluster { id: other, is_successor: false }
        ));
    }
    let followed = sessions.to_follow(at(60_000), own);
    assert!(followed.is_none(), "the claims have expired");
    let effects = cx.take_effects();
    assert!(!effects.is_empty(), "the new list and the other cluster are reported");
    cx.begin_step(at(60_000));
    for index in 0..3 {
        assert!(sessions.handle_cluster_id(
            &mut cx,
            Some(own),
            SeedSlot(index),
            SeedCluster { id: other, is_successor: false }
        ));
    }
    assert_eq!(sessions.to_follow(at(60_000), own).map(|followed| followed.cluster), Some(other));
}

/// A faulty seed may announce new names forever.
#[test]
fn seed_table_is_bounded() {
    let (mut sessions, mut cx) = five_seeds();
    for since in 1..=1_000_u64 {
        sessions.handle_seed_list(&mut cx, since, &[format!("10.0.1.1:{since}"), "10.0.0.3:1".to_owned()]);
        sessions.verify();
    }
    assert_eq!(sessions.names_in_use(), ["10.0.0.3:1", "10.0.1.1:1000"]);
}

#[test]
fn reused_slot_keeps_nothing_of_its_former_seed() {
    let (mut sessions, mut cx) = five_seeds();
    let (first_added, own) = (SeedSlot(5), Incarnation(7));
    let mut since = 0;
    let mut announce = |sessions: &mut SeedSessions, cx: &mut Context| {
        since += 1;
        sessions.handle_seed_list(cx, since, &[format!("10.0.1.1:{since}")]);
    };
    announce(&mut sessions, &mut cx);
    let by = coterie_common::wire::message::SeedId(9);
    let time = Duration::from_secs(60);
    let lease = coterie_common::wire::message::Lease {
        nonce: 0,
        time,
        granted: Some(own),
        by,
        voters: vec![[by].into()],
    };
    sessions.leases.record(at(0), first_added, lease, own);
    sessions.clusters.record_claim(at(0), first_added, ClusterId([1; 16]), None);
    sessions.reasons.record(first_added, "refused the connection".to_owned());
    assert_eq!(sessions.registration.record_final_rejection(first_added), 1);
    while sessions.slots.names[first_added.0] == "10.0.1.1:1" {
        assert_eq!((sessions.leases.count(at(0)), sessions.cluster_of(first_added).is_some()), (1, true));
        announce(&mut sessions, &mut cx);
    }
    assert_eq!((sessions.leases.count(at(0)), sessions.cluster_of(first_added)), (0, None));
    assert_eq!(sessions.reasons.describe(&sessions.slots, |_| None), "");
    assert_eq!(sessions.registration.record_final_rejection(SeedSlot(0)), 1);
}

#[test]
#[should_panic(expected = "whose session is not open")]
fn registration_without_session_breaks_an_invariant() {
    let (mut sessions, cx) = five_seeds();
    sessions.registration.begin(cx.now, SeedSlot(0));
    sessions.verify();
}
