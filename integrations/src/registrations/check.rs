//! One check of a registered instance: its validated definition and its last result.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::limits::{CHECK_BYTES_MAX, CHECK_HEADERS_MAX, CHECK_OUTPUT_BYTES_MAX};
use coterie_common::{Health, Instant, Timestamp, health_reason};
use coterie_supervision::{FailureKind, HttpRequest, NetworkCheck, Schedule, Target, TlsOptions};

use super::definition::{CheckDefinition, Definition, Time};
use super::file::SavedReport;

/// The range of all durations of a check. The minimum bounds the load of a peer's probes.
const TIME_RANGE: RangeInclusive<Duration> =
    Duration::from_millis(100)..=Duration::from_secs(365 * 24 * 3_600);

/// The range of `rise`, `fall` and `degraded_fall`.
const COUNT_RANGE: RangeInclusive<u32> = 1..=100_000;

/// The number of bytes of a report's output that the file keeps.
const SAVED_OUTPUT_BYTES_MAX: usize = 1 << 10;

/// The defaults of a probe. They equal those of `--health-check`.
const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(1);
const RISE: u32 = 2;
const FALL: u32 = 2;

/// The reason of an instance whose last attached process has crashed.
const PROCESS_ENDED: &str = "its process has ended";

/// A check that the peer runs itself.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Probe {
    pub(super) target: Target,
    pub(super) schedule: Schedule,
}

/// Why a check has its health. Unlike the output, it quotes nothing from the service, so all teams may read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    NoResult,
    /// No probe has connected yet, so the program may still be starting.
    Starting,
    Probe(FailureKind),
    /// A program's report, or a probe that has passed.
    Report,
    Expired,
    /// The last attached process has ended without detaching.
    Ended,
}

/// What a probe or a report has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CheckResult {
    pub(super) health: Health,
    /// The health without a hold for flapping.
    pub(super) measured: Health,
    /// Whether the probe or report has failed. A check that passes can still be held unhealthy.
    pub(super) has_failed: bool,
    pub(super) output: String,
    pub(super) cause: Cause,
    /// The hold for flapping that begins with this result.
    pub(super) hold: Duration,
}

impl CheckResult {
    pub(super) fn new(health: Health, output: impl Into<String>) -> Self {
        CheckResult {
            health,
            measured: health,
            has_failed: health == Health::Unhealthy,
            output: output.into(),
            cause: Cause::Report,
            hold: Duration::ZERO,
        }
    }
}

/// A check and its last result.
#[derive(Clone, Debug)]
pub(crate) struct Check {
    pub(crate) definition: Arc<CheckDefinition>,
    pub(crate) health: Health,
    /// The health without a hold for flapping. A hold only keeps traffic away, so it must not make a supervisor restart
    /// the service.
    pub(crate) measured: Health,
    /// The text of the last result.
    pub(crate) output: String,
    /// The cause of the last change of `health`. Later results leave it alone, so they cause no update.
    cause: Cause,
    /// The hold for flapping that began with the last result.
    pub(super) hold: Duration,
    /// `None` for a TTL check.
    pub(super) probe: Option<Arc<Probe>>,
    /// Identifies the task that runs `probe`. A changed probe gets a new number.
    pub(super) serial: u64,
    registered_at: Instant,
    /// When the last report or the initial health runs out. It is `Instant::NEVER` for a probe.
    expires_at: Instant,
    /// The time from which `deregister_after` counts, if the check is failing. A new TTL check is failing until its first report.
    failing_since: Option<Instant>,
    /// Whether the file keeps the last report over a restart.
    pub(super) is_report_saved: bool,
    /// The instance as a process has defined it, if this is the check of an attached process.
    pub(super) attached_as: Option<Arc<Definition>>,
}

