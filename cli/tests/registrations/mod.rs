//! Programs register instances at a peer over HTTP. Another member observes the catalog.

mod attached;
#[cfg(feature = "consul")]
mod consul;
#[cfg(all(unix, feature = "consul"))]
mod directory;
mod file;
mod outages;
mod routes;

use std::net::SocketAddr;

use coterie::LocalMember;
use coterie_common::net::ports::free;
use coterie_common::{Endpoint, Health};
use coterie_local_cluster::directory::seed_list_path;
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};

use crate::common::http::{http_address, http_request};
use crate::common::{ClusterLogs, LONG_TIMEOUTS, TestCluster, became_true};

/// The index of the peer that takes the registrations. The only seed has index 0.
const PEER: usize = 1;

/// A seed, a peer, and a member that reads the catalog.
struct Fixture {
    reader: LocalMember,
    _runtime: Runtime,
    cluster: TestCluster,
}

impl Fixture {
    fn start(seed_args: &[&str], peer_args: &[&str]) -> Self {
        let seed_args = [&["--http", "0"], &LONG_TIMEOUTS[..], seed_args].concat();
        let peer_args = [&["--http", "0", "--messages", "0"], &LONG_TIMEOUTS[..], peer_args].concat();
        let mut cluster = TestCluster::prepare(1, 1, &seed_args, &peer_args);
        cluster.start_all();
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let address = free(cluster.ip, 1).unwrap()[0].to_string();
        let join = coterie::join(address).seed_list(seed_list_path(cluster.path()));
        Fixture { reader: runtime.block_on(join.into_future()).unwrap(), _runtime: runtime, cluster }
    }

    fn http(&self) -> SocketAddr {
        http_address(&self.cluster, PEER)
    }

    /// Starts the stopped peer, and waits until it has joined.
    fn start_peer(&mut self) {
        let mark = self.cluster.mark();
        self.cluster.start(PEER);
        self.cluster.wait_for("the join", mark, &[PEER], |_, event| event.event == "JOINED");
    }

    fn endpoints(&self) -> Vec<Endpoint> {
        self.reader.catalog().endpoints("web").to_vec()
    }

    /// Waits until the catalog has exactly these instances of `web`, each as `ID HEALTH`, with `draining` if it is.
    #[track_caller]
    fn wait_for(&self, expected: &[&str]) {
        let describe = |it: &Endpoint| {
            format!(
                "{} {}{}",
                it.instance.id,
                it.instance.health,
                if it.is_draining() { " draining" } else { "" }
            )
        };
        let found = || self.endpoints().iter().map(describe).collect::<Vec<_>>();
        assert!(became_true(|| found() == expected), "{:?} instead of {expected:?}", found());
    }

    /// Returns how many records of instances the seed has committed.
    fn commits(&self) -> usize {
        self.cluster.whole_log(0).iter().filter(|event| event.event == "INSTANCES").count()
    }

    /// Reports the health of an instance that has one TTL check.
    #[track_caller]
    fn report(&self, id: &str, health: Health) {
        let body = format!(r#"{{"health": "{health}"}}"#);
        expect(self.http(), &format!("PUT /v1/registrations/{id}/health"), &body, 204, "");
    }
}

/// Sends `request`, and asserts the status and a part of the body.
#[track_caller]
fn expect(at: SocketAddr, request: &str, body: &str, status: u16, text: &str) {
    let (found, _, answer) = http_request(at, &format!("{request} HTTP/1.1"), body);
    assert!(found == status && answer.contains(text), "{request} {body}: {found} {answer}");
}

#[track_caller]
pub(crate) fn register(at: SocketAddr, id: &str, definition: &Value) {
    expect(at, &format!("PUT /v1/registrations/{id}"), &definition.to_string(), 204, "");
}
