//! A session with a seed, for a client that is not a member.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::base::clock::Clock;
use crate::base::limits::TRANSFER_PAUSE_MAX;
use crate::health::warnings::Received;
use crate::identity::seed_list::{parse_port, split_host_port};
use crate::net::Failure;
use crate::net::connection;
use crate::net::{Authenticator, ConnectionEvent, Identity, Outbox};
use crate::state::shard_group::GroupSummary;
use crate::wire::message::history::{HistoryMessage, HistoryPart, HistoryQuery};
use crate::wire::message::{
    Affected, Capacity, CloseReason, Credentials, DrainCause, ExitMessage, Failures, OperatorMessage,
    Outages, SeedStatus, SessionMessage, SilenceMessage, Witness,
};
use crate::wire::transfer::PROGRESS_NONCE;
use crate::{Address, Build, Feature, Instant, MemberId, Message, Token, Version, Wire};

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
    cluster_version: Version,
    /// The outages that the seed reported before its last status.
    outages: Outages,
    failures: Failures,
    /// The version that the token needs, if the seed has not stated that version and has not answered since.
    token_version: Option<Version>,
}

impl Observer {
    /// Opens a session with `seed`, a `host:port` as in the seed list.
    pub async fn open(auth: &Authenticator, seed: &str) -> Result<Self, Failure> {
        let name = seed.to_owned();
        let problem = |text: String| Failure::running(format!("{name}: {text}"));
        let (_, port) = split_host_port(&name).map_err(Failure::usage)?;
        parse_port(port).map_err(Failure::usage)?;
        let stream = auth.dial_named(&name, Identity::Seed(&name), ANSWER_TIME_MAX).await.map_err(problem)?;
        let me = Address::from(stream.local_addr()?);
        let (events, inbox) = mpsc::channel(64);
        let outbox = connection::spawn_to_seed((), auth, stream, events);
        // The outbox is empty, so it cannot overflow.
        let _ = outbox.send_message(&Message::Versions(Build::own(Version::LATEST)), Wire::Native, me);
        let cluster_version = Version::FIRST;
        let mut observer = Observer {
            name,
            outbox,
            inbox,
            me,
            unanswered: 0,
            clock: Clock::start(),
            transfer_until: Instant::START,
            build: None,
            cluster_version,
            outages: Outages::default(),
            failures: Failures::default(),
            token_version: None,
        };
        if let Some(credentials) = auth.credentials() {
            observer.authorize(credentials).await?;
        }
        Ok(observer)
    }

