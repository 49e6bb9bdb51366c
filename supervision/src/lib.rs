//! Runs processes on behalf of a node, so that none outlives it, and checks the health of services.
//!
//! - [`child`] runs the command of `coterie lead` or of `peer -- COMMAND`, and those of health checks.
//! - [`shell_command`] starts the short commands of hooks, which may leave a daemon.
//! - [`HealthCheck`] probes a service, and [`HealthTracker`] turns the results into its health.
//! - [`NetworkCheck`] is a TCP or HTTP check with further options, for registered instances.

mod checks;
pub mod child;
pub mod shell_command;

#[doc(hidden)]
pub use checks::fuzz;
pub use checks::{
    CheckFailure, CheckTarget, FailureKind, HealthChange, HealthCheck, HealthTracker, HttpRequest,
    NetworkCheck, Outcome, Probed, Schedule, TlsOptions, parse_check_time, run_script, spawn_checks_thread,
};
