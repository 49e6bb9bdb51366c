//! The command-line options for services, their checks, and an operator's changes.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use clap::{Args, value_parser};
use coterie_common::base::limits::SERVICES_PER_MEMBER_MAX;
use coterie_common::check_instances;
use coterie_common::net::Failure;
use coterie_integrations::{ConfiguredService, ShortCheck, parse_check_time};
use coterie_supervision::Schedule;

use super::ServicePlan;
use super::declaration::{Declaration, Declarations, is_id, parse_declarations};
use crate::tokio_shell::node::ChangeSource;

/// The range of `--health-rise` and `--health-fall`.
const COUNT_RANGE: RangeInclusive<i64> = 1..=100;

/// Command-line options for the services of a peer.
#[derive(Args, Clone, Debug)]
pub(crate) struct ServiceArgs {
    /// Advertise a service at this port of the peer's IP address; repeatable or comma-separated [example: web:8000]
    ///
    /// Attributes may follow each NAME:PORT: `id=ID`, `address=HOST`, `weight=N`, and any number of `tag=TAG` and
    /// `meta.KEY=VALUE`, as in `web:8001,id=web-1,tag=canary,web:8002,id=web-2`. Write a comma in a value as `\,`. The
    /// port `none` declares an instance without a port.
    #[arg(long, value_name = "NAME:PORT", env = "COTERIE_SERVICE", value_parser = parse_declarations)]
    #[arg(help_heading = "Services")]
    service: Vec<Declarations>,

    /// Check a service by TCP, HTTP, HTTPS or a command; repeatable [example: web=http:/healthz]
    ///
    /// CHECK is `tcp`, `tcp://HOST:PORT`, `http:/PATH`, `http://HOST:PORT/PATH` or `cmd:COMMAND`. Write `https` for
    /// TLS; that sets `tls_skip_verify`, so the certificate is not verified. Without a host,
    /// the peer connects to the advertised address of the service.
    /// NAME is the instance's `id` if it has one, and may be omitted if there is only one instance. One value may hold
    /// several named checks, as in `web=http:/healthz,db=tcp`.
    #[arg(long, value_name = "[NAME=]CHECK", env = "COTERIE_HEALTH_CHECK", help_heading = "Services")]
    health_check: Vec<String>,

    /// Time from the end of one check to the start of the next, from 10ms to 1h
    #[arg(long, value_name = "TIME", default_value = "2s", env = "COTERIE_HEALTH_INTERVAL", value_parser = parse_check_time)]
    #[arg(help_heading = "Services")]
    health_interval: Duration,

    /// Time after which a check fails, from 10ms to 1h
    #[arg(long, value_name = "TIME", default_value = "1s", env = "COTERIE_HEALTH_TIMEOUT", value_parser = parse_check_time)]
    #[arg(help_heading = "Services")]
    health_timeout: Duration,

    /// Consecutive passed checks that make a failed service healthy again, from 1 to 100
    #[arg(long, value_name = "N", default_value_t = 2, env = "COTERIE_HEALTH_RISE", value_parser = value_parser!(u32).range(COUNT_RANGE))]
    #[arg(help_heading = "Services")]
    health_rise: u32,

    /// Consecutive failed checks that make a service unhealthy, from 1 to 100
    #[arg(long, value_name = "N", default_value_t = 2, env = "COTERIE_HEALTH_FALL", value_parser = value_parser!(u32).range(COUNT_RANGE))]
    #[arg(help_heading = "Services")]
    health_fall: u32,
}

/// Command-line options that control which changes a peer accepts on its cluster port.
#[derive(Args, Clone, Debug)]
pub(crate) struct ChangeArgs {
    /// Hosts from which the peer accepts `coterie drain` and `coterie tag` [default: anywhere in a secure cluster, otherwise host]
    ///
    /// In a secure cluster, each request also needs an operator's token or a seed's key.
    #[arg(long, value_name = "WHERE", env = "COTERIE_ACCEPT_CHANGES_FROM")]
    #[arg(help_heading = "Security")]
    accept_changes_from: Option<ChangeSource>,

    /// In a secure cluster, let the holder of an operator's token or of one seed's key change this peer's tags with `coterie tag`
    #[arg(long, env = "COTERIE_ACCEPT_TAG_CHANGES", help_heading = "Security")]
    accept_tag_changes: bool,
}

impl ChangeArgs {
    /// Returns the allowed hosts, and whether they may change tags.
    ///
    /// A secure cluster promises that no single seed can retag a member, unless the peer opts out.
    pub(crate) fn policy(&self, is_secure: bool) -> (Option<ChangeSource>, bool) {
        (self.accept_changes_from, self.accept_tag_changes || !is_secure)
    }
}

