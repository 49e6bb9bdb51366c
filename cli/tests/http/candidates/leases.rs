//! No successor starts before the deadline of an HTTP client that has not released.

use std::net::SocketAddr;
use std::time::Duration;

use coterie_common::Role;
use coterie_common::base::clock::time_including_suspend;

use super::{ELECTION, form, group, lead, write};
use crate::common::backup::{lose_seeds, restore, save};
use crate::common::candidate::{Candidate, Line};
use crate::common::http::{get, http_address, json};
use crate::common::{ClusterLogs, DEADLINE, TestCluster, run, wait_for_success, wait_until};

const LEASE: [&str; 2] = ["--lease", "3s"];

/// With this lease, a test fails if the peer waits for a renewal.
const ENDLESS_LEASE: [&str; 2] = ["--lease", "60s"];

/// A client that holds a token, and one that waits for it.
struct Pair {
    holder: Candidate,
    held: Line,
    successor: Candidate,
}

impl Pair {
    /// Starts a pair in an election, and one in a group of one shard.
    fn start(holders: SocketAddr, successors: SocketAddr) -> [Pair; 2] {
        [ELECTION.to_owned(), group(1)].map(|target| {
            let (holder, held) = lead(holders, &target);
            Pair { holder, held, successor: Candidate::start(successors, &target) }
        })
    }

    /// Waits for the successor, and checks it against the holder's last renewal.
    #[track_caller]
    fn assert_no_overlap(&self) -> Line {
        let (next, deadline) = (self.successor.expect("leading"), self.holder.deadline());
        assert!(deadline > self.held.at, "the holder could never act");
        assert!(next.at >= deadline, "the successor started {:?} too early", deadline - next.at);
        assert!(next.token() > self.held.token());
        next
    }
}

/// Waits until the first peer has exited, and returns its status.
fn exit_status(cluster: &mut TestCluster) -> Option<i32> {
    cluster.cluster.nodes[1].process.as_mut().unwrap().wait_or_kill(DEADLINE)
}

/// Waits until the seed has recorded the end of the first peer, which must be `how`.
fn assert_ended(cluster: &TestCluster, how: &str) {
    let ended = || json(http_address(cluster, 0), "/v1/ended")[0].clone();
    wait_until("the end of the peer", || !ended().is_null());
    assert_eq!((&ended()["address"], &ended()["how"]), (&cluster.address(1).to_string().into(), &how.into()));
}

#[test]
fn closed_stream_waits_for_the_last_renewal() {
    let (_cluster, [peer]) = form(&LEASE, &[]);
    let waiting = Pair::start(peer, peer).map(|Pair { holder, successor, .. }| {
        let valid = holder.renew().unwrap();
        assert!(!valid.is_zero() && valid < Duration::from_secs(3), "{valid:?} exceeds the lease");
        (holder.close(), successor)
    });
    for (deadline, successor) in waiting {
        assert!(successor.expect("leading").at >= deadline);
    }
}

#[test]
fn release_and_withdrawal_do_not_wait_for_a_renewal() {
    let (mut cluster, [peer, other]) = form(&ENDLESS_LEASE, &["--stop-timeout", "60s"]);
    let pairs = Pair::start(peer, other);
    let waiting = Candidate::start(peer, ELECTION);
    assert_eq!(write(peer, "POST /v1/leave"), 202);
    waiting.expect_loss("left");
    assert_eq!(write(peer, &format!("POST {ELECTION}")), 503);
    let requested = pairs.each_ref().map(|pair| pair.holder.expect("release"));
    assert!(pairs.iter().all(|pair| !pair.holder.renew().unwrap().is_zero()), "the clients may finish");
    assert_eq!(pairs[0].holder.release(&requested[0].json), 204);
    pairs[0].successor.expect("leading");
    // The peer may exit before it answers.
    pairs[1].holder.withdraw();
    pairs[1].successor.expect("leading");
    assert_eq!(exit_status(&mut cluster), Some(0));
    assert_ended(&cluster, "left");
}

#[test]
fn leave_waits_for_clients_that_do_not_release() {
    let (mut cluster, [peer, other]) = form(&LEASE, &["--stop-timeout", "3s"]);
    let pairs = Pair::start(peer, other);
    // One client hangs, and the other renews without ever releasing.
    pairs[0].holder.hang();
    assert_eq!(cluster.stop(1), Some(0));
    for pair in &pairs {
        pair.holder.expect("release");
        pair.assert_no_overlap();
    }
    assert_ended(&cluster, "left");
}

#[test]
fn peer_that_cannot_wait_exits_without_leaving() {
    let (mut cluster, [peer, other]) = form(&LEASE, &["--stop-timeout", "1ms"]);
    let pairs = Pair::start(peer, other);
    assert_eq!(cluster.stop(1), Some(0));
    pairs.iter().for_each(|pair| drop(pair.assert_no_overlap()));
    assert_ended(&cluster, "died");
    assert!(cluster.stderr().contains("exiting without leaving"), "{}", cluster.stderr());
}

