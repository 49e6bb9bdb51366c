//! What the node knows of the seeds' quorum: the age of its view, the seeds' status, and consistent reads.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coterie_common::base::clock::{Clock, wall};
use coterie_common::net::failover::Failover;
use coterie_common::net::observer::ANSWER_TIME_MAX;
use coterie_common::wire::message::{SeedStatus, SessionMessage};
use coterie_common::{Address, Epoch, Incarnation, Instant, MemberId};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::error::ConsulError;
use crate::http::state::HttpState;
use crate::known::KnownMembers;

/// How long the result of a readiness check stays valid.
const CONTACT_VALID: Duration = Duration::from_secs(1);

/// How long a response waits for the node's readiness check.
const CHECK_TIME_MAX: Duration = Duration::from_secs(1);

/// The last result of a query to the node or the seeds. Concurrent requests share one query, so that a thousand woken
/// requests do not open a thousand connections.
#[derive(Debug)]
struct SharedQuery<T>(Mutex<Option<(Instant, T)>>);

impl<T: Clone> SharedQuery<T> {
    fn new() -> Self {
        SharedQuery(Mutex::new(None))
    }

    /// Returns the result of a query that started after `earliest`. Runs `query` if there is none.
    async fn get(&self, clock: Clock, earliest: Instant, query: impl Future<Output = T>) -> T {
        let mut last = self.0.lock().await;
        if let Some((_, result)) = last.as_ref().filter(|(started, _)| *started > earliest) {
            return result.clone();
        }
        let started = clock.now();
        last.insert((started, query.await)).1.clone()
    }
}

/// The shared queries about the quorum.
#[derive(Debug)]
pub(super) struct Quorum {
    clock: Clock,
    /// The last time at which the node was known to have a quorum, in nanoseconds of `clock`.
    contact: AtomicU64,
    readiness: SharedQuery<bool>,
    status: SharedQuery<Result<SeedStatus, ConsulError>>,
    confirmation: SharedQuery<Result<(), ConsulError>>,
}

impl Quorum {
    pub(super) fn new() -> Self {
        Quorum {
            clock: Clock::start(),
            contact: AtomicU64::new(0),
            readiness: SharedQuery::new(),
            status: SharedQuery::new(),
            confirmation: SharedQuery::new(),
        }
    }

    /// Records that the node has a quorum now. A new view shows that, so a woken query needs no readiness check.
    pub(super) fn record_contact(&self) {
        self.contact.store(self.clock.now().as_nanos(), Ordering::Relaxed);
    }

    /// Returns `None` if the node is up to date, and otherwise an upper bound on the time since it was.
    pub(super) async fn stale_for(&self, http: &HttpState) -> Option<Duration> {
        let age = || self.clock.now().since(Instant::from_nanos(self.contact.load(Ordering::Relaxed)));
        if let Some(current_at) = http.known.borrow().saved_current_at() {
            return Some(wall().since(current_at));
        }
        if http.known.borrow().withheld().is_some() {
            return Some(age());
        }
        if age() < CONTACT_VALID {
            return None;
        }
        let check = async {
            let is_ready = matches!(timeout(CHECK_TIME_MAX, http.check_ready()).await, Ok(Ok(())));
            if is_ready {
                self.record_contact();
            }
            is_ready
        };
        let earliest =
            Instant::from_nanos(self.clock.now().as_nanos().saturating_sub(CONTACT_VALID.as_nanos() as u64));
        (!self.readiness.get(self.clock, earliest, check).await).then(age)
    }

    /// Returns the status of a seed that is up to date, or else that of any seed.
    pub(super) async fn seed_status(&self, http: &HttpState) -> Result<SeedStatus, ConsulError> {
        let query = async {
            let mut seeds = Failover::new(&http.options.auth, http.node.seeds().await);
            let mut stale = None;
            while let Some(mut session) = seeds.next_session().await {
                let status = session.status().await;
                match seeds.check(status) {
                    Some(status) if status.stale_for.is_none() => return Ok(status),
                    status => stale = stale.or(status),
                }
            }
            stale.ok_or_else(|| ConsulError::unavailable(seeds.into_error()))
        };
        self.status.get(self.clock, self.clock.now(), query).await
    }

    /// Waits until the node's view has every change that was committed before this call.
    pub(super) async fn catch_up(&self, http: &HttpState) -> Result<(), ConsulError> {
        let confirmation = async {
            confirm(http).await.map_err(|reason| {
                ConsulError::unavailable(format!(
                    "a consistent read needs a quorum of the seeds and a current view: {reason}; retry later, or ask for a stale read"
                ))
            })
        };
        self.confirmation.get(self.clock, self.clock.now(), confirmation).await
    }
}

/// Reads the committed epoch from a seed, linearizably, and waits for the node's view to reach it.
async fn confirm(http: &HttpState) -> Result<(), String> {
    // The request asks about a member, but only the epoch of the answer matters.
    let nobody = MemberId { address: Address::new([0, 0, 0, 0].into(), 1), incarnation: Incarnation::NONE };
    let epoch_of = |message| -> Option<Epoch> {
        let SessionMessage::Confirmed { epoch, .. } = message else { return None };
        Some(epoch)
    };
    let mut seeds = Failover::new(&http.options.auth, http.node.seeds().await);
    while let Some(mut session) = seeds.next_session().await {
        let read = async {
            let status = session.status().await?;
            if status.stale_for.is_some() {
                return Err(session.failure("has no leader that can commit, or is catching up"));
            }
            Ok((status.cluster, session.request(SessionMessage::Confirm(nobody), epoch_of).await?))
        };
        let read = read.await;
        let Some((cluster, epoch)) = seeds.check(read) else { continue };
        let is_current = |known: &KnownMembers| {
            known.withheld().is_none()
                && known.has_own_view()
                && known.view().cluster() == cluster
                && known.view().epoch >= epoch
        };
        let mut known = http.known.subscribe();
        let reached = timeout(ANSWER_TIME_MAX, known.wait_for(is_current)).await.is_ok_and(|it| it.is_ok());
        return if reached { Ok(()) } else { Err(format!("this node has not reached epoch {epoch}")) };
    }
    Err(seeds.into_error())
}
