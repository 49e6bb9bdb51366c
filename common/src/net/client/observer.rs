//! A session with a seed, for a client that is not a member.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::timeout;

use super::seed_failure::SeedFailureKind;
use crate::base::clock::Clock;
use crate::base::limits::TRANSFER_PAUSE_MAX;
use crate::identity::seed_list::{parse_port, split_host_port};
use crate::net::Failure;
use crate::net::connection;
use crate::net::{Authenticator, ConnectionEvent, Identity, Outbox, Violation};
use crate::state::pinned::is_missing_credential;
use crate::state::shard_group::GroupSummary;
use crate::wire::message::history::{HistoryMessage, HistoryPart, HistoryQuery};
use crate::wire::message::{
    Affected, Capacity, CloseReason, DrainCause, ExitMessage, Failures, HolderMessage, OperatorMessage,
    Outages, ProgramMessage, SeedStatus, SessionMessage, SilenceMessage, Waiting, Witness,
};
use crate::wire::transfer::PROGRESS_NONCE;
use crate::{Address, Build, Instant, Leaders, MemberId, Message, Version, Wire};

/// The timeout for connecting to a seed, and for the start of each answer.
pub const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);

/// The interval at which a waiting client pings the seed.
pub const PING_EVERY: Duration = Duration::from_secs(1);

/// The facts about a death that its evidence has no field for.
#[derive(Clone, Copy, Debug, Default)]
pub struct Circumstances {
    /// The pause tolerance that the member had stated.
    pub pause_tolerance: Option<Duration>,
    /// The witness that has proved its exit.
    pub witness: Option<Witness>,
}

/// An observer's open session with a seed.
#[derive(Debug)]
pub struct Observer {
    name: String,
    outbox: Outbox,
    inbox: mpsc::Receiver<((), ConnectionEvent)>,
    me: Address,
    /// The number of pings since the seed last sent anything.
    unanswered: u32,
    clock: Clock,
    /// Until when the last progress of a transfer postpones the timeouts.
    transfer_until: Instant,
    /// The seed's statement about its program, once it has arrived.
    build: Option<Build>,
    /// The cluster version that the seed last announced.
    cluster_version: Option<Version>,
    /// Whether a request has been sent.
    has_requested: AtomicBool,
    /// Whether the next pong answers a ping from before every request. A later one can overtake the cluster version.
    is_pong_in_order: bool,
    /// The outages that the seed reported before its last status.
    outages: Outages,
    failures: Failures,
    /// The last leaders on the session. The next push may have only their changes.
    leaders: Arc<Leaders>,
}

impl Observer {
    /// Opens a session with `seed`, a `host:port` as in the seed list.
    pub async fn open(auth: &Authenticator, seed: &str) -> Result<Self, Failure> {
        let name = seed.to_owned();
        let problem = |text: String| SeedFailureKind::Other.at(&name, &text);
        let (_, port) = split_host_port(&name).map_err(Failure::usage)?;
        parse_port(port).map_err(Failure::usage)?;
        let stream = auth.dial_named(&name, Identity::Seed(&name), ANSWER_TIME_MAX).await.map_err(problem)?;
        let me = Address::from(stream.local_addr()?);
        let (events, inbox) = mpsc::channel(64);
        let outbox = connection::spawn_to_seed((), auth, stream, events);
        // The outbox is empty, so it cannot overflow.
        let _ = outbox.send_message(&Message::Versions(Build::own(Version::LATEST)), Wire::Native, me);
        let observer = Observer {
            name,
            outbox,
            inbox,
            me,
            unanswered: 0,
            clock: Clock::start(),
            transfer_until: Instant::START,
            build: None,
            cluster_version: None,
            has_requested: AtomicBool::new(false),
            is_pong_in_order: false,
            outages: Outages::default(),
            failures: Failures::default(),
            leaders: Arc::default(),
        };
        if let Some(credentials) = auth.credentials() {
            observer.send(SessionMessage::Authorize(Box::new(credentials)));
        }
        Ok(observer)
    }

    /// Pings the seed and waits for its pong. The seed has then stated its versions, and handled all earlier messages.
    pub async fn round_trip(&mut self) -> Result<(), Failure> {
        self.ping()?;
        let pong = async {
            while self.next_or_pong().await?.is_some() {}
            Ok::<_, Failure>(())
        };
        timeout(ANSWER_TIME_MAX, pong).await.unwrap_or_else(|_| Err(self.no_answer()))
    }

