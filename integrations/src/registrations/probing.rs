//! Runs the probe of one check, and records its results in the table.

use std::sync::Arc;
use std::time::Duration;

use coterie_common::{Health, Instant};
use coterie_supervision::{
    CheckFailure, FailureKind, HealthChange, HealthTracker, Outcome, Probed, run_script,
};

use super::check::{Cause, CheckResult, Probe, Target};
use super::id::RegistrationId::{self, Node};
use super::store::Registrations;

/// Repeats a probe until the task is aborted.
pub(super) async fn keep_probing(store: Registrations, id: RegistrationId, serial: u64, probe: Arc<Probe>) {
    let (schedule, results, unheld) = (probe.schedule, ProbeResults::new(&probe), UnheldResults::new(&probe));
    schedule.run(ProbedCheck { store, id, serial, probe, results, unheld, last: None }).await;
}

struct ProbedCheck {
    store: Registrations,
    id: RegistrationId,
    serial: u64,
    probe: Arc<Probe>,
    results: ProbeResults,
    unheld: UnheldResults,
    last: Option<CheckResult>,
}

impl Probed for ProbedCheck {
    const WARNINGS: &[FailureKind] = &[FailureKind::Status(429), FailureKind::Exit(1)];

    async fn probe(&self, timeout: Duration) -> Option<Result<String, CheckFailure>> {
        Some(match &self.probe.target {
            Target::Network(check) => check.run(timeout).await,
            Target::Script(arguments) => run_script(arguments, timeout).await,
        })
    }

    /// All services depend on the checks of the node.
    fn is_service_down(&self) -> bool {
        let table = self.store.table();
        let mut affected = table.instances().filter(|it| it.id == self.id || self.id == Node);
        affected.any(|it| self.store.0.host.is_service_down(&it.definition.service))
    }

    async fn record(&mut self, Outcome { result, change, is_held }: Outcome) {
        let cause = result.as_ref().err().map_or(Cause::Report, |failure| Cause::Probe(failure.kind));
        let (found, output) = match result {
            Ok(output) => (Health::Healthy, output),
            Err(CheckFailure { kind, reason }) if Self::WARNINGS.contains(&kind) => {
                (Health::Degraded, reason)
            }
            Err(CheckFailure { reason, .. }) => (Health::Unhealthy, reason),
        };
        let has_failed = found == Health::Unhealthy;
        let output = if is_held && !has_failed {
            format!("{output}; held unhealthy after repeated failures")
        } else {
            output
        };
        let (health, measured) = (self.results.handle(found, change), self.unheld.handle(found));
        let result = CheckResult { health, measured, has_failed, output, cause };
        if self.last.as_ref() != Some(&result) {
            self.store.edit(|table, now| table.handle_probe(now, &self.id, self.serial, &result));
            self.last = Some(result);
        }
    }
}

/// Adds the degraded state to the changes between healthy and unhealthy.
pub(super) struct ProbeResults {
    health: Health,
    /// The number of consecutive failures.
    failures: u32,
    degraded_fall: u32,
}

impl ProbeResults {
    pub(super) fn new(probe: &Probe) -> Self {
        ProbeResults { health: Health::Unhealthy, failures: 0, degraded_fall: probe.degraded_fall }
    }

    pub(super) fn handle(&mut self, found: Health, change: Option<HealthChange>) -> Health {
        let has_passed = found != Health::Unhealthy;
        self.failures = if has_passed { 0 } else { self.failures.saturating_add(1) };
        self.health = match change {
            Some(HealthChange::Healthy) => found,
            Some(HealthChange::Unhealthy { .. }) => Health::Unhealthy,
            None if self.health == Health::Unhealthy => Health::Unhealthy,
            None if has_passed => found,
            None if self.failures >= self.degraded_fall => Health::Degraded,
            None => self.health,
        };
        self.health
    }
}

/// Gives the health that a check would have without holds.
pub(super) struct UnheldResults {
    tracker: HealthTracker,
    results: ProbeResults,
}

impl UnheldResults {
    pub(super) fn new(probe: &Probe) -> Self {
        let tracker = HealthTracker::without_holds(probe.schedule.rise, probe.schedule.fall);
        UnheldResults { tracker, results: ProbeResults::new(probe) }
    }

    pub(super) fn handle(&mut self, found: Health) -> Health {
        // Only holds depend on the time and on the other instances.
        let change = self.tracker.handle_result(Instant::START, found != Health::Unhealthy, false);
        self.results.handle(found, change)
    }
}
