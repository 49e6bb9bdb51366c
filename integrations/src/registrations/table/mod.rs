//! The registrations of a peer. The caller passes the time, and nothing here waits.
//!
//! Every change goes through `put`, which publishes an instance only if it differs from the last one.
//! `declared` applies the files of `--services-dir`, and `saved` converts from and to the registrations file.
//! `configured` holds the instances of `--service`, and `events` logs the results of all checks.
//! `attached` has the instances that end with their processes.

mod attached;
mod configured;
mod declared;
mod events;
mod saved;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::limits::{CHECKS_PER_MEMBER_MAX, DRAIN_REASON_BYTES_MAX};
use coterie_common::{EventLine, Health, Instant, ServiceError, ServiceInstance};
use tokio::sync::watch;

use super::InstanceHost;
use super::check::{Check, CheckResult};
use super::definition::{CheckDefinition, Definition, Time};
use super::error::RegistrationError::{
    self, Invalid, NotAllowed, Refused, Stopping, UnknownCheck, UnknownInstance,
};
use super::file::SavedInstance;
use super::id::RegistrationId::{self, Instance, Node};
use super::unlogged::UnloggedEvents;
pub(crate) use attached::Departure;
use configured::Configured;
pub use configured::ConfiguredService;
use declared::FormerDrains;

/// The longest time for which the file may lack a report that changes no health. Such reports share one write.
const REPORT_SAVE_DELAY_MAX: Duration = Duration::from_secs(5);

/// The seeds' decision about a registration, or `None` while it is open.
pub(super) type Decision = Option<Result<(), RegistrationError>>;

/// What a registration does with the checks that the instance has and the new definition lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OtherChecks {
    Remove,
    Keep,
}

/// The cause of a deregistration.
#[derive(Clone, Copy, Debug)]
enum Removal {
    Request,
    Failing,
    File,
    Refused,
    Replaced,
}

/// A program's report for a TTL check.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Report<'a> {
    /// The ID of the check, or `None` for the instance's only TTL check.
    pub(crate) check: Option<&'a str>,
    pub(crate) health: Health,
    pub(crate) output: &'a str,
    /// Whether the report outlasts a restart of the peer, as on Consul's port.
    pub(crate) is_saved: bool,
}

/// A registered instance.
#[derive(Clone, Debug, Default)]
pub(crate) struct Registration {
    pub(crate) id: RegistrationId,
    /// The definition, without its checks.
    pub(crate) definition: Arc<Definition>,
    pub(crate) checks: Vec<Check>,
    /// The reason for the instance's maintenance mode, which may be empty. `None` outside that mode.
    pub(crate) drain_reason: Option<String>,
    /// Whether a file of `--services-dir` defines the instance.
    is_declared: bool,
    /// The worst health among the checks of the node.
    node_health: Health,
    /// The reason that the instance shows while it is not healthy.
    reason: Option<String>,
}

impl Registration {
    /// Returns the instance that the peer publishes.
    pub(crate) fn instance(&self) -> ServiceInstance {
        let mut instance =
            self.definition.to_instance(self.id.as_str(), self.own_health().max(self.node_health));
        instance.is_draining = self.drain_reason.is_some();
        instance.reason.clone_from(&self.reason);
        instance
    }

    pub(super) fn own_health(&self) -> Health {
        self.deciding_checks().map(|check| check.health).max().unwrap_or(Health::Healthy)
    }

    fn check(&self, id: &str) -> Option<&Check> {
        self.checks.iter().find(|check| check.id() == id)
    }

    pub(super) fn check_with_alias(&self, alias: &str) -> Option<&Check> {
        self.checks.iter().find(|check| check.definition.alias.as_deref() == Some(alias))
    }

    fn has_definitions_of(&self, other: &Registration) -> bool {
        let theirs = other.checks.iter().map(|check| &check.definition);
        self.definition == other.definition && self.checks.iter().map(|check| &check.definition).eq(theirs)
    }

    fn event(&self, name: &'static str) -> EventLine {
        EventLine::new(name)
            .with("instance", self.id.as_str())
            .with("service", self.definition.service.as_str())
    }
}

