//! The application's handles to its campaigns, and the node's table of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coterie_common::KnownLeaders;
use coterie_common::base::clock::time_including_suspend;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::activity::ActiveUntil;
use super::dropped::Dropped;
use crate::core::{CampaignId, CampaignState, Input, LossReason, Participation};

/// A request from a handle. The queue has no bound, because `drop` cannot wait. Each handle sends only a few.
#[derive(Debug)]
enum Request {
    Start(CampaignId, String, Option<Box<Participation>>, Published),
    LeaseExpired(CampaignId),
    Lease,
    Resign(CampaignId),
    Fail(CampaignId),
    Explain(CampaignId, String),
    #[cfg(feature = "cli")]
    LeaderFailed(CampaignId),
    /// The application has dropped a leadership without resigning.
    Dropped(CampaignId),
}

/// What the node publishes about one campaign.
#[derive(Debug)]
struct Published {
    state: watch::Sender<CampaignState>,
    /// Whether an operator has asked the leader to stop its work and resign.
    is_drained: Arc<AtomicBool>,
    /// Whether the application resigns by itself after a drain. Other programs may keep a lost leadership for ever.
    handles_drain: bool,
}

/// The application's end: it starts campaigns and reads the leaders.
#[derive(Clone, Debug)]
pub struct Elections {
    requests: mpsc::UnboundedSender<Request>,
    last_id: Arc<AtomicU64>,
    leaders: watch::Receiver<KnownLeaders>,
    lease: ActiveUntil,
    lease_requested_at: Arc<OnceLock<Duration>>,
}

impl Elections {
    /// Makes the peer ask for a lease without a campaign. Returns the time of the first call, on the clock that includes suspend.
    pub fn request_lease(&self) -> Duration {
        *self.lease_requested_at.get_or_init(|| {
            let _ = self.requests.send(Request::Lease);
            time_including_suspend()
        })
    }

    /// Starts a campaign in `election`. Dropping the result resigns.
    pub fn campaign(&self, election: String) -> CampaignHandle {
        self.start(election, false, None)
    }

    /// Like [`campaign`](Self::campaign), but a drained leader has no time limit. The caller must resign.
    pub fn campaign_handling_drain(&self, election: String) -> CampaignHandle {
        self.start(election, true, None)
    }

    /// Like [`campaign_handling_drain`](Self::campaign_handling_drain), for a program.
    #[cfg(feature = "cli")]
    pub(crate) fn campaign_for(&self, election: String, program: Participation) -> CampaignHandle {
        self.start(election, true, Some(Box::new(program)))
    }

    fn start(
        &self,
        election: String,
        handles_drain: bool,
        program: Option<Box<Participation>>,
    ) -> CampaignHandle {
        let id = CampaignId(self.last_id.fetch_add(1, Ordering::Relaxed));
        let (sender, state) = watch::channel(CampaignState::Waiting);
        // If the peer has stopped, the sender is dropped and the handle sees that.
        let published = Published { state: sender, is_drained: Arc::default(), handles_drain };
        let is_drained = Arc::clone(&published.is_drained);
        let _ = self.requests.send(Request::Start(id, election, program, published));
        let requests = self.requests.clone();
        CampaignHandle {
            id,
            state,
            requests,
            lease: self.lease.clone(),
            has_resigned: AtomicBool::new(false),
            has_lapsed: AtomicBool::new(false),
            is_drained,
        }
    }

    /// Returns a receiver of the leaders of all elections. It closes when the peer stops.
    pub fn leaders(&self) -> watch::Receiver<KnownLeaders> {
        self.leaders.clone()
    }
}

/// One campaign of this peer. Dropping it resigns, and during a panic that is a failure.
#[derive(Debug)]
pub struct CampaignHandle {
    id: CampaignId,
    state: watch::Receiver<CampaignState>,
    requests: mpsc::UnboundedSender<Request>,
    lease: ActiveUntil,
    has_resigned: AtomicBool,
    /// Whether a caller has found the lease expired. The leadership stays lost, even if the lease is renewed.
    has_lapsed: AtomicBool,
    is_drained: Arc<AtomicBool>,
}

impl CampaignHandle {
    /// Returns the state at this moment. It reads the clock, so a leadership ends with its lease even if the peer's
    /// thread is stalled.
    pub fn state(&self) -> CampaignState {
        match self.state_ignoring_drain() {
            CampaignState::Leading { .. } | CampaignState::Lost(LossReason::Resigned)
                if self.is_drained.load(Ordering::Acquire) =>
            {
                CampaignState::Lost(LossReason::Drained)
            }
            state => state,
        }
    }

