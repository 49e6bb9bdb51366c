//! CPU contention, slow disks, and the trigger that is overloading the cluster.

use crate::model::machine::{CpuModel, Machines};
use crate::plan::trigger::Trigger;

/// The load on the simulated machines.
#[derive(Debug)]
pub(super) struct Load {
    /// The CPU schedulers, if the run models CPU contention.
    machines: Option<Machines>,
    /// The latest trigger, from its start until its backlog has drained.
    active_trigger: Option<Trigger>,
    /// The factor by which disks are slowed down.
    disk_slowdown: u32,
}

impl Load {
    pub(super) fn new(cpu_model: Option<&CpuModel>) -> Self {
        Load { machines: cpu_model.map(Machines::new), active_trigger: None, disk_slowdown: 1 }
    }

    /// Returns whether steps take CPU time in this run.
    pub(super) fn has_contention(&self) -> bool {
        self.machines.is_some()
    }

    pub(super) fn machines(&self) -> Option<&Machines> {
        self.machines.as_ref()
    }

    pub(super) fn machines_mut(&mut self) -> Option<&mut Machines> {
        self.machines.as_mut()
    }

    pub(super) fn disk_slowdown(&self) -> u32 {
        self.disk_slowdown
    }

    /// Makes a trigger the active one, and slows down the CPUs or disks if the trigger requires it.
    pub(super) fn start_trigger(&mut self, trigger: &Trigger) {
        self.active_trigger = Some(trigger.clone());
        match (trigger, &mut self.machines) {
            (Trigger::StealCpu(times, _), Some(machines)) => machines.slow_down(*times),
            (Trigger::SlowDisks(times, _), _) => self.disk_slowdown = *times,
            _ => {}
        }
    }

    /// Undoes a trigger's slowdown. The trigger stays active until `clear_trigger`.
    pub(super) fn end_slowdown(&mut self, trigger: &Trigger) {
        match (trigger, &mut self.machines) {
            (Trigger::StealCpu(..), Some(machines)) => machines.slow_down(1),
            (Trigger::SlowDisks(..), _) => self.disk_slowdown = 1,
            _ => {}
        }
    }

    pub(super) fn clear_trigger(&mut self) {
        self.active_trigger = None;
    }

    pub(super) fn has_trigger(&self) -> bool {
        self.active_trigger.is_some()
    }

    /// Returns whether the active trigger can make a node too busy to answer.
    pub(super) fn can_starve(&self) -> bool {
        matches!(self.active_trigger, Some(Trigger::StealCpu(..) | Trigger::Flood(_) | Trigger::MassJoin))
    }
}
