//! Scenarios of host failures and network faults, and the cluster's expected reactions.

use std::process::{Command, Stdio};
use std::time::Duration;

use coterie_common::base::clock::{sleep_thread, wall};
use coterie_lab::HostKind;

use super::Hosts;
use super::common::{ClusterLogs, wait_until};

/// The time limit for confirming a death on every node, under any network fault.
const DEATH_TIME_MAX: Duration = Duration::from_secs(5);

/// The time limit for a removed peer to rejoin once it can reach the seeds.
const REJOIN_TIME_MAX: Duration = Duration::from_secs(3);

/// The time limit for all views to converge after a partition heals.
const HEAL_TIME_MAX: Duration = Duration::from_secs(5);

/// The worst duration of a partition: after a little over 6 s, TCP waits another 6 s before it retransmits.
const WORST_CUT_TIME: Duration = Duration::from_millis(6_500);

/// How long a test observes a partition. The cool-down (1, 2, 4 s and so on) allows each reporter four reports in it.
const CUT_TIME: Duration = Duration::from_secs(12);

pub(crate) fn killed_peer_is_removed_and_rejoins(kind: HostKind) {
    kill_and_rejoin(Hosts::start_cluster(kind, 3, 4));
}

/// The seeds have their default tolerance and lease, which both exceed [`DEATH_TIME_MAX`].
pub(crate) fn killed_plain_peer_waits_for_no_tolerance_or_lease(kind: HostKind) {
    let mut hosts = Hosts::create_with(kind, 3, 4, &[], &["--messages", "0"]);
    hosts.start_all();
    kill_and_rejoin(hosts);
}

fn kill_and_rejoin(mut hosts: Hosts) {
    let victim = hosts.peers()[1];
    let mark = hosts.mark();
    let dead = hosts.address(victim);
    let killed = hosts.kill(victim);
    hosts.wait_for_death(mark, dead, &hosts.all_but(&[victim]));
    assert!(last_confirmation(&hosts, mark, killed) < DEATH_TIME_MAX);
    hosts.start(victim);
    hosts.wait_for("the peer to rejoin", mark, &[victim], |_, e| e.event == "JOINED");
    hosts.wait_for("the peer's registration", mark, &hosts.seeds(), |_, e| {
        e.event == "REGISTERED" && e.get("peer") == dead.to_string()
    });
}

fn last_confirmation(hosts: &Hosts, mark: usize, moment: coterie_common::Timestamp) -> Duration {
    let deaths = hosts.seen()[mark..].iter().filter(|(_, e)| e.event == "DEAD_CONFIRMED");
    deaths.map(|(_, e)| e.after(moment)).max().unwrap_or_default()
}

/// Asserts that probes found silence, and that they logged the finding `with_icmp` exactly if ICMP is permitted.
fn assert_silence(hosts: &Hosts, mark: usize, with_icmp: &str) {
    let found: Vec<&str> = hosts.seen()[mark..].iter().map(|(_, e)| e.get("probe")).collect();
    let icmp_is_permitted = !hosts.stderr().contains("ICMP is unavailable (");
    assert!(found.iter().any(|probe| probe.starts_with("silent")), "{found:?}");
    assert_eq!(found.contains(&with_icmp), icmp_is_permitted, "{found:?}");
}

pub(crate) fn stopped_node_leaves_gracefully(kind: HostKind) {
    let mut hosts = Hosts::start_cluster(kind, 3, 4);
    let leaver = hosts.peers()[2];
    let mark = hosts.mark();
    let address = hosts.address(leaver).to_string();
    hosts.lab.stop(leaver).unwrap();
    hosts.wait_for("the peer's leave", mark, &hosts.all_but(&[leaver]), |_, e| {
        e.event == "LEFT" && e.get("peer") == address
    });
    hosts.wait_for("the peer's shutdown", mark, &[leaver], |_, e| e.event == "SHUTTING_DOWN");
    assert_eq!(hosts.count(mark, "SUSPICION"), 0, "no node suspects the leaver");
    hosts.assert_no_deaths(mark);
    // A leader that is stopped transfers leadership, and the cluster keeps working.
    let leader = hosts.leader();
    let mark = hosts.mark();
    hosts.lab.stop(leader).unwrap();
    let others: Vec<usize> = hosts.seeds().into_iter().filter(|seed| *seed != leader).collect();
    hosts.wait_for("another leader", mark, &others, |_, e| e.event == "LEADER");
    hosts.start(leaver);
    hosts.wait_for("the peer to rejoin", mark, &others, |_, e| {
        e.event == "REGISTERED" && e.get("peer") == address
    });
}

