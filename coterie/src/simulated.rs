//! A cluster on simulated time and a simulated network, for tests that partition, pause and kill hosts.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::error::Error;
use std::future::{Future, pending};
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, UNIX_EPOCH};

use coterie_common::base::clock::seed_entropy;
use tempfile::TempDir;

use crate::join::{Join, join};
use crate::seed::seed;

/// The port of every node. Each node has its own host.
const PORT: u16 = 5_000;

/// The simulated wall-clock time at the start, as an offset from the Unix epoch.
const START_TIME: Duration = Duration::from_secs(1_800_000_000);

/// A cluster on simulated time and a simulated network, for deterministic fault tests.
///
/// The seeds run on hosts named `seed1`, `seed2` and so on. Use [`add`](Self::add) to add hosts that run your code.
/// Time advances only in [`run_for`](Self::run_for) and [`run_until`](Self::run_until), and no real sockets are opened.
///
/// This type exists only under `--cfg coterie_simulated`, which makes members and seeds use the sockets of [`turmoil`].
/// Your own code must use turmoil's sockets too.
///
/// Methods that take a host name panic if there is no such host.
pub struct SimulatedCluster {
    sim: turmoil::Sim<'static>,
    seeds: Vec<String>,
    hosts: Vec<SimulatedHost>,
    /// The partitioned pairs of hosts, as indices into `hosts`.
    cuts: BTreeSet<(usize, usize)>,
    /// The pairs of hosts whose messages turmoil currently holds back.
    held: BTreeSet<(usize, usize)>,
    /// The seeds' data directories. They survive a restart of a seed and are deleted with the cluster.
    logs: TempDir,
}

struct SimulatedHost {
    name: String,
    ip: IpAddr,
    is_running: Rc<Cell<bool>>,
    pause: Rc<Pause>,
}

