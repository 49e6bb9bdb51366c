//! Stub members that only register, keep sessions with two seeds, and ping them.
//!
//! Each has its own loopback address. `stub_peer` answers the probes of those addresses.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coterie_common::clock::Clock;
use coterie_common::message::{Candidate, CloseReason, ClusterId, Links, Registration, SessionMessage};
use coterie_common::net::observer::PING_EVERY;
use coterie_common::net::{Authenticator, Failure};
use coterie_common::net::{ConnectionEvent, Outbox, connection};
use coterie_common::{Address, Epoch, Instant, MemberId, Message, RunId, Wire};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{sleep, timeout, timeout_at};

use super::stub_peer::run_id_at;

/// The timeout for each wait.
pub(super) const TIME_MAX: Duration = Duration::from_secs(300);

/// The maximum number of concurrent registrations.
const CONCURRENT_JOINS_MAX: usize = 64;

/// The period over which the members' reconnections are spread.
pub(super) const RETURN_WITHIN: Duration = Duration::from_secs(1);

/// The handle to all stub members.
pub(super) struct StubMembers {
    /// The time at which the members start to reconnect. The benchmark sets it once the seeds have restarted.
    pub(super) returned: watch::Sender<Option<Instant>>,
    /// The number of served sessions, and the first error.
    served: watch::Receiver<Served>,
    common: StubMember,
}

/// The sessions on which a ready seed has answered a ping, and the members' first error.
#[derive(Clone, Debug, Default)]
struct Served {
    count: u32,
    /// For each session, the time from the start of the reconnections until it was served.
    took: Vec<Duration>,
    problem: Option<String>,
}

/// The state that the members' tasks share.
#[derive(Clone)]
struct StubMember {
    seeds: Arc<[Address]>,
    port: u16,
    clock: Clock,
    join_permits: Arc<Semaphore>,
    returns: watch::Receiver<Option<Instant>>,
    served: watch::Sender<Served>,
}

/// The identity of an admitted member.
#[derive(Clone, Debug)]
struct Admitted {
    member: MemberId,
    run_id: RunId,
    cluster: ClusterId,
    /// The epoch of the member's view. Both of its sessions update it.
    epoch: Arc<AtomicU64>,
}

impl StubMembers {
    pub(super) fn new(
        runtime: &tokio::runtime::Runtime,
        members: u32,
        seeds: &Arc<[Address]>,
        port: u16,
    ) -> Self {
        let (returned, returns) = watch::channel(None);
        let (served, served_receiver) = watch::channel(Served::default());
        let clock = Clock::start();
        let join_permits = Arc::new(Semaphore::new(CONCURRENT_JOINS_MAX));
        let common = StubMember { seeds: Arc::clone(seeds), port, clock, join_permits, returns, served };
        for number in 0..members {
            runtime.spawn(common.clone().run(number));
        }
        StubMembers { returned, served: served_receiver, common }
    }

    /// Waits until the seeds serve exactly `count` sessions. Fails on a timeout or on a member's error.
    pub(super) async fn wait_for_served(&self, count: u32, description: &str) -> Result<(), Failure> {
        let mut served = self.served.clone();
        let done = served.wait_for(|served| served.count == count || served.problem.is_some());
        let Ok(seen) = timeout(TIME_MAX, done).await else {
            let count = self.served.borrow().count;
            return Err(Failure::running(format!(
                "timed out after {TIME_MAX:?} waiting for {description}: {count} sessions are served"
            )));
        };
        match seen.map_err(Failure::running)?.problem.clone() {
            Some(problem) => Err(Failure::running(problem)),
            None => Ok(()),
        }
    }

    /// Registers one more member, which keeps no session. The benchmark ends before the seeds find it absent.
    pub(super) async fn join_without_session(&self, number: u32) -> Result<(), String> {
        self.common.join(address_of(number), self.common.seeds[0]).await.map(drop)
    }

    pub(super) fn reconnect_times(&self) -> Vec<Duration> {
        self.served.borrow().took.clone()
    }
}

impl StubMember {
    /// Runs one member: registers at one seed, then keeps sessions with that seed and the next.
    async fn run(self, number: u32) {
        let ip = address_of(number);
        let first = number as usize % self.seeds.len();
        let permit = self.join_permits.acquire().await;
        let admitted = match self.join(ip, self.seeds[first]).await {
            Ok(admitted) => admitted,
            Err(problem) => return self.fail(&problem),
        };
        drop(permit);
        let second = (first + 1) % self.seeds.len();
        tokio::join!(
            self.keep_session(&admitted, self.seeds[first]),
            self.keep_session(&admitted, self.seeds[second])
        );
    }

    fn fail(&self, problem: &str) {
        // Keep the first error, because later ones are usually its consequences.
        self.served.send_modify(|served| {
            served.problem.get_or_insert_with(|| problem.to_owned());
        });
    }

    async fn join(&self, ip: Ipv4Addr, seed: Address) -> Result<Admitted, String> {
        let address = Address::new(ip.into(), self.port);
        let run_id = run_id_at(ip.into());
        let mut session = MemberSession::open(ip, seed).await?;
        session.send(SessionMessage::Cluster(None));
        let candidate = Candidate::new(address, run_id);
        session.send(SessionMessage::Register(candidate.clone()));
        let mut cluster = None;
        loop {
            match session.next().await? {
                Message::Session(SessionMessage::Cluster(named)) => cluster = named,
                Message::Session(SessionMessage::Registered(Registration::Admitted {
                    incarnation,
                    roster,
                })) => {
                    let cluster = cluster.ok_or("a seed admitted a member without sending its cluster ID")?;
                    let member = MemberId { address, incarnation };
                    let epoch = Arc::new(AtomicU64::new(roster.epoch.0));
                    return Ok(Admitted { member, run_id, cluster, epoch });
                }
                Message::Session(SessionMessage::Registered(Registration::Rejected(rejection))) => {
                    if !rejection.reason.may_retry() {
                        return Err(format!("{address} was rejected: {rejection}"));
                    }
                    sleep(PING_EVERY / 4).await;
                    session.send(SessionMessage::Register(candidate.clone()));
                }
                Message::Close(reason) => return Err(format!("{seed} closed a session: {reason}")),
                _ => {}
            }
        }
    }

