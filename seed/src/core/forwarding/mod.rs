//! Client requests that this seed forwards to the leader.
//!
//! The forwarding seed owns the retry. It resends a request to each successive leader until the request is answered or
//! times out. It then holds the answer until it has applied the entry that the answer refers to. This module also
//! buffers requests from other seeds that arrive before this seed knows that it leads. It decides nothing and does not
//! know the leader; `routes` sends the messages.
//!
//! There is no table of client sessions as in chapter 6 of Ongaro's thesis, and a leader forgets requests at each
//! election. Requests are idempotent: a run ID is admitted once and a member is removed once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::knob::Knob;
use coterie_common::base::limits::{BALLOTS_MAX, FORWARDED_MAX, REGISTRATION_TIME_MAX};
use coterie_common::wire::codec::encoded_size;
use coterie_common::wire::message::{Answer, ForwardedRequest};

use crate::core::effect::SessionId;
use crate::core::request::RequestId;

/// The interval at which an unanswered request is resent, in case it or its answer was lost with a connection. The
/// value is not tuned, because resending is harmless.
const RESEND_EVERY: Knob<Duration> = Knob::new("RESEND_EVERY", Duration::from_secs(1));

/// The maximum number of requests resent in one batch. They share the connection's send queue with the Raft log.
const RESEND_BATCH_MAX: usize = 1_024;

/// The size of the waiting requests at which a seed refuses large ones.
const WAITING_BYTES_MAX: usize = 8 << 20;

/// The share of one session, so that one member cannot keep out the large requests of the others.
const SESSION_BYTES_MAX: usize = 512 << 10;

/// The size up to which only the number of requests is limited. Large records therefore never keep out a leave or a
/// death report.
const SMALL_REQUEST_BYTES: usize = 1 << 10;

/// Returns whether `request` may wait beside requests of these `sizes`.
fn fits(request: &ForwardedRequest, sizes: impl Iterator<Item = usize>, bytes_max: usize) -> bool {
    let size = encoded_size(request);
    size <= SMALL_REQUEST_BYTES || size + sizes.sum::<usize>() <= bytes_max
}

/// The origin of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    /// A session.
    Session(SessionId),
    /// A caller within this process, with the request ID that the shell assigned.
    Local(u64),
    /// This seed, which needs no answer.
    Seed,
}

/// A request that was not answered yet.
#[derive(Clone, Debug)]
pub(crate) struct PendingRequest {
    /// The request.
    pub(crate) forwarded: ForwardedRequest,
    /// The recipient of the answer.
    pub(crate) caller: Caller,
    /// The encoded size of the request.
    size: usize,
}

impl PendingRequest {
    pub(crate) fn new(forwarded: ForwardedRequest, caller: Caller) -> Self {
        PendingRequest { size: encoded_size(&forwarded), forwarded, caller }
    }
}

/// Another seed's request that waits until this seed leads.
#[derive(Clone, Debug)]
struct EarlyRequest {
    forwarded: ForwardedRequest,
    /// The encoded size of the request.
    size: usize,
    /// When its latest copy arrived.
    received_at: Instant,
}

/// Requests that have timed out.
#[derive(Debug, Default)]
pub(crate) struct Expired {
    /// The requests that the leader did not answer.
    pub(crate) undecided: Vec<PendingRequest>,
    /// The requests that the leader answered, but whose entries this seed has not applied.
    pub(crate) unknown: Vec<PendingRequest>,
}

/// The requests that this seed has forwarded to the leader and has not answered to their clients yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct Forwarding {
    /// The number of the last request. It starts at a random value, so that an answer to an earlier run of this seed
    /// matches no request.
    last: u64,
    /// The unanswered requests, by number.
    pending: BTreeMap<u64, PendingRequest>,
    /// The expiry time of each request. All requests have the same timeout, so the queue is sorted.
    ///
    /// Invariant: it contains every request in `pending` and `answered`.
    expiry: VecDeque<(Instant, u64)>,
    /// Answers that wait for their entry to be applied here, by log index and request number.
    answered: BTreeMap<(u64, u64), (PendingRequest, Answer)>,
    /// Requests from seeds that learned of this seed's leadership before it did.
    early: BTreeMap<RequestId, EarlyRequest>,
    /// When each request is resent. An answered request stays here until its time comes.
    resends: VecDeque<(Instant, u64)>,
}

