//! HTTPS and the reloading of its files, with `openssl` and `curl`.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Stdio;

use coterie_common::net::ports;
use coterie_local_cluster::NodeProcess;
use serde_json::json;

use crate::backend::Backend;
use crate::common::http::{get, http_address, http_request, json};
use crate::common::{ClusterLogs, DEADLINE, LONG_TIMEOUTS, TestCluster, command, run, unique_ip, wait_until};
use crate::tool;

fn openssl(directory: &Path, arguments: &str) {
    let output = tool("openssl").args(arguments.split(' ')).current_dir(directory).output().unwrap();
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
        cluster.restart_seed(&options);
        let at = SocketAddr::from(([127, 0, 0, 1], http_address(&cluster, 0).port()));
        (cluster, at)
    }

    /// Requests `/v1/seeds` and trusts only the certificate of `version`. Returns the status, or `000` if TLS fails.
    fn status(&self, at: SocketAddr, version: &str, token: &str, options: &[&str]) -> String {
        let mut curl = tool("curl");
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
    stalled.set_read_timeout(Some(DEADLINE)).unwrap();
    assert_eq!(stalled.read(&mut [0]).unwrap(), 0);
}

#[cfg(feature = "consul")]
#[test]
fn consul_port_serves_https_without_the_http_port() {
    let secret = Secret::new();
    let [cert, key, token] = ["tls.crt", "tls.key", "token"].map(|name| secret.path(name));
    let mut cluster = TestCluster::form_secure(1, 0);
    cluster.restart_seed(&[
        "--consul",
        "0",
        "--http-cert",
        &cert,
        "--http-key",
        &key,
        "--http-token",
        &token,
    ]);
    let at = cluster.server_address(0, "consul");
    let status = |token: &str| {
        let mut curl = tool("curl");
        curl.args([
            "-s",
            "--noproxy",
            "*",
            "-m",
            "30",
            "-o",
            "/dev/null",
            "-w",
            "%{http_code}",
            "--cacert",
            &cert,
        ]);
        curl.args(["-H", &format!("X-Consul-Token: {token}"), &format!("https://{at}/v1/catalog/services")]);
        String::from_utf8(curl.output().unwrap().stdout).unwrap()
    };
    wait_until("an answer over HTTPS", || status("first") == "200");
    assert_eq!(status("wrong"), "403", "no HTTPS request is local");
    assert_eq!(get(at, "/v1/catalog/services").0, 400);
}

