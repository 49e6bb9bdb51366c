//! Measures what the seeds use during one phase.

use std::time::Duration;

use coterie_common::base::clock::wall;
use coterie_common::net::Failure;
use coterie_common::wire::message::SeedStatus;
use coterie_common::{Role, Timestamp};
use coterie_seed::core::Counter;

use super::host::Host;
use super::nodes::Fleet;
use crate::processes::{CpuTracker, private_memory, run_queue_time};

/// The counters that rise when one of a seed's queues is full.
const OVERFLOWS: [Counter; 2] = [Counter::ConnectionsCutOff, Counter::RequestsDropped];

/// What the seeds used. Each list has one value per running seed.
#[derive(Debug, Default)]
pub(super) struct Usage {
    pub(super) time: Duration,
    /// The mean share of a core.
    pub(super) cores: Vec<f64>,
    /// The share of the time in which the main thread waited for a free core.
    pub(super) waiting: Vec<f64>,
    /// The cores that the benchmark, the complete peers and the light members used together.
    pub(super) load_cores: f64,
    /// The private memory at the end, in MiB.
    pub(super) memory: Vec<f64>,
    /// The bytes sent on sessions.
    pub(super) sent: Vec<f64>,
    /// The number of committed log entries.
    pub(super) entries: u64,
    /// The number of Raft terms that began.
    pub(super) terms: u64,
}

impl Usage {
    /// Returns the busiest seed's CPU time for each of `count` events, in milliseconds, without its use at `rest`.
    /// The result is 0 if no seed was busier than at rest, and NaN if the system reports no CPU time.
    pub(super) fn cpu_ms_each(&self, rest: &Usage, count: f64) -> f64 {
        let measured = self.cores.iter().zip(&rest.cores).filter(|(busy, _)| **busy > 0.0);
        let extra = measured.map(|(busy, idle)| (busy - idle).max(0.0));
        extra.fold(f64::NAN, f64::max) * self.time.as_secs_f64() * 1e3 / count
    }
}

pub(super) fn highest(values: &[f64]) -> f64 {
    values.iter().copied().fold(0.0, f64::max)
}

/// A running measurement.
pub(super) struct Meter {
    /// The index, the process ID, the first status and the first run queue time of each seed.
    seeds: Vec<(usize, u32, SeedStatus, Duration)>,
    cpu: CpuTracker,
    load_cpu: CpuTracker,
    began: Timestamp,
}

impl Meter {
    pub(super) fn start(fleet: &Fleet<'_>) -> Result<Self, Failure> {
        let process = |node: usize| fleet.cluster.nodes[node].record.pid.unwrap_or_default();
        let read = |seed| Ok((seed, process(seed), fleet.status(seed)?, run_queue_time(process(seed))));
        let seeds: Vec<_> =
            fleet.running(Role::Seed).into_iter().map(read).collect::<Result<_, Failure>>()?;
        let peers = fleet.running(Role::Peer).into_iter().map(process);
        let load = peers.chain(fleet.hosts.values().map(Host::process_id)).chain([std::process::id()]);
        let cpu = CpuTracker::new(seeds.iter().map(|(_, process, ..)| *process));
        Ok(Meter { seeds, cpu, load_cpu: CpuTracker::new(load), began: wall() })
    }

    /// Returns the usage of the seeds that still run. Fails if a queue of one has overflowed.
    pub(super) fn finish(mut self, fleet: &Fleet<'_>) -> Result<Usage, Failure> {
        let time = wall().since(self.began);
        let load_cores = self.load_cpu.sample().iter().map(|cpu| cpu.total.div_duration_f64(time)).sum();
        let mut usage = Usage { time, load_cores, ..Usage::default() };
        for ((seed, process, before, waited), cpu) in self.seeds.iter().zip(self.cpu.sample()) {
            if !fleet.running(Role::Seed).contains(seed) {
                continue;
            }
            let after = fleet.status(*seed)?;
            let rise = |counter| value(&after, counter) - value(before, counter);
            if let Some(counter) = OVERFLOWS.into_iter().find(|counter| rise(*counter) > 0) {
                return Err(Failure::running(format!(
                    "a queue of {} overflowed: {} rose",
                    after.seed,
                    counter.name()
                )));
            }
            usage.cores.push(cpu.total.div_duration_f64(time));
            usage.waiting.push(run_queue_time(*process).saturating_sub(*waited).div_duration_f64(time));
            usage.memory.push(private_memory(*process) as f64 / f64::from(1 << 20));
            usage.sent.push(rise(Counter::SessionBytesSent) as f64);
            (usage.entries, usage.terms) = (after.applied - before.applied, after.term - before.term);
        }
        Ok(usage)
    }
}

fn value(status: &SeedStatus, counter: Counter) -> u64 {
    status.metrics.counters.iter().find(|(name, _)| name == counter.name()).map_or(0, |(_, count)| *count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cost_is_a_number_whenever_cpu_time_is_measured() {
        let usage =
            |cores: [f64; 2]| Usage { time: Duration::from_secs(2), cores: cores.into(), ..Usage::default() };
        let cost = |cores| usage(cores).cpu_ms_each(&usage([0.25, 0.5]), 10.0).to_string();
        assert_eq!([[0.5, 0.25], [0.125, 0.25], [0.0, 0.0]].map(cost), ["50", "0", "NaN"]);
    }
}
