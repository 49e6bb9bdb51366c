//! Upgrades a running cluster of the previous release under load, with a snapshot sent in each direction and one rollback.
//!
//! The load changes tags and health, and hands a leadership over. Every peer owns shards and has an instance. One more
//! peer serves Consul's API and DNS, exchanges broadcasts, and is upgraded with its registrations file and taken back.
//! An operator drains one peer before the upgrade, and ends that drain after it. The seeds keep their history.
//! A cluster without leases first gets them, as the manual says. `leases` has the upgrade that omits that step.
//! A Python member stays through the upgrade too. It needs `python3`, and the package built in `clients/python`.
//!
//! The tests need the release's `coterie` program in `COTERIE_PROGRAM_64252871`. `.ci/full upgrade` builds it and runs them.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod features;
mod integrations;
mod leases;
mod old_cluster;
mod old_package;
mod operators;
mod python;
mod raft;

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use coterie::{LocalMember, ServiceInstance, Tags, View};
use coterie_common::net::platform::private_file;
use coterie_common::{Address, Version};
use coterie_local_cluster::Layout;
use coterie_test_support as common;
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::common::http::{get, http_address};
use crate::common::{ClusterLogs, DEADLINE, TestCluster, became_true, command, unique_ip, wait_until};
use crate::features::{HEALTH_FILE, SHARDS, Turns};
use crate::leases::PlainPeer;
use crate::python::PythonMember;
use crate::raft::{old_and_new_programs, snapshots_installed};

/// A seed takes a snapshot every 5,000 entries and keeps at most 1,256 entries before it. A seed that misses this many
/// can therefore catch up only from a snapshot.
const ENTRIES_FOR_SNAPSHOT: u64 = 6_500;

/// Long timeouts for loaded, unoptimized nodes.
const TIMEOUTS: [&str; 2] = ["--failure-timeout", "4s"];

/// The token of the nodes' HTTP ports, and the option that names its file.
const HTTP_TOKEN: &str = "the-secret-of-the-nodes";
const HTTP_TOKEN_OPTION: &str = "--http-token=http.secret";

/// The number of library members that change their tags without pause.
const WRITERS: usize = 12;

/// The previous release, by the name of its directory in `released`.
const RELEASE: &str = "64252871";

/// The members of a view by address, each with its incarnation and tags.
type Members = BTreeMap<String, (u64, Tags)>;

/// The view of each epoch, from whichever node showed it first.
#[derive(Clone, Default)]
struct Views(Arc<Mutex<BTreeMap<u64, Members>>>);

impl Views {
    fn record(&self, epoch: u64, members: &Members) {
        let mut views = self.0.lock().unwrap();
        assert_eq!(
            views.entry(epoch).or_insert_with(|| members.clone()),
            members,
            "epoch {epoch} has two views"
        );
    }

    fn record_view(&self, view: &View) {
        let members =
            view.members().map(|it| (it.id.address.to_string(), (it.id.incarnation.0, it.tags.clone())));
        self.record(view.epoch.0, &members.collect());
    }

    /// Records the answer to `GET /v1/view`, and returns its epoch.
    fn record_json(&self, view: &Value) -> u64 {
        let member = |it: &Value| {
            let tags = serde_json::from_value(it["tags"].clone()).unwrap();
            (it["address"].as_str().unwrap().to_owned(), (it["incarnation"].as_u64().unwrap(), tags))
        };
        let epoch = view["epoch"].as_u64().unwrap();
        self.record(epoch, &view["members"].as_array().unwrap().iter().map(member).collect());
        epoch
    }
}