impl ServiceArgs {
    /// Validates the options together.
    pub(in crate::tokio_shell) fn plan(&self) -> Result<ServicePlan, Failure> {
        let schedule = Schedule {
            interval: self.health_interval,
            timeout: self.health_timeout,
            rise: self.health_rise,
            fall: self.health_fall,
            degraded_fall: self.health_fall,
        };
        let mut services = BTreeMap::new();
        for Declaration { instance, is_plain } in self.service.iter().flat_map(|list| list.0.clone()) {
            let id = instance.id.clone();
            let service = ConfiguredService { instance, is_plain, check: None, schedule };
            if services.insert(id.clone(), service).is_some() {
                return Err(Failure::usage(format!(
                    "--service: {id} is given twice; give each port its own name, or each instance its own id="
                )));
            }
        }
        let count = services.values().filter(|service| service.is_plain).count();
        if count > SERVICES_PER_MEMBER_MAX {
            return Err(Failure::usage(format!(
                "--service: {count} services are given; the limit is {SERVICES_PER_MEMBER_MAX}"
            )));
        }
        let detailed = services.values().filter(|service| !service.is_plain).map(|service| &service.instance);
        check_instances(detailed).map_err(|error| Failure::usage(format!("--service: {error}")))?;
        for value in &self.health_check {
            for text in split_checks(value, |name| services.contains_key(name)) {
                let invalid = |problem| Failure::usage(format!("--health-check {text:?}: {problem}"));
                add_check(&mut services, text).map_err(invalid)?;
            }
        }
        Ok(ServicePlan(services))
    }
}

/// Parses `[NAME=]CHECK`, and gives the check to its service.
fn add_check(services: &mut BTreeMap<String, ConfiguredService>, text: &str) -> Result<(), String> {
    let (service, check) = match split_name(text) {
        Some((name, check)) => {
            let unknown = unknown_id(services, name);
            (services.get_mut(name).ok_or(unknown)?, check)
        }
        None if services.len() > 1 => {
            return Err("there are several services; write NAME= before the check".to_owned());
        }
        None => (services.values_mut().next().ok_or("there is no service; add --service NAME:PORT")?, text),
    };
    let check: ShortCheck = check.parse()?;
    if check.needs_service() && service.instance.port == 0 {
        return Err("the instance has no port; write HOST:PORT in the check, or use a command".to_owned());
    }
    match service.check.replace(check) {
        Some(_) => Err("the service already has a check; combine both in one command".to_owned()),
        None => Ok(()),
    }
}

/// Returns the error for a check of `name`, which is not the ID of an instance.
fn unknown_id(services: &BTreeMap<String, ConfiguredService>, name: &str) -> String {
    match services.values().find(|service| service.instance.service == name) {
        Some(service) => format!("write the id of an instance of {name}, such as {}", service.instance.id),
        None => format!("there is no service {name}; add --service {name}:PORT"),
    }
}

/// Splits `NAME=CHECK`. In a check without a name, a colon precedes any equals sign.
fn split_name(text: &str) -> Option<(&str, &str)> {
    text.split_once('=').filter(|(name, _)| is_id(name))
}

/// Splits a list of named checks. A command or a URL may contain commas, so a comma separates only if `NAME=` follows
/// with a known service or a known kind of check. One typing mistake is thus reported, and not taken for an argument.
fn split_checks(value: &str, is_service: impl Fn(&str) -> bool) -> Vec<&str> {
    let starts_check = |rest: &str| {
        split_name(rest.trim_start()).is_some_and(|(name, check)| {
            let kind = check.split([':', ',']).next().unwrap_or_default().trim_end();
            is_service(name) || ["tcp", "http", "https", "cmd"].contains(&kind)
        })
    };
    let value = value.trim();
    let is_list = split_name(value).is_some();
    let mut checks = Vec::new();
    let mut start = 0;
    for (comma, _) in
        value.match_indices(',').filter(|(comma, _)| is_list && starts_check(&value[comma + 1..]))
    {
        checks.push(value[start..comma].trim());
        start = comma + 1;
    }
    checks.push(value[start..].trim());
    checks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comma_separates_only_named_checks() {
        for (value, checks) in [
            ("web=http:/up?a=1,b=2, db=tcp", &["web=http:/up?a=1,b=2", "db=tcp"][..]),
            ("web=cmd:cut -f1,2 x,typo=tcp,db=typo", &["web=cmd:cut -f1,2 x", "typo=tcp", "db=typo"]),
            ("cmd:probe a=1,db=tcp", &["cmd:probe a=1,db=tcp"]),
            ("", &[""]),
        ] {
            assert_eq!(split_checks(value, |name| ["web", "db"].contains(&name)), checks);
        }
    }
}