pub(crate) fn paused_peer_is_removed_and_rejoins(kind: HostKind) {
    let mut hosts = Hosts::start_cluster(kind, 3, 5);
    let victim = hosts.peers()[0];
    let mark = hosts.mark();
    let dead = hosts.address(victim);
    hosts.lab.pause(victim).unwrap();
    hosts.wait_for_death(mark, dead, &hosts.all_but(&[victim]));
    // The kernel of a paused host still answers. That is evidence about the host, not about the process.
    assert_silence(&hosts, mark, "silent,host_answers");
    let mark = hosts.mark();
    let resumed = wall();
    hosts.lab.resume(victim).unwrap();
    let took = hosts.wait_for_rejoin(mark, victim, resumed);
    assert!(took < REJOIN_TIME_MAX, "rejoined after {took:?}");
    for index in 0..hosts.lab.hosts.len() {
        let warnings = hosts.lab.stderr(index).matches("ICMP is unavailable (").count();
        assert!(warnings <= 1, "the ICMP warning must appear at most once, not {warnings} times");
    }
}

pub(crate) fn disconnected_peer_is_removed_and_rejoins(kind: HostKind) {
    disconnect_and_rejoin(kind, Duration::ZERO);
}

/// The peer's sessions time out during the outage, so its DNS queries and dials are lost.
pub(crate) fn peer_rejoins_after_its_sessions_time_out(kind: HostKind) {
    disconnect_and_rejoin(kind, Duration::from_secs(3));
}

/// Disconnects a peer until it is removed, and for at least `outage`.
///
/// Each outage needs a new cluster, in which every peer has a link. Only jurors log the ICMP evidence, and no jury is
/// asked about a peer without neighbours.
fn disconnect_and_rejoin(kind: HostKind, outage: Duration) {
    let mut hosts = Hosts::start_cluster(kind, 3, 5);
    let victim = hosts.peers()[0];
    let mark = hosts.mark();
    let dead = hosts.address(victim);
    hosts.lab.disconnect(victim).unwrap();
    sleep_thread(outage);
    hosts.wait_for_death(mark, dead, &hosts.all_but(&[victim]));
    assert_silence(&hosts, mark, "silent,host_silent");
    let mark = hosts.mark();
    let connected = wall();
    hosts.lab.connect(victim).unwrap();
    let took = hosts.wait_for_rejoin(mark, victim, connected);
    assert!(took < REJOIN_TIME_MAX, "rejoined after {took:?}");
}

pub(crate) fn killing_seeds_in_turn_loses_nothing(kind: HostKind) {
    let mut hosts = Hosts::start_cluster(kind, 3, 4);
    let seeds = hosts.seeds();
    let peers = hosts.peers();
    let leader = hosts.leader();
    let mark = hosts.mark();
    hosts.kill(leader);
    let rest: Vec<usize> = seeds.iter().copied().filter(|seed| *seed != leader).collect();
    hosts.wait_for("another leader", mark, &rest, |_, e| e.event == "LEADER");
    let mark = hosts.mark();
    hosts.kill(peers[0]);
    let mut aware = rest.clone();
    aware.extend(&peers[1..]);
    hosts.wait_for_death(mark, hosts.address(peers[0]), &aware);
    // With one of three seeds left, a death and a join both wait.
    let mark = hosts.mark();
    hosts.kill(rest[0]);
    hosts.kill(peers[1]);
    hosts.start(peers[0]);
    hosts.wait_for("a registration without a majority", mark, &[rest[1]], |_, e| {
        e.event == "REGISTER_TIMEOUT"
    });
    let decided =
        hosts.events_of(mark, rest[1]).iter().any(|e| e.event == "DEAD_CONFIRMED" || e.event == "REGISTERED");
    assert!(!decided, "one of three seeds commits nothing");
    hosts.start(rest[0]);
    hosts.wait_for_death(mark, hosts.address(peers[1]), &[rest[0], rest[1], peers[2], peers[3]]);
    hosts.wait_for("the join that waited", mark, &[peers[0]], |_, e| e.event == "JOINED");
}