    /// Returns the name under which the seed was dialled.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the local address of the connection.
    pub fn me(&self) -> Address {
        self.me
    }

    /// Returns the seed's statement about its program. It arrives before any answer.
    pub fn build(&self) -> Option<&Build> {
        self.build.as_ref()
    }

    /// Returns the cluster version according to the seed. It is current after [`status`](Self::status).
    pub fn cluster_version(&self) -> Version {
        self.cluster_version.unwrap_or_default()
    }

    /// Fails if a seed of an earlier release runs the cluster below [`Version::OLDEST`]. A seed of this release raises
    /// the version by itself, and its status must stay readable until then.
    ///
    /// A seed announces nothing at version 1 or before its bootstrap, so `is_in_cluster` distinguishes those.
    fn check_cluster_version(&self, is_in_cluster: bool) -> Result<(), Failure> {
        let raises_version = self.build.as_ref().is_some_and(|build| build.versions.min >= Version::OLDEST);
        let is_too_old = self.cluster_version.map_or(is_in_cluster, |version| version < Version::OLDEST);
        if raises_version || !is_too_old {
            return Ok(());
        }
        Err(self.failure(&format!(
            "the cluster is at version {}, but this program needs version {}; run `coterie upgrade` with the program \
             of release 0.5.0 first",
            self.cluster_version(),
            Version::OLDEST
        )))
    }

    /// Returns the outages that the seed sees. It is current after [`status`](Self::status).
    pub fn outages(&self) -> &Outages {
        &self.outages
    }

    /// Returns the failures that the seed knows. It is current after [`status`](Self::status) and after
    /// [`shard_groups`](Self::shard_groups).
    pub fn failures(&self) -> &Failures {
        &self.failures
    }

    /// Sends `message` to the seed.
    pub fn send(&self, message: SessionMessage) {
        self.has_requested.fetch_or(!matches!(message, SessionMessage::Authorize(_)), Ordering::Relaxed);
        // The outbox cannot overflow, because an observer sends only a few bytes per second.
        let _ = self.outbox.send_message(&Message::Session(message), Wire::Native, self.me);
    }

    /// Waits for the next session message. It returns changes of the leaders as the whole `Leaders`.
    pub async fn next(&mut self) -> Result<SessionMessage, Failure> {
        loop {
            if let Some(message) = self.next_or_pong().await? {
                return Ok(message);
            }
        }
    }

    /// Waits for the next session message. Returns `None` if a pong arrives first.
    async fn next_or_pong(&mut self) -> Result<Option<SessionMessage>, Failure> {
        loop {
            let event = self.inbox.recv().await.map_or(ConnectionEvent::Ended(None), |((), event)| event);
            self.unanswered = 0;
            let reason = match event {
                ConnectionEvent::Message { message, .. } => match message {
                    Message::Versions(build) => {
                        self.build = Some(build);
                        continue;
                    }
                    Message::Session(SessionMessage::ClusterVersion(version)) => {
                        self.cluster_version = Some(version);
                        self.check_cluster_version(true)?;
                        continue;
                    }
                    Message::Session(SessionMessage::Outages(outages)) => {
                        self.outages = outages;
                        continue;
                    }
                    Message::Session(SessionMessage::Failures(failures)) => {
                        self.failures = *failures;
                        continue;
                    }
                    Message::Session(SessionMessage::Status(status)) => {
                        self.check_cluster_version(status.cluster.is_some())?;
                        return Ok(Some(SessionMessage::Status(status)));
                    }
                    Message::Session(SessionMessage::Program(ProgramMessage::Leaders(changes))) => {
                        let leaders = changes.apply(&self.leaders);
                        self.leaders = Arc::new(
                            leaders.ok_or_else(|| self.failure("has skipped a change of the leaders"))?,
                        );
                        return Ok(Some(SessionMessage::Leaders {
                            leaders: Arc::clone(&self.leaders),
                            needs_lease: true,
                        }));
                    }
                    Message::Session(message) => {
                        if let SessionMessage::Leaders { leaders, .. } = &message {
                            self.leaders = Arc::clone(leaders);
                        }
                        if message.is_continued() {
                            self.record_progress();
                        }
                        return Ok(Some(message));
                    }
                    // A long request is still arriving. The seed's other pings only measure the round trip.
                    Message::Ping { nonce: PROGRESS_NONCE } => {
                        self.record_progress();
                        continue;
                    }
                    Message::Pong { ready, .. } => {
                        let is_in_cluster = std::mem::take(&mut self.is_pong_in_order) && ready;
                        return self.check_cluster_version(is_in_cluster).map(|()| None);
                    }
                    Message::Close(CloseReason::Rejected(reason)) if is_missing_credential(&reason) => {
                        return Err(SeedFailureKind::NoCredential.at(&self.name, &reason));
                    }
                    Message::Close(CloseReason::Rejected(reason)) => reason,
                    Message::Close(reason) => reason.to_string(),
                    _ => continue,
                },
                ConnectionEvent::Progress(_) => {
                    self.record_progress();
                    continue;
                }
                ConnectionEvent::Drained => continue,
                ConnectionEvent::Ended(violation) => Violation::describe_end(violation),
            };
            return Err(self.failure(&reason));
        }
    }

