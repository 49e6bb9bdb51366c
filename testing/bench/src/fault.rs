//! The ways in which a benchmark makes a process fail.

use coterie_common::net::Failure;
use coterie_local_cluster::NodeProcess;
use coterie_local_cluster::process::STOP_TIME_MAX;

/// A failure that a benchmark injects into a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// SIGKILL. The kernel closes the process's connections.
    Kill,
    /// SIGSTOP. The connections stay open, so only timeouts can detect the failure.
    Pause,
}

impl Fault {
    pub(crate) fn inject(self, process: &mut NodeProcess) -> Result<(), Failure> {
        match self {
            Fault::Kill => process.kill(),
            Fault::Pause if cfg!(unix) => process.pause(),
            Fault::Pause => return Err(Failure::running("a pause needs SIGSTOP, which this system lacks")),
        }
        Ok(())
    }

    /// Returns the fault's name in a benchmark's title.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Fault::Kill => "kill -9",
            Fault::Pause => "SIGSTOP",
        }
    }
}

/// Kills `process`, which may be paused or already dead, and waits until it has exited.
pub(crate) fn reap(process: &mut NodeProcess) {
    process.kill();
    process.wait_or_kill(STOP_TIME_MAX);
}