pub(crate) fn restarting_all_seeds_keeps_members(kind: HostKind) {
    let mut hosts = Hosts::start_cluster(kind, 3, 4);
    let mark = hosts.mark();
    for seed in hosts.seeds() {
        hosts.kill(seed);
    }
    for seed in hosts.seeds() {
        hosts.start(seed);
    }
    hosts.wait_for("a leader", mark, &hosts.seeds(), |_, e| e.event == "LEADER");
    hosts.assert_no_deaths(mark);
    // The registry has survived, and the seeds commit again.
    let mark = hosts.mark();
    let victim = hosts.peers()[3];
    hosts.kill(victim);
    hosts.wait_for_death(mark, hosts.address(victim), &hosts.all_but(&[victim]));
    let registered: Vec<usize> = hosts.peers().into_iter().filter(|peer| *peer != victim).collect();
    for peer in registered {
        let joins = hosts.events_of(0, peer).into_iter().filter(|e| e.event == "JOINED").count();
        assert_eq!(joins, 1, "no peer had to rejoin");
    }
}

pub(crate) fn seed_with_erased_disk_exits_with_advice(kind: HostKind) {
    let mut hosts = Hosts::start_cluster(kind, 3, 3);
    let seed = hosts.seeds()[1];
    hosts.kill(seed);
    hosts.lab.lose_disk(seed).unwrap();
    let mark = hosts.mark();
    hosts.start(seed);
    let advice = "; run coterie seed-replace";
    wait_until("the advice", || hosts.lab.stderr(seed).contains(advice));
    assert!(
        hosts
            .lab
            .stderr(seed)
            .contains("seed: data directory is empty, but this seed previously held data of cluster ")
    );
    let victim = hosts.peers()[0];
    hosts.kill(victim);
    hosts.wait_for_death(mark, hosts.address(victim), &hosts.all_but(&[victim, seed]));
}

/// Returns two linked peers.
fn linked_pair(hosts: &mut Hosts) -> (usize, usize) {
    let peer = hosts.peers()[0];
    (peer, hosts.neighbours(peer)[0])
}

pub(crate) fn one_way_cut_removes_neither_peer(kind: HostKind) {
    let mut hosts = Hosts::start_cluster(kind, 3, 4);
    let mark = hosts.mark();
    let (sender, deaf) = linked_pair(&mut hosts);
    hosts.lab.cut(sender, deaf).unwrap();
    hosts.wait_for("a suspicion", mark, &[deaf], |_, e| e.event == "SUSPICION");
    hosts.observe_for(CUT_TIME);
    hosts.assert_no_deaths(mark);
    assert_few_ballots(&mut hosts, mark, 2);
    // After the partition heals, the cluster works as before.
    hosts.lab.heal_all().unwrap();
    assert_still_works(&mut hosts);
}

pub(crate) fn two_way_cut_removes_neither_peer(kind: HostKind) {
    let mut hosts = Hosts::start_cluster(kind, 3, 4);
    let mark = hosts.mark();
    let (a, b) = linked_pair(&mut hosts);
    hosts.lab.partition(a, b).unwrap();
    hosts.wait("a suspicion", mark, |events| {
        events.iter().any(|(i, e)| (*i == a || *i == b) && e.event == "SUSPICION")
    });
    hosts.observe_for(CUT_TIME);
    hosts.assert_no_deaths(mark);
    assert_few_ballots(&mut hosts, mark, 2);
    hosts.lab.heal_all().unwrap();
    assert_still_works(&mut hosts);
}

/// Asserts that the cool-down (1, 2, 4 s and so on) has limited each reporter to five ballots.
fn assert_few_ballots(hosts: &mut Hosts, mark: usize, reporters: usize) {
    let ballots = hosts.death_ballots(mark);
    let max = reporters * 5;
    assert!(ballots <= max, "{ballots} ballots from {reporters} reporters exceed the limit of {max}");
}

