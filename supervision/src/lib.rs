//! Runs processes on behalf of a node, so that none outlives it, and checks the health of services.
//!
//! - [`child`] runs the command of `coterie lead` or of `peer -- COMMAND`, and those of health checks.
//! - [`shell_command`] starts the short commands of hooks, which may leave a daemon.
//! - [`Target`] is what a health check tests, and [`Scheduler`] repeats the test and turns the results into a health.

mod checks;
pub mod child;
pub mod shell_command;

#[doc(hidden)]
pub use checks::fuzz;
pub use checks::{
    CheckFailure, FailureKind, HttpRequest, NetworkCheck, Outcome, Schedule, Scheduler, Target, TlsOptions,
    spawn_checks_thread,
};
