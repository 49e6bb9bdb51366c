//! Adding, removing and replacing seeds in a running cluster.

use std::process::Stdio;

use crate::common::{ClusterLogs, DEADLINE, TestCluster, command, run, status, wait_until};
use coterie_common::Role;
use coterie_local_cluster::directory::seed_list_path;

/// Sends `command` about `seed` to the seed `through`, asserts that it succeeds, and returns its output.
fn change_seed(cluster: &TestCluster, command: &str, seed: usize, through: usize) -> String {
    let seed = cluster.address(seed).to_string();
    let through = cluster.address(through).to_string();
    let output = run(&[command, &seed, "--seed", &through]);
    assert!(output.status.success(), "{command} {seed}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

/// Waits until the seed `through` reports exactly `seeds` as voters.
fn wait_for_voters(cluster: &TestCluster, through: usize, seeds: &[usize]) {
    let mut names: Vec<String> = seeds.iter().map(|seed| cluster.address(*seed).to_string()).collect();
    names.sort();
    let socket = cluster.socket(through);
    wait_until(&format!("the voters {names:?}"), || {
        // A seed that was just started may not listen yet.
        let output = run(&["status", "--seed", &socket.to_string()]);
        let status = String::from_utf8(output.stdout).expect("text");
        let voters =
            status.lines().find_map(|line| line.strip_prefix("seeds ")).unwrap_or_default().to_owned();
        let mut voters: Vec<&str> = voters.split(", ").collect();
        voters.sort_unstable();
        voters == names
    });
}

/// Kills the first peer and waits until `seeds` and all other peers have logged its death.
fn kill_peer_and_confirm(cluster: &mut TestCluster, seeds: &[usize]) {
    let peers = cluster.peers();
    let survivors: Vec<usize> = seeds.iter().chain(&peers[1..]).copied().collect();
    let mark = cluster.mark();
    let dead = cluster.address(peers[0]);
    cluster.kill(peers[0]);
    cluster.wait_for_death(mark, dead, &survivors);
}

#[test]
fn added_seed_becomes_voter() {
    let mut cluster = TestCluster::form(3, 3, &["--messages", "0"]);
    let new = cluster.cluster.add(Role::Seed).unwrap();
    // A seed that starts before `seed-add` waits and logs why.
    cluster.start(new);
    wait_until("the new seed to suggest seed-add", || cluster.stderr().contains("seed-add"));
    let printed = change_seed(&cluster, "seed-add", new, 0);
    assert!(printed.contains("becomes a voter once it is running"), "{printed}");
    wait_for_voters(&cluster, 0, &[0, 1, 2, new]);
    wait_for_voters(&cluster, new, &[0, 1, 2, new]);
    // A quorum of four seeds is three, so after this kill it needs the new seed.
    let follower = (0..3).find(|seed| *seed != cluster.leader()).unwrap();
    cluster.kill(follower);
    let seeds: Vec<usize> = (0..3).filter(|seed| *seed != follower).chain([new]).collect();
    kill_peer_and_confirm(&mut cluster, &seeds);
}

/// Jepsen found this bug in other systems: a removed node that restarts with its old data disrupts the cluster.
#[test]
fn removed_seed_stops_and_cannot_disrupt() {
    let mut cluster = TestCluster::form_with_long_timeouts(4, 3, &[]);
    let leader = cluster.leader();
    let gone = (0..4).find(|seed| *seed != leader).unwrap();
    let left: Vec<usize> = (0..4).filter(|seed| *seed != gone).collect();
    change_seed(&cluster, "seed-remove", gone, leader);
    wait_for_voters(&cluster, leader, &left);
    let mut process = cluster.cluster.nodes[gone].process.take().unwrap();
    assert_eq!(process.wait_or_kill(DEADLINE), Some(0), "a supervisor must not restart a removed seed");
    assert!(cluster.stderr().contains("this seed was removed from its cluster"), "{}", cluster.stderr());
    let last = cluster.whole_log(gone).last().cloned().unwrap();
    assert_eq!(last.get("reason"), "this seed was removed from its cluster", "{}", last.line);
    let term = |cluster: &TestCluster| status(cluster.socket(leader)).lines().next().unwrap().to_owned();
    let before = term(&cluster);
    let mark = cluster.mark();
    cluster.start(gone);
    wait_until("the removed seed to stop again", || !cluster.cluster.is_alive(gone));
    let words = |line: &str| line.split(", applied").next().unwrap().to_owned();
    assert_eq!(words(&term(&cluster)), words(&before), "the same leader in the same term");
    cluster.poll_logs();
    assert!(
        !cluster.seen[mark..].iter().any(|(_, e)| e.event == "LEADER"),
        "the removed seed caused an election"
    );
    kill_peer_and_confirm(&mut cluster, &left);
}

#[test]
fn removed_leader_transfers_leadership_and_stops() {
    let mut cluster = TestCluster::form(4, 3, &["--messages", "0"]);
    let leader = cluster.leader();
    let left: Vec<usize> = (0..4).filter(|seed| *seed != leader).collect();
    change_seed(&cluster, "seed-remove", leader, left[0]);
    wait_until("the removed leader to stop", || !cluster.cluster.is_alive(leader));
    wait_for_voters(&cluster, left[0], &left);
    kill_peer_and_confirm(&mut cluster, &left);
}

#[test]
fn emptied_seed_is_replaced_at_same_address() {
    let mut cluster = TestCluster::form(3, 3, &["--messages", "0"]);
    let leader = cluster.leader();
    let lost = (0..3).find(|seed| *seed != leader).unwrap();
    cluster.kill(lost);
    let data = cluster.cluster.nodes[lost].record.data.clone().unwrap();
    let former = data.with_extension("former");
    std::fs::rename(&data, &former).unwrap();
    cluster.start(lost);
    wait_until("the seed without its directory to stop", || !cluster.cluster.is_alive(lost));
    // Follow the seed's advice, using the common seed list.
    let list = seed_list_path(cluster.path());
    let own = cluster.address(lost).to_string();
    let output = run(&["seed-replace", &own, "--config", &list.display().to_string()]);
    let printed = String::from_utf8(output.stdout).expect("text");
    assert!(
        printed.contains("start it with an empty data directory"),
        "{printed}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    cluster.start(lost);
    wait_for_voters(&cluster, leader, &[0, 1, 2]);
    let printed = cluster.stderr();
    assert!(
        !printed.contains("claims the same seed ID"),
        "the seed conflicts with its own old record: {printed}"
    );
    // The former directory reappears, but the seed record now names the new one.
    cluster.stop(lost);
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&former, &data).unwrap();
    cluster.start(lost);
    wait_until("the seed with its former directory to stop", || !cluster.cluster.is_alive(lost));
    let printed = cluster.stderr();
    assert!(
        printed.contains("this seed was replaced; to rejoin at the same address, start it with"),
        "{printed}"
    );
    cluster.poll_logs();
    let last = cluster.seen.iter().rev().find(|(node, _)| *node == lost).unwrap();
    assert!(last.1.get("reason").starts_with("this seed was replaced"), "the last line of its log: {last:?}");
    std::fs::remove_dir_all(&data).unwrap();
    let output = run(&["seed-replace", &own, "--config", &list.display().to_string()]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    cluster.start(lost);
    wait_for_voters(&cluster, leader, &[0, 1, 2]);
    // After this kill, a quorum needs the replacement.
    let other = (0..3).find(|seed| *seed != leader && *seed != lost).unwrap();
    cluster.kill(other);
    kill_peer_and_confirm(&mut cluster, &[leader, lost]);
}

/// The cluster has grown since the seed's list was written. The seed must not wait forever for seeds that it does not
/// know how to reach.
#[test]
fn emptied_seed_with_outdated_list_stops() {
    let mut cluster = TestCluster::form(3, 1, &["--messages", "0"]);
    let old_list = std::fs::read_to_string(seed_list_path(cluster.path())).unwrap();
    let mut seeds = vec![0, 1, 2];
    for _ in 0..2 {
        let new = cluster.cluster.add(Role::Seed).unwrap();
        change_seed(&cluster, "seed-add", new, 0);
        cluster.start(new);
        seeds.push(new);
        wait_for_voters(&cluster, 0, &seeds);
    }
    cluster.kill(1);
    let own = cluster.address(1).to_string();
    let list = cluster.path().join("list-of-before.csv");
    std::fs::write(&list, old_list).unwrap();
    let mut lost = command()
        .args(["seed", &own, "--config", list.to_str().unwrap(), "--data-dir"])
        .arg(cluster.path().join("empty"))
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    wait_until("the seed without its directory to stop", || lost.try_wait().unwrap().is_some());
    let printed = String::from_utf8(lost.wait_with_output().unwrap().stderr).unwrap();
    assert!(printed.contains(&format!("run coterie seed-replace {own}")), "{printed}");
}

/// Replaces all seeds one by one. The peers were started with the original seed list.
#[test]
fn peers_follow_replacement_of_all_seeds() {
    let mut cluster = TestCluster::form(3, 3, &["--messages", "0"]);
    let mut seeds = vec![0, 1, 2];
    for old in 0..3 {
        let new = cluster.cluster.add(Role::Seed).unwrap();
        change_seed(&cluster, "seed-add", new, seeds[0]);
        cluster.start(new);
        seeds.push(new);
        wait_for_voters(&cluster, new, &seeds);
        seeds.retain(|seed| *seed != old);
        change_seed(&cluster, "seed-remove", old, new);
        wait_for_voters(&cluster, new, &seeds);
        wait_until("the old seed to stop", || !cluster.cluster.is_alive(old));
    }
    kill_peer_and_confirm(&mut cluster, &seeds);
    cluster.poll_logs();
    assert!(!cluster.seen.iter().any(|(_, e)| e.event == "DECLARED_DEAD"), "no peer may be declared dead");
}

/// A seed with an empty directory is connected but cannot vote, so it must not count towards the leader's quorum.
#[test]
fn emptied_seed_does_not_count_towards_quorum() {
    let mut cluster = TestCluster::form(3, 1, &["--messages", "0"]);
    let leader = cluster.leader();
    let others: Vec<usize> = cluster.seeds().into_iter().filter(|seed| *seed != leader).collect();
    others.iter().for_each(|&seed| cluster.kill(seed));
    let mark = cluster.mark();
    let emptied = others[0];
    std::fs::remove_dir_all(cluster.cluster.nodes[emptied].record.data.clone().unwrap()).unwrap();
    cluster.start(emptied);
    let name = cluster.address(emptied).to_string();
    cluster.wait_for("the emptied seed", mark, &[leader], |_, e| {
        e.event == "SEED_CONNECTED" && e.get("seed") == name
    });
    let socket = cluster.socket(leader);
    assert!(status(socket).contains("leader none"), "{}", status(socket));
    assert_eq!(run(&["seed", "--check", &socket.to_string()]).status.code(), Some(1));
    let output = run(&["seed-replace", &name, "--seed", &socket.to_string()]);
    assert!(
        String::from_utf8(output.stderr).unwrap().contains("no_quorum"),
        "the rejection must give the reason"
    );
}

/// The command must report that it is waiting, and wait as long as the seeds do. It must also prefer a seed's answer to
/// another seed's connection error.
#[test]
fn seed_change_without_quorum_reports_reason() {
    let mut cluster = TestCluster::form(3, 1, &["--messages", "0"]);
    // A leader would at once reject a change that costs the quorum, so send the request to a seed without a leader.
    let leader = cluster.leader();
    let others: Vec<usize> = cluster.seeds().into_iter().filter(|seed| *seed != leader).collect();
    // The follower goes first: otherwise the two followers could elect a leader between the kills.
    cluster.kill(others[1]);
    cluster.kill(leader);
    let gone = cluster.address(leader).to_string();
    let through = cluster.address(others[0]).to_string();
    let output = run(&["seed-remove", &gone, "--seed", &through]);
    assert_eq!(output.status.code(), Some(1));
    let printed = String::from_utf8(output.stderr).unwrap();
    assert!(
        printed.contains(" has not answered yet; it waits up to 10 s for a leader with a quorum\n"),
        "{printed}"
    );
    assert!(printed.contains("no leader with a quorum answered within 10 s"), "{printed}");
    // Two seeds of the list are unreachable. The error must come from the third, even if it is not tried last.
    let list = cluster.cluster.directory.path().join("config.csv");
    let output = run(&["members", "--linearizable", "--config", list.to_str().unwrap()]);
    let printed = String::from_utf8(output.stderr).unwrap();
    assert!(printed.starts_with(&format!("coterie: {through}: ")), "{printed}");
}

#[test]
fn invalid_seed_changes_are_rejected() {
    let mut cluster = TestCluster::form(1, 1, &["--messages", "0"]);
    let own = cluster.address(0).to_string();
    let rejection = |command: &str, seed: &str| {
        let output = run(&[command, seed, "--seed", &own]);
        assert_eq!(output.status.code(), Some(1), "{command} {seed}");
        String::from_utf8(output.stderr).unwrap()
    };
    assert!(rejection("seed-remove", &own).contains("the last seed cannot be removed"));
    assert!(rejection("seed-add", &own).contains("is already a seed"));
    assert!(rejection("seed-remove", "127.0.0.1:1").contains("127.0.0.1:1 is not a seed of this cluster"));
    assert!(cluster.cluster.is_alive(0));
}
