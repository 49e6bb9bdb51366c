//! Calls to the other seeds, and what their answers show: which seeds are in contact, and how far away they are.
//!
//! Each seed pings the others on its Raft connections. The receiver answers without openraft, so a round trip includes
//! queues and scheduling delays, but no disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use coterie_common::base::clock::Clock;
use coterie_common::detection::round_trip::RoundTrip;
use coterie_common::wire::codec::{from_bytes, to_bytes};
use coterie_common::wire::message::SeedId;
use coterie_common::{Extensions, Instant, majority};
use openraft::async_runtime::WatchReceiver;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout_at};

use super::Raft;
use super::encoding::rpc::{Reply, Request};
use super::options::Options;

/// The number of heartbeat intervals between two pings.
const HEARTBEATS_PER_PING: u32 = 10;

/// The timeout of a ping, and so the longest round trip that a seed can report.
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// Round trips that differ by less than this count as equal. Scheduling causes such differences.
pub(super) const ROUND_TRIP_STEP: Duration = Duration::from_millis(10);

/// The longest round trip that lengthens a timeout.
const ROUND_TRIP_CAP: Duration = Duration::from_secs(1);

/// The round trip above which a link is slow, in heartbeat intervals. By default, it is the supported 400 ms and a margin.
const SLOW_HEARTBEATS: u32 = 5;

/// The rate below which a busy link is slow, in bytes per second: the supported 256 kbit/s, less headers and a margin.
const SLOW_RATE: f64 = 24_000.0;

/// How long a link must be slow before it is reported.
const SLOW_TIME_MIN: Duration = Duration::from_secs(5);

/// A request-reply transport to the other seeds.
pub trait Transport: Send + Sync + 'static {
    /// Sends a request and returns a receiver for the reply. The receiver fails if the seed is unreachable. Requests to
    /// one seed should arrive in order.
    fn call(&self, to: SeedId, request: Bytes) -> oneshot::Receiver<Bytes>;
}

/// The reason why a call has no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoReply {
    TimedOut,
    Disconnected,
}

/// A request that waits for its reply.
pub(super) struct Call {
    to: SeedId,
    reply: oneshot::Receiver<Bytes>,
    /// The size of the request.
    pub(super) bytes: usize,
}

/// This seed's links to the other seeds.
pub(super) struct Links {
    pub(super) me: SeedId,
    pub(super) clock: Clock,
    pub(super) options: Options,
    transport: Arc<dyn Transport>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    links: BTreeMap<SeedId, Link>,
    /// One set of voters, or two in a joint configuration.
    voter_sets: Vec<BTreeSet<u64>>,
    /// The last term in which this seed has given up its leadership or has seen a later term begin.
    ended_term: u64,
    /// The number of acknowledged pieces of transfers whose progress openraft does not show.
    pieces_sent: u64,
}

/// The measurements of a seed that has answered at least once.
#[derive(Clone, Copy, Default)]
struct Link {
    answered_at: Instant,
    /// The size of all requests that the seed has answered.
    answered_bytes: u64,
    round_trip: RoundTrip,
    /// That seed's own round trip to a quorum, if it has reported one.
    quorum_round_trip: Option<Duration>,
    slow_since: Option<Instant>,
}

impl Link {
    /// Returns the estimate, which is zero before the first sample.
    fn round_trip(&self) -> Duration {
        self.round_trip.estimate().unwrap_or_default()
    }

    fn has_answered(&self, now: Instant, within: Duration) -> bool {
        now.since(self.answered_at) <= within + 2 * self.round_trip().min(ROUND_TRIP_CAP)
    }
}

