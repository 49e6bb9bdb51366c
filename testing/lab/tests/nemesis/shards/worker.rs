//! The workers. A Rust worker is a copy of this test program that runs only `worker_process`. `worker.py` does the same
//! in Python.

use std::fs::File;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use coterie::{Candidacy, LocalMember, Shard};
use coterie_common::Address;
use coterie_common::base::clock::time_including_suspend;
use coterie_lab::Lab;
use coterie_local_cluster::NodeProcess;
use coterie_local_cluster::directory::seed_list_path;

use super::SHARDS;
use super::record::Write;
use crate::harness::{command_on, socket_path, test_on};

/// The variables that give a Rust worker its name, its address and the lab's directory.
const NAME: &str = "COTERIE_NEMESIS_WORKER";
const ADDRESS: &str = "COTERIE_NEMESIS_ADDRESS";
const DIRECTORY: &str = "COTERIE_NEMESIS_DIRECTORY";

/// The variable with the own lease of a Rust or Python worker in milliseconds, if it has one.
const LEASE_MS: &str = "COTERIE_NEMESIS_LEASE_MS";

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/nemesis/shards/worker.py");
const PYTHON_CLIENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/python");

/// The time between an owner's check and its write. A pause almost always begins within it.
const WORK_TIME: Duration = Duration::from_millis(20);

/// The interval at which a worker reads the file with its order.
const ORDER_INTERVAL: Duration = Duration::from_millis(50);

/// The API that a worker uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Rust,
    PythonThreads,
    PythonAsyncio,
}

/// The workers of a trial.
pub(super) const KINDS: [Kind; 4] = [Kind::Rust, Kind::Rust, Kind::PythonThreads, Kind::PythonAsyncio];

/// Starts a worker on a host of the lab. Without `own_lease`, its candidacy asks for the seeds' length.
pub(super) fn start(lab: &Lab, host: usize, kind: Kind, own_lease: Option<Duration>) -> NodeProcess {
    start_at(lab, host, kind, own_lease, lab.hosts[host].address)
}

/// Starts a worker that listens at `address`. Its name is always the usual address of its host.
pub(super) fn start_at(
    lab: &Lab,
    host: usize,
    kind: Kind,
    own_lease: Option<Duration>,
    address: Address,
) -> NodeProcess {
    let (name, address, directory) = (lab.hosts[host].address.to_string(), address.to_string(), lab.path());
    let mut command = match kind {
        Kind::Rust => test_on(lab, host, "shards::worker::worker_process"),
        Kind::PythonThreads | Kind::PythonAsyncio => command_on(lab, host, "python3"),
    };
    match kind {
        Kind::Rust => command.env(NAME, &name).env(ADDRESS, &address).env(DIRECTORY, directory),
        Kind::PythonThreads | Kind::PythonAsyncio => command
            .args(["-B", SCRIPT, &format!("{kind:?}"), &name, &address, &SHARDS.to_string()])
            .args([seed_list_path(directory), socket_path(directory)])
            .args([order_path(directory, &name), failure_path(directory, &name)])
            .env("PYTHONPATH", PYTHON_CLIENT),
    };
    command.envs(own_lease.map(|time| (LEASE_MS, time.as_millis().to_string())));
    let output = File::options().create(true).append(true).open(output_path(lab, host)).unwrap();
    NodeProcess::spawn(command.stdout(Stdio::null()).stderr(output)).expect("the worker starts")
}

/// Returns the file with a worker's stderr.
pub(super) fn output_path(lab: &Lab, host: usize) -> PathBuf {
    lab.path().join(format!("{}.stderr", lab.hosts[host].name))
}

/// Returns the file that orders a worker to `drain`, `withdraw` or `leave`. The order lasts until the file is emptied.
pub(super) fn order_path(directory: &Path, name: &str) -> PathBuf {
    directory.join(format!("worker-{name}.order"))
}

