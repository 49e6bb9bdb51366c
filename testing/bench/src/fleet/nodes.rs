//! The processes of a fleet, and what their event logs have shown.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use coterie_common::base::clock::sleep_thread;
use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::observer::Observer;
use coterie_common::net::token_file::read_token;
use coterie_common::net::{Authenticator, Failure};
use coterie_common::wire::message::{Credentials, SeedStatus};
use coterie_common::{Address, Incarnation, MemberId, Role};
use coterie_local_cluster::{Cluster, LogEvent};
use tokio::runtime::Runtime;

use super::canary::Canary;
use super::host::{Host, HostArgs, Order};
use super::workload::{CANARY, PORT, SHARED_SERVICE, application, tags};
use crate::logs::poll_within;
use crate::lookup::Lookup;
use crate::nodes::{seed_addresses, seed_entry};

/// The number of processes among which the light members are divided.
pub(super) const HOSTS: u32 = 10;

/// The timeout for each wait.
const TIME_MAX: Duration = Duration::from_secs(60);

/// The pause between two queries of the seeds and the light members.
const QUERY_PAUSE: Duration = Duration::from_millis(100);

/// The number of links that each light member reports. It is the mean of the default overlay.
const LINKS: usize = 4;

/// The seeds, the complete peers and the light members.
pub(super) struct Fleet<'a> {
    pub(super) cluster: &'a mut Cluster,
    runtime: Runtime,
    auth: Authenticator,
    /// The running processes of light members. Member `n` belongs to the key `n % HOSTS`.
    pub(super) hosts: BTreeMap<u32, Host>,
    /// The latest member at each IP address. Each light member has its own.
    pub(super) admitted: BTreeMap<IpAddr, MemberId>,
    /// The addresses of the members that the benchmark has killed.
    pub(super) killed: BTreeSet<Address>,
    /// The IP addresses of the members that the benchmark has cut off. The seeds may remove those.
    pub(super) cut_off: BTreeSet<IpAddr>,
    /// The number of deaths that each complete peer has logged, with the last one.
    pub(super) deaths: BTreeMap<usize, (usize, LogEvent)>,
    /// The last `LEADING` event of a complete peer, with the peer's index.
    pub(super) elected: Option<(usize, LogEvent)>,
    shard_owners: BTreeSet<usize>,
    dns: BTreeMap<usize, SocketAddr>,
    /// The number of joins that the seeds have logged together.
    joins: usize,
}

impl<'a> Fleet<'a> {
    /// Starts the seeds, the complete peers, the canary, and the processes for the other light members.
    pub(super) fn start(
        cluster: &'a mut Cluster,
        reads_services: bool,
        wants_lease: bool,
    ) -> Result<(Self, Canary), Failure> {
        let fixed = ["--messages=0", "--dns=127.0.0.1:0", "--campaign=scheduler", "--shard-group=jobs:1024"];
        let tags = tags(1).into_iter().map(|(key, value)| format!("--tag={key}={value}"));
        let services =
            [format!("--service=gateway:{PORT}"), format!("--service={SHARED_SERVICE}:{}", PORT + 1)];
        cluster.layout.peer_args = fixed.map(str::to_owned).into_iter().chain(tags).chain(services).collect();
        cluster.start_all()?;
        let peers = cluster.indexes_of(Role::Peer);
        let link = peers.iter().take(LINKS).map(|peer| cluster.nodes[*peer].record.address).collect();
        let seed = seed_addresses(cluster);
        let seed_key: Vec<_> =
            cluster.nodes.iter().filter_map(|node| node.record.key.as_ref()?.parse().ok()).collect();
        let token_file = cluster.layout.secure.then(|| cluster.directory.token_path());
        let entries =
            seed.iter().zip(&seed_key).map(|(at, key)| SeedEntry { key: Some(*key), ..seed_entry(*at) });
        let auth = Authenticator::for_seeds(&entries.collect::<Vec<_>>())?;
        auth.set_credentials(Credentials {
            member: None,
            token: token_file.as_deref().map(read_token).transpose()?,
        });
        let args =
            HostArgs { seed, seed_key, token_file, link, reads_services, wants_lease, low_priority: true };
        let mut fleet = Fleet {
            cluster,
            auth,
            cut_off: BTreeSet::new(),
            runtime: tokio::runtime::Builder::new_current_thread().enable_all().build()?,
            hosts: (0..HOSTS).map(|key| Ok((key, Host::start(&args)?))).collect::<Result<_, Failure>>()?,
            admitted: BTreeMap::new(),
            killed: BTreeSet::new(),
            deaths: BTreeMap::new(),
            elected: None,
            shard_owners: BTreeSet::new(),
            dns: BTreeMap::new(),
            joins: 0,
        };
        fleet.wait("the complete peers to elect a leader and own shards", |fleet| {
            Ok(fleet.elected.is_some() && fleet.shard_owners.len() == peers.len())
        })?;
        let mut host = Host::start(&HostArgs { low_priority: false, ..args })?;
        host.send(&Order::Start(CANARY))?;
        let lookup =
            |(peer, dns): (&usize, &SocketAddr)| Ok((*peer, Lookup::connect(*dns, &application(CANARY))?));
        let lookups = fleet.dns.iter().map(lookup).collect::<Result<_, Failure>>()?;
        Ok((fleet, Canary { host, lookups }))
    }

