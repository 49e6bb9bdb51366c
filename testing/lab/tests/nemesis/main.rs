//! Checks that the registry stays linearizable while a nemesis injects faults into real processes.
//!
//! Seeds and peers run in their own network namespaces, and each seed has its own disk. Clients register, leave, exit
//! and read through any seed, while the nemesis kills, pauses, partitions and fills disks. The test records every call
//! and answer. It then checks each address for linearizability, and the epochs across all addresses. The
//! modules `broadcasts`, `disks`, `elections`, `shards`, `mixed` and `problems` have their own clusters, faults and checks.
//!
//! Run `cargo test --profile optimized -p coterie-lab --features hosts --test nemesis` as root.
//! `COTERIE_NEMESIS_SECONDS` sets the duration for each cluster (default 60).

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod broadcasts;
mod checker;
mod checker_tests;
mod clients;
mod disks;
mod elections;
mod faults;
mod harness;
mod history;
mod key;
mod mixed;
mod problems;
mod shards;

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use coterie_bench::stub_peer::StubPeer;
use coterie_common::base::clock::{Clock, entropy};
use coterie_common::wire::message::Roster;
use coterie_common::{Instant, Role, RunId};
use coterie_lab::{HostKind, HostLayout, Lab, enter, may_make_namespaces};
use coterie_test_support as common;
use tokio::task::LocalSet;

use clients::{ReadKind, Shared, keep_reading, read, run_peers};
use faults::{FAULTS, Nemesis};
use history::History;

/// The numbers of clients that register peers, and of clients that only read.
const CLIENTS: u16 = 10;
const READERS: u64 = 3;

/// The number of real peers, which form their own overlay.
const PEERS: usize = 3;

/// The size of a seed's disk.
const DISK_MIB: u32 = 16;

/// The time limit for the view to match the running peers after the last fault.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(60);

/// The interval at which the test polls whether the view matches the running peers. Each poll costs a read on every
/// seed.
const SETTLE_POLL_INTERVAL: Duration = Duration::from_millis(200);

#[test]
fn three_seeds_stay_linearizable() {
    stays_linearizable(3);
}

#[test]
fn five_seeds_stay_linearizable() {
    stays_linearizable(5);
}

fn stays_linearizable(seeds: usize) {
    assert!(may_make_namespaces(), "network namespaces require root");
    let (time, number) = duration_and_number();
    let mut trial = Trial::new(seeds);
    let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| trial.run(number, time)));
    if let Err(failure) = outcome {
        let kept = trial.lab.keep_files().to_owned();
        std::fs::write(kept.join("history.txt"), trial.history.to_string()).unwrap();
        println!("the history is in {}", kept.join("history.txt").display());
        std::panic::resume_unwind(failure);
    }
}

/// Returns the duration of a trial in seconds, and the seed of its random faults.
fn duration_and_number() -> (u64, u64) {
    let time = std::env::var("COTERIE_NEMESIS_SECONDS").map_or(60, |text| text.parse().expect("seconds"));
    let number = std::env::var("COTERIE_NEMESIS_NUMBER").map_or_else(
        |_| u64::from_be_bytes(entropy()[..8].try_into().unwrap()) >> 32,
        |text| text.parse().expect("a number"),
    );
    println!("COTERIE_NEMESIS_NUMBER={number} repeats the same faults");
    (time, number)
}

/// A lab and the history that its clients recorded.
struct Trial {
    lab: Lab,
    history: Arc<History>,
    /// The host of the clients.
    client_host: usize,
}

impl Trial {
    fn new(seeds: usize) -> Self {
        let kind = HostKind::Namespaces { program: common::program() };
        let peer_args = ["--messages", "0"].map(str::to_owned).into();
        // The operator's commands come from a host that is not a seed. A pause tolerance would hide a false death.
        let seed_args = ["--changes-from", "anywhere", "--pause-tolerance", "0s"].map(str::to_owned).into();
        // The extra peer is never started. The clients use its host.
        let plan = HostLayout { seeds, peers: PEERS + 1, seed_args, peer_args };
        let mut lab = Lab::new(kind, &plan).expect("the hosts are created");
        let client_host = lab.hosts.len() - 1;
        for seed in lab.with_role(Role::Seed) {
            lab.give_disk(seed, DISK_MIB).expect("mounting a disk requires root");
        }
        (0..client_host).for_each(|host| lab.start(host).expect("the node starts"));
        // A seed that is removed before bootstrap would block the bootstrap forever.
        let mut joined = 0;
        common::wait_until("the cluster to form", || {
            joined += lab.events().iter().filter(|(_, event)| event.event == "JOINED").count();
            joined >= PEERS
        });
        Trial { lab, history: Arc::new(History::new()), client_host }
    }