/// Returns the file that makes a worker's work fail after each write, for as long as the file exists.
pub(super) fn failure_path(directory: &Path, name: &str) -> PathBuf {
    directory.join(format!("worker-{name}.fails"))
}

/// Returns the time for the fields of a [`Write`].
pub(super) fn now() -> u64 {
    time_including_suspend().as_nanos().try_into().unwrap()
}

/// The main function of a Rust worker. It does nothing in an ordinary run of the tests.
#[test]
fn worker_process() {
    let (Ok(name), Some(directory)) = (std::env::var(NAME), std::env::var_os(DIRECTORY)) else {
        return;
    };
    let worker = Worker { name, address: std::env::var(ADDRESS).unwrap(), directory: directory.into() };
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(worker.run());
}

async fn set_draining(member: &LocalMember, is_draining: bool) {
    // Without a quorum this times out, and the member retries in the background.
    let result = member.set_draining(is_draining).await;
    assert!(matches!(result, Ok(()) | Err(coterie::Error::Unsure(_))), "{result:?}");
}

#[derive(Clone)]
struct Worker {
    name: String,
    address: String,
    directory: PathBuf,
}

impl Worker {
    async fn run(&self) {
        let log = self.directory.join(format!("worker-{}.log", self.name)).display().to_string();
        let join = coterie::join(self.address.clone()).seed_list(seed_list_path(&self.directory));
        let mut join = join.tag("name", &self.name);
        if let Ok(millis) = std::env::var(LEASE_MS) {
            join = join.lease(Duration::from_millis(millis.parse().unwrap()));
        }
        let member = join.log_file(log).timeout(Duration::from_secs(600)).await.expect("the worker joins");
        loop {
            let joined_at = now();
            let mut candidacy = member.shard_group("jobs", SHARDS).join().await.expect("the seeds accept it");
            loop {
                match self.work_until(&mut candidacy, joined_at, |order| !order.is_empty()).await.as_str() {
                    "leave" => return member.leave().await,
                    "withdraw" => break,
                    _ => {}
                }
                set_draining(&member, true).await;
                self.work_until(&mut candidacy, joined_at, str::is_empty).await;
                set_draining(&member, false).await;
            }
            candidacy.withdraw().await.expect("the withdrawal completes");
            self.wait_for_order(str::is_empty).await;
        }
    }

    async fn wait_for_order(&self, is_wanted: fn(&str) -> bool) -> String {
        loop {
            let order = std::fs::read_to_string(order_path(&self.directory, &self.name)).unwrap_or_default();
            if is_wanted(&order) {
                return order;
            }
            tokio::time::sleep(ORDER_INTERVAL).await;
        }
    }

    /// Starts the work on each new shard until the order `is_wanted`, and returns the order.
    async fn work_until(
        &self,
        candidacy: &mut Candidacy,
        joined_at: u64,
        is_wanted: fn(&str) -> bool,
    ) -> String {
        loop {
            tokio::select! {
                order = self.wait_for_order(is_wanted) => return order,
                shard = candidacy.next() => {
                    tokio::spawn(self.clone().work(shard.expect("the candidacy lasts"), joined_at, now()));
                }
            }
        }
    }

    /// Writes until the shard is lost or the work fails, or once more after its release is requested.
    async fn work(self, shard: Shard, joined_at: u64, taken_at: u64) {
        let socket = UnixDatagram::unbound().unwrap();
        loop {
            let (releases, before) = (shard.is_release_requested(), now());
            if !shard.is_owner() {
                return;
            }
            let (after, worker, token) = (now(), self.name.clone(), shard.token());
            let write =
                Write { worker, shard: shard.index(), token, joined_at, taken_at, before, after, releases };
            tokio::time::sleep(WORK_TIME).await;
            socket.send_to(&write.encode(), socket_path(&self.directory)).expect("the store runs");
            if releases || failure_path(&self.directory, &self.name).exists() {
                return;
            }
        }
    }
}
