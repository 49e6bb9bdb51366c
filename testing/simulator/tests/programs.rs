//! Programs that outlive their peer, and whose work its successor inherits.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use coterie_simulator::model::host::Host;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::exits::{WitnessKind, WitnessPlan};
use coterie_simulator::plan::fault::{Fault, Worker};
use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_simulator::plan::programs::{Programs, Reaction};
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::run::{run, run_traced};
use coterie_simulator::sink::Sink;

use crate::scenario::{SEEDS, assert_found, cut_off};

const MS: Duration = Duration::from_millis(1);

/// The time of the first fault in milliseconds. By then the work is granted, and no seed waits for forgotten grants.
const AT: u64 = 12_000;

const RENEWAL: Duration = Duration::from_secs(4);

/// Returns a plan in which the programs of peers 0 and 1 share an election and a group. Peer 0 leads.
fn plan(
    reaction: Reaction,
    later_lease: Option<Duration>,
    faults: impl IntoIterator<Item = (u64, Fault)>,
) -> Plan {
    let worker = Worker { group: 0, shards: 8, release_delay: MS, hangs: false };
    let work = [0, 1].map(|peer| {
        [Fault::Campaign(peer, 0), Fault::JoinGroup(peer, worker)].map(|it| (2_000 + 500 * peer as u64, it))
    });
    let mut faults: Vec<_> = work.into_iter().flatten().chain(faults).collect();
    faults.sort_by_key(|(at, _)| *at);
    let swarm = Swarm {
        chaos: Duration::from_millis(faults.last().unwrap().0 + 13_000),
        start_within: 500 * MS,
        has_default_tolerance: true,
        programs: [0, 1].map(|peer| (peer, Programs { renewal: RENEWAL, reaction, later_lease })).into(),
        ..Swarm::calm(SEEDS, 5)
    };
    Plan::new(0, swarm, faults)
}

fn restart(peer: usize, at: u64) -> [(u64, Fault); 2] {
    [(at, Fault::Kill(Host::Peer(peer))), (at + 100, Fault::Start(Host::Peer(peer)))]
}

/// Returns the milliseconds from [`AT`] until each later line with one of `events`.
fn times_of(plan: &Plan, events: &'static [&'static str]) -> Vec<f64> {
    let times = Rc::new(RefCell::new(Vec::new()));
    let seen = Rc::clone(&times);
    let sink = Sink::to(move |line| {
        let at = line.split_whitespace().next().and_then(|word| word.parse::<f64>().ok());
        let is_wanted = events.iter().any(|event| line.contains(event));
        seen.borrow_mut().extend(at.map(|at| at - AT as f64).filter(|after| is_wanted && *after >= 0.0));
    });
    run_traced(plan, None, sink).unwrap_or_else(|violation| panic!("{violation}"));
    times.take()
}

#[test]
fn rolling_and_repeated_restarts_move_no_work() {
    let restarts = [restart(0, AT), restart(1, AT + 500), restart(0, AT + 1_000), restart(0, AT + 1_150)];
    let plan = plan(Reaction::Reclaims, None, restarts.concat());
    assert_eq!(
        times_of(&plan, &[" SHARDS_GRANTED ", " SHARDS_LOST ", " SHARDS_RELEASING ", " LEADERSHIP_ENDED "]),
        [0.0; 0]
    );
    let led = times_of(&plan, &[" LEADING "]);
    assert!(led.len() >= 2 && led[0] < 250.0, "{led:?}");
}

#[test]
fn unclaimed_work_moves_when_its_renewal_ends() {
    let plan = plan(Reaction::StaysAway, None, restart(0, AT));
    // The successor's new worker first gets shards of the other peer.
    let (led, granted) = (times_of(&plan, &[" LEADING "]), times_of(&plan, &[" SHARDS_GRANTED "]));
    for time in [led[0], *granted.last().unwrap()] {
        assert!((4_000.0..4_400.0).contains(&time), "{led:?}, {granted:?}");
    }
    assert_found(&plan, InjectedBug::HeirsIgnoreRenewals, "programs_exclusive", "while a program may use");
}

#[test]
fn stopped_shards_get_new_tokens_at_once() {
    let first = times_of(&plan(Reaction::ReclaimsHalf, None, restart(0, AT)), &[" SHARDS_GRANTED "])[0];
    assert!(first < 300.0, "{first} ms");
}

#[test]
fn heir_with_a_shorter_lease_keeps_the_wait_of_its_predecessor() {
    for reaction in [Reaction::Reclaims, Reaction::StaysAway] {
        let plan = plan(reaction, Some(500 * MS), restart(0, AT).into_iter().chain([(AT + 400, cut_off(0))]));
        run(&plan, None).unwrap();
        assert_found(
            &plan,
            InjectedBug::HeirsInheritNoLease,
            "programs_exclusive",
            "while a program may use",
        );
    }
}

#[test]
fn heir_that_stops_frees_no_unclaimed_work() {
    for after in [101, 105, 110, 120, 400] {
        run(
            &plan(
                Reaction::StaysAway,
                None,
                restart(0, AT).into_iter().chain([(AT + after, Fault::Leave(0))]),
            ),
            None,
        )
        .unwrap();
    }
}

#[test]
fn only_one_peer_inherits_a_leadership() {
    let plan = plan(Reaction::Reclaims, None, [restart(0, AT), restart(1, AT + 500)].concat());
    run(&plan, None).unwrap();
    assert_found(&plan, InjectedBug::WorkInheritedTwice, "leaders_exclusive", "both lead");
}

#[test]
fn reported_bequest_ends_the_wait_only_if_no_program_works() {
    let witnessed = |faults: &[(u64, Fault)]| {
        let mut plan =
            plan(Reaction::StaysAway, None, faults.iter().cloned().chain([(AT, Fault::Kill(Host::Peer(0)))]));
        let kind = WitnessKind::Supervisor { misses: [].into() };
        plan.swarm.witnesses.insert(0, WitnessPlan { kind, delays: vec![Duration::ZERO] });
        plan
    };
    let working = witnessed(&[]);
    assert!(times_of(&working, &[" DEAD_CONFIRMED "])[0] > 4_000.0);
    assert_found(&working, InjectedBug::ProgramsEndWithPeer, "programs_exclusive", "while a program may use");
    let idle = witnessed(&[(AT - 1_000, Fault::Resign(0, 0)), (AT - 1_000, Fault::WithdrawFromGroup(0, 0))]);
    assert!(times_of(&idle, &[" DEAD_CONFIRMED "])[0] < 200.0);
}

#[test]
fn crash_loop_does_not_keep_unclaimed_work() {
    let restarts = (0..30).flat_map(|round| restart(0, AT + 1_000 * round));
    let first = times_of(&plan(Reaction::StaysAway, None, restarts), &[" LEADING "])[0];
    assert!((8_000.0..20_000.0).contains(&first), "{first} ms");
}