    /// Keeps a session with one seed, and reopens it after the seeds have restarted.
    async fn keep_session(&self, admitted: &Admitted, seed: Address) {
        let mut returns = self.returns.clone();
        let mut began = None;
        loop {
            if let Err(problem) = self.run_session(admitted, seed, began).await {
                return self.fail(&problem);
            }
            // The seeds were killed. After their restart, each member reconnects at its own offset within
            // `RETURN_WITHIN`.
            match returns.wait_for(Option::is_some).await {
                Ok(at) => began = *at,
                Err(_) => return,
            }
            let share = f64::from(admitted.run_id.0 as u32 % 1_000) / 1e3;
            let at = began.unwrap_or(Instant::START) + RETURN_WITHIN.mul_f64(share);
            sleep(at.since(self.clock.now())).await;
        }
    }

    /// Opens a session and runs it until it ends. Fails if the seed closes it for a reason other than a shutdown.
    async fn run_session(
        &self,
        admitted: &Admitted,
        seed: Address,
        began: Option<Instant>,
    ) -> Result<(), String> {
        let member = admitted.member;
        let run_id = admitted.run_id;
        let epoch = &admitted.epoch;
        let IpAddr::V4(ip) = member.address.ip() else {
            return Err("stub members need an IPv4 address".to_owned());
        };
        let mut session = MemberSession::open(ip, seed).await?;
        session.send(SessionMessage::Cluster(Some(admitted.cluster)));
        let known = Epoch(epoch.load(Ordering::Relaxed));
        session.send(SessionMessage::Open { member, run_id, epoch: known });
        // Report a link to the previous member. If the overlay were split, the seeds would be busy repairing it.
        let before = Address::new(Ipv4Addr::from_bits(ip.to_bits() - 1).into(), self.port);
        session.send(SessionMessage::Neighbours(Links { number: 1, to: vec![before] }));
        let mut ping_every = PING_EVERY;
        let mut is_served = false;
        let mut pinged = self.clock.now();
        session.ping();
        loop {
            // Ping on schedule, even if messages keep arriving.
            let Ok(message) = timeout_at(self.clock.timer(pinged + ping_every), session.next()).await else {
                pinged = self.clock.now();
                session.ping();
                continue;
            };
            match message {
                Ok(Message::Pong { ready: true, .. }) if !is_served => {
                    is_served = true;
                    let took = began.map(|began| self.clock.now().since(began));
                    self.served.send_modify(|served| {
                        served.count += 1;
                        served.took.extend(took);
                    });
                }
                Ok(Message::Session(SessionMessage::Changes { epoch: new, .. })) => {
                    epoch.fetch_max(new.0, Ordering::Relaxed);
                }
                Ok(Message::Session(SessionMessage::PingEvery(time))) => ping_every = time.max(PING_EVERY),
                Ok(Message::Close(reason)) if reason != CloseReason::ShuttingDown => {
                    return Err(format!("{seed} closed the session of {member}: {reason}"));
                }
                Ok(_) => {}
                Err(_) => {
                    self.served.send_modify(|served| served.count -= u32::from(is_served));
                    return Ok(());
                }
            }
        }
    }
}

/// Returns the loopback address of member `number`.
pub(super) fn address_of(number: u32) -> Ipv4Addr {
    let [_, high, middle, low] = (number + 256).to_be_bytes();
    Ipv4Addr::new(127, 64 + high, middle, low)
}

/// Connects to `seed` from the loopback address `from`. The seed counts each source address as a separate host.
pub(super) async fn connect_from(from: Ipv4Addr, seed: Address) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::new(from.into(), 0))?;
    let stream = socket.connect(seed.socket()).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// One member's session with a seed.
struct MemberSession {
    outbox: Outbox,
    inbox: mpsc::Receiver<((), ConnectionEvent)>,
    me: Address,
}

impl MemberSession {
    async fn open(from: Ipv4Addr, seed: Address) -> Result<Self, String> {
        let failed = |problem: io::Error| format!("{from} cannot connect to {seed}: {problem}");
        let stream = connect_from(from, seed).await.map_err(failed)?;
        let (events, inbox) = mpsc::channel(16);
        Ok(MemberSession {
            outbox: connection::spawn((), &Authenticator::default(), stream, events),
            inbox,
            me: seed,
        })
    }

    fn send(&self, message: SessionMessage) {
        // The outbox cannot fill up, because a stub sends only a few bytes per second.
        let _ = self.outbox.send_message(&Message::Session(message), Wire::Native, self.me);
    }

    fn ping(&self) {
        let _ = self.outbox.send_message(&Message::Ping { nonce: 1 }, Wire::Native, self.me);
    }

    async fn next(&mut self) -> Result<Message, String> {
        loop {
            match self.inbox.recv().await {
                Some(((), ConnectionEvent::Message { message, .. })) => return Ok(message),
                Some(((), ConnectionEvent::Drained)) => {}
                Some(((), ConnectionEvent::Ended(reason))) => return Err(reason.unwrap_or_default()),
                None => return Err(String::new()),
            }
        }
    }
}
