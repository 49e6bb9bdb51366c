//! A model of CPU contention: nodes share the CPU cores of a few machines and queue for them.

use std::collections::VecDeque;
use std::time::Duration;

use coterie_common::Instant;
use rand::{Rng, RngExt};
use serde::{Deserialize, Serialize};

use super::host::{Host, ProcessId};

/// The maximum time for which a broadcast flood keeps the machines busy.
const FLOOD: Duration = Duration::from_secs(2);

/// The assumed number of copies of a broadcast that each peer receives. Each copy costs one step.
const FRAMES_PER_DELIVERY: usize = 5;

/// The parameters of a run in which steps take CPU time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CpuModel {
    /// The CPU time of one step. Opening a connection adds three times this, and sending a frame adds a quarter.
    pub step: Duration,
    /// The number of machines that the nodes share.
    pub machines: usize,
    /// The number of CPU cores per machine.
    pub cores: usize,
    /// Whether Raft heartbeats also queue for the CPU, so that a starved leader loses its leadership. If false, Raft
    /// behaves as if it had its own thread.
    pub log_waits: bool,
    /// The maximum number of frames queued on a connection.
    pub outbox: usize,
}

impl CpuModel {
    /// Returns the number of broadcasts per peer that keeps the machines busy for `FLOOD`. A larger load would need
    /// more machines.
    pub(crate) fn flood_messages(&self, peers: usize) -> u32 {
        let frames = (peers * peers * FRAMES_PER_DELIVERY) as u32;
        let cores = (self.machines * self.cores) as u32;
        let time = FLOOD * cores;
        (time.as_micros() as u32 / frames / self.step.as_micros() as u32).max(1)
    }

    /// Returns random parameters. With the most expensive ones, an idle cluster uses a third of its machine.
    pub(crate) fn generate(rng: &mut impl Rng) -> Self {
        CpuModel {
            step: Duration::from_micros(rng.random_range(20..200)),
            machines: rng.random_range(1..=4),
            cores: rng.random_range(1..=2),
            log_waits: rng.random_bool(0.5),
            outbox: 16 << rng.random_range(0..=8),
        }
    }
}

/// The CPU schedulers of all machines.
#[derive(Debug)]
pub(crate) struct Machines {
    all: Vec<SharedCores>,
    step: Duration,
    /// The factor by which all work is slowed down.
    slowdown: u32,
}

/// The CPU cores and run queue of one machine.
#[derive(Clone, Debug)]
struct SharedCores {
    /// The time at which each CPU core becomes free.
    free_at: Vec<Instant>,
    /// The processes that have pending input, in the order in which they get a CPU core.
    waiting: VecDeque<ProcessId>,
    /// The duration of the last step on this machine.
    last_step: Duration,
    /// Whether an event that runs the next process is already scheduled.
    is_scheduled: bool,
}

/// The work that a step caused in addition to the step itself.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Work {
    pub(crate) connections: u32,
    pub(crate) frames: u32,
    /// The number of member records that were encoded into frames.
    pub(crate) members: u32,
}

impl SharedCores {
    fn free_at(&self) -> Instant {
        self.free_at.iter().min().copied().unwrap_or_default()
    }
}

impl Machines {
    pub(crate) fn new(cpu_model: &CpuModel) -> Self {
        let free_at = vec![Instant::START; cpu_model.cores];
        let machine =
            SharedCores { free_at, waiting: VecDeque::new(), last_step: Duration::ZERO, is_scheduled: false };
        Machines { all: vec![machine; cpu_model.machines], step: cpu_model.step, slowdown: 1 }
    }

    /// Returns the index of the machine that runs `host`.
    fn machine_of(&self, host: Host) -> usize {
        let (Host::Peer(index) | Host::Seed(index)) = host;
        index % self.all.len()
    }

    /// Estimates how long `host` would wait for a CPU core, assuming that each queued step takes as long as the last
    /// one.
    pub(crate) fn estimate_wait(&self, host: Host, now: Instant) -> Duration {
        let machine = &self.all[self.machine_of(host)];
        let before = machine.waiting.len() as u32 / machine.free_at.len() as u32;
        machine.free_at().since(now) + machine.last_step * before
    }

    /// Adds a process to its machine's run queue. If the caller must schedule the machine's next step, returns the
    /// machine and the time.
    pub(crate) fn queue(&mut self, node: ProcessId) -> Option<(usize, Instant)> {
        let number = self.machine_of(node.0);
        self.all[number].waiting.push_back(node);
        Some((number, self.schedule_next(number)?))
    }

    /// Returns the time of the machine's next step, if a process is waiting and no step is scheduled yet.
    pub(crate) fn schedule_next(&mut self, machine: usize) -> Option<Instant> {
        let machine = &mut self.all[machine];
        let is_due = !machine.waiting.is_empty() && !machine.is_scheduled;
        machine.is_scheduled |= is_due;
        is_due.then(|| machine.free_at())
    }

    /// If all CPU cores of the machine are busy, returns when the first becomes free. Raft's work bypasses the run
    /// queue.
    pub(crate) fn busy_until(&self, machine: usize, now: Instant) -> Option<Instant> {
        Some(self.all[machine].free_at()).filter(|free_at| *free_at > now)
    }

    /// Removes and returns the next process in the machine's run queue.
    pub(crate) fn next(&mut self, machine: usize) -> Option<ProcessId> {
        let machine = &mut self.all[machine];
        machine.is_scheduled = false;
        machine.waiting.pop_front()
    }

    /// Occupies a CPU core with one step of `host`, and returns the time at which the step ends.
    pub(crate) fn occupy(&mut self, host: Host, now: Instant, work: Work) -> Instant {
        let quarters = 4 + 12 * work.connections + work.frames + work.members / 8;
        let time = self.step * quarters / 4 * self.slowdown;
        let number = self.machine_of(host);
        let machine = &mut self.all[number];
        machine.last_step = time;
        let core = machine.free_at.iter_mut().min();
        let Some(core) = core else { unreachable!("a machine without cores") };
        *core = (*core).max(now) + time;
        *core
    }

    /// Sets the factor by which all work is slowed down.
    pub(crate) fn slow_down(&mut self, times: u32) {
        self.slowdown = times;
    }
}
