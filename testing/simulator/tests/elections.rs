//! Leader elections among members, under all invariants. Most scenarios replay a failure that other systems had.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use coterie_simulator::check::marks::Marks;
use coterie_simulator::model::host::Host;
use coterie_simulator::model::middlebox::Firewall;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::run::{run, run_traced};
use coterie_simulator::sink::Sink;

use crate::scenario::{LEASE, SEEDS, assert_found, cut_off};

const MS: Duration = Duration::from_millis(1);
const PEERS: usize = 3;

/// The time of the first fault in milliseconds. By then all campaigns are committed.
pub(crate) const AT: u64 = 3_000;

/// Returns a plan with the default lease in which peers 0, 1 and 2 campaign in this order, and `faults` follow.
pub(crate) fn with_default_lease(faults: impl IntoIterator<Item = (u64, Fault)>) -> Plan {
    let campaigns = (0..PEERS).map(|peer| (2_000 + 200 * peer as u64, Fault::Campaign(peer, 0)));
    let faults: Vec<_> = campaigns.chain(faults).collect();
    let last = faults.iter().map(|(at, _)| *at).max().unwrap();
    let chaos = Duration::from_millis(last + 1_000);
    Plan::new(
        0,
        Swarm { chaos, start_within: 500 * MS, drift_ppm: 20_000, ..Swarm::calm(SEEDS, PEERS) },
        faults,
    )
}

/// Returns the plan of [`with_default_lease`] with a short lease.
pub(crate) fn with_short_lease(faults: impl IntoIterator<Item = (u64, Fault)>) -> Plan {
    let mut plan = with_default_lease(faults);
    plan.swarm.lease = LEASE;
    plan
}

/// Runs a plan under all invariants. Returns the peers that began to lead, in order, and the marks.
pub(crate) fn leaders(plan: &Plan) -> (Vec<usize>, Marks) {
    let leaders = Rc::new(RefCell::new(Vec::new()));
    let seen = Rc::clone(&leaders);
    let sink = Sink::to(move |line| {
        if let [_, "peer", peer, "LEADING", ..] = line.split_whitespace().collect::<Vec<_>>()[..] {
            seen.borrow_mut().push(peer.parse().unwrap());
        }
    });
    let report = run_traced(plan, None, sink).unwrap_or_else(|violation| panic!("{violation}"));
    (leaders.take(), report.marks)
}

pub(crate) fn assert_overlap(plan: &Plan, bug: InjectedBug) {
    assert_found(plan, bug, "leaders_exclusive", "both lead e0");
}

/// Pauses a peer from [`AT`] on until the seeds have removed it.
fn long_pause(peer: usize) -> [(u64, Fault); 2] {
    [(AT, Fault::Pause(Host::Peer(peer), 7_000 * MS)), (AT + 7_000, Fault::Heal)]
}

/// Neither the new campaign of the former leader nor a change of its tags displaces its successor.
#[test]
fn candidates_lead_in_commit_order() {
    let plan = with_short_lease([
        (AT, Fault::Resign(0, 0)),
        (AT + 200, Fault::Campaign(0, 0)),
        (AT + 300, Fault::SetTags(0)),
        (AT + 400, Fault::Resign(1, 0)),
        (AT + 600, Fault::Kill(Host::Peer(2))),
        (AT + 2_000, Fault::SetTags(1)),
    ]);
    assert_eq!(leaders(&plan).0, [0, 1, 2, 0]);
    assert_found(&plan, InjectedBug::LatestCampaignLeads, "leaders_agree", "but the log has");
}

/// The peer still knows its resigned campaign as the leader when it campaigns again.
#[test]
fn new_campaign_does_not_inherit_the_leadership() {
    let plan = with_default_lease([(AT, Fault::Resign(0, 0)), (AT, Fault::Campaign(0, 0))]);
    assert_eq!(leaders(&plan).0, [0, 1]);
    assert_found(&plan, InjectedBug::CampaignNumbersIgnored, "leaders_agree", "of an earlier campaign");
}

/// Both campaigns start before the peer has joined, so both are due in its first update.
#[test]
fn two_campaigns_of_one_member_get_rising_tokens() {
    let plan = with_default_lease([
        (0, Fault::Campaign(0, 0)),
        (0, Fault::Campaign(0, 0)),
        (AT, Fault::Resign(0, 0)),
    ]);
    assert_eq!(leaders(&plan).0, [0, 0]);
    // The registry raises the token of a member that sends both in one update.
    run(&Plan { injected_bug: Some(InjectedBug::CampaignsShareToken), ..plan.clone() }, Some("leader_order"))
        .unwrap();
}

