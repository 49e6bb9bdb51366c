//! The members of `benchmark return`: light members without tags or services, which wait out a restart of all seeds.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::clock::Clock;
use coterie_common::net::Failure;
use coterie_common::wire::message::CloseReason;
use coterie_common::{Address, Instant, Message, Tags};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep_until, timeout};

use super::light_member::{Config, LightMember, Received, address_of};
use super::stub_peer::run_id_at;

/// The timeout for each wait.
pub(super) const TIME_MAX: Duration = Duration::from_secs(300);

/// The maximum number of concurrent registrations.
const CONCURRENT_JOINS_MAX: usize = 64;

/// The period over which the members' reconnections are spread.
pub(super) const RETURN_WITHIN: Duration = Duration::from_secs(1);

/// The sessions on which a ready seed has answered a ping, and the members' first error.
#[derive(Clone, Debug, Default)]
struct Served {
    count: u32,
    /// For each session, the time from the start of the reconnections until it was served.
    took: Vec<Duration>,
    problem: Option<String>,
}

/// The state that the benchmark and the members' tasks share.
pub(super) struct StubMembers {
    seeds: Arc<[Address]>,
    port: u16,
    clock: Clock,
    join_permits: Semaphore,
    /// The time at which the members start to reconnect.
    returned: watch::Sender<Option<Instant>>,
    served: watch::Sender<Served>,
}

impl StubMembers {
    pub(super) fn start(
        runtime: &tokio::runtime::Runtime,
        members: u32,
        seeds: &Arc<[Address]>,
        port: u16,
    ) -> Arc<Self> {
        let all = Arc::new(StubMembers {
            seeds: Arc::clone(seeds),
            port,
            clock: Clock::start(),
            join_permits: Semaphore::new(CONCURRENT_JOINS_MAX),
            returned: watch::Sender::default(),
            served: watch::Sender::default(),
        });
        for number in 0..members {
            let all = Arc::clone(&all);
            runtime.spawn(async move {
                if let Err(problem) = all.run(number).await {
                    // Keep the first error, because later ones are usually its consequences.
                    all.served
                        .send_modify(|served| _ = served.problem.get_or_insert(describe(number, &problem)));
                }
            });
        }
        all
    }

    /// Waits until the seeds serve exactly `count` sessions. Fails on a timeout or on a member's error.
    pub(super) async fn wait_for_served(&self, count: u32, description: &str) -> Result<(), Failure> {
        let mut served = self.served.subscribe();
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
        let mut member = self.member(number, &self.seeds[..1], &[]);
        member.join(Tags::new()).await.map_err(|problem| describe(number, &problem))
    }

    /// Lets the members reconnect, each at its own offset within [`RETURN_WITHIN`].
    pub(super) fn reconnect(&self) {
        self.returned.send_replace(Some(self.clock.now()));
    }

    pub(super) fn reconnect_times(&self) -> Vec<Duration> {
        self.served.borrow().took.clone()
    }

    fn member<'a>(&self, number: u32, seeds: &'a [Address], links: &'a [Address]) -> LightMember<'a> {
        let (port, clock, run_id) = (self.port, self.clock, run_id_at(address_of(number).into()));
        LightMember::new(Config {
            number,
            port,
            run_id,
            seeds,
            links,
            reads_services: true,
            wants_lease: false,
            clock,
            auth: coterie_common::net::Authenticator::default(),
            token: None,
        })
    }

    /// Runs member `number` until it fails.
    async fn run(&self, number: u32) -> Result<(), String> {
        let previous = Ipv4Addr::from_bits(address_of(number).to_bits() - 1);
        let links = [Address::new(previous.into(), self.port)];
        let mut member = self.member(number, &self.seeds, &links);
        let permit = self.join_permits.acquire().await;
        member.join(Tags::new()).await?;
        drop(permit);

        let mut counted = 0;
        member.open_missing_sessions().await?;
        while !member.sessions.is_empty() {
            self.step(&mut member, &mut counted).await?;
        }

        // The seeds were killed.
        let began = self.returned.subscribe().wait_for(Option::is_some).await.ok().and_then(|at| *at);
        let offset = RETURN_WITHIN * (number % 1_000) / 1_000;
        sleep_until(self.clock.timer(began.unwrap_or(Instant::START) + offset)).await;
        loop {
            member.open_missing_sessions().await?;
            self.step(&mut member, &mut counted).await?;
        }
    }

    /// Runs `member` until its next message or ping. `counted` is its share of the served sessions.
    async fn step(&self, member: &mut LightMember<'_>, counted: &mut u32) -> Result<(), String> {
        if let Some(Received::Other(Some(message))) = member.next_before_ping().await?
            && let Message::Close(reason) = *message
            && reason != CloseReason::ShuttingDown
        {
            return Err(format!("had a session closed by a seed: {reason}"));
        }
        // A served session counts until it ends, even if its seed loses the quorum.
        let count = (*counted).clamp(member.ready_sessions() as u32, member.sessions.len() as u32);
        let before = std::mem::replace(counted, count);
        if count != before {
            let began = self.returned.borrow().filter(|_| count > before);
            self.served.send_modify(|served| {
                served.count = served.count + count - before;
                served.took.extend(began.map(|began| self.clock.now().since(began)));
            });
        }
        Ok(())
    }
}

fn describe(number: u32, problem: &str) -> String {
    format!("the member at {} {problem}", address_of(number))
}
