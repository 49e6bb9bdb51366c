//! `coterie lead`: runs a command only while this member leads an election.
//!
//! [`coterie_supervision::child`] describes the processes involved. The supervisor's deadline is the end of the
//! lease.

mod health;
#[cfg(unix)]
mod witness;
#[cfg(unix)]
mod wrapper;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, ArgAction, Args};
use coterie_common::net::options::{NodeArgs, parse_duration};
use coterie_common::net::seed_source::SeedSource;
use coterie_integrations::parse_listen_address;
use coterie_peer::tokio_shell::{ChangeSource, MemberArgs, parse_election};
use coterie_supervision::child::KillMode;

use crate::config_directory::{JOIN_TOKEN, seed_lists, token_beside};
use health::HealthArgs;

/// Command-line options of `coterie lead`.
#[derive(Args, Debug)]
#[command(
    mut_arg("place", address_option),
    mut_arg("log_file", log_file_option),
    mut_arg("check", |check| check.hide(true).conflicts_with("command"))
)]
#[cfg_attr(not(unix), allow(dead_code, reason = "the command runs only on Unix"))]
pub struct LeadArgs {
    /// Name of the election
    #[arg(value_name = "NAME", value_parser = parse_election)]
    election: String,

    /// The program to run, and its arguments
    #[arg(value_name = "COMMAND", last = true, required = true)]
    command: Vec<OsString>,

    /// Time that the command and its descendants have to exit after the stop signal, before they are killed
    #[arg(long, value_name = "TIME", default_value = "10s", env = "COTERIE_GRACE", value_parser = parse_duration)]
    #[arg(visible_alias = "stop-timeout", help_heading = "Membership")]
    grace: Duration,

    /// Processes that receive the stop signal and forwarded signals
    #[arg(long, value_name = "MODE", default_value = "group", env = "COTERIE_KILL_MODE")]
    #[arg(help_heading = "Membership")]
    kill_mode: KillMode,

    /// Exit 1 when leadership is lost or the health check fails, instead of campaigning again
    #[arg(long, help_heading = "Membership")]
    exit_on_loss: bool,

    /// Serve /health, /ready and /metrics at this address; a bare port binds to 127.0.0.1 [default: off]
    #[arg(long, value_name = "[IP:]PORT", env = "COTERIE_LEAD_HTTP_MONITOR", value_parser = parse_listen_address)]
    #[arg(help_heading = "HTTP")]
    http_monitor: Option<SocketAddr>,

    /// Hosts from which this member accepts `coterie drain` [default: anywhere in a secure cluster, otherwise host]
    ///
    /// In a secure cluster, each request also needs an operator's token or a seed's key.
    #[arg(long, value_name = "WHERE", env = "COTERIE_LEAD_ACCEPT_CHANGES_FROM")]
    #[arg(help_heading = "Security")]
    accept_changes_from: Option<ChangeSource>,

    #[command(flatten)]
    health: HealthArgs,

    #[command(flatten)]
    node: NodeArgs,

    #[command(flatten)]
    member: MemberArgs,
}

impl LeadArgs {
    /// Falls back to the seed list of a configuration directory.
    pub(crate) fn with_default_files(mut self) -> Self {
        if SeedSource::find(self.node.config.as_deref(), &self.node.seeds).is_err() {
            // An operator's own directory has no join token.
            let lacks_token = |list: &PathBuf| token_beside(list, JOIN_TOKEN).is_none();
            self.node.config = seed_lists().min_by_key(lacks_token);
        }
        self
    }
}

/// Turns a node's positional address into an option.
fn address_option(place: Arg) -> Arg {
    let help = "Address that other nodes connect to; IP can be a host name or `auto`, and port 0 means a free \
                port [default: the local IP address that reaches a seed, and a free port]";
    let option = place.long("address").value_name("IP:PORT").num_args(1).action(ArgAction::Set);
    option.help(help).help_heading("Network")
}

fn log_file_option(log_file: Arg) -> Arg {
    let help = "Write the event log to this file; repeatable [example: {role}_{ip}_{port}.log]";
    log_file.default_value("none").help(help)
}

#[cfg(unix)]
pub(crate) use wrapper::lead;

#[cfg(not(unix))]
pub(crate) fn lead(_: LeadArgs) -> std::process::ExitCode {
    use coterie_common::net::{Failure, process};

    let problem = "`coterie lead` needs Unix process groups, which this system lacks";
    process::exit("coterie", Err(Failure::usage(problem)))
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    #[test]
    fn stop_timeout_is_an_alias_of_grace() {
        let words = ["lead", "scheduler", "--stop-timeout", "3s", "--", "job"];
        let matches = LeadArgs::augment_args(Command::new("lead")).try_get_matches_from(words).unwrap();
        assert_eq!(LeadArgs::from_arg_matches(&matches).unwrap().grace, Duration::from_secs(3));
    }
}
