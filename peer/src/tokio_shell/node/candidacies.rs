//! The application's handles to its candidacies in shard groups, and the node's table of them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use coterie_common::base::clock::time_including_suspend;
use coterie_common::{MemberId, Rejection};
use tokio::sync::{mpsc, watch};

use super::activity::ActiveUntil;
use super::dropped::Dropped;
use super::shard_handle::{Requests, ShardHandle, ShardState};
use crate::core::{CandidacyEvent, CandidacyId, CandidacyRequest, Input, Participation};

/// The core counts a shorter wait of a shard as work, which saves an input for each shard that is taken at once.
const REPORTED_WAIT: Duration = Duration::from_millis(100);

/// The state of a candidacy. The last three variants are final.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CandidacyState {
    /// The seeds have not accepted the candidacy yet.
    Joining,
    /// The seeds have accepted it.
    Joined,
    /// The seeds have ended it at the application's request.
    Withdrawn,
    /// The peer is leaving or has stopped.
    Stopped,
    /// The peer or the seeds have rejected it.
    Rejected(Rejection),
}

/// The granted shards that the application has not taken yet.
#[derive(Debug, Default)]
struct Offers {
    /// Each has the time of its grant.
    shards: BTreeMap<u32, (ShardHandle, Duration)>,
    /// The shards on which a program already works. Only their taker may drop them, because that releases them.
    reclaimed: Vec<ShardHandle>,
    is_closed: bool,
    /// Whether the next withdrawal is only the drop of an accepted candidacy's handle.
    is_dropped: bool,
    waker: Option<Waker>,
}

type SharedOffers = Arc<Mutex<Offers>>;

fn lock(offers: &SharedOffers) -> MutexGuard<'_, Offers> {
    offers.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What the node publishes about one candidacy. Dropping it ends the candidacy and its shards for the application.
#[derive(Debug)]
struct Published {
    state: watch::Sender<CandidacyState>,
    offers: SharedOffers,
    /// The token and the state of each shard that is offered or taken.
    shards: BTreeMap<u32, (u64, watch::Sender<ShardState>)>,
}

impl Published {
    /// Returns a handle to each of `shards`, and publishes their states from now on.
    fn handles(
        &mut self,
        candidacy: CandidacyId,
        member: MemberId,
        shards: Vec<(u32, u64)>,
        lease: &ActiveUntil,
        requests: &Requests,
    ) -> Vec<ShardHandle> {
        let handle = |(index, token)| {
            let (sender, state) = watch::channel(ShardState::Owned);
            self.shards.insert(index, (token, sender));
            ShardHandle {
                candidacy,
                index,
                token,
                member,
                lease: lease.clone(),
                has_lapsed: AtomicBool::new(false),
                has_failed: AtomicBool::new(false),
                is_released: AtomicBool::new(false),
                state,
                requests: requests.clone(),
            }
        };
        shards.into_iter().map(handle).collect()
    }

    fn change_offers(&self, change: impl FnOnce(&mut Offers)) {
        let mut offers = lock(&self.offers);
        change(&mut offers);
        let waker = offers.waker.take();
        drop(offers);
        waker.into_iter().for_each(Waker::wake);
    }
}

impl Drop for Published {
    fn drop(&mut self) {
        self.change_offers(|offers| {
            offers.shards.clear();
            offers.is_closed = true;
        });
    }
}

/// The application's end: it starts candidacies.
#[derive(Clone, Debug)]
pub struct Candidacies {
    /// Carries the node's part of a new candidacy. It precedes the candidacy's first request.
    started: mpsc::UnboundedSender<(CandidacyId, Published)>,
    requests: Requests,
    last_id: Arc<AtomicU64>,
}

impl Candidacies {
    /// Makes this peer a candidate in `group`, which has `shards` shards. Dropping the result withdraws.
    pub fn join(&self, group: String, shards: u32) -> CandidacyHandle {
        self.join_for(group, shards, None)
    }

    /// Like [`join`](Self::join), for a program if there is one.
    pub(crate) fn join_for(
        &self,
        group: String,
        shards: u32,
        program: Option<Box<Participation>>,
    ) -> CandidacyHandle {
        let id = CandidacyId(self.last_id.fetch_add(1, Ordering::Relaxed));
        let (sender, state) = watch::channel(CandidacyState::Joining);
        let offers = SharedOffers::default();
        // If the peer has stopped, `Published` is dropped and the handle sees that.
        let _ = self
            .started
            .send((id, Published { state: sender, offers: Arc::clone(&offers), shards: BTreeMap::new() }));
        let _ = self.requests.send((id, CandidacyRequest::Join { group, shards, program }));
        CandidacyHandle { id, state, offers, requests: self.requests.clone() }
    }
}

/// One candidacy of this peer. Dropping it withdraws, and during a panic that is a failure.
#[derive(Debug)]
pub struct CandidacyHandle {
    id: CandidacyId,
    state: watch::Receiver<CandidacyState>,
    offers: SharedOffers,
    requests: Requests,
}

