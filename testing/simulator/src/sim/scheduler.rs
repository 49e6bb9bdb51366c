//! Schedules steps under CPU contention. A node's input waits until a CPU core of its machine is free.

use std::time::Duration;

use coterie_common::wire::message::{Registration, SessionMessage};
use coterie_common::{Instant, Message};
use coterie_peer::core::Effect as PeerEffect;
use coterie_seed::core::Effect as SeedEffect;

use super::Simulation;
use super::queue::SimEvent;
use crate::model::host::Host;
use crate::model::machine::Work;

impl Simulation {
    /// Adds a node with pending input to its machine's run queue.
    pub(super) fn queue_turn(&mut self, host: Host) {
        let start = match host {
            Host::Peer(index) => self.peers[index].queue_turn(),
            Host::Seed(index) => self.seeds[index].process.queue_turn(),
        };
        let (Some(start), Some(machines)) = (start, self.load.machines_mut()) else { return };
        if let Some((machine, at)) = machines.queue((host, start)) {
            self.schedule(at, SimEvent::Turn(machine));
        }
    }

    /// Runs one step of the next node in a machine's run queue.
    pub(super) fn take_turn(&mut self, machine: usize) {
        let now = self.now;
        if let Some(at) = self.load.machines().and_then(|machines| machines.busy_until(machine, now)) {
            return self.schedule(at, SimEvent::Turn(machine));
        }
        let Some((host, start)) = self.load.machines_mut().and_then(|machines| machines.next(machine)) else {
            return;
        };
        let work = match host {
            Host::Peer(index) => {
                let next = self.peers[index].take_turn(start);
                next.map(|input| self.take_peer_step(index, input))
            }
            Host::Seed(index) => {
                let next = self.seeds[index].process.take_turn(start);
                next.map(|input| self.take_seed_step(index, input))
            }
        };
        if let (Some(work), Some(machines)) = (work, self.load.machines_mut()) {
            let until = machines.occupy(host, self.now, work);
            self.schedule(until, SimEvent::StepEnds(host, start));
            self.resume_reading(host);
        }
        if let Some(at) = self.load.machines_mut().and_then(|machines| machines.schedule_next(machine)) {
            self.schedule(at, SimEvent::Turn(machine));
        }
    }

    /// Charges CPU time for a seed's Raft work, and returns when that work ends. Raft has its own thread, so it
    /// bypasses the run queue but delays other nodes.
    pub(super) fn work_on_log(&mut self, index: usize) -> Instant {
        let host = Host::Seed(index);
        let now = self.now;
        self.load.machines_mut().map_or(now, |machines| machines.occupy(host, now, Work::default()))
    }

    /// Ends a node's step, and queues the node again if it has more input.
    pub(super) fn end_step(&mut self, host: Host, start: u64) {
        let is_current = match host {
            Host::Peer(index) => self.peers[index].end_step(start),
            Host::Seed(index) => self.seeds[index].process.end_step(start),
        };
        if is_current {
            self.queue_turn(host);
        }
    }

    /// Processes a node's pending input, immediately if the run has no CPU contention.
    pub(super) fn process_pending(&mut self, host: Host) {
        if self.load.has_contention() {
            return self.queue_turn(host);
        }
        match host {
            Host::Peer(index) => {
                let start = self.peers[index].start;
                while let Some(input) = self.peers[index].take_turn(start) {
                    self.take_peer_step(index, input);
                }
            }
            Host::Seed(index) => {
                let start = self.seeds[index].process.start;
                while let Some(input) = self.seeds[index].process.take_turn(start) {
                    self.take_seed_step(index, input);
                }
            }
        }
    }

    /// Estimates how long a new input would wait at a node. Each queued input needs one pass through the run queue.
    pub(super) fn backlog(&self, host: Host) -> Duration {
        let Some(machines) = self.load.machines() else { return Duration::ZERO };
        let before = match host {
            Host::Peer(index) => self.peers[index].waiting(),
            Host::Seed(index) => self.seeds[index].process.waiting(),
        };
        machines.estimate_wait(host, self.now) * (before as u32 + 1)
    }
}

/// Returns the work that a peer's effects cost.
pub(super) fn work_of_peer(effects: &[PeerEffect]) -> Work {
    let mut work = Work::default();
    for effect in effects {
        match effect {
            PeerEffect::Send { .. } | PeerEffect::SendToSeed { .. } => work.frames += 1,
            PeerEffect::SendMany { to, .. } => work.frames += to.len() as u32,
            PeerEffect::Dial { .. } | PeerEffect::OpenSession { .. } | PeerEffect::RequestVote { .. } => {
                work.connections += 1;
            }
            PeerEffect::Probe { order, .. } => work.connections += order.connect_schedule().len() as u32,
            _ => {}
        }
    }
    work
}

/// Returns whether a message contains the whole member list.
fn has_member_list(message: &Message) -> bool {
    let Message::Session(message) = message else { return false };
    matches!(
        message,
        SessionMessage::List(_)
            | SessionMessage::Whole { .. }
            | SessionMessage::Registered(Registration::Admitted { .. })
    )
}

/// Returns the work that a seed's effects cost in a cluster with `members` members.
pub(super) fn work_of_seed(effects: &[SeedEffect], members: usize) -> Work {
    let mut work = Work::default();
    for effect in effects {
        match effect {
            SeedEffect::Send { message, .. } => {
                work.frames += 1;
                if has_member_list(message) {
                    work.members += members as u32;
                }
            }
            SeedEffect::ToSeed { .. } => work.frames += 1,
            SeedEffect::Push { to, .. } => {
                work.frames += to.len() as u32;
                work.members += members as u32;
            }
            SeedEffect::SendShared { to, .. } => work.frames += to.len() as u32,
            SeedEffect::Probe(order) => work.connections += order.connect_schedule().len() as u32,
            _ => {}
        }
    }
    work
}
