//! Real seeds and members with default options, on the network of `network.rs`.

use std::cell::RefCell;
use std::future::{Future, pending};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, UNIX_EPOCH};

use coterie::{LocalMember, ServiceInstance};
use coterie_common::Address;
use coterie_common::base::clock::seed_entropy;
use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::event_log::{Events, Format};
use coterie_common::net::{EventLogOptions, tcp};
use coterie_seed::core::Registry;
use coterie_seed::raft;
use coterie_seed::tokio_shell as seed;
use coterie_test_support::varied_text;
use tempfile::TempDir;

use crate::network::{Network, Site};

/// The simulated time within which a cluster must react.
pub(crate) const SOON: Duration = Duration::from_secs(15);

/// The metadata of one instance, in bytes.
pub(crate) const INSTANCE_BYTES: u64 = 7_000;

/// The site of the members that a test does not place. Each seed starts in the site with its own number.
pub(crate) const HOME: usize = 100;

const PORT: u16 = 5_000;

/// The state that a host shares with the test.
#[derive(Default)]
struct Host {
    is_killed: bool,
    seed: Option<seed::Handle>,
    member: Weak<LocalMember>,
    /// The error with which the seed has exited.
    error: Option<String>,
}

/// A cluster whose hosts have numbers, with the seeds first.
pub(crate) struct Cluster {
    sim: turmoil::Sim<'static>,
    pub(crate) network: Network,
    pub(crate) seeds: usize,
    hosts: Vec<Rc<RefCell<Host>>>,
    directory: TempDir,
}

pub(crate) fn ip(host: usize) -> IpAddr {
    Ipv4Addr::new(10, 0, 0, u8::try_from(host + 1).unwrap()).into()
}

fn entry(host: usize) -> SeedEntry {
    SeedEntry { host: ip(host).to_string(), port: PORT, key: None }
}

impl Cluster {
    /// Prepares `seeds` seeds. They start with the first step.
    pub(crate) fn new(rng_seed: u64, seeds: usize) -> Self {
        Self::with_snapshots(rng_seed, seeds, raft::Options::default().snapshot_every)
    }

    pub(crate) fn with_snapshots(rng_seed: u64, seeds: usize, snapshot_every: u64) -> Self {
        seed_entropy(rng_seed);
        let sim = turmoil::Builder::new()
            .rng_seed(rng_seed)
            .epoch(UNIX_EPOCH + Duration::from_secs(1_800_000_000))
            .tick_duration(Duration::from_millis(2))
            .simulation_duration(Duration::MAX)
            .tcp_capacity(4_096)
            .build();
        let directory = tempfile::tempdir().unwrap();
        let mut cluster = Cluster { sim, network: Network::default(), seeds, hosts: Vec::new(), directory };
        for me in 0..seeds {
            let log = EventLogOptions {
                files: Vec::new(),
                format: Format::Text,
                events: Events::None,
                stdout: false,
            };
            let list = (0..seeds).map(entry).collect();
            let mut options =
                seed::Options::new(entry(me), Address::new(ip(me), PORT), list, cluster.data(me), log);
            options.raft.snapshot_every = snapshot_every;
            cluster.add_host(me, async move |host| {
                let run = async {
                    let (handle, running) = seed::start(tcp::bind(options.address.socket())?, options)?;
                    host.borrow_mut().seed = Some(handle);
                    running.await?
                };
                let error = run.await.err().map(|failure| failure.to_string());
                *host.borrow_mut() = Host { error, ..Host::default() };
            });
        }
        cluster
    }

    fn add_host(
        &mut self,
        site: usize,
        program: impl AsyncFnOnce(Rc<RefCell<Host>>) + Clone + 'static,
    ) -> usize {
        let (number, host) = (self.hosts.len(), Rc::<RefCell<Host>>::default());
        self.hosts.push(Rc::clone(&host));
        self.sim.host(ip(number), move || {
            let (program, host) = (program.clone(), Rc::clone(&host));
            async move {
                if !host.borrow().is_killed {
                    program(host).await;
                }
                // turmoil refuses connections to a host only while that host runs a task.
                pending().await
            }
        });
        (0..number).for_each(|other| self.sim.hold(ip(number), ip(other)));
        self.place(number, site);
        number
    }

    /// Starts a member in `site`. It counts as joined once it has registered `instances` large instances.
    pub(crate) fn add_member(&mut self, site: usize, instances: u16) -> usize {
        let number = self.hosts.len();
        let address = entry(number).to_string();
        let seeds: Vec<String> = (0..self.seeds).map(|seed| entry(seed).to_string()).collect();
        self.add_host(site, async move |host| {
            let join = coterie::join(address).seeds(seeds).timeout(Duration::from_secs(600));
            let member = Rc::new(join.await.unwrap());
            for port in 1..=instances {
                let mut instance = ServiceInstance::new("web", port).with_id(format!("web-{port}"));
                instance.metadata.insert(
                    "route".to_owned(),
                    varied_text(number << 16 | usize::from(port), INSTANCE_BYTES as usize),
                );
                member.register(instance).await.unwrap();
            }
            host.borrow_mut().member = Rc::downgrade(&member);
            pending::<()>().await;
        })
    }

