//! `--http-monitor`, HTTPS and the reloading of their files. The HTTPS tests need `openssl` and `curl`.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use socket2::{Domain, Socket, Type};

use super::check_metrics;
use super::client::{get, http_address, http_request};
use crate::common::{ClusterLogs, DEADLINE, TestCluster, run, unique_ip, wait_until};

/// Binds a port without listening. A node can still bind it, but the kernel gives it to nobody else.
fn reserve_port() -> (Socket, SocketAddr) {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_reuse_address(true).unwrap();
    socket.bind(&SocketAddr::new(unique_ip(), 0).into()).unwrap();
    let address = socket.local_addr().unwrap().as_socket().unwrap();
    (socket, address)
}

/// Restarts the only seed of `cluster` with `options`.
fn restart_seed(cluster: &mut TestCluster, options: &[&str]) {
    cluster.stop(0);
    cluster.cluster.layout.seed_args = options.iter().map(|option| (*option).to_owned()).collect();
    let mark = cluster.mark();
    cluster.start(0);
    cluster.wait_for("the seed to listen", mark, &[0], |_, event| event.event == "LISTENING");
}

#[test]
fn monitor_port_of_secure_cluster_serves_three_paths_without_addresses() {
    let (_reserved, monitor) = reserve_port();
    let mut cluster = TestCluster::form_secure(1, 0);
    restart_seed(&mut cluster, &["--http", "0", "--http-monitor", &monitor.to_string()]);
    cluster
        .cluster
        .layout
        .peer_args
        .extend(["--campaign", "jobs", "--tag", "team=hidden"].map(str::to_owned));
    let peer = cluster.add_peer();
    let member = cluster.address(peer).to_string();
    let api = http_address(&cluster, 0);
    wait_until("the leader in a local scrape", || get(api, "/metrics").2.contains(&member));
    let proxied = http_request(api, "GET /metrics HTTP/1.1\r\nX-Forwarded-For: 10.0.0.9", "").2;
    for metrics in [get(monitor, "/metrics").2, proxied] {
        assert!(metrics.contains("coterie_election_leader{election=\"jobs\"} 1"), "{metrics}");
        assert!(!metrics.contains(&cluster.ip.to_string()) && !metrics.contains("hidden"), "{metrics}");
        check_metrics(&metrics);
    }
    assert_eq!(get(monitor, "/health").2, "ok\n");
    wait_until("the seed to be ready", || get(monitor, "/ready").0 == 200);
    for request in ["GET /", "GET /openapi.json", "GET /v1/members", "GET //v1/members", "POST /v1/leave"] {
        assert_eq!(http_request(monitor, &format!("{request} HTTP/1.1"), "").0, 404, "{request}");
    }
    assert_eq!(http_request(monitor, "POST /ready HTTP/1.1", "").0, 405);
}

#[test]
fn free_monitor_port_is_logged() {
    let options = ["--http-monitor", "0"];
    let mut cluster = TestCluster::prepare(1, 1, &options, &options);
    cluster.start_all();
    for node in [0, 1] {
        let log = cluster.whole_log(node);
        let listening = log.iter().find(|event| event.event == "LISTENING").unwrap();
        assert_eq!(get(listening.get("http_monitor").parse().unwrap(), "/health").2, "ok\n");
    }
}

#[test]
fn unready_peer_hides_its_address_on_the_monitor_port() {
    let (_reserved, monitor) = reserve_port();
    let mut cluster = TestCluster::form_secure(1, 0);
    // The seed is silent, so `/ready` finds no cause in time and falls back to the result of its own check.
    cluster.pause(0);
    cluster.cluster.layout.peer_args.extend(["--http-monitor".to_owned(), monitor.to_string()]);
    let peer = cluster.cluster.add(coterie_common::Role::Peer).unwrap();
    cluster.start(peer);
    cluster.wait_for_all("LISTENING", &[peer]);
    let (status, _, body) = get(monitor, "/ready");
    assert!(status == 503 && !body.contains(&cluster.address(peer).to_string()), "{status} {body}");
    cluster.resume(0);
}