impl Check {
    /// Validates a definition that has an ID.
    pub(super) fn new(mut definition: CheckDefinition, serial: u64, now: Instant) -> Result<Self, String> {
        let invalid = |error| format!("check {:?}: {error}", definition.id);
        // These limits protect the peer from its clients. The options have their own.
        if !definition.is_configured {
            check_size(&definition)?;
            check_ranges(&definition).map_err(invalid)?;
        }
        let probe = parse_probe(&definition).map_err(invalid)?;
        let health = definition.initial_health.take().unwrap_or(Health::Unhealthy);
        definition.is_consul_request = false;
        Ok(Check {
            health,
            measured: health,
            failing_since: (definition.ttl.is_some() && health == Health::Unhealthy).then_some(now),
            expires_at: definition.ttl.map_or(Instant::NEVER, |Time(ttl)| now + ttl),
            definition: Arc::new(definition),
            output: String::new(),
            cause: Cause::NoResult,
            hold: Duration::ZERO,
            probe: probe.map(Arc::new),
            serial,
            registered_at: now,
            is_report_saved: false,
            attached_as: None,
        })
    }

    pub(crate) fn id(&self) -> &str {
        &self.definition.id
    }

    /// Returns `ttl`, `http`, `tcp`, `grpc`, `script` or `command`.
    pub(crate) fn kind(&self) -> &'static str {
        match &*self.definition {
            CheckDefinition { http: Some(_), .. } => "http",
            CheckDefinition { tcp: Some(_), .. } => "tcp",
            CheckDefinition { grpc: Some(_), .. } => "grpc",
            CheckDefinition { ttl: Some(_), .. } => "ttl",
            CheckDefinition { command: Some(_), .. } => "command",
            CheckDefinition { .. } => "script",
        }
    }

    /// Returns whether a probe or a report has given a result.
    pub(super) fn has_result(&self) -> bool {
        self.cause != Cause::NoResult
    }

    /// Returns the reason of an instance that is not healthy because of this check.
    pub(super) fn reason(&self) -> String {
        let result = match self.cause {
            Cause::NoResult => "no result yet".to_owned(),
            Cause::Starting => FailureKind::NoConnection.to_string(),
            Cause::Probe(kind) => kind.to_string(),
            Cause::Report => format!("reported {}", self.health),
            Cause::Expired => "no report in time".to_owned(),
            Cause::Ended => return PROCESS_ENDED.to_owned(),
        };
        // Some programs name a check after its URL or its command, which can hold a credential.
        let is_plain = |name: &&str| {
            !name.is_empty()
                && !name.contains(" -")
                && name.chars().all(|it| it.is_alphanumeric() || " _-.:'".contains(it))
        };
        let name = Some(self.definition.name.as_str()).filter(|name| !name.contains(':'));
        let name = name.into_iter().chain([self.id()]).find(is_plain);
        // The ID of an option's check is generated, and says less than its kind.
        let name = name.filter(|_| !self.definition.is_configured);
        health_reason(&name.map_or_else(|| format!("{} check", self.kind()), str::to_owned), &result)
    }

    /// Takes the result of the check that this one replaces, if both test the same target.
    ///
    /// The time until deregistration starts again, because a program that registers has probably just restarted.
    pub(super) fn continue_from(&mut self, old: &Check) {
        let (own, other) = (&self.definition, &old.definition);
        if own.http == other.http
            && own.tcp == other.tcp
            && own.grpc == other.grpc
            && own.script == other.script
        {
            self.failing_since = old.failing_since.map(|since| since.max(self.registered_at));
            (self.health, self.measured, self.cause) = (old.health, old.measured, old.cause);
            self.output.clone_from(&old.output);
            if let Some((Time(ttl), Time(old_ttl))) = own.ttl.zip(other.ttl) {
                self.expires_at = Instant::START + (old.expires_at + ttl).since(Instant::START + old_ttl);
            }
            self.is_report_saved = old.is_report_saved;
            if self.probe == old.probe {
                self.serial = old.serial;
            }
        }
    }

    pub(super) fn restart_ttl(&mut self, now: Instant) {
        self.expires_at = self.definition.ttl.map_or(Instant::NEVER, |Time(ttl)| now + ttl);
    }

    /// Records a result. A long output is cut off.
    pub(super) fn set_result(&mut self, now: Instant, result: &CheckResult) {
        let CheckResult { health, measured, has_failed, output, cause, hold } = result;
        if matches!(self.cause, Cause::NoResult | Cause::Starting) {
            self.cause =
                if *cause == Cause::Probe(FailureKind::NoConnection) { Cause::Starting } else { *cause };
        } else if *health != self.health {
            self.cause = *cause;
        }
        let since = self.failing_since.unwrap_or(now).min(now);
        self.failing_since = (*has_failed && *health == Health::Unhealthy).then_some(since);
        (self.health, self.measured, self.hold) = (*health, *measured, *hold);
        output[..output.floor_char_boundary(CHECK_OUTPUT_BYTES_MAX)].clone_into(&mut self.output);
        self.restart_ttl(now);
    }

    /// Fails the check of a process that has crashed. It deregisters the instance after `listed_for`.
    pub(super) fn end(&mut self, now: Instant, listed_for: Duration) {
        self.set_result(now, &CheckResult::new(Health::Unhealthy, PROCESS_ENDED));
        (self.cause, self.failing_since, self.attached_as) = (Cause::Ended, Some(now), None);
        Arc::make_mut(&mut self.definition).deregister_after = Some(Time(listed_for));
    }

    /// Returns whether this is the check of a process that has crashed.
    pub(super) fn has_ended(&self) -> bool {
        self.cause == Cause::Ended
    }

    /// Fails a TTL check whose last report is too old.
    pub(super) fn poll_ttl(&mut self, now: Instant) {
        if let Some(ttl) = self.definition.ttl.filter(|_| now >= self.ttl_deadline()) {
            let output = format!("no report within {}", String::from(ttl));
            self.set_result(
                now,
                &CheckResult { cause: Cause::Expired, ..CheckResult::new(Health::Unhealthy, output) },
            );
            self.is_report_saved = false;
        }
    }

    /// Returns the last report as the file keeps it. `wall` is the system's time at `now`.
    pub(super) fn saved_report(&self, now: Instant, wall: Timestamp) -> Option<SavedReport> {
        self.is_report_saved.then(|| SavedReport {
            health: self.health,
            output: self.output[..self.output.floor_char_boundary(SAVED_OUTPUT_BYTES_MAX)].to_owned(),
            expires_at: wall.after(self.expires_at.since(now)),
        })
    }

    /// Continues a check after a restart, with the report from the file unless that has expired.
    ///
    /// A report lasts at most one TTL, even if the clock was set back. Without one, the program has one TTL to report.
    pub(super) fn restore(&mut self, now: Instant, wall: Timestamp, report: Option<&SavedReport>) {
        let Some(Time(ttl)) = self.definition.ttl else { return };
        self.failing_since = Some(now + ttl);
        if let Some(report) = report.filter(|report| report.expires_at > wall) {
            self.set_result(now, &CheckResult::new(report.health, report.output.as_str()));
            (self.expires_at, self.is_report_saved) = (now + report.expires_at.since(wall).min(ttl), true);
        }
    }

    /// Returns when the last report runs out.
    pub(super) fn ttl_deadline(&self) -> Instant {
        if self.health == Health::Unhealthy { Instant::NEVER } else { self.expires_at }
    }

    /// Returns when this check's failure deregisters the instance.
    pub(super) fn deregistration_deadline(&self) -> Instant {
        let failing = self.failing_since.zip(self.definition.deregister_after);
        failing.map_or(Instant::NEVER, |(since, Time(time))| since + time)
    }
}

