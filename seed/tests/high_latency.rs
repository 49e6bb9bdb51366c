//! Tests of three seeds with a one-way delay of 200 ms, as between continents.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use coterie_common::base::clock::Clock;
use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::event_log::{Events, Format};
use coterie_common::net::observer::Observer;
use coterie_common::net::{Authenticator, EventLogOptions, tcp};
use coterie_common::wire::message::{Answer, Joiner, SeedStatus};
use coterie_common::{Address, Instant, RunId};
use coterie_seed::tokio_shell::{Handle, Options, ProbeMode, start};
use coterie_test_support::{DEADLINE, eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, sleep_until};

/// The one-way network delay: half the supported round trip.
const ONE_WAY: Duration = Duration::from_millis(200);

const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Copies bytes from `from` to `to` with the current `delay`.
async fn copy_delayed(
    mut from: impl AsyncReadExt + Unpin,
    mut to: impl AsyncWriteExt + Unpin,
    delay: impl Fn() -> Duration,
) {
    let clock = &Clock::start();
    let (queue, mut in_flight) = mpsc::unbounded_channel();
    let reads = async move {
        let mut bytes = [0; 16_384];
        while let Ok(count @ 1..) = from.read(&mut bytes).await {
            let arrives = clock.now() + delay();
            let _ = queue.send((arrives, bytes[..count].to_vec()));
        }
    };
    let writes = async move {
        while let Some((arrives, bytes)) = in_flight.recv().await {
            sleep_until(clock.timer(arrives)).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(reads, writes);
}

/// Proxies each connection to `to`, with [`ONE_WAY`] towards it and the delay `back` from it.
async fn run_proxy(listener: TcpListener, to: SocketAddr, back: watch::Receiver<Duration>) {
    while let Ok((here, _)) = listener.accept().await {
        let back = back.clone();
        tokio::spawn(async move {
            let Ok(there) = TcpStream::connect(to).await else { return };
            let (from_here, to_here) = here.into_split();
            let (from_there, to_there) = there.into_split();
            tokio::join!(
                copy_delayed(from_here, to_there, || ONE_WAY),
                copy_delayed(from_there, to_here, || *back.borrow())
            );
        });
    }
}

/// Starts three seeds behind delaying proxies, with default options. Returns their handles and direct addresses.
async fn seeds(directory: &tempfile::TempDir, back: watch::Receiver<Duration>) -> Vec<(Handle, Address)> {
    let mut proxies = Vec::new();
    for _ in 0..3 {
        proxies.push(TcpListener::bind((LOCALHOST, 0)).await.unwrap());
    }
    let addresses: Vec<Address> =
        proxies.iter().map(|proxy| Address::from(proxy.local_addr().unwrap())).collect();
    let entry =
        |address: &Address| SeedEntry { host: address.ip().to_string(), port: address.port(), key: None };
    let mut seeds = Vec::new();
    for (proxy, address) in proxies.into_iter().zip(&addresses) {
        let socket = tcp::bind((LOCALHOST, 0).into()).unwrap();
        tokio::spawn(run_proxy(proxy, socket.local_addr().unwrap(), back.clone()));
        let event_log =
            EventLogOptions { files: vec![], format: Format::Text, events: Events::None, stdout: false };
        let options = Options {
            probe_mode: ProbeMode::Assumed,
            ..Options::new(
                entry(address),
                *address,
                addresses.iter().map(entry).collect(),
                directory.path().join(address.port().to_string()),
                event_log,
            )
        };
        let direct = Address::from(socket.local_addr().unwrap());
        seeds.push((start(socket, options).unwrap().0, direct));
    }
    seeds
}

async fn register(seed: &Handle, run_id: u64) -> Option<Answer> {
    let address = Address::new([127, 0, 0, 9].into(), 1);
    let joiner = Joiner::new(address, RunId(run_id));
    seed.register(joiner).await
}

/// Registers until the member is admitted. [`DEADLINE`] allows three attempts that each time out after 10 s.
async fn register_until_admitted(seed: &Handle, run_id: u64) {
    let clock = Clock::start();
    while !matches!(register(seed, run_id).await, Some(Answer::Admitted { .. })) {
        assert!(clock.now() < Instant::START + DEADLINE, "the member is not admitted");
    }
}

/// Regression test: Raft stopped accepting entries permanently after a third of a second without a new entry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn distant_seeds_commit_after_idle_period() {
    let directory = tempfile::tempdir().unwrap();
    let seeds = seeds(&directory, watch::channel(ONE_WAY).1).await;
    register_until_admitted(&seeds[0].0, 1).await;
    sleep(Duration::from_secs(2)).await;
    register_until_admitted(&seeds[1].0, 2).await;
}

async fn status_of(seed: Address) -> Option<SeedStatus> {
    Observer::open(&Authenticator::default(), &seed.to_string()).await.ok()?.status().await.ok()
}

/// Waits until `seed` is ready in one term at both ends of a lease. On a busy machine, each leader hands over once, just
/// after its first entries. That election could not finish without answers.
async fn wait_for_lasting_leader(seed: Address) {
    let term = async || status_of(seed).await.filter(|it| it.leader.is_some()).map(|it| it.term);
    eventually("a lasting leader", async || {
        let before = term().await.ok_or("the seed is not ready")?;
        sleep(Duration::from_millis(3_300)).await;
        (term().await == Some(before)).then_some(()).ok_or("the leader has changed")
    })
    .await;
}

/// Starts seeds, and then delays their answers to each other by `delay`. Returns the first status with a warning that
/// contains `expected`.
async fn status_after_delay(delay: Duration, expected: &str) -> SeedStatus {
    let directory = tempfile::tempdir().unwrap();
    let (delays, back) = watch::channel(Duration::ZERO);
    let seeds = seeds(&directory, back).await;
    register_until_admitted(&seeds[0].0, 1).await;
    wait_for_lasting_leader(seeds[0].1).await;
    delays.send_replace(delay);
    let (clock, mut others) = (Clock::start(), BTreeSet::new());
    loop {
        for (_, address) in &seeds {
            let Some(status) = status_of(*address).await else { continue };
            if status.warnings.iter().any(|(warning, _)| warning.contains(expected)) {
                return status;
            }
            others.extend(status.warnings.into_iter().map(|(warning, _)| (*address, status.term, warning)));
        }
        assert!(clock.now() < Instant::START + DEADLINE, "the seeds report only {others:#?}");
        sleep(Duration::from_millis(50)).await;
    }
}

/// Regression test: the leader could not commit, but reported itself ready.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_heartbeats_raise_timeout_warning() {
    let advice = "one at a time, and then the peers, with a longer --failure-timeout";
    assert_eq!(
        status_after_delay(DEADLINE, advice).await.leader,
        None,
        "the seed must report that it is not ready"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_link_is_named() {
    let status = status_after_delay(2 * ONE_WAY, "the link to another seed is slow").await;
    let is_named =
        |seed| status.warnings.iter().any(|(it, _)| it.contains(&format!("the round trip to {seed} is ")));
    assert!(status.seeds.iter().any(|(seed, _)| is_named(seed)), "{:?}", status.warnings);
}
