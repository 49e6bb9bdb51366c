//! A light member: it uses the seeds as a peer does, but has no overlay and stores no view.
//!
//! It keeps sessions with two seeds, pings them, signs its requests, answers probes and decodes every message.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use coterie_common::clock::{Clock, entropy, wall};
use coterie_common::message::{
    Candidate, Cause, ClusterId, DeathReport, Links, OwnAction, OwnRequest, Registration, SessionMessage,
};
use coterie_common::net::observer::PING_EVERY;
use coterie_common::{
    Address, Advertisement, Build, Epoch, Incarnation, Instant, MemberId, Message, RejectReason, RunId,
    SecretKey, Service, ServiceUpdate, Version, majority,
};
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{sleep, sleep_until};

use super::decode::{Received, decode};
use super::socket::Socket;
use super::workload::{PORT, SHARED_SERVICE, application, tags};
use crate::stub_members::address_of;
use crate::stub_peer::StubPeer;

/// The time after which a member repeats a request that its pushes do not show.
const RESEND_AFTER: Duration = Duration::from_secs(2);

/// The pause before a member repeats a registration that failed.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The state that the members of one process share.
pub(super) struct Shared {
    pub(super) seeds: Vec<Address>,
    /// The links that each member reports. Without any, the seeds would keep repairing the overlay.
    pub(super) links: Vec<Address>,
    pub(super) reads_services: bool,
    /// The runtime that answers probes. It has its own thread, so that no member delays another member's answer.
    pub(super) probes: tokio::runtime::Handle,
    pub(super) join_permits: Semaphore,
    pub(super) clock: Clock,
}

/// An order for a running member.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Action {
    /// Reverses the health of the member's application.
    ToggleHealth,
    /// Drains, leaves, and joins again as a new member.
    Redeploy,
    /// Reports a death, as a neighbour would after a broken link.
    Report(MemberId),
}

/// The epoch that a member has reached, or `None` while it lacks a session or waits for a commit.
pub(super) type Progress = Rc<Cell<Option<Epoch>>>;

/// Runs member `number` until it fails.
pub(super) async fn run(
    shared: &Shared,
    number: u32,
    mut actions: mpsc::UnboundedReceiver<Action>,
    progress: &Progress,
) -> Result<(), String> {
    loop {
        let permit = shared.join_permits.acquire().await;
        let mut member = LightMember::new(shared, number)?;
        member.join().await?;
        drop(permit);
        member.serve_until_left(&mut actions, progress).await?;
    }
}

struct Session {
    socket: Socket,
    ping_every: Duration,
    next_ping: Instant,
    /// Whether the seed had a quorum at its last answer.
    is_ready: bool,
}

struct LightMember<'a> {
    shared: &'a Shared,
    number: u32,
    key: SecretKey,
    id: MemberId,
    run_id: RunId,
    _listener: StubPeer,
    cluster: Option<ClusterId>,
    epoch: Epoch,
    sessions: Vec<Session>,
    /// Selects the seed of the next dial.
    dials: usize,
    is_healthy: bool,
    is_draining: bool,
    sequence: u64,
    /// The request that no push has shown yet, and when it was last sent.
    pending: Option<(OwnAction, Instant)>,
    has_left: bool,
}

impl<'a> LightMember<'a> {
    fn new(shared: &'a Shared, number: u32) -> Result<Self, String> {
        let _on_probe_thread = shared.probes.enter();
        let listener = StubPeer::bind((address_of(number), 0).into())
            .map_err(|error| format!("cannot listen: {error}"))?;
        let key = SecretKey::from_bytes(entropy());
        let run_id = key.public().run_id(listener.address());
        listener.set_run_id(run_id);
        Ok(LightMember {
            shared,
            number,
            key,
            id: MemberId { address: listener.address(), incarnation: Incarnation::NONE },
            run_id,
            _listener: listener,
            cluster: None,
            epoch: Epoch(0),
            sessions: Vec::new(),
            dials: number as usize,
            is_healthy: true,
            is_draining: false,
            sequence: 0,
            pending: None,
            has_left: false,
        })
    }

