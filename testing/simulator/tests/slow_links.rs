//! While links are slow, joins and deaths commit, and no live member is removed. Nothing after the healing counts.

use std::cell::RefCell;
use std::num::NonZeroU64;
use std::rc::Rc;
use std::time::Duration;

use coterie_simulator::model::host::Host::{self, Peer, Seed};
use coterie_simulator::model::site::Uplink;
use coterie_simulator::plan::Plan;
use coterie_simulator::plan::fault::Fault;
use coterie_simulator::plan::swarm::Swarm;
use coterie_simulator::run::run_traced;
use coterie_simulator::sink::Sink;

const PEERS: usize = 6;

/// The longest supported round trip. All times in this file are in milliseconds.
const FAR: u64 = 400;

const SLOW_LINK_WARNING: &str = "the link to a member is slow";

/// The lines of a run before its faults were healed, each with its time.
struct Trace {
    plan: Plan,
    lines: Vec<(u64, String)>,
}

impl Trace {
    fn of(plan: Plan) -> Self {
        let lines = Rc::new(RefCell::new(Vec::new()));
        let (written, end) = (Rc::clone(&lines), plan.swarm.chaos);
        let sink = Sink::to(move |line| {
            let at = line.trim_start().split_once('.').and_then(|(at, _)| at.parse().ok());
            let at = at.filter(|at| Duration::from_millis(*at) < end);
            written.borrow_mut().extend(at.map(|at| (at, line.to_owned())));
        });
        if let Err(violation) = run_traced(&plan, None, sink) {
            panic!("{violation}\n{}", serde_json::to_string(&plan).unwrap());
        }
        Trace { plan, lines: lines.take() }
    }

    /// Returns the time of the first line from `from` on that contains `text`.
    fn find(&self, from: u64, text: &str) -> Option<u64> {
        self.lines.iter().find(|(at, line)| *at >= from && line.contains(text)).map(|(at, _)| *at)
    }

    /// Asserts that `is_expected` accepts the result of `find`. A failure prints the plan for `simulate --plan`.
    #[track_caller]
    fn check(&self, from: u64, text: &str, is_expected: impl Fn(Option<u64>) -> bool) {
        let at = self.find(from, text);
        assert!(
            is_expected(at),
            "{text:?} from {from}: {at:?}\n{}",
            serde_json::to_string(&self.plan).unwrap()
        );
    }

    #[track_caller]
    fn assert_within(&self, from: u64, time: u64, text: &str) {
        self.check(from, text, |at| at.is_some_and(|at| at <= from + time));
    }

    #[track_caller]
    fn assert_never(&self, text: &str) {
        self.check(0, text, |at| at.is_none());
    }
}

/// Returns a plan that lasts for `time`. A secure cluster also has a lease of 10 s.
fn plan(rng_seed: u64, is_secure: bool, time: u64, faults: Vec<(u64, Fault)>) -> Plan {
    let lease = Duration::from_secs(if is_secure { 10 } else { 0 });
    let swarm = Swarm { chaos: Duration::from_millis(time), is_secure, lease, ..Swarm::calm(3, PEERS) };
    Plan::new(rng_seed, swarm, faults)
}

fn site(hosts: impl IntoIterator<Item = Host>, round_trip: u64) -> Fault {
    let link = Uplink { round_trip: Duration::from_millis(round_trip), ..Uplink::default() };
    Fault::Site(hosts.into_iter().collect(), link)
}

fn death(peer: usize) -> String {
    format!("DEAD_CONFIRMED dead={} ", Peer(peer).address())
}