/// Checks a definition that has an ID.
#[cfg(feature = "consul")]
pub(crate) fn validate(definition: &CheckDefinition) -> Result<(), String> {
    Check::new(definition.clone(), 0, Instant::START).map(drop)
}

fn check_size(definition: &CheckDefinition) -> Result<(), String> {
    let bytes = serde_json::to_vec(definition).map_or(0, |json| json.len())
        + definition.script.iter().map(String::len).sum::<usize>();
    if bytes > CHECK_BYTES_MAX {
        Err(format!("a check takes {bytes} bytes as JSON; the limit is {CHECK_BYTES_MAX}"))
    } else if definition.headers.len() > CHECK_HEADERS_MAX {
        Err(format!("a check has {} headers; the limit is {CHECK_HEADERS_MAX}", definition.headers.len()))
    } else if definition.id.contains(char::is_control) {
        Err(format!("the ID of check {:?} contains a control character", definition.id))
    } else {
        Ok(())
    }
}

/// Validates the options, and returns the probe unless it is a TTL check.
fn parse_probe(check: &CheckDefinition) -> Result<Option<Probe>, String> {
    let fall = check.fall.unwrap_or(FALL);
    let schedule = Schedule {
        interval: check.interval.map_or(INTERVAL, |time| time.0),
        timeout: check.timeout.map_or(TIMEOUT, |time| time.0),
        rise: check.rise.unwrap_or(RISE),
        fall,
        degraded_fall: check.degraded_fall.unwrap_or(fall),
    };
    Ok(parse_target(check)?.map(|target| Probe { target, schedule }))
}

