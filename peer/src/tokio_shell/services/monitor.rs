//! Repeats the health check of one service, and publishes and logs the changes of its health.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::clock::Clock;
use coterie_common::{Backoff, EventLine, Instant, ServiceInstance, health_reason};
use coterie_supervision::{FailureKind, HealthChange, HealthCheck, HealthTracker};

use crate::tokio_shell::node::Handle;

/// The delay after the first failed check of a starting service. It doubles up to the interval.
const START_RETRY: Duration = Duration::from_millis(100);

/// The minimum time between two `CHECK_FAILED` events of a service. A command's output may differ on every run.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The timing and the thresholds of the checks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    pub(super) interval: Duration,
    pub(super) timeout: Duration,
    pub(super) rise: u32,
    pub(super) fall: u32,
}

/// The check of one instance.
pub(super) struct Monitor {
    pub(super) handle: Handle,
    pub(super) instance: ServiceInstance,
    /// Whether the instance is a service of the advertisement, and not a detailed instance.
    pub(super) is_plain: bool,
    pub(super) check: HealthCheck,
    pub(super) schedule: Schedule,
}

impl Monitor {
    /// Checks the service until the peer stops. Two checks of a service never overlap.
    pub(super) async fn run(self) {
        let Schedule { interval, timeout, rise, fall } = self.schedule;
        let clock = Clock::start();
        let mut health = HealthTracker::new(rise, fall);
        let mut start_retry = Backoff::new(START_RETRY.min(interval), interval);
        let (mut logged_reason, mut is_starting) = (None, true);
        let mut may_log_at = Instant::START;
        // The peer's address can change.
        while let Some(member) = self.handle.address().await {
            let failure =
                self.check.run(SocketAddr::new(member.ip(), self.instance.port), timeout).await.err();
            let now = clock.now();
            let change = health.handle_result(
                now,
                failure.is_none(),
                self.handle.services().is_down(&self.instance.service),
            );
            // A service starts unhealthy, so its failures change only the reason, up to the first one that has connected.
            if change.is_some() || is_starting {
                self.publish(change == Some(HealthChange::Healthy), failure.as_ref().map(|it| it.kind));
            }
            is_starting &=
                change.is_none() && failure.as_ref().is_some_and(|it| it.kind == FailureKind::NoConnection);
            match (change, failure.map(|it| it.reason)) {
                (Some(change), failure) => {
                    self.log_change(change, failure.as_deref().unwrap_or_default()).await;
                    logged_reason = failure;
                }
                (None, None) => logged_reason = None,
                (None, Some(reason)) if logged_reason.as_ref() != Some(&reason) && now >= may_log_at => {
                    self.handle.log(self.event("CHECK_FAILED").with("reason", reason.as_str())).await;
                    (logged_reason, may_log_at) = (Some(reason), now + FAILURE_LOG_INTERVAL);
                }
                (None, Some(_)) => {}
            }
            tokio::time::sleep(if health.is_starting() { start_retry.next_delay() } else { interval }).await;
        }
    }

    fn publish(&self, is_healthy: bool, failure: Option<FailureKind>) {
        let (services, id) = (self.handle.services(), &self.instance.id);
        let check = match self.check {
            HealthCheck::Tcp(_) => "tcp check",
            HealthCheck::Http(..) | HealthCheck::Https(..) => "http check",
            HealthCheck::Command(_) => "command check",
        };
        let reason = failure.map(|kind| health_reason(check, &kind.to_string()));
        // A change of health alone exceeds no limit, so this fails only if the peer has stopped.
        let _ = if self.is_plain {
            services.update_with_notes(|own, notes| {
                own.services.entry(id.clone()).and_modify(|service| service.is_healthy = is_healthy);
                notes.reasons.extend(reason.map(|reason| (id.clone(), reason)));
            })
        } else {
            services.update_instances(|own| {
                if let Some(instance) = own.get_mut(id).map(Arc::make_mut) {
                    (instance.health, instance.reason) = (is_healthy.into(), reason);
                }
            })
        };
    }

    async fn log_change(&self, change: HealthChange, reason: &str) {
        let id = &self.instance.id;
        let line = match change {
            HealthChange::Healthy => self.event("SERVICE_HEALTHY"),
            HealthChange::Unhealthy { hold } => {
                tracing::warn!("service {id} is unhealthy: {reason}");
                self.event("SERVICE_UNHEALTHY").with("reason", reason).with("hold_seconds", hold.as_secs())
            }
        };
        self.handle.log(line).await;
    }

    fn event(&self, name: &'static str) -> EventLine {
        let line = EventLine::new(name).with("service", self.instance.service.as_str());
        if self.is_plain { line } else { line.with("instance", self.instance.id.as_str()) }
    }
}
