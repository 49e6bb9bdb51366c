//! The syntax of one health check.

use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use coterie_common::identity::seed_list::{parse_host, parse_port, split_host_port};
use coterie_common::net::options::parse_duration;

/// The accepted forms, for error messages.
const FORMS: &str =
    "tcp, tcp://HOST:PORT, http:/PATH, http://HOST:PORT/PATH, the same with https, or cmd:COMMAND";

/// The ports of URLs that name none.
pub(super) const HTTP_PORT: u16 = 80;
pub(super) const HTTPS_PORT: u16 = 443;

/// The range of `--health-interval` and `--health-timeout`.
const TIME_RANGE: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_secs(3_600);

/// A test of whether a service works.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HealthCheck {
    /// Passes if the target accepts a connection.
    Tcp(CheckTarget),
    /// Passes if the target answers a `GET` of this path and query with a 2xx status.
    Http(CheckTarget, String),
    /// Like `Http`, but over TLS. The certificate is not verified.
    Https(CheckTarget, String),
    /// Passes if this shell command exits with status 0.
    Command(String),
}

/// The address to which a check connects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckTarget {
    /// The address that clients use: the member's IP address and the service's port.
    Service,
    /// This host and port.
    Named(String, u16),
}

impl FromStr for HealthCheck {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once(':').unwrap_or((text, "")) {
            ("tcp", "") => Ok(HealthCheck::Tcp(CheckTarget::Service)),
            ("tcp", rest) if rest.starts_with("//") => parse_target(&rest[2..], None).map(HealthCheck::Tcp),
            ("http", url) => parse_url(url, HTTP_PORT).map(|(target, path)| HealthCheck::Http(target, path)),
            ("https", url) => {
                parse_url(url, HTTPS_PORT).map(|(target, path)| HealthCheck::Https(target, path))
            }
            ("cmd", command) if command.trim().is_empty() => {
                Err("the command is empty; write it after cmd:".to_owned())
            }
            ("cmd", command) => Ok(HealthCheck::Command(command.to_owned())),
            _ => Err(format!("expected {FORMS}")),
        }
    }
}

impl HealthCheck {
    /// Returns whether the check connects to the advertised address of a service.
    pub fn needs_service(&self) -> bool {
        match self {
            HealthCheck::Tcp(target) | HealthCheck::Http(target, _) | HealthCheck::Https(target, _) => {
                *target == CheckTarget::Service
            }
            HealthCheck::Command(_) => false,
        }
    }
}

/// Parses the interval or the timeout of a check.
pub fn parse_check_time(text: &str) -> Result<Duration, String> {
    let time = parse_duration(text)?;
    if TIME_RANGE.contains(&time) { Ok(time) } else { Err("must be between 10ms and 1h".to_owned()) }
}

/// Parses what follows `http:` or `https:` into a target and a path.
fn parse_url(text: &str, default_port: u16) -> Result<(CheckTarget, String), String> {
    match text.strip_prefix("//") {
        Some(url) => {
            let (authority, path) = url.split_at(url.find(['/', '?']).unwrap_or(url.len()));
            Ok((parse_target(authority, Some(default_port))?, parse_path(path)?))
        }
        None if text.is_empty() || text.starts_with('/') => Ok((CheckTarget::Service, parse_path(text)?)),
        None => Err(format!("expected {FORMS}")),
    }
}

fn parse_target(authority: &str, default_port: Option<u16>) -> Result<CheckTarget, String> {
    if authority.contains('@') {
        return Err("a user name is not supported; use a command, such as cmd:curl -fsS URL".to_owned());
    }
    let (host, port) = if authority.contains(':') && !authority.ends_with(']') {
        let (host, port) = split_host_port(authority)?;
        (host, parse_port(port)?)
    } else {
        (authority, default_port.ok_or("the port is missing; write tcp://HOST:PORT, or just tcp")?)
    };
    Ok(CheckTarget::Named(parse_host(host)?, port))
}

fn parse_path(path: &str) -> Result<String, String> {
    match path.chars().find(|character| !character.is_ascii_graphic() || *character == '#') {
        Some(character) => Err(format!("the path contains {character:?}; percent-encode it")),
        None if path.starts_with('/') => Ok(path.to_owned()),
        None => Ok(format!("/{path}")),
    }
}

#[cfg(test)]
mod tests {
    use super::HealthCheck::{Command, Http, Https, Tcp};
    use super::*;

    #[test]
    fn every_form_parses() {
        let named = |host: &str, port| CheckTarget::Named(host.to_owned(), port);
        for (text, check) in [
            ("tcp", Tcp(CheckTarget::Service)),
            ("tcp://db:5432", Tcp(named("db", 5432))),
            ("tcp://[::1]:5432", Tcp(named("::1", 5432))),
            ("http", Http(CheckTarget::Service, "/".into())),
            ("http:/up?deep=1,2", Http(CheckTarget::Service, "/up?deep=1,2".into())),
            ("http://localhost:81/a/b", Http(named("localhost", 81), "/a/b".into())),
            ("http://[::1]?a", Http(named("::1", 80), "/?a".into())),
            ("https:/up", Https(CheckTarget::Service, "/up".into())),
            ("https://db", Https(named("db", 443), "/".into())),
            ("cmd:test -e a:b", Command("test -e a:b".into())),
        ] {
            assert_eq!(text.parse(), Ok(check), "{text}");
        }
    }

    #[test]
    fn error_names_the_mistake() {
        for (text, error) in [
            ("", "expected tcp,"),
            ("/healthz", "expected tcp,"),
            ("tcp:80", "expected tcp,"),
            ("http:healthz", "expected tcp,"),
            ("tcp://db", "the port is missing"),
            ("tcp://db:0", "port 0"),
            ("http://a:b@db/", "a user name"),
            ("http:/a\r\nb", "contains '\\r'"),
            ("https:healthz", "expected tcp,"),
            ("cmd: ", "the command is empty"),
        ] {
            let found = text.parse::<HealthCheck>().unwrap_err();
            assert!(found.contains(error), "{text}: {found}");
        }
    }
}
