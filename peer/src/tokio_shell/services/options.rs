//! The command-line options for services, their checks, and an operator's changes.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use clap::{Args, value_parser};
use coterie_common::check_service_name;
use coterie_common::limits::SERVICES_PER_MEMBER_MAX;
use coterie_common::net::Failure;
use coterie_common::seed_list::parse_port;
use coterie_supervision::parse_check_time;

use super::monitor::Schedule;
use super::{PlannedService, ServicePlan};
use crate::tokio_shell::node::{ChangePolicy, ChangeSource};

/// The range of `--health-rise` and `--health-fall`.
const COUNT_RANGE: RangeInclusive<i64> = 1..=100;

/// Command-line options for the services of a peer.
#[derive(Args, Clone, Debug)]
pub(crate) struct ServiceArgs {
    /// Advertise a service at this port of the peer's IP address; repeatable or comma-separated [example: web:8000]
    #[arg(long, value_name = "NAME:PORT", env = "COTERIE_SERVICE", value_parser = parse_service, value_delimiter = ',')]
    #[arg(help_heading = "Services")]
    service: Vec<(String, u16)>,

    /// Check a service by TCP, HTTP, HTTPS or a command; repeatable [example: web=http:/healthz]
    ///
    /// CHECK is `tcp`, `tcp://HOST:PORT`, `http:/PATH`, `http://HOST:PORT/PATH` or `cmd:COMMAND`. Write `https` for
    /// TLS; the certificate is not verified. Without a host, the peer connects to the advertised address of the service.
    /// NAME may be omitted if there is only one service. One value may hold several named checks, as in
    /// `web=http:/healthz,db=tcp`.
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
    /// Hosts from which the peer accepts `coterie drain` and `coterie tag`; a secure cluster also needs a seed's key
    #[arg(long, value_name = "WHERE", default_value = "host", env = "COTERIE_ACCEPT_CHANGES_FROM")]
    #[arg(help_heading = "Security")]
    accept_changes_from: ChangeSource,

    /// In a secure cluster, let the holder of one seed's key change this peer's tags with `coterie tag`
    #[arg(long, env = "COTERIE_ACCEPT_TAG_CHANGES", help_heading = "Security")]
    accept_tag_changes: bool,
}

impl ChangeArgs {
    /// Returns the policy. A secure cluster promises that no single seed can retag a member, unless the peer opts out.
    pub(crate) fn policy(&self, is_secure: bool) -> ChangePolicy {
        ChangePolicy { source: self.accept_changes_from, allows_tags: self.accept_tag_changes || !is_secure }
    }
}

impl ServiceArgs {
    /// Validates the options together.
    pub(in crate::tokio_shell) fn plan(&self) -> Result<ServicePlan, Failure> {
        let mut services = BTreeMap::new();
        for (name, port) in &self.service {
            if services.insert(name.clone(), PlannedService { port: *port, check: None }).is_some() {
                return Err(Failure::usage(format!(
                    "--service: {name} is given twice; give each port its own name"
                )));
            }
        }
        if services.len() > SERVICES_PER_MEMBER_MAX {
            let count = services.len();
            return Err(Failure::usage(format!(
                "--service: {count} services are given; the limit is {SERVICES_PER_MEMBER_MAX}"
            )));
        }
        for value in &self.health_check {
            for text in split_checks(value, |name| services.contains_key(name)) {
                let invalid = |problem| Failure::usage(format!("--health-check {text:?}: {problem}"));
                add_check(&mut services, text).map_err(invalid)?;
            }
        }
        let schedule = Schedule {
            interval: self.health_interval,
            timeout: self.health_timeout,
            rise: self.health_rise,
            fall: self.health_fall,
        };
        Ok(ServicePlan { services, schedule })
    }
}

/// Parses `[NAME=]CHECK`, and gives the check to its service.
fn add_check(services: &mut BTreeMap<String, PlannedService>, text: &str) -> Result<(), String> {
    let (service, check) = match split_name(text) {
        Some((name, check)) => {
            let unknown = || format!("there is no service {name}; add --service {name}:PORT");
            (services.get_mut(name).ok_or_else(unknown)?, check)
        }
        None if services.len() > 1 => {
            return Err("there are several services; write NAME= before the check".to_owned());
        }
        None => (services.values_mut().next().ok_or("there is no service; add --service NAME:PORT")?, text),
    };
    match service.check.replace(check.parse()?) {
        Some(_) => Err("the service already has a check; combine both in one command".to_owned()),
        None => Ok(()),
    }
}

/// Splits `NAME=CHECK`. In a check without a name, a colon precedes any equals sign.
fn split_name(text: &str) -> Option<(&str, &str)> {
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    text.split_once('=').filter(|(name, _)| !name.is_empty() && is_name(name))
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

fn parse_service(text: &str) -> Result<(String, u16), String> {
    let (name, port) = text.split_once(':').ok_or("expected NAME:PORT, such as web:8000")?;
    check_service_name(name).map_err(|error| error.to_string())?;
    Ok((name.to_owned(), parse_port(port)?))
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
