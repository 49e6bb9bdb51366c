//! Seed failures, restarts and bootstrap.

use std::collections::BTreeSet;

use coterie_local_cluster::LogEvent;
use coterie_local_cluster::directory::stderr_path;

use crate::common::{ClusterLogs, DEADLINE, TestCluster, run, status, wait_until};

#[test]
fn members_survive_kill_9_of_all_seeds_at_once() {
    let mut cluster = TestCluster::form(3, 5, &["--messages", "0"]);
    let seeds = cluster.seeds();
    // A seed stores its commit position only with the next entry, so the last entry must not be a registration.
    assert_eq!(cluster.stop(7), Some(0));
    cluster.wait_for_all("LEFT", &seeds);
    for &seed in &seeds {
        cluster.kill(seed);
    }
    // One peer dies while all seeds are down.
    let victim = cluster.peers()[0];
    cluster.kill(victim);
    let mark = cluster.mark();
    for &seed in &seeds {
        cluster.start(seed);
    }
    cluster.wait_for("a leader", mark, &seeds, |_, e| e.event == "LEADER");
    let rest: Vec<usize> = (0..7).filter(|&index| index != victim).collect();
    cluster.wait_for_death(mark, cluster.address(victim), &rest);
    let again = cluster.seen[mark..].iter().filter(|(_, e)| e.event == "REGISTERED").count();
    assert_eq!(again, 0, "a restart must not repeat or log earlier registrations");
    let declared = cluster.seen[mark..].iter().filter(|(_, e)| e.event == "DECLARED_DEAD").count();
    assert_eq!(declared, 0, "no live member may be removed");
}

#[test]
fn seeds_commit_only_with_quorum() {
    let mut cluster = TestCluster::form(3, 3, &["--messages", "0"]);
    let seeds = cluster.seeds();
    let mark = cluster.mark();
    let leader = cluster.leader();
    let leader_name = cluster.address(leader).to_string();
    cluster.kill(leader);
    let followers: Vec<usize> = seeds.iter().copied().filter(|&seed| seed != leader).collect();
    cluster.wait_for("another leader", mark, &followers, |_, e| {
        e.event == "LEADER" && e.get("leader") != leader_name
    });
    let mark = cluster.mark();
    let victim = cluster.peers()[0];
    cluster.kill(victim);
    cluster.wait_for_death(mark, cluster.address(victim), &followers);
    // With one of three seeds left, there is no quorum.
    let mark = cluster.mark();
    cluster.kill(followers[0]);
    cluster.wait_for("the quorum loss", mark, &[followers[1]], |_, e| {
        e.event == "QUORUM_LOST" && e.get("available") == "1"
    });
    let shown = status(cluster.socket(followers[1]));
    assert!(shown.contains("leader none") && shown.contains("1 of 3 voters"), "{shown}");
    let second = cluster.peers()[1];
    cluster.kill(second);
    let last = cluster.peers()[2];
    cluster.wait_for("a suspicion", mark, &[last], |_, e| e.event == "SUSPICION");
    cluster.start(victim);
    cluster.wait_for("a registration that times out", mark, &[followers[1]], |_, e| {
        e.event == "REGISTER_TIMEOUT"
    });
    let decided = cluster
        .events_of(mark, followers[1])
        .iter()
        .any(|e| e.event == "DEAD_CONFIRMED" || e.event == "REGISTERED");
    assert!(!decided, "a minority decides nothing");
    // With a second seed back, the seeds commit both the death and the join.
    cluster.start(followers[0]);
    cluster.wait_for("the quorum to return", mark, &[followers[1]], |_, e| e.event == "QUORUM");
    cluster.wait_for_death(mark, cluster.address(second), &[followers[0], followers[1], last]);
    cluster.wait_for("the first victim to rejoin", mark, &[victim], |_, e| e.event == "JOINED");
}

