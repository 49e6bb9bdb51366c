//! Tests of leases and of the pause tolerance. The seeds have their default settings.

use std::time::Duration;

use coterie_common::base::clock::wall;
use coterie_common::net::options::parse_lease;
use coterie_lab::{Delay, HostKind};

use super::Hosts;
use super::common::{ClusterLogs, wait_until};

/// The time limit for every seed to mark a silent member. An idle link gets its ping only after a second.
const MARK_TIME_MAX: Duration = Duration::from_millis(2_500);

/// The pause that the default lease covers.
const DEFAULT_TOLERANCE: Duration = Duration::from_secs(8);

/// The time limit for the removal of a silent member on every node.
const REMOVAL_TIME_MAX: Duration = Duration::from_secs(15);

pub(crate) fn cut_off_plain_member_is_marked_and_tolerated(kind: HostKind) {
    let mut hosts = Hosts::create_with(kind, 3, 4, &[], &["--messages", "0"]);
    hosts.start_all();
    check_cut(&mut hosts);
    assert_eq!(hosts.count(0, "ACTIVE"), 0, "no peer holds a lease");
}

/// The holder's own lease ends long before its tolerance, which follows from the seeds' lease.
pub(crate) fn cut_off_holder_is_marked_and_tolerated(kind: HostKind) {
    let mut hosts = Hosts::create_with(kind, 3, 4, &[], &["--messages", "0", "--lease", "1s"]);
    hosts.start_all();
    hosts.wait_for_all("ACTIVE", &hosts.peers());
    check_cut(&mut hosts);
}

/// Cuts off a peer. Checks that the seeds mark it at once, and remove it only after the default tolerance.
fn check_cut(hosts: &mut Hosts) {
    let victim = hosts.peers()[0];
    let address = hosts.address(victim);
    let mark = hosts.mark();
    hosts.lab.deafen(victim).unwrap();
    hosts.lab.silence(victim).unwrap();
    let cut = wall();
    hosts.wait_for("the mark", mark, &hosts.seeds(), |_, e| {
        e.event == "MEMBER_UNREACHABLE" && e.get("peer") == address.to_string()
    });
    hosts.wait_for_death(mark, address, &hosts.all_but(&[victim]));
    let times = |event: &str| -> Vec<Duration> {
        hosts.seen()[mark..].iter().filter(|(_, e)| e.event == event).map(|(_, e)| e.after(cut)).collect()
    };
    let (marks, deaths) = (times("MEMBER_UNREACHABLE"), times("DEAD_CONFIRMED"));
    assert!(marks.iter().all(|took| *took < MARK_TIME_MAX), "marked after {marks:?}");
    let allowed = DEFAULT_TOLERANCE..REMOVAL_TIME_MAX;
    assert!(deaths.iter().all(|took| allowed.contains(took)), "removed after {deaths:?}");
}

pub(crate) fn distant_holder_names_the_lease_that_fits(kind: HostKind) {
    const ROUND_TRIP: Duration = Duration::from_millis(100);
    let mut hosts = Hosts::create_with(kind, 3, 1, &[], &["--messages", "0", "--lease", "200ms"]);
    let peer = hosts.peers()[0];
    let _delay = Delay::distance(&mut hosts.lab, &[peer], ROUND_TRIP).unwrap();
    hosts.seeds().into_iter().for_each(|seed| hosts.start(seed));
    hosts.wait_for_all("LEADER", &hosts.seeds());
    hosts.start(peer);
    let mut advice = None;
    wait_until("the warning", || {
        let stderr = hosts.lab.stderr(peer);
        advice = stderr.lines().find_map(|line| {
            let (_, detail) = line.split_once("this peer's lease is too short for its round trips")?;
            let (_, rest) = detail.split_once("the lease is 200ms; use --lease ")?;
            Some(rest.split_once(" or longer")?.0.to_owned())
        });
        advice.is_some()
    });
    let named = parse_lease(&advice.unwrap()).expect("--lease accepts the named length");
    // Three round trips must fit into 70% of the lease. A busy machine lengthens them.
    assert!((5 * ROUND_TRIP..=20 * ROUND_TRIP).contains(&named), "the warning names {named:?}");
}
