//! Tests of disks whose writes hang. `fsfreeze` causes that on a file system with a real block device.

use std::time::Duration;

use coterie_common::base::clock::wall;
use coterie_lab::HostKind;
use coterie_local_cluster::LogEvent;

use super::Hosts;
use super::common::{ClusterLogs, wait_until};

/// The disk size, which fits the smallest ext4 journal.
const DISK_MIB: u32 = 32;

/// How long a disk hangs. It exceeds every disk timeout of a seed.
const HANG_TIME: Duration = Duration::from_secs(10);

/// The time limit for confirming a death on every node, and for electing a leader.
const RECOVERY_TIME_MAX: Duration = Duration::from_millis(1_500);

/// The time limit for a peer to rejoin. It may first ask the seed whose disk hangs, or have a session with a seed that
/// cannot exit, and must then find another.
const REJOIN_TIME_MAX: Duration = Duration::from_secs(3);

fn on_real_disks(kind: HostKind) -> Hosts {
    let mut hosts = Hosts::create(kind, 3, 4, &["--messages", "0"]);
    for seed in hosts.seeds() {
        hosts.lab.give_real_disk(seed, DISK_MIB).expect("a loop device");
    }
    hosts.start_all();
    hosts
}

/// Kills and restarts a peer, and checks that every node except seed `but` learns of both in time.
fn check_death_and_rejoin(hosts: &mut Hosts, but: usize) {
    let mark = hosts.mark();
    let victim = hosts.peers()[0];
    let killed = hosts.kill(victim);
    hosts.wait_for_death(mark, hosts.address(victim), &hosts.all_but(&[victim, but]));
    let deaths = hosts.seen()[mark..].iter().filter(|(at, e)| *at != but && e.event == "DEAD_CONFIRMED");
    let latest = deaths.map(|(_, e)| e.after(killed)).max();
    let log = hosts.seen()[mark..].iter().map(|(_, e)| e.line.as_str()).collect::<Vec<_>>().join("\n");
    assert!(latest.is_some_and(|took| took < RECOVERY_TIME_MAX), "the death took {latest:?}:\n{log}");
    let mark = hosts.mark();
    let started = wall();
    hosts.start(victim);
    hosts.wait_for("the node to return", mark, &[victim], |_, e| e.event == "JOINED");
    let took = hosts.events_of(mark, victim).iter().find(|e| e.event == "JOINED").map(|e| e.after(started));
    assert!(took.is_some_and(|took| took < REJOIN_TIME_MAX), "the peer rejoined after {took:?}");
}

/// Freezes and thaws a seed's disk, and checks that the cluster does not wait for it. Returns the time from the first
/// hung write to each `LEADER` event.
fn check_hung_disk_is_tolerated(hosts: &mut Hosts, seed: usize) -> Vec<Duration> {
    let mark = hosts.mark();
    let hung = wall();
    hosts.lab.freeze_disk(seed).unwrap();
    check_death_and_rejoin(hosts, seed);
    let address = hosts.address(seed).to_string();
    wait_until("the seed to report that it is not ready", || {
        !hosts.run_on(seed, &["seed", "--check", &address]).status.success()
    });
    hosts.observe_for(HANG_TIME.saturating_sub(wall().since(hung)));
    let stderr = hosts.lab.stderr(seed);
    let lines: Vec<&str> =
        stderr.lines().filter(|line| line.contains("a write has been stalled for ")).collect();
    assert!(
        lines.len() == 1 && lines[0].contains("disk: a write has been stalled for 1."),
        "expected one warning, after 1 to 2 s: {stderr}"
    );
    let thawed = wall();
    hosts.lab.thaw_disk(seed).unwrap();
    hosts.wait_for_one_view(&hosts.all_but(&[]), 4, thawed);
    wait_until("the seed to be ready", || {
        hosts.run_on(seed, &["seed", "--check", &address]).status.success()
    });
    assert_eq!(hosts.count(mark, "DECLARED_DEAD"), 0, "no running peer is removed");
    let times = |event| {
        hosts.seen()[mark..].iter().filter(move |(_, e)| e.event == event).map(|(_, e)| e.after(hung))
    };
    assert_eq!(times("DEAD_CONFIRMED").count(), 6, "once at each of three seeds and three peers");
    let written = times("DEAD_CONFIRMED").min().unwrap();
    times("LEADER").map(|at| at.saturating_sub(written)).collect()
}

pub(crate) fn hung_follower_disk_is_tolerated(kind: HostKind) {
    let mut hosts = on_real_disks(kind);
    let leader = hosts.leader();
    let follower = hosts.seeds().into_iter().find(|seed| *seed != leader).expect("three seeds");
    let elected = check_hung_disk_is_tolerated(&mut hosts, follower);
    assert!(elected.is_empty(), "no election takes place: {elected:?}");
}

/// A leader whose disk hangs commits on the other seeds' disks until it has transferred leadership. It must learn of
/// the new leader although it cannot persist that.
pub(crate) fn hung_leader_disk_transfers_leadership(kind: HostKind) {
    let mut hosts = on_real_disks(kind);
    let leader = hosts.leader();
    let elected = check_hung_disk_is_tolerated(&mut hosts, leader);
    assert!(elected.len() == 3 && elected.iter().all(|after| *after < RECOVERY_TIME_MAX), "{elected:?}");
    assert_ne!(hosts.leader(), leader);
}

/// A leader that is killed while its disk hangs cannot exit, and its connections stay open. The other seeds replace it
/// because it is silent. The entries that it committed but did not write are on the other seeds' disks.
pub(crate) fn leader_killed_on_hung_disk_recovers(kind: HostKind) {
    let mut hosts = on_real_disks(kind);
    let leader = hosts.leader();
    let rest: Vec<usize> = hosts.seeds().into_iter().filter(|seed| *seed != leader).collect();
    let mark = hosts.mark();
    let victim = hosts.peers()[1];
    hosts.lab.freeze_disk(leader).unwrap();
    // Commit only one entry, because the leader would soon transfer leadership. The clock starts before either.
    let killed = hosts.kill(victim);
    hosts.wait_for_death(mark, hosts.address(victim), &rest);
    hosts.kill(leader);
    hosts.start(victim);
    let is_new = |e: &LogEvent| e.event == "LEADER" && e.get("leader") != "none";
    hosts.wait_for("another leader", mark, &rest, |_, e| is_new(e));
    let elected = hosts.seen()[mark..].iter().find(|(_, e)| is_new(e)).map(|(_, e)| e.after(killed));
    assert!(
        elected.is_some_and(|took| took < RECOVERY_TIME_MAX),
        "a new leader was elected after {elected:?}"
    );
    hosts.wait_for("the node to return", mark, &[victim], |_, e| e.event == "JOINED");
    check_death_and_rejoin(&mut hosts, leader);
    hosts.lab.thaw_disk(leader).unwrap();
    hosts.kill(leader);
    let mark = hosts.mark();
    hosts.start(leader);
    hosts.wait_for("the node to return", mark, &[leader], |_, e| is_new(e));
    check_death_and_rejoin(&mut hosts, leader);
    assert!(hosts.lab.is_running(leader), "{}", hosts.lab.stderr(leader));
}