    /// Starts a member in `HOME` and waits for it.
    #[track_caller]
    pub(crate) fn join(&mut self, instances: u16) -> usize {
        let host = self.add_member(HOME, instances);
        self.run_until("a join", SOON, |cluster| cluster.member(host).is_some());
        host
    }

    // ---- faults ----

    pub(crate) fn place(&mut self, host: usize, site: usize) {
        self.site(site);
        self.network.site_of.insert(ip(host), site);
    }

    pub(crate) fn site(&mut self, site: usize) -> &mut Site {
        self.network.sites.entry(site).or_default()
    }

    /// Holds back the packets between each host of `one` and each of `other`.
    pub(crate) fn cut(&mut self, one: &[usize], other: &[usize]) {
        let pairs = one.iter().flat_map(|a| other.iter().map(move |b| (ip(*a), ip(*b))));
        self.network.cuts.extend(pairs.flat_map(|(a, b)| [(a, b), (b, a)]));
    }

    /// Cuts `hosts` off from all others, also from those that start later.
    pub(crate) fn isolate(&mut self, hosts: &[usize]) {
        self.cut(hosts, &(0..HOME).filter(|other| !hosts.contains(other)).collect::<Vec<_>>());
    }

    pub(crate) fn kill(&mut self, host: usize) {
        *self.hosts[host].borrow_mut() = Host { is_killed: true, ..Host::default() };
        self.sim.bounce(ip(host));
    }

    pub(crate) fn start(&mut self, host: usize) {
        *self.hosts[host].borrow_mut() = Host::default();
        self.sim.bounce(ip(host));
        self.step();
    }

    /// Stops a seed gracefully.
    pub(crate) fn stop(&mut self, seed: usize) {
        let handle = self.handle(seed).unwrap();
        self.complete(handle.stop());
        self.run_until("the seed's exit", SOON, |cluster| cluster.handle(seed).is_none());
        self.kill(seed);
    }

    // ---- time ----

    fn step(&mut self) {
        self.network.step(&self.sim);
        self.sim.step().unwrap();
        // A seed's other tasks end with its process.
        for seed in 0..self.seeds {
            if self.error(seed).is_some()
                && !std::mem::replace(&mut self.hosts[seed].borrow_mut().is_killed, true)
            {
                self.sim.bounce(ip(seed));
            }
        }
    }

    pub(crate) fn run_for(&mut self, time: Duration) {
        let end = self.sim.elapsed() + time;
        while self.sim.elapsed() < end {
            self.step();
        }
    }

    /// Runs until `is_done`, and returns the time that passed.
    #[track_caller]
    pub(crate) fn run_until(
        &mut self,
        what: &str,
        limit: Duration,
        is_done: impl Fn(&mut Self) -> bool,
    ) -> Duration {
        let start = self.sim.elapsed();
        while !is_done(self) {
            assert!(self.sim.elapsed() - start < limit, "waited {limit:?} for {what}");
            self.run_for(Duration::from_millis(10));
        }
        self.sim.elapsed() - start
    }

    fn complete<T>(&mut self, call: impl Future<Output = T>) -> T {
        let mut call = pin!(call);
        loop {
            if let Poll::Ready(result) = call.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return result;
            }
            self.step();
        }
    }

    // ---- observations ----

    pub(crate) fn data(&self, seed: usize) -> PathBuf {
        self.directory.path().join(seed.to_string())
    }

    pub(crate) fn member(&self, host: usize) -> Option<Rc<LocalMember>> {
        self.hosts[host].borrow().member.upgrade()
    }

    pub(crate) fn error(&self, seed: usize) -> Option<String> {
        self.hosts[seed].borrow().error.clone()
    }

    fn handle(&self, seed: usize) -> Option<seed::Handle> {
        self.hosts[seed].borrow().seed.clone()
    }

    pub(crate) fn registry(&mut self, seed: usize) -> Option<Registry> {
        let handle = self.handle(seed)?;
        Some(self.complete(handle.inspect())?.0)
    }

    pub(crate) fn leader_at(&mut self, seed: usize) -> Option<usize> {
        let handle = self.handle(seed)?;
        Some(self.complete(handle.inspect())?.1?.0 as usize)
    }

    pub(crate) fn term(&mut self, seed: usize) -> u64 {
        let handle = self.handle(seed).unwrap();
        self.complete(handle.metrics()).unwrap().get("coterie_term").unwrap() as u64
    }

    /// Waits for the bootstrap and for the first measurements. Returns the leader and its followers.
    pub(crate) fn roles(&mut self) -> (usize, Vec<usize>) {
        self.run_until("the bootstrap", SOON, |it| it.registry(0).is_some_and(|it| it.cluster().is_some()));
        self.run_for(Duration::from_secs(4));
        let leader = self.leader_at(0).expect("a leader");
        (leader, (0..self.seeds).filter(|seed| *seed != leader).collect())
    }
}