impl CandidacyHandle {
    /// Returns the state at this moment.
    pub fn state(&self) -> CandidacyState {
        current_state(&self.state)
    }

    /// Waits until the seeds have accepted the candidacy or it has ended, and returns the state.
    pub async fn decided(&self) -> CandidacyState {
        let _ = self.state.clone().wait_for(|state| *state != CandidacyState::Joining).await;
        self.state()
    }

    /// Takes the shards that a program has reclaimed. They are complete once the candidacy is [`decided`](Self::decided).
    #[cfg(feature = "cli")]
    pub(crate) fn take_reclaimed(&self) -> Vec<ShardHandle> {
        std::mem::take(&mut lock(&self.offers).reclaimed)
    }

    /// Takes the next granted shard. Returns `None` once the candidacy has ended.
    ///
    /// A shard that is lost or must be released before the application takes it is never returned.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<ShardHandle>> {
        let mut offers = lock(&self.offers);
        while let Some((index, (shard, granted_at))) = offers.shards.pop_first() {
            if shard.state() == ShardState::Owned {
                if time_including_suspend() >= granted_at + REPORTED_WAIT {
                    let taken = CandidacyRequest::Taken(vec![(index, shard.token)]);
                    let _ = self.requests.send((self.id, taken));
                }
                return Poll::Ready(Some(shard));
            }
        }
        if offers.is_closed {
            return Poll::Ready(None);
        }
        offers.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Requests the release of all shards. The candidacy ends when the application has released them.
    pub fn withdraw(&self) {
        let _ = self.requests.send((self.id, CandidacyRequest::Withdraw));
    }

    /// States why the candidacy is about to end. Every member can read the text in the history.
    pub fn explain(&self, text: String) {
        let _ = self.requests.send((self.id, CandidacyRequest::Explain(text)));
    }

    /// Like [`withdraw`](Self::withdraw), and reports to the seeds that the work has failed. Only the first end counts.
    pub fn fail(&self) {
        let _ = self.requests.send((self.id, CandidacyRequest::Fail));
    }

    /// Waits until the state is final, and returns it.
    pub fn ended(&self) -> impl Future<Output = CandidacyState> + Send + use<> {
        let mut state = self.state.clone();
        async move {
            let _ = state.wait_for(|_| false).await;
            current_state(&state)
        }
    }
}

fn current_state(state: &watch::Receiver<CandidacyState>) -> CandidacyState {
    let is_stopped = state.has_changed().is_err();
    match state.borrow().clone() {
        CandidacyState::Joining | CandidacyState::Joined if is_stopped => CandidacyState::Stopped,
        state => state,
    }
}

impl Drop for CandidacyHandle {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return self.fail();
        }
        lock(&self.offers).is_dropped = self.state() == CandidacyState::Joined;
        self.withdraw();
    }
}

/// The node's end: it turns the handles' requests into inputs, and publishes the core's results.
#[derive(Debug)]
pub(super) struct CandidacyTable {
    started: mpsc::UnboundedReceiver<(CandidacyId, Published)>,
    requests: (Requests, mpsc::UnboundedReceiver<(CandidacyId, CandidacyRequest)>),
    /// A request that was read while others were being merged, or that waits until the dropped candidacies have ended.
    next_request: Option<(CandidacyId, CandidacyRequest)>,
    dropped: Dropped<CandidacyId>,
    candidacies: BTreeMap<CandidacyId, Published>,
    lease: ActiveUntil,
}

impl CandidacyTable {
    /// Creates both ends. Shards check their ownership against `lease`.
    pub(super) fn new(lease: ActiveUntil) -> (Self, Candidacies) {
        let (sender, started) = mpsc::unbounded_channel();
        let requests = mpsc::unbounded_channel();
        let handle = Candidacies { started: sender, requests: requests.0.clone(), last_id: Arc::default() };
        (
            CandidacyTable {
                started,
                requests,
                next_request: None,
                dropped: Dropped::new(),
                candidacies: BTreeMap::new(),
                lease,
            },
            handle,
        )
    }

    /// Waits for the next request of a handle.
    pub(super) async fn next(&mut self) -> Option<Input> {
        loop {
            let (id, request) = match self.next_request.take() {
                Some(request) => request,
                None => tokio::select! {
                    biased;
                    Some(id) = self.dropped.next() => (id, CandidacyRequest::Withdraw),
                    request = self.requests.1.recv() => request?,
                },
            };
            if let Some(input) = self.handle_request(id, request) {
                return Some(input);
            }
        }
    }

    /// Takes the requests that are queued now, without any delay.
    pub(super) fn take_queued(&mut self) -> Vec<Input> {
        let (mut inputs, mut queued) = (Vec::new(), 0..self.requests.1.len());
        while let Some((id, request)) =
            self.next_request.take().or_else(|| queued.next().and_then(|_| self.requests.1.try_recv().ok()))
        {
            inputs.extend(self.handle_request(id, request));
        }
        let dropped = std::iter::from_fn(|| self.dropped.pop());
        inputs.extend(dropped.map(|id| Input::Candidacy(id, CandidacyRequest::Withdraw)));
        inputs
    }

