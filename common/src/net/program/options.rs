//! The command-line options that seeds and peers share.
//!
//! clap fills in the raw arguments. The methods of `NodeArgs` convert them to typed configuration or a one-line error.

use std::io::{IsTerminal, Write};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{Args, Parser, ValueEnum};

use super::arguments;
pub use super::duration::parse_any_duration;
use super::event_log::{DEFAULT_FILE, EventLogOptions, Events, Format, PLACEHOLDERS};
use crate::Role;
use crate::base::limits::LEASE_RANGE;
use crate::detection::presets::NetworkKind;
use crate::detection::timeouts::{self, Timeouts};
use crate::identity::seed_list::{SeedList, canonical, parse_host, parse_port, split_host_port};
use crate::net::seed_source::SeedSource;
pub use crate::net::seed_source::find_seed_list;
use crate::net::{Authenticator, Failure};

/// Command-line options that seeds and peers share.
#[derive(Args, Clone, Debug)]
pub struct NodeArgs {
    /// Address that other nodes connect to: `IP PORT`, `IP:PORT`, or `PORT` for 127.0.0.1. IP can be a host name,
    /// or `auto` for a peer. CONFIG is the seed list and overrides --config and --seeds
    #[arg(value_name = "[IP] PORT [CONFIG]", num_args = 0..=3)]
    pub place: Vec<String>,

    /// Seed list in CSV, text or JSON format [default: config.csv, config.txt or config.json]
    #[arg(long, value_name = "FILE", env = "COTERIE_CONFIG")]
    #[arg(help_heading = "Network")]
    pub config: Option<PathBuf>,

    /// The seeds, instead of a seed list file; KEY@HOST:PORT in a secure cluster [example: seed1:5011,seed2:5011]
    #[arg(
        long,
        value_name = "HOST:PORT,...",
        env = "COTERIE_SEEDS",
        value_delimiter = ',',
        conflicts_with = "config"
    )]
    #[arg(help_heading = "Network")]
    pub seeds: Vec<String>,

    /// Address to bind, if it differs from the address that other nodes connect to [example: 0.0.0.0:6001]
    #[arg(long, value_name = "IP:PORT", env = "COTERIE_LISTEN", value_parser = parse_listen)]
    #[arg(help_heading = "Network")]
    pub listen: Option<SocketAddr>,

    /// Let a node without keys serve other hosts, which can then read and change the cluster
    ///
    /// A seed needs this option for an address beyond the loopback. Use it only on a network where you trust every host.
    /// It has no effect if the seed list has keys, which `coterie keygen` creates.
    #[arg(long, env = "COTERIE_INSECURE", help_heading = "Security")]
    pub insecure: bool,

    /// Write the event log to this file as well as stdout, or `none`; repeatable [example: {role}_{ip}_{port}.log]
    #[arg(
        long,
        value_name = "PATTERN",
        default_value = DEFAULT_FILE,
        env = "COTERIE_LOG_FILE",
        value_parser = parse_log_file
    )]
    #[arg(help_heading = "Logging")]
    pub log_file: Vec<String>,

    /// Permissions of a new log file, in octal; 640 lets the group read it
    #[arg(long, value_name = "MODE", default_value = "600", env = "COTERIE_LOG_MODE", value_parser = parse_log_mode)]
    #[arg(help_heading = "Logging")]
    log_mode: u32,

    /// Format of the event log, and of warnings and errors on stderr
    #[arg(long, value_name = "FORMAT", default_value = "text", env = "COTERIE_LOG_FORMAT")]
    #[arg(help_heading = "Logging")]
    pub log_format: Format,

    /// Events to write to the event log [default: all; in a secure cluster: membership]
    #[arg(long, value_name = "EVENTS", env = "COTERIE_LOG_EVENTS")]
    #[arg(help_heading = "Logging")]
    pub log_events: Option<Events>,

    /// Timing preset for pings and timeouts; use the same value on every node
    #[arg(long, value_name = "KIND", default_value = "default", env = "COTERIE_NETWORK")]
    #[arg(help_heading = "Failure detection")]
    pub network: NetworkKind,

    /// Idle time on a link before a peer sends a ping [default: 950ms; lan: 100ms]
    #[arg(long, value_name = "TIME", env = "COTERIE_PING_INTERVAL", value_parser = parse_duration)]
    #[arg(help_heading = "Failure detection")]
    pub ping_interval: Option<Duration>,

    /// Consecutive missed pings after which a peer suspects a neighbour, from 1 to 100 [default: 3; lan: 2]
    #[arg(long, value_name = "N", env = "COTERIE_PING_MISSES", value_parser = clap::value_parser!(u32).range(1..=100))]
    #[arg(help_heading = "Failure detection")]
    pub ping_misses: Option<u32>,

    /// Base from which probe, ping and session timeouts scale, from 50ms to 60s; use the same value on every node
    /// [default: 800ms; wan: 4s]
    #[arg(
        long = "failure-timeout",
        value_name = "TIME",
        env = "COTERIE_FAILURE_TIMEOUT",
        value_parser = parse_failure_timeout
    )]
    #[arg(help_heading = "Failure detection")]
    pub timeouts: Option<Timeouts>,

    /// Check a running node instead of starting one: exit 0 if it replies within a second and is ready, otherwise 1
    #[arg(long, value_name = "IP:PORT", conflicts_with = "place", value_parser = parse_target)]
    #[arg(help_heading = "Connection")]
    pub check: Option<String>,
}