    /// Presents `credentials` to the seed.
    ///
    /// An older seed closes the connection without a reason when it cannot decode a token. Before such a token, a ping
    /// therefore fetches the seed's versions. The token is sent in any case, because a newer seed states an older
    /// version under `--max-cluster-version`.
    async fn authorize(&mut self, credentials: Credentials) -> Result<(), Failure> {
        let version = credentials.token.as_ref().map_or(Version::FIRST, Token::version);
        if version > Version::FIRST {
            self.round_trip().await?;
            self.token_version = (!self.supports(version)).then_some(version);
        }
        self.send(SessionMessage::Authorize(Box::new(credentials)));
        Ok(())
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

    /// Returns the seed's statement about its program. It arrives before any answer, so `None` after an answer means
    /// that the seed supports only the first version.
    pub fn build(&self) -> Option<&Build> {
        self.build.as_ref()
    }

    /// Returns the cluster version according to the seed. It is current after [`status`](Self::status).
    pub fn cluster_version(&self) -> Version {
        self.cluster_version
    }

    /// Returns the outages that the seed sees. It is current after [`status`](Self::status). Seeds before version 5
    /// report none.
    pub fn outages(&self) -> &Outages {
        &self.outages
    }

    /// Returns the failures that the seed knows. It is current after [`status`](Self::status) and after
    /// [`shard_groups`](Self::shard_groups). A cluster below version 6 reports none.
    pub fn failures(&self) -> &Failures {
        &self.failures
    }

    /// Returns whether the seed accepts the messages of a feature or a version. Call it after an answer, such as a status.
    pub fn supports(&self, needed: impl Into<Version>) -> bool {
        Build::versions_of(self.build()).contains(needed.into())
    }

    /// Sends `message` to the seed.
    pub fn send(&self, message: SessionMessage) {
        // The outbox cannot overflow, because an observer sends only a few bytes per second.
        let _ = self.outbox.send_message(&Message::Session(message), Wire::Native, self.me);
    }

    /// Waits for the next session message.
    pub async fn next(&mut self) -> Result<SessionMessage, Failure> {
        loop {
            if let Some(message) = self.next_or_pong().await? {
                self.token_version = None;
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
                        self.cluster_version = version;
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
                    Message::Session(SessionMessage::Status(mut status)) => {
                        // A seed before 0.5.0 sends a hook's command, which this client must not show or pass on.
                        status
                            .warnings
                            .iter_mut()
                            .for_each(|(text, _)| *text = Received::new(text).status_text());
                        return Ok(Some(SessionMessage::Status(status)));
                    }
                    Message::Session(message) => {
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
                    Message::Pong { .. } => return Ok(None),
                    Message::Close(CloseReason::Rejected(reason)) => reason,
                    Message::Close(reason) => reason.to_string(),
                    _ => continue,
                },
                ConnectionEvent::Progress(_) => {
                    self.record_progress();
                    continue;
                }
                ConnectionEvent::Drained => continue,
                ConnectionEvent::Ended(reason) => match self.token_version {
                    Some(version) => format!(
                        "closed the connection, because {} needs a seed that supports cluster version {version}; \
                         install a newer release on the seed",
                        if !version.supports(Feature::Operators) {
                            "a scoped or read-only token"
                        } else {
                            "an operator's token"
                        }
                    ),
                    None => reason.unwrap_or_else(|| "closed the connection".to_owned()),
                },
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
        let _ = self.outbox.send_message(&Message::Ping { nonce: 1 }, Wire::Native, self.me);
        Ok(())
    }

    fn no_answer(&self) -> Failure {
        self.failure("no answer")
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

    /// Requests the use of the cluster's limits. Call it after [`status`](Self::status). Seeds before version 5 report none.
    pub async fn capacity(&mut self) -> Result<Option<Capacity>, Failure> {
        if !self.supports(Feature::LargeViews) {
            return Ok(None);
        }
        let is_answer = |message| match message {
            SessionMessage::Capacity(capacity) => Some(capacity),
            _ => None,
        };
        self.request(SessionMessage::CapacityRequest, is_answer).await.map(Some)
    }

    /// Requests the summary of each shard group. Call it after [`status`](Self::status).
    ///
    /// A cluster below version 5 has no groups. Its seed gets no request, because it may be unable to decode one.
    pub async fn shard_groups(&mut self) -> Result<Vec<GroupSummary>, Failure> {
        if !self.supports(Feature::ShardGroups) || !self.cluster_version.supports(Feature::ShardGroups) {
            return Ok(Vec::new());
        }
        let is_answer = |message| match message {
            SessionMessage::ShardGroups(groups) => Some(groups),
            _ => None,
        };
        self.failures = Failures::default();
        self.request(SessionMessage::ShardGroupsRequest, is_answer).await
    }

    /// Requests the pause tolerance of `member`, or those of all members. There are none below cluster version 7.
    ///
    /// Call it after another request, whose answer shows the seed's version.
    pub async fn pause_tolerances(
        &mut self,
        member: Option<MemberId>,
    ) -> Result<BTreeMap<MemberId, Duration>, Failure> {
        if !self.supports(Feature::PauseTolerance) {
            return Ok(BTreeMap::new());
        }
        let is_answer = |message| match message {
            SessionMessage::Silence(SilenceMessage::Tolerances(all)) => Some(all),
            _ => None,
        };
        self.request(SessionMessage::Silence(SilenceMessage::TolerancesRequest(member)), is_answer).await
    }

    /// Requests what the evidence for the death of `dead` omits. Call it after the request for that evidence.
    pub async fn circumstances(&mut self, dead: MemberId) -> Result<Circumstances, Failure> {
        let pause_tolerance = self.pause_tolerances(Some(dead)).await?.remove(&dead);
        if !self.supports(Feature::ProvedExits) {
            return Ok(Circumstances { pause_tolerance, witness: None });
        }
        let is_answer = |message| match message {
            SessionMessage::Exit(ExitMessage::Witness(witness)) => Some(witness),
            _ => None,
        };
        let witness =
            self.request(SessionMessage::Exit(ExitMessage::WitnessRequest(dead)), is_answer).await?;
        Ok(Circumstances { pause_tolerance, witness })
    }

    /// Requests the causes of the current drains, as [`pause_tolerances`](Self::pause_tolerances) requests those.
    pub async fn drains(&mut self) -> Result<BTreeMap<MemberId, DrainCause>, Failure> {
        if !self.supports(Feature::Operators) {
            return Ok(BTreeMap::new());
        }
        let is_answer = |message| match message {
            SessionMessage::Operator(OperatorMessage::Drains(all)) => Some(all),
            _ => None,
        };
        self.request(SessionMessage::Operator(OperatorMessage::DrainsRequest), is_answer).await
    }

    /// Requests the candidates that wait in each election, as [`drains`](Self::drains) requests those.
    pub async fn queues(&mut self) -> Result<BTreeMap<String, Affected>, Failure> {
        if !self.supports(Feature::Operators) {
            return Ok(BTreeMap::new());
        }
        let is_answer = |message| match message {
            SessionMessage::Operator(OperatorMessage::Queues(all)) => Some(all),
            _ => None,
        };
        self.request(SessionMessage::Operator(OperatorMessage::QueuesRequest), is_answer).await
    }

    /// Requests the seed's status and events of the history. There are none below cluster version 6.
    pub async fn history(
        &mut self,
        query: HistoryQuery,
    ) -> Result<(SeedStatus, Option<HistoryPart>), Failure> {
        let status = self.status().await?;
        if status.cluster.is_none() {
            return Err(self.failure("has not joined a cluster yet"));
        }
        if !self.supports(Feature::History) {
            return Ok((status, None));
        }
        let is_answer = |message| match message {
            SessionMessage::History(HistoryMessage::Answer(part)) => Some(*part),
            _ => None,
        };
        let part =
            self.request(SessionMessage::History(HistoryMessage::Request(query.into())), is_answer).await?;
        Ok((status, part.starts.is_some().then_some(part)))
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
        Failure::running(format!("{}: {reason}", self.name))
    }
}