    fn record_progress(&mut self) {
        self.transfer_until = self.clock.now() + TRANSFER_PAUSE_MAX;
    }

    /// Returns whether a long request or answer has recently made progress. No timeout should end the session then.
    pub fn is_transferring(&self) -> bool {
        self.clock.now() < self.transfer_until
    }

    /// Pings the seed; call this every [`PING_EVERY`]. Fails if the seed has been silent for `ANSWER_TIME_MAX`.
    ///
    /// The seed does not require pings, because it times out only the sessions of members.
    pub fn ping(&mut self) -> Result<(), Failure> {
        if PING_EVERY * self.unanswered >= ANSWER_TIME_MAX && !self.is_transferring() {
            return Err(self.no_answer());
        }
        self.unanswered += 1;
        self.is_pong_in_order |= !*self.has_requested.get_mut();
        let _ = self.outbox.send_message(&Message::Ping { nonce: 1 }, Wire::Native, self.me);
        Ok(())
    }

    fn no_answer(&self) -> Failure {
        SeedFailureKind::NoAnswer.at(&self.name, "no answer")
    }

    /// Sends `request`, and returns the first value that `wanted` extracts from a message.
    pub async fn request<T>(
        &mut self,
        request: SessionMessage,
        wanted: impl FnMut(SessionMessage) -> Option<T>,
    ) -> Result<T, Failure> {
        self.send(request);
        self.wait_for(ANSWER_TIME_MAX, wanted).await
    }

    /// Requests the seed's status.
    pub async fn status(&mut self) -> Result<SeedStatus, Failure> {
        let is_status = |message| match message {
            SessionMessage::Status(status) => Some(*status),
            _ => None,
        };
        self.outages = Outages::default();
        self.failures = Failures::default();
        self.request(SessionMessage::StatusRequest, is_status).await
    }

    /// Requests the use of the cluster's limits.
    pub async fn capacity(&mut self) -> Result<Capacity, Failure> {
        let is_answer = |message| match message {
            SessionMessage::Capacity(capacity) => Some(capacity),
            _ => None,
        };
        self.request(SessionMessage::CapacityRequest, is_answer).await
    }

    /// Requests the summary of each shard group.
    pub async fn shard_groups(&mut self) -> Result<Vec<GroupSummary>, Failure> {
        let mut programs = BTreeMap::new();
        let is_answer = |message| match message {
            SessionMessage::Program(ProgramMessage::OfCandidacies(all)) => {
                programs = all;
                None
            }
            SessionMessage::ShardGroups(mut groups) => {
                for group in &mut groups {
                    group.programs =
                        group.candidates.iter().filter_map(|it| programs.remove_entry(&it.id)).collect();
                }
                Some(groups)
            }
            _ => None,
        };
        self.failures = Failures::default();
        self.request(SessionMessage::ShardGroupsRequest, is_answer).await
    }

    /// Requests the pause tolerance of `member`, or those of all members.
    pub async fn pause_tolerances(
        &mut self,
        member: Option<MemberId>,
    ) -> Result<BTreeMap<MemberId, Duration>, Failure> {
        let is_answer = |message| match message {
            SessionMessage::Silence(SilenceMessage::Tolerances(all)) => Some(all),
            _ => None,
        };
        self.request(SessionMessage::Silence(SilenceMessage::TolerancesRequest(member)), is_answer).await
    }

