//! A model of a process: its core, its clock, its pending input, and whether it runs.

use std::collections::VecDeque;
use std::time::Duration;

use coterie_common::{Address, Instant};

/// The number of consecutive expired deadlines that counts as a busy loop.
const SPINS_MAX: u32 = 100;

const NEVER: Instant = Instant::from_nanos(u64::MAX);

/// The process slot at one address. `C` is the type of the core and `I` the type of its input.
#[derive(Debug)]
pub(crate) struct Process<C, I> {
    pub(crate) core: Option<C>,
    /// The number of starts at this address. Input for an earlier start is dropped.
    pub(crate) start: u64,
    pub(crate) address: Address,
    /// Whether the host is powered off, so that it does not even refuse connections.
    pub(crate) is_powered_off: bool,
    pub(crate) is_paused: bool,
    /// The input that arrived while the process was paused.
    pub(crate) held: Vec<I>,
    /// The input that waits for CPU time.
    inbox: VecDeque<I>,
    /// Whether the process is in its machine's run queue or is running a step.
    has_turn: bool,
    clock: DriftingClock,
    wake: Instant,
    spins: u32,
}

/// A process's local clock. It starts at zero with the process and runs slightly fast or slow.
#[derive(Clone, Copy, Debug)]
struct DriftingClock {
    began: Instant,
    drift_ppm: i64,
}

impl DriftingClock {
    fn local(self, now: Instant) -> Instant {
        let elapsed = i128::from(now.as_nanos().saturating_sub(self.began.as_nanos()));
        Instant::from_nanos((elapsed + elapsed * i128::from(self.drift_ppm) / 1_000_000) as u64)
    }

    /// Returns the earliest simulation time at which this clock shows at least `local`.
    fn to_sim_time(self, local: Instant) -> Instant {
        if local == NEVER {
            return NEVER;
        }
        let shown = i128::from(local.as_nanos());
        let rate = 1_000_000 + i128::from(self.drift_ppm);
        let elapsed = (shown * 1_000_000 + rate - 1) / rate;
        let at = self.began + Duration::from_nanos(elapsed as u64);
        if self.local(at) < local { at + Duration::from_nanos(2) } else { at }
    }
}

impl<C, I> Process<C, I> {
    pub(crate) fn new(address: Address) -> Self {
        let clock = DriftingClock { began: Instant::START, drift_ppm: 0 };
        Process {
            core: None,
            start: 0,
            address,
            is_powered_off: false,
            is_paused: false,
            held: Vec::new(),
            inbox: VecDeque::new(),
            has_turn: false,
            clock,
            wake: NEVER,
            spins: 0,
        }
    }

    /// Starts a new process at this address.
    pub(crate) fn begin(&mut self, now: Instant, core: C, drift_ppm: i64) {
        self.start += 1;
        self.core = Some(core);
        self.is_powered_off = false;
        self.is_paused = false;
        self.held = Vec::new();
        self.inbox.clear();
        self.has_turn = false;
        self.clock = DriftingClock { began: now, drift_ppm };
        self.wake = NEVER;
        self.spins = 0;
    }

    // ---- scheduling ----

    /// Queues an input.
    pub(crate) fn enqueue(&mut self, input: I) {
        self.inbox.push_back(input);
    }

    /// Queues the input that arrived during a pause, behind the input that was already waiting.
    pub(crate) fn enqueue_held(&mut self) {
        self.inbox.extend(self.held.drain(..));
    }

    /// Drops the pending input that matches. A shell delivers nothing from a connection that its core has closed.
    pub(crate) fn drop_waiting(&mut self, should_drop: impl Fn(&I) -> bool) {
        self.inbox.retain(|input| !should_drop(input));
        self.held.retain(|input| !should_drop(input));
    }

    /// Returns the start number if the process must join the run queue: it has input, is not paused and is not queued
    /// yet.
    pub(crate) fn queue_turn(&mut self) -> Option<u64> {
        let is_due = !self.inbox.is_empty() && !self.has_turn && !self.is_paused;
        self.has_turn |= is_due;
        is_due.then_some(self.start)
    }

    /// Returns the next input. Returns `None` if the run queue entry belongs to an earlier start or the process does
    /// not run.
    pub(crate) fn take_turn(&mut self, start: u64) -> Option<I> {
        if start != self.start {
            return None;
        }
        let next = if self.is_running() { self.inbox.pop_front() } else { None };
        self.has_turn = next.is_some();
        next
    }

    /// Ends a step, and returns whether `start` is still the current process.
    pub(crate) fn end_step(&mut self, start: u64) -> bool {
        let is_current = start == self.start;
        self.has_turn &= !is_current;
        is_current
    }

    /// Returns the number of queued inputs.
    pub(crate) fn waiting(&self) -> usize {
        self.inbox.len()
    }

    /// Returns whether the process exists and is not paused.
    pub(crate) fn is_running(&self) -> bool {
        self.core.is_some() && !self.is_paused
    }

    /// Converts simulation time to the process's local time.
    pub(crate) fn local(&self, now: Instant) -> Instant {
        self.clock.local(now)
    }

    /// Returns the earliest simulation time at which the process's clock shows at least `local`.
    pub(crate) fn to_sim_time(&self, local: Instant) -> Instant {
        self.clock.to_sim_time(local)
    }

    /// Sets the local time of the next wake-up. If it has changed, returns the simulation time to schedule.
    ///
    /// # Panics
    /// If the core keeps returning expired deadlines, which would be a busy loop.
    pub(crate) fn set_deadline(&mut self, now: Instant, deadline: Instant) -> Option<Instant> {
        let at = self.clock.to_sim_time(deadline);
        self.spins = if at <= now { self.spins + 1 } else { 0 };
        assert!(self.spins < SPINS_MAX, "{} keeps returning expired deadlines", self.address);
        let at = at.max(now);
        (std::mem::replace(&mut self.wake, at) != at).then_some(at)
    }

    /// Consumes the wake-up that is due at `now`. Returns false if it was superseded or the process does not run.
    pub(crate) fn take_wake(&mut self, now: Instant) -> bool {
        let due = self.is_running() && self.wake == now;
        if due {
            self.wake = NEVER;
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drifting_clock_never_wakes_early() {
        for drift_ppm in [-50_000, -77, 0, 1, 50_000] {
            let clock = DriftingClock { began: Instant::from_nanos(12_345), drift_ppm };
            for nanos in [0, 1, 999, 1_000_000_007, 60_000_000_000] {
                let local = Instant::from_nanos(nanos);
                let at = clock.to_sim_time(local);
                let early = clock.local(at).as_nanos() as i64 - nanos as i64;
                assert!((0..=3).contains(&early), "{drift_ppm} ppm: {nanos} ns are off by {early}");
            }
        }
    }
}
