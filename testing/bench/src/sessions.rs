//! `benchmark sessions`: measures what idle sessions cost a seed, and the cost of notifying them of a join.
//!
//! These are observer sessions, which ping every second. `benchmark return` measures member sessions, where a seed with
//! thousands of members requests fewer pings.

use std::fmt;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use coterie_common::base::clock::Clock;
use coterie_common::net::observer::{Observer, PING_EVERY};
use coterie_common::net::options::parse_duration;
use coterie_common::net::{Authenticator, Failure};
use coterie_common::net::{ConnectionEvent, Outbox, connection};
use coterie_common::wire::message::{Joiner, Registration, SessionMessage};
use coterie_common::{Address, Build, Message, RunId, Version, Wire};
use tokio::sync::{mpsc, watch};
use tokio::time::{interval, sleep, timeout};

use super::light_member::connect_from;
use super::nodes::{seed_addresses, with_cluster};
use super::processes::{CpuTime, CpuTracker, resident_memory};
use super::stub_peer::StubPeer;
use super::{Results, ResultsArgs, Series};
use crate::measured;
use coterie_local_cluster::Cluster;

const SEEDS: usize = 3;

/// The timeout for each wait.
const TIME_MAX: Duration = Duration::from_secs(60);

/// The interval between attempts while the seeds are starting.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The number of sessions per loopback address. A seed gives one host at most half of its connections.
const SESSIONS_PER_HOST: usize = 1_000;

/// The number of batches over which each second's pings are spread.
const PING_BATCHES: usize = 20;

/// Command-line options of `benchmark sessions`.
#[derive(Args, Clone, Debug)]
pub(super) struct SessionsArgs {
    /// Number of sessions, all with the same seed
    #[arg(long, default_value_t = 9_000)]
    sessions: usize,
    /// Length of the idle measurement
    #[arg(long = "for", value_name = "TIME", default_value = "10s", value_parser = parse_duration)]
    time: Duration,
    /// Number of members that join, one at a time
    #[arg(long, default_value_t = 20)]
    joins: u32,
    /// Keep event logs and data in this directory, deleting any earlier cluster there [default: a temporary directory]
    #[arg(long, value_name = "DIR", help_heading = "Storage")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    results: ResultsArgs,
}

