//! Tests of the table and of the probes' results, on simulated time.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use coterie_common::Health::{Degraded, Healthy, Unhealthy};
use coterie_common::base::limits::{CHECK_BYTES_MAX, CHECK_OUTPUT_BYTES_MAX, CHECKS_PER_MEMBER_MAX};
use coterie_common::health::warnings::Warning;
use coterie_common::{
    Address, Advertisement, EventLine, Health, Instant, ServiceError, ServiceInstance, Timestamp,
};
use coterie_supervision::FailureKind;
use serde_json::{Value, from_value, json};

use super::InstanceHost;
use super::capacity::stale_warning;
use super::check::{Cause, Check, CheckResult};
use super::definition::{CheckDefinition, Declaration, Declarations, Definition};
use super::error::RegistrationError;
use super::id::RegistrationId::{self, Node};
use super::table::{Departure, OtherChecks, Report, Table};
use crate::NodeFuture;

/// A peer that records the changes of its instances.
#[derive(Debug, Default)]
struct Host(Mutex<Vec<(String, Option<ServiceInstance>)>>);

impl InstanceHost for Host {
    fn set_instance(
        &self,
        id: &str,
        instance: Option<ServiceInstance>,
        _: Option<&str>,
    ) -> Result<(), ServiceError> {
        self.0.lock().unwrap().push((id.to_owned(), instance));
        Ok(())
    }

    fn set_service_health(&self, _: &str, _: bool, _: Option<String>) -> Result<(), ServiceError> {
        unreachable!("this peer has no plain service")
    }

    fn addresses(&self) -> NodeFuture<Option<(Address, SocketAddr)>> {
        unreachable!("the table never waits")
    }

    fn instances(&self) -> BTreeMap<String, ServiceInstance> {
        [("configured".to_owned(), ServiceInstance::new("configured", 80))].into()
    }

    fn advertisement(&self) -> Advertisement {
        Advertisement::default()
    }

    fn is_service_down(&self, _: &str) -> bool {
        false
    }

    fn start_draining(&self, _: &str, _: bool) -> Result<(), ServiceError> {
        unreachable!("the table never drains the peer")
    }

    fn drain_ended(&self) -> NodeFuture<()> {
        unreachable!("the table never waits")
    }

    fn committed(&self, _: String) -> NodeFuture<Result<(), ServiceError>> {
        unreachable!("the table never waits")
    }

    fn log(&self, _: EventLine) -> NodeFuture<()> {
        unreachable!("the table never waits")
    }

    fn set_warning(&self, _: Warning, _: Option<String>) -> NodeFuture<()> {
        unreachable!("the table never waits")
    }
}

fn id(text: &str) -> RegistrationId {
    text.into()
}

struct Peer {
    table: Table,
    host: Arc<Host>,
    now: Instant,
}

impl Peer {
    fn new() -> Self {
        let host = Arc::new(Host::default());
        Peer { table: Table::new(host.clone()), host, now: Instant::START }
    }

    fn register(&mut self, id: &str, definition: Value) -> Result<(), RegistrationError> {
        self.table
            .register(self.now, &id.into(), from_value(definition).unwrap(), OtherChecks::Remove)
            .map(drop)
    }

    /// Registers `web` with `checks`.
    fn web(&mut self, checks: &Value) -> Result<(), RegistrationError> {
        self.register("web", json!({"service": "web", "checks": checks}))
    }

    fn report(&mut self, check: Option<&str>, health: Health) -> Result<bool, RegistrationError> {
        self.table.report(self.now, &id("web"), Report { check, health, output: "", is_saved: false })
    }

    /// Reports as a client of Consul's port does.
    fn report_saved(&mut self, id: &RegistrationId, health: Health) {
        self.table
            .report(self.now, id, Report { check: None, health, output: "text", is_saved: true })
            .unwrap();
    }

    /// Records a result of the first check of `web`.
    fn probe(&mut self, health: Health, has_failed: bool) {
        let serial = self.table.registrations[&id("web")].checks[0].serial;
        self.table.handle_probe(
            self.now,
            &id("web"),
            serial,
            &CheckResult { has_failed, ..CheckResult::new(health, "") },
            false,
        );
    }