/// A registration about which the seeds have not decided.
#[derive(Debug)]
pub(super) struct Undecided {
    /// Identifies the task that waits for the decision.
    pub(super) serial: u64,
    /// The registration to which a refusal returns.
    fallback: Option<Registration>,
    decision: watch::Sender<Decision>,
}

/// All registrations of a peer.
#[derive(Debug)]
pub(super) struct Table {
    host: Arc<dyn InstanceHost>,
    pub(super) registrations: BTreeMap<RegistrationId, Registration>,
    /// The instances of `--service`.
    configured: BTreeMap<RegistrationId, Configured>,
    /// Whether the checks of `--service` have ended.
    are_services_frozen: bool,
    /// The next deadline of each registration, with its ID.
    deadlines: BTreeSet<(Instant, RegistrationId)>,
    /// The owner of each check, by the ID of the check.
    pub(super) owners: BTreeMap<String, RegistrationId>,
    pub(super) undecided: BTreeMap<RegistrationId, Undecided>,
    /// The saved registrations that conflicted with `--services-dir` at the start, each with the cause.
    pub(super) deferred: BTreeMap<RegistrationId, (SavedInstance, String)>,
    /// The maintenance modes of the instances whose files or processes are gone.
    former_drains: FormerDrains,
    /// Whether the node's persistent drain also pauses the campaigns.
    pub(super) drain_resigns: bool,
    /// The number of changes that concern the file.
    pub(super) revision: u64,
    /// When the reports that the file lacks must be written.
    save_reports_at: Instant,
    /// The lines that the driver has not logged yet.
    pub(super) events: UnloggedEvents,
    /// The number of registrations that the seeds have refused.
    pub(super) refused: u64,
    /// The number of instances that a failing check has deregistered.
    pub(super) expired: u64,
    last_serial: u64,
    is_stopped: bool,
}

impl Table {
    pub(super) fn new(host: Arc<dyn InstanceHost>) -> Self {
        Table {
            host,
            registrations: BTreeMap::new(),
            configured: BTreeMap::new(),
            are_services_frozen: false,
            deadlines: BTreeSet::new(),
            owners: BTreeMap::new(),
            undecided: BTreeMap::new(),
            deferred: BTreeMap::new(),
            former_drains: FormerDrains::default(),
            drain_resigns: false,
            revision: 0,
            save_reports_at: Instant::NEVER,
            events: UnloggedEvents::default(),
            refused: 0,
            expired: 0,
            last_serial: 0,
            is_stopped: false,
        }
    }

    // ---- requests ----

    /// Adds or replaces an instance. It keeps its maintenance mode, and the results of the checks that stay.
    pub(super) fn register(
        &mut self,
        now: Instant,
        id: &RegistrationId,
        definition: Definition,
        others: OtherChecks,
    ) -> Result<watch::Receiver<Decision>, RegistrationError> {
        if id.as_str().is_empty() {
            return Err(Invalid("an instance needs an ID".to_owned()));
        }
        self.check_is_not_declared(id)?;
        self.check_is_not_attached(id)?;
        let new = self.build(now, id, definition, |_| others == OtherChecks::Keep)?;
        self.propose(id, new)
    }

    /// Publishes a new definition, which the seeds may refuse.
    fn propose(
        &mut self,
        id: &RegistrationId,
        new: Registration,
    ) -> Result<watch::Receiver<Decision>, RegistrationError> {
        let old = self.registrations.get(id).cloned();
        self.check_among_others(&new)?;
        self.put(id, Some(new))?;
        let serial = self.next_serial();
        let first = || Undecided { serial, fallback: old, decision: watch::Sender::new(None) };
        let undecided = self.undecided.entry(id.clone()).or_insert_with(first);
        undecided.serial = serial;
        Ok(undecided.decision.subscribe())
    }

    pub(super) fn deregister(&mut self, id: &RegistrationId) -> Result<(), RegistrationError> {
        if self.deferred.remove(id).is_some() {
            self.revision += 1;
            return Ok(());
        }
        self.get(id)?;
        self.check_is_not_declared(id)?;
        self.check_is_not_attached(id)?;
        self.remove(id, Removal::Request)
    }

