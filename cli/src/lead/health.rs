//! The health check with which `coterie lead` finds a command that hangs.

use std::time::Duration;

use clap::{Args, value_parser};
use coterie_common::net::options::parse_duration;
use coterie_supervision::{HealthCheck, parse_check_time};

/// The options of the check. The variables differ from a peer's, because the command inherits them and may be a peer.
#[derive(Args, Clone, Debug)]
#[cfg_attr(not(unix), allow(dead_code, reason = "the command runs only on Unix"))]
pub(super) struct HealthArgs {
    /// Check the running command, and stop it and resign if the check keeps failing [example: http://127.0.0.1:8000/up]
    ///
    /// CHECK is `tcp://HOST:PORT`, `http://HOST:PORT/PATH`, `https://HOST:PORT/PATH` or `cmd:COMMAND`.
    #[arg(long, value_name = "CHECK", env = "COTERIE_LEAD_HEALTH_CHECK", value_parser = parse_check)]
    #[arg(help_heading = "Services")]
    health_check: Option<HealthCheck>,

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

fn parse_check(text: &str) -> Result<HealthCheck, String> {
    let check: HealthCheck = text.parse()?;
    if check.needs_service() {
        return Err(
            "the command has no advertised address; name one, as in http://127.0.0.1:8000/up".to_owned()
        );
    }
    Ok(check)
}

#[cfg(unix)]
impl HealthArgs {
    pub(super) fn is_enabled(&self) -> bool {
        self.health_check.is_some()
    }

    /// Checks a command that has just started, until it counts as failed. Returns the last failure.
    pub(super) async fn wait_for_failure(self) -> coterie_supervision::CheckFailure {
        let Some(check) = self.health_check else { return std::future::pending().await };
        let clock = coterie_common::base::clock::Clock::start();
        let mut counts_from = clock.now() + self.health_start_period;
        let mut failures = 0;
        loop {
            // The check names its own target, so it ignores the address of a service.
            match check.run(([0, 0, 0, 0], 0).into(), self.health_timeout).await {
                Ok(()) => (failures, counts_from) = (0, clock.now()),
                Err(_) if clock.now() < counts_from => {}
                Err(failure) if failures + 1 >= self.health_fall => return failure,
                Err(_) => failures += 1,
            }
            tokio::time::sleep(self.health_interval).await;
        }
    }
}