/// Resets the connections of two peers, ends two others and starts them again. The sites exist from `since` on.
fn assert_progress(rng_seed: u64, is_secure: bool, since: u64, sites: &[Fault]) {
    let (resets, ends) = ([(14_000, 0), (17_000, 5)], 24_000);
    let removal_time = if is_secure { 20_000 } else { 13_000 };
    let starts = ends + removal_time;
    let mut faults: Vec<_> = sites.iter().map(|site| (since, site.clone())).collect();
    faults.extend(resets.map(|(at, peer)| (at, Fault::ResetConnections(Peer(peer)))));
    faults.extend([(ends, Fault::PowerOff(Peer(1))), (ends, Fault::Kill(Peer(2)))]);
    faults.extend([1, 2].map(|peer| (starts, Fault::Start(Peer(peer)))));
    let trace = Trace::of(plan(rng_seed, is_secure, starts + 10_000, faults));
    for event in ["JOINED", "LINK_UP"].into_iter().chain(is_secure.then_some("ACTIVE")) {
        (0..PEERS).for_each(|peer| trace.assert_within(0, 14_000, &format!("peer {peer} {event}")));
        (1..=2).for_each(|peer| trace.assert_within(starts, 10_000, &format!("peer {peer} {event}")));
    }
    for peer in [1, 2] {
        trace.check(0, &death(peer), |at| at.is_some_and(|at| (ends..starts).contains(&at)));
    }
    for peer in [0, 3, 4, 5] {
        trace.assert_never(&death(peer));
        trace.assert_never(&format!("MEMBER_UNREACHABLE peer={} ", Peer(peer).address()));
    }
    trace.assert_never("INACTIVE");
    trace.assert_never(SLOW_LINK_WARNING);
}

/// Checks an insecure and a secure cluster, with sites that exist from the start or appear after the joins.
#[cfg(feature = "long-tests")]
fn assert_progress_in_all_modes(rng_seed: u64, sites: &[Fault]) {
    for (is_secure, since) in [(false, 0), (true, 0), (false, 8_000), (true, 8_000)] {
        assert_progress(rng_seed, is_secure, since, sites);
    }
}

/// Puts every seed `round_trip` away from the other seeds and from the peers.
fn distant_seeds(round_trip: u64) -> Vec<Fault> {
    let seeds = (0..3).map(|seed| site([Seed(seed)], round_trip / 2));
    seeds.chain([site((0..PEERS).map(Peer), round_trip / 2)]).collect()
}

#[test]
fn distant_peers_join_stay_and_die() {
    let sites = [site((0..3).map(Peer), FAR)];
    assert_progress(0, true, 0, &sites);
    assert_progress(0, false, 8_000, &sites);
}

#[test]
fn distant_seeds_commit_joins_and_deaths() {
    assert_progress(0, false, 0, &distant_seeds(FAR));
    assert_progress(0, true, 8_000, &distant_seeds(FAR));
}

/// Another seed is down, so every ballot needs the distant one.
#[test]
fn ballots_pass_with_the_vote_of_a_distant_seed() {
    for distant in [0, 1] {
        assert_progress(0, true, 5_000, &[site([Seed(distant)], FAR), Fault::Kill(Seed(2))]);
    }
}

#[test]
#[cfg(feature = "long-tests")]
fn cluster_progresses_at_every_round_trip() {
    for (rng_seed, round_trip) in (0..).zip((1..=FAR).rev().step_by(21)) {
        assert_progress_in_all_modes(rng_seed, &[site((0..3).map(Peer), round_trip)]);
        assert_progress_in_all_modes(rng_seed, &[site([Seed(0)], round_trip)]);
        assert_progress_in_all_modes(rng_seed, &distant_seeds(round_trip));
    }
}

/// The peer's neighbours are near it and cannot reach it, so they report it. Only the seeds' own timeouts save it.
#[test]
fn restarted_seeds_keep_a_distant_member() {
    for reset in [9_000, 20_000] {
        let mut faults = vec![(0, site((0..PEERS).map(Peer), FAR)), (8_000, Fault::KillAllSeeds)];
        faults.extend((0..3).map(|seed| (8_100, Fault::Start(Seed(seed)))));
        faults.push((reset, Fault::Partition(vec![Peer(0)], (1..PEERS).map(Peer).collect())));
        faults.push((reset, Fault::ResetConnections(Peer(0))));
        let trace = Trace::of(plan(0, false, reset + 6_000, faults));
        trace.assert_within(reset, 6_000, &format!("DEAD_REJECTED dead={} ", Peer(0).address()));
        trace.assert_never("DEAD_CONFIRMED");
    }
}