/// Hides `option` from `-h`, unless it is positional or its name is in `shown`.
pub fn in_short_help(option: clap::Arg, shown: &[&str]) -> clap::Arg {
    if option.get_long().is_none_or(|name| shown.contains(&name)) {
        return option;
    }
    // A man page omits the short text of such an option.
    let text = option.get_long_help().or(option.get_help()).cloned().unwrap_or_default();
    option.hide_short_help(true).long_help(text)
}

/// Parses this process's command line and variables. An error is one line. `--help` and `--version` print and exit with code 0.
pub fn parse<C: Parser>() -> Result<C, Failure> {
    parse_with_advice(None)
}

/// Like [`parse`], but adds `advice` to the error about an unknown argument.
pub fn parse_with_advice<C: Parser>(advice: Option<&str>) -> Result<C, Failure> {
    super::subscriber::select_format::<C>();
    arguments::parse_from(std::env::args_os(), &|name| std::env::var_os(name)).map_err(|error| {
        match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => {
                match error.print().and_then(|()| std::io::stdout().flush()) {
                    Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
                        Failure::running(format!("stdout: {error}"))
                    }
                    Ok(()) | Err(_) => std::process::exit(0),
                }
            }
            ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
                Failure::usage("missing command; see --help")
            }
            kind => {
                let advice = advice.filter(|_| kind == ErrorKind::UnknownArgument);
                Failure::usage(one_line(&error.render().to_string(), advice))
            }
        }
    })
}

/// Condenses a clap error to one line: the problem, any suggestion, and a pointer to `--help`.
fn one_line(text: &str, advice: Option<&str>) -> String {
    let text = text.trim_prefix("error: ");
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let is_footer = |line: &str| line.starts_with("Usage:") || line.starts_with("For more information");
    let (tips, problem): (Vec<&str>, Vec<&str>) =
        lines.take_while(|line| !is_footer(line)).partition(|line| line.starts_with("tip: "));
    let problem = problem.join(" ");
    let mut parts = vec![problem.as_str()];
    // clap also offers to pass an unknown flag as a positional value, which is rarely what the user meant.
    let tips = tips.into_iter().filter(|tip| !tip.starts_with("tip: to pass "));
    parts.extend(tips.map(|tip| tip.trim_start_matches("tip: ")));
    parts.extend(advice);
    parts.push("see --help");
    parts.join("; ")
}

