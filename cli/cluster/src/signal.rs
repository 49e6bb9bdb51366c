//! Sends signals to a cluster's processes.
//!
//! Windows has no signals. There a node can be killed, but it cannot be paused or shut down gracefully.

/// A signal for a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeSignal {
    /// SIGKILL.
    Kill,
    /// SIGSTOP: the process pauses, and its connections stay open.
    Stop,
    /// SIGCONT.
    Continue,
    /// SIGTERM: the node shuts down gracefully.
    Terminate,
}

#[cfg(unix)]
mod kernel {
    use rustix::process::{Pid, Signal, kill_process};

    use super::NodeSignal;

    /// Sends `signal` to the running process with this PID.
    pub(crate) fn send(process: u32, signal: NodeSignal) {
        let signal = match signal {
            NodeSignal::Kill => Signal::KILL,
            NodeSignal::Stop => Signal::STOP,
            NodeSignal::Continue => Signal::CONT,
            NodeSignal::Terminate => Signal::TERM,
        };
        if let Some(pid) = i32::try_from(process).ok().and_then(Pid::from_raw) {
            // This fails only if the process has just exited, and then it needs no signal.
            let _ = kill_process(pid, signal);
        }
    }
}

#[cfg(not(unix))]
mod kernel {
    use std::process::{Command, Stdio};

    use super::NodeSignal;

    /// Kills the process on `Kill` and `Terminate`, so a terminated peer is declared dead. Ignores other signals.
    pub(crate) fn send(process: u32, signal: NodeSignal) {
        if let NodeSignal::Kill | NodeSignal::Terminate = signal {
            let id = process.to_string();
            let mut kill = Command::new("taskkill");
            let _ = kill.args(["/F", "/PID", &id]).stdout(Stdio::null()).stderr(Stdio::null()).status();
        }
    }
}

pub(super) use kernel::send;

/// Asks the kernel to kill this process when its parent exits for any reason.
#[cfg(target_os = "linux")]
pub(super) fn die_with(parent: &str) -> Result<(), String> {
    use rustix::process::{Signal, getppid, set_parent_process_death_signal};

    set_parent_process_death_signal(Some(Signal::KILL)).map_err(|e| e.to_string())?;
    // The parent may have exited before the call above.
    if getppid().map(|pid| pid.as_raw_nonzero().to_string()).as_deref() == Some(parent) {
        Ok(())
    } else {
        Err("the parent process has exited".to_owned())
    }
}

/// Does nothing, because only Linux has a parent-death signal. Elsewhere a node may outlive a killed `coterie up`.
#[cfg(not(target_os = "linux"))]
pub(super) fn die_with(_parent: &str) -> Result<(), String> {
    Ok(())
}
