//! A proved exit ends the wait for a lease, and nothing else does. All scenarios run under all invariants.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::wire::message::{OwnRequest, SeedId};
use coterie_peer::core::{CampaignState, CandidacyEvent};
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Entry, Payload};
use coterie_simulator::check::checker::Checker;
use coterie_simulator::check::invariant::Invariant;
use coterie_simulator::check::marks::Marks;
use coterie_simulator::check::observed::Observed;
use coterie_simulator::check::truth::Truth;
use coterie_simulator::invariants;
use coterie_simulator::model::host::Host;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::exits::{WitnessKind, WitnessPlan};
use coterie_simulator::plan::fault::{Fault, Worker};
use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::sim::Simulation;
use coterie_simulator::sink::Sink;

use crate::scenario::{SEEDS, assert_found, cut_off};

// All times are in milliseconds.

const LEASE: u64 = 10_000;

/// The time of the crash. By then the seeds have run for more than one lease.
const AT: u64 = 14_000;

/// The longest takeover after a proved exit.
const QUICK: u64 = LEASE / 50;

/// The shortest takeover that waits for the lease.
const SLOW: u64 = LEASE / 2;

/// The peer that leads until the crash.
const VICTIM: Host = Host::Peer(0);

/// A worker that gets one shard. With more shards, the number of entries for their releases would vary with the timing.
const WORKER: Worker = Worker { group: 0, shards: 3, release_delay: Duration::from_millis(10), hangs: false };

/// The record of a run from [`AT`] on.
#[derive(Debug, Default)]
struct Record {
    /// The time from `AT` until a campaign leads.
    next_leader: Option<u64>,
    /// The time from `AT` until a shard is granted.
    next_owner: Option<u64>,
    /// The committed entries. A member sends a request to several seeds, so the timing decides whether the log has it
    /// twice. Such a copy does not count.
    entries: usize,
    requests: Vec<OwnRequest>,
    grants: usize,
    /// The voter sets at `AT`.
    voters: Vec<BTreeSet<SeedId>>,
    marks: Marks,
}

struct Recorder(Rc<RefCell<Record>>);

impl Invariant for Recorder {
    fn name(&self) -> &'static str {
        "record"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        let mut record = self.0.borrow_mut();
        match (observed, (now.as_nanos() / 1_000_000).checked_sub(AT)) {
            (Observed::Committed { .. }, None) => record.voters = truth.registry().voter_sets().to_vec(),
            (Observed::Committing { payload, .. }, Some(_)) => {
                if let Payload::Entry(Entry { body: Body::Own(request), .. }) = payload {
                    if record.requests.contains(request) {
                        return Ok(());
                    }
                    record.requests.push(request.clone());
                }
                record.entries += 1;
            }
            (Observed::CampaignChanged { state: CampaignState::Leading { .. }, .. }, Some(time)) => {
                record.next_leader.get_or_insert(time);
            }
            (
                Observed::CandidacyChanged { event: CandidacyEvent::Granted { shards, .. }, .. },
                Some(time),
            ) => {
                record.next_owner.get_or_insert(time);
                record.grants += shards.len();
            }
            _ => {}
        }
        Ok(())
    }
}

impl Record {
    fn of(plan: &Plan) -> Record {
        let record = Rc::new(RefCell::new(Record::default()));
        let mut invariants = invariants::all();
        invariants.push(Box::new(Recorder(Rc::clone(&record))));
        let result = Simulation::new(plan.clone(), Checker::new(invariants), Sink::discard()).run();
        let marks = result.unwrap_or_else(|violation| panic!("{violation}")).marks;
        Record { marks, ..record.take() }
    }

    #[track_caller]
    fn assert_takeover_within(&self, time: u64) {
        let times = [self.next_leader.unwrap(), self.next_owner.unwrap()];
        assert!(times.iter().all(|it| *it < time), "the leader and the owner took over after {times:?} ms");
    }

    #[track_caller]
    fn assert_waited(&self) {
        let times = [self.next_leader.unwrap(), self.next_owner.unwrap()];
        assert!(times.iter().all(|it| *it > SLOW), "the leader and the owner took over after {times:?} ms");
        assert_eq!((self.marks.get("deaths_proved"), self.marks.get("replacements_proved")), (0, 0));
    }
}