#[test]
fn stalled_clients_are_replaced_and_do_not_block_probes() {
    let (_reserved, monitor) = reserve_port();
    let mut cluster =
        TestCluster::prepare(1, 0, &["--http", "0", "--http-monitor", &monitor.to_string()], &[]);
    cluster.start_all();
    for (at, limit) in [(monitor, 64), (http_address(&cluster, 0), 256)] {
        let stall = |_| {
            let mut stream = TcpStream::connect(at).unwrap();
            stream.write_all(b"GET /hea").unwrap();
            stream
        };
        let mut stalled: Vec<TcpStream> = (0..limit).map(stall).collect();
        assert_eq!(get(at, "/health").0, 200);
        // The probe replaced the oldest connection. If it had waited for the timeout, the second would be closed too.
        wait_until("the oldest connection to close", || !crate::common::is_open(&stalled[0]));
        stalled[1].write_all(b"lth HTTP/1.0\r\n\r\n").unwrap();
        assert!(read_all(&mut stalled[1]).ends_with("ok\n"));
    }
    let mut kept = TcpStream::connect(monitor).unwrap();
    kept.write_all(b"GET /health HTTP/1.1\r\nHost: node\r\nConnection: keep-alive\r\n\r\n").unwrap();
    assert!(read_all(&mut kept).contains("connection: close"));
}

fn read_all(stream: &mut TcpStream) -> String {
    let mut text = String::new();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream.read_to_string(&mut text).unwrap();
    text
}