/// The host and port that a node advertises, before name resolution.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// An IP address, a host name or `auto`.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl NodeArgs {
    /// Returns the failure-detection timeouts, from `--failure-timeout` or else from `--network`.
    pub fn timeouts(&self) -> Timeouts {
        self.timeouts.unwrap_or_else(|| self.network.patience())
    }

    /// Returns the node's advertised address and its seed list. Prompts on the terminal if the address is missing.
    pub fn place(&self, role: Role) -> Result<(HostPort, SeedList), Failure> {
        let mut words = self.place.clone();
        if words.is_empty() {
            words = prompt_for_address(role)?;
        }
        let (place, rest) = parse_host_port(&words).map_err(Failure::usage)?;
        let source = match rest {
            [] => self.seed_source()?,
            [config] => SeedSource::File(config.into()),
            _ => return Err(Failure::usage(format!("unexpected argument {:?}; see --help", rest[1]))),
        };
        Ok((place, source.load()?))
    }

    fn seed_source(&self) -> Result<SeedSource, Failure> {
        SeedSource::find(self.config.as_deref(), &self.seeds)
    }

    /// Returns the seed list of a node that has no address argument.
    pub fn seed_list(&self) -> Result<SeedList, Failure> {
        self.seed_source()?.load()
    }

    /// Returns an authenticator with the seed list's keys, for a request to a node. It is insecure if there is no list.
    pub fn auth(&self) -> Result<Authenticator, Failure> {
        match self.seed_source() {
            Ok(source) => Ok(Authenticator::for_seeds(&source.load()?.seeds)?),
            Err(_) => Ok(Authenticator::default()),
        }
    }

    /// Returns the seed list's file name, or `--seeds`, for the first line of the event log.
    pub fn config_name(&self) -> String {
        self.used_source().map_or_default(|source| source.to_string())
    }

    /// Returns the seed list's file, unless the seeds are given inline.
    pub fn config_file(&self) -> Option<PathBuf> {
        self.used_source()?.file().map(PathBuf::from)
    }

    fn used_source(&self) -> Option<SeedSource> {
        let rest = parse_host_port(&self.place).map_or(&[][..], |(_, rest)| rest);
        rest.first().map(|config| SeedSource::File(config.into())).or_else(|| self.seed_source().ok())
    }

    /// Returns the configuration of the event log, and applies `--log-mode` to this process.
    pub fn event_log(&self, is_secure: bool) -> EventLogOptions {
        crate::net::platform::set_log_mode(self.log_mode);
        EventLogOptions {
            files: self.log_file.iter().filter(|pattern| *pattern != "none").cloned().collect(),
            format: self.log_format,
            events: self.log_events.unwrap_or_else(|| Events::by_default(is_secure)),
            stdout: true,
        }
    }
}

fn parse_log_mode(text: &str) -> Result<u32, &'static str> {
    let mode = u32::from_str_radix(text, 8).ok().filter(|mode| mode & !0o066 == 0o600);
    mode.ok_or("expected an octal mode that lets the owner read and write, such as 600, 640 or 644")
}

/// Parses the address of a node to contact. A bare port means 127.0.0.1, and a host is spelled as in a parsed seed list.
pub fn parse_target(text: &str) -> Result<String, String> {
    if text.contains(',') {
        return Err("expected one address; --seeds takes several".to_owned());
    }
    if let Ok(port) = parse_port(text) {
        return Ok(format!("127.0.0.1:{port}"));
    }
    // A seed list cannot hold a wildcard address, but connecting to one reaches this host.
    Ok(canonical(text).unwrap_or_else(|_| text.to_owned()))
}

/// Parses an address from the first one or two `words`, and returns it with the remaining words.
pub fn parse_host_port(words: &[String]) -> Result<(HostPort, &[String]), String> {
    let Some((first, rest)) = words.split_first() else { return Err("missing address".to_owned()) };
    if first.chars().all(|c| c.is_ascii_digit()) {
        return Ok((HostPort { host: "127.0.0.1".to_owned(), port: parse_port(first)? }, rest));
    }
    if let Ok((host, port)) = split_host_port(first) {
        return Ok((HostPort { host: parse_own_host(host)?, port: parse_port(port)? }, rest));
    }
    match rest.split_first() {
        Some((port, rest)) => Ok((HostPort { host: parse_own_host(first)?, port: parse_port(port)? }, rest)),
        None => Err(format!("missing port after {first:?}; use IP PORT, IP:PORT or PORT")),
    }
}