/// A cluster whose nodes run either release, with library members as its load.
struct Mixed {
    cluster: TestCluster,
    old: PathBuf,
    new: PathBuf,
    /// The seeds' lease, or zero while they grant none.
    lease: Duration,
    runtime: Runtime,
    writers: Vec<LocalMember>,
    /// The writers change their tags while this is above `written`.
    wanted: Arc<AtomicU64>,
    written: Arc<AtomicU64>,
    views: Views,
    /// The health that each writer last gave its service `api`, by address.
    health: Arc<Mutex<BTreeMap<String, bool>>>,
    turns: Arc<Mutex<Turns>>,
    /// The owner of each shard of the peers' group at the last check.
    owners: Vec<Value>,
    /// The peer that serves Consul's API and DNS.
    agent: Option<usize>,
    python: Vec<PythonMember>,
    /// The peer that an operator has drained.
    drained: Option<usize>,
}

impl Mixed {
    fn start(secure: bool) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let [old, new] = old_and_new_programs(directory.path());
        let check =
            format!("--health-check=db=cmd:test -e '{}'", directory.path().join(HEALTH_FILE).display());
        let features: &[&str] =
            &["--service=web:80,db:5432", &check, "--health-interval=300ms", "--campaign=scheduler"];
        let group = format!("--shard-group=work:{SHARDS}");
        let records: &[&str] = &[&group, "--service=queue:5672,id=q,tag=blue"];
        let leases: &[&str] = if secure { &["--lease", "5s"] } else { &[] };
        private_file(&directory.path().join("http.secret"))
            .unwrap()
            .write_all(HTTP_TOKEN.as_bytes())
            .unwrap();
        let layout = Layout {
            ip: unique_ip(),
            seed_args: node_args(&[&[HTTP_TOKEN_OPTION], leases].concat()),
            peer_args: node_args(
                &[&[HTTP_TOKEN_OPTION, "--messages", "0", "--log-events", "all"], features, records].concat(),
            ),
            program: old.clone(),
            secure,
            ..Layout::for_current_exe(3, 3).unwrap()
        };
        let mut cluster = TestCluster::from_layout(directory, layout);
        cluster.start_all();
        let runtime = Runtime::new().unwrap();
        let (wanted, written, views, health, turns) = Default::default();
        let mut mixed = Mixed {
            cluster,
            old,
            new,
            lease: Duration::from_secs(if secure { 5 } else { 0 }),
            runtime,
            writers: Vec::new(),
            wanted,
            written,
            views,
            health,
            turns,
            owners: Vec::new(),
            agent: None,
            python: Vec::new(),
            drained: None,
        };
        mixed.add_agent();
        (0..WRITERS).for_each(|_| mixed.add_writer());
        mixed.start_turns();
        mixed
    }

    fn add_writer(&mut self) {
        let mut join = coterie::join(format!("{}:0", self.cluster.ip))
            .seed_list(self.cluster.path().join("config.csv"))
            .failure_timeout(humantime::parse_duration(TIMEOUTS[1]).unwrap())
            .timeout(DEADLINE);
        if let Ok(token) = std::fs::read_to_string(self.cluster.path().join("join.token")) {
            join = join.token(token.trim());
        }
        let member = self.runtime.block_on(async { join.await }).unwrap();
        self.writers.push(member.clone());
        let wanted = Arc::clone(&self.wanted);
        let written = Arc::clone(&self.written);
        let views = self.views.clone();
        let health = Arc::clone(&self.health);
        let instance = |is_healthy: bool| ServiceInstance::new("api", 8_080).with_health(is_healthy.into());
        self.runtime.block_on(member.register(instance(true))).unwrap();
        health.lock().unwrap().insert(member.address().to_string(), true);
        self.runtime.spawn(async move {
            for round in 0..u64::MAX {
                if written.load(Ordering::Relaxed) >= wanted.load(Ordering::Relaxed) {
                    tokio::time::sleep(common::POLL_INTERVAL).await;
                } else if round % 2 == 1 {
                    let address = member.address().to_string();
                    let is_healthy =
                        *health.lock().unwrap().entry(address).and_modify(|it| *it = !*it).or_default();
                    // After a timeout, the member keeps sending the change.
                    if member.register(instance(is_healthy)).await.is_ok() {
                        written.fetch_add(1, Ordering::Relaxed);
                    }
                } else if member.set_tags([("round", round.to_string())]).await.is_ok() {
                    written.fetch_add(1, Ordering::Relaxed);
                    views.record_view(&member.view());
                }
            }
        });
    }

    /// Waits until the writers have committed `entries` more changes. They go on writing afterwards.
    fn write(&mut self, entries: u64) {
        self.wanted.store(u64::MAX, Ordering::Relaxed);
        let goal = self.written.load(Ordering::Relaxed) + entries;
        while self.written.load(Ordering::Relaxed) < goal {
            let before = self.written.load(Ordering::Relaxed);
            wait_until("the load to make progress", || self.written.load(Ordering::Relaxed) >= before + 50);
            self.read_views();
        }
    }

    fn running(&mut self) -> Vec<usize> {
        (0..self.cluster.cluster.nodes.len()).filter(|node| self.cluster.cluster.is_alive(*node)).collect()
    }

    /// Returns the addresses of the peers that are running and not drained, in order.
    fn serving_peers(&mut self) -> Vec<Address> {
        let running = self.running();
        let peers = self.cluster.peers().into_iter();
        let serving = peers.filter(|peer| running.contains(peer) && self.drained != Some(*peer));
        let mut addresses: Vec<_> = serving.map(|peer| self.cluster.address(peer)).collect();
        addresses.sort();
        addresses
    }

    /// Records the view of every running node. Returns their epochs, with `None` for a node that serves none yet.
    fn read_views(&mut self) -> Vec<Option<u64>> {
        let running = self.running();
        let epoch = |node| match get(http_address(&self.cluster, node), "/v1/view") {
            (200, _, body) => Some(self.views.record_json(&serde_json::from_str(&body).unwrap())),
            _ => None,
        };
        running.into_iter().map(epoch).collect()
    }

    /// Pauses the load, and waits until every node and every writer has the same view.
    fn wait_for_agreement(&mut self) {
        self.wanted.store(0, Ordering::Relaxed);
        wait_until("every node to reach the same epoch", || {
            let mut epochs = self.read_views();
            for writer in &self.writers {
                self.views.record_view(&writer.view());
                epochs.push(Some(writer.view().epoch.0));
            }
            epochs.iter().all(|epoch| epoch.is_some() && *epoch == epochs[0])
        });
        self.wait_for_services_and_leader();
        self.check_health();
        self.check_elections();
        self.check_shards_and_instances();
        if let Some(agent) = self.agent {
            self.wait_for_first_registrations(agent);
        }
        self.wait_for_leases();
        self.check_python_members();
        self.write(1);
    }

    /// Waits until every running node lists each serving peer as an instance, and names the same one as the leader.
    fn wait_for_services_and_leader(&mut self) -> Value {
        let running = self.running();
        let peers: Vec<Value> =
            self.serving_peers().iter().map(|address| address.to_string().into()).collect();
        let read = |node: &usize, path| {
            serde_json::from_str::<Value>(&get(http_address(&self.cluster, *node), path).2).unwrap()
        };
        let mut leader = Value::Null;
        wait_until("the same instances and leader at every node", || {
            leader = read(&running[0], "/v1/elections/scheduler")["leader"].take();
            let agrees = |node| {
                let service = read(node, "/v1/services/web?available=true");
                let members = service["instances"].as_array().into_iter().flatten().map(|it| &it["member"]);
                members.eq(&peers) && read(node, "/v1/elections/scheduler")["leader"] == leader
            };
            peers.contains(&leader["address"]) && running.iter().all(agrees)
        });
        leader
    }

    /// Stops a seed until the others have purged the entries that it lacks, and starts it with `program`.
    fn catch_up_by_snapshot(&mut self, seed: usize, program: &Path) {
        assert_eq!(self.cluster.stop(seed), Some(0));
        let before = snapshots_installed(&self.cluster, seed);
        self.write(ENTRIES_FOR_SNAPSHOT);
        start_seed(&mut self.cluster, seed, program);
        wait_until("the seed to install a snapshot", || snapshots_installed(&self.cluster, seed) > before);
        self.wait_for_agreement();
    }

    fn restart_seed(&mut self, seed: usize, program: &Path) {
        assert_eq!(self.cluster.stop(seed), Some(0));
        start_seed(&mut self.cluster, seed, program);
        self.write(100);
    }

    fn add_peer(&mut self, program: &Path) -> usize {
        self.cluster.cluster.layout.program = program.into();
        self.cluster.add_peer()
    }

    fn upgrade(&self) -> Output {
        command().arg("upgrade").current_dir(self.cluster.path()).output().unwrap()
    }
}

