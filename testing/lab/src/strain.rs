//! Faults that impair a process without ending it.

use std::io;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use coterie_common::base::clock::sleep_thread;
use rustix::process::{Pid, Signal, kill_process};

use super::tool::run;

/// The period of the starvation cycle.
const PERIOD: Duration = Duration::from_millis(100);

/// The time that a starved process runs in each period, as under a CPU quota of 5 %.
const RUN_TIME: Duration = Duration::from_millis(5);

/// The interval at which to check whether `strace` has attached.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The `strace` option that delays every system call by 10 minutes, which outlasts any test.
const DELAY: &str = "inject=all:delay_enter=600000000";

/// An impairment of a process. It ends when it is dropped.
#[derive(Debug)]
pub(super) enum Strain {
    /// The `strace` process that blocks the main thread. The other threads keep running.
    Deadlock(Child),
    /// The stop channel and the handle of the thread that keeps stopping and continuing the process.
    Starvation(Option<Sender<()>>, Option<JoinHandle<()>>),
}

impl Strain {
    /// Blocks the node's protocol thread. Its other threads keep running, and its kernel answers.
    pub(super) fn deadlock(pid: u32) -> io::Result<Self> {
        let mut tracer = Command::new("strace");
        tracer.args(["-qq", "-o", "/dev/null", "-e", DELAY, "-p", &pid.to_string()]);
        tracer.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let tracer = tracer.spawn().map_err(|e| io::Error::other(format!("strace: {e}")))?;
        let mut strain = Strain::Deadlock(tracer);
        strain.wait_for_tracer(pid)?;
        Ok(strain)
    }

    /// Waits until `strace` has attached. Returns an error if this machine forbids that.
    fn wait_for_tracer(&mut self, pid: u32) -> io::Result<()> {
        let Strain::Deadlock(tracer) = self else { return Ok(()) };
        while std::fs::read_to_string(format!("/proc/{pid}/status"))?.contains("TracerPid:\t0\n") {
            if let Some(status) = tracer.try_wait()? {
                return Err(io::Error::other(format!(
                    "strace cannot attach ({status}); check the ptrace permissions"
                )));
            }
            sleep_thread(POLL_INTERVAL);
        }
        Ok(())
    }

    pub(super) fn starvation(pid: u32) -> io::Result<Self> {
        let victim = i32::try_from(pid).ok().and_then(Pid::from_raw);
        let victim = victim.ok_or_else(|| io::Error::other(format!("{pid} is not a valid process ID")))?;
        let (stop, stopped) = mpsc::channel::<()>();
        let starve = move || {
            let sleep_unless_stopped =
                |time| matches!(stopped.recv_timeout(time), Err(RecvTimeoutError::Timeout));
            while kill_process(victim, Signal::STOP).is_ok() && sleep_unless_stopped(PERIOD - RUN_TIME) {
                let _ = kill_process(victim, Signal::CONT);
                if !sleep_unless_stopped(RUN_TIME) {
                    break;
                }
            }
            let _ = kill_process(victim, Signal::CONT);
        };
        let thread = std::thread::Builder::new().name("hunger".to_owned()).spawn(starve)?;
        Ok(Strain::Starvation(Some(stop), Some(thread)))
    }
}

impl Drop for Strain {
    fn drop(&mut self) {
        match self {
            Strain::Deadlock(tracer) => {
                let _ = tracer.kill();
                let _ = tracer.wait();
            }
            Strain::Starvation(stop, thread) => {
                drop(stop.take());
                let _ = thread.take().map(JoinHandle::join);
            }
        }
    }
}

/// Prevents a process from opening files and connections.
pub(super) fn take_descriptors(pid: u32) -> io::Result<()> {
    run("prlimit", &["--pid", &pid.to_string(), "--nofile=0:"]).map(drop)
}