    /// Adds or replaces one check of an instance.
    #[cfg_attr(not(any(test, feature = "consul")), expect(dead_code, reason = "the native API replaces all"))]
    pub(super) fn add_check(
        &mut self,
        now: Instant,
        id: &RegistrationId,
        mut check: CheckDefinition,
    ) -> Result<(), RegistrationError> {
        self.check_is_not_attached(id)?;
        let mut new = self.get(id)?;
        new.check_is_not_declared(&check.id)?;
        if check.ttl.is_none() {
            check.initial_health.get_or_insert(new.own_health());
        }
        self.merge_checks(now, &mut new, vec![check])?;
        self.check_among_others(&new)?;
        self.put(id, Some(new))
    }

    /// Removes one check of an instance.
    #[cfg_attr(not(any(test, feature = "consul")), expect(dead_code, reason = "the native API replaces all"))]
    pub(super) fn remove_check(&mut self, id: &RegistrationId, check: &str) -> Result<(), RegistrationError> {
        self.check_is_not_attached(id)?;
        let mut new = self.get(id)?;
        new.check_is_not_declared(check)?;
        new.checks.retain(|it| it.id() != check);
        self.put(id, Some(new))
    }

    /// Starts an instance's maintenance mode, or ends it if `reason` is `None`.
    pub(super) fn set_drain(
        &mut self,
        id: &RegistrationId,
        reason: Option<String>,
        claim: Option<&str>,
    ) -> Result<(), RegistrationError> {
        let old = self.get(id)?;
        reason.as_deref().map(check_drain_reason).transpose()?;
        self.former_drains.forget(id);
        self.put_with_claim(id, Some(Registration { drain_reason: reason, ..old }), claim)
    }

    /// Starts or ends the node's persistent drain. A drain that `resigns` does so until it ends.
    pub(super) fn set_node_drain(
        &mut self,
        reason: Option<String>,
        resigns: bool,
    ) -> Result<(), RegistrationError> {
        let resigns = reason.is_some() && (resigns || self.drain_resigns);
        // A repeated request without a reason keeps the first one.
        let kept = self.node_drain().filter(|_| reason.as_deref() == Some("")).map(str::to_owned);
        self.set_drain(&Node, kept.or(reason), None)?;
        if std::mem::replace(&mut self.drain_resigns, resigns) != resigns {
            self.revision += 1;
        }
        Ok(())
    }

    /// Records a report. Returns whether it has changed the health of the instance or the node.
    pub(super) fn report(
        &mut self,
        now: Instant,
        id: &RegistrationId,
        report: Report<'_>,
    ) -> Result<bool, RegistrationError> {
        let Report { check, health, output, is_saved } = report;
        let mut new = self.get(id)?;
        let before = new.own_health();
        let alias = check.filter(|id| new.check(id).is_none_or(|it| it.probe.is_some()));
        let aliased = alias.and_then(|alias| new.check_with_alias(alias)).map(|it| it.id().to_owned());
        let check = aliased.as_deref().or(check);
        // An attached process names its check, so that no other program reports for it. A late report revives no process.
        let is_meant =
            |it: &Check| !it.has_ended() && check.map_or(it.attached_as.is_none(), |id| it.id() == id);
        let mut matching = new.checks.iter_mut().filter(|it| it.probe.is_none() && is_meant(it));
        match (matching.next(), matching.next(), check) {
            (Some(found), None, _) => {
                if is_saved != found.is_report_saved || (is_saved && health != found.health) {
                    self.revision += 1;
                } else {
                    self.save_reports_at = self.save_reports_at.min(save_deadline(found, now));
                }
                found.set_result(now, &CheckResult::new(health, output));
                found.is_report_saved = is_saved;
            }
            (Some(_), Some(_), _) => {
                return Err(Invalid(format!("{id} has several TTL checks; name one with ?check=ID")));
            }
            (None, _, Some(check)) => {
                return Err(UnknownCheck(format!("{id} has no TTL check {check:?}")));
            }
            (None, _, None) => return Err(UnknownCheck(format!("{id} has no TTL check"))),
        }
        let is_changed = new.own_health() != before;
        self.put_health(id, new);
        if self.is_stopped { Err(Stopping) } else { Ok(is_changed) }
    }