impl Forwarding {
    /// Creates an empty table whose first request gets the number `last + 1`.
    pub(crate) fn starting_after(last: u64) -> Self {
        Forwarding { last, ..Forwarding::default() }
    }

    /// Returns whether `request` is within the limits on unanswered requests. Check this before calling `add`.
    pub(crate) fn has_room_for(&self, request: &ForwardedRequest, caller: Caller) -> bool {
        let waiting = self.pending.values().chain(self.answered.values().map(|(request, _)| request));
        self.pending.len() < FORWARDED_MAX.get()
            && fits(request, waiting.clone().map(|it| it.size), WAITING_BYTES_MAX)
            && fits(request, waiting.filter(|it| it.caller == caller).map(|it| it.size), SESSION_BYTES_MAX)
    }

    /// Adds a request and returns its number. The caller sends it.
    pub(crate) fn add(&mut self, now: Instant, forwarded: ForwardedRequest, caller: Caller) -> u64 {
        assert!(self.pending.len() < FORWARDED_MAX.get(), "more than {FORWARDED_MAX} forwarded requests");
        self.last += 1;
        self.pending.insert(self.last, PendingRequest::new(forwarded, caller));
        self.expiry.push_back((now + REGISTRATION_TIME_MAX.get(), self.last));
        self.resends.push_back((now + RESEND_EVERY.get(), self.last));
        self.last
    }

    /// Makes all unanswered requests due for resending, after a leader change or a reconnect.
    pub(crate) fn resend_all(&mut self, now: Instant) {
        self.resends.iter_mut().for_each(|(at, _)| *at = (*at).min(now));
    }

    /// Returns the next batch of requests to resend, and schedules their next retry.
    #[must_use]
    pub(crate) fn poll_resends(&mut self, now: Instant) -> Vec<(u64, ForwardedRequest)> {
        let mut due = Vec::new();
        while due.len() < RESEND_BATCH_MAX
            && let Some((_, number)) = self.resends.pop_front_if(|(at, _)| *at <= now)
        {
            if let Some(request) = self.pending.get(&number) {
                due.push((number, request.forwarded.clone()));
                self.resends.push_back((now + RESEND_EVERY.get(), number));
            }
        }
        due
    }

    /// Stores an answer until `index` is applied. Ignores duplicate answers and answers to expired requests.
    pub(crate) fn answered(&mut self, number: u64, index: u64, answer: Answer) {
        if let Some(request) = self.pending.remove(&number) {
            self.answered.insert((index, number), (request, answer));
        }
    }

    /// Removes and returns the answers up to the index `applied`. They are in log order, so that sessions learn of
    /// entries in that order.
    pub(crate) fn take_ready_answers(&mut self, applied: u64) -> Vec<(PendingRequest, Answer)> {
        let later = self.answered.split_off(&(applied + 1, 0));
        std::mem::replace(&mut self.answered, later).into_values().collect()
    }

    /// Drops the requests of these sessions, and any answers to them.
    pub(crate) fn drop_requests_of(&mut self, sessions: &BTreeSet<SessionId>) {
        let is_theirs = |request: &PendingRequest| match request.caller {
            Caller::Session(session) => sessions.contains(&session),
            Caller::Local(_) | Caller::Seed => false,
        };
        self.pending.retain(|_, request| !is_theirs(request));
        self.answered.retain(|_, (request, _)| !is_theirs(request));
    }

    /// Removes and returns the requests that have timed out. That includes answered requests whose entry is not applied
    /// yet, because this seed's disk may be stalled and the client can try another seed.
    pub(crate) fn poll_expired(&mut self, now: Instant) -> Expired {
        let mut expired = BTreeSet::new();
        while let Some((_, number)) = self.expiry.pop_front_if(|(at, _)| *at <= now) {
            expired.insert(number);
        }
        if expired.is_empty() {
            return Expired::default();
        }
        let undecided = expired.iter().filter_map(|number| self.pending.remove(number)).collect();
        let late = self.answered.extract_if(.., |(_, number), _| expired.contains(number));
        Expired { undecided, unknown: late.map(|(_, (request, _))| request).collect() }
    }