    /// Like [`state`](Self::state), but a drained leader leads until it resigns. It may finish its work meanwhile.
    pub fn state_ignoring_drain(&self) -> CampaignState {
        let state = self.state.borrow().clone();
        if let CampaignState::Leading { member, .. } = state
            && self.lease.get().is_none_or(|(incarnation, _)| incarnation != member.incarnation)
            && !self.has_resigned.load(Ordering::Acquire)
            && !self.has_lapsed.swap(true, Ordering::AcqRel)
        {
            // A resignation would claim that the caller has already stopped its work.
            let _ = self.requests.send(Request::LeaseExpired(self.id));
        }
        let has_resigned = self.has_resigned.load(Ordering::Acquire);
        match state {
            _ if self.has_lapsed.load(Ordering::Acquire) => CampaignState::Lost(LossReason::LeaseLapsed),
            CampaignState::Lost(_) | CampaignState::Rejected(_) => state,
            _ if has_resigned => CampaignState::Lost(LossReason::Resigned),
            _ if self.state.has_changed().is_err() => CampaignState::Lost(LossReason::Left),
            CampaignState::Waiting | CampaignState::Leading { .. } => state,
        }
    }

    /// Waits until the state satisfies `is_wanted`, or is final, and returns it.
    pub async fn wait_for(&self, is_wanted: impl Fn(&CampaignState) -> bool) -> CampaignState {
        self.poll_until(Self::state, is_wanted).await
    }

    /// Waits until [`state_ignoring_drain`](Self::state_ignoring_drain) is final.
    pub async fn lost_ignoring_drain(&self) {
        self.poll_until(Self::state_ignoring_drain, |_| false).await;
    }

    async fn poll_until(
        &self,
        read: fn(&Self) -> CampaignState,
        is_wanted: impl Fn(&CampaignState) -> bool,
    ) -> CampaignState {
        let mut changes = self.state.clone();
        loop {
            changes.mark_unchanged();
            let state = read(self);
            if is_wanted(&state) || matches!(state, CampaignState::Lost(_) | CampaignState::Rejected(_)) {
                return state;
            }
            // If the peer has stopped, the next state is final.
            let _ = changes.changed().await;
        }
    }

    /// Ends the campaign. From now on [`state`](Self::state) does not return `Leading`. Stop the leader's work first,
    /// even if the leadership is already lost.
    pub fn resign(&self) {
        self.end(Request::Resign(self.id));
    }

    /// Like [`resign`](Self::resign), and reports to the seeds that the work has failed. Only the first end counts.
    #[doc(hidden)]
    pub fn fail(&self) {
        self.end(Request::Fail(self.id));
    }

    /// States why the leadership is about to end. Every member can read the text in the history.
    #[doc(hidden)]
    pub fn explain(&self, text: String) {
        let _ = self.requests.send(Request::Explain(self.id, text));
    }

    /// Counts a failure of the leader's work now, and keeps the leadership until [`fail`](Self::fail).
    #[cfg(feature = "cli")]
    pub(crate) fn count_failure(&self) {
        let _ = self.requests.send(Request::LeaderFailed(self.id));
    }

    fn end(&self, request: Request) {
        if !self.has_resigned.swap(true, Ordering::AcqRel) {
            let _ = self.requests.send(request);
        }
    }

    /// Waits until the peer has finished with the campaign. After a resignation, the seeds have then committed it,
    /// unless the peer has left or stopped.
    pub async fn finished(&self) {
        let mut changes = self.state.clone();
        while changes.changed().await.is_ok() {}
    }

    /// Returns whether the peer left or stopped before it had finished with the campaign.
    pub fn is_ended_by_stop(&self) -> bool {
        let is_closed = self.state.has_changed().is_err();
        match *self.state.borrow() {
            CampaignState::Lost(reason) => reason == LossReason::Left,
            CampaignState::Rejected(_) => false,
            CampaignState::Waiting | CampaignState::Leading { .. } => is_closed,
        }
    }
}

impl Drop for CampaignHandle {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.explain("its thread has panicked".to_owned());
            self.fail();
        } else if matches!(self.state(), CampaignState::Leading { .. }) {
            self.end(Request::Dropped(self.id));
        } else {
            self.resign();
        }
    }
}

