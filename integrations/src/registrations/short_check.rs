//! The options `--health-check` and its relatives, which are a short way to write a [`CheckDefinition`].

use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use coterie_common::identity::seed_list::{parse_host, parse_port, split_host_port};
use coterie_common::net::options::parse_duration;
use coterie_supervision::{Schedule, Target};

use super::check::parse_target;
use super::definition::{CheckDefinition, Time};

/// The accepted forms, for error messages.
const FORMS: &str =
    "tcp, tcp://HOST:PORT, http:/PATH, http://HOST:PORT/PATH, the same with https, or cmd:COMMAND";

/// The range of `--health-interval` and `--health-timeout`.
const TIME_RANGE: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_secs(3_600);

/// The `notes` of an HTTPS check. Consul's API has no other field that could show the option.
const UNVERIFIED: &str = "--health-check sets tls_skip_verify, so this check accepts any certificate";

/// One value of `--health-check`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShortCheck {
    form: Form,
    /// The `HOST:PORT` or the host that the check names. Without one, it connects to the address of its service.
    authority: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Form {
    Tcp,
    Http { is_https: bool, path: String },
    Command(String),
}

impl FromStr for ShortCheck {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once(':').unwrap_or((text, "")) {
            ("tcp", "") => Ok(ShortCheck::TCP),
            ("tcp", rest) if let Some(authority) = rest.strip_prefix("//") => {
                Ok(ShortCheck { form: Form::Tcp, authority: Some(parse_authority(authority, true)?) })
            }
            (scheme @ ("http" | "https"), url) => {
                let (authority, path) = parse_url(url)?;
                Ok(ShortCheck { form: Form::Http { is_https: scheme == "https", path }, authority })
            }
            ("cmd", command) if command.trim().is_empty() => {
                Err("the command is empty; write it after cmd:".to_owned())
            }
            ("cmd", command) => Ok(ShortCheck { form: Form::Command(command.to_owned()), authority: None }),
            _ => Err(format!("expected {FORMS}")),
        }
    }
}

impl ShortCheck {
    /// The check `tcp`, which connects to the address of its service.
    pub const TCP: ShortCheck = ShortCheck { form: Form::Tcp, authority: None };

    /// Returns whether the check connects to the advertised address of a service.
    pub fn needs_service(&self) -> bool {
        self.authority.is_none() && !matches!(self.form, Form::Command(_))
    }

    /// Returns what a check without a service tests.
    pub fn target(&self) -> Result<Target, String> {
        let target = if self.needs_service() { None } else { parse_target(&self.expand(""))? };
        target.ok_or_else(|| {
            "the command has no advertised address; name one, as in http://127.0.0.1:8000/up".to_owned()
        })
    }

    /// Returns the check of a registration that this one stands for. `service` is the `HOST:PORT` of its service.
    pub(super) fn definition(&self, service: &str, schedule: Schedule) -> CheckDefinition {
        CheckDefinition {
            interval: Some(Time(schedule.interval)),
            timeout: Some(Time(schedule.timeout)),
            rise: Some(schedule.rise),
            fall: Some(schedule.fall),
            degraded_fall: Some(schedule.degraded_fall),
            ..self.expand(service)
        }
    }

    fn expand(&self, service: &str) -> CheckDefinition {
        let authority = self.authority.as_deref().unwrap_or(service);
        let mut check = CheckDefinition { is_configured: true, ..CheckDefinition::default() };
        match &self.form {
            Form::Tcp => check.tcp = Some(authority.to_owned()),
            Form::Http { is_https: false, path } => check.http = Some(format!("http://{authority}{path}")),
            // The option can send no secret, and the certificate of one instance rarely names its address.
            Form::Http { is_https: true, path } => {
                check.http = Some(format!("https://{authority}{path}"));
                (check.tls_skip_verify, check.notes) = (true, UNVERIFIED.to_owned());
            }
            Form::Command(command) => check.command = Some(command.clone()),
        }
        check
    }
}

/// Parses the interval or the timeout of a check.
pub fn parse_check_time(text: &str) -> Result<Duration, String> {
    let time = parse_duration(text)?;
    if TIME_RANGE.contains(&time) { Ok(time) } else { Err("must be between 10ms and 1h".to_owned()) }
}

/// Parses what follows `http:` or `https:` into an authority and a path.
fn parse_url(text: &str) -> Result<(Option<String>, String), String> {
    match text.strip_prefix("//") {
        Some(url) => {
            let (authority, path) = url.split_at(url.find(['/', '?']).unwrap_or(url.len()));
            Ok((Some(parse_authority(authority, false)?), parse_path(path)?))
        }
        None if text.is_empty() || text.starts_with('/') => Ok((None, parse_path(text)?)),
        None => Err(format!("expected {FORMS}")),
    }
}

/// Validates `HOST:PORT`, so that an error names the remedy on the command line.
fn parse_authority(authority: &str, needs_port: bool) -> Result<String, String> {
    if authority.contains('@') {
        return Err("a user name is not supported; use a command, such as cmd:curl -fsS URL".to_owned());
    }
    if authority.contains(':') && !authority.ends_with(']') {
        let (host, port) = split_host_port(authority)?;
        parse_port(port)?;
        parse_host(host)?;
    } else if needs_port {
        return Err("the port is missing; write tcp://HOST:PORT, or just tcp".to_owned());
    } else {
        parse_host(authority)?;
    }
    Ok(authority.to_owned())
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
    use serde_json::json;

    use super::*;

    #[test]
    fn every_form_writes_the_check_of_a_registration() {
        let unverified = |url| json!({"http": url, "tls_skip_verify": true, "notes": UNVERIFIED});
        for (text, json) in [
            ("tcp", json!({"tcp": "web:8"})),
            ("tcp://db:5432", json!({"tcp": "db:5432"})),
            ("tcp://[::1]:5432", json!({"tcp": "[::1]:5432"})),
            ("http", json!({"http": "http://web:8/"})),
            ("http:/up?deep=1,2", json!({"http": "http://web:8/up?deep=1,2"})),
            ("http://localhost:81/a/b", json!({"http": "http://localhost:81/a/b"})),
            ("http://[::1]?a", json!({"http": "http://[::1]/?a"})),
            ("https:/up", unverified("https://web:8/up")),
            ("https://db", unverified("https://db/")),
        ] {
            let check = text.parse::<ShortCheck>().unwrap().expand("web:8");
            assert_eq!(json!(check), json, "{text}");
            assert!(parse_target(&check).unwrap().is_some(), "{text}");
        }
        let command = "cmd:test -e a:b".parse::<ShortCheck>().unwrap();
        assert_eq!(command.target(), Ok(Target::Command("test -e a:b".to_owned())));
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
            let found = text.parse::<ShortCheck>().unwrap_err();
            assert!(found.contains(error), "{text}: {found}");
        }
    }
}
