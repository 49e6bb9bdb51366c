//! No member is removed before its lease ends, whatever answers the seeds' probes. Each scenario fails with an injected
//! bug.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use coterie_simulator::model::host::Host;
use coterie_simulator::model::middlebox::{Firewall, Proxy};
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::run::{run, run_traced};
use coterie_simulator::sink::Sink;

const LEASE: Duration = Duration::from_secs(3);

/// The time of the fault in milliseconds. By then all peers have joined, and the seeds have run for one lease.
const AT: u64 = 4_000;

const PEERS: usize = 3;

fn plan(faults: impl IntoIterator<Item = Fault>) -> Plan {
    let chaos = Duration::from_secs(9);
    let start_within = Duration::from_millis(500);
    let swarm = Swarm { chaos, start_within, lease: LEASE, ..Swarm::calm(3, PEERS) };
    Plan::new(0, swarm, faults.into_iter().map(|fault| (AT, fault)).collect())
}

/// Asserts that `plan` keeps every invariant and reaches `mark`, and that with `bug` a member is removed too early.
fn assert_lease_holds(plan: Plan, mark: &str, bug: InjectedBug, removal: &str) {
    let marks = run(&plan, None).unwrap().marks;
    assert!(marks.get("votes_withheld") > 0, "no seed waited for the lease");
    assert!(marks.get(mark) > 0, "the run did not reach {mark}");
    let violation = run(&Plan { injected_bug: Some(bug), ..plan }, Some("leases")).unwrap_err();
    assert!(violation.message.contains(&format!("was removed by {removal}")), "{violation}");
}

fn firewall(rule: Firewall) -> Fault {
    Fault::Firewall(0, rule, (0..3).map(Host::Seed).chain((1..PEERS).map(Host::Peer)).collect())
}

#[test]
fn forged_resets_do_not_shorten_a_lease() {
    let plan = plan([firewall(Firewall::ResetsAll)]);
    assert_lease_holds(plan, "connections_reset", InjectedBug::RefusalsEndLeases, "its death");
}

#[test]
fn proxy_does_not_shorten_a_lease() {
    for proxy in [Proxy::Closes, Proxy::StaysSilent] {
        let plan = plan([Fault::Proxy(Host::Peer(0), proxy), Fault::Kill(Host::Peer(0))]);
        assert_lease_holds(plan, "cause_connection_lost", InjectedBug::VotesIgnoreLeases, "its death");
    }
}

/// The first process keeps pinging the seeds while the second one asks to join.
#[test]
fn replacing_join_waits_for_the_lease() {
    let plan = plan([Fault::Impostor(0)]);
    assert_lease_holds(plan, "impostors_admitted", InjectedBug::JoinsIgnoreLeases, "a replacing join");
}

#[test]
fn revocation_waits_for_the_lease() {
    let mut plan = plan([Fault::Revoke(1)]);
    plan.swarm.is_secure = true;
    assert_lease_holds(plan, "rejoins", InjectedBug::RevocationsIgnoreLeases, "a revocation");
}

#[test]
fn revocation_that_keeps_the_token_waits_for_the_lease() {
    let mut plan = plan([Fault::RenewToken { is_reusable: true }, Fault::RevokeKeepingToken(1)]);
    plan.swarm.is_secure = true;
    assert_lease_holds(plan, "revoked_peers_rejected", InjectedBug::RevocationsIgnoreLeases, "a revocation");
}

/// The member becomes a holder after the seeds' last snapshot. The seeds then restart without `--lease` and cut off from each
/// other, so they know the member but not its lease when the revocation arrives.
#[test]
fn revocation_waits_for_a_lease_of_an_earlier_run() {
    let seeds = || (0..3).map(Host::Seed);
    let restart =
        |lease| [Fault::KillAllSeeds, Fault::SetLease(lease)].into_iter().chain(seeds().map(Fault::Start));
    let partitions =
        seeds().map(|seed| Fault::Partition(vec![seed], seeds().filter(|it| *it != seed).collect()));
    let mut plan = plan(restart(Duration::ZERO).chain(partitions).chain([Fault::Revoke(1)]));
    let fill_snapshot = (0..20).map(|change| (1_500 + 50 * change, Fault::SetTags(0)));
    plan.faults.extend(fill_snapshot.chain(restart(LEASE).map(|fault| (2_500, fault))));
    plan.faults.push((2_500, Fault::RequestLease(1)));
    plan.faults.push((AT + 600, Fault::Heal));
    plan.swarm.lease = Duration::ZERO;
    plan.swarm.is_secure = true;
    assert_lease_holds(plan, "leases_unset", InjectedBug::ReadsSkipTheLeader, "a revocation");
}

/// A restarted seed must honour the longer grants of its earlier run.
#[test]
fn lowered_lease_does_not_shorten_a_grant() {
    let lower = [Fault::KillAllSeeds, Fault::SetLease(LEASE / 10), Fault::PowerOff(Host::Peer(0))];
    let plan = plan(lower.into_iter().chain((0..3).map(Host::Seed).map(Fault::Start)));
    assert_lease_holds(plan, "leases_lowered", InjectedBug::RestartsIgnoreLeases, "its death");
}

/// Kills a peer, and returns the time until the first node logs its death.
fn time_to_remove(lease: Duration) -> Duration {
    let mut plan = plan([Fault::Kill(Host::Peer(0))]);
    plan.swarm.lease = lease;
    let first = Rc::new(Cell::new(None));
    let seen = Rc::clone(&first);
    let sink = Sink::to(move |line| {
        if line.contains(" DEAD_CONFIRMED ") && seen.get().is_none() {
            seen.set(line.split_whitespace().next().unwrap().parse::<f64>().ok());
        }
    });
    run_traced(&plan, None, sink).unwrap();
    Duration::from_secs_f64((first.get().unwrap() - AT as f64) / 1e3)
}

#[test]
fn killed_holder_is_removed_after_one_lease() {
    let detection = Duration::from_millis(100);
    let without = time_to_remove(Duration::ZERO);
    let with = time_to_remove(LEASE);
    assert!(without < detection, "{without:?} for a plain member");
    assert!((LEASE / 2..LEASE + detection).contains(&with), "{with:?} for a holder");
}

#[test]
fn leader_does_not_poll_for_the_end_of_a_grant() {
    let mut plan = plan((0..PEERS - 1).map(|peer| Fault::Kill(Host::Peer(peer))));
    assert!(run(&plan, Some("proportion")).unwrap().marks.get("votes_withheld") > 0);
    plan.injected_bug = Some(InjectedBug::VotesOmitGrantEnd);
    let violation = run(&plan, Some("proportion")).unwrap_err();
    assert!(violation.message.contains("ballots within one second"), "{violation}");
}