    /// Requests the holders of leases, each with its length. Below cluster version 9, the seeds record none. Call
    /// [`status`](Self::status) first.
    pub async fn holders(&mut self) -> Result<BTreeMap<MemberId, Duration>, Failure> {
        if self.cluster_version() < Version::NINTH {
            return Ok(BTreeMap::new());
        }
        let is_answer = |message| match message {
            SessionMessage::Holder(HolderMessage::List(all)) => Some(all),
            _ => None,
        };
        self.request(SessionMessage::Holder(HolderMessage::ListRequest), is_answer).await
    }

    /// Requests what the evidence for the death of `dead` omits.
    pub async fn circumstances(&mut self, dead: MemberId) -> Result<Circumstances, Failure> {
        let pause_tolerance = self.pause_tolerances(Some(dead)).await?.remove(&dead);
        let is_answer = |message| match message {
            SessionMessage::Exit(ExitMessage::Witness(witness)) => Some(witness),
            _ => None,
        };
        let witness =
            self.request(SessionMessage::Exit(ExitMessage::WitnessRequest(dead)), is_answer).await?;
        Ok(Circumstances { pause_tolerance, witness })
    }

    /// Requests the causes of the current drains.
    pub async fn drains(&mut self) -> Result<BTreeMap<MemberId, DrainCause>, Failure> {
        let is_answer = |message| match message {
            SessionMessage::Operator(OperatorMessage::Drains(all)) => Some(all),
            _ => None,
        };
        self.request(SessionMessage::Operator(OperatorMessage::DrainsRequest), is_answer).await
    }

    /// Requests the candidates that wait in `election`, or in each. Call [`status`](Self::status) first.
    pub async fn waiting(&mut self, election: Option<&str>) -> Result<BTreeMap<String, Waiting>, Failure> {
        if self.cluster_version() >= Version::NINTH {
            let is_answer = |message| match message {
                SessionMessage::Program(ProgramMessage::Waiting(all)) => Some(all),
                _ => None,
            };
            let request = ProgramMessage::WaitingRequest(election.map(str::to_owned));
            return self.request(SessionMessage::Program(request), is_answer).await;
        }
        let is_answer = |message| match message {
            SessionMessage::Operator(OperatorMessage::Queues(all)) => Some(all),
            _ => None,
        };
        let all = self.request(SessionMessage::Operator(OperatorMessage::QueuesRequest), is_answer).await?;
        let waiting = |it: Affected| Waiting {
            count: it.count,
            first: it.first.into_iter().map(|address| (address, None)).collect(),
        };
        Ok(all.into_iter().map(|(name, it)| (name, waiting(it))).collect())
    }

    /// Requests the seed's status and events of the history.
    pub async fn history(&mut self, query: HistoryQuery) -> Result<(SeedStatus, HistoryPart), Failure> {
        let status = self.status().await?;
        if status.cluster.is_none() {
            return Err(self.failure("has not joined a cluster yet"));
        }
        let is_answer = |message| match message {
            SessionMessage::History(HistoryMessage::Answer(part)) => Some(*part),
            _ => None,
        };
        let part =
            self.request(SessionMessage::History(HistoryMessage::Request(query.into())), is_answer).await?;
        if part.starts.is_none() {
            return Err(self.failure("has no history yet, because it has not caught up with the cluster"));
        }
        Ok((status, part))
    }

    /// Waits up to `time_limit` for `wanted` to extract a value from a message, and pings the seed meanwhile.
    /// A transfer that progresses extends the wait.
    pub async fn wait_for<T>(
        &mut self,
        time_limit: Duration,
        mut wanted: impl FnMut(SessionMessage) -> Option<T>,
    ) -> Result<T, Failure> {
        let deadline = self.clock.now() + time_limit;
        loop {
            let left = deadline.max(self.transfer_until).since(self.clock.now());
            if left.is_zero() {
                return Err(self.no_answer());
            }
            match timeout(left.min(PING_EVERY), self.next()).await {
                Ok(message) => {
                    if let Some(found) = wanted(message?) {
                        self.transfer_until = Instant::START;
                        return Ok(found);
                    }
                }
                Err(_) => self.ping()?,
            }
        }
    }

    /// Returns an error that names the seed.
    pub fn failure(&self, reason: &str) -> Failure {
        SeedFailureKind::Other.at(&self.name, reason)
    }
}
