//! `benchmark failover`: measures the time from the leader's failure to the next committed registration.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use coterie_common::base::clock::{Clock, entropy};
use coterie_common::net::probe::read_message;
use coterie_common::net::{Authenticator, Failure, Identity, Stream};
use coterie_common::wire::message::{Joiner, Registration, SessionMessage};
use coterie_common::{Address, Build, Message, Role, RunId, Version, Wire};
use tokio::time::timeout;

use super::fault::Fault;
use super::nodes::{failure_with_logs, restart, with_cluster};
use super::others::{CompareArgs, etcd};
use super::stub_peer::StubPeer;
use super::{Results, ResultsArgs, Series, logs};
use crate::measured;
use coterie_local_cluster::{Cluster, LogEvent};

/// The pause between a seed's restart and the next kill.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// How long a registration may take.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(30);

/// Command-line options of `benchmark failover`.
#[derive(Args, Clone, Debug)]
pub(super) struct FailoverArgs {
    /// Number of seeds, at least 3
    #[arg(long, default_value_t = 3)]
    seeds: usize,
    /// Number of rounds; each kills and restarts the leader
    #[arg(long, default_value_t = 30)]
    rounds: usize,
    /// Pause the leader with SIGSTOP instead of killing it, so that only timeouts can detect the failure
    #[arg(long)]
    stop: bool,
    /// Keep event logs and data in this directory, deleting any earlier cluster there [default: a temporary directory]
    #[arg(long, value_name = "DIR", help_heading = "Storage")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    others: CompareArgs,
    #[command(flatten)]
    results: ResultsArgs,
}

pub(super) fn run(args: &FailoverArgs) -> Result<(), Failure> {
    if args.seeds < 3 || args.rounds < 1 {
        let problem = format!("--seeds {} --rounds {}", args.seeds, args.rounds);
        return Err(Failure::usage(format!(
            "{problem}: needs at least one round and three seeds, so that a quorum survives the leader"
        )));
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let fault = if args.stop { Fault::Pause } else { Fault::Kill };
    let times = with_cluster(args.dir.as_deref(), measured::layout(args.seeds, 0)?, |cluster| {
        runtime.block_on(Failover { cluster, fault, leader: None }.measure(args.rounds))
    })?;
    let signal = fault.name();
    let title =
        format!("{signal} of the leader -> next registration, {} seeds, {} rounds", args.seeds, times.len());
    let mut results = Results::new(title, args.results);
    let times = Series::new(times);
    results.add_series("registered", &times);
    let measure_etcd = |directory: &Path, rounds| etcd::failover(directory, args.seeds, fault, rounds);
    args.others.compare(&mut results, "etcd", &times, measure_etcd)?;
    results.finish();
    Ok(())
}

/// A running `failover` benchmark.
struct Failover<'a> {
    cluster: &'a mut Cluster,
    fault: Fault,
    /// The leader's address, from the most recent `LEADER` event.
    leader: Option<String>,
}

impl Failover<'_> {
    async fn measure(&mut self, rounds: usize) -> Result<Vec<Duration>, Failure> {
        self.cluster.start_all()?;
        let mut following = self.cluster.indexes_of(Role::Seed);
        let mut times = Vec::new();
        for _ in 0..rounds {
            self.wait("all seeds to follow a leader", |index, event| {
                following.retain(|seed| *seed != index || event.event != "LEADER");
                following.is_empty()
            })?;
            logs::settle(SETTLE_TIME, || self.events());
            let leader = self.leader_index()?;
            times.push(self.measure_failover(leader).await?);
            restart(self.cluster, leader)?;
            following = vec![leader];
        }
        Ok(times)
    }

    fn leader_index(&self) -> Result<usize, Failure> {
        let is_leader =
            |index: &usize| Some(self.cluster.nodes[*index].record.address.to_string()) == self.leader;
        let leading = (0..self.cluster.nodes.len()).find(is_leader);
        leading.ok_or_else(|| {
            Failure::running(format!(
                "cannot find the leader among the seeds (last reported: {:?})",
                self.leader
            ))
        })
    }

    /// Kills or pauses the leader, registers at another seed, and returns the time until admission.
    async fn measure_failover(&mut self, leader: usize) -> Result<Duration, Failure> {
        let other = self.cluster.indexes_of(Role::Seed).into_iter().find(|seed| *seed != leader);
        let Some(other) = other else { return Err(Failure::usage("failover needs more than one seed")) };
        let stub = StubPeer::bind(([127, 0, 0, 1], 0).into())?;
        let run_id = RunId(entropy().first_chunk().copied().map_or(1, u64::from_be_bytes).max(1));
        stub.set_run_id(run_id);
        let seed = self.cluster.nodes[other].record.address;
        let mut session =
            Authenticator::default().dial(seed, Identity::Any(Wire::Native), ANSWER_TIME_MAX).await?;
        let clock = Clock::start();
        let began = clock.now();
        if let Some(process) = &mut self.cluster.nodes[leader].process {
            self.fault.inject(process)?;
        }
        let registered = register(&mut session, stub.address(), run_id);
        timeout(ANSWER_TIME_MAX, registered).await.map_err(Failure::running)??;
        Ok(clock.now().since(began))
    }

    fn events(&mut self) -> Vec<(usize, LogEvent)> {
        let events = self.cluster.events();
        if let Some((_, event)) = events.iter().rev().find(|(_, event)| event.event == "LEADER") {
            self.leader = Some(event.get("leader").to_owned());
        }
        events
    }

    fn wait(&mut self, description: &str, done: impl FnMut(usize, &LogEvent) -> bool) -> Result<(), Failure> {
        logs::wait(description, || self.events(), done)
            .map_err(|problem| failure_with_logs(self.cluster, &problem))
    }
}

/// Registers and waits for admission. Retries after a temporary rejection, such as for a missing leader.
async fn register(session: &mut Stream, me: Address, run_id: RunId) -> Result<(), Failure> {
    for message in
        [Message::Versions(Build::own(Version::LATEST)), Message::Session(SessionMessage::Cluster(None))]
    {
        session.send_message(&message, Wire::Native, me).await?;
    }
    loop {
        let joiner = Message::Session(SessionMessage::Register(Joiner::new(me, run_id)));
        session.send_message(&joiner, Wire::Native, me).await?;
        let answer = |message| match message {
            Message::Session(SessionMessage::Registered(answer)) => Some(answer),
            _ => None,
        };
        match read_message(session, answer).await? {
            Some(Registration::Admitted { .. }) => return Ok(()),
            Some(Registration::Rejected(rejection)) if rejection.reason.may_retry() => {}
            Some(Registration::Rejected(rejection)) => return Err(Failure::running(rejection)),
            None => return Err(Failure::running("the seed closed the session")),
        }
    }
}
