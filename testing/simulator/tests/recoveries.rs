//! Recoveries with `--force-new-cluster`, under all invariants.

use std::time::Duration;

use coterie_simulator::model::host::Host;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::run::run;

const SEEDS: usize = 3;
const PEERS: usize = 3;

/// The time of the first fault in milliseconds. By then all peers have joined.
const AT: u64 = 3_000;

fn plan(faults: impl IntoIterator<Item = (u64, Fault)>) -> Plan {
    let faults: Vec<_> = faults.into_iter().collect();
    let last = faults.iter().map(|(at, _)| *at).max().unwrap();
    let chaos = Duration::from_millis(last + 1_000);
    Plan::new(
        0,
        Swarm { chaos, start_within: Duration::from_millis(500), ..Swarm::calm(SEEDS, PEERS) },
        faults,
    )
}

fn cut_off(peer: usize) -> Fault {
    Fault::Partition((0..SEEDS).map(Host::Seed).collect(), vec![Host::Peer(peer)])
}

/// The peer learns of its revocation from the only seed, which is no majority of the seeds that the peer knows.
#[test]
fn peer_that_was_revoked_before_the_recovery_exits() {
    for revocation in [Fault::Revoke(0), Fault::RevokeKeepingToken(0)] {
        let mut plan = plan([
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
