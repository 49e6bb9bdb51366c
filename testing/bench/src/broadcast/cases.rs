//! The measurements of latency, rate and bytes on the wire. They are the same for every system.

use std::io;
use std::time::Duration;

use crate::Series;
use coterie_common::base::clock::{sleep_thread, time_including_suspend as now};

use super::members::{Anomalies, LOSS_TIMEOUT, Members};
use super::systems::Deployment;

const SHORT_BYTES: u64 = 100;
const LARGE_BYTES: u64 = 1 << 20;

/// The pause after a single message. The benchmark reads no report during it, so the members have all cores.
const ROUND_PAUSE: Duration = Duration::from_millis(20);

/// The numbers of messages by which the sender may be ahead of the slowest receiver.
const WINDOWS: [u64; 4] = [8, 64, 512, 4096];

/// The steps in which the window advances. More steps would cost more reports.
const STEPS_PER_WINDOW: u64 = 4;

/// A network is quiet if it carries at most `QUIET_BYTES` per member in `QUIET_TIME`. Pings stay below that.
const QUIET_BYTES: u64 = 1_000;
const QUIET_TIME: Duration = Duration::from_millis(200);

/// The result of one phase.
pub(super) struct Measurement {
    /// The figure that is compared between systems, with its name.
    pub(super) figure: (&'static str, f64),
    pub(super) details: Vec<(&'static str, f64)>,
    pub(super) messages: u64,
    pub(super) anomalies: Anomalies,
}

/// Measures the time until the last receiver, for at least `rounds` messages and at least `time`.
pub(super) fn latency(cluster: &mut Deployment, rounds: u64, time: Duration) -> io::Result<Measurement> {
    let times = send_singly(&mut cluster.members, SHORT_BYTES, rounds, time)?;
    let (messages, anomalies) = finish(cluster)?;
    let details = vec![("p90_ms", ms(&times, 0.9)), ("max_ms", ms(&times, 1.0))];
    Ok(Measurement { figure: ("median_ms", ms(&times, 0.5)), details, messages, anomalies })
}

/// Measures the bytes on the wire per delivery of a large message, as a multiple of its payload.
pub(super) fn large(cluster: &mut Deployment, rounds: u64) -> io::Result<Measurement> {
    let before = cluster.network.bytes()?;
    let times = send_singly(&mut cluster.members, LARGE_BYTES, rounds, Duration::ZERO)?;
    let (messages, anomalies) = finish(cluster)?;
    let deliveries = messages * (cluster.members.count() as u64 - 1) - anomalies.lost;
    let multiple = (cluster.network.bytes()? - before) as f64 / (deliveries * LARGE_BYTES) as f64;
    let details = vec![("median_ms", ms(&times, 0.5))];
    Ok(Measurement { figure: ("wire_per_payload", multiple), details, messages, anomalies })
}

/// Measures the rate with rising windows, until messages are lost or a window would take longer than `time`.
pub(super) fn rates(cluster: &mut Deployment, time: Duration) -> io::Result<Vec<Measurement>> {
    let mut measurements: Vec<Measurement> = Vec::new();
    for window in WINDOWS {
        if measurements.last().is_some_and(|last| last.anomalies.lost > 0 || last.messages < window) {
            break;
        }
        measurements.push(rate(cluster, window, time)?);
    }
    Ok(measurements)
}

fn rate(cluster: &mut Deployment, window: u64, time: Duration) -> io::Result<Measurement> {
    let (members, step) = (&mut cluster.members, window / STEPS_PER_WINDOW);
    members.begin_phase(SHORT_BYTES, step)?;
    let (start, sender) = (now(), members.count() - 1);
    members.send(sender, window)?;
    let mut due = step;
    while due <= members.sent() && members.wait_for_all(LOSS_TIMEOUT, |report| report.distinct >= due)? {
        due += step;
        if now() < start + time {
            members.send(sender, step)?;
        }
    }
    let elapsed = now() - start;
    let (messages, anomalies) = finish(cluster)?;
    let figure = ("messages_per_second", messages as f64 / elapsed.as_secs_f64());
    Ok(Measurement { figure, details: vec![("window", window as f64)], messages, anomalies })
}

/// Sends one message at a time from each member in turn. Returns each message's time until its last receiver.
fn send_singly(members: &mut Members, bytes: u64, rounds: u64, time: Duration) -> io::Result<Series> {
    members.begin_phase(bytes, 1)?;
    let (end, mut times) = (now() + time, Vec::new());
    while members.sent() < rounds || now() < end {
        members.send(times.len() % members.count(), 1)?;
        sleep_thread(ROUND_PAUSE);
        let sent = members.sent();
        let is_complete = members.wait_for_all(LOSS_TIMEOUT, |report| report.reached == sent)?;
        let slowest = members.reports().map(|report| report.latency).max();
        times.push(slowest.filter(|_| is_complete).unwrap_or(LOSS_TIMEOUT));
    }
    Ok(Series::new(times))
}

/// Waits for the redundant copies that are still in flight, and returns the phase's messages and anomalies.
fn finish(cluster: &mut Deployment) -> io::Result<(u64, Anomalies)> {
    let deadline = now() + LOSS_TIMEOUT;
    while now() < deadline {
        let before = cluster.network.bytes()?;
        sleep_thread(QUIET_TIME);
        if cluster.network.bytes()? - before <= QUIET_BYTES * cluster.members.count() as u64 {
            break;
        }
    }
    let (messages, anomalies) = (cluster.members.sent(), cluster.members.end_phase()?);
    if anomalies.lost >= messages * (cluster.members.count() as u64 - 1) {
        return Err(io::Error::other(format!("none of {messages} messages was delivered")));
    }
    Ok((messages, anomalies))
}

fn ms(times: &Series, share: f64) -> f64 {
    times.quantile(share).as_secs_f64() * 1e3
}
