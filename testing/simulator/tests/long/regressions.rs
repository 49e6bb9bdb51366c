//! Runs that once failed, shrunk to the faults that matter.

use std::time::Duration;

use coterie_common::limits::ADDRESS_BAR_TIME;
use coterie_simulator::model::host::Host;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::{Plan, Restriction};
use coterie_simulator::run::run;

/// Asserts that the plan for an RNG seed passes when it is reduced to these peers and faults.
fn assert_passes(rng_seed: u64, peers: usize, chaos_ms: u64, faults: Vec<(u64, Fault)>) {
    let mut plan = Plan::without_services(rng_seed);
    plan.swarm.peers = peers;
    plan.swarm.chaos = Duration::from_millis(chaos_ms);
    plan.swarm.seeds_within = Duration::from_millis(300);
    // These runs failed with the default knobs.
    plan.swarm.has_random_knobs = false;
    plan.faults = faults;
    let result = run(&plan, None);
    assert!(result.is_ok(), "{}", result.unwrap_err());
}

/// The seed of a recovered cluster restarts just after a peer has moved to it. The last claims of the lost seeds were a
/// majority of the peer's list, so the peer went back to the former cluster.
#[test]
fn peer_stays_with_recovered_cluster() {
    let marks =
        run(&Plan::without_services(237), None).unwrap_or_else(|violation| panic!("{violation}")).marks;
    assert_eq!((marks.get("clusters_recovered"), marks.get("epoch_resets")), (1, 0));
}

/// A member is revoked with `--keep-token`, and the cluster is recovered from one seed. That seed is no majority of the
/// peer's list, so the peer retries. It must be admitted when the bar ends, and not before.
#[test]
fn barred_peer_rejoins_recovered_cluster_when_the_bar_ends() {
    let to = Restriction { peers: Some(14), keep: Some(vec![131, 140, 158, 164]), until: Some(25_600) };
    let report = run(&Plan::generate(100_047).restricted(&to), None).unwrap_or_else(|it| panic!("{it}"));
    assert_eq!(report.marks.get("clusters_recovered"), 1);
    assert!(report.simulated > ADDRESS_BAR_TIME, "{:?}", report.simulated);
}

/// The simulated operator must keep intact seeds that a long-isolated peer has in its list. In run 71680 the peer was
/// left with three addresses that would never answer again, from which no peer can recover.
#[test]
fn operator_keeps_seeds_known_to_isolated_peer() {
    let faults = vec![
        (1_309, Fault::DropInbound(Host::Peer(14))),
        (5_172, Fault::AddSeed(5)),
        (6_758, Fault::AddSeed(4)),
        (18_874, Fault::Wipe(2)),
        (25_386, Fault::Wipe(1)),
        (27_338, Fault::AddSeed(3)),
        (30_505, Fault::RemoveSeed(0)),
    ];
    assert_passes(71_680, 15, 31_705, faults);
}

/// Two of five seeds restart empty while the others are down. They were a majority of their initial list of three, and
/// bootstrapped a second cluster. Bootstrap must wait until every listed seed has answered and is empty.
#[test]
fn wiped_seeds_bootstrap_no_second_cluster() {
    let faults = vec![
        (3_231, Fault::AddSeed(3)),
        (9_984, Fault::AddSeed(5)),
        (10_168, Fault::Wipe(1)),
        (14_705, Fault::Wipe(0)),
        (14_754, Fault::KillAllSeeds),
        (21_016, Fault::ReplaceSeed(1)),
    ];
    assert_passes(7_700_206, 2, 26_767, faults);
}

/// Three of seven seeds lost their data directories. Two have exited, and one has just restarted empty. The leader
/// counted that one as connected and allowed another removal, which left three of six seeds. An empty seed must not
/// count towards the quorum, and the simulated operator must not request such a removal.
#[test]
fn wiped_seed_does_not_count_for_quorum() {
    let faults = vec![
        (1_679, Fault::AddSeed(6)),
        (1_717, Fault::DeposeLeader),
        (2_837, Fault::AddSeed(7)),
        (3_189, Fault::Wipe(3)),
        (9_019, Fault::Wipe(0)),
        (15_761, Fault::Wipe(2)),
        (16_212, Fault::Pause(Host::Seed(4), Duration::from_millis(2_048))),
        (16_986, Fault::RemoveSeed(7)),
        (19_323, Fault::Kill(Host::Peer(1))),
    ];
    assert_passes(90_002_529, 7, 19_548, faults);
}

/// Peers are cut off together with a seed that is being replaced. While it caught up, the seed sent them an
/// intermediate seed list without itself. They moved to two other seeds, which then lost their data directories. A seed
/// must send only the last list of a batch, and a peer whose seeds are all silent must try its older lists.
#[test]
fn peers_recover_from_intermediate_seed_list() {
    let seeds = |seeds: &[usize]| seeds.iter().map(|index| Host::Seed(*index)).collect::<Vec<_>>();
    let peers = |peers: &[usize]| peers.iter().map(|index| Host::Peer(*index)).collect::<Vec<_>>();
    let here = [seeds(&[1, 2]), peers(&[2, 3, 6, 8])].concat();
    let there = [seeds(&[0]), peers(&[0, 1, 4, 5, 7, 9, 10, 11])].concat();
    let faults = vec![
        (2_644, Fault::Wipe(0)),
        (5_194, Fault::Partition(here, there)),
        (5_706, Fault::ReplaceSeed(0)),
        (8_043, Fault::AddSeed(5)),
        (16_117, Fault::AddSeed(3)),
        (16_591, Fault::DeposeLeader),
        (17_813, Fault::Wipe(2)),
        (17_828, Fault::Slow(Host::Peer(2), Duration::from_millis(35))),
        (18_733, Fault::Wipe(1)),
    ];
    assert_passes(90_007_845, 12, 18_878, faults);
}

/// A new leader pauses before it applies its first entry, and its disk finishes the write meanwhile. The simulator must
/// deliver that entry on resume. Otherwise the seed never starts leading and the cluster is stuck.
#[test]
fn leader_paused_during_write_resumes() {
    let faults = vec![
        (1_084, Fault::Wipe(3)),
        (1_915, Fault::Darken(Host::Peer(8))),
        (2_454, Fault::DeposeLeader),
        (2_467, Fault::Pause(Host::Seed(1), Duration::from_millis(3_034))),
    ];
    assert_passes(70_045, 12, 3_028, faults);
}
