//! The log events about the results of checks.

use coterie_common::{EventLine, Health};

use super::super::check::Check;
use super::super::unlogged::UnloggedEvents;
use super::Registration;

/// The number of bytes of a check's output that a log event shows.
const LOGGED_OUTPUT_BYTES_MAX: usize = 512;

/// Logs each check of `new` whose result differs from that in `old`, and the change of the instance that one has caused.
pub(super) fn log_results(events: &mut UnloggedEvents, old: &Registration, new: &Registration) {
    let is_available = |health| health != Health::Unhealthy;
    let will_be_available = is_available(new.own_health());
    let mut has_turned = !new.id.is_node() && is_available(old.own_health()) != will_be_available;
    for check in &new.checks {
        let Some(before) = old.check(check.id()) else { continue };
        // A probe can start unhealthy, so its first failure is no change of health.
        let is_first_probe = check.probe.is_some() && !before.has_result() && check.has_result();
        if before.health == check.health && !is_first_probe {
            continue;
        }
        let mut line = new.event("INSTANCE_CHECK").with("check", check.id()).show("health", check.health);
        line = line.with("output", output(check));
        if check.definition.tls_skip_verify {
            line = line.show("tls_skip_verify", true);
        }
        events.push(line);
        if is_available(check.health) == will_be_available && std::mem::take(&mut has_turned) {
            events.push(turn(new, check).with("check", check.id()));
        }
    }
}

/// Returns the event for a failed probe that has not made its `check` unhealthy.
pub(super) fn failure(registration: &Registration, check: &Check) -> EventLine {
    service_event("CHECK_FAILED", registration).with("reason", output(check)).with("check", check.id())
}

/// Returns the event for an instance that `check` has made available or unhealthy.
fn turn(registration: &Registration, check: &Check) -> EventLine {
    if check.health != Health::Unhealthy {
        return service_event("SERVICE_HEALTHY", registration);
    }
    // No hold limits the rate of a program's own reports.
    if check.probe.is_some() {
        tracing::warn!("service {} is unhealthy: {}", registration.id.as_str(), output(check));
    }
    let line = service_event("SERVICE_UNHEALTHY", registration).with("reason", output(check));
    line.with("hold_seconds", check.hold.as_secs())
}

fn service_event(name: &'static str, registration: &Registration) -> EventLine {
    let line = EventLine::new(name).with("service", registration.definition.service.as_str());
    line.with("instance", registration.id.as_str())
}

fn output(check: &Check) -> &str {
    &check.output[..check.output.floor_char_boundary(LOGGED_OUTPUT_BYTES_MAX)]
}
