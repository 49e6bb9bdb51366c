//! The time for which a restored seed serves no observer.

use coterie_seed::core::registry::{restored_from, successor_of};

use super::*;

fn time(seconds: u64) -> Timestamp {
    Timestamp::default().after(Duration::from_secs(seconds))
}

fn record() -> SeedRecord {
    SeedRecord { address: "10.255.0.1:5011".to_owned(), directory_id: Some(9), key: None }
}

/// Starts the only seed of `registry` at second `started` of the wall clock.
fn start(registry: Registry, started: u64, lease: Duration) -> Seed {
    let id = registry.voters()[0];
    let config = Config {
        id,
        address: record().address.parse().unwrap(),
        seeds: [(id, record().address)].into(),
        directory_id: 9,
        cluster: registry.cluster(),
        requests_from: 0,
        patience: Timeouts::default(),
        lease,
        pause_tolerance: Some(Duration::ZERO),
        printed: 0,
        max_version: Version::LATEST,
        started: time(started),
        keys: Keys::default(),
    };
    let mut seed = Seed::new(config, registry, [7; 32]);
    seed.step(Instant::START, Input::Leader { leader: Some(id), term: 1 });
    seed
}

/// Returns for how many seconds the seed that `start` returns rejects observers.
fn seconds_without_view(registry: Registry, started: u64, lease: Duration) -> u64 {
    let mut seed = start(registry, started, lease);
    let is_served = |tenth: &u64| {
        let (now, observe) = (
            Instant::START + Duration::from_millis(tenth * 100),
            SessionMessage::Observe { linearizable: false },
        );
        let effects = on_session(&mut seed, now, *tenth, Wire::Native, observe);
        !effects.iter().any(|effect| matches!(effect, Effect::Close { .. }))
    };
    (0..1_000).find(is_served).unwrap() / 10
}

#[test]
fn restored_seed_waits_for_leases_and_rejoins() {
    let restored = restored_from(registry(2, 0), record(), 100, time(0));
    assert_eq!(seconds_without_view(restored.clone(), 5_000, Duration::ZERO), 19, "the default lease");
    assert_eq!(seconds_without_view(restored, 5_000, Duration::from_millis(20_500)), 30);
}

#[test]
fn restarted_seed_waits_only_within_a_minute_of_the_first_rejoin() {
    let mut restored = restored_from(registry(2, 0), record(), 100, time(0));
    let mut join = admission(0, 0);
    let Body::Join { joiner, votes, .. } = &mut join else { panic!("not a join") };
    joiner.run_id = RunId(2);
    votes[0].seed = restored.voters()[0];
    votes[0].subject = Subject::admission(joiner, Incarnation::NONE);
    restored.apply(101, &Entry::new(join).with_timestamp(time(1_000)));
    assert_eq!(restored.members().len(), 1);
    let waits = [1_059, 1_060].map(|started| seconds_without_view(restored.clone(), started, Duration::ZERO));
    assert_eq!(waits, [10, 0]);
}

#[test]
fn recovered_seed_does_not_wait() {
    for members in [0, 2] {
        let recovered = successor_of(registry(members, 0), record(), 1 << 50, Timestamp::default());
        assert_eq!(seconds_without_view(recovered, 0, Duration::ZERO), 0);
    }
}

#[test]
fn restored_seed_admits_no_member_until_former_leases_have_ended() {
    let lease = Duration::from_secs(10);
    let mut seed = start(restored_from(registry(2, 0), record(), 100, time(0)), 5_000, lease);
    let answer = register(&mut seed, 1, joiner(7, 0));
    assert!(
        matches!(&answer, Some(Answer::Rejected(it)) if it.reason == RejectReason::LeaseGranted),
        "{answer:?}"
    );
    let effects = seed.step(Instant::START + lease, Input::Register { request: 2, joiner: joiner(7, 0) });
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Probe(_))), "{effects:?}");
}
