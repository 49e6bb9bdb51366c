//! Tests of which seeds a peer connects to, and in which order.

use super::*;
use coterie_common::{Address, LocalHealth};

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
fn settle(sessions: &mut SeedSessions, cx: &mut Context, ms: u64) -> Vec<Effect> {
    cx.begin(at(ms));
    sessions.settle(cx, None, LocalHealth::WELL);
    cx.take_effects()
}

fn opened(effects: &[Effect]) -> Vec<SeedSlot> {
    let seed = |effect: &Effect| match effect {
        Effect::OpenSession { seed, .. } => Some(*seed),
        _ => None,
    };
    effects.iter().filter_map(seed).collect()
}

#[test]
fn a_majority_of_the_seeds_is_opened_and_a_lost_one_replaced_by_another() {
    let (mut sessions, mut cx) = five_seeds();
    let first = opened(&settle(&mut sessions, &mut cx, 0));
    assert_eq!(first.len(), 3);
    sessions.lost(&mut cx, first[0], "is gone".to_owned());
    let next = opened(&settle(&mut sessions, &mut cx, 1));
    assert!(next.len() == 1 && next[0] != first[0], "{next:?}");
}

#[test]
fn a_registration_is_asked_of_one_seed_and_passes_to_another_when_it_goes_down() {
    let (mut sessions, mut cx) = five_seeds();
    let cluster = ClusterId([1; 16]);
    for seed in opened(&settle(&mut sessions, &mut cx, 0)) {
        sessions.opened(&cx, seed);
        assert_eq!(sessions.registration_due(&cx, None), None, "no majority has named a cluster");
        assert!(!sessions.greeted_by(&mut cx, None, seed, (cluster, false)));
    }
    let first = sessions.registration_due(&cx, None).unwrap();
    assert_eq!(sessions.registration_due(&cx, None), None);
    sessions.lost(&mut cx, first, "is gone".to_owned());
    assert_eq!(sessions.registration_due(&cx, None), None, "two of five are not a majority");
    for seed in opened(&settle(&mut sessions, &mut cx, 1)) {
        sessions.opened(&cx, seed);
        assert!(!sessions.greeted_by(&mut cx, None, seed, (cluster, false)));
    }
    let second = sessions.registration_due(&cx, None).unwrap();
    assert_ne!(first, second);
    assert!(sessions.registration_answered(second, true));
    assert!(!sessions.registration_answered(second, true), "no attempt is in flight");
}

#[test]
fn a_seed_that_was_removed_gives_its_session_to_one_that_was_added() {
    let (mut sessions, mut cx) = five_seeds();
    let first = opened(&settle(&mut sessions, &mut cx, 0));
    first.iter().for_each(|seed| sessions.opened(&cx, *seed));
    let mut list: Vec<String> = sessions.slots.names.clone();
    list.push("10.0.0.6:1".to_owned());
    sessions.follow_list(&mut cx, 7, &list);
    cx.take_effects();
    assert_eq!((sessions.quorum(), opened(&settle(&mut sessions, &mut cx, 1)).len()), (4, 1));
    list.retain(|name| name != sessions.name_of(first[0]));
    sessions.follow_list(&mut cx, 8, &list);
    assert!(cx.take_effects().contains(&Effect::CloseSession(first[0])));
    assert_eq!(sessions.quorum(), 3);
    assert!(!opened(&settle(&mut sessions, &mut cx, 10_000)).contains(&first[0]));
    sessions.follow_list(&mut cx, 7, &[]);
    assert_eq!(sessions.quorum(), 3, "an older list is ignored");
}