fn openssl(directory: &Path, arguments: &str) {
    let output = Command::new("openssl").args(arguments.split(' ')).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// The `openssl` commands that write `tls.key` in PKCS #1, SEC1 and PKCS #8.
const KEY_COMMANDS: [&str; 5] = [
    "genrsa -traditional -out tls.key 2048",
    "ecparam -genkey -name prime256v1 -out tls.key",
    "genpkey -algorithm RSA -out tls.key",
    "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384 -out tls.key",
    "genpkey -algorithm ED25519 -out tls.key",
];

/// Files that are mounted and updated as Kubernetes does it with a Secret.
struct Secret(tempfile::TempDir);

impl Secret {
    fn new() -> Self {
        let secret = Secret(tempfile::tempdir().unwrap());
        for name in ["tls.crt", "tls.key", "token"] {
            symlink(format!("..data/{name}"), secret.path(name)).unwrap();
        }
        secret.write("first", KEY_COMMANDS[0]);
        secret.mount("first");
        secret
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Writes a version with its own key and certificate. The token is the version's name.
    fn write(&self, version: &str, key_command: &str) {
        let directory = self.0.path().join(version);
        std::fs::create_dir(&directory).unwrap();
        openssl(&directory, key_command);
        openssl(
            &directory,
            "req -x509 -key tls.key -out tls.crt -subj /CN=node -addext subjectAltName=IP:127.0.0.1",
        );
        std::fs::write(directory.join("token"), format!("{version}\n")).unwrap();
    }

    fn mount(&self, version: &str) {
        symlink(version, self.path("..next")).unwrap();
        std::fs::rename(self.path("..next"), self.path("..data")).unwrap();
    }

    /// Starts a secure cluster whose seed serves HTTPS on all addresses. Returns its loopback address.
    fn serve(&self) -> (TestCluster, SocketAddr) {
        let [cert, key, token] = ["tls.crt", "tls.key", "token"].map(|name| self.path(name));
        let mut cluster = TestCluster::form_secure(1, 0);
        let options =
            ["--http", "0.0.0.0:0", "--http-cert", &cert, "--http-key", &key, "--http-token", &token];
        restart_seed(&mut cluster, &options);
        let at = SocketAddr::from(([127, 0, 0, 1], http_address(&cluster, 0).port()));
        (cluster, at)
    }

    /// Requests `/v1/seeds` and trusts only the certificate of `version`. Returns the status, or `000` if TLS fails.
    fn status(&self, at: SocketAddr, version: &str, token: &str, options: &[&str]) -> String {
        let mut curl = Command::new("curl");
        curl.args(["-s", "--noproxy", "*", "-m", "30", "-o", "/dev/null", "-w", "%{http_code}"])
            .args(options);
        curl.args(["--cacert", &self.path(&format!("{version}/tls.crt")), "--oauth2-bearer", token]);
        String::from_utf8(curl.arg(format!("https://{at}/v1/seeds")).output().unwrap().stdout).unwrap()
    }
}

#[test]
fn https_follows_renewed_files_and_keeps_the_last_valid_ones() {
    let secret = Secret::new();
    let (cluster, at) = secret.serve();
    wait_until("the first certificate", || secret.status(at, "first", "first", &[]) == "200");
    assert_eq!(secret.status(at, "first", "wrong", &[]), "403", "no HTTPS request is local");
    let mut previous = "first".to_owned();
    for (number, key_command) in KEY_COMMANDS.into_iter().enumerate() {
        let version = format!("version-{number}");
        secret.write(&version, key_command);
        secret.mount(&version);
        wait_until(key_command, || secret.status(at, &version, &version, &["--tlsv1.3"]) == "200");
        assert_eq!(secret.status(at, &version, &version, &["--tls-max", "1.2"]), "200", "{key_command}");
        assert_eq!(secret.status(at, &version, &previous, &[]), "403");
        previous = version;
    }
    secret.write("bad", KEY_COMMANDS[1]);
    std::fs::copy(secret.path("first/tls.key"), secret.path("bad/tls.key")).unwrap();
    std::fs::write(secret.path("bad/token"), "").unwrap();
    secret.mount("bad");
    for warning in ["the key does not match", "the file is empty"] {
        wait_until(warning, || cluster.stderr().contains(warning));
    }
    assert_eq!(secret.status(at, &previous, &previous, &[]), "200");
}

#[test]
fn https_port_rejects_plain_http_and_ends_stalled_handshakes() {
    let secret = Secret::new();
    let (_cluster, at) = secret.serve();
    let mut stalled = TcpStream::connect(at).unwrap();
    stalled.write_all(&[0x16, 3, 1]).unwrap();
    let (status, _, body) = get(at, "/health");
    assert!(status == 400 && body.contains("use an https:// URL"), "{status} {body}");
    wait_until("an answer", || secret.status(at, "first", "first", &[]) == "200");
    assert_eq!(read_all(&mut stalled), "");
}

#[test]
fn invalid_https_files_are_reported_at_startup() {
    let secret = Secret::new();
    secret.write("other", KEY_COMMANDS[1]);
    openssl(secret.0.path(), "pkey -in tls.key -aes256 -passout pass:secret -out encrypted.key");
    openssl(secret.0.path(), "genrsa -out short.key 1024");
    let (_reserved, seed) = reserve_port();
    std::fs::write(secret.path("config.csv"), format!("{},{}\n", seed.ip(), seed.port())).unwrap();
    for (cert, key, error) in [
        ("missing", "tls.key", "missing: No such file"),
        ("tls.key", "tls.key", "tls.key: no complete PEM certificate"),
        ("tls.crt", "encrypted.key", "encrypted.key: no unencrypted PEM private key"),
        ("tls.crt", "short.key", "short.key: unsupported key"),
        ("tls.crt", "other/tls.key", "tls.key: the key does not match"),
    ] {
        let [config, data, cert, key] = ["config.csv", "data", cert, key].map(|name| secret.path(name));
        let node =
            ["seed", &seed.to_string(), "--config", &config, "--data-dir", &data, "--log-file", "none"];
        let output = run(&[&node[..], &["--http", "0", "--http-cert", &cert, "--http-key", &key]].concat());
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && stderr.contains(error), "{error}: {output:?}");
    }
}