/// Asserts that the healed cluster still confirms a death in time.
fn assert_still_works(hosts: &mut Hosts) {
    let victim = *hosts.peers().last().expect("there are peers");
    let mark = hosts.mark();
    let killed = hosts.kill(victim);
    hosts.wait_for_death(mark, hosts.address(victim), &hosts.all_but(&[victim]));
    let took = last_confirmation(hosts, mark, killed);
    assert!(took < DEATH_TIME_MAX, "confirmed after {took:?}");
}

pub(crate) fn peer_reachable_only_by_seeds_stays(kind: HostKind) {
    let mut hosts = Hosts::start_gossiping_cluster(kind, 3, 5);
    let isolated = hosts.peers()[0];
    let mark = hosts.mark();
    for peer in hosts.peers().into_iter().filter(|peer| *peer != isolated) {
        hosts.lab.partition(isolated, peer).unwrap();
    }
    let address = hosts.address(isolated).to_string();
    hosts.wait("the neighbours to suspect the isolated peer", mark, |events| {
        events.iter().any(|(_, e)| e.event == "SUSPICION" && e.get("suspect") == address)
    });
    hosts.observe_for(CUT_TIME);
    hosts.assert_no_deaths(mark);
    // Four peers report the isolated peer, and it reports those four.
    assert_few_ballots(&mut hosts, mark, 8);
    let mark = hosts.mark();
    hosts.lab.heal_all().unwrap();
    // Its gossip arrives again, over new links or over old ones that survived the partition.
    let others: Vec<usize> = hosts.peers().into_iter().filter(|peer| *peer != isolated).collect();
    hosts.wait_for("gossip from the isolated peer", mark, &others, |_, e| {
        e.event == "GOSSIP" && e.get("origin") == address
    });
}

pub(crate) fn peer_cut_from_seeds_is_removed(kind: HostKind) {
    let mut hosts = Hosts::start_cluster(kind, 3, 4);
    let lost = hosts.peers()[0];
    let mark = hosts.mark();
    let dead = hosts.address(lost);
    for seed in hosts.seeds() {
        hosts.lab.partition(lost, seed).unwrap();
    }
    // The peer's neighbours still reach it, but only the seeds' probes decide.
    hosts.wait_for_death(mark, dead, &hosts.all_but(&[lost]));
    assert_few_ballots(&mut hosts, mark, 1);
    let mark = hosts.mark();
    let healed = wall();
    hosts.lab.heal_all().unwrap();
    let took = hosts.wait_for_rejoin(mark, lost, healed);
    assert!(took < REJOIN_TIME_MAX, "rejoined after {took:?}");
}

pub(crate) fn isolated_leader_is_replaced(kind: HostKind) {
    let mut hosts = Hosts::start_cluster(kind, 3, 4);
    let leader = hosts.leader();
    let mark = hosts.mark();
    for other in hosts.all_but(&[leader]) {
        hosts.lab.partition(leader, other).unwrap();
    }
    let rest: Vec<usize> = hosts.seeds().into_iter().filter(|seed| *seed != leader).collect();
    let old = hosts.lab.hosts[leader].name.clone();
    let old_ip = hosts.address(leader).ip().to_string();
    hosts.wait_for("another leader", mark, &rest, |_, e| {
        let led_by = e.get("leader");
        e.event == "LEADER" && !led_by.starts_with(&old) && !led_by.starts_with(&old_ip) && led_by != "none"
    });
    let victim = hosts.peers()[0];
    hosts.kill(victim);
    hosts.wait_for_death(mark, hosts.address(victim), &hosts.all_but(&[victim, leader]));
    assert_eq!(
        hosts.count(mark, "DEAD_CONFIRMED"),
        hosts.lab.hosts.len() - 2,
        "only the killed peer is confirmed dead"
    );
    let confirmed = hosts.events_of(mark, leader).iter().any(|e| e.event == "DEAD_CONFIRMED");
    assert!(!confirmed, "the isolated leader commits nothing");
    let healed = wall();
    hosts.lab.heal_all().unwrap();
    let took = hosts.wait_for_one_view(&hosts.all_but(&[victim]), 3, healed);
    assert!(took < HEAL_TIME_MAX, "one view after {took:?}");
}