fn supervisor(misses: impl IntoIterator<Item = usize>) -> WitnessKind {
    WitnessKind::Supervisor { misses: misses.into_iter().collect() }
}

fn all_witnesses() -> [WitnessKind; 3] {
    [WitnessKind::Peer(3), WitnessKind::Successor, supervisor([])]
}

/// Returns a plan in which peers 0, 1 and 2 campaign and own shards, and `kind` reports the victim's exit at once.
fn plan(kind: &WitnessKind, faults: impl IntoIterator<Item = (u64, Fault)>) -> Plan {
    let work = (0..3).flat_map(|peer| {
        [Fault::Campaign(peer, 0), Fault::JoinGroup(peer, WORKER)].map(|it| (2_000 + 400 * peer as u64, it))
    });
    let faults: Vec<_> = work.chain(faults).collect();
    let witness = WitnessPlan { kind: kind.clone(), delays: vec![Duration::ZERO] };
    let swarm = Swarm {
        chaos: Duration::from_millis(faults.iter().map(|(at, _)| *at).max().unwrap() + 1_000),
        start_within: Duration::from_millis(500),
        lease: Duration::from_millis(LEASE),
        witnesses: [(0, witness)].into(),
        ..Swarm::calm(SEEDS, 4)
    };
    Plan::new(0, swarm, faults)
}

/// Returns a plan with `faults`, in which the victim is killed at [`AT`]. A successor starts if it is the witness.
fn crash(kind: &WitnessKind, faults: impl IntoIterator<Item = (u64, Fault)>) -> Plan {
    let restart = (*kind == WitnessKind::Successor).then_some((AT + 50, Fault::Start(VICTIM)));
    plan(kind, faults.into_iter().chain([(AT, Fault::Kill(VICTIM))]).chain(restart))
}

fn with_delays(mut plan: Plan, delays: &[u64]) -> Plan {
    plan.swarm.witnesses.get_mut(&0).unwrap().delays =
        delays.iter().copied().map(Duration::from_millis).collect();
    plan
}

#[test]
fn witnessed_crash_hands_over_at_once() {
    for (kind, mark) in all_witnesses().iter().zip(["deaths_proved", "replacements_proved", "deaths_proved"])
    {
        let record = Record::of(&crash(kind, []));
        record.assert_takeover_within(QUICK);
        assert_eq!(record.marks.get(mark), 1, "{kind:?}");
    }
}

#[test]
fn report_to_any_one_seed_is_enough() {
    for seed in 0..SEEDS {
        let kind = supervisor((0..SEEDS).filter(|other| *other != seed));
        Record::of(&crash(&kind, [])).assert_takeover_within(QUICK);
    }
}

/// The seeds have withheld their votes when the first report arrives. The last one arrives after the removal.
#[test]
fn late_and_repeated_reports_remove_the_member_once() {
    for kind in all_witnesses() {
        let plan = crash(&kind, [(AT + 3_000, Fault::Heal)]);
        let record = Record::of(&with_delays(plan, &[2_000, 2_001, 3_000]));
        record.assert_takeover_within(2_000 + QUICK);
        assert!(record.marks.get("votes_withheld") > 0, "{kind:?}");
        assert_eq!(
            record.marks.get("deaths_proved") + record.marks.get("replacements_proved"),
            1,
            "{kind:?}"
        );
    }
}

/// The successor has joined and is paused when its predecessor's statement arrives.
#[test]
fn report_about_a_predecessor_is_ignored() {
    let pause = Fault::Pause(VICTIM, Duration::from_millis(LEASE));
    let faults = [(AT + 500, Fault::Start(VICTIM)), (AT + 2_000, pause), (AT + 2_000 + LEASE, Fault::Heal)];
    let marks = Record::of(&with_delays(crash(&supervisor([]), faults), &[0, 2_100])).marks;
    assert_eq!((marks.get("deaths_proved"), marks.get("exit_reports_ignored_as_late")), (1, 3));
}