/// The node's end: it turns the handles' requests into inputs, and publishes the core's results.
#[derive(Debug)]
pub(super) struct CampaignTable {
    requests: mpsc::UnboundedReceiver<Request>,
    /// A new campaign that waits until the dropped ones have ended.
    next_request: Option<Request>,
    dropped: Dropped<CampaignId>,
    /// The campaigns whose handles were dropped before they started, until the request for their end arrives.
    skipped: BTreeSet<CampaignId>,
    states: BTreeMap<CampaignId, Published>,
    leaders: watch::Sender<KnownLeaders>,
    lease: ActiveUntil,
    /// One timer for each drained leadership. It returns the campaign when the table must resign it.
    drain_timers: JoinSet<CampaignId>,
}

impl CampaignTable {
    /// Creates both ends. Handles check their leadership against `lease`.
    pub(super) fn new(lease: ActiveUntil) -> (Self, Elections) {
        let (sender, requests) = mpsc::unbounded_channel();
        let (leaders, receiver) = watch::channel(KnownLeaders::default());
        let elections = Elections {
            requests: sender,
            last_id: Arc::default(),
            leaders: receiver,
            lease: lease.clone(),
            lease_requested_at: Arc::default(),
        };
        (
            CampaignTable {
                requests,
                next_request: None,
                dropped: Dropped::new(),
                skipped: BTreeSet::new(),
                states: BTreeMap::new(),
                leaders,
                lease,
                drain_timers: JoinSet::new(),
            },
            elections,
        )
    }

    /// Waits for the next request of a handle.
    pub(super) async fn next(&mut self) -> Option<Input> {
        loop {
            let request = match self.next_request.take() {
                Some(request) => request,
                None => tokio::select! {
                    biased;
                    Some(Ok(id)) = self.drain_timers.join_next() => Request::Resign(id),
                    Some(id) = self.dropped.next() => Request::Resign(id),
                    request = self.requests.recv() => request?,
                },
            };
            if let Some(input) = self.handle_request(request) {
                return Some(input);
            }
        }
    }

    /// Takes the requests that are queued now, without any delay.
    pub(super) fn take_queued(&mut self) -> Vec<Input> {
        let (mut inputs, mut queued) = (Vec::new(), 0..self.requests.len());
        while let Some(request) =
            self.next_request.take().or_else(|| queued.next().and_then(|_| self.requests.try_recv().ok()))
        {
            inputs.extend(self.handle_request(request));
        }
        inputs.extend(std::iter::from_fn(|| self.dropped.pop()).map(Input::Resign));
        inputs
    }

    fn handle_request(&mut self, request: Request) -> Option<Input> {
        // A program can start and cancel campaigns faster than the core handles them.
        match &request {
            Request::Start(id, .., published) if published.state.is_closed() => {
                self.skipped.insert(*id);
                return None;
            }
            Request::Resign(id) | Request::Fail(id) if self.skipped.remove(id) => return None,
            _ => {}
        }
        if matches!(request, Request::Start(..))
            && let Some(id) = self.dropped.pop()
        {
            self.next_request = Some(request);
            return Some(Input::Resign(id));
        }
        if let Request::Resign(id) | Request::Fail(id) = request {
            // Wake the tasks that wait for the loss. They read the resignation from their handle.
            self.states.get(&id).inspect(|published| published.state.send_modify(|_| {}));
        }
        Some(match request {
            Request::Start(id, election, program, state) => {
                self.states.insert(id, state);
                match program {
                    Some(program) => Input::ProgramCampaign(id, election, program),
                    None => Input::Campaign(id, election),
                }
            }
            Request::LeaseExpired(id) => Input::LeaseExpired(id),
            Request::Lease => Input::RequestLease,
            Request::Resign(id) => Input::Resign(id),
            Request::Fail(id) => Input::FailCampaign(id),
            Request::Explain(id, text) => Input::ExplainCampaign(id, text),
            #[cfg(feature = "cli")]
            Request::LeaderFailed(id) => Input::LeaderFailed(id),
            Request::Dropped(id) => {
                self.dropped.push(id);
                return None;
            }
        })
    }

    /// Publishes a campaign's new state, and forgets the campaign if the state is final.
    pub(super) fn set_state(&mut self, id: CampaignId, state: CampaignState) {
        let is_final = matches!(state, CampaignState::Lost(_) | CampaignState::Rejected(_));
        if let Some(published) = self.states.get(&id) {
            published.state.send_replace(state);
        }
        if is_final {
            self.states.remove(&id);
        }
    }