pub(crate) fn partition_commits_on_majority_and_heals(kind: HostKind) {
    let mut hosts = Hosts::start_cluster(kind, 3, 6);
    let seeds = hosts.seeds();
    let peers = hosts.peers();
    let large = [&seeds[..2], &peers[..3]].concat();
    let small = [&seeds[2..], &peers[3..]].concat();
    let mark = hosts.mark();
    let cut = wall();
    for a in &large {
        for b in &small {
            hosts.lab.partition(*a, *b).unwrap();
        }
    }
    for peer in &peers[3..] {
        hosts.wait_for_death(mark, hosts.address(*peer), &large);
    }
    hosts.observe_for(WORST_CUT_TIME.saturating_sub(wall().since(cut)));
    let minority = small[0];
    let decided: Vec<String> = hosts
        .events_of(mark, minority)
        .into_iter()
        .filter(|e| ["DEAD_CONFIRMED", "REGISTERED", "LEFT"].contains(&e.event.as_str()))
        .map(|e| e.line.clone())
        .collect();
    assert_eq!(decided, Vec::<String>::new(), "the minority commits nothing");
    let healed = wall();
    hosts.lab.heal_all().unwrap();
    let all_hosts = hosts.all_but(&[]);
    let took = hosts.wait_for_one_view(&all_hosts, 6, healed);
    assert!(took < HEAL_TIME_MAX, "one view after {took:?}");
}

/// Returns how long the packet loss lasts: `COTERIE_LOSS_SECONDS`, or 60 s by default.
fn loss_time() -> Duration {
    let seconds = std::env::var("COTERIE_LOSS_SECONDS").ok().and_then(|text| text.parse().ok());
    Duration::from_secs(seconds.unwrap_or(60))
}

pub(crate) fn packet_loss_removes_only_dead_peers(kind: HostKind) {
    const SHARE: f64 = 0.2;
    let mut at_peers = Hosts::start_cluster(kind.clone(), 3, 6);
    let mut at_all = Hosts::start_cluster(kind, 3, 6);
    let marks = (at_peers.mark(), at_all.mark());
    at_peers.peers().into_iter().for_each(|index| at_peers.lab.drop_packets(index, SHARE).unwrap());
    at_all.all_but(&[]).into_iter().for_each(|index| at_all.lab.drop_packets(index, SHARE).unwrap());
    let clock = coterie_common::base::clock::Clock::start();
    while clock.now() < coterie_common::Instant::START + loss_time() {
        at_peers.assert_no_deaths(marks.0);
        at_all.assert_no_deaths(marks.1);
        sleep_thread(Duration::from_millis(100));
    }
    // Seeds must keep their connections instead of redialling after every timeout.
    let lost = at_all.count(marks.1, "SEED_LOST");
    assert!(lost as u64 <= 2 + loss_time().as_secs() / 60, "seed connections were lost {lost} times");
    for hosts in [&mut at_peers, &mut at_all] {
        let victim = hosts.peers()[2];
        let mark = hosts.mark();
        let dead = hosts.address(victim);
        let killed = hosts.kill(victim);
        hosts.wait_for_death(mark, dead, &hosts.all_but(&[victim]));
        let took = last_confirmation(hosts, mark, killed);
        assert!(took < DEATH_TIME_MAX, "confirmed after {took:?}");
        let others = hosts.seen()[mark..]
            .iter()
            .filter(|(_, e)| e.event == "DEAD_CONFIRMED" && e.get("dead") != dead.to_string())
            .count();
        assert_eq!(others, 0, "no other peer is confirmed dead");
    }
}

pub(crate) fn lan_preset_detects_fast_and_tolerates_loss(kind: HostKind) {
    let mut hosts = Hosts::start_cluster_on("lan", kind, 3, 6);
    let mark = hosts.mark();
    hosts.all_but(&[]).into_iter().for_each(|index| hosts.lab.drop_packets(index, 0.02).unwrap());
    hosts.observe_for(loss_time());
    hosts.assert_no_deaths(mark);
    assert_eq!(hosts.count(mark, "LEADER"), 0, "no election takes place");
    hosts.lab.heal_all().unwrap();
    // Wait until the nodes' timeouts no longer reflect the loss.
    hosts.observe_for(Duration::from_secs(10));
    let mark = hosts.mark();
    let victim = hosts.peers()[1];
    let paused = wall();
    hosts.lab.pause(victim).unwrap();
    hosts.wait_for_death(mark, hosts.address(victim), &hosts.all_but(&[victim]));
    let took = last_confirmation(&hosts, mark, paused);
    assert!(
        took < Duration::from_millis(900),
        "confirmed after {took:?}, as slowly as without --network lan"
    );
}