    /// Marks every instance unhealthy, and rejects all further changes. The file keeps the registrations.
    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
        for (id, registration) in self.registrations.iter().filter(|(id, _)| !id.is_node()) {
            // This fails only if the peer has stopped.
            let _ = self.host.set_instance(id.as_str(), Some(stopped(registration.instance())), None);
        }
    }

    // ---- inputs from the driver ----

    /// Records the result of the probe with `serial`, unless that probe was replaced. If it `logs_failure`, the
    /// result is a failure that the log lacks.
    pub(super) fn handle_probe(
        &mut self,
        now: Instant,
        id: &RegistrationId,
        serial: u64,
        result: &CheckResult,
        logs_failure: bool,
    ) {
        let Some(mut new) = self.find(id).cloned() else { return };
        let Some(index) = new.checks.iter().position(|check| check.serial == serial) else { return };
        let was_unhealthy = new.checks[index].health == Health::Unhealthy;
        new.checks[index].set_result(now, result);
        // The first failure of a probe that has started healthy is a change, which has its own events.
        if logs_failure && !self.is_stopped && (was_unhealthy || result.health != Health::Unhealthy) {
            self.events.push(events::failure(&new, &new.checks[index]));
        }
        if self.configured.contains_key(id) {
            self.put_configured(new);
        } else {
            self.put_health(id, new);
        }
    }

    /// Handles the seeds' decision about the registration with `serial`. A refusal rolls it back.
    pub(super) fn handle_decision(
        &mut self,
        id: &RegistrationId,
        serial: u64,
        result: Result<(), ServiceError>,
    ) {
        if self.undecided.get(id).is_none_or(|it| it.serial != serial) {
            return;
        }
        let Some(Undecided { fallback, decision, .. }) = self.undecided.remove(id) else { return };
        let result = result.map_err(RegistrationError::from);
        if let Some(current) = self.registrations.get(id).cloned()
            && let Err(Refused(reason) | NotAllowed(reason) | Invalid(reason)) = &result
        {
            self.refused += 1;
            self.events.push(current.event("INSTANCE_REFUSED").with("reason", reason.as_str()));
            self.roll_back(&current, fallback);
        }
        decision.send_replace(Some(result));
    }

    fn roll_back(&mut self, current: &Registration, fallback: Option<Registration>) {
        if let Some(mut old) = fallback {
            old.drain_reason.clone_from(&current.drain_reason);
            for check in &mut old.checks {
                if let Some(newer) = current.check(check.id()) {
                    check.continue_from(newer);
                }
            }
            // Other instances may have taken the capacity or the IDs of the checks since.
            if self.check_among_others(&old).and_then(|()| self.put(&current.id, Some(old))).is_ok() {
                return;
            }
        }
        let _ = self.remove(&current.id, Removal::Refused);
    }

    /// Fails the TTL checks that have run out, and deregisters the instances that have failed for too long.
    pub(super) fn poll(&mut self, now: Instant) {
        if now >= self.save_reports_at {
            self.save_reports();
        }
        let due = self.deadlines.iter().take_while(|(deadline, _)| now >= *deadline);
        let due = due.filter_map(|(_, id)| self.registrations.get(id));
        for mut registration in due.cloned().collect::<Vec<_>>() {
            let id = registration.id.clone();
            if registration.checks.iter().any(|check| now >= check.deregistration_deadline()) {
                if self.remove(&id, Removal::Failing).is_ok() {
                    self.expired += 1;
                }
            } else {
                registration.checks.iter_mut().for_each(|check| check.poll_ttl(now));
                self.put_health(&id, registration);
            }
        }
    }

    /// Makes a write due if the file lacks a report.
    pub(super) fn save_reports(&mut self) {
        if self.save_reports_at != Instant::NEVER {
            self.save_reports_at = Instant::NEVER;
            self.revision += 1;
        }
    }

    /// Returns when `poll` is next due.
    pub(super) fn deadline(&self) -> Instant {
        let first = self.deadlines.first().map(|(deadline, _)| *deadline);
        if self.is_stopped {
            Instant::NEVER
        } else {
            first.unwrap_or(Instant::NEVER).min(self.save_reports_at)
        }
    }

    /// Returns a value that changes whenever the probes or the undecided registrations do, but not with any health.
    pub(super) fn tasks_version(&self) -> (u64, u64, usize) {
        (self.revision, self.last_serial, self.undecided.len())
    }

    /// Returns the registrations of instances, ordered by ID.
    pub(super) fn instances(&self) -> impl Iterator<Item = &Registration> {
        self.registrations.values().filter(|it| !it.id.is_node())
    }

    /// Returns a registration, or an instance of `--service`.
    pub(super) fn find(&self, id: &RegistrationId) -> Option<&Registration> {
        self.registrations.get(id).or_else(|| Some(&self.configured.get(id)?.registration))
    }

    /// Returns the reason of the node's drain, if it has one that outlasts a restart.
    pub(super) fn node_drain(&self) -> Option<&str> {
        self.registrations.get(&Node)?.drain_reason.as_deref()
    }

    // ---- helpers ----

    /// Returns a copy of a registration. That of the node always exists.
    fn get(&self, id: &RegistrationId) -> Result<Registration, RegistrationError> {
        self.check_is_not_configured(id)?;
        let found = self.registrations.get(id).cloned().or_else(|| id.is_node().then(Registration::default));
        found.ok_or_else(|| UnknownInstance(id.as_str().to_owned()))
    }

    /// Fails if `id` belongs to the peer's command line.
    fn check_is_not_configured(&self, id: &RegistrationId) -> Result<(), RegistrationError> {
        if !self.registrations.contains_key(id)
            && let Instance(id) = id
            && (self.host.advertisement().services.contains_key(id) || self.host.instances().contains_key(id))
        {
            return Err(Refused(format!(
                "the ID {id:?} belongs to --service of this peer; use another ID, or change that option"
            )));
        }
        Ok(())
    }

    fn next_serial(&mut self) -> u64 {
        self.last_serial += 1;
        self.last_serial
    }

    /// Validates a definition, and returns the registration that results. `keeps` decides about each present check that the
    /// definition lacks.
    fn build(
        &mut self,
        now: Instant,
        id: &RegistrationId,
        mut definition: Definition,
        keeps: impl Fn(&Check) -> bool,
    ) -> Result<Registration, RegistrationError> {
        if let Instance(id) = id {
            // The weight of a healthy instance is the one that can be invalid.
            definition.to_instance(id, Health::Healthy).check_for_catalog()?;
        }
        self.check_is_not_configured(id)?;
        let mut checks = std::mem::take(&mut definition.checks);
        for (position, check) in (1..).zip(&mut checks).filter(|(_, check)| check.id.is_empty()) {
            check.id = format!("{}:{position}", id.as_str());
        }
        let old = self.registrations.get(id);
        let mut kept = old.map_or_default(|old| old.checks.clone());
        // At another address or port, the last report came from another process.
        let has_moved = old.is_some_and(|old| {
            old.definition.port != definition.port || old.definition.address != definition.address
        });
        // An added probe counts from its first result, so that an edit withdraws no working instance.
        if let Some(old) = old.filter(|_| !has_moved) {
            for probe in checks.iter_mut().filter(|check| check.ttl.is_none()) {
                probe.initial_health.get_or_insert(old.own_health());
            }
        }
        kept.retain(|old| {
            if checks.iter().any(|check| check.id == old.id()) {
                old.probe.is_some() || !has_moved
            } else {
                keeps(old)
            }
        });
        let drain_reason = old.and_then(|old| old.drain_reason.clone());
        let mut new = Registration {
            id: id.clone(),
            definition: Arc::new(definition),
            checks: kept,
            drain_reason,
            is_declared: false,
            node_health: Health::Healthy,
            reason: None,
        };
        self.merge_checks(now, &mut new, checks)?;
        Ok(new)
    }

    /// Adds `checks` to `registration`. Each replaces the check with its ID.
    fn merge_checks(
        &mut self,
        now: Instant,
        registration: &mut Registration,
        checks: Vec<CheckDefinition>,
    ) -> Result<(), RegistrationError> {
        check_count(checks.len())?;
        let mut given = BTreeSet::new();
        for mut definition in checks {
            // The node cannot be deregistered, and no program would register a declared instance again.
            let is_permanent =
                registration.id.is_node() || registration.is_declared || definition.is_declared;
            definition.deregister_after.take_if(|_| is_permanent);
            let is_consul_request = definition.is_consul_request;
            let mut check = Check::new(definition, self.next_serial(), now).map_err(Invalid)?;
            if !given.insert(check.id().to_owned()) {
                return Err(Invalid(format!("two checks have the ID {:?}", check.id())));
            }
            match registration.checks.iter_mut().find(|old| old.id() == check.id()) {
                Some(old) => {
                    check.continue_from(old);
                    if is_consul_request {
                        check.restart_ttl(now);
                        self.save_reports_at = self.save_reports_at.min(save_deadline(&check, now));
                    }
                    *old = check;
                }
                None => registration.checks.push(check),
            }
        }
        Ok(())
    }

    fn check_among_others(&self, registration: &Registration) -> Result<(), RegistrationError> {
        check_among(&self.registrations, registration)
    }

    fn remove(&mut self, id: &RegistrationId, removal: Removal) -> Result<(), RegistrationError> {
        let (cause, claim) = match removal {
            Removal::Request => ("request", "a client has deregistered it"),
            Removal::Failing => ("failing", "a check has failed for longer than its deregister_after"),
            Removal::File => ("file", "the services directory no longer defines it"),
            Removal::Refused => ("refused", "the seeds have refused its new definition"),
            Removal::Replaced => ("replaced", "its process has crashed, and a new instance replaces it"),
        };
        let event =
            self.registrations.get(id).map(|it| it.event("INSTANCE_DEREGISTERED").with("cause", cause));
        self.put_with_claim(id, None, Some(claim))?;
        self.undecided.remove(id);
        if let Some(event) = event {
            self.events.push(event);
        }
        Ok(())
    }

    fn node_health(&self) -> Health {
        self.registrations.get(&Node).map_or(Health::Healthy, Registration::own_health)
    }

    /// Returns the health and the reason of each check of the node that is not healthy.
    fn node_results(&self) -> Vec<(Health, String)> {
        let checks = self.registrations.get(&Node).into_iter().flat_map(|node| &node.checks);
        checks.filter(|it| it.health != Health::Healthy).map(|it| (it.health, it.reason())).collect()
    }

    /// Adds the node's health to `new`, and the reason.
    fn with_node(&self, mut new: Registration) -> Registration {
        new.node_health = self.node_health();
        let health = new.own_health().max(new.node_health);
        let of_node = self.registrations.get(&Node).into_iter().flat_map(|node| &node.checks);
        let published = self.registrations.get(&new.id).and_then(|old| old.reason.as_ref());
        new.reason = reason_among(new.deciding_checks().chain(of_node), health, published);
        new
    }

    /// Stores new results of an instance's checks.
    fn put_health(&mut self, id: &RegistrationId, new: Registration) {
        let new = self.with_node(new);
        // The weight of a degraded instance can take more bytes, and exceed the member's limit. The health matters more.
        if self.put(id, Some(new.clone())).is_err() && !self.is_stopped {
            let _ = self.host.set_instance(id.as_str(), Some(new.instance().with_weight(1)), None);
            self.store(id, Some(new));
        }
    }

    /// Publishes, logs and stores the new state of an instance. After an error, nothing has changed.
    fn put(&mut self, id: &RegistrationId, new: Option<Registration>) -> Result<(), RegistrationError> {
        self.put_with_claim(id, new, None)
    }

    /// Like `put`. `claim` is the cause that the history shows.
    fn put_with_claim(
        &mut self,
        id: &RegistrationId,
        new: Option<Registration>,
        claim: Option<&str>,
    ) -> Result<(), RegistrationError> {
        if self.is_stopped {
            return Err(Stopping);
        }
        let node_results = if id.is_node() { self.node_results() } else { Vec::new() };
        let new = new.map(|new| self.with_node(new));
        let old = self.registrations.get(id);
        let instance = new.as_ref().map(Registration::instance);
        if let Instance(id) = id
            && instance != old.map(Registration::instance)
        {
            self.host.set_instance(id, instance, claim)?;
        }
        let Some(new) = new else {
            self.revision += 1;
            self.store(id, None);
            return Ok(());
        };
        let is_redefined = old.is_none_or(|old| !old.has_definitions_of(&new));
        let is_drain_changed = old.and_then(|old| old.drain_reason.as_ref()) != new.drain_reason.as_ref();
        if is_redefined || is_drain_changed {
            self.revision += 1;
        }
        if is_redefined && !id.is_node() {
            self.events.push(new.event("INSTANCE_REGISTERED").with("checks", new.checks.len()));
        }
        if is_drain_changed && !id.is_node() {
            let event = new.event("INSTANCE_DRAINING").show("draining", new.drain_reason.is_some());
            self.events.push(event.with("reason", new.drain_reason.as_deref().unwrap_or_default()));
        }
        if let Some(old) = old {
            events::log_results(&mut self.events, old, &new);
        }
        self.store(id, Some(new));
        if id.is_node() && self.node_results() != node_results {
            for registration in self.instances().cloned().collect::<Vec<_>>() {
                self.put_health(&registration.id.clone(), registration);
            }
        }
        Ok(())
    }

    /// Replaces or removes a registration and its entries in the indexes.
    fn store(&mut self, id: &RegistrationId, new: Option<Registration>) {
        if let Some(old) = self.registrations.remove(id) {
            // A check may have moved to another instance.
            for check in &old.checks {
                if self.owners.get(check.id()).is_some_and(|owner| owner == id) {
                    self.owners.remove(check.id());
                }
            }
            self.deadlines.remove(&(deadline_of(&old), old.id));
        }
        if let Some(new) = new {
            self.deferred.remove(id);
            self.owners.extend(new.checks.iter().map(|check| (check.id().to_owned(), id.clone())));
            self.deadlines.insert((deadline_of(&new), id.clone()));
            self.registrations.insert(id.clone(), new);
        }
    }
}