    fn run(&mut self, number: u64, time: u64) {
        let clients = Clients::start(self, number);
        let mut nemesis = Nemesis::new(&mut self.lab, &self.history, self.client_host, number);
        nemesis.run(Duration::from_secs(time));
        let done = std::mem::take(&mut nemesis.done);
        clients.finish();
        self.assert_no_panic_or_false_death();
        let missing: Vec<_> = FAULTS.iter().filter(|fault| !done.contains(fault)).collect();
        assert!(missing.is_empty(), "these faults never ran: {missing:?}");
        let tally = self.history.tally();
        println!("{} faults; {tally:?}", done.len());
        let got_through = tally.admitted > 10 && tally.left > 3 && tally.linearizable_reads > 50;
        assert!(got_through, "too few calls succeeded: {tally:?}");
        self.check();
    }

    /// Asserts that no node panicked and that no running peer was declared dead.
    fn assert_no_panic_or_false_death(&mut self) {
        for host in 0..self.lab.hosts.len() {
            let stderr = self.lab.stderr(host);
            assert!(!stderr.contains("panicked"), "{}: {stderr}", self.lab.hosts[host].name);
        }
        let events = self.lab.events();
        let false_deaths: Vec<&str> =
            events.iter().filter(|(_, e)| e.event == "DECLARED_DEAD").map(|(_, e)| e.line.as_str()).collect();
        assert_eq!(false_deaths, Vec::<&str>::new(), "a running peer was declared dead");
    }

    fn check(&self) {
        let clock = Clock::start();
        self.history.check_epochs().unwrap();
        self.history.check_endings().unwrap();
        for (key, steps) in self.history.keys().unwrap() {
            if let Err(problem) = checker::check(&steps) {
                panic!("{key} is not linearizable: {problem:?}");
            }
        }
        println!("checked in {:.1} s", clock.now().since(Instant::START).as_secs_f64());
    }
}

/// The clients' thread, which runs in their host's network namespace. The clients stop when this handle is dropped.
struct Clients {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Clients {
    fn start(trial: &mut Trial, number: u64) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let network = trial.lab.network(trial.client_host).unwrap();
        let ip = trial.lab.hosts[trial.client_host].address.ip();
        let seeds = trial.lab.with_role(Role::Seed).into_iter();
        let seeds: Vec<SocketAddr> = seeds.map(|seed| trial.lab.hosts[seed].address.socket()).collect();
        let history = Arc::clone(&trial.history);
        let thread_stop = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            enter(&network).expect("entering a namespace requires root");
            let shared = Rc::new(Shared { history, seeds, stop: thread_stop });
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            LocalSet::new().block_on(&runtime, async {
                let alive = run_clients(&shared, ip, number).await;
                wait_for_convergence(&shared, &alive).await;
            });
        });
        Clients { stop, thread: Some(thread) }
    }

    /// Stops the clients, and waits until they have seen the view converge.
    fn finish(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(Err(failure)) = self.thread.take().map(JoinHandle::join) {
            std::panic::resume_unwind(failure);
        }
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // Ignore the clients' result, because something else has already failed.
        drop(self.thread.take().map(JoinHandle::join));
    }
}

/// Runs the clients and readers until the test stops. Returns the stub peers that are running then.
async fn run_clients(shared: &Rc<Shared>, ip: std::net::IpAddr, number: u64) -> Vec<(StubPeer, RunId)> {
    let clients: Vec<_> = (0..CLIENTS)
        .map(|client| {
            let address = SocketAddr::new(ip, 7001 + client);
            tokio::task::spawn_local(run_peers(Rc::clone(shared), address, number + u64::from(client)))
        })
        .collect();
    let readers: Vec<_> = (0..READERS)
        .map(|reader| tokio::task::spawn_local(keep_reading(Rc::clone(shared), number + 1_000 + reader)))
        .collect();
    let mut alive = Vec::new();
    for client in clients {
        alive.extend(client.await.unwrap());
    }
    for reader in readers {
        reader.await.unwrap();
    }
    alive
}

/// Waits until every seed's view has exactly the running stub peers and the real peers.
async fn wait_for_convergence(shared: &Rc<Shared>, alive: &[(StubPeer, RunId)]) {
    let clock = Clock::start();
    let is_right = |roster: &Roster| {
        let is_there = |(stub, run_id): &(StubPeer, RunId)| {
            roster.members.iter().any(|(m, _)| m.id.address == stub.address() && m.life == *run_id)
        };
        alive.iter().all(is_there) && roster.members.len() == alive.len() + PEERS
    };
    loop {
        let mut epochs = std::collections::BTreeSet::new();
        let mut right = 0;
        for seed in &shared.seeds {
            let found = read(shared, &seed.to_string(), ReadKind::Linearizable, Duration::from_secs(5)).await;
            if let Some(roster) = found.filter(is_right) {
                epochs.insert(roster.epoch);
                right += 1;
            }
        }
        if right == shared.seeds.len() && epochs.len() == 1 {
            return println!("settled after {:.1} s", clock.now().since(Instant::START).as_secs_f64());
        }
        let alive: Vec<_> = alive.iter().map(|(stub, run_id)| (stub.address(), run_id)).collect();
        assert!(
            clock.now() < Instant::START + SETTLE_TIME_MAX,
            "the view does not converge; running stub peers: {alive:?}"
        );
        tokio::time::sleep(SETTLE_POLL_INTERVAL).await;
    }
}