pub(crate) fn seed_with_new_ip_reconnects(kind: HostKind) {
    let mut hosts = Hosts::start_cluster(kind, 3, 3);
    let seed = hosts.seeds()[1];
    let leader = hosts.leader();
    let mark = hosts.mark();
    hosts.lab.disconnect(seed).unwrap();
    let others: Vec<usize> = hosts.seeds().into_iter().filter(|other| *other != seed).collect();
    if leader == seed {
        hosts.wait_for("another leader", mark, &others, |_, e| e.event == "LEADER");
    }
    let new_ip = match hosts.address(seed).ip() {
        std::net::IpAddr::V4(ip) => {
            let [a, b, c, d] = ip.octets();
            std::net::IpAddr::from([a, b, c, d + 100])
        }
        std::net::IpAddr::V6(ip) => ip.into(),
    };
    let mark = hosts.mark();
    hosts.lab.connect_at(seed, new_ip).unwrap();
    let name = hosts.lab.hosts[seed].name.clone();
    hosts.wait_for("the seed to be found", mark, &others, |_, e| {
        e.event == "SEED_CONNECTED" && e.get("seed").starts_with(&name)
    });
    let victim = hosts.peers()[0];
    hosts.kill(victim);
    hosts.wait_for_death(mark, hosts.address(victim), &hosts.all_but(&[victim]));
}

/// Returns the containers, networks, volumes or rules on this machine that belong to the lab `name`.
fn leftovers(name: &str, is_containers: bool) -> Vec<String> {
    let lists: &[(&str, &[&str])] = if is_containers {
        &[
            ("docker", &["ps", "-a", "--format", "{{.Names}}"]),
            ("docker", &["network", "ls", "--format", "{{.Name}}"]),
            ("docker", &["volume", "ls", "--format", "{{.Name}}"]),
        ]
    } else {
        &[("ip", &["netns", "list"]), ("ip", &["link"]), ("iptables-save", &[])]
    };
    let lines = lists.iter().flat_map(|(tool, args)| {
        let output = Command::new(tool).args(*args).output().unwrap();
        String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect::<Vec<_>>()
    });
    lines.filter(|line| line.contains(name)).collect()
}

pub(crate) fn dropped_lab_cleans_up(kind: HostKind) {
    let is_containers = matches!(kind, HostKind::Containers { .. });
    let mut hosts = Hosts::start_cluster(kind, 1, 2);
    let paused = hosts.peers()[0];
    let cut = hosts.seeds()[0];
    hosts.lab.drop_packets(cut, 0.1).unwrap();
    hosts.lab.pause(paused).unwrap();
    let name = hosts.lab.name().to_owned();
    let files = hosts.lab.path().to_owned();
    assert!(!leftovers(&name, is_containers).is_empty(), "the running lab is visible");
    drop(hosts);
    assert_eq!(leftovers(&name, is_containers), Vec::<String>::new());
    assert!(!files.exists());
}

pub(crate) fn killed_lab_process_cleans_up(kind: HostKind) {
    let mut command = super::benchmark_command();
    command.args(["loss", "--seeds", "1", "--peers", "2", "--for", "60s"]);
    let is_containers = matches!(kind, HostKind::Containers { .. });
    if let HostKind::Containers { image } = kind {
        command.args(["--image", &image]);
    }
    let files = tempfile::tempdir().unwrap();
    let mut owner = command.env("TMPDIR", files.path()).stdout(Stdio::null()).spawn().unwrap();
    let name =
        if is_containers { format!("coterie-lab-{}-01", owner.id()) } else { format!("cl{}x01", owner.id()) };
    wait_until("the lab's hosts", || leftovers(&name, is_containers).len() >= 4);
    owner.kill().unwrap();
    owner.wait().unwrap();
    wait_until("the lab's hosts to be removed", || leftovers(&name, is_containers).is_empty());
    wait_until("the lab's files to be removed", || std::fs::read_dir(files.path()).unwrap().next().is_none());
}
