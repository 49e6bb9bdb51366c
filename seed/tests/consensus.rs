//! Tests of three seeds on real sockets and disks: elections, writes, leader loss, snapshots and restarts.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use coterie_common::base::clock::Clock;
use coterie_common::base::limits::OLDER_RUN_TIME_MAX;
use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::Failure;
use coterie_common::net::event_log::{Events, Format};
use coterie_common::net::{EventLogOptions, ports, tcp};
use coterie_common::wire::message::{Answer, Joiner, SeedId};
use coterie_common::{Address, Instant, RejectReason, RunId};
use coterie_seed::core::Registry;
use coterie_seed::raft::store::Identity;
use coterie_seed::raft::{self, Store};
use coterie_seed::tokio_shell::{Handle, Options, ProbeMode, start};
use coterie_test_support::{DEADLINE, POLL_INTERVAL, eventually};
use tokio::runtime::{Builder, Runtime};

type SeedTask = tokio::task::JoinHandle<Result<(), Failure>>;

/// A running seed. It has its own runtime, so that a test can kill all its tasks at once.
struct Running {
    handle: Handle,
    runtime: Runtime,
    task: SeedTask,
}

struct Seeds {
    directory: tempfile::TempDir,
    addresses: Vec<Address>,
    running: Vec<Option<Running>>,
    snapshot_every: u64,
}

impl Drop for Seeds {
    fn drop(&mut self) {
        self.running.drain(..).flatten().for_each(|running| running.runtime.shutdown_background());
    }
}

impl Seeds {
    /// Starts three seeds on free ports.
    fn start(snapshot_every: u64) -> Self {
        // These ports are below the ephemeral range, so no outgoing connection takes one while its seed is down.
        let addresses = ports::free(Ipv4Addr::LOCALHOST.into(), 3).unwrap();
        let sockets: Vec<_> = addresses.iter().map(|address| tcp::bind(address.socket()).unwrap()).collect();
        let directory = tempfile::tempdir().unwrap();
        let mut seeds = Seeds { directory, addresses, running: Vec::new(), snapshot_every };
        for (index, socket) in sockets.into_iter().enumerate() {
            let running = seeds.run(socket, index).map_err(|e| format!("{e:?}")).unwrap();
            seeds.running.push(Some(running));
        }
        seeds
    }

