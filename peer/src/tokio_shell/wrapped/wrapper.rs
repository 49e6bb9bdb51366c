//! Ties the peer's membership to the life of its command.
//!
//! | The command | The peer |
//! |---|---|
//! | fails by itself | marks its services unhealthy, and exits without leaving, so the cluster records a death |
//! | exits with status 0 | leaves |
//! | is stopped, after a signal to the peer | drains first, and leaves afterwards |

use std::sync::Arc;
use std::time::Duration;

use coterie_common::net::diagnostics::print_line;
use coterie_common::net::process::reload;
use coterie_common::net::{Failure, notify};
use coterie_common::{Advertisement, Health};
use coterie_integrations::Registrations;
use coterie_supervision::child::{
    self, KillMode, Launcher, Outcome, Request, Signal, Signals, Tree, suspend,
};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout, timeout_at};

use super::WrapArgs;
use crate::core::ServiceNotes;
use crate::tokio_shell::Handle;
use crate::tokio_shell::state_dir::StateDir;

/// The default of the time that the command has to exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The default of `--drain-time` for a peer with services. It lets load balancers that poll every second catch up.
const DRAIN_TIME: Duration = Duration::from_secs(2);

/// How long the peer waits for the commit of its drain.
const DRAIN_COMMIT_TIME_MAX: Duration = Duration::from_secs(1);

/// The time that a stop has for all steps after the command's, if the earlier steps take their whole time.
const LEAVE_TIME_MIN: Duration = Duration::from_millis(1_500);

/// The time limit of a stop, unless the options need more. The process must exit within the 10 s of `docker stop`.
const STOP_TIME_MAX: Duration = Duration::from_millis(9_500);

/// How long the peer waits for the commit of its command's failure. The wait delays the command's restart.
const FAILURE_COMMIT_TIME_MAX: Duration = Duration::from_millis(250);

/// The status of a command that SIGKILL has ended.
const KILLED: u8 = 137;

/// The command of a peer, before it starts.
pub(in crate::tokio_shell) struct Wrapper {
    launcher: Launcher,
    args: WrapArgs,
    signals: Signals,
}

impl Wrapper {
    /// If this is the first process of a container, runs the peer as a child and returns its status.
    pub(in crate::tokio_shell) fn run_as_init() -> Option<Result<u8, Failure>> {
        child::is_init().then(|| Ok(child::run_as_init(child::Terminal::Detached)?))
    }

    /// Installs the signal handlers.
    pub(in crate::tokio_shell) fn new(launcher: Launcher, args: WrapArgs) -> Result<Self, Failure> {
        Ok(Wrapper { launcher, args, signals: Signals::install()? })
    }

    /// Waits for a signal that stops the peer before the command has started.
    pub(in crate::tokio_shell) async fn stop_requested(&mut self) {
        self.signals.unless_stopped(std::future::pending::<()>()).await;
    }

    /// Runs the command until it or the peer ends, then ends the other. Returns the exit status. `finish` is the
    /// last step if that is 0.
    pub(in crate::tokio_shell) async fn run(
        self,
        peer: &Handle,
        mut running: JoinHandle<Result<(), Failure>>,
        registrations: &Registrations,
        state_dir: Option<StateDir>,
        finish: impl Future<Output = ()>,
    ) -> Result<u8, Failure> {
        let Wrapper { launcher, args, signals } = self;
        let stop_timeout = args.stop_timeout.unwrap_or(STOP_TIMEOUT);
        let mut command = match Child::start(&launcher, args.kill_mode, signals, state_dir.as_ref()).await {
            Ok(command) => command,
            Err(error) => {
                leave(peer, &mut running).await?;
                return Err(Failure::running(format!("cannot start the command: {error}")));
            }
        };
        let event = tokio::select! {
            event = command.next() => event,
            ended = &mut running => {
                let status = command.stop(Signal::TERM, stop_timeout).await;
                ended.map_err(Failure::running)??;
                return Ok(finish_with(status, finish).await);
            }
        };
        notify::stopping();
        match event {
            Event::Stop(signal) => {
                let drain_time =
                    args.drain_time.unwrap_or(if has_instances(peer) { DRAIN_TIME } else { Duration::ZERO });
                let steps = [DRAIN_COMMIT_TIME_MAX, drain_time, stop_timeout, LEAVE_TIME_MIN];
                let time_max =
                    steps.into_iter().fold(Duration::ZERO, Duration::saturating_add).max(STOP_TIME_MAX);
                let deadline = sleep(time_max);
                command.wait_during(drain(peer, drain_time)).await;
                registrations.stop_service_checks();
                // Many servers reload on SIGHUP, which the peer gets when its terminal closes.
                let signal = if signal == Signal::HUP { Signal::TERM } else { signal };
                let status = command.stop(signal, stop_timeout).await;
                let rest = async {
                    // The leave can take all the remaining time.
                    tokio::join!(leave(peer, &mut running), registrations.flush()).0?;
                    Ok(finish_with(status, finish).await)
                };
                if let Ok(result) = timeout_at(deadline.deadline(), rest).await {
                    return result;
                }
                let consequence = if running.is_finished() {
                    "hooks and writes of the registrations file may be unfinished"
                } else {
                    running.abort();
                    let _ = running.await;
                    "the cluster may record a death, and unconfirmed broadcasts may be lost"
                };
                print_line(&format!("peer: exiting because the stop has taken {time_max:?}; {consequence}"));
                Ok(status)
            }
            Event::Exited(status) => {
                registrations.stop_service_checks();
                registrations.stop();
                // A death takes a ballot, and the end of any lease. This takes one log entry.
                let has_services = mark_unhealthy(peer, &format!("command: exit status {status}"));
                command.tree.kill().await;
                if status == 0 {
                    leave(peer, &mut running).await?;
                    return Ok(finish_with(0, finish).await);
                }
                if has_services {
                    let _ = timeout(FAILURE_COMMIT_TIME_MAX, failure_committed(peer)).await;
                }
                running.abort();
                let _ = running.await;
                print_line(&format!("peer: the command failed with status {status}"));
                Ok(status)
            }
        }
    }
}