/// Validates the options, and returns what the check tests unless it is a TTL check.
pub(super) fn parse_target(check: &CheckDefinition) -> Result<Option<Target>, String> {
    let tls = TlsOptions { is_verified: !check.tls_skip_verify, server_name: check.tls_server_name.clone() };
    let network = match (check.ttl, &check.http, &check.tcp, &check.grpc) {
        (Some(_), None, None, None) => None,
        (None, None, None, None) if !check.script.is_empty() || check.command.is_some() => None,
        (None, Some(url), None, None) => {
            let request = HttpRequest {
                method: check.method.clone().unwrap_or_else(|| "GET".to_owned()),
                headers: check.headers.clone().into_iter().collect(),
                body: check.body.clone(),
                follows_redirects: check.follow_redirects,
            };
            Some(NetworkCheck::http(url, request, tls)?)
        }
        (None, None, None, Some(target)) => Some(NetworkCheck::grpc(target, check.tls.then_some(tls))?),
        (None, None, Some(address), None) => Some(NetworkCheck::tcp(address, check.tls.then_some(tls))?),
        _ => return Err("a check needs exactly one of ttl, http, tcp and grpc".to_owned()),
    };
    check_options_apply(check)?;
    let script = (!check.script.is_empty()).then(|| Target::Script(check.script.clone()));
    Ok(network.map(Box::new).map(Target::Network).or(script).or(check.command.clone().map(Target::Command)))
}

fn check_ranges(check: &CheckDefinition) -> Result<(), String> {
    for (name, time) in [
        ("ttl", check.ttl),
        ("interval", check.interval),
        ("timeout", check.timeout),
        ("deregister_after", check.deregister_after),
    ] {
        if let Some(time) = time.filter(|time| !TIME_RANGE.contains(&time.0)) {
            return Err(format!("{name} is {}; use 100ms to 365 days", String::from(time)));
        }
    }
    for (name, count) in [("rise", check.rise), ("fall", check.fall), ("degraded_fall", check.degraded_fall)]
    {
        if let Some(count) = count.filter(|count| !COUNT_RANGE.contains(count)) {
            return Err(format!("{name} is {count}; use {} to {}", COUNT_RANGE.start(), COUNT_RANGE.end()));
        }
    }
    Ok(())
}

/// Rejects an option that has no meaning for the kind of the check.
fn check_options_apply(check: &CheckDefinition) -> Result<(), String> {
    let probe = (check.ttl.is_none(), "an http, tcp or grpc check");
    let http = (check.http.is_some(), "an http check");
    let tls = (check.http.is_some() || check.tls, "an http check, or a tcp or grpc check with tls");
    for (name, is_given, (applies, kinds)) in [
        ("interval", check.interval.is_some(), probe),
        ("timeout", check.timeout.is_some(), probe),
        ("rise", check.rise.is_some(), probe),
        ("fall", check.fall.is_some(), probe),
        ("degraded_fall", check.degraded_fall.is_some(), probe),
        ("method", check.method.is_some(), http),
        ("headers", !check.headers.is_empty(), http),
        ("body", !check.body.is_empty(), http),
        ("follow_redirects", check.follow_redirects, http),
        ("tls", check.tls, (check.tcp.is_some() || check.grpc.is_some(), "a tcp or grpc check")),
        ("tls_skip_verify", check.tls_skip_verify, tls),
        ("tls_server_name", check.tls_server_name.is_some(), tls),
    ] {
        if is_given && !applies {
            return Err(format!("{name} applies only to {kinds}"));
        }
    }
    Ok(())
}