    /// Asks each campaign that leads to stop its work and resign. The table resigns for it `time_max` after the end of
    /// the current lease, until which the application may have planned to work.
    pub(super) fn drain_leaders(&mut self, time_max: Duration) {
        let lease_end = self.lease.get().map_or(Duration::ZERO, |(_, until)| until);
        let time_max = time_max + lease_end.saturating_sub(time_including_suspend());
        for (&id, Published { state, is_drained, handles_drain }) in &self.states {
            if matches!(*state.borrow(), CampaignState::Leading { .. })
                && !is_drained.swap(true, Ordering::AcqRel)
            {
                state.send_modify(|_| {});
                if !handles_drain {
                    self.drain_timers.spawn(async move {
                        sleep(time_max).await;
                        id
                    });
                }
            }
        }
    }

    /// Publishes `leaders` if they have changed.
    pub(super) fn set_leaders(&self, leaders: KnownLeaders) {
        if *self.leaders.borrow() != leaders {
            self.leaders.send_replace(leaders);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::pin;
    use std::task::Poll;

    use coterie_common::{Address, Incarnation, MemberId};

    use super::*;

    #[tokio::test]
    async fn expired_lease_is_no_resignation() {
        let (mut table, elections) = CampaignTable::new(ActiveUntil::default());
        let campaign = elections.campaign("jobs".to_owned());
        let Some(Input::Campaign(id, _)) = table.next().await else { panic!("the campaign did not start") };
        let member =
            MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(5) };
        table.set_state(id, CampaignState::Leading { member, token: 6 });
        for _ in 0..2 {
            assert_eq!(campaign.state(), CampaignState::Lost(LossReason::LeaseLapsed));
        }
        assert_eq!(table.next().await, Some(Input::LeaseExpired(id)));
        assert!(table.requests.is_empty());
        drop(campaign);
        assert_eq!(table.next().await, Some(Input::Resign(id)));
    }

    #[tokio::test]
    async fn dropped_leadership_resigns_after_a_delay_or_before_the_next_campaign() {
        let lease = ActiveUntil::default();
        lease.set(Incarnation(5), Duration::MAX);
        let (mut table, elections) = CampaignTable::new(lease);
        let member =
            MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(5) };
        let mut next = None;
        for campaigns_again in [false, true] {
            let campaign = elections.campaign("jobs".to_owned());
            let Some(Input::Campaign(id, _)) = table.next().await else { panic!("no campaign started") };
            table.set_state(id, CampaignState::Leading { member, token: 6 });
            drop(campaign);
            next = campaigns_again.then(|| elections.campaign("jobs".to_owned()));
            let at_once = poll_fn(|cx| Poll::Ready(pin!(table.next()).poll(cx))).await;
            assert_eq!(at_once.is_ready(), campaigns_again);
            let input = if let Poll::Ready(input) = at_once { input } else { table.next().await };
            assert_eq!(input, Some(Input::Resign(id)));
        }
        std::assert_matches!(table.take_queued()[..], [Input::Campaign(..)]);
        drop(next);
        std::assert_matches!(table.take_queued()[..], [Input::Resign(_)]);
    }

    #[tokio::test]
    async fn campaign_that_is_cancelled_before_its_start_never_reaches_the_core() {
        let (mut table, elections) = CampaignTable::new(ActiveUntil::default());
        (0..1_000).for_each(|_| drop(elections.campaign("jobs".to_owned())));
        let kept = elections.campaign("jobs".to_owned());
        assert_eq!(table.take_queued(), [Input::Campaign(kept.id, "jobs".to_owned())]);
        assert!(table.skipped.is_empty());
    }

    #[tokio::test]
    async fn table_resigns_a_drained_leadership_that_the_program_keeps() {
        let (mut table, elections) = CampaignTable::new(ActiveUntil::default());
        let _wrapper = elections.campaign_handling_drain("cron".to_owned());
        let kept = elections.campaign("jobs".to_owned());
        let member =
            MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(5) };
        for _ in 0..2 {
            let Some(Input::Campaign(id, _)) = table.next().await else { panic!("no campaign started") };
            table.set_state(id, CampaignState::Leading { member, token: 6 });
        }
        for _ in 0..2 {
            table.drain_leaders(Duration::ZERO);
        }
        assert_eq!(table.drain_timers.len(), 1);
        assert_eq!(table.next().await, Some(Input::Resign(kept.id)));
        table.set_state(kept.id, CampaignState::Lost(LossReason::Resigned));
        assert_eq!(kept.state(), CampaignState::Lost(LossReason::Drained));
    }
}