    /// Returns the peer that starts from this one's file after the system's clock has advanced by `seconds`.
    fn restart(&self, seconds: i64) -> Peer {
        let wall = |seconds: i64| Timestamp::from_micros((1_000_000 + seconds) as u64 * 1_000_000);
        let mut next = Peer::new();
        for saved in self.table.to_saved(self.now, wall(0)) {
            next.table.restore(next.now, wall(seconds), saved).unwrap();
        }
        next
    }

    fn decide(&mut self, result: Result<(), ServiceError>) {
        let serial = self.table.undecided[&id("web")].serial;
        self.table.handle_decision(&id("web"), serial, result);
    }

    fn wait(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while self.table.deadline() <= end {
            self.now = self.table.deadline();
            self.table.poll(self.now);
        }
        self.now = end;
    }

    /// Returns the instances published since the last call. `None` is a removal.
    fn published(&self) -> Vec<Option<ServiceInstance>> {
        self.host.0.lock().unwrap().drain(..).map(|(_, instance)| instance).collect()
    }

    fn healths(&self) -> Vec<Option<Health>> {
        self.published().into_iter().map(|instance| instance.map(|it| it.health)).collect()
    }
}

#[test]
fn repeated_reports_and_registrations_publish_nothing() {
    let (mut peer, checks) = (Peer::new(), json!([{"ttl": "10s"}]));
    peer.web(&checks).unwrap();
    assert_eq!(peer.report(None, Healthy), Ok(true));
    assert_eq!(peer.healths(), [Some(Unhealthy), Some(Healthy)]);
    let revision = peer.table.revision;
    for _ in 0..3 {
        peer.wait(9);
        assert_eq!(peer.report(None, Healthy), Ok(false));
        peer.web(&checks).unwrap();
    }
    assert_eq!((peer.healths(), peer.table.revision), (vec![], revision));
    peer.wait(9);
    peer.web(&checks).unwrap();
    peer.wait(1);
    assert_eq!(peer.healths(), [Some(Unhealthy)], "a registration is no report");
}

#[test]
fn instance_has_its_worst_health_and_that_weight() {
    let mut peer = Peer::new();
    let checks = json!([{"ttl": "10s", "initial_health": "healthy"}, {"ttl": "20s", "id": "disk"}]);
    peer.register("web", json!({"service": "web", "weight": 9, "degraded_weight": 0, "checks": checks}))
        .unwrap();
    std::assert_matches!(peer.report(None, Healthy), Err(RegistrationError::Invalid(_)));
    std::assert_matches!(peer.report(Some("web:2"), Healthy), Err(RegistrationError::UnknownCheck(_)));
    peer.report(Some("disk"), Degraded).unwrap();
    peer.report(Some("disk"), Healthy).unwrap();
    peer.wait(10);
    let published: Vec<_> = peer.published().into_iter().flatten().map(|it| (it.health, it.weight)).collect();
    assert_eq!(published, [(Unhealthy, 9), (Degraded, 1), (Healthy, 9), (Unhealthy, 9)]);
}

#[test]
fn only_an_unbroken_failure_deregisters() {
    let (mut peer, checks) = (Peer::new(), json!([{"ttl": "10s", "deregister_after": "1m"}]));
    peer.web(&checks).unwrap();
    peer.wait(59);
    peer.report(None, Degraded).unwrap();
    peer.wait(69);
    peer.web(&checks).unwrap();
    peer.wait(59);
    peer.report(None, Unhealthy).unwrap();
    assert_eq!(peer.healths(), [Some(Unhealthy), Some(Degraded), Some(Unhealthy)]);
    peer.wait(1);
    assert_eq!((peer.healths(), peer.table.expired), (vec![None], 1));
}

