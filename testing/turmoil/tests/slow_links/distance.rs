//! Commits and elections between distant or stalling seeds.

use std::time::Duration;

use crate::cluster::{Cluster, HOME, SOON};

const FAR: Duration = Duration::from_millis(400);

fn spread(cluster: &mut Cluster, round_trip: Duration) {
    (0..cluster.seeds).for_each(|seed| cluster.site(seed).round_trip = round_trip);
}

/// Requires that two joins, a registration and a death commit, and that the other member stays.
fn assert_commits(cluster: &mut Cluster) {
    let (stays, dies) = (cluster.join(0), cluster.join(1));
    let member = cluster.member(stays).unwrap();
    let (id, dead) = (member.id(), cluster.member(dies).unwrap().id().unwrap());
    cluster.run_until("the instance", SOON, |_| member.catalog().endpoints("web").len() == 1);
    cluster.kill(dies);
    cluster.run_until("the death", SOON, |_| member.view().members().all(|it| it.id != dead));
    cluster.run_for(SOON);
    assert_eq!(member.id(), id);
}

#[test]
fn distant_leader_commits_and_stays() {
    for ms in [105, 250, 400] {
        let mut cluster = Cluster::new(ms, 3);
        let (leader, _) = cluster.roles();
        let term = cluster.term(leader);
        cluster.site(leader).round_trip = Duration::from_millis(ms);
        assert_commits(&mut cluster);
        assert_eq!(cluster.term(leader), term, "{ms} ms");
    }
}

#[test]
fn equally_distant_seeds_bootstrap_and_keep_their_leader() {
    for (ms, seeds) in [(105, 3), (250, 5), (400, 3), (400, 5)] {
        let mut cluster = Cluster::new(ms, seeds);
        spread(&mut cluster, Duration::from_millis(ms));
        let (leader, _) = cluster.roles();
        let term = cluster.term(leader);
        assert_commits(&mut cluster);
        assert_eq!(cluster.term(leader), term, "{seeds} seeds at {ms} ms");
    }
}

#[test]
fn distant_seeds_replace_their_leader_within_two_terms() {
    let faults: [fn(&mut Cluster, usize); 3] = [Cluster::kill, Cluster::stop, |it, seed| it.isolate(&[seed])];
    for run in 0..24 {
        let mut cluster = Cluster::new(run as u64, [3, 5][run % 2]);
        spread(&mut cluster, FAR / (1 + run as u32 / 6));
        let (leader, followers) = cluster.roles();
        let term = cluster.term(leader);
        faults[run % 3](&mut cluster, leader);
        cluster.join(0);
        assert!((term + 1..=term + 2).contains(&cluster.term(followers[0])), "run {run}");
    }
}

/// The limit is the longest election timeout, and the simulated disks' time.
#[test]
fn near_seeds_replace_a_hung_leader_within_an_election_timeout() {
    for run in 0..10 {
        let mut cluster = Cluster::new(run, 3);
        let (leader, followers) = cluster.roles();
        cluster.isolate(&[leader]);
        let is_replaced = |it: &mut Cluster| it.leader_at(followers[0]).is_some_and(|new| new != leader);
        cluster.run_until("another leader", Duration::from_millis(620), is_replaced);
    }
}

/// The leader's own neighbour has the longest log and the shortest round trip, but no quorum near it.
#[test]
fn transfer_prefers_a_seed_near_a_quorum() {
    let mut cluster = Cluster::new(1, 5);
    let (leader, followers) = cluster.roles();
    cluster.place(followers[3], leader);
    followers[..3].iter().for_each(|seed| cluster.place(*seed, HOME));
    cluster.site(leader).round_trip = Duration::from_millis(80);
    cluster.run_for(Duration::from_secs(4));
    cluster.stop(leader);
    cluster.join(0);
    assert!(followers[..3].contains(&cluster.leader_at(followers[0]).unwrap()));
}

/// The only quorum needs a follower that the leader still reaches.
#[test]
fn leader_of_a_minority_gives_way() {
    let mut cluster = Cluster::new(1, 5);
    let (leader, followers) = cluster.roles();
    cluster.kill(followers[3]);
    cluster.cut(&[leader], &followers[1..]);
    cluster.join(0);
}

/// The delay rises slowly, so the followers never miss a heartbeat.
#[test]
fn leader_beyond_every_timeout_gives_way() {
    let mut cluster = Cluster::new(1, 3);
    let (leader, followers) = cluster.roles();
    for step in 1..=20 {
        cluster.site(leader).round_trip = step * Duration::from_millis(200);
        cluster.run_for(Duration::from_millis(500));
    }
    cluster
        .run_until("another leader", SOON, |it| it.leader_at(followers[0]).is_some_and(|new| new != leader));
    cluster.join(0);
}

/// The seeds stall in turn for longer than an election timeout, as on an overloaded machine.
#[test]
fn leadership_settles_among_stalling_seeds() {
    let mut cluster = Cluster::new(1, 3);
    cluster.roles();
    let mut terms = Vec::new();
    for _ in 0..2 {
        let member = cluster.add_member(HOME, 0);
        for stall in 0..40 {
            cluster.isolate(&[stall % 3]);
            cluster.run_for(Duration::from_millis(800));
            cluster.network.cuts.clear();
            cluster.run_for(Duration::from_millis(200));
        }
        assert!(cluster.member(member).is_some());
        terms.push(cluster.term(0));
    }
    assert_eq!(terms[0], terms[1]);
}
