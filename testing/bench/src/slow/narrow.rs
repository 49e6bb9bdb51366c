//! The cases with a narrow link: a site of peers starts and returns, or a seed catches up.

use std::io;
use std::time::Duration;

use coterie_common::base::clock::sleep_thread;

use super::catalog::{self, SNAPSHOT_AFTER_BYTES};
use super::cluster::{Cluster, SITE};
use super::pace::{Timer, Turn};
use super::point::{Case, Measurement, Point, Quantity, SITE_PEERS, System};

/// The duration of the cut.
const CUT_TIME: Duration = Duration::from_secs(15);

/// The time limit for the return. Consul tries to reach a failed node every 30 s.
const RETURN_TIMEOUT: Duration = Duration::from_secs(75);

/// A link is quiet if it carries fewer bytes than this in this time. That is 40% of the site's lowest default rate.
const QUIET: (u64, Duration) = (200_000, Duration::from_secs(2));

/// The link's time below which waiting for a processor would distort a transfer, in seconds.
const SHORT_TRANSFER: f64 = 3.0;

/// Starts a timer whose limit is well above the point's target.
fn transfer_timer(point: Point) -> Timer {
    let factor = if point.case.is_site() { 1.75 } else { 4.0 };
    Timer::start(Duration::from_secs_f64(factor * point.link_seconds() + 40.0))
}

fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}

pub(super) fn measure_site(cluster: &mut Cluster, result: &mut Measurement) -> io::Result<()> {
    let (point, turn) = (result.point, Turn::take());
    let writer = catalog::fill(cluster, 0)?;
    catalog::mark(&writer, &cluster.nodes[0].api, "filled")?;
    cluster.lab.limit_rate(SITE, point.at)?;
    result.is_staged = true;
    drop(turn);

    let (turn, timer) = (Turn::take(), transfer_timer(point));
    let peers = (0..SITE_PEERS).map(|_| cluster.add(SITE, &[])).collect::<io::Result<Vec<_>>>()?;
    // Consul's agents download no catalog, so their start depends on the processors at every rate.
    let turn = (point.link_seconds() < SHORT_TRANSFER || point.system == System::Consul).then_some(turn);
    let started = wait_for_peers(cluster, &peers, "filled", timer);
    drop(turn);
    result.values.extend(started.iter().map(|seconds| (Quantity::Start, *seconds)));
    let settled = started.and_then(|_| wait_for_quiet(cluster, Timer::start(RETURN_TIMEOUT)));
    result.values.insert(Quantity::Received, megabytes(cluster.lab.received_bytes(SITE)?));
    result.removed = cluster.removed_alive()?;
    settled?;
    if point.at.is_none() {
        return Ok(());
    }

    (0..SITE).try_for_each(|host| cluster.lab.partition(host, SITE))?;
    let cut = Timer::start(CUT_TIME);
    catalog::mark(&writer, &cluster.nodes[0].api, "missed")?;
    sleep_thread(cut.remaining());
    let (before, timer) = (cluster.lab.received_bytes(SITE)?, Timer::start(RETURN_TIMEOUT));
    cluster.lab.heal_all()?;
    let returned = wait_for_peers(cluster, &peers, "missed", timer).and_then(|seconds| {
        result.values.insert(Quantity::Return, seconds);
        // A redundant copy or a late removal can follow the last peer's return. Its bytes count too.
        wait_for_quiet(cluster, timer)?;
        wait_for_peers(cluster, &peers, "missed", timer)
    });
    result.values.insert(Quantity::ReturnReceived, megabytes(cluster.lab.received_bytes(SITE)? - before));
    for (name, count) in cluster.removals()? {
        // The cut explains one removal of each peer at the site.
        let explained = usize::from(peers.iter().any(|peer| cluster.nodes[*peer].name == name));
        if count > explained && !result.removed.contains(&name) {
            result.removed.push(name);
        }
    }
    returned.map(drop)
}

/// Waits until each peer has joined and lists `service`. Returns the timer's seconds.
fn wait_for_peers(cluster: &Cluster, peers: &[usize], service: &str, timer: Timer) -> io::Result<f64> {
    for &peer in peers {
        let node = &cluster.nodes[peer];
        let subject = format!("{} to join and list `{service}`", node.name);
        timer.wait_for(&subject, || Ok(cluster.has_joined(peer, 0)? && node.api.instances(service)? == 1))?;
    }
    Ok(timer.elapsed().as_secs_f64())
}

fn wait_for_quiet(cluster: &mut Cluster, timer: Timer) -> io::Result<f64> {
    timer.wait_for("the link to become quiet", || {
        let before = cluster.lab.received_bytes(SITE)?;
        sleep_thread(QUIET.1);
        Ok(cluster.lab.received_bytes(SITE)? - before < QUIET.0)
    })
}

pub(super) fn measure_catch_up(cluster: &mut Cluster, result: &mut Measurement) -> io::Result<()> {
    let (point, turn) = (result.point, Turn::take());
    let (leader, follower) = (cluster.leader()?, cluster.follower()?);
    cluster.kill(follower)?;
    if (point.case, point.system) == (Case::Snapshot, System::Consul) {
        catalog::break_consul_log(cluster, leader)?;
    }
    let writer = catalog::fill(cluster, leader)?;
    // Coterie paces a member's updates, so filling its log is mostly waiting.
    let turn = (point.system == System::Consul).then_some(turn);
    if point.case == Case::Snapshot {
        catalog::compact(cluster, &writer, leader)?;
    }
    catalog::mark(&writer, &cluster.nodes[leader].api, "missed")?;
    cluster.lab.limit_rate(follower, point.at)?;
    result.is_staged = true;
    drop(turn);

    // Consul's time includes seconds of the leader's backoff, which would hold up the other clusters.
    let _turn = (point.link_seconds() < SHORT_TRANSFER && point.system != System::Consul).then(Turn::take);
    let (last, timer) = (cluster.nodes[leader].applied()?, transfer_timer(point));
    cluster.start(follower)?;
    let node = &cluster.nodes[follower];
    // The index is needed because a restarted Consul server forwards even stale reads.
    let seconds = timer.wait_for("the seed to catch up", || {
        Ok(node.applied()? >= last && node.api.instances("missed")? == 1)
    });
    let bytes = cluster.lab.received_bytes(follower)?;
    result.values.insert(Quantity::Received, megabytes(bytes));
    result.removed = cluster.removed_alive()?;
    let seconds = seconds?;
    let has_snapshot = match point.system {
        System::Consul => cluster.log(follower)?.contains("Installed remote snapshot"),
        // The missed entries are random text, so they cannot have arrived in half their size.
        System::Coterie | System::CoterieSecure => bytes < SNAPSHOT_AFTER_BYTES as u64 / 2,
    };
    if point.case == Case::Snapshot && !has_snapshot {
        result.is_staged = false;
        return Err(io::Error::other("the seed caught up, but there is no evidence of a snapshot"));
    }
    result.values.insert(Quantity::CatchUp, seconds);
    Ok(())
}
