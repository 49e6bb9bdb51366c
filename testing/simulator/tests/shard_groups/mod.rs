//! Shard groups, under all invariants.

mod failing_workers;
mod failures;
mod planned_moves;
mod timeline;

use std::time::Duration;

use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::{Fault, Worker};
use coterie_simulator::plan::swarm::Swarm;

use crate::scenario::{LEASE, SEEDS};
use timeline::Timeline;

const MS: Duration = Duration::from_millis(1);

/// The time of the first fault in milliseconds. By then peers 0, 1 and 2 have four shards each.
const AT: u64 = 4_000;

/// A time after the end of every run.
const END: u64 = u64::MAX - 1;

const WORKER: Worker =
    Worker { group: 0, shards: 12, release_delay: Duration::from_millis(100), hangs: false };

/// Returns a plan with the default lease for four peers, whose fault injection ends a second after the last of `faults`.
fn plan_of(faults: impl IntoIterator<Item = (u64, Fault)>) -> Plan {
    let faults: Vec<_> = faults.into_iter().collect();
    let chaos = Duration::from_millis(faults.iter().map(|(at, _)| *at).max().unwrap() + 1_000);
    Plan::new(0, Swarm { chaos, start_within: 500 * MS, drift_ppm: 20_000, ..Swarm::calm(SEEDS, 4) }, faults)
}

/// Returns a plan with the default lease in which peers 0, 1 and 2 join the group in this order, and `faults` follow.
fn with_default_lease(faults: impl IntoIterator<Item = (u64, Fault)>) -> Plan {
    plan_of((0..3).map(|peer| (2_000 + 400 * peer as u64, Fault::JoinGroup(peer, WORKER))).chain(faults))
}

/// Returns the plan of [`with_default_lease`] with a short lease.
fn with_short_lease(faults: impl IntoIterator<Item = (u64, Fault)>) -> Plan {
    let mut plan = with_default_lease(faults);
    plan.swarm.lease = LEASE;
    plan
}

/// Replaces the worker of peer 2 in a plan of [`with_default_lease`]. That peer releases no shard before [`AT`].
fn with_third(worker: Worker, mut plan: Plan) -> Plan {
    plan.faults[2].1 = Fault::JoinGroup(2, worker);
    plan
}

/// Asserts that the last owner of each shard has a higher token than all owners that began before `at`.
fn assert_all_granted_again(timeline: &Timeline, at: u64) {
    let (earlier, later): (Vec<_>, Vec<_>) = timeline.grants.iter().copied().partition(|grant| grant.at < at);
    let highest = earlier.iter().map(|grant| grant.token).max().unwrap();
    for shard in 0..WORKER.shards {
        assert!(later.iter().rfind(|grant| grant.shard == shard).unwrap().token > highest, "shard {shard}");
    }
}
