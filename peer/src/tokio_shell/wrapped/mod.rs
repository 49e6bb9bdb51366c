//! `peer ... -- COMMAND`: runs a service as the peer's child.
//!
//! `operands` separates the command from the address, and `wrapper` ends the membership when the command exits.

#[cfg(unix)]
mod operands;
#[cfg(not(unix))]
mod unsupported;
#[cfg(unix)]
mod wrapper;

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use coterie_common::net::options::{parse_any_duration, parse_duration};
use coterie_supervision::child::KillMode;

#[cfg(not(unix))]
pub(super) use unsupported::{Wrapper, take_command};
#[cfg(unix)]
pub(super) use {operands::take_command, wrapper::Wrapper};

/// Command-line options of a peer that runs a command.
#[derive(Args, Clone, Debug)]
#[cfg_attr(not(unix), allow(dead_code, reason = "a command runs only on Unix"))]
pub(super) struct WrapArgs {
    /// A service to run as the peer's child, and its arguments; the peer exits when it does
    #[arg(value_name = "COMMAND", last = true, conflicts_with = "check")]
    pub(super) operands: Vec<OsString>,

    /// Time from the start of the drain until the peer signals COMMAND to stop [default: 2s with --service, otherwise 0s]
    #[arg(long, value_name = "TIME", env = "COTERIE_DRAIN_TIME", value_parser = parse_drain_time)]
    #[arg(help_heading = "Services")]
    drain_time: Option<Duration>,

    /// Time that COMMAND and its descendants have to exit after the stop signal, before the peer kills them; also
    /// the time that HTTP clients have to release their leaderships and shards [default: 5s for COMMAND, 30s for clients]
    #[arg(long, value_name = "TIME", env = "COTERIE_STOP_TIMEOUT", value_parser = parse_duration)]
    #[arg(help_heading = "Services")]
    pub(super) stop_timeout: Option<Duration>,

    /// Processes that receive the stop signal and forwarded signals
    #[arg(long, value_name = "MODE", default_value = "group", env = "COTERIE_KILL_MODE")]
    #[arg(help_heading = "Services")]
    kill_mode: KillMode,
}

/// Parses a duration that may be zero.
fn parse_drain_time(text: &str) -> Result<Duration, String> {
    parse_any_duration(text).or_else(|_| parse_duration(text))
}