#[test]
fn separate_check_and_drain_survive_a_registration() {
    let mut peer = Peer::new();
    peer.web(&json!([])).unwrap();
    peer.table
        .add_check(peer.now, &id("web"), from_value(json!({"id": "sealed", "ttl": "5s"})).unwrap())
        .unwrap();
    peer.table.set_drain(&id("web"), Some(String::new()), None).unwrap();
    let retagged = from_value(json!({"service": "web", "tags": ["standby"]})).unwrap();
    peer.table.register(peer.now, &id("web"), retagged, OtherChecks::Keep).unwrap();
    let last = peer.published().pop().unwrap().unwrap();
    assert!(last.health == Unhealthy && last.is_draining && last.tags == ["standby"], "{last:?}");
    peer.table.remove_check(&id("web"), "sealed").unwrap();
    assert_eq!(peer.healths(), [Some(Healthy)]);
}

#[test]
fn probe_keeps_its_result_unless_its_target_changes() {
    let mut peer = Peer::new();
    let serial = |peer: &Peer| peer.table.registrations[&id("web")].checks[0].serial;
    peer.web(&json!([{"tcp": "127.0.0.1:1"}])).unwrap();
    let first = serial(&peer);
    peer.table.handle_probe(peer.now, &id("web"), first, &CheckResult::new(Healthy, ""), false);
    peer.web(&json!([{"tcp": "127.0.0.1:1", "notes": "new"}])).unwrap();
    assert_eq!(serial(&peer), first);
    peer.web(&json!([{"tcp": "127.0.0.1:1", "interval": "9s"}])).unwrap();
    peer.table.handle_probe(
        peer.now,
        &id("web"),
        first,
        &CheckResult::new(Unhealthy, "from the replaced probe"),
        false,
    );
    assert_eq!(peer.healths(), [Some(Unhealthy), Some(Healthy)]);
    peer.web(&json!([{"tcp": "127.0.0.1:2", "initial_health": "unhealthy"}])).unwrap();
    assert_eq!(peer.healths(), [Some(Unhealthy)]);
}

#[test]
fn ttl_check_starts_again_at_another_port() {
    let mut peer = Peer::new();
    peer.web(&json!([{"ttl": "10s", "initial_health": "healthy"}])).unwrap();
    peer.register("web", json!({"service": "web", "port": 81, "checks": [{"ttl": "10s"}]})).unwrap();
    assert_eq!(peer.healths(), [Some(Healthy), Some(Unhealthy)]);
}

#[test]
fn refusal_returns_to_the_last_accepted_definition() {
    let mut peer = Peer::new();
    let at = |port: u16| json!({"service": "web", "port": port, "checks": [{"ttl": "10s", "deregister_after": "1m"}]});
    let full = || Err(ServiceError::Limit("the cluster is full".to_owned()));
    peer.register("web", at(1)).unwrap();
    peer.decide(full());
    assert_eq!(peer.published().pop(), Some(None));
    peer.register("web", at(1)).unwrap();
    peer.decide(Ok(()));
    peer.register("web", at(2)).unwrap();
    let replaced = peer.table.undecided[&id("web")].serial;
    let decision =
        peer.table.register(peer.now, &id("web"), from_value(at(3)).unwrap(), OtherChecks::Remove).unwrap();
    peer.table.handle_decision(&id("web"), replaced, Ok(()));
    peer.wait(59);
    peer.report(None, Healthy).unwrap();
    peer.wait(10);
    peer.decide(full());
    peer.wait(59);
    let mut expected = ServiceInstance::new("web", 1).with_health(Unhealthy);
    expected.reason = Some("web:1: no report in time".to_owned());
    assert_eq!(peer.published().pop(), Some(Some(expected)));
    std::assert_matches!(&*decision.borrow(), Some(Err(RegistrationError::Refused(_))));
    assert_eq!(peer.table.refused, 2);
}

#[test]
fn indexes_forget_replaced_checks_and_removed_instances() {
    let mut peer = Peer::new();
    for (id, ttl) in [("first", "1s"), ("second", "9s")] {
        peer.web(&json!([{"id": id, "ttl": ttl, "initial_health": "healthy"}])).unwrap();
    }
    assert_eq!(peer.table.owners, BTreeMap::from([("second".to_owned(), id("web"))]));
    assert_eq!(peer.table.deadline(), peer.now + Duration::from_secs(9));
    peer.table.deregister(&id("web")).unwrap();
    assert_eq!((peer.table.owners.len(), peer.table.deadline()), (0, Instant::NEVER));
}

