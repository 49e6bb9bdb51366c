//! A minimal init process, for a wrapper that is the first process of a container.
//!
//! That process adopts every orphan and must reap it. A wrapper reaps only while its command runs, and the kernel would
//! not let it pause itself. The first process therefore runs the program again as its only child.

use std::io;
use std::os::unix::process::CommandExt;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

use super::helper::own_program;
use super::reaper::{exit_status, shell_status};
use super::signals::{Request, Signals};

/// How long the other processes may run after a signal has ended the child. A supervisor needs up to 2 s for its report.
const AFTER_CRASH_TIME_MAX: Duration = Duration::from_secs(3);

/// The child's relation to the container's terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Terminal {
    /// The child has a process group of its own, so it gets Ctrl-C only from the first process.
    Detached,
    /// The child stays in the foreground and may read the terminal. It can get Ctrl-C twice.
    Shared,
}

/// Runs this process's command line as a child, forwards signals to it, and reaps orphans. Returns the child's status.
pub fn run_as_init(terminal: Terminal) -> io::Result<u8> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mut signals = Signals::install()?;
        let mut child_changes = signal(SignalKind::child())?;
        let mut command = own_program("coterie")?;
        if terminal == Terminal::Detached {
            command.process_group(0);
        }
        let child = Pid::from_child(&command.args(std::env::args_os().skip(1)).spawn()?);
        loop {
            while let Ok(Some((reaped, status))) = wait(WaitOptions::NOHANG) {
                if let Some(status) = exit_status(status).filter(|_| reaped == child) {
                    // This process's exit kills all others, so a supervisor could not prove the end of its command.
                    let reap_all = async {
                        while let Ok(reaped) = wait(WaitOptions::NOHANG) {
                            if reaped.is_none() {
                                child_changes.recv().await;
                            }
                        }
                    };
                    if status.code().is_none() {
                        let _ = timeout(AFTER_CRASH_TIME_MAX, reap_all).await;
                    }
                    return Ok(shell_status(status));
                }
            }
            tokio::select! {
                _ = child_changes.recv() => {}
                request = signals.next() => match request {
                    Request::Stop(signal) | Request::Forward(signal) => drop(kill_process(child, signal)),
                    // No shell could resume the child.
                    Request::Suspend => drop(kill_process(child, Signal::CONT)),
                },
            }
        }
    })
}
