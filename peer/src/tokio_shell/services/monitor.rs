//! Repeats the health check of one service, and publishes and logs the changes of its health.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coterie_common::base::clock::Clock;
use coterie_common::net::dial::dial;
use coterie_common::net::tcp;
use coterie_common::{Address, EventLine, Instant, ServiceInstance, health_reason};
use coterie_supervision::{
    CheckFailure, CheckTarget, FailureKind, HealthChange, HealthCheck, Outcome, Probed, Schedule,
};

use crate::tokio_shell::node::Handle;

/// The minimum time between two `CHECK_FAILED` events of a service. A command's output may differ on every run.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// How long a NAT may take to lead a connection back to this host. Each check behind a NAT that drops it takes this long.
const HAIRPIN_TIME_MAX: Duration = Duration::from_millis(250);

/// The check of one instance.
pub(super) struct Monitor {
    pub(super) handle: Handle,
    pub(super) instance: ServiceInstance,
    /// Whether the instance is a service of the advertisement, and not a detailed instance.
    pub(super) is_plain: bool,
    pub(super) check: HealthCheck,
}

/// A monitor, and what it has published and logged.
struct Running {
    monitor: Monitor,
    clock: Clock,
    is_starting: bool,
    logged_reason: Option<String>,
    may_log_at: Instant,
    /// Whether this host has reached the service or the peer at an advertised address that it does not have.
    was_reached: AtomicBool,
}

impl Running {
    /// Returns whether the check needs the service's `address`, and a NAT keeps this host from that address.
    ///
    /// If the service or the `peer` has ever accepted a connection at that IP address, a failure there is the service's.
    /// The service may run in another container, and another program may have its port on the loopback.
    async fn is_out_of_reach(&self, address: SocketAddr, peer: Address, timeout: Duration) -> bool {
        use HealthCheck::{Http, Https, Tcp};
        let needs_address = matches!(
            self.monitor.check,
            Tcp(CheckTarget::Service) | Http(CheckTarget::Service, _) | Https(CheckTarget::Service, _)
        );
        if !needs_address || self.was_reached.load(Ordering::Relaxed) || tcp::is_local(address.ip()) {
            return false;
        }
        let timeout = timeout.min(HAIRPIN_TIME_MAX);
        let (service, peer) = tokio::join!(dial(address.into(), timeout), dial(peer, timeout));
        let is_reached = service.is_ok() || peer.is_ok();
        self.was_reached.store(is_reached, Ordering::Relaxed);
        !is_reached
    }
}

impl Probed for Running {
    async fn probe(&self, timeout: Duration) -> Option<Result<String, CheckFailure>> {
        let Monitor { handle, instance, check, .. } = &self.monitor;
        // The peer's address can change.
        let peer = handle.address().await?;
        let address = SocketAddr::new(peer.ip(), instance.port);
        if !self.is_out_of_reach(address, peer, timeout).await {
            return Some(check.run(address, timeout).await.map(|()| String::new()));
        }
        let local = SocketAddr::new(handle.local_address().ip(), instance.port);
        let explain = |CheckFailure { kind, reason }| {
            let advice = "behind NAT, give --health-check the service's inner address";
            let reason = format!("{reason}, and this host does not reach {address}; {advice}");
            CheckFailure { kind, reason }
        };
        let result = check.run(local, timeout).await.map(|()| String::new());
        Some(result.map_err(|it| if it.kind == FailureKind::NoConnection { explain(it) } else { it }))
    }

    fn is_service_down(&self) -> bool {
        self.monitor.handle.services().is_down(&self.monitor.instance.service)
    }

    async fn record(&mut self, Outcome { result, change, .. }: Outcome) {
        let (monitor, failure, now) = (&self.monitor, result.err(), self.clock.now());
        // A service starts unhealthy, so its failures change only the reason, up to the first one that has connected.
        if change.is_some() || self.is_starting {
            monitor.publish(change == Some(HealthChange::Healthy), failure.as_ref().map(|it| it.kind));
        }
        self.is_starting &=
            change.is_none() && failure.as_ref().is_some_and(|it| it.kind == FailureKind::NoConnection);
        match (change, failure.map(|it| it.reason)) {
            (Some(change), failure) => {
                monitor.log_change(change, failure.as_deref().unwrap_or_default()).await;
                self.logged_reason = failure;
            }
            (None, None) => self.logged_reason = None,
            (None, Some(reason))
                if self.logged_reason.as_ref() != Some(&reason) && now >= self.may_log_at =>
            {
                monitor.handle.log(monitor.event("CHECK_FAILED").with("reason", reason.as_str())).await;
                (self.logged_reason, self.may_log_at) = (Some(reason), now + FAILURE_LOG_INTERVAL);
            }
            (None, Some(_)) => {}
        }
    }
}

impl Monitor {
    /// Checks the service until the peer stops.
    pub(super) async fn run(self, schedule: Schedule) {
        schedule
            .run(Running {
                monitor: self,
                clock: Clock::start(),
                is_starting: true,
                logged_reason: None,
                may_log_at: Instant::START,
                was_reached: AtomicBool::new(false),
            })
            .await;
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
