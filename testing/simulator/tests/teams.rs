//! Teams with scoped tokens, under all invariants. Peer 0 ignores its scope, and every leader helps it.

use std::time::Duration;

use coterie_common::Quota;
use coterie_simulator::check::marks::MARKS;
use coterie_simulator::model::host::Host;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::{Fault, Worker};
use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::plan::teams::Team;
use coterie_simulator::run::run;

/// Two services and two instances, of which the scope allows one each.
const EVERYTHING: u8 = 0b1110_1111;

/// Returns a plan in which peers 0 and 1 exceed their scope and quotas within 3 s, and `faults` follow. Peer 2 exceeds
/// the quota of members from 1.5 s on.
fn plan(faults: impl IntoIterator<Item = (u64, Fault)>) -> Plan {
    let mut team = Team::new("a", vec![0, 1, 2]);
    for (quota, limit) in
        [(Quota::Members, 2), (Quota::Instances, 2), (Quota::Elections, 1), (Quota::Candidacies, 1)]
    {
        team.scope.quotas[quota] = limit;
    }
    let mut all = vec![(101, Fault::Kill(Host::Peer(2))), (1_500, Fault::Start(Host::Peer(2)))];
    for (peer, at) in [(0, 2_000), (1, 2_500)] {
        let worker = |group| Worker { group, shards: 2, release_delay: Duration::ZERO, hangs: false };
        let actions = [
            Fault::Advertise(peer, EVERYTHING),
            Fault::Campaign(peer, peer),
            Fault::Campaign(peer, 2),
            Fault::JoinGroup(peer, worker(0)),
            Fault::JoinGroup(peer, worker(1)),
            Fault::SetForbiddenTags(peer),
            Fault::SetLargeTags(peer),
            Fault::SetTags(peer),
        ];
        all.extend((at..).step_by(50).zip(actions));
    }
    all.extend(faults);
    let chaos = Duration::from_millis(all.last().unwrap().0 + 1_000);
    let start_within = Duration::from_millis(100);
    Plan::new(0, Swarm { chaos, start_within, is_secure: true, teams: vec![team], ..Swarm::calm(3, 4) }, all)
}

#[test]
fn seeds_refuse_every_kind_of_excess() {
    let marks = run(&plan([]), None).unwrap().marks;
    let of_teams = MARKS.into_iter().filter(|mark| mark.contains("_beyond_") || mark.starts_with("scoped_"));
    assert_eq!(marks.missing(&of_teams.collect::<Vec<_>>()), Vec::<&str>::new());
}

#[test]
fn scopes_survive_a_snapshot_a_rejoin_a_restore_and_a_recovery() {
    let mut plan = plan([
        (1_900, Fault::Kill(Host::Seed(2))),
        (3_000, Fault::Kill(Host::Peer(2))),
        (3_000, Fault::Start(Host::Seed(2))),
        (3_500, Fault::BackUpSeeds),
        (3_600, Fault::Pause(Host::Peer(0), Duration::from_secs(6))),
        (11_000, Fault::RestoreSeeds(Duration::from_millis(100))),
        (14_000, Fault::ForceNewCluster),
        (17_000, Fault::Advertise(1, EVERYTHING)),
    ]);
    (plan.swarm.snapshot_lag, plan.swarm.lease) = (5, Duration::from_secs(1));
    let marks = run(&plan, None).unwrap().marks;
    let wanted = ["snapshots_installed", "rejoins", "seeds_restored", "clusters_recovered"];
    assert_eq!(marks.missing(&wanted), Vec::<&str>::new());
}

#[test]
fn invariant_finds_a_dropped_token_and_ignored_quotas() {
    for (bug, message) in
        [(InjectedBug::VotesOmitToken, "beyond its scope"), (InjectedBug::QuotasIgnored, "beyond its quota")]
    {
        let violation = run(&Plan { injected_bug: Some(bug), ..plan([]) }, Some("scopes")).unwrap_err();
        assert!(violation.invariant == "scopes" && violation.message.contains(message), "{violation}");
    }
}