    fn run(&self, socket: std::net::TcpListener, index: usize) -> Result<Running, Failure> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let entered = runtime.enter();
        let started = start(socket, self.options(index));
        drop(entered);
        match started {
            Ok((handle, ended)) => Ok(Running { handle, runtime, task: ended }),
            Err(error) => {
                runtime.shutdown_background();
                Err(error)
            }
        }
    }

    fn entry(address: Address) -> SeedEntry {
        SeedEntry { host: address.ip().to_string(), port: address.port(), key: None }
    }

    fn data(&self, index: usize) -> PathBuf {
        self.directory.path().join(format!("seed-{index}"))
    }

    fn options(&self, index: usize) -> Options {
        let event_log =
            EventLogOptions { files: vec![], format: Format::Text, events: Events::None, stdout: false };
        Options {
            raft: raft::Options { snapshot_every: self.snapshot_every, ..raft::Options::default() },
            probe_mode: ProbeMode::Assumed,
            ..Options::new(
                Self::entry(self.addresses[index]),
                self.addresses[index],
                self.addresses.iter().map(|address| Self::entry(*address)).collect(),
                self.data(index),
                event_log,
            )
        }
    }

    fn handle(&self, index: usize) -> &Handle {
        &self.running[index].as_ref().unwrap().handle
    }

    /// Drops all tasks of a seed without a shutdown, as `kill -9` does.
    fn kill(&mut self, index: usize) {
        self.running[index].take().unwrap().runtime.shutdown_background();
    }

    async fn restart(&mut self, index: usize) {
        // The tasks of the previous run release the port and the store once they notice the kill.
        let run = async || self.run(tcp::bind(self.addresses[index].socket())?, index);
        self.running[index] = Some(eventually("the seed to start", run).await);
    }

    async fn registry(&self, index: usize) -> (Registry, Option<SeedId>) {
        let (registry, leader, _) = self.handle(index).inspect().await.expect("the seed is running");
        (registry, leader)
    }

    /// Returns the first registry and leader of the seed that satisfy `done`.
    async fn wait(
        &self,
        index: usize,
        description: &str,
        done: impl Fn(&Registry, Option<SeedId>) -> bool,
    ) -> (Registry, Option<SeedId>) {
        let inspect = async || match self.registry(index).await {
            (registry, leader) if done(&registry, leader) => Ok((registry, leader)),
            (registry, leader) => Err(format!(
                "applied {}, {} members, leader {leader:?}",
                registry.applied(),
                registry.members().len()
            )),
        };
        eventually(&format!("{description} at seed {index}"), inspect).await
    }

    /// Registers a member through a seed, and retries until it is admitted. Returns the incarnation.
    async fn register(&self, index: usize, port: u16, run_id: u64) -> u64 {
        let clock = Clock::start();
        loop {
            let address = Address::new([127, 0, 0, 9].into(), port);
            let joiner = Joiner::new(address, RunId(run_id));
            match self.handle(index).register(joiner).await {
                Some(Answer::Admitted { incarnation, .. }) => return incarnation.0,
                other => assert!(clock.now() < Instant::START + DEADLINE, "{other:?}"),
            }
        }
    }

    /// Makes an up-to-date copy of a seed's data directory. The copy has recorded one more start than the original.
    async fn copy(&mut self, index: usize) -> PathBuf {
        // A follower can lag behind the bootstrap. Its copy would then lack entries that the original acknowledges.
        self.wait(index, "the bootstrap and every directory ID", |registry, _| {
            registry.cluster().is_some() && registry.seeds().values().all(|seed| seed.directory_id.is_some())
        })
        .await;
        self.kill(index);
        // The killed seed may still be writing. The store opens once the seed has released it.
        eventually("the store", async || Store::open(&self.data(index)).map(drop)).await;
        let copy = self.directory.path().join("copy");
        std::fs::create_dir_all(&copy).unwrap();
        std::fs::copy(self.data(index).join("log.redb"), copy.join("log.redb")).unwrap();
        assert_eq!(Store::open(&copy).unwrap().begin_run().unwrap(), 2);
        self.restart(index).await;
        self.wait(index, "a leader after the restart", |_, leader| leader.is_some()).await;
        copy
    }

    /// Starts a second process of a seed on a copy of its directory. It binds another port, because the seed's is in
    /// use.
    fn start_copy(&self, index: usize, data: PathBuf) -> SeedTask {
        let socket = tcp::bind((IpAddr::V4(Ipv4Addr::LOCALHOST), 0).into()).unwrap();
        let address = Address::from(socket.local_addr().unwrap());
        start(socket, Options { address, data, ..self.options(index) }).unwrap().1
    }

    async fn leader(&self, index: usize) -> usize {
        let has_leader =
            |registry: &Registry, leader: Option<SeedId>| leader.is_some() && registry.cluster().is_some();
        let (registry, leader) = self.wait(index, "a leader", has_leader).await;
        let name = registry.seeds()[&leader.unwrap()].address.clone();
        self.addresses.iter().position(|address| address.to_string() == name).unwrap()
    }
}

/// Returns two seeds that have never run, sorted by address, and options in which the second lists only itself.
fn never_started() -> (Seeds, Options) {
    let mut addresses = ports::free(Ipv4Addr::LOCALHOST.into(), 2).unwrap();
    addresses.sort_by_key(ToString::to_string);
    let directory = tempfile::tempdir().unwrap();
    let running = vec![None, None];
    let seeds = Seeds { directory, addresses, running, snapshot_every: 5_000 };
    let alone = Options { list: vec![Seeds::entry(seeds.addresses[1])], ..seeds.options(1) };
    (seeds, alone)
}

async fn wait_for_bootstrap(seed: &Handle) {
    eventually("the bootstrap", async || seed.inspect().await.unwrap().0.cluster().ok_or("no cluster")).await;
}

/// A seed must not keep the ID that it took from its first seed list, because it would then wait for itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn seed_list_can_change_before_bootstrap() {
    let (mut seeds, alone) = never_started();
    seeds.restart(1).await;
    seeds.kill(1);
    let run = async || start(tcp::bind(alone.address.socket())?, alone.clone());
    let (handle, _) = eventually("the seed to start", run).await;
    wait_for_bootstrap(&handle).await;
}