    /// Sends `order` to the process of light member `number`.
    pub(super) fn send(&mut self, number: u32, order: &Order) -> Result<(), Failure> {
        self.hosts.get_mut(&(number % HOSTS)).map_or(Ok(()), |host| host.send(order))
    }

    /// Returns the indexes of the nodes of `role` that the benchmark has not killed.
    pub(super) fn running(&self, role: Role) -> Vec<usize> {
        let mut nodes = self.cluster.indexes_of(role);
        nodes.retain(|node| self.cluster.nodes[*node].process.is_some());
        nodes
    }

    pub(super) fn status(&self, seed: usize) -> Result<SeedStatus, Failure> {
        let address = self.cluster.nodes[seed].record.address.to_string();
        self.runtime.block_on(async { Observer::open(&self.auth, &address).await?.status().await })
    }

    /// Reads the new events. Fails if a live member has lost its membership, its leadership or its shards.
    fn read_logs(&mut self) -> Result<(), Failure> {
        for (node, event) in self.cluster.events() {
            let address = |key| event.get(key).parse::<Address>().map_err(Failure::running);
            match (self.cluster.nodes[node].record.role(), event.event.as_str()) {
                (_, "DEAD_CONFIRMED") if self.cut_off.contains(&address("dead")?.ip()) => {}
                (_, "DEAD_CONFIRMED") if !self.killed.contains(&address("dead")?) => {
                    return Err(Failure::running(format!("a live member was removed: {}", event.line)));
                }
                (Role::Peer, "LEADERSHIP_ENDED" | "SHARDS_LOST") => {
                    return Err(Failure::running(format!("a live peer lost its work: {}", event.line)));
                }
                (Role::Peer, "DEAD_CONFIRMED") => {
                    let count = self.deaths.get(&node).map_or(0, |(count, _)| *count);
                    self.deaths.insert(node, (count + 1, event));
                }
                (Role::Seed, "REGISTERED") => {
                    let incarnation = Incarnation(event.number("incarnation").unwrap_or_default());
                    let member = MemberId { address: address("peer")?, incarnation };
                    let known = self.admitted.entry(member.address.ip()).or_insert(member);
                    *known = std::cmp::max_by_key(*known, member, |it| it.incarnation);
                    self.joins += 1;
                }
                (Role::Peer, "LEADING") => self.elected = Some((node, event)),
                (Role::Peer, "SHARDS_GRANTED") => _ = self.shard_owners.insert(node),
                (Role::Peer, "LISTENING") => _ = self.dns.insert(node, address("dns")?.socket()),
                _ => {}
            }
        }
        Ok(())
    }

    /// Reads the logs until `is_done` returns `true`. The timeout starts again whenever a member joins.
    pub(super) fn wait(
        &mut self,
        description: &str,
        mut is_done: impl FnMut(&mut Self) -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        loop {
            let joins = self.joins;
            let outcome = poll_within(TIME_MAX, description, || {
                let outcome = self.read_logs().and_then(|()| is_done(self));
                (!matches!(outcome, Ok(false)) || self.joins > joins).then_some(outcome)
            });
            if outcome.map_err(Failure::running)?? {
                return Ok(());
            }
        }
    }

    /// Waits until every complete peer has logged the death of every killed member.
    pub(super) fn wait_for_deaths(&mut self) -> Result<(), Failure> {
        self.wait("the complete peers to confirm the deaths", |fleet| {
            let has_all =
                |peer| fleet.deaths.get(&peer).is_some_and(|(count, _)| *count == fleet.killed.len());
            Ok(fleet.running(Role::Peer).into_iter().all(has_all))
        })
    }

    /// Waits until every light member has its sessions and its commits.
    pub(super) fn wait_until_served(&mut self) -> Result<(), Failure> {
        self.wait("the seeds to serve every member", |fleet| Ok(fleet.progress()?.is_some()))
    }

    fn progress(&mut self) -> Result<Option<coterie_common::Epoch>, Failure> {
        sleep_thread(QUERY_PAUSE);
        let epochs: Result<Vec<_>, Failure> = self.hosts.values_mut().map(Host::progress).collect();
        Ok(epochs?.into_iter().min().flatten())
    }

    /// Waits until all seeds have `members` members and every light member has their view.
    pub(super) fn catch_up(&mut self, members: usize) -> Result<(), Failure> {
        self.wait("every member to receive the seeds' view", |fleet| {
            let reached = fleet.progress()?;
            let statuses: Result<Vec<_>, _> =
                fleet.running(Role::Seed).into_iter().map(|seed| fleet.status(seed)).collect();
            Ok(statuses?
                .iter()
                .all(|status| status.members == members as u64 && reached == Some(status.epoch)))
        })
    }
}