impl Links {
    pub(super) fn new(me: SeedId, options: Options, transport: Arc<dyn Transport>) -> Self {
        Links { me, clock: Clock::start(), options, transport, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    // ---- calls ----

    /// Sends a request at once.
    pub(super) fn send(&self, to: SeedId, request: &Request) -> Call {
        let request = Bytes::from(to_bytes(request));
        Call { to, bytes: request.len(), reply: self.transport.call(to, request) }
    }

    /// Waits for the reply to `call`. After a timeout or a cancellation, the caller may wait again.
    pub(super) async fn reply(&self, call: &mut Call, deadline: Instant) -> Result<Reply, NoReply> {
        let reply = timeout_at(self.clock.timer(deadline), &mut call.reply).await;
        let reply = reply.map_err(|_| NoReply::TimedOut)?.map_err(|_| NoReply::Disconnected)?;
        let reply = from_bytes(&reply).unwrap_or_else(|error| Reply::Failed(error.to_string()));
        let mut state = self.state();
        let link = state.links.entry(call.to).or_default();
        link.answered_at = self.clock.now();
        link.answered_bytes += call.bytes as u64;
        Ok(reply)
    }

    /// Sends a request and waits for its reply.
    pub(super) async fn call(
        &self,
        to: SeedId,
        request: &Request,
        limit: Duration,
    ) -> Result<Reply, NoReply> {
        self.reply(&mut self.send(to, request), self.clock.now() + limit).await
    }

    // ---- contact ----

    /// Whether `seed` has answered within `within` plus two round trips.
    pub(super) fn has_answered(&self, seed: SeedId, within: Duration) -> bool {
        self.state().links.get(&seed).is_some_and(|link| link.has_answered(self.clock.now(), within))
    }

    /// Whether a quorum has answered within `within` plus two round trips.
    pub(super) fn has_quorum(&self, within: Duration) -> bool {
        let (state, now) = (self.state(), self.clock.now());
        is_quorum(&state.voter_sets, |seed| {
            seed == self.me || state.links.get(&seed).is_some_and(|link| link.has_answered(now, within))
        })
    }

    /// Records that this seed will commit nothing more as the leader of `term`.
    pub(super) fn end_term(&self, term: u64) {
        let mut state = self.state();
        state.ended_term = state.ended_term.max(term);
    }

    /// Whether this seed will commit nothing more as the leader of `term`.
    pub(super) fn has_ended(&self, term: u64) -> bool {
        term <= self.state().ended_term
    }

    /// Counts an acknowledged piece of a snapshot or of a first batch of entries. openraft shows neither before its end.
    pub(super) fn count_piece(&self) {
        self.state().pieces_sent += 1;
    }

    /// Returns the number of those pieces.
    pub(super) fn pieces_sent(&self) -> u64 {
        self.state().pieces_sent
    }

    // ---- distance ----

    /// Returns the round trip to `seed`, up to the cap. It is zero before the first measurement.
    pub(super) fn round_trip(&self, seed: SeedId) -> Duration {
        self.state().links.get(&seed).map_or(Duration::ZERO, Link::round_trip).min(ROUND_TRIP_CAP)
    }

    /// Returns the time in which the nearest quorum answers, up to the cap. It leaves out the seed `without`, and those
    /// that have stopped answering. Returns `None` if no quorum remains.
    pub(super) fn quorum_round_trip(&self, without: Option<SeedId>) -> Option<Duration> {
        let (state, now) = (self.state(), self.clock.now());
        let round_trip = |seed: SeedId| {
            if seed == self.me {
                return Some(Duration::ZERO);
            }
            let link = state.links.get(&seed).filter(|_| Some(seed) != without)?;
            link.has_answered(now, self.options.lease()).then(|| link.round_trip().min(ROUND_TRIP_CAP))
        };
        state.voter_sets.iter().try_fold(Duration::ZERO, |longest, voters| {
            let mut times: Vec<Duration> = voters.iter().filter_map(|id| round_trip(SeedId(*id))).collect();
            times.sort_unstable();
            Some(longest.max(*times.get(majority(voters.len()) - 1)?))
        })
    }

    /// Returns the time that `seed` would need for a commit. Until it has reported that, its distance from this one is the estimate.
    pub(super) fn commit_time(&self, seed: SeedId) -> Duration {
        let link = self.state().links.get(&seed).copied().unwrap_or_default();
        // The report can be outdated. A seed beside this one is hardly nearer to a quorum.
        let at_least = self.quorum_round_trip(None).unwrap_or_default().saturating_sub(link.round_trip());
        link.quorum_round_trip.unwrap_or(link.round_trip()).max(at_least)
    }

    /// Returns the reply to another seed's ping.
    pub(super) fn pong(&self) -> Reply {
        let quorum_round_trip = self.quorum_round_trip(None).unwrap_or(ROUND_TRIP_CAP);
        Reply::Pong { quorum_round_trip, extensions: Extensions::default() }
    }

    /// Returns the seeds that answer, but have lastingly done so too late, with their round trips.
    pub(super) fn slow_links(&self) -> Vec<(SeedId, Duration)> {
        let (state, now) = (self.state(), self.clock.now());
        let is_slow = |link: &Link| {
            link.slow_since.is_some_and(|since| link.answered_at.since(since) >= SLOW_TIME_MIN)
                && link.has_answered(now, PING_TIMEOUT)
        };
        state
            .links
            .iter()
            .filter(|(_, link)| is_slow(link))
            .map(|(id, link)| (*id, link.round_trip()))
            .collect()
    }

    /// Measures the round trip to `seed`. Returns the pause before the next ping.
    async fn ping(&self, seed: SeedId) -> Duration {
        let sent_at = self.clock.now();
        let bytes_before = self.state().links.get(&seed).map_or(0, |link| link.answered_bytes);
        let reply = self.call(seed, &Request::Ping(Extensions::default()), PING_TIMEOUT).await;
        let (now, heartbeat) = (self.clock.now(), self.options.heartbeat);
        let mut state = self.state();
        // A timeout is a sample only if the seed has answered other calls. The ping then waits behind a transfer.
        let is_sample =
            |link: &&mut Link| link.answered_at >= sent_at && !matches!(reply, Err(NoReply::Disconnected));
        let Some(link) = state.links.get_mut(&seed).filter(is_sample) else { return heartbeat };
        let sample = now.since(sent_at);
        link.round_trip.add_sample(now, sample);
        let queued =
            Duration::from_secs_f64(link.answered_bytes.saturating_sub(bytes_before) as f64 / SLOW_RATE);
        link.slow_since =
            (sample > queued + heartbeat * SLOW_HEARTBEATS).then(|| link.slow_since.unwrap_or(now));
        link.quorum_round_trip = match reply {
            Ok(Reply::Pong { quorum_round_trip, .. }) => Some(quorum_round_trip),
            _ => None,
        };
        if link.round_trip.is_rising() { Duration::ZERO } else { heartbeat * HEARTBEATS_PER_PING }
    }
}

/// Whether the seeds that satisfy `is_included` are a majority of every set.
pub(super) fn is_quorum(voter_sets: &[BTreeSet<u64>], is_included: impl Fn(SeedId) -> bool) -> bool {
    voter_sets
        .iter()
        .all(|set| set.iter().filter(|id| is_included(SeedId(**id))).count() >= majority(set.len()))
}

/// Follows Raft's term and membership, and pings every other member. Runs until Raft stops.
pub(super) async fn run(links: Arc<Links>, raft: Raft) {
    let mut metrics = raft.server_metrics();
    let mut known = None;
    let mut pings = JoinSet::new();
    loop {
        let (term, config) = {
            let now = metrics.borrow_watched();
            (now.vote.leader_id.term, Arc::clone(&now.membership_config))
        };
        links.end_term(term.saturating_sub(1));
        if known.as_ref() != Some(&config) {
            let membership = config.membership();
            {
                let mut state = links.state();
                state.voter_sets.clone_from(membership.get_joint_config());
                state.links.retain(|seed, _| membership.get_node(&seed.0).is_some());
            }
            pings.shutdown().await;
            for seed in membership.nodes().map(|(id, ())| SeedId(*id)).filter(|seed| *seed != links.me) {
                let links = Arc::clone(&links);
                pings.spawn(async move {
                    loop {
                        sleep(links.ping(seed).await).await;
                    }
                });
            }
            known = Some(config);
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    use super::*;

    const OTHER: SeedId = SeedId(1);

    /// Answers every call after a delay.
    #[derive(Default)]
    struct Delayed {
        delay_ms: AtomicU64,
    }

    impl Transport for Delayed {
        fn call(&self, _: SeedId, _: Bytes) -> oneshot::Receiver<Bytes> {
            let ((answer, reply), delay) = (oneshot::channel(), self.delay_ms.load(Relaxed));
            tokio::spawn(async move {
                sleep(Duration::from_millis(delay)).await;
                answer.send(Bytes::new())
            });
            reply
        }
    }

    #[tokio::test(start_paused = true)]
    async fn neighbour_of_a_distant_seed_counts_as_distant() {
        // Each other seed has a round trip and a reported one to a quorum, in milliseconds.
        let commit_times = |others: &[(u64, Option<u64>)]| {
            let links = Links::new(SeedId(0), Options::default(), Arc::new(Delayed::default()));
            links.state().voter_sets = vec![(0..=others.len() as u64).collect()];
            for (id, (ms, report)) in (1..).zip(others) {
                let mut round_trip = RoundTrip::default();
                (0..2).for_each(|_| round_trip.add_sample(links.clock.now(), Duration::from_millis(*ms)));
                let link = Link {
                    answered_at: links.clock.now(),
                    round_trip,
                    quorum_round_trip: report.map(Duration::from_millis),
                    ..Link::default()
                };
                links.state().links.insert(SeedId(id), link);
            }
            [1, 2].map(|id| links.commit_time(SeedId(id)).as_millis())
        };
        let far = (80, Some(1));
        assert_eq!(commit_times(&[(1, Some(1)), far, far, far]), [79, 1], "an outdated report");
        assert_eq!(commit_times(&[(1, None), far, far, far]), [79, 1], "no report yet");
        assert_eq!(commit_times(&[(40, Some(40)), far, far, far]), [40, 1], "a seed halfway");
        assert_eq!(commit_times(&[(1, Some(1)), (80, Some(80))]), [1, 80], "a quorum of two neighbours");
    }

    /// Returns the links of a seed that pings the only other one.
    fn pinging(transport: &Arc<Delayed>) -> Arc<Links> {
        let links = Arc::new(Links::new(SeedId(0), Options::default(), transport.clone()));
        links.state().voter_sets = vec![[0, 1].into()];
        let pinging = Arc::clone(&links);
        tokio::spawn(async move {
            loop {
                sleep(pinging.ping(OTHER).await).await;
            }
        });
        links
    }

    /// The seed makes no other calls, like a follower. It needs the pause between two pings, and two round trips.
    #[tokio::test(start_paused = true)]
    async fn idle_link_shows_a_new_delay_within_two_seconds() {
        let transport = Arc::default();
        let links = pinging(&transport);
        sleep(Duration::from_millis(16_100)).await;
        assert_eq!(links.quorum_round_trip(None), Some(Duration::ZERO));
        transport.delay_ms.store(400, Relaxed);
        sleep(Duration::from_secs(2)).await;
        assert_eq!(links.quorum_round_trip(None), Some(Duration::from_millis(400)));
    }

    #[tokio::test(start_paused = true)]
    async fn one_pause_is_no_distance_and_a_hung_seed_is_no_quorum() {
        let transport = Arc::default();
        let links = pinging(&transport);
        for (delay_ms, lasts_ms) in [(0, 2_500), (900, 1_000), (60_000, 1_000)] {
            transport.delay_ms.store(delay_ms, Relaxed);
            sleep(Duration::from_millis(lasts_ms)).await;
            assert_eq!(links.quorum_round_trip(None), Some(Duration::ZERO));
        }
        sleep(links.options.lease()).await;
        assert_eq!(links.quorum_round_trip(None), None);
    }
}