    // ---- requests from other seeds ----

    /// Buffers a request that arrived before this seed knew that it leads. It keeps one copy of each request, because
    /// a leader that resumes after a pause receives a copy for each second of that pause.
    ///
    /// A request that does not fit is dropped. That is safe, because its seed resends it within a second.
    pub(crate) fn buffer_early(&mut self, now: Instant, request: RequestId, forwarded: ForwardedRequest) {
        if let Some(known) = self.early.get_mut(&request) {
            known.received_at = now;
        } else if self.early.len() < BALLOTS_MAX.get()
            && fits(&forwarded, self.early.values().map(|it| it.size), WAITING_BYTES_MAX)
        {
            let size = encoded_size(&forwarded);
            self.early.insert(request, EarlyRequest { forwarded, size, received_at: now });
        }
    }

    /// Removes and returns the buffered requests. Those of one seed are in the order in which it numbered them.
    pub(crate) fn take_early(&mut self) -> Vec<(RequestId, ForwardedRequest)> {
        std::mem::take(&mut self.early).into_iter().map(|(request, it)| (request, it.forwarded)).collect()
    }

    /// Drops the buffered requests that have timed out.
    pub(crate) fn expire_early(&mut self, now: Instant) {
        self.early.retain(|_, it| now.since(it.received_at) < REGISTRATION_TIME_MAX.get());
    }

    /// Returns the earliest expiry time. It may belong to a request that is already answered.
    pub(crate) fn deadline(&self) -> Instant {
        self.expiry.front().map_or(Instant::NEVER, |(at, _)| *at)
    }