    /// Opens a session with the next seed that has none, and sends `first` after the handshake.
    async fn dial(&mut self, first: SessionMessage) -> Result<(), String> {
        let mut problem = String::new();
        for _ in &self.shared.seeds {
            self.dials += 1;
            let seed = self.shared.seeds[self.dials % self.shared.seeds.len()];
            if self.sessions.iter().any(|session| session.socket.remote == seed) {
                continue;
            }
            match Socket::connect(self.number, seed).await {
                Ok(mut socket) => {
                    socket.send(&Message::Versions(Build::own(Version::LATEST)));
                    let reads = SessionMessage::ReadsServices(self.shared.reads_services);
                    for message in [SessionMessage::Cluster(self.cluster), reads, first] {
                        socket.send(&Message::Session(message));
                    }
                    self.sessions.push(Session {
                        socket,
                        ping_every: PING_EVERY,
                        next_ping: Instant::START,
                        is_ready: false,
                    });
                    return Ok(());
                }
                Err(error) => problem = format!("cannot connect to {seed}: {error}"),
            }
        }
        Err(problem)
    }

    async fn join(&mut self) -> Result<(), String> {
        let candidate = Candidate { tags: tags(self.number), ..Candidate::new(self.id.address, self.run_id) };
        loop {
            self.dial(SessionMessage::Register(candidate.clone())).await?;
            while !self.sessions.is_empty() {
                let (index, payload) = receive(&mut self.sessions).await;
                self.handle_payload(index, payload?)?;
                if self.id.incarnation != Incarnation::NONE {
                    return Ok(());
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn serve_until_left(
        &mut self,
        actions: &mut mpsc::UnboundedReceiver<Action>,
        progress: &Progress,
    ) -> Result<(), String> {
        self.open_missing_sessions().await?;
        self.advertise();
        while !self.has_left {
            self.open_missing_sessions().await?;
            let deadline = self.poll_timers();
            let is_settled = self.pending.is_none() && self.sessions.iter().all(|session| session.is_ready);
            progress.set(is_settled.then_some(self.epoch));
            tokio::select! {
                (index, payload) = receive(&mut self.sessions) => self.handle_payload(index, payload?)?,
                Some(action) = actions.recv(), if !self.is_draining => self.handle_action(action),
                () = sleep_until(self.shared.clock.timer(deadline)) => {}
            }
        }
        Ok(())
    }

    async fn open_missing_sessions(&mut self) -> Result<(), String> {
        while self.sessions.len() < majority(self.shared.seeds.len()) {
            self.dial(SessionMessage::Open { member: self.id, run_id: self.run_id, epoch: self.epoch })
                .await?;
            self.send_to_all(SessionMessage::Neighbours(Links { number: 1, to: self.shared.links.clone() }));
        }
        Ok(())
    }

    /// Sends the pings and the repeated request that are due. Returns the time of the next ping.
    fn poll_timers(&mut self) -> Instant {
        let now = self.shared.clock.now();
        if let Some((action, _)) = self.pending.take_if(|(_, sent)| now.since(*sent) >= RESEND_AFTER) {
            self.request(action);
        }
        for session in self.sessions.iter_mut().filter(|session| session.next_ping <= now) {
            session.socket.send(&Message::Ping { nonce: now.as_nanos() });
            session.next_ping = now + session.ping_every;
        }
        self.sessions.iter().map(|session| session.next_ping).min().unwrap_or(now)
    }

    fn send_to_all(&mut self, message: SessionMessage) {
        let message = Message::Session(message);
        self.sessions.iter_mut().for_each(|session| session.socket.send(&message));
    }

    fn request(&mut self, action: OwnAction) {
        self.send_to_all(SessionMessage::Own(OwnRequest::new(&self.key, action.clone())));
        self.pending = Some((action, self.shared.clock.now()));
    }

    fn advertise(&mut self) {
        self.sequence += 1;
        let services = BTreeMap::from([
            (application(self.number), Service { port: PORT, is_healthy: self.is_healthy }),
            (SHARED_SERVICE.to_owned(), Service { port: PORT + 1, is_healthy: true }),
        ]);
        let advertisement = Advertisement { services, is_draining: self.is_draining };
        self.request(OwnAction::Services(ServiceUpdate {
            member: self.id,
            sequence: self.sequence,
            advertisement,
        }));
    }

    fn handle_action(&mut self, action: Action) {
        match action {
            Action::ToggleHealth => self.is_healthy = !self.is_healthy,
            Action::Redeploy => self.is_draining = true,
            Action::Report(dead) => return self.report(dead),
        }
        self.advertise();
    }

    fn report(&mut self, dead: MemberId) {
        let (cause, timestamp) = (Cause::ConnectionLost, wall());
        self.send_to_all(SessionMessage::Hint { suspect: dead, cause });
        let report = DeathReport {
            dead,
            suspected: Some(timestamp),
            timestamp,
            cause,
            votes: Vec::new(),
            undecided: true,
        };
        if let Some(session) = self.sessions.first_mut() {
            session.socket.send(&Message::Session(SessionMessage::Report(report)));
        }
    }

    /// Handles a message on session `index`, or the end of that session.
    fn handle_payload(&mut self, index: usize, payload: Option<Bytes>) -> Result<(), String> {
        let Some(payload) = payload else {
            self.sessions.remove(index);
            return Ok(());
        };
        match decode(&payload, self.id).map_err(|error| format!("cannot decode a message: {error}"))? {
            Received::Admitted(incarnation, epoch) => {
                (self.id.incarnation, self.epoch) = (incarnation, epoch);
            }
            Received::Catalog(Some(sequence)) if sequence == self.sequence => {
                let committed = self.pending.take_if(|(action, _)| matches!(action, OwnAction::Services(_)));
                if committed.is_some() && self.is_draining {
                    self.request(OwnAction::Leave(self.id));
                }
            }
            Received::Changes { previous, .. } if previous > self.epoch => {
                return Err(format!("missed the changes from epoch {} to {previous}", self.epoch));
            }
            Received::Changes { epoch, has_left, .. } => {
                self.epoch = self.epoch.max(epoch);
                self.has_left |= has_left;
            }
            Received::Other(Some(message)) => return self.handle_message(index, *message),
            Received::Catalog(_) | Received::Other(None) => {}
        }
        Ok(())
    }

    fn handle_message(&mut self, index: usize, message: Message) -> Result<(), String> {
        match message {
            Message::Pong { ready, .. } => self.sessions[index].is_ready = ready,
            Message::Session(message) => match message {
                SessionMessage::Cluster(cluster) => self.cluster = cluster,
                SessionMessage::PingEvery(time) => self.sessions[index].ping_every = time.max(PING_EVERY),
                SessionMessage::Registered(Registration::Rejected(rejection))
                    if rejection.reason.may_retry() && rejection.reason != RejectReason::Limit =>
                {
                    self.sessions.remove(index);
                }
                SessionMessage::Registered(Registration::Rejected(rejection))
                | SessionMessage::ServicesRejected { rejection, .. } => {
                    return Err(format!("was rejected: {rejection}"));
                }
                SessionMessage::Whole { .. } => {
                    return Err("fell so far behind that it got the whole view".to_owned());
                }
                _ => {}
            },
            _ => {}
        }
        Ok(())
    }
}

/// Waits for the next result of [`Socket::poll_next`] on any session, and returns it with the session's index.
async fn receive(sessions: &mut [Session]) -> (usize, Result<Option<Bytes>, String>) {
    poll_fn(|cx| {
        let mut polls = sessions
            .iter_mut()
            .enumerate()
            .map(|(index, it)| it.socket.poll_next(cx).map(|next| (index, next)));
        polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
    })
    .await
}