    fn handle_request(&mut self, id: CandidacyId, mut request: CandidacyRequest) -> Option<Input> {
        self.candidacies.extend(std::iter::from_fn(|| self.started.try_recv().ok()));
        if matches!(request, CandidacyRequest::Join { .. })
            && let Some(dropped) = self.dropped.pop()
        {
            self.next_request = Some((id, request));
            return Some(Input::Candidacy(dropped, CandidacyRequest::Withdraw));
        }
        if request == CandidacyRequest::Withdraw
            && self.candidacies.get(&id).is_some_and(|it| std::mem::take(&mut lock(&it.offers).is_dropped))
        {
            self.dropped.push(id);
            return None;
        }
        self.merge_queued(id, &mut request);
        if let CandidacyRequest::Release(shards) | CandidacyRequest::ReleaseFailed(shards) = &request
            && let Some(Published { shards: held, .. }) = self.candidacies.get_mut(&id)
        {
            for (shard, token) in shards {
                if held.get(shard).is_some_and(|(current, _)| current == token) {
                    held.remove(shard);
                }
            }
        }
        Some(Input::Candidacy(id, request))
    }

    /// Adds the shards of the following requests of the same kind. A step for each of thousands would delay the pings.
    fn merge_queued(&mut self, id: CandidacyId, request: &mut CandidacyRequest) {
        use CandidacyRequest::{Release, ReleaseFailed, Taken};

        while matches!(request, Release(_) | ReleaseFailed(_) | Taken(_))
            && self.next_request.is_none()
            && let Ok((other, next)) = self.requests.1.try_recv()
        {
            match (&mut *request, next) {
                (Release(shards), Release(more))
                | (ReleaseFailed(shards), ReleaseFailed(more))
                | (Taken(shards), Taken(more))
                    if other == id =>
                {
                    shards.extend(more);
                }
                (_, next) => self.next_request = Some((other, next)),
            }
        }
    }

    /// Publishes a change of a candidacy, and forgets the candidacy if the change is final.
    pub(super) fn publish(&mut self, id: CandidacyId, event: CandidacyEvent) {
        let Some(published) = self.candidacies.get_mut(&id) else { return };
        let last = match event {
            CandidacyEvent::Joined => return drop(published.state.send_replace(CandidacyState::Joined)),
            CandidacyEvent::Granted { member, shards } => {
                let granted = published.handles(id, member, shards, &self.lease, &self.requests.0);
                let offered =
                    granted.into_iter().map(|shard| (shard.index, (shard, time_including_suspend())));
                return published.change_offers(|offers| offers.shards.extend(offered));
            }
            CandidacyEvent::Reclaimed { member, shards } => {
                let reclaimed = published.handles(id, member, shards, &self.lease, &self.requests.0);
                return published.change_offers(|offers| offers.reclaimed = reclaimed);
            }
            CandidacyEvent::ReleaseRequested(shards) => {
                for (_, state) in shards.iter().filter_map(|shard| published.shards.get(shard)) {
                    state.send_replace(ShardState::ReleaseRequested);
                }
                // Dropping an offer releases its shard, so that the application need not take it first.
                return published
                    .change_offers(|offers| shards.iter().for_each(|it| drop(offers.shards.remove(it))));
            }
            CandidacyEvent::Lost(reason) => {
                for (_, state) in std::mem::take(&mut published.shards).into_values() {
                    state.send_replace(ShardState::Lost(reason));
                }
                return published.change_offers(|offers| offers.shards.clear());
            }
            CandidacyEvent::Withdrawn => CandidacyState::Withdrawn,
            CandidacyEvent::Stopped => CandidacyState::Stopped,
            CandidacyEvent::Rejected(rejection) => CandidacyState::Rejected(rejection),
        };
        published.state.send_replace(last);
        self.candidacies.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use CandidacyRequest::{Release, ReleaseFailed, Taken};

    #[test]
    fn consecutive_requests_of_one_kind_and_candidacy_become_one_input() {
        let (mut table, handle) = CandidacyTable::new(ActiveUntil::default());
        let shards: Vec<(u32, u64)> = (0..1_000).map(|shard| (shard, 7)).collect();
        let mut expected = Vec::new();
        let kinds = [Taken, Taken, Release, Release, ReleaseFailed];
        for (id, kind) in [1, 2, 2, 1, 1].map(CandidacyId).into_iter().zip(kinds) {
            for shard in &shards {
                handle.requests.send((id, kind(vec![*shard]))).unwrap();
            }
            expected.push(Input::Candidacy(id, kind(shards.clone())));
        }
        assert_eq!(table.take_queued(), expected);
    }
}