async fn finish_with(status: u8, finish: impl Future<Output = ()>) -> u8 {
    // After a failure, waiting would delay the restart.
    if status == 0 {
        finish.await;
    }
    status
}

async fn leave(peer: &Handle, running: &mut JoinHandle<Result<(), Failure>>) -> Result<(), Failure> {
    peer.stop().await;
    running.await.map_err(Failure::running)?
}

/// Tells the cluster that this member drains, and gives the clients time to notice.
async fn drain(peer: &Handle, time: Duration) {
    let services = peer.services();

    if services.update(|state| state.is_draining = true).is_ok() {
        let _ = timeout(DRAIN_COMMIT_TIME_MAX, services.committed()).await;
    }
    sleep(time).await;
}

fn has_instances(peer: &Handle) -> bool {
    !peer.services().desired().services.is_empty() || !peer.services().desired_instances().is_empty()
}

/// Marks every instance unhealthy, and returns whether there is one.
fn mark_unhealthy(peer: &Handle, reason: &str) -> bool {
    let services = peer.services();
    let mark_advertised = |own: &mut Advertisement, notes: &mut ServiceNotes| {
        for (name, service) in &mut own.services {
            service.is_healthy = false;
            notes.reasons.insert(name.clone(), reason.to_owned());
        }
    };
    has_instances(peer)
        && services.update_with_notes(mark_advertised).is_ok()
        && services
            .update_instances(|own| {
                for instance in own.values_mut().map(Arc::make_mut) {
                    (instance.health, instance.reason) = (Health::Unhealthy, Some(reason.to_owned()));
                }
            })
            .is_ok()
}

/// Waits until the seeds have decided about both records that [`mark_unhealthy`] changes.
async fn failure_committed(peer: &Handle) {
    let services = peer.services();
    let _ = services.committed().await;
    // One record has all instances, so any ID will do.
    if let Some(id) = services.desired_instances().keys().next() {
        let _ = services.instance_committed(id).await;
    }
}

/// Something that the wrapper must react to.
enum Event {
    /// The command has exited with this status.
    Exited(u8),
    /// This signal asks the peer to stop.
    Stop(Signal),
}

/// The running command.
struct Child {
    tree: Tree,
    signals: Signals,
    /// Whether the stop signal was sent. The command's exit then counts only when all its descendants have ended.
    is_stopping: bool,
}

impl Child {
    async fn start(
        launcher: &Launcher,
        kill_mode: KillMode,
        signals: Signals,
        state_dir: Option<&StateDir>,
    ) -> std::io::Result<Self> {
        let lock = match state_dir {
            Some(state_dir) => state_dir.start_command().await?,
            None => None,
        };
        let tree = Tree::prepare("peer-supervisor", launcher, kill_mode, lock).await?;
        tree.run(Vec::new());
        Ok(Child { tree, signals, is_stopping: false })
    }

    /// Waits for the next event. Meanwhile forwards other signals.
    async fn next(&mut self) -> Event {
        loop {
            tokio::select! {
                // A service manager may signal the command too. Its exit is then no failure.
                biased;
                request = self.signals.next() => match request {
                    Request::Stop(signal) => return Event::Stop(signal),
                    Request::Forward(signal) => {
                        if signal == Signal::HUP {
                            reload();
                        }
                        self.tree.forward(signal);
                    }
                    Request::Suspend => {
                        self.tree.pause();
                        suspend();
                        self.tree.resume();
                    }
                },
                outcome = self.tree.outcome(self.is_stopping) => {
                    let Outcome::Exited(status) = outcome else {
                        // A new supervisor could not become the command's parent.
                        print_line("peer: killing the command, because its supervisor has died");
                        return Event::Exited(KILLED);
                    };
                    return Event::Exited(status);
                }
            }
        }
    }

    /// Waits until `work` completes, the command exits, or SIGINT arrives. Returns whether `work` completed.
    async fn wait_during(&mut self, work: impl Future<Output = ()>) -> bool {
        // Only a person repeats Ctrl-C. Programs such as `timeout` send SIGTERM twice.
        let interrupted =
            async { while matches!(self.next().await, Event::Stop(it) if it != Signal::INT) {} };
        tokio::select! {
            biased;
            () = work => true,
            () = interrupted => false,
        }
    }

    /// Sends `signal`, and kills what is left after `time_max`. Returns the peer's exit status.
    async fn stop(mut self, signal: Signal, time_max: Duration) -> u8 {
        self.is_stopping = true;
        self.tree.request_stop(signal);
        if self.wait_during(sleep(time_max)).await {
            let running = self.tree.describe_running();
            print_line(&format!("peer: killing {running}, which did not exit within {time_max:?}"));
        }
        let status = self.tree.kill().await;
        // A command without a handler for the signal has also stopped as it was asked to.
        if i32::from(status) == 128 + signal.as_raw() { 0 } else { status }
    }
}
