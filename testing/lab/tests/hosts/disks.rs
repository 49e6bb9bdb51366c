//! Disks that take what is written and never answer: `fsfreeze` does that to a file system, on a real block device.

use std::time::Duration;

use coterie_common::clock::wall;
use coterie_lab::Material;
use coterie_local_cluster::LogEvent;

use super::Hosts;
use super::common::{Watched, wait_until};

/// Enough for the smallest journal that the file system has.
const DISK_MIB: u32 = 32;

/// How long a disk hangs: longer than anything here waits for a disk.
const HANGS_FOR: Duration = Duration::from_secs(10);

/// Within so long everybody knows of a death, and there is a leader.
const WORKS_WITHIN: Duration = Duration::from_millis(1_500);

/// Within so long a peer is a member again. It may have asked the seed whose disk hangs, or have a session with one
/// whose process cannot end: then it finds another.
const BACK_WITHIN: Duration = Duration::from_secs(3);

fn on_real_disks(material: Material) -> Hosts {
    let mut hosts = Hosts::made(material, 3, 4, &["--messages", "0"]);
    for seed in hosts.seeds() {
        hosts.lab.give_real_disk(seed, DISK_MIB).expect("a loop device");
    }
    hosts.start_all();
    hosts
}

/// A peer dies and is started again: everybody but this seed knows of both in time.
fn a_death_and_a_return_are_known(hosts: &mut Hosts, but: usize) {
    let mark = hosts.mark();
    let victim = hosts.peers()[0];
    let killed = hosts.kill(victim);
    hosts.wait_for_death(mark, hosts.address(victim), &hosts.all_but(&[victim, but]));
    let deaths = hosts.seen()[mark..].iter().filter(|(at, e)| *at != but && e.event == "DEAD_CONFIRMED");
    let latest = deaths.map(|(_, e)| e.after(killed)).max();
    assert!(latest.is_some_and(|took| took < WORKS_WITHIN), "a death was known after {latest:?}");
    let mark = hosts.mark();
    let started = wall();
    hosts.start(victim);
    hosts.wait_for("its return", mark, &[victim], |_, e| e.event == "JOINED");
    let took = hosts.events_of(mark, victim).iter().find(|e| e.event == "JOINED").map(|e| e.after(started));
    assert!(took.is_some_and(|took| took < BACK_WITHIN), "it was back after {took:?}");
}

/// The disk of that seed hangs, and comes back: nobody waits for it. Returns how long after
/// the first write that hung each of the seeds heard of another leader.
fn nobody_misses_the_disk_of(hosts: &mut Hosts, seed: usize) -> Vec<Duration> {
    let mark = hosts.mark();
    let hung = wall();
    hosts.lab.freeze_disk(seed).unwrap();
    a_death_and_a_return_are_known(hosts, seed);
    let address = hosts.address(seed).to_string();
    wait_until("it is not ready", || !hosts.run_on(seed, &["seed", "--check", &address]).status.success());
    hosts.live_through(HANGS_FOR.saturating_sub(wall().since(hung)));
    let said = hosts.lab.stderr(seed);
    let lines: Vec<&str> =
        said.lines().filter(|line| line.contains("a write has been stalled for ")).collect();
    assert!(
        lines.len() == 1 && lines[0].contains("disk: a write has been stalled for 1."),
        "once, in its second second: {said}"
    );
    let thawed = wall();
    hosts.lab.thaw_disk(seed).unwrap();
    hosts.wait_for_one_view(&hosts.all_but(&[]), 4, thawed);
    wait_until("it is ready", || hosts.run_on(seed, &["seed", "--check", &address]).status.success());
    assert_eq!(hosts.count(mark, "DECLARED_DEAD"), 0, "nobody who lives was removed");
    let times = |event| {
        hosts.seen()[mark..].iter().filter(move |(_, e)| e.event == event).map(|(_, e)| e.after(hung))
    };
    assert_eq!(times("DEAD_CONFIRMED").count(), 6, "once at each of three seeds and three peers");
    let written = times("DEAD_CONFIRMED").min().unwrap();
    times("LEADER").map(|at| at.saturating_sub(written)).collect()
}

pub(crate) fn a_follower_whose_disk_hangs_is_missed_by_nobody(material: Material) {
    let mut hosts = on_real_disks(material);
    let leader = hosts.leader();
    let follower = hosts.seeds().into_iter().find(|seed| *seed != leader).expect("three seeds");
    assert_eq!(nobody_misses_the_disk_of(&mut hosts, follower), [], "nobody was elected");
}

/// What it decides rests on the disks of the others, until it has handed over. It cannot write down who leads then,
/// and knows it all the same.
pub(crate) fn a_leader_whose_disk_hangs_is_missed_by_nobody(material: Material) {
    let mut hosts = on_real_disks(material);
    let leader = hosts.leader();
    let elected = nobody_misses_the_disk_of(&mut hosts, leader);
    assert!(elected.len() == 3 && elected.iter().all(|after| *after < WORKS_WITHIN), "{elected:?}");
    assert_ne!(hosts.leader(), leader);
}

/// Its process cannot even end, and its connections stay open: it is replaced because it is silent. What it had decided
/// and not written is on the others' disks.
pub(crate) fn a_leader_that_is_killed_while_its_disk_hangs_comes_back(material: Material) {
    let mut hosts = on_real_disks(material);
    let leader = hosts.leader();
    let rest: Vec<usize> = hosts.seeds().into_iter().filter(|seed| *seed != leader).collect();
    let mark = hosts.mark();
    let victim = hosts.peers()[1];
    hosts.lab.freeze_disk(leader).unwrap();
    // One entry and no more, for soon it would hand over. The time counts from before either can happen.
    let killed = hosts.kill(victim);
    hosts.wait_for_death(mark, hosts.address(victim), &rest);
    hosts.kill(leader);
    hosts.start(victim);
    let is_new = |e: &LogEvent| e.event == "LEADER" && e.get("leader") != "none";
    hosts.wait_for("another leader", mark, &rest, |_, e| is_new(e));
    let elected = hosts.seen()[mark..].iter().find(|(_, e)| is_new(e)).map(|(_, e)| e.after(killed));
    assert!(elected.is_some_and(|took| took < WORKS_WITHIN), "another led after {elected:?}");
    hosts.wait_for("its return", mark, &[victim], |_, e| e.event == "JOINED");
    a_death_and_a_return_are_known(&mut hosts, leader);
    hosts.lab.thaw_disk(leader).unwrap();
    hosts.kill(leader);
    let mark = hosts.mark();
    hosts.start(leader);
    hosts.wait_for("its return", mark, &[leader], |_, e| is_new(e));
    a_death_and_a_return_are_known(&mut hosts, leader);
    assert!(hosts.lab.runs(leader), "{}", hosts.lab.stderr(leader));
}
