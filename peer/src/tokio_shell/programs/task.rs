//! The task of one candidate. It serves the client until the candidate ends, and then waits out the last renewal.
//!
//! If the client has declared that its work ends with its process, the exit of that process ends the wait.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coterie_common::base::clock::time_including_suspend;
use coterie_common::base::limits::GROUP_SHARDS_MAX;
use coterie_common::net::platform::Process;
use coterie_common::state::program::{Participant, SecretHash};
use coterie_common::{EventLine, Program, RejectReason};
use coterie_integrations::{
    CandidateError, CandidateEvent, CandidateRequest, CandidateTarget, Holding, StoppedWork,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use super::Slot;
use super::renewals::Renewals;
use super::source::{Change, Ending, Source};
use crate::core::LossReason;
use crate::tokio_shell::node::{DRAINED_LEADER_TIME_MAX, Handle, LeaveDelay};

/// The grants for one round of pings end within this time of each other, and share a heartbeat.
const SAME_GRANT: Duration = Duration::from_millis(20);

/// The number of lines that may wait for a client: a grant and a request for every shard, and as many heartbeats.
const UNSENT_EVENTS_MAX: usize = 3 * GROUP_SHARDS_MAX as usize;

/// How long after the end of its stream a client's exit is expected. An exiting process closes its connections first.
/// Reporting the failure and the release together saves a log entry.
const EXIT_DELAY: Duration = Duration::from_millis(250);

/// The claim in the history if the exit of a client has ended its work.
const CLIENT_EXITED: &str = "its kernel has proved the exit of the client's process";

pub(super) type Reply<T> = oneshot::Sender<Result<T, CandidateError>>;

/// A request of the client. If the task drops the reply, the client learns that the candidate has ended.
#[derive(Debug)]
pub(super) enum Request {
    /// A renewal, with the process that has connected if that is known.
    Renew(Option<Arc<Process>>, Reply<Duration>),
    Release(Vec<StoppedWork>, Reply<()>),
    /// The client wants no further work.
    Stop(Reply<()>),
    Withdraw(Reply<()>),
}

/// Runs the candidate that `program` has requested. `reply` gets its stream.
pub(super) async fn run(
    peer: Handle,
    slot: Slot,
    leave_delay: LeaveDelay,
    request: CandidateRequest,
    program: Program,
    reply: Reply<mpsc::Receiver<CandidateEvent>>,
) {
    let CandidateRequest { target, times, sender, ends_with_sender, mut running, .. } = request;
    running.sort_unstable();
    running.dedup();
    if running.iter().any(|it| it.shard.is_none() != matches!(target, CandidateTarget::Election(_))) {
        let detail = "list each shard with its `token` and `shard`, and a leadership with its `token` alone";
        return drop(reply.send(Err(CandidateError::Invalid(detail.to_owned()))));
    }
    let refusals = slot.table.refusals.clone();
    let warn = |cause: &str| {
        drop(tokio::spawn(refusals.clone().warn(peer.clone(), target.clone(), cause.to_owned())));
    };
    let log_line = |event| {
        let line = EventLine::new(event).with("candidate", slot.number);
        match &target {
            CandidateTarget::Election(name) => line.with("election", name.as_str()),
            CandidateTarget::ShardGroup { name, .. } => line.with("group", name.as_str()),
        }
    };
    let (started, ended) = (log_line("HTTP_CANDIDATE_STARTED"), log_line("HTTP_CANDIDATE_ENDED"));
    let started = started.with("program", program.name.as_str()).with("ttl_ms", millis(times.ttl));
    let participant = Participant { program, secret: SecretHash::of(&slot.id), renewal: times.renewal };
    let source = match Source::start(&peer, target.clone(), participant, &running).await {
        Ok(source) => source,
        Err(rejection) => {
            let detail = rejection.message().to_owned();
            if rejection.reason == RejectReason::Limit {
                warn(&detail);
            }
            let error = match rejection.reason {
                RejectReason::NotAllowed => CandidateError::NotAllowed(detail),
                RejectReason::Ended => CandidateError::Unknown,
                RejectReason::NoQuorum => CandidateError::Unavailable(detail),
                _ => CandidateError::Conflict(detail),
            };
            return drop(reply.send(Err(error)));
        }
    };
    peer.log(if running.is_empty() { started } else { started.with("reclaimed", running.len()) }).await;
    let (events, stream) = mpsc::channel(UNSENT_EVENTS_MAX);
    // If the client has gone, the stream is dropped and the candidate sees that.
    let _ = reply.send(Ok(stream));
    let now = time_including_suspend();
    let mut candidate = Candidate {
        source,
        peer: peer.clone(),
        slot,
        held: running.iter().map(|holding| (*holding, false)).collect(),
        announced_lease: Duration::ZERO,
        renewals: Renewals::new(now, times),
        heartbeat_at: now,
        is_stopping: false,
        is_client_stopping: false,
        leave_delay,
        process: sender.filter(|_| ends_with_sender),
    };
    if !running.is_empty() {
        candidate.renewals.record_inherited(now);
    }
    let Err(ending) = candidate.serve(&events).await;
    if matches!(ending, Ending::Lost(LossReason::Left | LossReason::LeaseLapsed))
        && candidate.slot.table.is_restarting.load(Ordering::Relaxed)
    {
        drop(events);
        return candidate.wait_for_client().await;
    }
    if let Ending::Rejected(rejection) = &ending
        && rejection.reason == RejectReason::Limit
    {
        warn(rejection.message());
    }
    let _ = events.try_send(CandidateEvent::Lost { reason: ending.reason(), detail: ending.detail() });
    drop(events);
    candidate.finish(&ending, ended).await;
}

type Events = mpsc::Sender<CandidateEvent>;

#[derive(Debug)]
struct Candidate {
    source: Source,
    peer: Handle,
    slot: Slot,
    /// What the client holds, each with whether it was asked to release it.
    held: BTreeMap<Holding, bool>,
    /// The end of the peer's lease at the last heartbeat.
    announced_lease: Duration,
    renewals: Renewals,
    heartbeat_at: Duration,
    /// Whether the peer is stopping.
    is_stopping: bool,
    is_client_stopping: bool,
    leave_delay: LeaveDelay,
    /// The process with which the client's work ends, if the client has declared that.
    process: Option<Arc<Process>>,
}

impl Candidate {
    /// Serves the client until the candidate ends.
    async fn serve(&mut self, events: &Events) -> Result<!, Ending> {
        send(events, CandidateEvent::Waiting { candidate: self.slot.id.clone() })?;
        loop {
            if self.is_stopping && self.held.is_empty() {
                return Err(Ending::Lost(LossReason::Left));
            }
            if self.is_client_stopping && self.held.is_empty() {
                return Err(Ending::Withdrawn);
            }
            let now = self.check_deadline()?;
            let lease = self.peer.active_until().clone();
            let renewed = lease.changed();
            if now >= self.heartbeat_at || self.has_longer_lease(now) {
                self.send_heartbeat(events)?;
            }
            let pause = self.heartbeat_at.min(self.renewals.deadline()).saturating_sub(now);
            tokio::select! {
                biased;
                () = events.closed() => return Err(Ending::Closed),
                deadline = self.leave_delay.stop_requested(), if !self.is_stopping => {
                    self.handle_stop(events, deadline)?;
                }
                Some(request) = self.slot.requests.recv() => self.handle_request(request)?,
                change = self.source.next() => self.handle_change(events, change)?,
                () = sleep(pause) => {}
                () = renewed, if !self.held.is_empty() => {}
            }
        }
    }

    /// Returns the time, unless the candidate's deadline has passed.
    fn check_deadline(&self) -> Result<Duration, Ending> {
        let now = time_including_suspend();
        self.renewals.ending(now).map_or(Ok(now), Err)
    }

    fn lease_end(&self) -> Option<Duration> {
        self.peer.active_until().get().map(|(_, until)| until)
    }

    /// Returns whether a new grant lets the client extend a deadline that the lease has limited. A client that waited for
    /// the next heartbeat would lose its work in a shorter stall of this peer.
    fn has_longer_lease(&self, now: Duration) -> bool {
        let is_limited = !self.held.is_empty() && self.announced_lease < now + self.renewals.longest();
        is_limited && self.lease_end().is_some_and(|end| end > self.announced_lease + SAME_GRANT)
    }

    fn send_heartbeat(&mut self, events: &Events) -> Result<(), Ending> {
        let lease_end = self.lease_end().filter(|_| !self.held.is_empty());
        self.announced_lease = lease_end.unwrap_or_default();
        self.heartbeat_at = self.renewals.next_heartbeat(time_including_suspend(), lease_end);
        send(events, CandidateEvent::Heartbeat)
    }

    fn handle_stop(&mut self, events: &Events, deadline: Duration) -> Result<(), Ending> {
        self.is_stopping = true;
        self.source.withdraw();
        self.renewals.require_release(deadline, LossReason::Left);
        let held: Vec<Holding> = self.held.keys().copied().collect();
        held.into_iter().try_for_each(|holding| self.request_release(events, holding))
    }

    fn request_release(&mut self, events: &Events, holding: Holding) -> Result<(), Ending> {
        match self.held.get_mut(&holding).map(|is_requested| std::mem::replace(is_requested, true)) {
            Some(false) => send(events, CandidateEvent::Release(holding)),
            Some(true) | None => Ok(()),
        }
    }

    fn handle_change(&mut self, events: &Events, change: Change) -> Result<(), Ending> {
        match change {
            Change::Granted { holdings } => {
                // The client applies its deadline to the new tokens too. A renewal under an earlier lease may be too long
                // for them.
                if self.lease_end().is_none_or(|end| self.renewals.outlasts(end)) {
                    return Err(Ending::Lost(LossReason::LeaseLapsed));
                }
                self.held.extend(holdings.iter().map(|holding| (*holding, false)));
                // A client that handles its lines in order then has a deadline when it starts the work.
                self.send_heartbeat(events)?;
                holdings.into_iter().try_for_each(|holding| send(events, CandidateEvent::Leading(holding)))
            }
            Change::ReleaseRequested(holding) => self.request_release(events, holding),
            Change::Drained(holding) => {
                let deadline = time_including_suspend() + DRAINED_LEADER_TIME_MAX;
                self.renewals.require_release(deadline, LossReason::Drained);
                self.request_release(events, holding)
            }
            Change::Ended(ending) => Err(ending),
        }
    }

    fn handle_request(&mut self, request: Request) -> Result<(), Ending> {
        match request {
            Request::Renew(sender, reply) => {
                self.check_declaration(sender.as_deref());
                let _ = reply.send(Ok(self.renew()?));
            }
            Request::Release(stopped, reply) => {
                let _ = reply.send(self.release(&stopped));
                // Many releases can keep a client from its heartbeats for a long time.
                self.renewals.postpone_expiry(self.check_deadline()?);
            }
            Request::Stop(reply) => {
                self.is_client_stopping = true;
                self.source.withdraw();
                let _ = reply.send(Ok(()));
            }
            Request::Withdraw(reply) => {
                self.held.clear();
                let _ = reply.send(Ok(()));
                return Err(Ending::Withdrawn);
            }
        }
        Ok(())
    }

    /// Cancels the declaration if another process renews, because that one may be doing the work.
    fn check_declaration(&mut self, sender: Option<&Process>) {
        self.process.take_if(|declared| !sender.is_some_and(|it| declared.is_same_and_running(it)));
    }

    fn renew(&mut self) -> Result<Duration, Ending> {
        let now = self.check_deadline()?;
        // Read the lease before the states. After a loss, the core waits only for the leases from before that loss.
        let lease_end = self.lease_end();
        if let Some(reason) = self.source.loss() {
            return Err(Ending::Lost(reason));
        }
        self.renewals.postpone_expiry(now);
        self.slot.table.renewals.fetch_add(1, Ordering::Relaxed);
        let lease_end = lease_end.filter(|_| !self.held.is_empty());
        Ok(lease_end.map_or_default(|end| self.renewals.grant(now, end)))
    }

    fn release(&mut self, stopped: &[StoppedWork]) -> Result<(), CandidateError> {
        if let Some(holding) = stopped.iter().map(|it| it.holding).find(|it| !self.held.contains_key(it)) {
            return Err(CandidateError::Conflict(format!(
                "this candidate does not hold {holding}; send the `token` and `shard` of its `leading` line, once"
            )));
        }
        for work in stopped {
            if self.held.remove(&work.holding).is_some() {
                self.source.release(*work);
            }
        }
        if self.held.is_empty() {
            self.renewals.handle_all_released();
        }
        Ok(())
    }

    /// Keeps what the client holds, until it has released that or its last renewal within a lease has run out.
    async fn finish(mut self, ending: &Ending, log_line: EventLine) {
        let exit_delay =
            if *ending == Ending::Closed { self.remaining_wait().min(EXIT_DELAY) } else { Duration::ZERO };
        let is_proved = self.process.is_some()
            && !exit_delay.is_zero()
            && timeout(exit_delay, exited(self.process.clone())).await.is_ok();
        if is_proved {
            self.source.explain(CLIENT_EXITED);
        }
        if ending.is_failure() && !self.is_stopping {
            self.source.fail();
        } else {
            self.source.withdraw();
        }
        if matches!(ending, Ending::Expired(_)) {
            self.slot.table.expired.fetch_add(1, Ordering::Relaxed);
        }
        let log_line = log_line.with("reason", ending.reason()).with("held", self.held.len());
        let wait = if is_proved { Duration::ZERO } else { self.remaining_wait() };
        let log_line = log_line.with("wait_ms", millis(wait));
        self.peer.log(if is_proved { log_line.with("exit", "proved") } else { log_line }).await;
        if !is_proved {
            self.wait_for_client().await;
        }
    }

    /// Waits until the client can no longer be working.
    async fn wait_for_client(&mut self) {
        let mut is_exiting = false;
        while !self.remaining_wait().is_zero() {
            let (pause, until) = (self.remaining_wait(), self.renewals.leased_until());
            let cannot_wait = async {
                let deadline = self.leave_delay.stop_requested().await;
                if deadline >= until {
                    std::future::pending::<()>().await;
                }
                sleep(deadline.saturating_sub(time_including_suspend())).await;
            };
            tokio::select! {
                biased;
                Some(request) = self.slot.requests.recv() => match request {
                    Request::Renew(sender, _) => self.check_declaration(sender.as_deref()),
                    Request::Release(stopped, reply) => drop(reply.send(self.release(&stopped))),
                    Request::Stop(_) => {}
                    Request::Withdraw(reply) => return drop(reply.send(Ok(()))),
                },
                () = exited(self.process.clone()) => return self.source.explain(CLIENT_EXITED),
                () = sleep(pause) => {}
                () = cannot_wait, if !is_exiting => {
                    is_exiting = true;
                    self.leave_delay.exit_without_leave().await;
                }
            }
        }
    }

    /// Returns for how long no successor may start.
    fn remaining_wait(&self) -> Duration {
        if self.held.is_empty() {
            return Duration::ZERO;
        }
        self.renewals.leased_until().saturating_sub(time_including_suspend())
    }
}

/// Waits until `process` has ended. Never completes without one.
async fn exited(process: Option<Arc<Process>>) {
    match process {
        Some(process) => process.ended().await,
        None => std::future::pending().await,
    }
}

/// Queues a line. A client that lets the queue fill up counts as gone.
fn send(events: &Events, event: CandidateEvent) -> Result<(), Ending> {
    events.try_send(event).map_err(|_| Ending::Closed)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