/// Parses the host that a node advertises. For a wildcard address, the error points to `--listen`.
fn parse_own_host(text: &str) -> Result<String, String> {
    let is_wildcard =
        text.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_unspecified());
    parse_host(text).map_err(|problem| {
        if is_wildcard {
            format!("{problem}; give a reachable address, and use --listen to bind all interfaces")
        } else {
            problem
        }
    })
}

/// Prompts for the node's address. Fails if stdin is not a terminal.
fn prompt_for_address(role: Role) -> Result<Vec<String>, Failure> {
    if !std::io::stdin().is_terminal() || super::terminal::is_in_background() {
        let port = match role {
            Role::Seed => 5011,
            Role::Peer => 6001,
        };
        let problem = format!("missing address; for example, run `{} 127.0.0.1 {port}`", role.lower());
        return Err(Failure::usage(problem));
    }
    eprint!("address of this {} (IP:PORT, or PORT for 127.0.0.1): ", role.lower());
    std::io::stderr().flush()?;
    let mut line = String::new();
    std::io::stdin().read_line(&mut line)?;
    Ok(line.split_whitespace().map(str::to_owned).collect())
}

/// Returns the command-line spelling of an option's value.
pub fn value_name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
}

/// Parses a non-zero duration such as `250ms`, `5s` or `2m`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = parse_any_duration(text)?;
    if duration.is_zero() { Err("must be greater than zero".to_owned()) } else { Ok(duration) }
}

fn parse_duration_within(text: &str, range: &RangeInclusive<Duration>) -> Result<Duration, String> {
    let duration = parse_duration(text)?;
    if range.contains(&duration) {
        Ok(duration)
    } else {
        Err(format!("must be between {:?} and {:?}", range.start(), range.end()))
    }
}

fn parse_failure_timeout(text: &str) -> Result<Timeouts, String> {
    parse_duration_within(text, &timeouts::RANGE).map(Timeouts::new)
}

/// Parses a lease duration, and checks its range.
pub fn parse_lease(text: &str) -> Result<Duration, String> {
    parse_duration_within(text, &LEASE_RANGE)
}

/// Parses a pause tolerance, and checks its range. Zero means none.
pub fn parse_pause_tolerance(text: &str) -> Result<Duration, String> {
    match parse_any_duration(text) {
        Ok(time) if time <= crate::base::limits::PAUSE_TOLERANCE_MAX => Ok(time),
        Ok(_) => Err(format!("must be at most {:?}", crate::base::limits::PAUSE_TOLERANCE_MAX)),
        Err(cause) => Err(cause.to_owned()),
    }
}

/// Parses a log file pattern, and rejects unknown placeholders.
fn parse_log_file(text: &str) -> Result<String, String> {
    let known = PLACEHOLDERS.iter().fold(text.to_owned(), |left, placeholder| left.replace(placeholder, ""));
    if known.contains(['{', '}']) {
        Err(format!("unknown placeholder; use {}", PLACEHOLDERS.join(", ")))
    } else {
        Ok(text.to_owned())
    }
}

/// Parses an address to bind. The only host name that it accepts is `localhost`, which needs no lookup.
pub fn parse_bind_address(text: &str) -> Option<SocketAddr> {
    match split_host_port(text) {
        Ok((host, port)) if parse_host(host).is_ok_and(|host| host == "localhost") => {
            Some(([127, 0, 0, 1], port.parse::<u16>().ok()?).into())
        }
        Ok(_) | Err(_) => text.parse().ok(),
    }
}

