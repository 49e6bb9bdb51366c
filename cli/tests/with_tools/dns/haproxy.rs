//! A real HAProxy with the shipped configurations.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{IpAddr, TcpListener};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::clock::{Clock, sleep_thread};
use coterie_common::net::ports;
use coterie_local_cluster::NodeProcess;

use super::add_peer;
use super::dig::dig;
use crate::common::backup::{lose_seeds, restore, save};
use crate::common::{DEADLINE, TestCluster, wait_for_success, wait_until};
use crate::tool;

/// Starts a web server that answers with `name`, and returns its port.
fn serve(ip: IpAddr, name: impl std::fmt::Display + Send + 'static) -> u16 {
    let listener = TcpListener::bind((ip, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let _ = write!(stream, "HTTP/1.0 200 OK\r\n\r\n{name}");
        }
    });
    port
}

/// Returns the body of one response, or the status if it is not 200.
fn fetch(front: &Path) -> Option<String> {
    let mut stream = UnixStream::connect(front).ok()?;
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1)?;
    Some(if status == "200" { body } else { status }.to_owned())
}

/// The web servers never stop, so only DNS can make HAProxy stop using one.
fn follows_the_instances(change_config: impl Fn(String) -> String) {
    let mut cluster = TestCluster::form_seeds(1, "--dns 0");
    let ip = cluster.ip;
    let [one, two] =
        ["one", "two"].map(|name| add_peer(&mut cluster, &format!("--service web:{}", serve(ip, name))));
    let files = tempfile::tempdir().unwrap();
    let (front, config) = (files.path().join("front"), files.path().join("haproxy.cfg"));
    let text = change_config(include_str!("../../../../deploy/haproxy-dns.cfg").to_owned())
        .replace("127.0.0.1:8600", &cluster.server_address(0, "dns").to_string())
        .replace("127.0.0.1:8000", front.to_str().unwrap());
    std::fs::write(&config, text).unwrap();
    let _haproxy = NodeProcess::spawn(tool("haproxy").arg("-f").arg(&config).stderr(Stdio::null())).unwrap();
    let wait_for_pages = |expected: &[&str]| {
        let expected: BTreeSet<_> = expected.iter().map(|page| Some((*page).to_owned())).collect();
        wait_until(&format!("{expected:?}"), || {
            (0..8).map(|_| fetch(&front)).collect::<BTreeSet<_>>() == expected
        });
    };
    wait_for_pages(&["one", "two"]);
    cluster.kill(one);
    wait_for_pages(&["two"]);
    wait_for_success(&[
        "drain",
        &cluster.address(two).to_string(),
        "--seed",
        &cluster.address(0).to_string(),
    ]);
    wait_for_pages(&["503"]);
    add_peer(&mut cluster, &format!("--service web:{}", serve(ip, "three")));
    wait_for_pages(&["three"]);
}

#[test]
fn haproxy_follows_the_instances_over_udp() {
    follows_the_instances(|config| config);
}

#[test]
fn haproxy_follows_the_instances_over_tcp() {
    follows_the_instances(|config| {
        config.replace("local 127", "local tcp@127").replace("size 4096", "size 65535")
    });
}

/// The SRV records of 120 instances need more than 4,096 bytes, and HAProxy does not repeat a truncated query over TCP.
#[test]
fn haproxy_uses_every_instance_of_a_large_service_over_udp() {
    let mut cluster = TestCluster::form_seeds(1, "--dns 0");
    let services: Vec<_> =
        (0..120).map(|number| format!("--service web:{},id=w{number}", serve(cluster.ip, number))).collect();
    add_peer(&mut cluster, &services.join(" "));
    let files = tempfile::tempdir().unwrap();
    let (front, config) = (files.path().join("front"), files.path().join("haproxy.cfg"));
    let text = include_str!("../../../../deploy/haproxy-dns.cfg")
        .replace("size 4096", "size 8192")
        .replace("web 20", "web 130")
        .replace("127.0.0.1:8600", &cluster.server_address(0, "dns").to_string())
        .replace("127.0.0.1:8000", front.to_str().unwrap());
    std::fs::write(&config, text).unwrap();
    let _haproxy = NodeProcess::spawn(tool("haproxy").arg("-f").arg(&config).stderr(Stdio::null())).unwrap();
    // Round robin visits each server once in 120 requests only if no server comes or goes.
    let expected: BTreeSet<_> = (0..120).map(|number| Some(number.to_string())).collect();
    wait_until("every instance", || (0..120).map(|_| fetch(&front)).collect::<BTreeSet<_>>() == expected);
}

/// An HAProxy that is restarted between two requests whenever its configuration has changed.
struct Proxy {
    source: PathBuf,
    loaded: String,
    front: PathBuf,
    process: Option<NodeProcess>,
}