/// Each of the restarted seeds would otherwise wait for the grants that it may have forgotten.
#[test]
fn restarted_seeds_do_not_delay_a_witnessed_crash() {
    let restart = |seed: usize| {
        let at = AT - 6_000 + 2_000 * seed as u64;
        [(at, Fault::Kill(Host::Seed(seed))), (at + 100, Fault::Start(Host::Seed(seed)))]
    };
    for kind in all_witnesses() {
        Record::of(&crash(&kind, (0..SEEDS).flat_map(restart))).assert_takeover_within(QUICK);
    }
}

#[test]
fn change_of_voters_does_not_delay_a_witnessed_crash() {
    for kind in all_witnesses() {
        let record = Record::of(&crash(&kind, [SEEDS, SEEDS + 1].map(|it| (AT - 3_000, Fault::AddSeed(it)))));
        assert_eq!(record.voters.iter().map(BTreeSet::len).collect::<Vec<_>>(), [SEEDS + 2]);
        record.assert_takeover_within(QUICK);
    }
}

/// One of the seeds leads. The takeover then waits for an election.
#[test]
fn witnessed_crash_outlasts_the_failure_of_any_seed() {
    for kind in all_witnesses() {
        for seed in 0..SEEDS {
            let faults = [(AT, Fault::Kill(Host::Seed(seed))), (AT + LEASE / 4, Fault::Heal)];
            Record::of(&crash(&kind, faults)).assert_takeover_within(LEASE / 4);
        }
    }
}

#[test]
fn unwitnessed_crash_waits_for_the_lease() {
    let mut plan = crash(&WitnessKind::Successor, []);
    plan.swarm.witnesses.clear();
    Record::of(&plan).assert_waited();
    Record::of(&crash(&supervisor(0..SEEDS), [])).assert_waited();
    Record::of(&crash(&WitnessKind::Peer(3), [(AT, Fault::Kill(Host::Peer(3)))])).assert_waited();
}

#[test]
fn loss_of_power_waits_for_the_lease() {
    for kind in all_witnesses() {
        Record::of(&plan(&kind, [(AT, Fault::PowerOff(VICTIM)), (AT + 100, Fault::Start(VICTIM))]))
            .assert_waited();
    }
}

/// A crash costs at most six entries, and moves the victim's shard away and back.
///
/// Each restart comes after the votes on the death. An earlier join races with them, and may cost an entry more. The victim
/// has no instances, so its mark waits for a report that comes after those votes.
#[test]
fn witnessed_crash_loop_has_a_fixed_cost_per_crash() {
    const CRASHES: u64 = 6;
    for kind in all_witnesses() {
        for (downtime, delay) in [(50, 0), (500, 0), (500, 30)] {
            let crashes = (0..CRASHES).map(|it| AT + 2_000 * it);
            let faults =
                crashes.flat_map(|at| [(at, Fault::Kill(VICTIM)), (at + downtime, Fault::Start(VICTIM))]);
            let with = Record::of(&with_delays(plan(&kind, faults), &[delay]));
            let case = format!("{kind:?}, down for {downtime} ms, reported after {delay} ms: {with:?}");
            assert_eq!(
                with.marks.get("deaths_proved") + with.marks.get("replacements_proved"),
                CRASHES,
                "{case}"
            );
            assert!(with.entries as u64 <= 6 * CRASHES && with.grants as u64 <= 2 * CRASHES, "{case}");
        }
    }
}

#[test]
fn statement_of_a_live_process_makes_leaders_and_owners_overlap() {
    for fault in [Fault::Pause(VICTIM, Duration::from_millis(LEASE + 3_000)), cut_off(0)] {
        let plan = plan(&WitnessKind::Peer(3), [(AT, fault), (AT + LEASE + 3_000, Fault::Heal)]);
        Record::of(&plan).assert_waited();
        let bug = InjectedBug::LiveProcessReported;
        assert_found(&plan, bug, "leases", "of its lease left");
        assert_found(&plan, bug, "leaders_exclusive", "both lead e0");
        assert_found(&plan, bug, "shards_exclusive", "both act on shard");
    }
}
