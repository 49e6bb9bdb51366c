//! The supervisor's process. It is the command's parent, and exits only when all the command's processes have ended.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

use coterie_common::base::clock::time_including_suspend;
use coterie_common::base::limits::LEASE_RANGE;
use coterie_common::net::Failure;
use coterie_common::net::diagnostics::print_line;
use coterie_common::net::platform::Process;
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::descendants::own_id;
use super::exit_with;
use super::launcher::Launcher;
use super::protocol::{Channel, Notice, Order, send};
use super::reaper::{Reaper, killed};
use super::signals::Signals;
use super::unkillable::{KILL_TIME_MAX, describe};
use super::witness::{Testimony, mark_ended};

/// The longest sleep before a deadline. Timers do not count time in system suspend, but the lease does.
const SLEEP_MAX: Duration = Duration::from_millis(50);

/// Runs the supervisor.
pub(super) fn supervise(name: &OsStr) -> ExitCode {
    // With another name, the supervisor survives `killall -9 coterie`.
    #[cfg(target_os = "linux")]
    let _ = std::ffi::CString::new(name.as_encoded_bytes()).map(|name| rustix::thread::set_name(&name));
    #[cfg(not(target_os = "linux"))]
    let _ = name;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime.and_then(|runtime| runtime.block_on(run()));
    exit_with("coterie", result.map(|()| 0).map_err(Failure::from))
}

async fn run() -> io::Result<()> {
    // A service manager may signal every process of the service. The supervisor must outlast the grace time.
    let _ignored = Signals::install()?;
    // systemd's watchdog sends this signal.
    let _ignored_too = signal(SignalKind::from_raw(Signal::ABORT.as_raw()))?;
    let (mut channel, descriptors) =
        Channel::accept(UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?))?;
    let mut descriptors = descriptors.into_iter();
    let (stdin, mark) = (descriptors.next(), descriptors.next().map(File::from));
    // The wrapper sends no statement before `Ready`, so a statement proves that this was its pidfd.
    let wrapper = Process::parent();
    let launcher = channel.next(Launcher::parse).await;
    let mut supervisor = Supervisor {
        channel,
        reaper: Reaper::new()?,
        launcher,
        stdin,
        mark,
        deadline: None,
        testimony: None,
        is_killing: false,
        has_exited: false,
        has_ended: false,
    };
    supervisor.notify(Notice::Ready);
    supervisor.follow_orders().await;
    let time_left = supervisor.deadline.unwrap_or_default().saturating_sub(time_including_suspend());
    let testimony = supervisor.testimony.take();
    let (ended, proof) = oneshot::channel();
    let kill = async {
        if timeout(KILL_TIME_MAX, supervisor.kill_all()).await.is_err() {
            print_line(&format!("coterie: cannot kill {}, so no exit is reported", describe(own_id())));
            supervisor.kill_all().await;
        }
        let _ = ended.send(());
    };
    let report = async {
        if let (Some(testimony), Ok(wrapper)) = (testimony, wrapper) {
            let proof = async { drop(tokio::join!(wrapper.ended(), proof)) };
            testimony.give(proof, time_left.min(*LEASE_RANGE.end())).await;
        }
    };
    tokio::join!(kill, report);
    Ok(())
}

struct Supervisor {
    channel: Channel,
    reaper: Reaper,
    /// The command, while it may still start.
    launcher: Option<Launcher>,
    stdin: Option<OwnedFd>,
    /// The file that gets the mark of the command's end.
    mark: Option<File>,
    deadline: Option<Duration>,
    testimony: Option<Testimony>,
    is_killing: bool,
    /// Whether the wrapper was sent `Exited`, and `Ended`.
    has_exited: bool,
    has_ended: bool,
}

impl Supervisor {
    /// Returns when the wrapper has released this supervisor or has died.
    async fn follow_orders(&mut self) {
        loop {
            self.poll();
            let (is_killing, is_running) = (self.is_killing, self.launcher.is_none() && !self.has_ended);
            let reaper = &mut self.reaper;
            let changed = async { if is_killing { reaper.kill_due().await } else { reaper.changed().await } };
            tokio::select! {
                biased;
                order = self.channel.next(Order::parse) => match order {
                    Some(Order::Run(variables)) => self.start(variables),
                    Some(Order::Deadline(time)) => self.deadline = Some(time),
                    Some(Order::Signal(scope, signal)) if is_running => self.reaper.signal(scope, signal),
                    Some(Order::Signal(..)) => {}
                    Some(Order::Kill) => self.begin_kill(),
                    Some(Order::Witness(text)) => self.testimony = Testimony::parse(&text),
                    Some(Order::End) => return self.testimony = None,
                    None => return,
                },
                () = reach(self.deadline), if !is_killing && !self.has_ended => {
                    self.notify(Notice::Expired);
                    self.begin_kill();
                }
                () = changed, if is_running => {}
            }
        }
    }

    fn start(&mut self, variables: Vec<(String, String)>) {
        // After a pause, the deadline may have passed since the wrapper has sent this order.
        let is_late = self.deadline.is_some_and(|deadline| time_including_suspend() >= deadline);
        let Some(launcher) = self.launcher.take_if(|_| !is_late) else { return };
        match launcher.spawn(self.stdin.take(), variables) {
            Ok(command) => {
                self.reaper.command = Some(command);
                self.notify(Notice::Started(command));
            }
            Err(status) => self.reaper.status = Some(ExitStatus::from_raw(i32::from(status) << 8)),
        }
    }

    fn begin_kill(&mut self) {
        (self.launcher, self.is_killing) = (None, true);
    }

    /// Reaps, sends the notices that are due, and continues a kill.
    fn poll(&mut self) {
        if self.launcher.is_some() || self.has_ended {
            return;
        }
        self.has_ended = self.reaper.reap();
        if self.is_killing && !self.has_ended {
            self.reaper.kill();
        }
        if let Some(status) = self.reaper.status.or(self.has_ended.then(killed))
            && !std::mem::replace(&mut self.has_exited, true)
        {
            self.notify(Notice::Exited(status));
        }
        if self.has_ended {
            mark_ended(self.mark.as_ref());
            self.notify(Notice::Ended);
        }
    }

    async fn kill_all(&mut self) {
        self.begin_kill();
        self.poll();
        while !self.has_ended {
            self.reaper.kill_due().await;
            self.poll();
        }
    }

    fn notify(&self, notice: Notice) {
        // If the wrapper has exited, the next read says so.
        let _ = send(&self.channel.socket, &notice);
    }
}

/// Waits until the clock that includes suspend reaches `deadline`, or forever if there is none.
async fn reach(deadline: Option<Duration>) {
    let Some(deadline) = deadline.filter(|deadline| deadline.as_nanos() < u64::MAX.into()) else {
        return std::future::pending().await;
    };
    while let Some(left) = deadline.checked_sub(time_including_suspend()) {
        sleep(left.min(SLEEP_MAX)).await;
    }
}