/// The same report follows 4 s after the peers have become distant.
#[test]
fn seeds_notice_a_new_delay_within_seconds() {
    for since in [11_000, 12_000, 13_000] {
        let reset = since + 4_000;
        let faults = vec![
            (since, site((0..PEERS).map(Peer), FAR)),
            (reset, Fault::Partition(vec![Peer(0)], (1..PEERS).map(Peer).collect())),
            (reset, Fault::ResetConnections(Peer(0))),
        ];
        let trace = Trace::of(plan(0, false, reset + 6_000, faults));
        trace.assert_within(reset, 6_000, &format!("DEAD_REJECTED dead={} ", Peer(0).address()));
        trace.assert_never("DEAD_CONFIRMED");
    }
}

/// As after `docker kill`, the connections end and the host is then silent. An earlier pause must not count as distance.
#[test]
fn near_member_keeps_the_short_timeouts() {
    let mut faults =
        vec![(0, site([Peer(0)], FAR)), (11_000, Fault::Pause(Peer(1), Duration::from_millis(600)))];
    faults.extend([(14_000, Fault::Kill(Peer(1))), (14_000, Fault::DropInbound(Peer(1)))]);
    Trace::of(plan(0, false, 15_000, faults)).assert_within(14_000, 500, &death(1));
}

/// Broadcasts keep a queue of about 800 ms on a link that also loses packets.
#[test]
fn saturated_link_removes_no_live_member() {
    let link = Uplink {
        round_trip: Duration::from_millis(20),
        bits_per_second: NonZeroU64::new(256_000),
        ..Uplink::default()
    };
    let mut faults = vec![(0, Fault::Site((0..2).map(Peer).collect(), link)), (4_000, Fault::Leave(1))];
    faults.extend((0..2).map(|peer| (5_000, Fault::PacketLossAt(Peer(peer), 2))));
    // The link needs 145 ms for the four copies of a broadcast. The first ones come faster, and build the queue.
    let times = (5_000..6_800).step_by(100).chain((6_800..25_000).step_by(145));
    faults.extend(times.map(|at| (at, Fault::LargeBroadcast(5, 1_000))));
    faults.extend([(18_000, Fault::Start(Peer(1))), (25_000, Fault::ResetConnections(Peer(0)))]);
    let trace = Trace::of(plan(0, false, 31_000, faults));
    trace.assert_within(5_000, 20_000, SLOW_LINK_WARNING);
    trace.assert_within(18_000, 7_000, "peer 1 JOINED");
    trace.assert_never("DEAD_CONFIRMED");
}

#[test]
fn seed_warns_while_a_link_is_too_slow() {
    let faults = vec![(0, site([Peer(0)], 700)), (22_000, site([Peer(0)], FAR))];
    let trace = Trace::of(plan(0, true, 30_000, faults));
    let warning = format!("{SLOW_LINK_WARNING}: the round trip to {} is about 700 ms", Peer(0).address());
    trace.assert_within(0, 22_000, &warning);
    trace.assert_within(22_000, 8_000, &format!("{SLOW_LINK_WARNING}: cleared"));
    trace.assert_never("DEAD_CONFIRMED");
}

/// The shortest lease is the round trip divided by 0.7, which is 572 ms.
#[test]
fn shortest_lease_follows_from_the_round_trip() {
    for (lease, lapses) in [(550, true), (600, false)] {
        let mut plan = plan(0, false, 10_000, vec![(0, site([Peer(0)], FAR))]);
        plan.swarm.lease = Duration::from_millis(lease);
        let trace = Trace::of(plan);
        trace.assert_within(0, 8_000, "peer 0 ACTIVE");
        trace.check(8_000, "peer 0 INACTIVE", |at| at.is_some() == lapses);
        trace.assert_never("DEAD_CONFIRMED");
    }
}