/// Whether a host's program is paused, and the waker that resumes it.
#[derive(Default)]
struct Pause {
    is_paused: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl SimulatedCluster {
    /// Creates a simulated cluster with `seeds` seed hosts, usually 1 or 3.
    ///
    /// `rng_seed` initializes the random number generator. The same value repeats the same run.
    ///
    /// # Panics
    ///
    /// Panics if the temporary directory for the seeds' data cannot be created.
    pub fn new(rng_seed: u64, seeds: usize) -> Self {
        seed_entropy(rng_seed);
        let sim = turmoil::Builder::new()
            .rng_seed(rng_seed)
            .epoch(UNIX_EPOCH + START_TIME)
            .tick_duration(Duration::from_millis(1))
            .simulation_duration(Duration::MAX)
            .min_message_latency(Duration::ZERO)
            .max_message_latency(Duration::from_millis(1))
            .tcp_capacity(4_096)
            .build();
        let logs = tempfile::tempdir();
        let logs = logs.unwrap_or_else(|error| panic!("cannot create a temporary directory: {error}"));
        let hosts = Vec::new();
        let cuts = BTreeSet::new();
        let held = BTreeSet::new();
        let addresses = (0..seeds).map(|index| format!("{}:{PORT}", ip(index))).collect();
        let mut cluster = SimulatedCluster { sim, seeds: addresses, hosts, cuts, held, logs };
        for index in 0..seeds {
            let own = cluster.seeds[index].clone();
            let all = cluster.seeds.clone();
            let data = cluster.logs.path().join(index.to_string());
            cluster.add(&format!("seed{}", index + 1), move |_| {
                let start_seed = seed(own.clone()).seeds(all.clone()).data_dir(&data).insecure(true);
                async move {
                    let _seed = start_seed.await?;
                    pending().await
                }
            });
        }
        cluster
    }

    /// Adds a host named `name` that runs `program`.
    ///
    /// The program receives a [`Join`] that is configured for this cluster. It runs from the beginning after each
    /// [`start`](Self::start).
    ///
    /// # Panics
    ///
    /// Panics if the name is taken. If the program returns an error, the call that is advancing time panics.
    pub fn add<F>(&mut self, name: &str, program: impl Fn(Join) -> F + 'static)
    where
        F: Future<Output = Result<(), Box<dyn Error>>> + 'static,
    {
        assert!(self.hosts.iter().all(|host| host.name != name), "a host named {name} already exists");
        let ip = ip(self.hosts.len());
        let is_running = Rc::new(Cell::new(true));
        let pause = Rc::new(Pause::default());
        self.hosts.push(SimulatedHost {
            name: name.to_owned(),
            ip,
            is_running: Rc::clone(&is_running),
            pause: Rc::clone(&pause),
        });
        let name = name.to_owned();
        let seeds = self.seeds.clone();
        self.sim.host(ip, move || {
            let member = join(format!("{ip}:{PORT}")).seeds(&seeds);
            let program = is_running.get().then(|| Box::pin(program(member)));
            let name = name.clone();
            let pause = Rc::clone(&pause);
            async move {
                if let Some(program) = program
                    && let Err(error) = (Paused { program, pause }).await
                {
                    panic!("the program on host {name} failed: {error}");
                }
                // Keeps the host running: only a running host refuses connections when no program listens.
                pending().await
            }
        });
    }

    /// Advances simulated time by `time`.
    ///
    /// # Panics
    ///
    /// Panics if a host's program fails.
    pub fn run_for(&mut self, time: Duration) {
        let end = self.sim.elapsed() + time;
        while self.sim.elapsed() < end {
            self.step();
        }
    }

    /// Advances simulated time until `condition` returns `true`, and returns the simulated time that passed.
    ///
    /// The condition is checked once per simulated millisecond.
    ///
    /// # Panics
    ///
    /// Panics if the condition is still false after `timeout`, or if a host's program fails.
    pub fn run_until(&mut self, timeout: Duration, mut condition: impl FnMut() -> bool) -> Duration {
        let begin = self.sim.elapsed();
        while !condition() {
            let took = self.sim.elapsed() - begin;
            assert!(took < timeout, "the condition is still false after {timeout:?} of simulated time");
            self.step();
        }
        self.sim.elapsed() - begin
    }

    fn step(&mut self) {
        if let Err(error) = self.sim.step() {
            panic!("the simulation failed: {error}");
        }
    }

    /// Partitions two hosts from each other, in both directions.
    ///
    /// Data that they send is held back and arrives after [`heal`](Self::heal), as with TCP retransmission.
    ///
    /// # Panics
    ///
    /// Panics if both names are the same.
    pub fn cut(&mut self, one: &str, other: &str) {
        self.cuts.insert(self.pair(one, other));
        self.update_held_links();
    }

    /// Removes the partition between two hosts that [`cut`](Self::cut) created.
    ///
    /// # Panics
    ///
    /// Panics if both names are the same.
    pub fn heal(&mut self, one: &str, other: &str) {
        self.cuts.remove(&self.pair(one, other));
        self.update_held_links();
    }

    /// Pauses a host: its program is no longer polled, and all its traffic is held back.
    ///
    /// Tasks that the program has spawned keep running.
    pub fn pause(&mut self, name: &str) {
        self.hosts[self.index(name)].pause.is_paused.set(true);
        self.update_held_links();
    }

    /// Resumes a paused host and delivers the traffic that was held back.
    pub fn resume(&mut self, name: &str) {
        let pause = &self.hosts[self.index(name)].pause;
        pause.is_paused.set(false);
        if let Some(waker) = pause.waker.take() {
            waker.wake();
        }
        self.update_held_links();
    }

    /// Kills a host's program and its tasks abruptly. The host stays up and refuses connections.
    pub fn kill(&mut self, name: &str) {
        let index = self.index(name);
        self.hosts[index].is_running.set(false);
        self.sim.bounce(self.hosts[index].ip);
    }

    /// Restarts a host's program from the beginning. A seed keeps its data directory.
    pub fn start(&mut self, name: &str) {
        let index = self.index(name);
        self.hosts[index].is_running.set(true);
        self.sim.bounce(self.hosts[index].ip);
    }

    fn index(&self, name: &str) -> usize {
        let index = self.hosts.iter().position(|host| host.name == name);
        index.unwrap_or_else(|| panic!("there is no host named {name}"))
    }

    fn pair(&self, one: &str, other: &str) -> (usize, usize) {
        let one = self.index(one);
        let other = self.index(other);
        assert_ne!(one, other, "cannot partition a host from itself");
        (one.min(other), one.max(other))
    }

    /// Makes turmoil hold back exactly the traffic of partitioned pairs and paused hosts.
    fn update_held_links(&mut self) {
        let is_paused = |index: usize| self.hosts[index].pause.is_paused.get();
        let all = self.hosts.len();
        let pairs = (0..all).flat_map(|one| (one + 1..all).map(move |other| (one, other)));
        let wanted: BTreeSet<_> =
            pairs.filter(|pair| self.cuts.contains(pair) || is_paused(pair.0) || is_paused(pair.1)).collect();
        let between = |&(one, other): &(usize, usize)| (self.hosts[one].ip, self.hosts[other].ip);
        for (one, other) in wanted.difference(&self.held).map(between) {
            self.sim.hold(one, other);
        }
        for (one, other) in self.held.difference(&wanted).map(between) {
            self.sim.release(one, other);
        }
        self.held = wanted;
    }
}

fn ip(index: usize) -> IpAddr {
    let [.., high, low] = (index + 1).to_be_bytes();
    Ipv4Addr::new(10, 0, high, low).into()
}

/// A future that does not poll `program` while its host is paused.
struct Paused<F> {
    program: Pin<Box<F>>,
    pause: Rc<Pause>,
}

impl<F: Future> Future for Paused<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        if self.pause.is_paused.get() {
            self.pause.waker.replace(Some(context.waker().clone()));
            return Poll::Pending;
        }
        self.program.as_mut().poll(context)
    }
}
