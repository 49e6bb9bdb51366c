//! The health check with which `coterie lead` finds a command that hangs.

use std::time::Duration;

use clap::{Args, value_parser};
use coterie_common::net::options::parse_duration;
use coterie_integrations::{ShortCheck, parse_check_time};
use coterie_supervision::Target;

/// The options of the check. The variables differ from a peer's, because the command inherits them and may be a peer.
#[derive(Args, Clone, Debug)]
#[cfg_attr(not(unix), allow(dead_code, reason = "the command runs only on Unix"))]
pub(super) struct HealthArgs {
    /// Check the running command, and stop it and resign if the check keeps failing [example: http://127.0.0.1:8000/up]
    ///
    /// CHECK is `tcp://HOST:PORT`, `http://HOST:PORT/PATH`, `https://HOST:PORT/PATH` or `cmd:COMMAND`. The certificate of an
    /// `https` URL is not verified.
    #[arg(long, value_name = "CHECK", env = "COTERIE_LEAD_HEALTH_CHECK", value_parser = parse_check)]
    #[arg(help_heading = "Services")]
    health_check: Option<Target>,

    /// Time from the end of one check to the start of the next, from 10ms to 1h
    #[arg(long, value_name = "TIME", default_value = "2s", env = "COTERIE_LEAD_HEALTH_INTERVAL", value_parser = parse_check_time)]
    #[arg(help_heading = "Services")]
    health_interval: Duration,

    /// Time after which a check fails, from 10ms to 1h
    #[arg(long, value_name = "TIME", default_value = "1s", env = "COTERIE_LEAD_HEALTH_TIMEOUT", value_parser = parse_check_time)]
    #[arg(help_heading = "Services")]
    health_timeout: Duration,

    /// Consecutive failed checks after which the command is stopped, from 1 to 100
    #[arg(long, value_name = "N", default_value_t = 3, env = "COTERIE_LEAD_HEALTH_FALL", value_parser = value_parser!(u32).range(1..=100))]
    #[arg(help_heading = "Services")]
    health_fall: u32,

    /// Time after the command's start in which failed checks do not count, unless one has passed
    #[arg(long, value_name = "TIME", default_value = "10s", env = "COTERIE_LEAD_HEALTH_START_PERIOD", value_parser = parse_duration)]
    #[arg(help_heading = "Services")]
    health_start_period: Duration,
}

fn parse_check(text: &str) -> Result<Target, String> {
    text.parse::<ShortCheck>()?.target()
}

#[cfg(unix)]
impl HealthArgs {
    pub(super) fn is_enabled(&self) -> bool {
        self.health_check.is_some()
    }

    /// Checks a command that has just started, until it counts as failed. Returns the last failure.
    pub(super) async fn wait_for_failure(self) -> coterie_supervision::CheckFailure {
        use coterie_supervision::{Schedule, Scheduler};
        let Some(target) = self.health_check else { return std::future::pending().await };
        let (interval, timeout, fall) = (self.health_interval, self.health_timeout, self.health_fall);
        let schedule = Schedule { interval, timeout, rise: 1, fall, degraded_fall: fall };
        let mut scheduler = Scheduler::with_start_period(schedule, self.health_start_period);
        loop {
            let result = target.run(timeout).await;
            if scheduler.handle_result(target.health_of(&result), false).new_hold.is_some()
                && let Err(failure) = result
            {
                return failure;
            }
            scheduler.wait().await;
        }
    }
}