/// Returns the options that seeds 0 and 1 suggest for bootstrapping without the third seed.
fn bootstrap_advice(cluster: &TestCluster) -> String {
    // Use each seed's latest advice, because a seed knows only its own directory until the two connect.
    let last = |seed: usize| {
        let printed =
            std::fs::read_to_string(stderr_path(&cluster.cluster.nodes[seed].record)).unwrap_or_default();
        let reported = printed.lines().rev().find_map(|line| line.split_once("with --bootstrap-without "));
        reported.map_or_default(|(_, args)| args.to_owned())
    };
    let knows_two =
        |advice: &str| advice.split_once(" --directories ").is_some_and(|(_, ids)| ids.contains(','));
    wait_until("both seeds to name two directories", || knows_two(&last(0)) && last(0) == last(1));
    last(0)
}

/// An absent seed may hold data, so the others wait until the operator passes `--bootstrap-without`. The option applies
/// only to the directories that it names.
#[test]
fn seed_left_out_of_bootstrap_joins_later() {
    let mut cluster = TestCluster::prepare(3, 2, &[], &["--messages", "0"]);
    let early = cluster.seeds()[..2].to_vec();
    let late = cluster.seeds()[2];
    for index in early.iter().copied().chain(cluster.peers()) {
        cluster.start(index);
    }
    let advice = bootstrap_advice(&cluster);
    assert!(
        cluster.events_of(0, early[0]).iter().all(|e| e.event != "LEADER"),
        "the seeds must not bootstrap yet"
    );
    assert!(cluster.stderr().contains("If the cluster is new and the missing seeds will never start"));
    let (without, directories) = advice.split_once(" --directories ").unwrap();
    assert_eq!(without, cluster.address(late).to_string());
    let args = |directories: &str| {
        ["--bootstrap-without", without, "--directories", directories].map(str::to_owned).to_vec()
    };
    // With the wrong directory IDs, the seeds keep waiting.
    cluster.cluster.layout.seed_args = args("1,2");
    let mark = cluster.mark();
    early.iter().for_each(|&seed| cluster.kill(seed));
    early.iter().for_each(|&seed| cluster.start(seed));
    let advised = cluster.stderr().matches("with --bootstrap-without ").count();
    wait_until("the seeds to wait again", || {
        cluster.stderr().matches("with --bootstrap-without ").count() >= advised + 2
    });
    assert!(
        cluster.events_of(mark, early[0]).iter().all(|e| e.event != "LEADER"),
        "the seeds must not bootstrap yet"
    );
    cluster.cluster.layout.seed_args = args(directories);
    early.iter().for_each(|&seed| cluster.kill(seed));
    early.iter().for_each(|&seed| cluster.start(seed));
    cluster.wait_for_all("JOINED", &cluster.peers());
    assert!(
        cluster.stderr().contains(&format!("bootstrapping without {without}")),
        "the seeds must log a warning"
    );
    cluster.cluster.layout.seed_args = Vec::new();
    cluster.start(late);
    cluster.wait_for("the members at the late seed", 0, &[late], |_, e| {
        (e.event == "REGISTERED" || e.event == "VIEW") && e.get("members") == "2"
    });
    // The late seed is now a voter, so the cluster keeps its quorum when another seed dies.
    cluster.kill(early[0]);
    let mark = cluster.mark();
    let victim = cluster.peers()[0];
    cluster.kill(victim);
    cluster.wait_for_death(mark, cluster.address(victim), &[early[1], late]);
}

#[test]
fn emptied_seed_exits_with_advice() {
    let mut cluster = TestCluster::form(3, 1, &["--messages", "0"]);
    let seed = cluster.seeds()[0];
    let own = cluster.address(seed);
    cluster.kill(seed);
    let data = cluster.cluster.nodes[seed].record.data.clone().unwrap();
    std::fs::remove_dir_all(data).unwrap();
    cluster.start(seed);
    let mut process = cluster.cluster.nodes[seed].process.take().unwrap();
    assert_eq!(process.wait_or_kill(DEADLINE), Some(1));
    let printed = cluster.stderr();
    let expected = format!("; run coterie seed-replace {own} only if that data is lost");
    assert!(
        printed.contains("seed: data directory is empty, but this seed previously held data of cluster ")
            && printed.contains(&expected),
        "{printed}"
    );
}

