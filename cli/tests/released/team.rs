//! The cluster on which the guards observe scopes, registrations, shard groups and Consul's API.

use std::net::SocketAddr;
use std::process::Output;

use coterie_common::net::key_file::{SEED_KEY_FILE, key_file_of};
use coterie_local_cluster::Layout;

use crate::common::http::{http_address, http_request};
use crate::common::{ClusterLogs, LONG_TIMEOUTS, TestCluster, command, program, unique_ip};

pub(super) const SEED: usize = 0;
pub(super) const PEER: usize = 1;
pub(super) const WRITE_TOKEN: &str = "write-0123456789abcdef";
pub(super) const READ_TOKEN: &str = "read-0123456789abcdef";

// The recorded answers depend on the scope and on the peer's options.
const SCOPE: &str = "--reusable --name team-a --service web --service db --election scheduler --election backup \
    --shard-group jobs --shard-group mail --tag team=a --allow-tag name --allow-address *.invalid --quota members=7";
const PEER_OPTIONS: &str =
    "--messages=0 --tag=name=one --service=web:80 --campaign=scheduler --shard-group=jobs:2";
const FILE_OPTIONS: &str =
    "--services-dir=services --enable-script-checks --registrations-file=registrations.json";

/// Starts a secure cluster of one seed and one peer with a scoped token. Waits until the peer leads and owns shards.
pub(super) fn start() -> TestCluster {
    start_with(SCOPE, PEER_OPTIONS)
}

/// Like [`start`], with a registrations file and the empty directory `services`. The peer may also offer `my*`.
pub(super) fn start_with_files() -> TestCluster {
    start_with(&wider_scope(), &format!("{PEER_OPTIONS} {FILE_OPTIONS}"))
}

/// Like [`start_with_files`]. The peer also has a pause tolerance, and accepts `coterie tag`.
pub(super) fn start_for_operators() -> TestCluster {
    start_with(
        &wider_scope(),
        &format!("{PEER_OPTIONS} {FILE_OPTIONS} --pause-tolerance=6s --accept-tag-changes"),
    )
}

/// Returns the scope of [`start_with_files`].
pub(super) fn wider_scope() -> String {
    format!("{SCOPE} --service my*")
}

fn start_with(scope: &str, peer_options: &str) -> TestCluster {
    let files = tempfile::tempdir().unwrap();
    let layout = Layout::for_current_exe(1, 1).unwrap();
    let layout = Layout { ip: unique_ip(), program: program(), secure: true, ..layout };
    let mut cluster = TestCluster::from_layout(files, layout);
    let mut shared: Vec<String> =
        ["--http=0", "--consul=0"].into_iter().chain(LONG_TIMEOUTS).map(str::to_owned).collect();
    shared.extend(cfg!(feature = "dns").then(|| "--dns=0".to_owned()));
    for (option, token) in [("http-token", WRITE_TOKEN), ("http-read-token", READ_TOKEN)] {
        let file = cluster.path().join(option);
        std::fs::write(&file, token).unwrap();
        shared.push(format!("--{option}={}", file.display()));
    }
    let with_shared = |options: &str| options.split(' ').map(str::to_owned).chain(shared.clone()).collect();
    cluster.cluster.layout.seed_args = with_shared("--admit=open");
    cluster.cluster.layout.peer_args = with_shared(peer_options);

    std::fs::create_dir(cluster.path().join("services")).unwrap();
    replace_token(&cluster, scope);
    cluster.start_all();
    cluster.wait_for_all("LEADING", &[PEER]);
    cluster.wait_for_all("SHARDS_GRANTED", &[PEER]);
    cluster
}

/// Returns the name of the seed's key file.
pub(super) fn key_file(cluster: &TestCluster) -> String {
    key_file_of(SEED_KEY_FILE, &cluster.ip.to_string(), cluster.address(SEED).port()).display().to_string()
}

/// Signs a join token with the options `scope`, and puts it into the peer's token file.
pub(super) fn replace_token(cluster: &TestCluster, scope: &str) {
    let signed = run(cluster, &format!("token --key-file {} --to new.token {scope}", key_file(cluster)));
    assert!(signed.status.success(), "{signed:?}");
    std::fs::rename(cluster.path().join("new.token"), cluster.path().join("join.token")).unwrap();
}

/// Runs a command in the cluster's directory. Spaces separate the `arguments`.
pub(super) fn run(cluster: &TestCluster, arguments: &str) -> Output {
    command().args(arguments.split(' ')).current_dir(cluster.path()).output().unwrap()
}

/// Returns the header that allows writes, after a line break.
pub(super) fn authorization() -> String {
    format!("\r\nAuthorization: Bearer {WRITE_TOKEN}")
}

/// Sends a request such as `PUT /v1/drain` with that header. Returns the status, the head and the body.
pub(super) fn request(server: SocketAddr, request: &str, body: &str) -> (u16, String, String) {
    http_request(server, &format!("{request} HTTP/1.1{}", authorization()), body)
}

/// Sends a request to the peer's HTTP API, and checks the status.
#[track_caller]
pub(super) fn write(cluster: &TestCluster, head: &str, body: &str, status: u16) {
    let (found, _, answer) = request(http_address(cluster, PEER), head, body);
    assert_eq!(found, status, "{head}: {answer}");
}