/// The log records another directory ID for the seed. The seed could never vote, so it must exit with the reason.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn seed_with_wrong_directory_id_exits() {
    let (_seeds, alone) = never_started();
    let (handle, running) = start(tcp::bind(alone.address.socket()).unwrap(), alone.clone()).unwrap();
    wait_for_bootstrap(&handle).await;
    handle.stop().await;
    running.await.unwrap().unwrap();
    {
        let store = Store::open(&alone.data).unwrap();
        let own = store.identity(Identity { id: SeedId(9), directory_id: 9 }).unwrap();
        store.save_identity(Identity { directory_id: own.directory_id ^ 2, ..own }).unwrap();
    }
    let (_, running) = start(tcp::bind(alone.address.socket()).unwrap(), alone).unwrap();
    let ended = tokio::time::timeout(DEADLINE, running).await.unwrap().unwrap();
    let reason = format!("{:?}", ended.unwrap_err());
    assert!(reason.contains("run coterie seed-replace"), "{reason}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_leader_loss() {
    let mut seeds = Seeds::start(5_000);
    let leader = seeds.leader(0).await;
    for port in 1..=20 {
        seeds.register(usize::from(port) % 3, port, 1).await;
    }
    seeds.kill(leader);
    let other = (leader + 1) % 3;
    let third = (leader + 2) % 3;
    seeds.wait(other, "twenty members", |registry, _| registry.members().len() == 20).await;
    seeds.register(other, 21, 1).await;
    seeds.wait(third, "the 21st member", |registry, _| registry.members().len() == 21).await;
    seeds.restart(leader).await;
    seeds.wait(leader, "the missed entries", |registry, _| registry.members().len() == 21).await;
    assert_eq!(seeds.registry(leader).await.0.view(), seeds.registry(other).await.0.view());
}

