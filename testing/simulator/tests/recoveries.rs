//! Recoveries with `--force-new-cluster`, under all invariants.

use coterie_simulator::model::host::Host;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_simulator::run::run;

use crate::elections::{AT, assert_overlap, leaders, with_default_lease, with_short_lease};
use crate::scenario::{LEASE, assert_found, cut_off};

/// The peer learns of its revocation from the only seed, which is no majority of the seeds that the peer knows.
#[test]
fn peer_that_was_revoked_before_the_recovery_exits() {
    for revocation in [Fault::Revoke(0), Fault::RevokeKeepingToken(0)] {
        let mut plan = with_default_lease([
            (0, Fault::RenewToken { is_reusable: true }),
            (AT, cut_off(0)),
            (AT, revocation),
            (AT + 2_000, Fault::ForceNewCluster),
        ]);
        plan.swarm.is_secure = true;
        let marks = run(&plan, None).unwrap().marks;
        assert_eq!((marks.get("clusters_recovered"), marks.get("revoked_peers_rejected")), (1, 1));
    }
}

/// The survivor misses a rejoin, a change of tags and a change of leader.
#[test]
fn peers_follow_a_survivor_that_lags() {
    let plan = with_short_lease([
        (AT, Fault::Kill(Host::Seed(0))),
        (AT + 1_000, Fault::Resign(0, 0)),
        (AT + 1_000, Fault::SetTags(1)),
        (AT + 1_000, Fault::Kill(Host::Peer(2))),
        (AT + 1_100, Fault::Start(Host::Peer(2))),
        (AT + 4_000, Fault::RecoverFrom(0)),
    ]);
    let (order, marks) = leaders(&plan);
    assert_eq!((&order[..2], order.len()), (&[0, 1][..], 3));
    assert_eq!(marks.get("recoveries_with_lost_entries"), 1);
}

/// The lease is raised while the survivor is down. The leader is cut off, so only the end of the longer lease stops it.
#[test]
fn recovery_waits_for_a_lease_that_the_survivor_has_missed() {
    let at = AT + 7_000;
    let plan = with_short_lease([
        (AT, Fault::Resign(1, 0)),
        (AT, Fault::Resign(2, 0)),
        (AT + 100, Fault::KillAllSeeds),
        (AT + 100, Fault::SetLease(20 * LEASE)),
        (AT + 100, Fault::Start(Host::Seed(1))),
        (AT + 100, Fault::Start(Host::Seed(2))),
        (at - 1_000, Fault::Campaign(1, 0)),
        (at, cut_off(0)),
        (at, Fault::RecoverFrom(0)),
        (at + 25_000, Fault::Heal),
    ]);
    let (order, marks) = leaders(&plan);
    assert_eq!((order.last(), marks.get("recoveries_without_latest_lease")), (Some(&1), 1));
    assert_overlap(&plan, InjectedBug::RecoveryIgnoresConfiguredLease);
}

/// The second survivor knows nothing of the first successor and of the tokens that it has issued.
#[test]
fn tokens_rise_across_a_recovery_from_a_second_survivor() {
    let changes = (0..20).map(|change| (AT + 5_000 + 50 * change, Fault::SetTags(0)));
    let plan = with_short_lease(changes.chain([
        (AT, Fault::RecoverFrom(0)),
        (AT + 6_500, Fault::Campaign(0, 1)),
        (AT + 7_000, Fault::RecoverFrom(1)),
        (AT + 7_000, Fault::Kill(Host::Peer(0))),
        (AT + 7_000, Fault::Start(Host::Peer(0))),
        (AT + 14_000, Fault::Heal),
    ]));
    assert_eq!(leaders(&plan).1.get("recoveries_by_second_survivor"), 1);
    assert_found(&plan, InjectedBug::RecoveryIgnoresClock, "epochs", "was committed before");
    assert_found(&plan, InjectedBug::RecoveryIgnoresClock, "leader_order", "without a higher token");
}

#[test]
fn members_follow_two_recoveries_from_one_seed() {
    let (order, marks) =
        leaders(&with_short_lease([(AT, Fault::RecoverFrom(0)), (AT + 7_000, Fault::RecoverFrom(0))]));
    assert_eq!((order.len(), marks.get("recoveries_of_a_successor"), marks.get("rejoins")), (3, 1, 0));
}
