//! Deaths, leaders and owners while the seeds have no quorum.

use crate::common::{ClusterLogs, TestCluster, run, wait_until};

/// Kills two seeds and then a peer, restarts one seed, and checks that the peer's death is then confirmed everywhere.
fn assert_death_waits_for_quorum(cluster: &mut TestCluster, lost: [usize; 2]) {
    let [left, ..] = cluster.seeds().into_iter().filter(|seed| !lost.contains(seed)).collect::<Vec<_>>()[..]
    else {
        panic!("one seed is left")
    };
    let mark = cluster.mark();
    lost.iter().for_each(|&seed| cluster.kill(seed));
    cluster.wait_for("the quorum loss", mark, &[left], |_, e| e.event == "QUORUM_LOST");
    let dead = cluster.peers()[0];
    let others = cluster.peers()[1..].to_vec();
    cluster.kill(dead);
    // Wait for four reports, so that the reporter's retry interval has grown.
    let name = cluster.address(dead).to_string();
    cluster.wait("repeated undecided reports", mark, |events| {
        let reports = |peer: &usize| {
            let is_report = |(index, e): &&(usize, coterie_local_cluster::LogEvent)| {
                index == peer && e.event == "DEAD_REPORT" && e.get("dead") == name
            };
            events.iter().filter(is_report).count()
        };
        others.iter().any(|peer| reports(peer) >= 4)
    });
    let restarted = cluster.mark();
    cluster.start(lost[0]);
    let live_nodes: Vec<usize> = others.iter().copied().chain([left, lost[0]]).collect();
    cluster.wait_for_death(mark, cluster.address(dead), &live_nodes);
    // Once the death is committed, the answer to a repeated report can overtake the push.
    let later =
        cluster.seen[restarted..].iter().filter(|(_, event)| !event.get("reason").starts_with("not_member"));
    let dropped = cluster.seen[mark..restarted]
        .iter()
        .chain(later)
        .map(|(_, event)| event)
        .find(|event| event.event == "SUSPICION_DROPPED" && event.get("suspect") == name);
    assert_eq!(dropped, None, "a missing quorum is not a verdict, so the reporters keep their suspicion");
}

/// The surviving seed is a follower, so reports queue there until there is a leader.
#[test]
fn death_reported_to_lone_follower_commits_later() {
    let mut cluster = TestCluster::form(3, 3, &["--messages", "0"]);
    let leader = cluster.leader();
    let other = cluster.seeds().into_iter().find(|seed| *seed != leader).expect("there are three seeds");
    assert_death_waits_for_quorum(&mut cluster, [other, leader]);
}

/// The surviving seed is the leader. Its ballots time out, and it answers that it has no quorum. A reporter must not
/// treat that answer as "found alive" and start a cool-down.
#[test]
fn death_reported_to_lone_leader_commits_later() {
    let mut cluster = TestCluster::form(3, 3, &["--messages", "0"]);
    let leader = cluster.leader();
    let others: Vec<usize> = cluster.seeds().into_iter().filter(|seed| *seed != leader).collect();
    assert_death_waits_for_quorum(&mut cluster, [others[0], others[1]]);
}

#[test]
fn leaders_and_owners_are_unconfirmed_without_a_quorum() {
    let options = ["--messages", "0", "--campaign", "cron", "--shard-group", "jobs:4"];
    let mut cluster = TestCluster::form(3, 1, &options);
    let (seed, peer) = (cluster.address(0).to_string(), cluster.address(cluster.peers()[0]));
    let wait_for_text = |command: &str, text: &str| {
        wait_until(&format!("`{command}` to print {text:?}"), || {
            let output = run(&[command, "--seed", &seed]);
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap().contains(text)
        });
    };
    let confirmed = format!("ok    election cron: {peer} leads\nok    shard group jobs: 4 shards on 1 ");
    wait_for_text("doctor", &confirmed);

    cluster.kill(1);
    cluster.kill(2);
    let leader = format!("{peer} is unconfirmed without a quorum\n");
    let owners = "owners are unconfirmed without a quorum\n";
    wait_for_text("doctor", &format!("WARN  election cron: {leader}WARN  shard group jobs: {owners}"));
    wait_for_text("status", &format!("election cron: {leader}shard group jobs: {owners}"));
    wait_for_text("top", "NO QUORUM: leaders and owners are unconfirmed\n");
    wait_for_text("top", &leader);
    wait_for_text("top", owners);
    wait_for_text("elections", "leaders are unconfirmed without a quorum\n");
    wait_for_text("shards", owners);

    cluster.start(1);
    wait_for_text("doctor", &confirmed);
}
