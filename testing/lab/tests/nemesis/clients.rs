//! The clients. Each writer owns an address and runs one stub peer after another there. Readers fetch the view.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coterie_bench::stub_peer::StubPeer;
use coterie_common::net::Authenticator;
use coterie_common::net::observer::Observer;
use coterie_common::wire::message::{Joiner, OwnAction, OwnRequest, Registration, Roster, SessionMessage};
use coterie_common::{Address, Ending, Epoch, Event, Incarnation, MemberId, RunId, SecretKey};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{sleep, timeout};

use super::common::{DEADLINE, POLL_INTERVAL};
use super::history::{Answer, Call, History};

/// The range of a client's timeout in milliseconds. Some clients give up early.
const TIMEOUT_MS: std::ops::Range<u64> = 300..12_000;

/// The state that all clients share.
pub(crate) struct Shared {
    pub(crate) history: Arc<History>,
    pub(crate) seeds: Vec<SocketAddr>,
    pub(crate) stop: Arc<AtomicBool>,
}

impl Shared {
    fn random_seed(&self, rng: &mut StdRng) -> String {
        self.seeds[rng.random_range(0..self.seeds.len())].to_string()
    }

    fn is_running(&self) -> bool {
        !self.stop.load(Ordering::Relaxed)
    }
}

/// Runs successive peers at `address` until the test stops. Returns the peer that is running then, if any.
pub(crate) async fn run_peers(
    shared: Rc<Shared>,
    address: SocketAddr,
    number: u64,
) -> Option<(StubPeer, RunId)> {
    let mut rng = StdRng::seed_from_u64(number);
    for key in (1..).map(|number: u128| SecretKey::derive(number.to_be_bytes())) {
        if !shared.is_running() {
            break;
        }
        let place = place(address).await;
        let run_id = key.public().run_id(place.address());
        place.set_run_id(run_id);
        let incarnation = register_until_admitted(&shared, place.address(), run_id, &mut rng).await;
        pause(&mut rng, 100..4_000).await;
        if !shared.is_running() && incarnation.is_some() {
            return Some((place, run_id));
        }
        let leaves = incarnation.filter(|_| rng.random_range(0..2) == 0);
        let leaving = leaves.map(|incarnation| {
            let id = MemberId { address: place.address(), incarnation };
            let seed = shared.random_seed(&mut rng);
            let time_limit = random_duration(&mut rng, TIMEOUT_MS);
            tokio::task::spawn_local(leave(Rc::clone(&shared), seed, id, key, time_limit))
        });
        if let Some(leaving) = leaving {
            // Some peers exit before their leave is acknowledged.
            match rng.random_range(0..3) {
                0 => pause(&mut rng, 0..50).await,
                _ => drop(leaving.await),
            }
        }
        shared.history.call("", Call::End { address: place.address(), run_id });
        drop(place);
        if rng.random_range(0..3) > 0 {
            pause(&mut rng, 100..3_000).await;
        }
    }
    None
}

/// Binds a stub peer that does not answer yet. Retries while the previous one still holds the address.
async fn place(address: SocketAddr) -> StubPeer {
    let freed = async {
        loop {
            match StubPeer::bind(address) {
                Ok(place) => return place,
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => sleep(POLL_INTERVAL).await,
                Err(error) => panic!("{address}: {error}"),
            }
        }
    };
    timeout(DEADLINE, freed).await.unwrap_or_else(|_| panic!("waited {DEADLINE:?} for {address} to be free"))
}

/// Registers a run ID through one seed at a time, or through two at once. Gives up at random.
async fn register_until_admitted(
    shared: &Rc<Shared>,
    address: Address,
    run_id: RunId,
    rng: &mut StdRng,
) -> Option<Incarnation> {
    while rng.random_range(0..12) > 0 {
        let attempt = |seed, time_limit| register(Rc::clone(shared), seed, address, run_id, time_limit);
        let first = attempt(shared.random_seed(rng), random_duration(rng, TIMEOUT_MS));
        let second = attempt(shared.random_seed(rng), random_duration(rng, TIMEOUT_MS));
        let incarnation = match rng.random_range(0..4) {
            0 => {
                let (one, other) = tokio::join!(first, second);
                one.or(other)
            }
            _ => first.await,
        };
        if incarnation.is_some() || !shared.is_running() {
            return incarnation;
        }
        pause(rng, 20..300).await;
    }
    None
}

async fn register(
    shared: Rc<Shared>,
    seed: String,
    address: Address,
    run_id: RunId,
    time_limit: Duration,
) -> Option<Incarnation> {
    let mut session = open(&seed, time_limit).await?;
    let number = shared.history.call(&seed, Call::Register { address, run_id });
    session.send(SessionMessage::Register(Joiner::new(address, run_id)));
    let answered = wait(&mut session, time_limit, |message| match message {
        SessionMessage::Registered(Registration::Admitted { incarnation, roster }) => {
            Some(Answer::Admitted { incarnation, roster: roster.into_inner() })
        }
        SessionMessage::Registered(Registration::Rejected(rejection)) => {
            Some(Answer::from_rejection(rejection))
        }
        _ => None,
    });
    let answer = answered.await;
    let incarnation = match &answer {
        Answer::Admitted { incarnation, .. } => Some(*incarnation),
        Answer::Left | Answer::Ended | Answer::Members(_) | Answer::Rejected(_) | Answer::Unknown(_) => None,
    };
    shared.history.answer(number, answer);
    incarnation
}

