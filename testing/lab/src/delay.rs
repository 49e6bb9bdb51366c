//! Delays packets.
//!
//! Not every kernel has `netem`, so an iptables rule passes each incoming packet to this process (NFQUEUE), which
//! releases it later. Each packet gets its own delay, so packets may be reordered.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::RangeInclusive;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use coterie_common::clock::Clock;
use nfq::Queue;

use crate::{Lab, enter};

/// The interval at which the queues are polled. It adds up to that much to each delay.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Delays the packets of a lab until it is dropped.
#[derive(Debug)]
pub(super) struct Delay {
    end: Sender<()>,
    holding: JoinHandle<io::Result<u64>>,
}

impl Delay {
    /// Starts delaying each packet between the hosts by a random duration in `time`.
    pub(super) fn begin(lab: &mut Lab, time: RangeInclusive<Duration>) -> io::Result<Self> {
        let mut queues = Vec::new();
        for index in 0..lab.hosts.len() {
            let network = lab.network(index)?;
            // A thread stays in the namespace that it entered, so use a new one. The socket keeps that namespace.
            queues.push(joined(std::thread::spawn(move || queue_in(&network)))?);
        }
        let (end, ended) = mpsc::channel();
        let holding = std::thread::spawn(move || hold(queues, &time, &ended));
        for index in 0..lab.hosts.len() {
            lab.iptables(index, &["-A", "INPUT", "-i", "eth0", "-j", "NFQUEUE", "--queue-bypass"])?;
        }
        Ok(Delay { end, holding })
    }

    /// Stops delaying, and returns the number of packets delayed.
    pub(super) fn end(self) -> io::Result<u64> {
        drop(self.end);
        joined(self.holding)
    }
}

fn joined<T>(thread: JoinHandle<io::Result<T>>) -> io::Result<T> {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn queue_in(network: &File) -> io::Result<Queue> {
    enter(network)?;
    let mut queue = Queue::open()?;
    queue.bind(0)?;
    queue.set_copy_range(0, 0)?;
    queue.set_nonblocking(true);
    Ok(queue)
}

fn hold(mut queues: Vec<Queue>, time: &RangeInclusive<Duration>, ended: &Receiver<()>) -> io::Result<u64> {
    let clock = Clock::start();
    let mut held = BTreeMap::new();
    let mut count = 0;
    while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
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
    }
    Ok(count)
}
