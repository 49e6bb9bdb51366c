//! A minimal init process, for a wrapper that is the first process of a container.
//!
//! That process adopts every orphan and must reap it. A peer cannot, because waiting for any child would take the exit
//! statuses of its hooks and health checks from the tasks that wait for them. The first process therefore runs the
//! program again as its only child.

use std::io;
use std::os::unix::process::CommandExt;

use rustix::process::{Pid, WaitOptions, getpid, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};

use super::group::shell_status;
use super::helper::own_program;
use super::signals::{Request, Signals};

/// Returns whether this process is the first of its PID namespace.
pub fn is_init() -> bool {
    getpid().is_init()
}

/// Runs this process's command line as a child, forwards signals to it, and reaps orphans. Returns the child's status.
pub fn run_as_init() -> io::Result<u8> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mut signals = Signals::install()?;
        let mut child_changes = signal(SignalKind::child())?;
        // In a group of its own, the child gets Ctrl-C only from this process, and not also from the terminal.
        let child = own_program()?.args(std::env::args_os().skip(1)).process_group(0).spawn()?;
        let child = Pid::from_child(&child);
        loop {
            while let Ok(Some((reaped, status))) = wait(WaitOptions::NOHANG) {
                if let Some(status) = shell_status(status).filter(|_| reaped == child) {
                    return Ok(status);
                }
            }
            tokio::select! {
                _ = child_changes.recv() => {}
                request = signals.next() => match request {
                    Request::Stop(signal) | Request::Forward(signal) => drop(kill_process(child, signal)),
                    // No shell could resume the child.
                    Request::Suspend => {}
                },
            }
        }
    })
}
