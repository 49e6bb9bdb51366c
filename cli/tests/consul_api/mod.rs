//! The port of `--consul` and its read routes. Real clients and the comparison with Consul are in `.ci/full`.

mod access;
mod blocking;
mod outages;
mod reads;

use std::io::Read;
use std::net::{SocketAddr, TcpStream};

use coterie_common::net::ports;
use serde_json::Value;

use crate::common::http::{get, login, send};
use crate::common::{LONG_TIMEOUTS, TestCluster, wait_until};

/// The options of every node. There is no `--http`.
const PORTS: &str = "--consul 0 --http-monitor 0";

/// Starts `seeds` seeds, and waits until the first one has a view.
fn form(seeds: usize) -> TestCluster {
    let cluster = TestCluster::form_seeds(seeds, &format!("{PORTS} {}", LONG_TIMEOUTS.join(" ")));
    wait_for_view(port(&cluster, 0));
    cluster
}

/// Adds a peer with the seeds' timeouts and further `options`, and waits until it has a view.
fn add_peer(cluster: &mut TestCluster, options: &str) -> usize {
    let has_long_timeouts = cluster.cluster.layout.seed_args.iter().any(|it| it == LONG_TIMEOUTS[0]);
    let timeouts = if has_long_timeouts { LONG_TIMEOUTS.join(" ") } else { String::new() };
    let options = format!("--messages 0 {PORTS} {timeouts} {options}");
    cluster.cluster.layout.peer_args = options.split_whitespace().map(str::to_owned).collect();
    let peer = cluster.add_peer();
    wait_for_view(port(cluster, peer));
    peer
}

/// Returns an address for a peer that the cluster does not manage.
fn free_address(cluster: &TestCluster) -> String {
    ports::free(cluster.ip, 1).unwrap()[0].to_string()
}

fn port(cluster: &TestCluster, node: usize) -> SocketAddr {
    cluster.server_address(node, "consul")
}

fn wait_for_view(at: SocketAddr) {
    wait_until("a view", || get(at, "/v1/catalog/nodes").0 == 200);
}

/// A response.
#[derive(Debug)]
struct Answer {
    status: u16,
    /// The status line and the headers, in lower case.
    head: String,
    body: String,
}

impl Answer {
    fn header(&self, name: &str) -> &str {
        let value = self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        value.unwrap_or_else(|| panic!("no header {name}: {self:?}"))
    }

    fn index(&self) -> u64 {
        self.header("x-consul-index").parse().unwrap()
    }

    fn json(&self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        serde_json::from_str(&self.body).unwrap()
    }

    /// Returns the text at the JSON pointer `field` in each item of the list.
    fn column(&self, field: &str) -> Vec<String> {
        let text = |item: &Value| item.pointer(field).unwrap().as_str().unwrap().to_owned();
        self.json().as_array().unwrap().iter().map(text).collect()
    }
}

/// Sends a read of `/v1/ROUTE`, and returns its connection.
fn begin(at: SocketAddr, route: &str) -> TcpStream {
    send(at, &format!("GET /v1/{route} HTTP/1.1\r\nConnection: close{}", login(at)), "")
}

fn finish(mut connection: TcpStream) -> Answer {
    let mut text = String::new();
    connection.read_to_string(&mut text).unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    Answer { status, head: head.to_lowercase(), body: body.to_owned() }
}

fn read(at: SocketAddr, route: &str) -> Answer {
    finish(begin(at, route))
}

/// Waits until `route` lists `count` items, and returns that answer.
fn wait_for_items(at: SocketAddr, route: &str, count: usize) -> Answer {
    let mut answer = None;
    wait_until(&format!("{count} items in {route}"), || {
        let answer = answer.insert(read(at, route));
        answer.status == 200 && answer.json().as_array().unwrap().len() == count
    });
    answer.unwrap()
}

/// Returns the value of the metric `coterie_consul_NAME`.
fn metric(cluster: &TestCluster, node: usize, name: &str) -> usize {
    let metrics = get(cluster.server_address(node, "http_monitor"), "/metrics").2;
    let start = format!("coterie_consul_{name} ");
    metrics.lines().find_map(|line| line.strip_prefix(&start)).unwrap().parse().unwrap()
}

fn wait_for_queries(cluster: &TestCluster, node: usize, count: usize) {
    wait_until(&format!("{count} blocking queries"), || metric(cluster, node, "blocking_queries") == count);
}