/// Raft runs on its own thread, and must give up leadership if the seed's core has stalled.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_with_stalled_core_is_replaced() {
    let seeds = Seeds::start(5_000);
    let leader = seeds.leader(0).await;
    let other = (leader + 1) % 3;
    let (_, leader_id) = seeds.registry(leader).await;
    seeds.wait(other, "the leader", |_, leader| leader == leader_id).await;
    let (release, released) = std::sync::mpsc::channel::<()>();
    seeds.running[leader].as_ref().unwrap().runtime.spawn(async move { released.recv() });
    seeds.wait(other, "another leader", |_, leader| leader.is_some() && leader != leader_id).await;
    seeds.register(other, 1, 1).await;
    drop(release);
    seeds.wait(leader, "the missed entries", |registry, _| registry.members().len() == 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_registration_writes_no_entry() {
    let seeds = Seeds::start(5_000);
    let first = seeds.register(0, 1, 1).await;
    let epoch = seeds.registry(0).await.0.epoch();
    for index in 0..3 {
        assert_eq!(seeds.register(index, 1, 1).await, first);
    }
    assert_eq!(seeds.registry(0).await.0.epoch(), epoch);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_seed_catches_up_by_snapshot() {
    let mut seeds = Seeds::start(50);
    seeds.leader(0).await;
    let leader = seeds.leader(1).await;
    let late = (leader + 1) % 3;
    seeds.register(leader, 1, 1).await;
    seeds.kill(late);
    for run_id in 2..=400 {
        seeds.register(leader, 2, run_id).await;
    }
    seeds.restart(late).await;
    let epoch = seeds.registry(leader).await.0.epoch();
    seeds.wait(late, "the snapshot", move |registry, _| registry.epoch() >= epoch).await;
    assert_eq!(seeds.registry(late).await.0.view(), seeds.registry(leader).await.0.view());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_members_restart_from_a_snapshot() {
    const CLIENTS: u16 = 50;
    let members: u16 = if cfg!(feature = "benchmarks") { 10_000 } else { 500 };
    let per_client = members / CLIENTS;
    let all = usize::from(members);
    let mut seeds = Seeds::start(u64::from(members / 5));
    seeds.leader(0).await;
    let mut registering = tokio::task::JoinSet::new();
    for block in 0..CLIENTS {
        let handle = seeds.handle(usize::from(block) % 3).clone();
        registering.spawn(async move {
            for number in 0..per_client {
                let address = Address::new([127, 1, 0, 1].into(), block * per_client + number + 1);
                let joiner = Joiner::new(address, RunId(1));
                let clock = Clock::start();
                while !matches!(handle.register(joiner.clone()).await, Some(Answer::Admitted { .. })) {
                    assert!(clock.now() < Instant::START + DEADLINE, "{address} is not admitted");
                }
            }
        });
    }
    while let Some(done) = registering.join_next().await {
        done.unwrap();
    }
    for index in 0..3 {
        seeds.wait(index, "all registrations", |registry, _| registry.members().len() == all).await;
    }
    for index in 0..3 {
        seeds.kill(index);
    }
    for index in 0..3 {
        seeds.restart(index).await;
    }
    // Most members come from the snapshot at once. The rest follow with the new leader's first commit.
    for index in 0..3 {
        assert!(seeds.registry(index).await.0.members().len() > all / 2, "most are in the snapshot");
        seeds.wait(index, "all members", |registry, _| registry.members().len() == all).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn registration_without_quorum_writes_nothing() {
    let mut seeds = Seeds::start(5_000);
    let leader = seeds.leader(0).await;
    seeds.register(leader, 1, 1).await;
    let survivor = (leader + 1) % 3;
    seeds.wait(survivor, "the member", |registry, _| registry.members().len() == 1).await;
    seeds.kill(leader);
    seeds.kill((leader + 2) % 3);
    let address = Address::new([127, 0, 0, 9].into(), 2);
    let joiner = Joiner::new(address, RunId(1));
    let answer = seeds.handle(survivor).register(joiner).await;
    assert!(
        matches!(&answer, Some(Answer::Rejected(rejection)) if rejection.reason == RejectReason::NoQuorum),
        "{answer:?}"
    );
    assert_eq!(seeds.registry(survivor).await.0.members().len(), 1);
}

async fn exit_reason(ended: &mut SeedTask) -> String {
    let ended = tokio::time::timeout(DEADLINE, ended).await.expect("the seed exits").unwrap();
    ended.expect_err("the seed exits with an error").to_string()
}

/// Two processes on up-to-date copies of one directory would both vote as the same seed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_of_running_seed_is_rejected() {
    let mut seeds = Seeds::start(5_000);
    let leader = seeds.leader(0).await;
    let original = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let copied = seeds.copy(original).await;
    let reason = exit_reason(&mut seeds.start_copy(original, copied)).await;
    assert!(reason.contains("another running process uses the same data directory ID"), "{reason}");
    // The quorum now depends on the original, which must still vote.
    seeds.kill(leader);
    seeds.register(original, 2, 1).await;
    seeds.wait(other, "the member", |registry, _| registry.members().len() == 1).await;
}

/// A host vanishes with its connections open, and a copy of its disk starts elsewhere. The original does not answer, so
/// the copy takes over. When the original resumes, it exits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_replaces_unresponsive_original() {
    let mut seeds = Seeds::start(5_000);
    let leader = seeds.leader(0).await;
    let frozen = (leader + 1) % 3;
    let copied = seeds.copy(frozen).await;
    let (thaw, until_thawed) = std::sync::mpsc::channel::<()>();
    let running = seeds.running[frozen].as_mut().unwrap();
    // Block the runtime's only worker thread.
    let (is_frozen, until_frozen) = tokio::sync::oneshot::channel();
    running.runtime.spawn(async move { (is_frozen.send(()), until_thawed.recv()) });
    until_frozen.await.unwrap();
    let mut copy = seeds.start_copy(frozen, copied);
    let clock = Clock::start();
    while clock.now() < Instant::START + 3 * OLDER_RUN_TIME_MAX {
        assert!(!copy.is_finished(), "the copy exited: {}", exit_reason(&mut copy).await);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    drop(thaw);
    let reason = exit_reason(&mut seeds.running[frozen].as_mut().unwrap().task).await;
    assert!(reason.contains("is a copy of another"), "{reason}");
    assert!(!copy.is_finished());
}
