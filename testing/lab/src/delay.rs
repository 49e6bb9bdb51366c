//! Delays packets.
//!
//! Not every kernel has `netem`, so an iptables rule passes each incoming packet to this process (NFQUEUE), which
//! releases it later. Each packet gets its own delay, so packets may be reordered.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use coterie_common::base::clock::Clock;
use nfq::Queue;

use crate::{Lab, within};

/// The interval at which the queues are polled. It adds up to that much to each delay.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The shortest and the longest such interval for a fixed round trip. A long one saves processor time.
const DISTANCE_POLL_INTERVALS: (Duration, Duration) = (Duration::from_micros(500), Duration::from_millis(5));

/// The priority of the thread that releases packets. It must not wait behind busy nodes.
const NICENESS: i32 = -15;

/// Delays the packets of a lab until it is dropped.
#[derive(Debug)]
pub struct Delay {
    end: Sender<()>,
    holding: JoinHandle<io::Result<u64>>,
}

impl Delay {
    /// Starts delaying each packet between the hosts by a random duration in `time`.
    pub fn begin(lab: &mut Lab, time: RangeInclusive<Duration>) -> io::Result<Self> {
        let all: Vec<usize> = (0..lab.hosts.len()).collect();
        Self::start(lab, &all, time, POLL_INTERVAL)
    }

    /// Puts each of the `distant` hosts at `round_trip` from every other host. Packets keep their order.
    pub fn distance(lab: &mut Lab, distant: &[usize], round_trip: Duration) -> io::Result<Self> {
        let interval = (round_trip / 20).clamp(DISTANCE_POLL_INTERVALS.0, DISTANCE_POLL_INTERVALS.1);
        // On average, a packet waits for half an interval before it is read.
        let time = round_trip.saturating_sub(interval) / 2;
        Self::start(lab, distant, time..=time, interval)
    }

    fn start(
        lab: &mut Lab,
        distant: &[usize],
        time: RangeInclusive<Duration>,
        interval: Duration,
    ) -> io::Result<Self> {
        let mut queues = Vec::new();
        for index in 0..lab.hosts.len() {
            queues.push(within(&lab.network(index)?, open_queue)?);
        }
        let (end, ended) = mpsc::channel();
        let holding = std::thread::spawn(move || hold(queues, &time, interval, &ended));
        let ips: Vec<String> =
            distant.iter().map(|&index| lab.hosts[index].address.ip().to_string()).collect();
        let ips = ips.join(",");
        for index in 0..lab.hosts.len() {
            let sources = if distant.contains(&index) { "0.0.0.0/0" } else { &ips };
            lab.iptables(
                index,
                &["-A", "INPUT", "-i", "eth0", "-s", sources, "-j", "NFQUEUE", "--queue-bypass"],
            )?;
        }
        Ok(Delay { end, holding })
    }

    /// Stops delaying, and returns the number of packets delayed.
    pub fn end(self) -> io::Result<u64> {
        drop(self.end);
        self.holding.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

fn open_queue() -> io::Result<Queue> {
    let mut queue = Queue::open()?;
    queue.bind(0)?;
    queue.set_copy_range(0, 0)?;
    queue.set_nonblocking(true);
    Ok(queue)
}

fn hold(
    mut queues: Vec<Queue>,
    time: &RangeInclusive<Duration>,
    interval: Duration,
    ended: &Receiver<()>,
) -> io::Result<u64> {
    // On Linux, this affects only the calling thread. If it fails, the delays are only less exact.
    let _ = rustix::process::setpriority_process(None, NICENESS);
    let clock = Clock::start();
    let mut held = BTreeMap::new();
    let mut count = 0;
    let mut wait = interval;
    while ended.recv_timeout(wait) == Err(RecvTimeoutError::Timeout) {
        let now = clock.now();
        for (host, queue) in queues.iter_mut().enumerate() {
            loop {
                match queue.recv() {
                    Ok(packet) => {
                        held.insert((now + rand::random_range(time.clone()), count), (host, packet))
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    Err(error) => return Err(error),
                };
                count += 1;
            }
        }
        while let Some(due) = held.first_entry().filter(|first| first.key().0 <= now) {
            let (host, packet) = due.remove();
            queues[host].verdict(packet)?;
        }
        wait = held.keys().next().map_or(interval, |(due, _)| due.since(now).min(interval));
    }
    Ok(count)
}
