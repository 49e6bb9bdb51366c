//! Deaths, leaders and owners while the seeds have no quorum.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::Duration;

use coterie_common::health::problems::kinds;
use coterie_common::wire::codec::{decode, encode};
use coterie_common::wire::frame::Frames;
use coterie_common::wire::message::{Problem, ProblemMessage, SessionMessage};
use coterie_common::{Address, Message, Wire};

use crate::common::{ClusterLogs, TestCluster, run, succeed, wait_until};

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
    wait_for_text("top", "OUTAGE: no quorum: seed ");
    wait_for_text("top", &leader);
    wait_for_text("top", owners);
    wait_for_text("elections", "leaders are unconfirmed without a quorum\n");
    wait_for_text("shards", owners);

    cluster.start(1);
    wait_for_text("doctor", &confirmed);
}

/// Copies the messages of `seed` to `client`, and marks each status and each list of problems as out of sync.
fn copy_as_stale(mut seed: TcpStream, mut client: TcpStream) -> io::Result<()> {
    let (sender, mut frames, mut bytes) = (Address::from(seed.peer_addr()?), Frames::default(), [0; 4096]);
    while let count @ 1.. = seed.read(&mut bytes)? {
        frames.buffer().extend_from_slice(&bytes[..count]);
        while let Some(frame) = frames.next_frame().unwrap() {
            let Some(mut message) = decode(&frame).unwrap().message else { continue };
            if let Message::Session(SessionMessage::Status(status)) = &mut message {
                status.stale_for = Some(Duration::from_secs(9));
            }
            if let Message::Session(SessionMessage::Problems(ProblemMessage::List(list))) = &mut message {
                list.problems.insert(0, Problem::new(&kinds::NO_QUORUM, "", "no quorum"));
            }
            client.write_all(&encode(&message, Wire::Native, sender))?;
        }
    }
    Ok(())
}

/// A relay stands for a seed that the operator reaches, but that is cut off from the other seeds.
#[test]
fn top_prefers_a_seed_with_a_quorum() {
    let cluster = TestCluster::form_with_long_timeouts(1, 1, &["--campaign", "cron"]);
    let seed = cluster.socket(0);
    let listener = TcpListener::bind((cluster.ip, 0)).unwrap();
    let stale = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut client in listener.incoming().map_while(Result::ok) {
            let mut server = TcpStream::connect(seed).unwrap();
            let (from, to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
            std::thread::spawn(move || copy_as_stale(from, to));
            std::thread::spawn(move || {
                io::copy(&mut client, &mut server).and(server.shutdown(Shutdown::Both))
            });
        }
    });
    let alone = || succeed(&["top", "--seed", &stale]);
    wait_until("the unconfirmed leader", || alone().starts_with("OUTAGE: no quorum"));
    let text = succeed(&["top", "--seeds", &stale]);
    assert!(text.starts_with("epoch ") && text.contains(&format!(" {}\n", cluster.address(1))), "{text}");
}
