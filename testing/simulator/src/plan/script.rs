//! The script of one measurement in a scenario: a fault and the peers that it affects.

use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::model::host::Host;
use crate::plan::fault::Fault;

/// The way in which the faulty peers are chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    /// Uniformly at random.
    Random,
    /// The peers with the most links.
    Hubs,
}

/// The parameters of one measurement.
#[derive(Clone, Debug)]
pub(crate) struct Script {
    /// The number of faulty peers.
    pub(crate) count: usize,
    pub(crate) choice: Choice,
    /// The duration of the measurement.
    pub(crate) time: Duration,
    /// The number of broadcasts that the survivors send, about one per millisecond.
    pub(crate) messages: usize,
    pub(crate) fault: ScriptFault,
}

/// The fault that a script applies to the chosen peers.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ScriptFault {
    Killed,
    PoweredOff,
    InboundDropped,
    Lossy,
    Paused,
}

impl Script {
    /// Returns the faults for the `faulty` peers, each with its offset in milliseconds.
    pub(crate) fn faults(&self, faulty: &[usize], rng: &mut ChaCha8Rng) -> Vec<(u64, Fault)> {
        let hosts = faulty.iter().map(|index| Host::Peer(*index));
        match self.fault {
            ScriptFault::Killed => hosts.map(|host| (0, Fault::Kill(host))).collect(),
            ScriptFault::PoweredOff => hosts.map(|host| (0, Fault::PowerOff(host))).collect(),
            ScriptFault::InboundDropped => hosts
                .flat_map(|host| {
                    let periods = 0..self.time.as_millis() as u64 / 40_000;
                    periods.flat_map(move |period| {
                        [
                            (period * 40_000, Fault::DropInbound(host)),
                            (period * 40_000 + 20_000, Fault::RestoreInbound(host)),
                        ]
                    })
                })
                .collect(),
            ScriptFault::Lossy => hosts.map(|host| (0, Fault::PacketLossAt(host, 80))).collect(),
            ScriptFault::Paused => hosts.flat_map(|host| self.stops(host, rng)).collect(),
        }
    }

    /// Generates pauses of 128 ms to 32.8 s, the range in the Lifeguard paper, with random gaps between them.
    fn stops(&self, host: Host, rng: &mut ChaCha8Rng) -> Vec<(u64, Fault)> {
        let until = self.time.as_millis() as u64;
        let mut at = rng.random_range(0..2_000);
        let mut stops = Vec::new();
        while at < until {
            let time = 128 << rng.random_range(0..9);
            stops.push((at, Fault::Pause(host, Duration::from_millis(time))));
            at += time + (1 << rng.random_range(0..15));
        }
        stops
    }
}

/// Returns the indices of the faulty peers. `links` holds each peer's number of links.
pub(crate) fn choose(script: &Script, links: &[usize], rng_seed: u64) -> Vec<usize> {
    let mut rng = ChaCha8Rng::seed_from_u64(rng_seed);
    let mut all: Vec<usize> = (0..links.len()).collect();
    match script.choice {
        Choice::Random => all.sample(&mut rng, script.count).copied().collect(),
        Choice::Hubs => {
            all.sort_by_key(|index| std::cmp::Reverse(links[*index]));
            all.truncate(script.count);
            all
        }
    }
}