impl Proxy {
    fn new(source: PathBuf) -> Self {
        Proxy { front: source.with_extension("front"), source, loaded: String::new(), process: None }
    }

    /// Returns the distinct answers to a few requests.
    fn pages(&mut self) -> BTreeSet<Option<String>> {
        let text = std::fs::read_to_string(&self.source).unwrap_or_default();
        if text != self.loaded {
            if let Some(mut old) = self.process.take() {
                old.kill();
                old.wait_or_kill(DEADLINE);
            }
            let bind = text.lines().find(|line| line.starts_with("    bind ")).unwrap();
            let config = self.source.with_extension("loaded");
            std::fs::write(&config, text.replace(bind, &format!("    bind {}", self.front.display())))
                .unwrap();
            let mut haproxy = tool("haproxy");
            self.process =
                Some(NodeProcess::spawn(haproxy.arg("-f").arg(config).stderr(Stdio::null())).unwrap());
            wait_until("HAProxy to listen", || UnixStream::connect(&self.front).is_ok());
            self.loaded = text;
        }
        (0..4).map(|_| fetch(&self.front)).collect()
    }
}

/// Sends requests through all four shipped configurations while the seeds are down, while one of them runs
/// without a quorum, and during a restore.
///
/// `.ci/full` sets `COTERIE_OUTAGE_SECONDS`, so that the first phase outlasts the 30 s for which HAProxy keeps its instances
/// by default.
#[test]
fn haproxy_fails_no_request_while_seeds_are_down_or_restored() {
    let outage =
        Duration::from_secs(std::env::var("COTERIE_OUTAGE_SECONDS").map_or(1, |it| it.parse().unwrap()));
    let mut cluster = TestCluster::prepare(3, 0, &[], &[]);
    // A restarted seed must keep its DNS port.
    let dns: Vec<_> = ports::free(cluster.ip, 3).unwrap().into_iter().map(coterie::Address::socket).collect();
    let start_seed = |cluster: &mut TestCluster, seed: usize| {
        let options = ["--lease", "2s", "--dns", &dns[seed].to_string()];
        cluster.cluster.layout.seed_args = options.map(str::to_owned).to_vec();
        cluster.start(seed);
    };
    (0..3).for_each(|seed| start_seed(&mut cluster, seed));
    for name in ["one", "two"] {
        let port = serve(cluster.ip, name);
        add_peer(&mut cluster, &format!("--service web:{port} --tag role=web --tag port={port}"));
    }
    let files = tempfile::tempdir().unwrap();
    let sources = ["dns", "docker", "members", "services"].map(|name| files.path().join(name));
    let deploy = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy");
    let (members, services) = (sources[2].display(), sources[3].display());
    add_peer(
        &mut cluster,
        &format!(
            "--template {deploy}/haproxy.j2:{members} --template {deploy}/haproxy-services.j2:{services}"
        ),
    );
    let local =
        include_str!("../../../../deploy/haproxy-dns.cfg").replace("127.0.0.1:8600", &dns[0].to_string());
    std::fs::write(&sources[0], local).unwrap();
    let docker = (0..3).fold(include_str!("../../../../docker/haproxy.cfg").to_owned(), |text, seed| {
        text.replace(&format!("${{COTERIE_NET}}.1{}:8600", seed + 1), &dns[seed].to_string())
    });
    std::fs::write(&sources[1], docker).unwrap();
    let mut proxies = sources.map(Proxy::new);
    let both: BTreeSet<_> = ["one", "two"].map(|page| Some(page.to_owned())).into();
    wait_until("both instances", || proxies.iter_mut().all(|proxy| proxy.pages() == both));
    let backup = save(&cluster);

    let mut send_requests = |phase: &str, time: Duration| {
        let clock = Clock::start();
        while clock.now() < Instant::START + time {
            for proxy in &mut proxies {
                assert_eq!(proxy.pages(), both, "{phase}: {}", proxy.source.display());
            }
            sleep_thread(Duration::from_millis(50));
        }
    };
    let has_status = |status| dig(dns[0], "web.service.coterie").contains(status);
    (0..3).for_each(|seed| cluster.kill(seed));
    send_requests("no seed", outage);
    start_seed(&mut cluster, 0);
    wait_until("SERVFAIL", || has_status("SERVFAIL"));
    send_requests("one seed", Duration::from_secs(2));
    lose_seeds(&mut cluster);
    restore(&mut cluster, &backup);
    wait_until("the restored seed to answer", || {
        send_requests("restore", Duration::from_millis(200));
        has_status("NOERROR")
    });
    send_requests("restored", Duration::from_millis(500));
}
