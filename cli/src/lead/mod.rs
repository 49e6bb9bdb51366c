//! `coterie lead`: runs a command only while this member leads an election.
//!
//! Three processes take part. The *wrapper* is the member. The *command* is its child, and leads a session and a process
//! group of its own. The *supervisor* is another child, which kills that group if the wrapper dies or lets the lease run
//! out. The command starts as a *launcher*, which pauses until the supervisor knows the group. The command therefore
//! never runs unsupervised.

#[cfg(unix)]
mod group;
#[cfg(unix)]
mod launcher;
#[cfg(unix)]
mod signals;
#[cfg(unix)]
mod supervisor;
#[cfg(unix)]
mod wrapper;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Arg, ArgAction, Args};
use coterie_common::net::Failure;
use coterie_common::net::options::{NodeArgs, parse_duration};
use coterie_common::net::process::exit;
use coterie_peer::tokio_shell::{MemberArgs, parse_election};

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

    /// Time that the command has to exit after SIGTERM, SIGINT or SIGQUIT before it is killed
    #[arg(long, value_name = "TIME", default_value = "10s", env = "COTERIE_GRACE", value_parser = parse_duration)]
    #[arg(help_heading = "Membership")]
    grace: Duration,

    /// Exit 1 when leadership is lost, instead of campaigning again
    #[arg(long, help_heading = "Membership")]
    exit_on_loss: bool,

    #[command(flatten)]
    node: NodeArgs,

    #[command(flatten)]
    member: MemberArgs,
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

/// The arguments that the wrapper passes to the launcher.
#[derive(Args, Debug)]
#[cfg_attr(not(unix), allow(dead_code, reason = "the command runs only on Unix"))]
pub struct LaunchArgs {
    /// The soft limit on open files that the wrapper inherited
    #[arg(long)]
    open_files: Option<u64>,
    /// The program to run
    program: OsString,
    /// Its arguments
    arguments: Vec<OsString>,
}

#[cfg(unix)]
pub(crate) use {launcher::launch, supervisor::supervise, wrapper::lead};

#[cfg(not(unix))]
pub(crate) use {unsupported as launch, unsupported as lead, unsupported as supervise};

#[cfg(not(unix))]
pub(crate) fn unsupported<T>(_: T) -> ExitCode {
    let problem = "`coterie lead` needs Unix process groups, which this system lacks";
    exit_with(Err(Failure::usage(problem)))
}

/// The arguments of the supervisor, which takes its orders from stdin.
#[derive(Args, Clone, Copy, Debug)]
pub struct SuperviseArgs {}

/// Flushes the diagnostics, and returns the status or the failure's exit code.
fn exit_with(result: Result<u8, Failure>) -> ExitCode {
    let status = result.as_ref().ok().copied();
    let code = exit("coterie", result.map(drop));
    status.map_or(code, ExitCode::from)
}

/// Returns a command that runs a hidden subcommand of this program.
#[cfg(unix)]
fn own_subcommand(name: &str) -> std::io::Result<std::process::Command> {
    use std::os::unix::process::CommandExt;

    // Linux's link still works after an upgrade has replaced the program's file.
    let link = std::path::PathBuf::from("/proc/self/exe");
    let mut command = std::process::Command::new(if link.exists() { link } else { std::env::current_exe()? });
    command.arg0("coterie").arg(name);
    coterie_common::net::notify::hide_from(&mut command);
    Ok(command)
}