#[test]
fn stopping_leader_transfers_leadership() {
    let mut cluster = TestCluster::form(3, 2, &["--messages", "0"]);
    let name =
        cluster.seen.iter().rev().find(|(_, e)| e.event == "LEADER").unwrap().1.get("leader").to_owned();
    let leader = cluster.seeds().into_iter().find(|&seed| cluster.address(seed).to_string() == name).unwrap();
    let mark = cluster.mark();
    assert_eq!(cluster.stop(leader), Some(0));
    let others: Vec<usize> = cluster.seeds().into_iter().filter(|&s| s != leader).collect();
    cluster.wait_for("another leader", mark, &others, |_, e| e.event == "LEADER" && e.get("leader") != name);
    let victim = cluster.peers()[0];
    cluster.kill(victim);
    cluster.wait_for_death(mark, cluster.address(victim), &others);
}

/// Positions in an edited list differ from the seed IDs in the log. A seed that confused the two could dial itself and
/// form a quorum alone.
#[test]
fn raft_log_overrides_edited_seed_list() {
    let mut cluster = TestCluster::form(3, 3, &["--messages", "0"]);
    let seed = cluster.seeds()[0];
    cluster.kill(seed);
    let list = coterie_local_cluster::directory::seed_list_path(cluster.path());
    let edited = format!("127.0.0.1,1\n{}", std::fs::read_to_string(&list).unwrap());
    let mark = cluster.mark();
    let mut process = {
        let record = cluster.cluster.nodes[seed].record.clone();
        std::fs::write(&list, edited).unwrap();
        coterie_local_cluster::Command::new(
            std::process::Command::new(crate::common::program()),
            &record,
            cluster.path(),
            &[],
        )
        .spawn()
        .unwrap()
    };
    cluster.wait_for("a leader at the restarted seed", mark, &[seed], |_, e| e.event == "LEADER");
    assert!(cluster.stderr().contains("the seed list differs from the Raft log"), "{}", cluster.stderr());
    // The restarted seed and one other seed form a quorum.
    let others: Vec<usize> = cluster.seeds().into_iter().filter(|&s| s != seed).collect();
    cluster.kill(others[0]);
    let mark = cluster.mark();
    let victim = cluster.peers()[0];
    cluster.kill(victim);
    cluster.wait_for_death(mark, cluster.address(victim), &[seed, others[1]]);
    assert!(process.is_alive());
}

#[test]
fn full_disk_stops_only_that_seed() {
    use rustix::process::{Pid, Resource, Rlimit, prlimit};
    let mut cluster = TestCluster::form(3, 4, &["--messages", "0"]);
    let seed = cluster.seeds()[2];
    let others: Vec<usize> = cluster.seeds()[..2].to_vec();
    // A file-size limit below the store's size makes the next write fail, as on a full disk.
    let pid = cluster.cluster.nodes[seed].process.as_ref().unwrap().id();
    let pid = Pid::from_raw(i32::try_from(pid).unwrap());
    prlimit(pid, Resource::Fsize, Rlimit { current: Some(32 << 10), maximum: None }).unwrap();
    let mark = cluster.mark();
    let victim = cluster.peers()[0];
    let dead = cluster.address(victim);
    cluster.kill(victim);
    let survivors: Vec<usize> = others.iter().copied().chain(cluster.peers()[1..].iter().copied()).collect();
    cluster.wait_for_death(mark, dead, &survivors);
    let mut process = cluster.cluster.nodes[seed].process.take().unwrap();
    assert_eq!(process.wait_or_kill(DEADLINE), Some(1));
    let printed = cluster.stderr();
    assert!(
        printed.contains("seed: data directory ") && printed.contains("the log has stopped: "),
        "{printed}"
    );
    let last = cluster.whole_log(seed).last().cloned().unwrap();
    assert!(
        last.get("reason").contains("the log has stopped: "),
        "the event log must give the reason: {}",
        last.line
    );
    // Restarted without the limit, the seed has the entries that it acknowledged and fetches the rest.
    cluster.start(seed);
    cluster.wait_for("the seed to catch up", mark, &[seed], |_, e| e.event == "VIEW" && e.get("died") == "1");
}