/// Returns the reason of an instance with `checks` and `health`. The `published` one stays while it is that of a worst check.
fn reason_among<'a>(
    checks: impl IntoIterator<Item = &'a Check>,
    health: Health,
    published: Option<&String>,
) -> Option<String> {
    let worst = checks.into_iter().filter(|it| it.health == health && health != Health::Healthy);
    let reasons: Vec<String> = worst.map(Check::reason).collect();
    published.filter(|it| reasons.contains(it)).or(reasons.first()).cloned()
}

fn stopped(instance: ServiceInstance) -> ServiceInstance {
    let mut instance = instance.with_health(Health::Unhealthy);
    instance.reason.get_or_insert_with(|| "its peer is stopping".to_owned());
    instance
}

/// Checks the number and the IDs of the checks of `registration` against the others in `all`.
fn check_among(
    all: &BTreeMap<RegistrationId, Registration>,
    registration: &Registration,
) -> Result<(), RegistrationError> {
    let mut count = registration.checks.len();
    for other in all.values().filter(|other| other.id != registration.id) {
        count += other.checks.len();
        if let Some(taken) = other.checks.iter().find(|check| registration.check(check.id()).is_some()) {
            let (owner, id) = (&other.id, taken.id());
            return Err(Refused(format!("{owner} already has a check with the ID {id:?}; use another ID")));
        }
    }
    check_count(count)
}

/// Returns when the file must have a TTL of `check` that restarts at `now`.
fn save_deadline(check: &Check, now: Instant) -> Instant {
    let ttl = check.definition.ttl.filter(|_| check.is_report_saved);
    ttl.map_or(Instant::NEVER, |Time(ttl)| now + REPORT_SAVE_DELAY_MAX.min(ttl / 4))
}

fn deadline_of(registration: &Registration) -> Instant {
    let deadlines = registration.checks.iter().map(|it| it.ttl_deadline().min(it.deregistration_deadline()));
    deadlines.min().unwrap_or(Instant::NEVER)
}

fn check_count(count: usize) -> Result<(), RegistrationError> {
    if count > CHECKS_PER_MEMBER_MAX {
        return Err(Refused(format!(
            "this peer would have {count} checks; the limit is {CHECKS_PER_MEMBER_MAX}"
        )));
    }
    Ok(())
}

fn check_drain_reason(reason: &str) -> Result<(), RegistrationError> {
    match reason.len() {
        0..=DRAIN_REASON_BYTES_MAX => Ok(()),
        bytes => {
            Err(Invalid(format!("the reason takes {bytes} bytes; the limit is {DRAIN_REASON_BYTES_MAX}")))
        }
    }
}
