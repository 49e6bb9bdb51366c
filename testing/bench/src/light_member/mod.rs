//! A light member: it uses the seeds as a peer does, but has no overlay and stores no view.
//!
//! It registers, and keeps sessions with a quorum of the seeds, or with all if it wants a lease. It pings them and decodes
//! every message. Each member has a number, which selects its loopback address. A stub peer must answer the probes of
//! that address.

mod decode;
mod lease;
mod socket;

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use coterie_common::base::clock::Clock;
use coterie_common::base::limits::LEASE_RANGE;
use coterie_common::net::Authenticator;
use coterie_common::net::observer::PING_EVERY;
use coterie_common::wire::message::{
    CloseReason, ClusterId, Credentials, HolderMessage, Joiner, Links, Registration, SessionMessage,
};
use coterie_common::{
    Address, Build, Epoch, Extensions, Incarnation, Instant, MemberId, Message, RejectReason, RunId, Tags,
    Token, Version, majority,
};
use tokio::time::{sleep, timeout_at};

pub(crate) use decode::Received;
pub(crate) use socket::{Socket, address_of, connect_from};

/// The pause before a member repeats a registration that failed.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The pause before a member dials a seed again, while it has sessions with a quorum.
const REDIAL_PAUSE: Duration = Duration::from_secs(2);

/// The least number of pings during one lease.
const PINGS_PER_LEASE: u32 = 4;

pub(crate) struct Session {
    pub(crate) socket: Socket,
    ping_every: Duration,
    next_ping: Instant,
    /// Whether the seed had a quorum at its last answer.
    is_ready: bool,
}

/// The settings of one member.
pub(crate) struct Config<'a> {
    pub(crate) number: u32,
    pub(crate) port: u16,
    pub(crate) run_id: RunId,
    pub(crate) seeds: &'a [Address],
    /// The links that the member reports. Without any, the seeds would keep repairing the overlay.
    pub(crate) links: &'a [Address],
    pub(crate) reads_services: bool,
    /// Whether the member asks for a lease of the seeds' length.
    pub(crate) wants_lease: bool,
    pub(crate) clock: Clock,
    /// The member's key and its join token. Both are empty in an insecure cluster.
    pub(crate) auth: Authenticator,
    pub(crate) token: Option<&'a Token>,
}

/// One member and its sessions. Each of its errors continues a sentence that starts with the member.
pub(crate) struct LightMember<'a> {
    config: Config<'a>,
    pub(crate) id: MemberId,
    cluster: Option<ClusterId>,
    pub(crate) epoch: Epoch,
    pub(crate) sessions: Vec<Session>,
    /// Selects the seed of the next dial.
    dials: usize,
    /// The earliest time at which the member dials a seed beyond a quorum.
    next_dial: Instant,
    /// The longest time between two pings that the lease allows.
    renew_every: Duration,
    pub(crate) grants: lease::Grants,
    /// Whether a seed has closed a session because the member is removed.
    pub(crate) is_removed: bool,
}

impl<'a> LightMember<'a> {
    pub(crate) fn new(config: Config<'a>) -> Self {
        let address = Address::new(address_of(config.number).into(), config.port);
        LightMember {
            id: MemberId { address, incarnation: Incarnation::NONE },
            cluster: None,
            epoch: Epoch(0),
            sessions: Vec::new(),
            dials: config.number as usize,
            next_dial: Instant::START,
            renew_every: Duration::MAX,
            grants: lease::Grants::default(),
            is_removed: false,
            config,
        }
    }

