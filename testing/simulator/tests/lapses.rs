//! The seeds end the campaigns of a leader that has no lease, and of no other.

use std::time::Duration;

use coterie_simulator::model::host::Host;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::injected_bug::InjectedBug;

use crate::elections::{AT, leaders, with_short_lease};
use crate::scenario::{SEEDS, assert_found};

/// A time in milliseconds that exceeds the seeds' wait for a member without a lease, also after their start.
const LONG: u64 = 10_000;

fn cut_outgoing(peer: usize, seeds: usize) -> Fault {
    Fault::CutOutgoing(peer, (0..seeds).map(Host::Seed).collect())
}

/// The former leader stays a member, and campaigns again after the cut.
#[test]
fn leader_that_cannot_open_connections_is_replaced() {
    let plan = with_short_lease([(AT, cut_outgoing(0, SEEDS))]);
    let (order, marks) = leaders(&plan);
    assert_eq!((order, marks.get("rejoins")), (vec![0, 1], 0));
    assert!(marks.get("campaigns_ended") > 0);
    assert_found(&plan, InjectedBug::LapsesDropped, "leaders_replaced", "has no leader");
}

#[test]
fn waiting_candidate_that_cannot_open_connections_is_skipped() {
    let plan = with_short_lease([(AT, cut_outgoing(1, SEEDS)), (AT + 100, Fault::Resign(0, 0))]);
    assert_eq!(leaders(&plan).0, [0, 2]);
}

/// The removal of a seed ends the lease of peer 1 early, so the peer does not know that the seeds then end its campaigns.
#[test]
fn campaigns_that_are_sent_again_get_rising_tokens() {
    let plan = with_short_lease([
        (AT, Fault::Campaign(1, 0)),
        (AT + 200, Fault::CutOutgoing(1, vec![Host::Seed(2)])),
        (AT + 1_500, Fault::RemoveSeed(1)),
        (AT + 5_000, cut_outgoing(1, SEEDS)),
        (AT + 5_100, Fault::Resign(0, 0)),
        (AT + 5_000 + LONG, Fault::Heal),
        (AT + 2 * LONG, Fault::Resign(2, 0)),
        (AT + 2 * LONG + 500, Fault::Resign(1, 0)),
    ]);
    let (order, marks) = leaders(&plan);
    assert_eq!(order, [0, 2, 1, 1]);
    assert!(marks.get("campaigns_ended") > 0);
}

/// Each seed in turn is the one that the leader cannot reach, so one of them is the seeds' leader.
#[test]
fn leader_with_a_lease_keeps_its_campaign() {
    for seed in 0..SEEDS {
        let plan =
            with_short_lease([(AT, Fault::CutOutgoing(0, vec![Host::Seed(seed)])), (AT + LONG, Fault::Heal)]);
        let (order, marks) = leaders(&plan);
        assert_eq!((order, marks.get("campaigns_ended")), (vec![0], 0));
        assert_found(&plan, InjectedBug::LapsesIgnoreLeases, "lapses", "of its lease left");
    }
}

#[test]
fn outage_of_the_seeds_ends_no_campaign() {
    let seeds = || (0..SEEDS).map(Host::Seed);
    let pause = Duration::from_millis(LONG);
    let outages: [Vec<Fault>; 3] = [
        vec![Fault::KillAllSeeds],
        seeds().skip(1).map(Fault::Kill).collect(),
        seeds().map(|seed| Fault::Pause(seed, pause)).collect(),
    ];
    for outage in outages {
        let starts = seeds().map(|seed| (AT + LONG, Fault::Start(seed)));
        let end = [(AT + LONG + 500, Fault::DeposeLeader), (AT + 2 * LONG, Fault::Heal)];
        let plan = with_short_lease(outage.into_iter().map(|fault| (AT, fault)).chain(starts).chain(end));
        assert_eq!(leaders(&plan).1.get("campaigns_ended"), 0);
        assert_found(&plan, InjectedBug::LapsesIgnoreOutages, "lapses", "has reached all seeds");
    }
}