#[test]
fn tasks_change_with_checks_and_decisions_but_not_with_health() {
    let mut peer = Peer::new();
    let mut changes_tasks = |change: fn(&mut Peer)| {
        let before = peer.table.tasks_version();
        change(&mut peer);
        peer.table.tasks_version() != before
    };
    for _ in 0..2 {
        assert!(changes_tasks(|peer| peer.web(&json!([{"ttl": "1s"}, {"tcp": "127.0.0.1:1"}])).unwrap()));
    }
    assert!(changes_tasks(|peer| peer.decide(Ok(()))));
    assert!(changes_tasks(|peer| peer.table.remove_check(&id("web"), "web:2").unwrap()));
    assert!(!changes_tasks(|peer| assert_eq!(peer.report(None, Healthy), Ok(true))));
}

#[test]
fn stopped_table_publishes_no_recovery() {
    let mut peer = Peer::new();
    peer.web(&json!([{"ttl": "1s", "initial_health": "healthy", "deregister_after": "1s"}])).unwrap();
    peer.table.stop();
    assert_eq!(peer.report(None, Degraded), Err(RegistrationError::Stopping));
    peer.wait(9);
    assert_eq!(
        (peer.healths(), peer.table.to_saved(peer.now, Timestamp::default()).len()),
        (vec![Some(Healthy), Some(Unhealthy)], 1)
    );
}