fn parse_listen(text: &str) -> Result<SocketAddr, String> {
    let address = parse_bind_address(text).ok_or("expected IP:PORT, such as 0.0.0.0:6001 or [::]:6001")?;
    parse_port(&address.port().to_string()).map(|_| address)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(words: &str) -> Result<(String, u16, usize), String> {
        let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
        parse_host_port(&words).map(|(place, rest)| (place.host, place.port, rest.len()))
    }

    #[test]
    fn overflowing_duration_is_rejected() {
        for rest in ["1000ms", "500ms 0.5s", "1000ms !", "1000.9999999999999999ms", "1s"] {
            assert!(parse_duration(&format!("{}s {rest}", u64::MAX)).is_err(), "{rest}");
        }
        assert_eq!(parse_duration("1m 0.5s"), Ok(Duration::from_millis(60_500)));
    }

    #[test]
    fn all_address_forms_are_parsed() {
        assert_eq!(place("5011"), Ok(("127.0.0.1".to_owned(), 5011, 0)));
        assert_eq!(place("10.0.0.1 5011"), Ok(("10.0.0.1".to_owned(), 5011, 0)));
        assert_eq!(place("10.0.0.1:5011 list.txt"), Ok(("10.0.0.1".to_owned(), 5011, 1)));
        assert_eq!(place("10.0.0.1 5011 list.txt"), Ok(("10.0.0.1".to_owned(), 5011, 1)));
        assert_eq!(place("[::1]:5011"), Ok(("::1".to_owned(), 5011, 0)));
        assert_eq!(place("[::1] 5011"), Ok(("::1".to_owned(), 5011, 0)));
        assert_eq!(place("Seed.Example.:5011"), Ok(("seed.example".to_owned(), 5011, 0)));
        assert_eq!(place("auto 5011"), Ok(("auto".to_owned(), 5011, 0)));
    }

    #[test]
    fn invalid_address_errors_name_the_value() {
        assert_eq!(place("70000"), Err("port 70000 is not between 1 and 65535".to_owned()));
        assert_eq!(place("0"), Err("port 0 is not between 1 and 65535".to_owned()));
        assert_eq!(
            place("10.0.0.1"),
            Err("missing port after \"10.0.0.1\"; use IP PORT, IP:PORT or PORT".to_owned())
        );
        assert_eq!(place("10.0.0.1 x"), Err("\"x\" is not a port between 1 and 65535".to_owned()));
        assert_eq!(
            place("10.0.0.999 5011"),
            Err("\"10.0.0.999\" is not an IP address or a host name".to_owned())
        );
    }

    #[test]
    fn wildcard_address_error_suggests_listen_flag() {
        for words in ["0.0.0.0 5011", "0.0.0.0:5011", "[::]:5011", ":: 5011", "[::ffff:0:0]:5011"] {
            assert!(place(words).unwrap_err().contains("--listen"), "{words}");
        }
    }

    #[test]
    fn target_is_spelled_as_in_a_seed_list() {
        for (given, expected) in [
            ("Seed.Example.:1", "seed.example:1"),
            ("[0:0::1]:1", "[::1]:1"),
            ("5011", "127.0.0.1:5011"),
            ("0.0.0.0:1", "0.0.0.0:1"),
        ] {
            assert_eq!(parse_target(given).unwrap(), expected);
        }
        assert!(parse_target("a:1,b:2").unwrap_err().contains("--seeds"));
    }

    #[test]
    fn bind_address_may_be_localhost() {
        assert_eq!(parse_bind_address("localhost:80"), "127.0.0.1:80".parse().ok());
        assert_eq!(parse_bind_address("[::]:80"), "[::]:80".parse().ok());
        assert_eq!(parse_bind_address("seed1:80"), None);
    }

    #[derive(Parser, Debug)]
    struct Node {
        #[command(flatten)]
        args: NodeArgs,
    }

    #[test]
    fn usage_error_keeps_suggestion_on_one_line() {
        let error = |flag: &str| {
            let error = Node::try_parse_from(["node", flag]).unwrap_err();
            one_line(&error.render().to_string(), None)
        };
        assert_eq!(
            error("--lisen"),
            "unexpected argument '--lisen' found; a similar argument exists: '--listen'; see --help"
        );
        assert_eq!(error("--zzz"), "unexpected argument '--zzz' found; see --help");
    }
}