#[test]
fn stalled_leader_is_replaced_and_catches_up() {
    let mut cluster = TestCluster::form(3, 3, &["--messages", "0"]);
    let leader = cluster.leader();
    let victim = cluster.peers()[1];
    let name = cluster.address(leader).to_string();
    let others: Vec<usize> = (0..6).filter(|&index| index != leader && cluster.peers()[1] != index).collect();
    let mark = cluster.mark();
    cluster.pause(leader);
    cluster.kill(victim);
    let dead = cluster.address(victim);
    cluster.wait_for_death(mark, dead, &others);
    let succeeded = cluster.seen[mark..].iter().any(|(_, e)| e.event == "LEADER" && e.get("leader") != name);
    assert!(succeeded, "another seed must become leader");
    cluster.resume(leader);
    cluster.wait_for_death(mark, dead, &[leader]);
    let epochs: BTreeSet<Option<u64>> = cluster.seen[mark..]
        .iter()
        .filter(|(_, e)| e.event == "DEAD_CONFIRMED")
        .map(|(_, e)| e.number("epoch"))
        .collect();
    assert_eq!(epochs.len(), 1, "all nodes log the same epoch");
    let mark = cluster.mark();
    cluster.start(victim);
    cluster.wait_for("a join at every seed", mark, &cluster.seeds(), |_, e| e.event == "REGISTERED");
}

/// All seeds lose their disks and bootstrap a new cluster while the peers keep running. Epochs of two clusters are not
/// comparable, so each peer discards its view and rejoins.
#[test]
fn peers_rejoin_newly_bootstrapped_cluster() {
    let mut cluster = TestCluster::form(3, 3, &["--messages", "0"]);
    let seeds = cluster.seeds();
    let peers = cluster.peers();
    seeds.iter().for_each(|&seed| cluster.kill(seed));
    for &seed in &seeds {
        let data = cluster.cluster.nodes[seed].record.data.clone().expect("a seed has a directory");
        std::fs::remove_dir_all(data).unwrap();
    }
    let mark = cluster.mark();
    seeds.iter().for_each(|&seed| cluster.start(seed));
    cluster.wait_for("the change of cluster", mark, &peers, |_, e| e.event == "CLUSTER_CHANGED");
    cluster.wait_for("the peers to rejoin", mark, &peers, |_, e| e.event == "JOINED");
    let seed = cluster.address(seeds[0]).to_string();
    wait_until("all three peers to be members", || {
        let shown = run(&["members", "--seed", &seed, "--linearizable"]).stdout;
        String::from_utf8(shown).unwrap().contains("3 members")
    });
    for &peer in &peers {
        let events = cluster.events_of(mark, peer);
        let changed =
            events.iter().position(|e| e.event == "CLUSTER_CHANGED").expect("the wait above succeeded");
        let (before, after) = events.split_at(changed);
        assert!(
            before.iter().all(|e| e.event != "VIEW"),
            "a view of the new cluster preceded CLUSTER_CHANGED"
        );
        assert!(after.iter().all(|e| e.event != "DEAD_CONFIRMED" && e.event != "LEFT"), "{after:?}");
    }
    assert!(cluster.stderr().contains("belongs to another cluster"), "the peers must log the reason");
}

