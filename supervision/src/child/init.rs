//! A minimal init process, for a wrapper that is the first process of a container.
//!
//! That process adopts every orphan and must reap it. A wrapper reaps only while its command runs, and the kernel would
//! not let it pause itself. The first process therefore runs the program again as its only child.

use std::io;
use std::os::unix::process::CommandExt;

use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};

use super::group::shell_status;
use super::helper::own_program;
use super::signals::{Request, Signals};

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
        let mut command = own_program()?;
        if terminal == Terminal::Detached {
            command.process_group(0);
        }
        let child = Pid::from_child(&command.args(std::env::args_os().skip(1)).spawn()?);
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
                    Request::Suspend => drop(kill_process(child, Signal::CONT)),
                },
            }
        }
    })
}
