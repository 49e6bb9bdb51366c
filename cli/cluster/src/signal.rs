//! Sends signals to a cluster's processes.
//!
//! Windows has no signals. There a node can be killed, but it cannot be paused or shut down gracefully.

use std::process::Child;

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

/// Sends `signal` to the running process `child`.
#[cfg(unix)]
pub(super) fn send(child: &mut Child, signal: NodeSignal) {
    use rustix::process::{Pid, Signal, kill_process};

    let signal = match signal {
        NodeSignal::Kill => Signal::KILL,
        NodeSignal::Stop => Signal::STOP,
        NodeSignal::Continue => Signal::CONT,
        NodeSignal::Terminate => Signal::TERM,
    };
    // This fails only if the process has just exited, and then it needs no signal.
    let _ = kill_process(Pid::from_child(child), signal);
}

/// Kills `child` on `Kill` and `Terminate`, so a terminated peer is declared dead. Ignores other signals.
#[cfg(not(unix))]
pub(super) fn send(child: &mut Child, signal: NodeSignal) {
    if let NodeSignal::Kill | NodeSignal::Terminate = signal {
        let _ = child.kill();
    }
}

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

/// Ends this process when its parent exits. Only Linux has a parent-death signal, so a thread waits for that.
#[cfg(not(target_os = "linux"))]
pub(super) fn die_with(parent: &str) -> Result<(), String> {
    let parent: u32 = parent.parse().map_err(|_| format!("invalid ID of the parent process: {parent:?}"))?;
    let watch = move || {
        #[cfg(windows)]
        coterie_common::net::platform::wait_for_exit(parent);
        #[cfg(unix)]
        while std::os::unix::process::parent_id() == parent {
            const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(200);
            coterie_common::base::clock::sleep_thread(POLL_INTERVAL);
        }
        std::process::exit(1);
    };
    let thread = std::thread::Builder::new().name("parent".to_owned()).spawn(watch);
    thread.map(drop).map_err(|error| format!("cannot watch the parent process: {error}"))
}