/// Two of three seeds lose their disks and bootstrap a new cluster without the third. When the third returns with the
/// old log, both sides reject each other. It must not follow the new leader, which would erase its entries.
#[test]
fn old_seed_rejects_newly_bootstrapped_cluster() {
    let mut cluster = TestCluster::form(3, 2, &["--messages", "0"]);
    let seeds = cluster.seeds();
    let peers = cluster.peers();
    let emptied = &seeds[..2];
    let old = seeds[2];
    seeds.iter().for_each(|&seed| cluster.kill(seed));
    for &seed in emptied {
        let data = cluster.cluster.nodes[seed].record.data.clone().expect("a seed has a directory");
        std::fs::remove_dir_all(data).unwrap();
    }
    let mark = cluster.mark();
    emptied.iter().for_each(|&seed| cluster.start(seed));
    let advice = bootstrap_advice(&cluster);
    let (without, directories) = advice.split_once(" --directories ").unwrap();
    cluster.cluster.layout.seed_args =
        ["--bootstrap-without", without, "--directories", directories].map(str::to_owned).to_vec();
    emptied.iter().for_each(|&seed| cluster.kill(seed));
    emptied.iter().for_each(|&seed| cluster.start(seed));
    cluster.wait_for("the peers' change of cluster", mark, &peers, |_, e| e.event == "CLUSTER_CHANGED");
    cluster.wait_for("the peers to rejoin", mark, &peers, |_, e| e.event == "JOINED");
    // The old seed gets the same options, but ignores them because it has data.
    let mark = cluster.mark();
    cluster.start(old);
    let socket = cluster.socket(old);
    let printed = |cluster: &TestCluster, index: usize| {
        std::fs::read_to_string(stderr_path(&cluster.cluster.nodes[index].record)).unwrap_or_default()
    };
    let names = |text: &str, of: usize| {
        let name = cluster.address(of).to_string();
        text.lines().any(|line| line.contains("does not match cluster") && line.contains(&name))
    };
    wait_until("both sides to reject each other", || {
        names(&printed(&cluster, old), emptied[0]) && names(&printed(&cluster, emptied[0]), old)
    });
    assert!(status(socket).contains("leader none"), "{}", status(socket));
    // After another restart the rejection names the same two clusters, which shows that the store is unchanged.
    let reported = |text: &str| text.matches("does not match cluster ").count();
    let clusters = |text: &str| {
        let words = text.split("cluster ").skip(1).filter_map(|rest| rest.get(..4)).map(str::to_owned);
        words.filter(|word| word.chars().all(|c| c.is_ascii_hexdigit())).collect::<BTreeSet<_>>()
    };
    let before = printed(&cluster, old);
    cluster.kill(old);
    cluster.start(old);
    wait_until("another rejection", || reported(&printed(&cluster, old)) > reported(&before));
    assert_eq!((clusters(&before).len(), clusters(&printed(&cluster, old))), (2, clusters(&before)));
    let led = cluster.events_of(mark, old).iter().any(|e| e.event == "LEADER" || e.event == "VIEW");
    assert!(!led, "the old seed must not follow the new leader");
}

/// The vote on disk names a former leader. The seed must not log it, because `up` would take the cluster as formed.
#[test]
fn lone_restarted_seed_logs_no_leader() {
    let mut cluster = TestCluster::form(3, 1, &["--messages", "0"]);
    let seeds = cluster.seeds();
    let first = seeds[0];
    let second = seeds[1];
    seeds.iter().for_each(|&seed| cluster.kill(seed));
    let mark = cluster.mark();
    cluster.start(first);
    cluster.wait_for("the first seed", mark, &[first], |_, e| e.event == "LISTENING");
    // A non-zero term shows that the seed has loaded its vote.
    let seed = cluster.socket(first);
    wait_until("the seed to load its vote", || {
        let status = status(seed);
        status.contains(", term ") && !status.contains(", term 0,")
    });
    let alone = cluster.mark();
    cluster.start(second);
    cluster.wait_for("a leader", alone, &[first, second], |_, e| e.event == "LEADER");
    let leaders: Vec<&LogEvent> =
        cluster.seen[mark..alone].iter().map(|(_, e)| e).filter(|e| e.event == "LEADER").collect();
    assert_eq!(leaders, Vec::<&LogEvent>::new(), "the seed had no leader while it was alone");
}