/// The peer holds a short-lived list whose seeds are all gone, so only a former seed can send the newer list.
#[test]
fn former_seeds_are_asked_while_none_of_those_in_force_answers() {
    let (mut sessions, mut cx) = five_seeds();
    let first = opened(&settle(&mut sessions, &mut cx, 0));
    first.iter().for_each(|seed| sessions.opened(&cx, *seed));
    let former = first[0];
    let in_force = [first[1], first[2]];
    let list: Vec<String> = in_force.iter().map(|seed| sessions.name_of(*seed).to_owned()).collect();
    sessions.follow_list(&mut cx, 7, &list);
    cx.take_effects();
    in_force.iter().for_each(|seed| sessions.heard(&cx, *seed));
    sessions.lost(&mut cx, in_force[0], "is gone".to_owned());
    let while_one_answers = opened(&settle(&mut sessions, &mut cx, 60_000));
    assert_eq!(while_one_answers, [in_force[0]]);
    sessions.lost(&mut cx, in_force[0], "is gone".to_owned());
    sessions.lost(&mut cx, in_force[1], "is gone".to_owned());
    // Two sessions are wanted. The current seeds go first, and the former ones follow when those fail again.
    let mut asked = Vec::new();
    for seconds in 61..70 {
        for seed in opened(&settle(&mut sessions, &mut cx, seconds * 1_000)) {
            asked.push(seed);
            sessions.lost(&mut cx, seed, "is gone".to_owned());
        }
    }
    assert_eq!(asked[..2].iter().filter(|seed| in_force.contains(seed)).count(), 2, "{asked:?}");
    assert!(asked.contains(&former), "{asked:?}");
    sessions.opened(&cx, former);
    sessions.opened(&cx, in_force[0]);
    sessions.heard(&cx, in_force[0]);
    let effects = settle(&mut sessions, &mut cx, 71_000);
    assert!(
        effects.contains(&Effect::CloseSession(former)),
        "the former seed is no longer needed: {effects:?}"
    );
}

#[test]
fn a_quiet_session_is_pinged_and_a_silent_one_closed() {
    let (mut sessions, mut cx) = five_seeds();
    let seed = opened(&settle(&mut sessions, &mut cx, 0))[0];
    sessions.opened(&cx, seed);
    assert!(!sessions.greeted_by(&mut cx, None, seed, (ClusterId([1; 16]), false)));
    // The nonce encodes the send time.
    let ping = |millis: u64| Effect::Tell { seed, message: Message::Ping { nonce: millis * 1_000_000 } };
    assert_eq!(settle(&mut sessions, &mut cx, 1), [ping(1)], "the first ping is immediate");
    assert_eq!(settle(&mut sessions, &mut cx, 1000), []);
    assert_eq!(settle(&mut sessions, &mut cx, 1001), [ping(1001)]);
    sessions.tell(&mut cx, seed, Message::Ping { nonce: 7 });
    let told = cx.take_effects();
    assert_eq!(told.len(), 1);
    assert_eq!(settle(&mut sessions, &mut cx, 2001), [ping(2001)], "other messages do not delay the ping");
    let closed = settle(&mut sessions, &mut cx, 3000);
    assert!(closed.contains(&Effect::CloseSession(seed)), "{closed:?}");
}

/// No current seed belongs to the new cluster, but the seeds of the initial list do.
#[test]
fn a_peer_follows_its_own_list_where_those_in_force_are_away() {
    let (mut sessions, mut cx) = five_seeds();
    let own = ClusterId([1; 16]);
    let other = ClusterId([2; 16]);
    sessions.follow_list(&mut cx, 9, &["10.0.9.1:1".to_owned()]);
    for place in 0..3 {
        sessions.opened(&cx, SeedSlot(place));
        assert!(sessions.greeted_by(&mut cx, Some(own), SeedSlot(place), (other, false)));
    }
    let followed = sessions.to_follow(at(60_000), own);
    assert!(followed.is_none(), "the claims have expired");
    let told = cx.take_effects();
    assert!(!told.is_empty(), "the new list and the other cluster are reported");
    cx.begin(at(60_000));
    for place in 0..3 {
        assert!(sessions.greeted_by(&mut cx, Some(own), SeedSlot(place), (other, false)));
    }
    assert_eq!(sessions.to_follow(at(60_000), own).map(|followed| followed.cluster), Some(other));
}

/// A faulty seed may announce new names forever.
#[test]
fn of_very_many_names_of_seeds_only_so_many_are_kept() {
    let (mut sessions, mut cx) = five_seeds();
    for since in 1..=1_000_u64 {
        sessions.follow_list(&mut cx, since, &[format!("10.0.1.1:{since}"), "10.0.0.3:1".to_owned()]);
        sessions.verify();
    }
    assert_eq!(sessions.names_in_use(), ["10.0.0.3:1", "10.0.1.1:1000"]);
}
