//! The cases with a long round trip: registrations, a join, a reset of connections, and a death.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use coterie_common::base::clock::sleep_thread;
use serde_json::json;

use super::api::Api;
use super::cluster::{Cluster, NEAR, SEEDS, SETUP_TIMEOUT, SITE};
use super::pace::{Timer, Turn};
use super::point::{Case, Measurement, Quantity};
use coterie_lab::Delay;
use coterie_lab::within;

/// The number of timed registrations, and of timed round trips.
const REGISTRATIONS: usize = 9;
const ROUND_TRIPS: usize = 5;

/// The time from the start of the delay to the first registration.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// The time for a blocking query to reach Consul's leader, beyond one round trip.
const QUERY_TIME: Duration = Duration::from_millis(40);

/// The time limit for a registration or a join.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(20);

/// The time limit for a death. Consul may suspect a node for 24 s.
const DEATH_TIMEOUT: Duration = Duration::from_secs(45);

/// The time after the reset in which no live member may be removed. It exceeds the lease and the grace for absence.
const WATCH_TIME: Duration = Duration::from_secs(13);

/// The round trip below which waiting for a processor would distort the registrations.
pub(super) const SHORT_ROUND_TRIP_MS: u32 = 20;

/// A port on which no node listens.
const CLOSED_PORT: u16 = 9;

pub(super) fn measure(cluster: &mut Cluster, result: &mut Measurement) -> io::Result<()> {
    let outcome = run_steps(cluster, result);
    result.removed = cluster.removed_alive()?;
    outcome
}

fn run_steps(cluster: &mut Cluster, result: &mut Measurement) -> io::Result<()> {
    let round_trip = Duration::from_millis(result.point.at.unwrap_or_default().into());
    let turn = Turn::take();
    let near = [cluster.add(NEAR, &[])?, cluster.add(NEAR, &[])?, cluster.add(NEAR, &[])?];
    let site = [cluster.add(SITE, &[])?, cluster.add(SITE, &[])?];
    let timer = Timer::start(SETUP_TIMEOUT);
    for peer in near.into_iter().chain(site) {
        timer.wait_for("the peers to join", || cluster.has_joined(peer, 0))?;
    }
    drop(turn);
    let leader = cluster.leader()?;
    let distant = match result.point.case {
        Case::Leader => vec![leader],
        Case::Follower => vec![cluster.follower()?],
        Case::Seeds => SEEDS.collect(),
        _ => vec![SITE],
    };
    let delay = Delay::distance(&mut cluster.lab, &distant, round_trip)?;
    let settling = Timer::start(SETTLE_TIME);
    let measured = time_round_trip(cluster, distant[0])?;
    result.values.insert(Quantity::RoundTrip, measured);
    if measured < 0.8 * round_trip.as_secs_f64() {
        return Err(io::Error::other(format!("the round trip is {measured:.4} s instead of {round_trip:?}")));
    }
    result.is_staged = true;
    sleep_thread(settling.remaining());

    // A node may use a near seed or a distant one, so the registrations vary the pair and the direction.
    let register = |cluster: &Cluster, round: usize| {
        let pair = [site[round / near.len() % site.len()], near[round % near.len()]]
            .map(|peer| &cluster.nodes[peer].api);
        time_registration(pair[round % 2], pair[1 - round % 2], round, round_trip)
    };
    let turn = (result.point.at < Some(SHORT_ROUND_TRIP_MS)).then(Turn::take);
    let mut times =
        (0..REGISTRATIONS).map(|round| register(cluster, round)).collect::<io::Result<Vec<_>>>()?;
    times.sort_by(f64::total_cmp);
    result.values.insert(Quantity::Registration, times[REGISTRATIONS / 2]);
    result.values.insert(Quantity::SlowestRegistration, times[REGISTRATIONS - 1]);
    result.has_new_leader = cluster.leader()? != leader;

    let (witness, timer) = (near[0], Timer::start(COMMIT_TIMEOUT));
    let joiner = cluster.add(SITE, &[])?;
    result.values.insert(Quantity::Join, timer.wait_for("a join", || cluster.has_joined(joiner, witness))?);
    drop(turn);

    if distant.iter().map(|&host| cluster.lab.reset_connections(host)).sum::<io::Result<usize>>()? == 0 {
        result.is_staged = false;
        return Err(io::Error::other("ss reset no connection; the kernel needs CONFIG_INET_DIAG_DESTROY"));
    }
    let watch = Timer::start(WATCH_TIME);
    sleep_thread(SETTLE_TIME);
    register(cluster, REGISTRATIONS)?;

    let (victim, timer) = (cluster.nodes[site[0]].name.clone(), Timer::start(DEATH_TIMEOUT));
    cluster.kill(site[0])?;
    // Requiring this death in the logs shows that they would reveal a wrong removal too.
    let is_dead =
        || Ok(cluster.removed()?.contains(&victim) && !cluster.nodes[witness].api.lists_alive(&victim)?);
    result.values.insert(Quantity::Death, timer.wait_for("a death", is_dead)?);
    sleep_thread(watch.remaining());
    delay.end().map(drop)
}

/// Returns the median seconds until a host refuses a connection from the near peers' host.
fn time_round_trip(cluster: &mut Cluster, host: usize) -> io::Result<f64> {
    let target = SocketAddr::new(cluster.lab.hosts[host].address.ip(), CLOSED_PORT);
    let connect = |_| {
        let timer = Timer::start(COMMIT_TIMEOUT);
        match TcpStream::connect_timeout(&target, COMMIT_TIMEOUT) {
            Err(error) if error.kind() != io::ErrorKind::ConnectionRefused => Err(error),
            _ => Ok(timer.elapsed()),
        }
    };
    let mut times: Vec<Duration> =
        within(&cluster.lab.network(NEAR)?, || (0..ROUND_TRIPS).map(connect).collect())?;
    times.sort();
    Ok(times[ROUND_TRIPS / 2].as_secs_f64())
}

/// Returns the seconds from a registration at `writer` until a blocking query at `reader` returns the instance.
fn time_registration(writer: &Api, reader: &Api, round: usize, round_trip: Duration) -> io::Result<f64> {
    let query = |index: u64| reader.send("GET", &format!("/v1/health/service/web?passing&index={index}"), "");
    let mut index = 0;
    Timer::start(COMMIT_TIMEOUT).wait_for("a read", || {
        index = query(0)?.answer()?.index;
        Ok(true)
    })?;
    let mut waiting = Some(query(index)?);
    sleep_thread(round_trip + QUERY_TIME);
    let (id, timer) = (format!("web-{round:03}"), Timer::start(COMMIT_TIMEOUT));
    let registration = writer.register(&json!({ "name": "web", "id": id, "port": 80 }))?;
    let seconds = timer.wait_for(&format!("registration {}", round + 1), || {
        let answer = waiting.take().map_or_else(|| query(index), Ok)?.answer()?;
        index = answer.index;
        Ok(answer.body.contains(&id))
    })?;
    registration.answer()?;
    Ok(seconds)
}