    /// Panics if an invariant is violated.
    pub(crate) fn verify(&self, applied: u64) {
        let pending = self.pending.len();
        let early = self.early.len();
        assert!(pending <= FORWARDED_MAX.get(), "{pending} requests, limit {FORWARDED_MAX}");
        assert!(early <= BALLOTS_MAX.get(), "{early} early requests, limit {BALLOTS_MAX}");
        let late = self.answered.keys().find(|(index, _)| *index <= applied);
        assert!(late.is_none(), "answer {late:?} still waits although entry {applied} is applied");
        let expire: BTreeSet<u64> = self.expiry.iter().map(|(_, number)| *number).collect();
        let mut waiting = self.pending.keys().chain(self.answered.keys().map(|(_, number)| number));
        let forgotten = waiting.find(|number| !expire.contains(number));
        assert!(forgotten.is_none(), "request {forgotten:?} waits and never expires");
        let again: BTreeSet<u64> = self.resends.iter().map(|(_, number)| *number).collect();
        let unsent = self.pending.keys().find(|number| !again.contains(number));
        assert!(unsent.is_none(), "request {unsent:?} waits and is never sent again");
        assert!(self.expiry.iter().is_sorted(), "the expiry queue is not sorted");
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::wire::message::{OwnAction, OwnRequest, TagUpdate};

    use super::*;
    use coterie_common::wire::message::SeedId;
    use coterie_common::{Address, Epoch, Incarnation, MemberId, SecretKey};

    fn leave(id: MemberId) -> ForwardedRequest {
        ForwardedRequest::Own(OwnRequest::new(&SecretKey::from_bytes([1; 32]), OwnAction::Leave(id)))
    }

    #[test]
    fn answer_is_delivered_once_after_apply() {
        let id = MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
        let mut forwarding = Forwarding::starting_after(41);
        let first = forwarding.add(Instant::START, leave(id), Caller::Local(1));
        let second = forwarding.add(Instant::START, leave(id), Caller::Local(2));
        assert_eq!((first, second), (42, 43), "numbers continue after the starting value");
        forwarding.answered(first, 7, Answer::Recorded { index: 7 });
        forwarding.answered(first, 7, Answer::Recorded { index: 7 });
        let again = forwarding.poll_resends(Instant::START + RESEND_EVERY.get());
        assert_eq!(again.into_iter().map(|(n, _)| n).collect::<Vec<_>>(), [second]);
        assert_eq!(forwarding.take_ready_answers(6).len(), 0);
        assert_eq!(forwarding.take_ready_answers(7).len(), 1);
        assert_eq!(forwarding.take_ready_answers(8).len(), 0);
        let expired = forwarding.poll_expired(Instant::START + REGISTRATION_TIME_MAX.get());
        assert_eq!(expired.undecided.iter().map(|p| p.caller).collect::<Vec<_>>(), [Caller::Local(2)]);
        assert_eq!(expired.unknown.len(), 0);
    }

    #[test]
    fn resends_are_batched() {
        let id = MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
        let mut forwarding = Forwarding::default();
        for request in 0..RESEND_BATCH_MAX as u64 + 1 {
            forwarding.add(Instant::START, leave(id), Caller::Local(request));
        }
        let mut due = |at| forwarding.poll_resends(at).len();
        let again = Instant::START + RESEND_EVERY.get();
        assert_eq!((due(Instant::START), due(again), due(again), due(again)), (0, RESEND_BATCH_MAX, 1, 0));
        forwarding.resend_all(again);
        assert_eq!(forwarding.poll_resends(again).len(), RESEND_BATCH_MAX);
        forwarding.verify(0);
    }

    #[test]
    fn large_requests_are_limited_in_bytes_and_leave_room_for_small_ones() {
        let member =
            MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
        let tags = [("t".to_owned(), "x".repeat(16_000))].into();
        let action = OwnAction::Update(TagUpdate { member, after: Epoch(1), tags });
        let large = ForwardedRequest::Own(OwnRequest::new(&SecretKey::from_bytes([1; 32]), action));
        let mut forwarding = Forwarding::default();
        let busy = Caller::Session(SessionId(1));
        while forwarding.has_room_for(&large, busy) {
            forwarding.add(Instant::START, large.clone(), busy);
        }
        assert_eq!(forwarding.pending.len(), SESSION_BYTES_MAX / encoded_size(&large));
        for number in 0..600 {
            if forwarding.has_room_for(&large, Caller::Local(number)) {
                forwarding.add(Instant::START, large.clone(), Caller::Local(number));
            }
            forwarding.buffer_early(Instant::START, RequestId { seed: SeedId(1), number }, large.clone());
        }
        assert_eq!(
            [forwarding.pending.len(), forwarding.early.len()],
            [WAITING_BYTES_MAX / encoded_size(&large); 2]
        );
        for number in 0..600 {
            assert!(forwarding.has_room_for(&leave(member), busy));
            forwarding.add(Instant::START, leave(member), Caller::Local(number));
        }
    }

    #[test]
    fn early_requests_expire() {
        let id = MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
        let mut forwarding = Forwarding::default();
        let request = RequestId { seed: SeedId(1), number: 4 };
        let early = |forwarding: &mut Forwarding, at| {
            forwarding.buffer_early(Instant::START, request, leave(id));
            forwarding.expire_early(at);
            forwarding.take_early().len()
        };
        let limit = Instant::START + REGISTRATION_TIME_MAX.get();
        assert_eq!(early(&mut forwarding, Instant::from_nanos(limit.as_nanos() - 1)), 1);
        assert_eq!(early(&mut forwarding, limit), 0);
    }

    #[test]
    fn resent_early_request_is_kept_once_until_its_last_copy_expires() {
        let id = MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
        let requests =
            [(1, 4), (1, 5), (2, 4)].map(|(seed, number)| RequestId { seed: SeedId(seed), number });
        let mut forwarding = Forwarding::default();
        for resends in 0..8 {
            for request in requests {
                forwarding.buffer_early(Instant::START + RESEND_EVERY.get() * resends, request, leave(id));
            }
        }
        forwarding.expire_early(Instant::START + REGISTRATION_TIME_MAX.get());
        assert_eq!(forwarding.take_early(), requests.map(|request| (request, leave(id))));
    }

    #[test]
    #[should_panic(expected = "waits and never expires")]
    fn verify_detects_request_without_expiry() {
        let id = MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
        let mut forwarding = Forwarding::default();
        forwarding.add(Instant::START, leave(id), Caller::Local(1));
        forwarding.verify(0);
        forwarding.expiry.clear();
        forwarding.verify(0);
    }
}