#[cfg(unix)]
#[test]
fn exit_of_a_wrapped_command_waits_for_the_last_renewal() {
    // Both clusters run at once, because each only waits.
    let started = [("0", "left"), ("3", "died")].map(|(status, how)| {
        let script = ["--", "sh", "-c", "read status; exit $status"];
        let (mut cluster, [peer, other]) = form(&LEASE, &script);
        let pairs = Pair::start(peer, other);
        for pair in &pairs {
            pair.holder.hang();
        }
        cluster.write_stdin(1, status);
        (cluster, pairs, status, how)
    });
    for (mut cluster, pairs, status, how) in started {
        pairs.iter().for_each(|pair| drop(pair.assert_no_overlap()));
        assert_eq!(exit_status(&mut cluster), status.parse().ok());
        assert_ended(&cluster, how);
    }
}

#[test]
fn drain_waits_for_the_last_renewal() {
    let (_cluster, [peer, other]) = form(&LEASE, &[]);
    let pairs = Pair::start(peer, other);
    assert_eq!(write(peer, "PUT /v1/drain?resign=true"), 204);
    let waiting = pairs.map(|Pair { holder, held, successor }| {
        assert_eq!(holder.expect("release").token(), held.token());
        assert!(!holder.renew().unwrap().is_zero(), "the client may finish its work");
        (holder.close(), successor)
    });
    for (deadline, successor) in waiting {
        assert!(successor.expect("leading").at >= deadline);
    }
}

#[test]
fn paused_peer_renews_nothing_after_its_removal() {
    let (mut cluster, [peer, other]) = form(&LEASE, &[]);
    let pairs = Pair::start(peer, other);
    let waiting = Candidate::start(peer, ELECTION);
    for pair in &pairs {
        pair.holder.hang();
    }
    let mark = cluster.mark();
    cluster.pause(1);
    let next = pairs.each_ref().map(Pair::assert_no_overlap);
    cluster.wait_for_death(mark, cluster.address(1), &[0]);
    cluster.resume(1);
    for pair in &pairs {
        assert_eq!(pair.holder.renew(), None);
        pair.holder.expect_loss("lease_lapsed");
    }
    // A client that held nothing keeps waiting through the rejoin.
    assert_eq!(pairs[0].successor.withdraw(), 204);
    assert!(waiting.expect("leading").token() > next[0].token());
}

/// The peer loses its majority of grants when it learns of a second voter that is down.
#[test]
fn early_lapse_waits_for_the_last_renewal() {
    let (mut cluster, [peer]) = form(&[], &[]);
    let (leader, owner) = (lead(peer, ELECTION), lead(peer, &group(1)));
    let new = cluster.cluster.add(Role::Seed).unwrap();
    cluster.start(new);
    cluster.pause(1);
    wait_for_success(&[
        "seed-add",
        &cluster.address(new).to_string(),
        "--seed",
        &cluster.address(0).to_string(),
    ]);
    let seed = http_address(&cluster, 0);
    let status = ["status", "--seed", &cluster.address(0).to_string()];
    wait_until("two voters", || String::from_utf8_lossy(&run(&status).stdout).contains("2 of 2 voters"));
    cluster.stop(new);
    cluster.resume(1);
    for (client, _) in [&leader, &owner] {
        client.expect_loss("lease_lapsed");
        assert_eq!(client.renew(), None);
    }
    cluster.start(new);
    wait_until("a quorum", || get(seed, "/ready").0 == 200);
    let mut watched = vec![
        (leader, "/v1/elections/jobs", "/leader/token"),
        (owner, "/v1/shard-groups/jobs/owners", "/owners/0/owner/token"),
    ];
    wait_until("both withdrawals", || {
        watched.retain(|((client, held), path, token)| {
            let is_held = json(seed, path).pointer(token) == Some(&held.json["token"]);
            assert!(is_held || time_including_suspend() >= client.deadline(), "{path} changed too early");
            is_held
        });
        watched.is_empty()
    });
}

#[test]
fn restore_ends_http_candidates_and_tokens_stay_exact_in_javascript() {
    let (mut cluster, [peer]) = form(&LEASE, &[]);
    let pairs = Pair::start(peer, peer);
    let file = save(&cluster);
    lose_seeds(&mut cluster);
    let epoch = restore(&mut cluster, &file);
    for pair in &pairs {
        let reason = &pair.holder.expect("lost").json["reason"];
        assert!(reason == "cluster_changed" || reason == "lease_lapsed", "{reason}");
        let next = pair.assert_no_overlap();
        assert!((epoch..1 << 53).contains(&next.token()), "{next:?}");
        assert_eq!(pair.successor.release(&next.json), 204);
    }
}
