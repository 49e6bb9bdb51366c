//! Broadcasts of a sender that is removed and returns, under all invariants.

use std::time::Duration;

use coterie_simulator::model::host::Host;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::run::run;

use crate::scenario::{SEEDS, assert_found};

/// In a secure cluster, the new member lacks the sender's former key. After ten minutes, the former ID counts as
/// departed.
#[test]
fn member_that_joins_during_the_senders_partition_gets_a_notice() {
    for (is_secure, healed_at) in [(true, 25_000), (false, 650_000)] {
        let others = (0..SEEDS).map(Host::Seed).chain([0, 2, 3].map(Host::Peer)).collect();
        let faults = vec![
            (3_000, Fault::Kill(Host::Peer(2))),
            (4_000, Fault::Partition(others, vec![Host::Peer(1)])),
            (18_000, Fault::Start(Host::Peer(2))),
            (23_000, Fault::Broadcast(1)),
            (healed_at, Fault::Heal),
        ];
        let (chaos, start_within) = (Duration::from_millis(healed_at + 1_000), Duration::from_millis(500));
        let plan = Plan::new(0, Swarm { chaos, start_within, is_secure, ..Swarm::calm(SEEDS, 4) }, faults);
        run(&plan, None).unwrap();
        assert_found(&plan, InjectedBug::SummariesOmitHead, "delivered_or_missed", "got no notice");
    }
}