#[cfg(feature = "consul")]
#[test]
fn peer_serves_plain_http_to_local_consul_clients_beside_https() {
    let secret = Secret::new();
    let [cert, key, token] = ["tls.crt", "tls.key", "token"].map(|name| secret.path(name));
    let mut cluster = TestCluster::form_secure(1, 0);
    let options = format!(
        "--http 0 --consul http://127.0.0.1:0 --http-cert {cert} --http-key {key} --http-token {token}"
    );
    cluster.cluster.layout.peer_args.extend(options.split(' ').map(str::to_owned));
    let peer = cluster.add_peer();
    cluster.wait_for_all("JOINED", &[peer]);
    let [https, consul] = ["http", "consul"].map(|port| cluster.server_address(peer, port));
    wait_until("an answer over HTTPS", || secret.status(https, "first", "first", &[]) == "200");
    wait_until("a plain answer", || get(consul, "/v1/catalog/services").0 == 200);
    assert_eq!(get(https, "/v1/members").0, 400);
    for (token, status) in [("wrong", 403), ("first", 200)] {
        let head = format!("PUT /v1/agent/service/register?token={token} HTTP/1.1");
        assert_eq!(http_request(consul, &head, r#"{"Name": "web"}"#).0, status);
    }
    cluster.wait_for("the denial", 0, &[peer], |_, event| {
        event.event == "ACCESS_DENIED" && event.get("action") == "PUT /v1/agent/service/register"
    });
}

#[test]
fn expired_certificate_raises_a_warning_until_its_renewal() {
    let secret = Secret::new();
    // A date after 2049 has another encoding.
    for (version, days) in [("expired", 0), ("renewed", 20_000)] {
        secret.write(version, KEY_COMMANDS[1]);
        let directory = secret.0.path().join(version);
        std::fs::rename(directory.join("tls.crt"), directory.join("old.crt")).unwrap();
        openssl(&directory, &format!("x509 -in old.crt -signkey tls.key -days {days} -out tls.crt"));
    }
    secret.mount("expired");
    let (cluster, at) = secret.serve();
    let days_left = || {
        let url = format!("https://{at}/metrics");
        let output = tool("curl").args(["-sk", "--noproxy", "*", "-m", "30", &url]).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let expiry =
            text.lines().find_map(|it| it.strip_prefix("coterie_certificate_expiry_timestamp_seconds "));
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
        (expiry.expect(&text).parse::<u64>().unwrap() + 3_600 - now) / 86_400
    };
    wait_until("the warning", || cluster.stderr().contains("a certificate in --http-cert expired at"));
    assert_eq!(days_left(), 0);
    secret.mount("renewed");
    wait_until("its end", || cluster.stderr().contains("the HTTPS certificate needs renewal: cleared"));
    assert_eq!(days_left(), 20_000);
}

#[test]
fn invalid_https_files_are_reported_at_startup() {
    let secret = Secret::new();
    secret.write("other", KEY_COMMANDS[1]);
    openssl(secret.0.path(), "pkey -in tls.key -aes256 -passout pass:secret -out encrypted.key");
    openssl(secret.0.path(), "genrsa -out short.key 1024");
    let seed = ports::free(unique_ip(), 1).unwrap()[0].socket();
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

/// The server is a node's own HTTPS API, with a self-signed certificate for another name.
#[test]
fn https_check_accepts_any_certificate_and_reads_the_status() {
    let files = tempfile::tempdir().unwrap();
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=other";
    openssl(files.path(), &format!("{request} -keyout tls.key -out tls.crt"));
    let (directory, timeouts) = (files.path().display(), LONG_TIMEOUTS.join(" "));
    let tls = format!("--http-cert {directory}/tls.crt --http-key {directory}/tls.key");
    let mut cluster = TestCluster::form_seeds(1, &format!("--http 0 {tls} {timeouts}"));
    let (server, plain) = (http_address(&cluster, 0), Backend::start(&cluster, &[]));
    let checks = format!("up=https://{server}/health,absent=https://{server}/absent,plain=https:/up");
    let services = format!("up:9,absent:9,plain:{}", plain.at.port());
    // The long timeout keeps a busy machine from failing a check.
    let options = format!(
        "--http 0 --messages 0 {timeouts} --service {services} --health-check {checks} --health-timeout 20s"
    );
    cluster.cluster.layout.peer_args = options.split(' ').map(str::to_owned).collect();
    let peer = cluster.add_peer();
    let query = ["services", "up", "--format", "json", "--seed", &cluster.address(0).to_string()];
    wait_until("a healthy instance", || {
        let listed = serde_json::from_slice::<serde_json::Value>(&run(&query).stdout);
        listed.is_ok_and(|it| it["services"][0]["instances"][0]["healthy"] == true)
    });
    for (service, reason) in [("absent", "answered 404"), ("plain", "")] {
        cluster.wait_for(&format!("the failure of {service}"), 0, &[peer], |_, e| {
            e.event == "CHECK_FAILED" && e.get("service") == service && e.line.contains(reason)
        });
    }

    // The option writes the check of the first registration. The second one verifies the certificate.
    let at = http_address(&cluster, peer);
    for (id, skips) in [("skipping", true), ("verifying", false)] {
        let check =
            json!({"http": format!("https://{server}/health"), "tls_skip_verify": skips, "timeout": "20s"});
        let body = json!({"service": id, "checks": [check]}).to_string();
        assert_eq!(http_request(at, &format!("PUT /v1/registrations/{id} HTTP/1.1"), &body).0, 204);
    }
    for (id, health, logged) in
        [("up", "healthy", "true"), ("skipping", "healthy", "true"), ("verifying", "unhealthy", "")]
    {
        cluster.wait_for(&format!("the result of {id}"), 0, &[peer], |_, e| {
            e.event == "INSTANCE_CHECK"
                && [e.get("instance"), e.get("health"), e.get("tls_skip_verify")] == [id, health, logged]
        });
        let check = &json(at, &format!("/v1/registrations/{id}"))["checks"][0];
        assert_eq!(
            (&check["health"], &check["tls_skip_verify"]),
            (&json!(health), &json!(logged == "true")),
            "{id}"
        );
        assert_eq!(check["output"].as_str().unwrap().contains("certificate"), id == "verifying", "{check}");
    }
}

/// The server is a node's own HTTPS API. The peer trusts its certificate, which names only `node.test`.
#[test]
fn registered_check_verifies_the_certificate_unless_it_opts_out() {
    let files = tempfile::tempdir().unwrap();
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=node";
    let extensions = "-addext subjectAltName=DNS:node.test -addext basicConstraints=CA:FALSE";
    openssl(files.path(), &format!("{request} {extensions} -keyout tls.key -out tls.crt"));
    let (directory, timeouts) = (files.path().display(), LONG_TIMEOUTS.join(" "));
    let tls = format!("--http-cert {directory}/tls.crt --http-key {directory}/tls.key");
    let cluster = TestCluster::form_seeds(1, &format!("--http 0 {tls} {timeouts}"));
    let server = http_address(&cluster, 0);
    let url = format!("https://{server}/health");
    let mut checks = json!([
        {"http": url, "tls_server_name": "node.test"},
        {"http": url},
        {"http": url, "tls_skip_verify": true},
        {"tcp": server, "tls": true, "tls_server_name": "node.test"},
        {"tcp": server, "tls": true, "tls_server_name": "other.test"},
    ]);
    checks.as_array_mut().unwrap().iter_mut().for_each(|check| check["timeout"] = json!("20s"));
    let instance = json!({"id": "web", "registration": {"service": "web", "checks": checks}});
    let saved = json!({"coterie_registrations": 1, "instances": [instance]});
    std::fs::write(files.path().join("saved"), saved.to_string()).unwrap();
    let (address, seed) = (ports::free(cluster.ip, 1).unwrap()[0], cluster.address(0));
    let options =
        format!("peer {address} --seeds {seed} --log-file log --registrations-file saved {timeouts}");
    let mut peer = command();
    peer.args(options.split(' '))
        .current_dir(files.path())
        .env("SSL_CERT_FILE", "tls.crt")
        .stdout(Stdio::null());
    let _peer = NodeProcess::spawn(&mut peer).unwrap();
    let refused = "invalid peer certificate";
    for (number, result) in (1..).zip(["200 OK", refused, "200 OK", "accepted the connection", refused]) {
        wait_until(&format!("{result} for check {number}"), || {
            let log = std::fs::read_to_string(files.path().join("log")).unwrap_or_default();
            log.lines().any(|line| line.contains(&format!(" check=web:{number} ")) && line.contains(result))
        });
    }
}