async fn leave(shared: Rc<Shared>, seed: String, id: MemberId, key: SecretKey, time_limit: Duration) {
    let run_id = key.public().run_id(id.address);
    let Some(mut session) = open(&seed, time_limit).await else { return };
    let number = shared.history.call(&seed, Call::Leave { id, run_id });
    // A member must send its cluster ID before it identifies itself.
    session.send(SessionMessage::Cluster(None));
    let named = session.wait_for(time_limit, |message| match message {
        SessionMessage::Cluster(cluster) => cluster,
        _ => None,
    });
    match named.await {
        Ok(cluster) => session.send(SessionMessage::Cluster(Some(cluster))),
        Err(failure) => return shared.history.answer(number, Answer::Unknown(format!("{failure:?}"))),
    };
    // The seed pushes all changes after this epoch, including this member's leave.
    session.send(SessionMessage::Open { member: id, run_id, epoch: Epoch(id.incarnation.0) });
    session.send(SessionMessage::Own(OwnRequest::new(&key, OwnAction::Leave(id))));
    let answered = wait(&mut session, time_limit, |message| {
        let is_left = match message {
            SessionMessage::Changes { changes, .. } => changes.iter().find_map(|change| match change.event {
                Event::Left(left) if left == id => Some(true),
                Event::Died(old, _) | Event::Replaced { old, .. } if old == id => Some(false),
                Event::Left(_)
                | Event::Died(..)
                | Event::Replaced { .. }
                | Event::Joined(_)
                | Event::Updated(_) => None,
            }),
            SessionMessage::Whole { ended, .. } => {
                ended.iter().find(|ended| ended.id == id).map(|ended| ended.how == Ending::Left)
            }
            _ => None,
        };
        is_left.map(|is_left| if is_left { Answer::Left } else { Answer::Ended })
    });
    shared.history.answer(number, answered.await);
}

/// Reads the view repeatedly until the test stops.
pub(crate) async fn keep_reading(shared: Rc<Shared>, number: u64) {
    let mut rng = StdRng::seed_from_u64(number);
    while shared.is_running() {
        let seed = shared.random_seed(&mut rng);
        let time_limit = random_duration(&mut rng, TIMEOUT_MS);
        let kind = if rng.random_range(0..3) > 0 { ReadKind::Linearizable } else { ReadKind::Local };
        read(&shared, &seed, kind, time_limit).await;
        pause(&mut rng, 20..200).await;
    }
}

/// The consistency that a read requests.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadKind {
    /// The view includes every change that was committed before the read began.
    Linearizable,
    /// The seed returns its own view, which may be stale.
    Local,
}

/// Reads the view from `seed`, and records the call.
pub(crate) async fn read(
    shared: &Shared,
    seed: &str,
    kind: ReadKind,
    time_limit: Duration,
) -> Option<Roster> {
    let is_linearizable = kind == ReadKind::Linearizable;
    let mut session = open(seed, time_limit).await?;
    let number = shared.history.call(seed, Call::Read { is_linearizable });
    session.send(SessionMessage::Observe { linearizable: is_linearizable });
    let answered = wait(&mut session, time_limit, |message| match message {
        SessionMessage::Whole { roster, .. } => Some(Answer::Members(roster.into_inner())),
        _ => None,
    });
    let answer = answered.await;
    shared.history.answer(number, answer.clone());
    match answer {
        Answer::Members(roster) => Some(roster),
        Answer::Admitted { .. } | Answer::Left | Answer::Ended | Answer::Rejected(_) | Answer::Unknown(_) => {
            None
        }
    }
}

/// Opens a session. A failure is not recorded, because the seed has received no request.
async fn open(seed: &str, time_limit: Duration) -> Option<Observer> {
    timeout(time_limit, Observer::open(&Authenticator::default(), seed)).await.ok()?.ok()
}

/// Waits for the first message that `wanted` maps to an answer.
async fn wait(
    session: &mut Observer,
    time_limit: Duration,
    wanted: impl Fn(SessionMessage) -> Option<Answer>,
) -> Answer {
    let answer = session.wait_for(time_limit, wanted).await;
    answer.unwrap_or_else(|failure| Answer::Unknown(format!("{failure:?}")))
}

pub(crate) fn random_duration(rng: &mut StdRng, millis: std::ops::Range<u64>) -> Duration {
    Duration::from_millis(rng.random_range(millis))
}

async fn pause(rng: &mut StdRng, millis: std::ops::Range<u64>) {
    sleep(random_duration(rng, millis)).await;
}