/// Returns the options of every node, followed by `own`.
fn node_args(own: &[&str]) -> Vec<String> {
    [&["--http", "0"], &TIMEOUTS[..], own].concat().into_iter().map(String::from).collect()
}

/// Starts a stopped seed with `program`, and waits until it is ready.
fn start_seed(cluster: &mut TestCluster, seed: usize, program: &Path) {
    let mark = cluster.mark();
    cluster.cluster.layout.program = program.into();
    cluster.start(seed);
    cluster.wait_for("the seed to listen", mark, &[seed], |_, event| event.event == "LISTENING");
    let http = http_address(cluster, seed);
    let is_ready = became_true(|| get(http, "/ready").0 == 200);
    assert!(is_ready, "seed {seed} is not ready: {}\n{}", get(http, "/ready").2, cluster.stderr());
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat()).into_owned()
}

fn upgrade_under_load(secure: bool) {
    let mut mixed = Mixed::start(secure);
    if !secure {
        mixed.enable_leases();
    }
    let start = mixed.cluster.mark();
    mixed.drain_as_operator();
    // A loaded leader may lose the short lease of the secure cluster. Nothing may end a leadership with the manual's lease.
    let leader = (!secure).then(|| mixed.wait_for_services_and_leader());
    let ids: Vec<_> = mixed.writers.iter().map(LocalMember::id).collect();
    let (old, new) = (mixed.old.clone(), mixed.new.clone());
    mixed.check_shards_and_instances();
    mixed.add_first_python_member();
    let mut plain = PlainPeer::start(&mixed);
    let history = mixed.cluster_events(0);

    // Both other seeds are old, so an old seed sends the snapshot.
    mixed.catch_up_by_snapshot(0, &new);
    mixed.add_peer(&new);
    mixed.restart_seed(1, &new);
    let refused = mixed.upgrade();
    assert!(!refused.status.success(), "{refused:?}");
    assert!(text(&refused).contains(&mixed.cluster.address(2).to_string()), "{refused:?}");

    // Both other seeds are new, so a new seed sends the snapshot.
    mixed.catch_up_by_snapshot(2, &old);

    // The old program opens the log and the snapshot that the new one wrote.
    mixed.restart_seed(0, &old);
    mixed.wait_for_agreement();
    if let Some(agent) = mixed.agent {
        mixed.check_broadcasts(agent);
    }
    let old_seed = mixed.cluster.address(0).to_string();
    for (overview, expected) in [("status", "3 of 3 voters"), ("top", "3 of 3 seeds answer")] {
        let show =
            || command().args([overview, "--seed", &old_seed]).current_dir(mixed.cluster.path()).output();
        wait_until(expected, || text(&show().unwrap()).contains(expected));
    }
    mixed.restart_seed(0, &new);
    mixed.restart_seed(2, &new);
    mixed.wait_for_agreement();
    mixed.check_old_commands();

    let old_peer = mixed.cluster.peers()[0];
    let mut upgraded = None;
    wait_until("the upgrade", || upgraded.insert(mixed.upgrade()).status.success());
    let upgraded = text(&upgraded.unwrap());
    assert!(upgraded.contains(&mixed.cluster.address(old_peer).to_string()), "{upgraded}");
    let versions = [Version::OLDEST, Version::LATEST].map(|version| version.to_string());
    mixed.cluster.wait_for("the new version", 0, &[0, 1, 2], |_, event| {
        event.event == "UPGRADED" && [event.get("from"), event.get("to")] == versions
    });
    // The new command changes an old peer.
    let address = mixed.cluster.address(old_peer).to_string();
    // With `--resign`, the drain would end the leadership that must outlast the upgrade.
    for (options, outcome) in [(&[][..], "is draining"), (&["--undo"], "is not draining")] {
        let drain =
            command().args(["drain", &address]).args(options).current_dir(mixed.cluster.path()).output();
        assert!(text(drain.as_ref().unwrap()).contains(outcome), "{drain:?}");
    }
    let late_peer = mixed.add_peer(&old);
    mixed.add_python_member("a-late");
    mixed.wait_for_agreement();

    mixed.check_new_work_starts();
    mixed.check_history_continues(&history);

    // The old program refuses the store, and leaves it usable.
    assert_eq!(mixed.cluster.stop(1), Some(0));
    mixed.cluster.cluster.layout.program = old;
    mixed.cluster.start(1);
    wait_until("the old program to exit", || !mixed.cluster.cluster.is_alive(1));
    assert!(mixed.cluster.stderr().contains("format"), "{}", mixed.cluster.stderr());
    start_seed(&mut mixed.cluster, 1, &new);
    mixed.wait_for_agreement();

    mixed.cluster.poll_logs();
    let is_removal = |event: &str| matches!(event, "DEAD_CONFIRMED" | "LEFT" | "DECLARED_DEAD");
    let removals: Vec<_> = mixed.cluster.seen.iter().filter(|(_, event)| is_removal(&event.event)).collect();
    assert!(removals.is_empty(), "{removals:?}");
    assert_eq!(mixed.writers.iter().map(LocalMember::id).collect::<Vec<_>>(), ids);
    if let Some(leader) = leader {
        assert_eq!(mixed.wait_for_services_and_leader(), leader);
        let lost = mixed.cluster.seen[start..].iter().find(|(_, event)| event.event == "SHARDS_LOST");
        assert!(lost.is_none(), "{lost:?}");
    }

    if let Some(agent) = mixed.agent {
        mixed.check_broadcasts(agent);
        mixed.upgrade_agent(agent);
    }
    mixed.end_drain_as_operator();

    assert_eq!(plain.lease(&mixed), Some(mixed.lease), "the upgrade makes every member a holder");
    plain.restart(&mixed);
    mixed.check_successors_wait_for_killed_holders([old_peer, late_peer]);
    mixed.wait_for_agreement();
    assert_eq!(plain.lease(&mixed), None);
    check_waiting_campaign_takes_over(&mut mixed);
}

/// Checks that a campaign that waited during the upgrade takes over with a higher token.
fn check_waiting_campaign_takes_over(mixed: &mut Mixed) {
    let before = mixed.wait_for_services_and_leader();
    let is_leader = |peer: &usize| before["address"] == mixed.cluster.address(*peer).to_string();
    let leader = mixed.cluster.peers().into_iter().find(is_leader).unwrap();
    mixed.cluster.kill(leader);
    let after = mixed.wait_for_services_and_leader();
    assert!(after["token"].as_u64().unwrap() > before["token"].as_u64().unwrap(), "{before} {after}");
    mixed.check_elections();
}

#[test]
fn insecure_cluster_gets_leases_and_upgrades_without_removals() {
    upgrade_under_load(false);
}

#[test]
fn secure_cluster_with_leases_upgrades_without_removals() {
    upgrade_under_load(true);
}