    /// Opens a session with the next seed that has none, and sends `first` after the handshake.
    async fn dial(&mut self, first: SessionMessage) -> Result<(), String> {
        let mut problem = String::new();
        for _ in self.config.seeds {
            self.dials += 1;
            let seed = self.config.seeds[self.dials % self.config.seeds.len()];
            if self.sessions.iter().any(|session| session.socket.remote == seed) {
                continue;
            }
            match Socket::connect(self.config.number, seed, &self.config.auth).await {
                Ok(mut socket) => {
                    socket.send(&Message::Versions(Build::own(Version::LATEST)));
                    // Without the token, a seed that has not applied the join yet would close the session.
                    if let Some(token) = self.config.token {
                        let pass = Credentials { member: Some(self.id.address), token: Some(token.clone()) };
                        socket.send(&Message::Session(SessionMessage::Authorize(Box::new(pass))));
                    }
                    let reads = SessionMessage::ReadsServices(self.config.reads_services);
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

    /// Registers the member, and keeps the session on which the seed admitted it.
    pub(crate) async fn join(&mut self, tags: Tags) -> Result<(), String> {
        let token = self.config.token.cloned().map(Box::new);
        let joiner = Joiner { tags, token, ..Joiner::new(self.id.address, self.config.run_id) };
        loop {
            self.dial(SessionMessage::Register(joiner.clone())).await?;
            while !self.sessions.is_empty() {
                // A seed also counts the wait for the admission as silence.
                self.next_before_ping().await?;
                if self.id.incarnation != Incarnation::NONE {
                    return Ok(());
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    pub(crate) async fn open_missing_sessions(&mut self) -> Result<(), String> {
        let (seeds, now) = (self.config.seeds.len(), self.config.clock.now());
        let needs_all = self.config.wants_lease && now >= self.next_dial;
        while self.sessions.len() < if needs_all { seeds } else { majority(seeds) } {
            let open =
                SessionMessage::Open { member: self.id, run_id: self.config.run_id, epoch: self.epoch };
            if let Err(problem) = self.dial(open).await {
                self.next_dial = now + REDIAL_PAUSE;
                return if self.sessions.len() < majority(seeds) { Err(problem) } else { Ok(()) };
            }
            self.send_to_all(SessionMessage::Neighbours(Links { number: 1, to: self.config.links.to_vec() }));
        }
        Ok(())
    }

    /// Returns the number of sessions whose seed had a quorum at its last answer.
    pub(crate) fn ready_sessions(&self) -> usize {
        self.sessions.iter().filter(|session| session.is_ready).count()
    }

    /// Returns whether the member has a lease, or wants none.
    pub(crate) fn is_active(&self) -> bool {
        !self.config.wants_lease || self.grants.is_active()
    }

    /// Sends the pings that are due, and returns the time of the next.
    pub(crate) fn poll_pings(&mut self) -> Instant {
        let now = self.config.clock.now();
        for session in self.sessions.iter_mut().filter(|session| session.next_ping <= now) {
            session.socket.send(&Message::Ping { nonce: now.as_nanos() });
            session.next_ping = now + session.ping_every.min(self.renew_every);
        }
        self.sessions.iter().map(|session| session.next_ping).min().unwrap_or(now)
    }

    pub(crate) fn send_to_all(&mut self, message: SessionMessage) {
        let message = Message::Session(message);
        self.sessions.iter_mut().for_each(|session| session.socket.send(&message));
    }

    /// Sends the pings that are due. Then works like [`next`](Self::next), but also returns `None` when a ping is due.
    pub(crate) async fn next_before_ping(&mut self) -> Result<Option<Received>, String> {
        let next_ping = self.poll_pings();
        timeout_at(self.config.clock.timer(next_ping), self.next()).await.unwrap_or(Ok(None))
    }

    /// Handles and returns the next message, or returns `None` if a session has ended. It is safe to cancel.
    pub(crate) async fn next(&mut self) -> Result<Option<Received>, String> {
        let (index, payload) = receive(&mut self.sessions).await;
        let Some(payload) = payload? else {
            self.sessions.remove(index);
            return Ok(None);
        };
        let received =
            decode::decode(payload, self.id).map_err(|error| format!("cannot decode a message: {error}"))?;
        match received {
            Received::Admitted(incarnation, epoch) => {
                (self.id.incarnation, self.epoch) = (incarnation, epoch);
            }
            Received::Changes { previous, .. } if previous > self.epoch => {
                return Err(format!("missed the changes from epoch {} to {previous}", self.epoch));
            }
            Received::Changes { epoch, .. } => self.epoch = self.epoch.max(epoch),
            Received::Other(Some(ref message)) => self.handle_message(index, message)?,
            Received::Catalog(_) | Received::Other(None) => {}
        }
        Ok(Some(received))
    }

    fn handle_message(&mut self, index: usize, message: &Message) -> Result<(), String> {
        match message {
            Message::Pong { ready, .. } => self.sessions[index].is_ready = *ready,
            Message::Close(CloseReason::Ended(_)) => self.is_removed = true,
            Message::Session(message) => match message {
                SessionMessage::Cluster(cluster) => self.cluster = *cluster,
                // Below version 9, seeds with `--lease` grant to every member without a request.
                SessionMessage::ClusterVersion(version)
                    if self.config.wants_lease && *version >= Version::NINTH =>
                {
                    let request = HolderMessage::Request {
                        time: *LEASE_RANGE.end(),
                        extensions: Extensions::default(),
                    };
                    let session = &mut self.sessions[index];
                    session.socket.send(&Message::Session(SessionMessage::Holder(request)));
                    session.next_ping = Instant::START;
                }
                SessionMessage::Lease(lease) if self.config.wants_lease => {
                    self.grants.handle_lease(self.config.clock.now(), lease, self.config.seeds.len());
                    self.renew_every = lease.time / PINGS_PER_LEASE;
                    let session = &mut self.sessions[index];
                    session.next_ping =
                        session.next_ping.min(Instant::from_nanos(lease.nonce) + self.renew_every);
                }
                SessionMessage::PingEvery(time) => self.sessions[index].ping_every = PING_EVERY.max(*time),
                SessionMessage::Registered(Registration::Rejected(rejection))
                    if rejection.reason.may_retry() && rejection.reason != RejectReason::Limit =>
                {
                    self.sessions.remove(index);
                }
                SessionMessage::Registered(Registration::Rejected(rejection))
                | SessionMessage::ServicesRejected { rejection, .. } => {
                    return Err(format!("was rejected: {rejection}"));
                }
                SessionMessage::Whole { roster, .. } => self.epoch = self.epoch.max(roster.epoch),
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

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use coterie_common::wire::codec;
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn member_pings_while_it_waits_for_admission() {
        let seed = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let seeds = [seed.local_addr().unwrap().into()];
        let mut member = LightMember::new(Config {
            number: 0,
            port: 1,
            run_id: RunId(1),
            seeds: &seeds,
            links: &[],
            reads_services: false,
            wants_lease: false,
            clock: Clock::start(),
            auth: Authenticator::default(),
            token: None,
        });
        let two_pings = async {
            let (mut stream, _) = seed.accept().await.unwrap();
            let mut pings = 0;
            while pings < 2 {
                let mut payload = vec![0; stream.read_u32().await.unwrap() as usize];
                stream.read_exact(&mut payload).await.unwrap();
                pings +=
                    u32::from(matches!(codec::decode(&payload).unwrap().message, Some(Message::Ping { .. })));
            }
        };
        tokio::select! {
            result = member.join(Tags::new()) => panic!("the join ended without an answer: {result:?}"),
            result = timeout(30 * PING_EVERY, two_pings) => result.expect("the member sent fewer than two pings"),
        }
    }
}