pub(super) fn run(args: &SessionsArgs) -> Result<(), Failure> {
    let nothing =
        [("--sessions", args.sessions == 0), ("--joins", args.joins == 0), ("--for", args.time.is_zero())];
    if let Some((option, _)) = nothing.iter().find(|(_, is_none)| *is_none) {
        return Err(Failure::usage(format!("{option} must be greater than zero")));
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    with_cluster(args.dir.as_deref(), measured::layout(SEEDS, 0)?, |cluster| {
        cluster.start_all()?;
        runtime.block_on(measure(cluster, args))
    })
}

async fn measure(cluster: &Cluster, args: &SessionsArgs) -> Result<(), Failure> {
    let mut results =
        Results::new(format!("{} sessions with one of {SEEDS} seeds", args.sessions), args.results);
    let seeds = seed_addresses(cluster);
    let processes: Vec<u32> = cluster.nodes.iter().filter_map(|node| node.record.pid).collect();
    let mut cpu = CpuTracker::new(processes.iter().copied());
    // Admit a first member, so that the view is not empty.
    let mut joiners = Joiners { seed: seeds[1], stubs: Vec::new() };
    let first = async {
        while joiners.join().await.is_err() {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(TIME_MAX, first)
        .await
        .map_err(|_| Failure::running(format!("the seeds admitted no member within {TIME_MAX:?}")))?;
    wait_until_serving(seeds[0]).await?;
    let before = resident_memory(processes[0]);
    let mut sessions = IdleSessions::open(seeds[0], args.sessions).await?;
    sessions.wait_for_views(1).await?;
    let each = resident_memory(processes[0]).saturating_sub(before) / args.sessions as u64;
    let each = each as f64 / 1024.0;
    results.add("memory", format_args!("memory: {each:.1} KiB per session"), &[("kib_each", each)]);
    sleep(Duration::from_secs(2)).await;
    cpu.sample();
    sleep(args.time).await;
    let idle: Vec<ShareOfCore> =
        cpu.sample().iter().map(|spent| ShareOfCore::of(*spent, args.time)).collect();
    let shown_idle = format_list(&idle, |load| format!("{load}"));
    let line = format_args!("idle for {:?}, share of a core per seed: {shown_idle}", args.time);
    results.add("idle", line, &shares(&idle));
    let clock = Clock::start();
    let mut latencies = Vec::new();
    for join in 0..args.joins {
        let began = clock.now();
        joiners.join().await?;
        sessions.wait_for_views(join as usize + 2).await?;
        latencies.push(clock.now() - began);
    }
    let took: Duration = latencies.iter().sum();
    let latencies = Series::new(latencies);
    results.add(
        "joins",
        format_args!("{} joins, time to notify every session: {latencies}", args.joins),
        &latencies.values(),
    );
    let busy = cpu.sample().into_iter().map(|spent| ShareOfCore::of(spent, took));
    let each = took.as_secs_f64() * 1e3 / f64::from(args.joins);
    let ms = |share: f64, idle: f64| (share - idle).max(0.0) * each;
    let more: Vec<(f64, f64)> = busy
        .zip(idle)
        .map(|(busy, idle)| (ms(busy.total, idle.total), ms(busy.in_kernel, idle.in_kernel)))
        .collect();
    let per_seed =
        format_list(&more, |(total, in_kernel)| format!("{total:.1} ms ({in_kernel:.1} in the kernel)"));
    let line = format_args!("        extra CPU time per join, per seed: {per_seed}");
    let (total, in_kernel): (Vec<f64>, Vec<f64>) = more.into_iter().unzip();
    results.add("for each join", line, &[("seeds_busy_ms", total), ("seeds_kernel_ms", in_kernel)]);
    results.finish();
    Ok(())
}

/// Waits until `seed` serves a view that contains the first member.
///
/// The other two seeds are a majority, so they can admit that member before this seed knows a leader. Until then it
/// rejects observers.
async fn wait_until_serving(seed: Address) -> Result<(), Failure> {
    let has_member = |message| match message {
        SessionMessage::Whole { roster, .. } => Some(!roster.into_inner().members.is_empty()),
        _ => None,
    };
    let is_serving = async || {
        let mut session = Observer::open(&Authenticator::default(), &seed.to_string()).await?;
        session.request(SessionMessage::Observe { linearizable: false }, has_member).await
    };
    let serving = async {
        while !matches!(is_serving().await, Ok(true)) {
            sleep(POLL_INTERVAL).await;
        }
    };
    let late = |_| Failure::running(format!("seed {seed} served no view with a member within {TIME_MAX:?}"));
    timeout(TIME_MAX, serving).await.map_err(late)
}

fn format_list<T>(all: &[T], show: impl Fn(&T) -> String) -> String {
    all.iter().map(show).collect::<Vec<_>>().join(", ")
}

/// Returns each seed's CPU use in percent, for the JSON output.
fn shares(all: &[ShareOfCore]) -> [(&'static str, Vec<f64>); 2] {
    [
        ("seeds_core_percent", all.iter().map(|share| share.total * 1e2).collect()),
        ("seeds_kernel_percent", all.iter().map(|share| share.in_kernel * 1e2).collect()),
    ]
}

/// A process's CPU use, as a fraction of one core.
#[derive(Clone, Copy, Debug)]
struct ShareOfCore {
    total: f64,
    in_kernel: f64,
}

impl ShareOfCore {
    fn of(spent: CpuTime, within: Duration) -> Self {
        let share = |time: Duration| time.as_secs_f64() / within.as_secs_f64();
        ShareOfCore { total: share(spent.total), in_kernel: share(spent.in_kernel) }
    }
}

impl fmt::Display for ShareOfCore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1} % ({:.1} in the kernel)", self.total * 1e2, self.in_kernel * 1e2)
    }
}

/// Stub peers that join one at a time, each at its own address.
struct Joiners {
    seed: Address,
    stubs: Vec<StubPeer>,
}

impl Joiners {
    async fn join(&mut self) -> Result<(), Failure> {
        let stub = StubPeer::bind((Ipv4Addr::LOCALHOST, 0).into())?;
        let run_id = RunId(1);
        let address = stub.address();
        stub.set_run_id(run_id);
        self.stubs.push(stub);
        let mut session = Observer::open(&Authenticator::default(), &self.seed.to_string()).await?;
        loop {
            let joiner = Joiner::new(address, run_id);
            let answered = session.request(SessionMessage::Register(joiner), |message| match message {
                SessionMessage::Registered(answer) => Some(answer),
                _ => None,
            });
            match answered.await? {
                Registration::Admitted { .. } => return Ok(()),
                // At startup the seed rejects joins until there is a leader.
                Registration::Rejected(rejection) if rejection.reason.may_retry() => {}
                Registration::Rejected(rejection) => return Err(session.failure(&rejection.to_string())),
            }
        }
    }
}

/// Observer sessions that only send pings and count the views that they receive.
struct IdleSessions {
    /// The lowest number of views that any session has received, or the reason why a session ended.
    views: watch::Receiver<Result<usize, String>>,
}

impl IdleSessions {
    async fn open(seed: Address, count: usize) -> Result<Self, Failure> {
        let (events, inbox) = mpsc::channel(1_024);
        let mut outboxes = Vec::new();
        for number in 0..count {
            let [high, low] =
                u16::try_from(number / SESSIONS_PER_HOST).map_err(Failure::usage)?.to_be_bytes();
            let stream = connect_from(Ipv4Addr::new(127, 80, high, low), seed).await?;
            let outbox = connection::spawn(number, &Authenticator::default(), stream, events.clone());
            let observe = Message::Session(SessionMessage::Observe { linearizable: false });
            for message in [Message::Versions(Build::own(Version::LATEST)), observe] {
                outbox.send_message(&message, Wire::Native, seed).map_err(Failure::running)?;
            }
            outboxes.push(outbox);
        }
        let (counted, views) = watch::channel(Ok(0));
        tokio::spawn(count_views(inbox, count, counted));
        tokio::spawn(send_pings(outboxes, seed));
        Ok(IdleSessions { views })
    }

    /// Waits until every session has received `views` views. Fails as soon as a session ends.
    async fn wait_for_views(&mut self, views: usize) -> Result<(), Failure> {
        let is_settled = |seen: &Result<usize, String>| seen.as_ref().map_or(true, |seen| *seen >= views);
        let late =
            |_| Failure::running(format!("a session did not receive view {views} within {TIME_MAX:?}"));
        let seen = timeout(TIME_MAX, self.views.wait_for(is_settled)).await.map_err(late)?;
        let seen = seen.map_err(Failure::running)?.clone();
        seen.map(drop).map_err(|reason| Failure::running(format!("the seed closed a session: {reason}")))
    }
}

async fn count_views(
    mut inbox: mpsc::Receiver<(usize, ConnectionEvent)>,
    count: usize,
    counted: watch::Sender<Result<usize, String>>,
) {
    // `with[n]` is the number of sessions that have received exactly `n` views.
    let mut views = vec![0; count];
    let mut with = vec![count];
    while let Some((session, event)) = inbox.recv().await {
        let reason = match event {
            ConnectionEvent::Message {
                message: Message::Session(SessionMessage::Whole { .. } | SessionMessage::Changes { .. }),
                ..
            } => {
                with[views[session]] -= 1;
                views[session] += 1;
                with.resize(with.len().max(views[session] + 1), 0);
                with[views[session]] += 1;
                let least = with.iter().position(|sessions| *sessions > 0).unwrap_or_default();
                counted.send_if_modified(|views| std::mem::replace(views, Ok(least)) != Ok(least));
                continue;
            }
            ConnectionEvent::Message { message: Message::Close(reason), .. } => reason.to_string(),
            ConnectionEvent::Ended(reason) => {
                reason.map_or_else(|| "no reason given".to_owned(), |it| it.to_string())
            }
            ConnectionEvent::Message { .. } | ConnectionEvent::Progress(_) | ConnectionEvent::Drained => {
                continue;
            }
        };
        return drop(counted.send_replace(Err(reason)));
    }
}

/// Pings on each session once per second, like an idle member. The pings are spread over the second.
async fn send_pings(outboxes: Vec<Outbox>, me: Address) {
    let mut ticker = interval(PING_EVERY / PING_BATCHES as u32);
    for part in (0..PING_BATCHES).cycle() {
        ticker.tick().await;
        for outbox in outboxes.iter().skip(part).step_by(PING_BATCHES) {
            // `count_views` reports a session that has ended.
            let _ = outbox.send_message(&Message::Ping { nonce: 1 }, Wire::Native, me);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use coterie_common::wire::codec::encode;
    use coterie_common::wire::message::{CloseReason, Roster};
    use coterie_common::{Epoch, Incarnation, Member, MemberId, Tags};
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream};
    use tokio::task::JoinHandle;

    use super::*;

    /// A seed that sends one reply on each new connection. The task ends after the last reply.
    async fn mock_seed(replies: Vec<Message>) -> (Address, JoinHandle<Vec<TcpStream>>) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = Address::from(listener.local_addr().unwrap());
        let task = tokio::spawn(async move {
            let mut streams = Vec::new();
            for reply in replies {
                let (mut stream, _) = listener.accept().await.unwrap();
                stream.write_all(&encode(&reply, Wire::Native, address)).await.unwrap();
                streams.push(stream);
            }
            streams
        });
        (address, task)
    }

    fn rejection() -> Message {
        Message::Close(CloseReason::Rejected("no leader yet".to_owned()))
    }

    fn view(members: usize) -> Message {
        let id = MemberId { address: "127.0.0.1:1".parse().unwrap(), incarnation: Incarnation(1) };
        let member = Member { id, life: RunId(1), wire: Wire::Native, tags: Tags::new(), updated: Epoch(1) };
        let roster = Roster { epoch: Epoch(1), members: vec![(Arc::new(member), 0); members] };
        Message::Session(SessionMessage::Whole { roster: roster.into(), ended: Vec::new() })
    }

    #[tokio::test]
    async fn benchmark_waits_until_the_seed_has_a_member() {
        let (seed, replies) = mock_seed(vec![rejection(), view(0), view(1)]).await;
        wait_until_serving(seed).await.unwrap();
        assert!(replies.is_finished(), "the wait ended before the seed had the member");
    }

    #[tokio::test]
    async fn rejected_session_fails_with_the_seeds_reason() {
        let (seed, _replies) = mock_seed(vec![view(1), rejection()]).await;
        let mut sessions = IdleSessions::open(seed, 2).await.unwrap();
        let failure = sessions.wait_for_views(1).await.unwrap_err().to_string();
        assert!(failure.starts_with("the seed closed a session: "), "{failure}");
        assert!(failure.contains("no leader yet"), "{failure}");
    }
}