#[test]
fn invalid_registration_changes_nothing() {
    let mut peer = Peer::new();
    peer.register("other", json!({"service": "db", "checks": [{"id": "taken", "ttl": "1s"}]})).unwrap();
    let many = |count: usize| Value::from(vec![json!({"ttl": "1s"}); count]);
    let headers: BTreeMap<String, &str> = (0..33).map(|number| (number.to_string(), "")).collect();
    for (checks, cause) in [
        (json!([{}]), "exactly one of"),
        (json!([{"ttl": "1s", "tcp": "127.0.0.1:1"}]), "exactly one of"),
        (json!([{"ttl": "99ms"}]), "ttl is 99ms"),
        (json!([{"ttl": "366days"}]), "use 100ms to 365 days"),
        (json!([{"ttl": "1s", "interval": "1s"}]), "interval applies only to"),
        (json!([{"tcp": "127.0.0.1:1", "tls_skip_verify": true}]), "tls_skip_verify applies only to"),
        (json!([{"tcp": "127.0.0.1:1", "fall": 100_001}]), "fall is 100001"),
        (json!([{"tcp": "127.0.0.1"}]), "the port is missing"),
        (json!([{"http": "http://127.0.0.1", "headers": {"A": "b\r\n"}}]), "control character"),
        (json!([{"http": "http://127.0.0.1", "headers": headers}]), "33 headers"),
        (json!([{"ttl": "1s", "notes": "a".repeat(CHECK_BYTES_MAX)}]), "the limit is 8192"),
        (json!([{"ttl": "1s", "id": "web:2"}, {"ttl": "1s"}]), "two checks"),
        (json!([{"ttl": "1s", "id": "taken"}]), "\"other\" already has"),
        (many(CHECKS_PER_MEMBER_MAX), "513 checks"),
    ] {
        let error = peer.web(&checks).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
    for result in
        [peer.register("configured", json!({"service": "web"})), peer.table.deregister(&id("configured"))]
    {
        assert!(result.unwrap_err().to_string().contains("belongs to --service"));
    }
    assert!(peer.table.set_drain(&id("other"), Some("a".repeat(1_025)), None).is_err());
    assert_eq!(peer.published().len(), 1);
    peer.web(&many(CHECKS_PER_MEMBER_MAX - 1)).unwrap();
    let output = &format!("a{}", "é".repeat(9_000));
    peer.table
        .report(peer.now, &id("other"), Report { check: None, health: Healthy, output, is_saved: false })
        .unwrap();
    assert_eq!(peer.table.registrations[&id("other")].checks[0].output.len(), CHECK_OUTPUT_BYTES_MAX - 1);
}

#[test]
fn thresholds_reach_the_schedule() {
    let schedule = |options| {
        Check::new(from_value(options).unwrap(), 0, Instant::START).unwrap().probe.unwrap().schedule
    };
    let given = schedule(json!({"tcp": ":1", "rise": 4, "fall": 3, "degraded_fall": 2}));
    assert_eq!((given.rise, given.fall, given.degraded_fall), (4, 3, 2));
    assert_eq!(schedule(json!({"tcp": ":1", "fall": 5})).degraded_fall, 5);
}

#[test]
fn only_a_change_of_the_whole_instance_is_an_event_of_its_service() {
    let mut peer = Peer::new();
    peer.web(&json!([{"tcp": ":1"}, {"ttl": "1h"}])).unwrap();
    let events =
        |peer: &mut Peer| Vec::from_iter(peer.table.events.lines.drain(..).map(|it| it.event().to_owned()));
    peer.probe(Healthy, false);
    assert_eq!(events(&mut peer), ["INSTANCE_REGISTERED", "INSTANCE_CHECK"]);
    peer.report(None, Degraded).unwrap();
    assert_eq!(events(&mut peer), ["INSTANCE_CHECK", "SERVICE_HEALTHY"]);
    peer.probe(Unhealthy, true);
    assert_eq!(events(&mut peer), ["INSTANCE_CHECK", "SERVICE_UNHEALTHY"]);
    peer.report(None, Unhealthy).unwrap();
    assert_eq!(events(&mut peer), ["INSTANCE_CHECK"]);
}

#[test]
fn probe_counts_toward_deregistration_only_while_it_fails() {
    let mut peer = Peer::new();
    peer.web(&json!([{"tcp": ":1", "deregister_after": "1m"}])).unwrap();
    peer.wait(100);
    peer.probe(Unhealthy, true);
    peer.wait(59);
    // The probe passes during a hold.
    peer.probe(Unhealthy, false);
    peer.wait(120);
    peer.probe(Unhealthy, true);
    peer.wait(59);
    assert_eq!(peer.healths(), [Some(Unhealthy); 2], "the first result changes the reason");
    peer.wait(1);
    assert_eq!(peer.healths(), [None]);
}

#[test]
fn restored_ttl_check_counts_toward_deregistration_after_one_ttl() {
    let mut peer = Peer::new();
    peer.web(&json!([{"ttl": "10m", "deregister_after": "1m"}])).unwrap();
    peer.report(None, Healthy).unwrap();
    let mut peer = peer.restart(0);
    peer.wait(659);
    assert_eq!(peer.healths(), [Some(Unhealthy)]);
    peer.wait(1);
    assert_eq!(peer.healths(), [None]);
}

#[test]
fn saved_report_lasts_for_the_rest_of_its_ttl() {
    let mut peer = Peer::new();
    peer.web(&json!([{"ttl": "100s"}])).unwrap();
    peer.report_saved(&id("web"), Degraded);
    peer.wait(10);
    for (downtime, left) in [(30, 60), (-1_000, 100)] {
        let mut next = peer.restart(downtime).restart(0);
        assert_eq!(next.table.registrations[&id("web")].checks[0].output, "text");
        next.wait(left - 1);
        assert_eq!(next.healths(), [Some(Degraded)]);
        next.wait(1);
        assert_eq!(next.healths(), [Some(Unhealthy)]);
    }
    assert_eq!(peer.restart(90).healths(), [Some(Unhealthy)]);
}

#[test]
fn unchanged_reports_share_a_write() {
    let mut peer = Peer::new();
    peer.web(&json!([{"ttl": "100s"}])).unwrap();
    peer.report_saved(&id("web"), Healthy);
    let revision = peer.table.revision;
    for _ in 0..50 {
        peer.report_saved(&id("web"), Healthy);
        peer.wait(1);
    }
    assert_eq!(peer.table.revision, revision + 10);
    peer.report_saved(&id("web"), Unhealthy);
    assert_eq!(peer.table.revision, revision + 11);
}

#[test]
fn registration_at_consuls_port_restarts_the_ttl() {
    let mut peer = Peer::new();
    for _ in 0..3 {
        let check = from_value(json!({"ttl": "10s", "initial_health": "healthy"})).unwrap();
        let checks = vec![CheckDefinition { is_consul_request: true, ..check }];
        let definition = Definition { service: "web".to_owned(), checks, ..Definition::default() };
        peer.table.register(peer.now, &id("web"), definition, OtherChecks::Keep).unwrap();
        peer.wait(9);
    }
    assert_eq!(peer.healths(), [Some(Healthy)]);
}

#[test]
fn only_a_probe_added_at_the_same_address_waits_for_its_first_result() {
    for (port, check, expected) in [
        (0, json!({"tcp": ":1"}), Healthy),
        (1, json!({"tcp": ":1"}), Unhealthy),
        (0, json!({"tcp": ":1", "initial_health": "unhealthy"}), Unhealthy),
        (0, json!({"ttl": "1s"}), Unhealthy),
    ] {
        let mut peer = Peer::new();
        peer.web(&json!([])).unwrap();
        peer.register("web", json!({"service": "web", "port": port, "checks": [check]})).unwrap();
        assert_eq!(peer.healths().pop(), Some(Some(expected)), "{port} {check}");
    }
}

#[test]
fn check_of_the_node_applies_to_every_instance_and_deregisters_none() {
    let mut peer = Peer::new();
    peer.web(&json!([])).unwrap();
    let disk = json!({"id": "disk", "ttl": "10s", "deregister_after": "1s"});
    peer.table.add_check(peer.now, &Node, from_value(disk).unwrap()).unwrap();
    peer.register("db", json!({"service": "db"})).unwrap();
    peer.wait(100);
    assert_eq!(peer.healths(), [Healthy, Unhealthy, Unhealthy].map(Some));
    peer.report_saved(&Node, Degraded);
    assert_eq!(
        (peer.healths(), peer.restart(1).healths()),
        (vec![Some(Degraded); 2], vec![Some(Degraded); 2])
    );
    assert!(
        peer.web(&json!([{"id": "disk", "ttl": "1s"}])).unwrap_err().to_string().contains("the node already")
    );
    peer.table.remove_check(&Node, "disk").unwrap();
    assert_eq!((peer.healths(), peer.table.instances().count()), (vec![Some(Healthy); 2], 2));
}

#[test]
fn warning_needs_a_nearly_full_peer_with_unhealthy_instances() {
    for (healthy, stale, warns) in [(128, 0, false), (0, 95, false), (73, 23, false), (72, 24, true)] {
        let mut peer = Peer::new();
        for number in 0..healthy + stale {
            let checks = if number < stale { json!([{"ttl": "1s"}]) } else { json!([]) };
            peer.register(&number.to_string(), json!({"service": "orders", "checks": checks})).unwrap();
        }
        let warning = stale_warning(&peer.table).map(|text| text.contains("96 of 128 instances"));
        assert_eq!(warning, warns.then_some(true), "{healthy} {stale}");
    }
}

#[test]
fn reason_changes_only_with_the_health_of_its_check() {
    let mut peer = Peer::new();
    peer.web(
        &json!([{"tcp": ":80", "name": "ready"}, {"ttl": "10s", "id": "disk", "initial_health": "healthy"}]),
    )
    .unwrap();
    let reasons = |peer: &Peer| -> Vec<String> {
        peer.published().into_iter().flatten().map(|it| it.reason.unwrap_or_default()).collect()
    };
    let serial = peer.table.registrations[&id("web")].checks[0].serial;
    for kind in [FailureKind::NoConnection, FailureKind::Status(503), FailureKind::TimedOut] {
        let result = CheckResult { cause: Cause::Probe(kind), ..CheckResult::new(Unhealthy, "secret") };
        peer.table.handle_probe(peer.now, &id("web"), serial, &result, false);
    }
    peer.wait(10);
    assert_eq!(reasons(&peer), ["ready: no result yet", "ready: cannot connect", "ready: status 503"]);
    peer.probe(Healthy, false);
    peer.report(None, Degraded).unwrap();
    peer.report(None, Healthy).unwrap();
    assert_eq!(reasons(&peer), ["disk: no report in time", "disk: reported degraded", ""]);
    let check =
        from_value(json!({"id": "http://user:secret@db/", "name": "redis-cli -a secret", "ttl": "1s"}))
            .unwrap();
    peer.table.add_check(peer.now, &Node, check).unwrap();
    peer.report_saved(&Node, Unhealthy);
    assert_eq!(reasons(&peer), ["ttl check: no result yet", "ttl check: reported unhealthy"]);
}

fn declarations(instances: &[(RegistrationId, Value)]) -> Declarations {
    let declare = |(id, json): &(RegistrationId, Value)| {
        let mut definition: Definition = from_value(json.clone()).unwrap();
        definition.checks.iter_mut().for_each(|check| check.is_declared = true);
        (id.clone(), Declaration { definition, ..Declaration::default() })
    };
    instances.iter().map(declare).collect()
}

#[test]
fn first_probe_of_the_node_withdraws_instances_only_at_the_start() {
    let web = (id("web"), json!({"service": "web"}));
    let both =
        declarations(&[web.clone(), (Node, json!({"service": "", "checks": [{"id": "disk", "tcp": ":1"}]}))]);
    let (mut running, mut starting) = (Peer::new(), Peer::new());
    running.table.declare(running.now, &declarations(&[web])).unwrap();
    for (peer, health) in [(&mut running, Healthy), (&mut starting, Unhealthy)] {
        peer.table.declare(peer.now, &both).unwrap();
        assert_eq!(peer.healths(), [Some(health)]);
    }
}

#[test]
fn saved_registration_waits_while_it_conflicts_with_a_file() {
    let (mut old, mut peer, wall) = (Peer::new(), Peer::new(), Timestamp::default());
    let checks = json!([{"id": "alive", "ttl": "1m"}]);
    old.web(&checks).unwrap();
    let saved = old.table.to_saved(old.now, wall);
    peer.table
        .declare(peer.now, &declarations(&[(id("api"), json!({"service": "api", "checks": checks}))]))
        .unwrap();
    peer.table.restore_or_defer(peer.now, wall, saved[0].clone()).unwrap();
    assert!(peer.table.restore_deferred(peer.now, wall).is_some_and(|it| it.contains("\"alive\"")));
    assert_eq!(peer.table.to_saved(peer.now, wall), saved);
    peer.table.declare(peer.now, &Declarations::new()).unwrap();
    assert_eq!(peer.table.restore_deferred(peer.now, wall), None);
    assert_eq!((peer.table.instances().count(), peer.table.to_saved(peer.now, wall)), (1, saved));
}

#[test]
fn empty_id_does_not_name_the_node() {
    let mut peer = Peer::new();
    let drained = peer.table.set_drain(&id(""), Some(String::new()), None);
    assert_eq!(drained, Err(RegistrationError::UnknownInstance(String::new())));
    assert!(peer.table.node_drain().is_none());
}

#[test]
fn maintenance_of_a_deleted_instance_is_remembered_for_ten_minutes() {
    let web = declarations(&[(id("web"), json!({"service": "web"}))]);
    let mut peer = Peer::new();
    peer.table.declare(peer.now, &web).unwrap();
    for (reason, seconds, expected) in
        [(Some("disk"), 599, Some("disk")), (None, 0, None), (Some("disk"), 600, None)]
    {
        peer.table.set_drain(&id("web"), reason.map(str::to_owned), None).unwrap();
        peer.table.declare(peer.now, &Declarations::new()).unwrap();
        peer.wait(seconds);
        peer.table.declare(peer.now, &web).unwrap();
        assert_eq!(peer.table.registrations[&id("web")].drain_reason.as_deref(), expected);
    }
}

impl Peer {
    /// Attaches a healthy process to `web`, and returns the ID of its check.
    fn attach(&mut self, tag: &str) -> String {
        let checks = json!([{"ttl": "5s", "initial_health": "healthy"}]);
        let definition = from_value(json!({"service": "web", "tags": [tag], "checks": checks})).unwrap();
        self.table.attach(self.now, &id("web"), definition).unwrap().0
    }

    fn decide_web(&mut self, result: Result<(), ServiceError>) {
        self.table.handle_decision(&id("web"), self.table.undecided[&id("web")].serial, result);
    }

    /// Returns the health of `web` after `time`, if it is still registered.
    fn web_after(&mut self, time: Duration) -> Option<Health> {
        self.now = self.now + time;
        self.table.poll(self.now);
        self.table.find(&id("web")).map(|it| it.instance().health)
    }
}

#[test]
fn containers_at_one_published_port_share_no_instance() {
    let mut peer = Peer::new();
    let mut attach = |address: [u8; 4]| {
        let mut definition: Definition =
            from_value(json!({"service": "web", "checks": [{"ttl": "5s"}]})).unwrap();
        definition.network = vec![address.into()];
        peer.table.attach(peer.now, &id("web"), definition).is_ok()
    };
    assert_eq!([[172, 17, 0, 2], [172, 17, 0, 2], [172, 17, 0, 3]].map(&mut attach), [true, true, false]);
}

#[test]
fn hung_process_leaves_a_shared_instance_healthy_and_a_crash_is_listed_for_ten_minutes() {
    let mut peer = Peer::new();
    let (hung, working) = (peer.attach("v1"), peer.attach("v1"));
    peer.web_after(Duration::from_secs(4));
    peer.report(Some(&working), Healthy).unwrap();
    assert_eq!(peer.web_after(Duration::from_secs(4)), Some(Healthy));
    peer.table.detach(peer.now, &id("web"), &working, Departure::Crash).unwrap();
    assert_eq!(peer.web_after(Duration::from_hours(1)), Some(Unhealthy), "the hung process still runs");
    peer.table.detach(peer.now, &id("web"), &hung, Departure::Crash).unwrap();
    assert!([Some(hung.as_str()), None].into_iter().all(|check| peer.report(check, Healthy).is_err()));
    assert!(peer.table.to_saved(peer.now, Timestamp::default()).is_empty());
    assert_eq!([599, 1].map(|seconds| peer.web_after(Duration::from_secs(seconds))), [Some(Unhealthy), None]);
}

#[test]
fn refusal_of_a_new_process_brings_back_only_those_that_run() {
    for has_ended in [false, true] {
        let mut peer = Peer::new();
        let old = peer.attach("v1");
        peer.decide_web(Ok(()));
        peer.attach("v2");
        if has_ended {
            peer.table.detach(peer.now, &id("web"), &old, Departure::Crash).unwrap();
        }
        peer.decide_web(Err(ServiceError::Limit("the catalog is full".to_owned())));
        let left = peer.table.find(&id("web")).map(|it| (it.definition.tags.concat(), it.checks.len()));
        assert_eq!(left, (!has_ended).then(|| ("v1".to_owned(), 1)));
    }
}

#[test]
fn ended_drain_does_not_return_with_a_later_process() {
    let mut peer = Peer::new();
    let first = peer.attach("v1");
    peer.table.set_drain(&id("web"), Some(String::new()), None).unwrap();
    peer.table.detach(peer.now, &id("web"), &first, Departure::Orderly).unwrap();
    let second = peer.attach("v1");
    peer.table.set_drain(&id("web"), None, None).unwrap();
    peer.table.detach(peer.now, &id("web"), &second, Departure::Crash).unwrap();
    peer.table.deregister(&id("web")).unwrap();
    peer.attach("v1");
    assert_eq!(peer.table.find(&id("web")).unwrap().drain_reason, None);
}
