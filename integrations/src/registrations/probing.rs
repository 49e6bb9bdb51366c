//! Runs the probe of one check, and records its results in the table.

use std::sync::Arc;
use std::time::Duration;

use coterie_common::{Health, Instant};
use coterie_supervision::{Outcome, Scheduler};

use super::check::{Cause, CheckResult, Probe};
use super::id::RegistrationId::{self, Node};
use super::own_port::OwnPort;
use super::store::Registrations;
use super::table::Registration;

/// The minimum time between two `CHECK_FAILED` events of a check. A command's output may differ on every run.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Repeats a probe until the task is aborted or the peer stops.
pub(super) async fn keep_probing(store: Registrations, id: RegistrationId, serial: u64, probe: Arc<Probe>) {
    let Probe { target, schedule } = &*probe;
    let mut own_port = store.table().own_port(&id).map(OwnPort::new);
    let (mut scheduler, mut failures, mut last) = (Scheduler::new(*schedule), FailureLog::default(), None);
    loop {
        let run = match &mut own_port {
            Some(port) => port.probe(&*store.0.host, target, schedule.timeout).await,
            None => Some(target.run(schedule.timeout).await),
        };
        let Some(run) = run else { return };
        let found = target.health_of(&run);
        let Outcome { health, measured, new_hold, is_held } =
            scheduler.handle_result(found, is_service_down(&store, &id));
        let has_failed = found == Health::Unhealthy;
        let (cause, mut output) = match run {
            Ok(output) => (Cause::Report, output),
            Err(failure) => (Cause::Probe(failure.kind), failure.reason),
        };
        if is_held && !has_failed {
            output += "; held unhealthy after repeated failures";
        }
        let logs_failure =
            failures.poll(store.0.clock.now(), has_failed.then_some(&output), new_hold.is_some());
        let result =
            CheckResult { health, measured, has_failed, output, cause, hold: new_hold.unwrap_or_default() };
        if logs_failure || last.as_ref() != Some(&result) {
            store.edit(|table, now| table.handle_probe(now, &id, serial, &result, logs_failure));
            last = Some(result);
        }
        scheduler.wait().await;
    }
}

/// Returns whether a service that depends on the checks of `id` has no available instance. All registered services depend
/// on the checks of the node.
fn is_service_down(store: &Registrations, id: &RegistrationId) -> bool {
    let table = store.table();
    let is_down = |it: &Registration| store.0.host.is_service_down(&it.definition.service);
    if *id == Node { table.instances().any(is_down) } else { table.find(id).is_some_and(is_down) }
}

/// Selects the failures of one probe that the log shows as `CHECK_FAILED`.
#[derive(Default)]
struct FailureLog {
    /// The reason that the log has for the present series of failures.
    logged: Option<String>,
    may_log_at: Instant,
}

impl FailureLog {
    /// Records a run, and returns whether its `failure` is due. One that `has_fallen` to unhealthy has another event.
    fn poll(&mut self, now: Instant, failure: Option<&String>, has_fallen: bool) -> bool {
        let is_due =
            !has_fallen && failure.is_some() && failure != self.logged.as_ref() && now >= self.may_log_at;
        if is_due {
            self.may_log_at = now + FAILURE_LOG_INTERVAL;
        }
        if is_due || has_fallen || failure.is_none() {
            self.logged = failure.cloned();
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_new_reason_is_logged_once_and_after_the_interval() {
        let mut log = FailureLog::default();
        for (second, failure, has_fallen, is_due) in [
            (0, Some("a"), false, true),
            (4, Some("b"), false, false),
            (5, Some("b"), false, true),
            (20, Some("b"), false, false),
            (21, None, false, false),
            (22, Some("b"), false, true),
            (30, Some("c"), true, false),
            (40, Some("c"), false, false),
        ] {
            let now = Instant::START + Duration::from_secs(second);
            assert_eq!(log.poll(now, failure.map(str::to_owned).as_ref(), has_fallen), is_due, "{second}");
        }
    }
}
