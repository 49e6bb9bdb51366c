//! Token files that change while their peers run. Every leader also tries to record an expired token for peer 0.

use std::time::Duration;

use coterie_simulator::model::host::Host;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::run::run;

const RENEW: Fault = Fault::RenewToken { is_reusable: true };

/// Returns a plan in which the peers join with a token, the file gets another at 2 s, and `faults` follow.
fn plan(seed: u64, faults: impl IntoIterator<Item = (u64, Fault)>) -> Plan {
    let all: Vec<_> = [(0, RENEW), (2_000, RENEW)].into_iter().chain(faults).collect();
    let chaos = Duration::from_millis(all.last().unwrap().0 + 6_000);
    let start_within = Duration::from_millis(100);
    Plan::new(seed, Swarm { chaos, start_within, is_secure: true, ..Swarm::calm(3, 4) }, all)
}

#[test]
fn renewals_survive_a_snapshot_a_rejoin_a_restore_and_a_recovery() {
    for seed in 0..4 {
        let faults = [
            (2_000, Fault::Kill(Host::Seed(2))),
            (6_000, Fault::Start(Host::Seed(2))),
            (6_500, Fault::BackUpSeeds),
            (6_600, Fault::Pause(Host::Peer(1), Duration::from_secs(6))),
            (7_000, Fault::RenewToken { is_reusable: false }),
            (8_000, Fault::DeposeLeader),
            (14_000, Fault::RestoreSeeds(Duration::from_millis(100))),
            (18_000, RENEW),
            (21_000, Fault::ForceNewCluster),
        ];
        let mut plan = plan(seed, faults);
        plan.swarm.snapshot_lag = 5;
        let marks = run(&plan, None).unwrap().marks;
        let wanted = ["snapshots_installed", "rejoins", "seeds_restored", "clusters_recovered"];
        assert_eq!(marks.missing(&wanted), Vec::<&str>::new(), "seed {seed}");
    }
}

#[test]
fn invariant_finds_forged_votes_and_dropped_renewals() {
    run(&plan(0, []), None).unwrap();
    for (bug, message) in InjectedBug::RENEWAL_RULES.into_iter().zip(["expired token", "is not recorded"]) {
        let violation = run(&Plan { injected_bug: Some(bug), ..plan(0, []) }, Some("renewals")).unwrap_err();
        assert!(violation.invariant == "renewals" && violation.message.contains(message), "{violation}");
    }
}
