//! A majority of the seeds that is lost for a while, and what waits for it.

use crate::common::{TestCluster, Watched};

/// Kills two seeds and then a peer, restarts one seed, and checks that the peer's death is then confirmed everywhere.
fn assert_death_waits_for_quorum(cluster: &mut TestCluster, lost: [usize; 2]) {
    let [left, ..] = cluster.seeds().into_iter().filter(|seed| !lost.contains(seed)).collect::<Vec<_>>()[..]
    else {
        panic!("one seed is left")
    };
    let mark = cluster.mark();
    lost.iter().for_each(|&seed| cluster.kill(seed));
    cluster.wait_for("the loss to be said", mark, &[left], |_, e| e.event == "QUORUM_LOST");
    let dead = cluster.peers()[0];
    let others = cluster.peers()[1..].to_vec();
    cluster.kill(dead);
    // Long enough for whoever asks again to ask less and less often.
    let name = cluster.address(dead).to_string();
    cluster.wait("a report that nobody decides, again and again", mark, |events| {
        let reports = |peer: &usize| {
            let is_report = |(index, e): &&(usize, coterie_local_cluster::LogEvent)| {
                index == peer && e.event == "DEAD_REPORT" && e.get("dead") == name
            };
            events.iter().filter(is_report).count()
        };
        others.iter().any(|peer| reports(peer) >= 4)
    });
    cluster.start(lost[0]);
    let everybody: Vec<usize> = others.iter().copied().chain([left, lost[0]]).collect();
    cluster.wait_for_death(mark, cluster.address(dead), &everybody);
    let dropped = cluster.seen[mark..]
        .iter()
        .map(|(_, event)| event)
        .find(|event| event.event == "SUSPICION_DROPPED" && event.get("suspect") == name);
    assert_eq!(dropped, None, "a missing quorum is not a verdict, so the reporters keep their suspicion");
}

/// The survivor follows at the end: nobody answers, and the reports wait at it.
#[test]
fn a_death_that_a_follower_could_not_have_decided_is_found_after_the_next_leader() {
    let mut cluster = TestCluster::form(3, 3, &["--messages", "0"]);
    let leader = cluster.leader();
    let other = cluster.seeds().into_iter().find(|seed| *seed != leader).expect("there are three");
    assert_death_waits_for_quorum(&mut cluster, [other, leader]);
}

/// The survivor leads at the end: it holds ballots that run out, and answers that there is no majority. Whoever had
/// reported took that for a verdict, and left the dead alone for longer and longer.
#[test]
fn a_death_that_a_leader_could_not_decide_is_found_after_the_next_leader() {
    let mut cluster = TestCluster::form(3, 3, &["--messages", "0"]);
    let leader = cluster.leader();
    let others: Vec<usize> = cluster.seeds().into_iter().filter(|seed| *seed != leader).collect();
    assert_death_waits_for_quorum(&mut cluster, [others[0], others[1]]);
}