/// The restarted seed's stored vote names the former leader, and the other seeds have elected a new one.
#[test]
fn restarted_seed_does_not_log_former_leader() {
    let mut cluster = TestCluster::form(5, 1, &["--messages", "0"]);
    let seeds = cluster.seeds();
    let old = cluster.leader();
    let late = seeds.iter().copied().find(|&seed| seed != old).unwrap();
    let name = cluster.address(old).to_string();
    cluster.wait_for_all("LEADER", &seeds);
    cluster.kill(late);
    let mark = cluster.mark();
    cluster.kill(old);
    let rest: Vec<usize> = seeds.into_iter().filter(|&seed| seed != old && seed != late).collect();
    cluster.wait_for("another leader", mark, &rest, |_, e| e.event == "LEADER" && e.get("leader") != name);
    let mark = cluster.mark();
    cluster.start(late);
    cluster.wait_for("the new leader", mark, &[late], |_, e| {
        e.event == "LEADER" && !["none", name.as_str()].contains(&e.get("leader"))
    });
    let reported =
        cluster.events_of(mark, late).iter().any(|e| e.event == "LEADER" && e.get("leader") == name);
    assert!(!reported, "the seed logged the dead leader");
}

/// A seed that has just started does not know the members yet. If it rejected the reporters as non-members, they would
/// drop a correct suspicion, and detection would take ten seconds longer.
#[test]
fn reports_without_quorum_are_decided_later() {
    let mut cluster = TestCluster::form(3, 4, &["--messages", "0"]);
    let seeds = cluster.seeds();
    let peers = cluster.peers();
    let mark = cluster.mark();
    seeds.iter().for_each(|&seed| cluster.kill(seed));
    cluster.start(seeds[0]);
    cluster.wait_for("the seed", mark, &seeds[..1], |_, e| e.event == "LISTENING");
    let seed = cluster.socket(seeds[0]);
    wait_until("the sessions of all four peers", || {
        let reported = status(seed);
        let sessions = reported.lines().find_map(|line| line.strip_suffix(" sessions")?.rsplit(' ').next());
        // One session belongs to this status request.
        sessions.and_then(|count| count.parse::<usize>().ok()).is_some_and(|count| count > 4)
    });
    cluster.kill(peers[0]);
    let survivors = &peers[1..];
    cluster.wait("a report", mark, |events| events.iter().any(|(_, e)| e.event == "DEAD_REPORT"));
    let members = run(&["members", "--seed", &seed.to_string()]);
    assert_eq!(members.status.code(), Some(1), "a seed must not serve a view that it has only from disk");
    let led = cluster.mark();
    cluster.start(seeds[1]);
    cluster.wait_for("a leader", led, &[seeds[1]], |_, e| e.event == "LEADER");
    cluster.wait_for_death(mark, cluster.address(peers[0]), survivors);
    let dropped: Vec<&str> = cluster.seen[mark..]
        .iter()
        .filter(|(_, e)| e.event == "SUSPICION_DROPPED")
        .map(|(_, e)| e.line.as_str())
        .collect();
    assert_eq!(dropped, Vec::<&str>::new(), "no suspicion may be dropped");
    let has_non_member_rejection = cluster.seen[mark..].iter().any(|(_, e)| e.get("reason") == "stranger");
    assert!(!has_non_member_rejection, "a reporter was rejected as a non-member");
}
