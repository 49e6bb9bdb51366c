//! Process setup and exit: descriptor limits, diagnostics, signals and exit codes.

use std::future::Future;
use std::process::ExitCode;
use std::sync::LazyLock;

use tokio::sync::watch;

use super::{diagnostics, subscriber};
use crate::base::limits::DESCRIPTORS_MIN;
use crate::net::Failure;
use crate::net::platform::{descriptor_limit, fix_mmap_threshold};
pub use crate::net::platform::{raise_descriptor_limit, survive_file_size_limit};

/// The environment variable that makes a node die with its parent. Its value must be the parent's PID.
pub const DIES_WITH: &str = "COTERIE_DIES_WITH";

/// Announces each SIGHUP that does not stop the process.
static RELOADS: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

/// Wakes the receivers of [`reloads`]. A program that handles SIGHUP itself must call it.
pub fn reload() {
    RELOADS.send_replace(());
}

/// Returns a receiver that wakes at each [`reload`].
pub fn reloads() -> watch::Receiver<()> {
    RELOADS.subscribe()
}

/// Waits for SIGTERM, Ctrl-C or the loss of the controlling terminal. Any other SIGHUP causes a [`reload`].
pub async fn stop_signal() {
    crate::net::platform::stop_signal(reload).await;
}

/// Flushes the diagnostics and returns the exit code. An error is printed to stderr as `name: cause: cause`.
pub fn exit(name: &str, result: Result<(), Failure>) -> ExitCode {
    let Err(failure) = result else {
        diagnostics::close();
        return ExitCode::SUCCESS;
    };
    let code = match failure {
        Failure::Usage(_) => 2,
        Failure::Running(_) => 1,
    };
    diagnostics::print_error(&format!("{name}: {failure}"));
    diagnostics::close();
    ExitCode::from(code)
}

/// Sets up diagnostics and raises the descriptor limit. Fails if the limit is still too low.
pub fn prepare() -> Result<(), Failure> {
    subscriber::init()?;
    raise_descriptor_limit();
    match descriptor_limit() {
        Some(few) if few < DESCRIPTORS_MIN => Err(Failure::running(format!(
            "the open file limit is {few}; raise it to at least {DESCRIPTORS_MIN} (ulimit -n)"
        ))),
        Some(_) | None => Ok(()),
    }
}

/// Prepares the process, and runs `work` on a single-threaded runtime.
pub fn block_on(work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    fix_mmap_threshold();
    prepare()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(work);
    // Dropping the runtime would wait for DNS lookups, and an unanswered one takes ten seconds.
    runtime.shutdown_background();
    result
}