/// The leader rejoins after its removal, and must not lead on its former identity (curator#1211).
#[test]
fn paused_leader_does_not_lead_after_it_resumes() {
    assert_eq!(leaders(&with_default_lease(long_pause(0))).0, [0], "the default lease covers the pause");
    let plan = with_short_lease(long_pause(0));
    let (order, marks) = leaders(&plan);
    assert_eq!((order, marks.get("campaigns_lost_lease_lapsed")), (vec![0, 1], 1));
    assert_overlap(&plan, InjectedBug::LeadershipIgnoresLease);
}

/// The announcement that peer 1 leads waits in its socket while its lease runs out (etcd#11456).
#[test]
fn candidate_whose_lease_lapsed_while_waiting_does_not_lead() {
    let plan = with_short_lease(long_pause(1).into_iter().chain([(AT + 10, Fault::Resign(0, 0))]));
    assert_eq!(leaders(&plan).0, [0, 2]);
}

/// The successor learns of the resignation before the slow leader gets the confirmation (kubernetes#139991).
#[test]
fn leader_stops_before_it_resigns() {
    let plan = with_short_lease([(AT, Fault::Slow(Host::Peer(0), 50 * MS)), (AT + 100, Fault::Resign(0, 0))]);
    assert_eq!(leaders(&plan).0, [0, 1]);
    assert_overlap(&plan, InjectedBug::ResignsBeforeStopping);
}

#[test]
fn resignation_without_a_quorum_is_retried() {
    let restarts = (0..SEEDS).map(|seed| (AT + 1_000, Fault::Start(Host::Seed(seed))));
    let plan =
        with_default_lease(restarts.chain([(AT, Fault::KillAllSeeds), (AT + 10, Fault::Resign(0, 0))]));
    assert_eq!(leaders(&plan).0, [0, 1]);
    assert_found(&plan, InjectedBug::ResignationsDropped, "leaders_elected", "is not confirmed");
}

/// The two oldest candidates leave together (akka/akka-core#27488).
#[test]
fn oldest_candidates_leave_together() {
    assert_eq!(leaders(&with_short_lease([(AT, Fault::Leave(0)), (AT, Fault::Leave(1))])).0, [0, 2]);
}

/// The leader restarts at its address before the seeds have removed it (akka/akka-core#20942).
#[test]
fn restarted_leader_queues_behind_the_others() {
    let restart = [(AT, Fault::Kill(Host::Peer(0))), (AT + 1, Fault::Start(Host::Peer(0)))];
    for plan in [with_default_lease(restart.clone()), with_short_lease(restart)] {
        assert_eq!(leaders(&plan).0, [0, 1]);
    }
}

#[test]
fn forged_resets_do_not_overlap_two_leaders() {
    let others = (0..SEEDS).map(Host::Seed).chain((1..PEERS).map(Host::Peer)).collect();
    let plan =
        with_short_lease([(AT, Fault::Firewall(0, Firewall::ResetsAll, others)), (AT + 2_000, Fault::Heal)]);
    assert_eq!(leaders(&plan).0, [0, 1]);
    assert_overlap(&plan, InjectedBug::RefusalsEndLeases);
}

#[test]
fn leader_outlasts_restarts_and_changes_of_seeds() {
    let plan = with_short_lease([
        (AT, Fault::Kill(Host::Seed(0))),
        (AT + 200, Fault::Start(Host::Seed(0))),
        (AT + 2_000, Fault::AddSeed(SEEDS)),
        (AT + 4_000, Fault::DeposeLeader),
    ]);
    let (order, marks) = leaders(&plan);
    assert_eq!(order, [0]);
    assert!(marks.get("voter_changes") > 0);
}

#[test]
fn recovery_ends_the_leadership() {
    let (order, marks) = leaders(&with_default_lease([(AT, Fault::ForceNewCluster)]));
    assert_eq!((order.len(), marks.get("campaigns_lost_lease_lapsed")), (2, 1));
}

/// The leader is cut off, so only the end of its lease stops it. The lease outlasts the time that the other peers take
/// to follow the recovered cluster.
#[test]
fn recovery_waits_for_the_lease_of_the_leader() {
    let mut plan =
        with_default_lease([(AT, cut_off(0)), (AT, Fault::ForceNewCluster), (AT + 25_000, Fault::Heal)]);
    plan.swarm.lease = 20 * LEASE;
    let (order, marks) = leaders(&plan);
    assert_eq!((order.len(), marks.get("clusters_recovered")), (2, 1));
    assert_overlap(&plan, InjectedBug::RecoveryIgnoresLeases);
}

/// The restore discards a resignation and a campaign, but no change of the view.
#[test]
fn elections_converge_after_a_restore_of_all_seeds() {
    let (order, marks) = leaders(&with_default_lease([
        (AT, Fault::BackUpSeeds),
        (AT + 200, Fault::Resign(0, 0)),
        (AT + 400, Fault::Campaign(2, 1)),
        (AT + 1_000, Fault::RestoreSeeds(100 * MS)),
    ]));
    assert_eq!(order[..3], [0, 1, 2]);
    assert_eq!(marks.get("epoch_resets"), PEERS as u64);
}
