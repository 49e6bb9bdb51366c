//! Tests of `--dns` on real nodes.

mod dig;
mod haproxy;
mod states;

use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};

use coterie_common::Role;

use crate::common::http::{get, http_address};
use crate::common::{ClusterLogs, TestCluster, command, wait_until};
use dig::{assert_dig, dig, wait_for_answers};

/// Starts a peer that has `options` and serves DNS, and waits until it has joined.
fn add_peer(cluster: &mut TestCluster, options: &str) -> usize {
    let options = format!("--messages 0 --dns 0 {options}");
    cluster.cluster.layout.peer_args = options.split_whitespace().map(str::to_owned).collect();
    cluster.add_peer()
}

fn target(ip: IpAddr) -> String {
    format!("{}.addr.coterie.", ip.to_string().replace('.', "-"))
}

/// Returns the SRV records for `ports` at the cluster's address, as `dig +short` prints them.
fn srv(cluster: &TestCluster, ports: &[u16]) -> Vec<String> {
    ports.iter().map(|port| format!("1 1 {port} {}", target(cluster.ip))).collect()
}

#[test]
fn seeds_and_peers_answer_and_follow_a_death() {
    let mut cluster = TestCluster::form_seeds(1, "--dns 0 --http 0");
    let first = add_peer(&mut cluster, "--service web:81 --tag name=First --campaign Jobs");
    let ip = cluster.ip.to_string();
    wait_for_answers(cluster.server_address(0, "dns"), "jobs.leader.coterie", std::slice::from_ref(&ip));
    let second = add_peer(&mut cluster, "--service web:82 --campaign Jobs");
    let servers = [0, second].map(|node| cluster.server_address(node, "dns"));
    let [first_port, second_port] = [first, second].map(|peer| cluster.address(peer).port());
    for at in servers {
        wait_for_answers(at, "_web._tcp.service.coterie SRV", &srv(&cluster, &[81, 82]));
        wait_for_answers(at, "+tcp web.service.coterie SRV", &srv(&cluster, &[81, 82]));
        wait_for_answers(at, "jobs.leader.coterie SRV", &srv(&cluster, &[first_port]));
        wait_for_answers(at, "first.member.coterie SRV", &srv(&cluster, &[first_port]));
        for name in [format!("peer-{}.member.coterie", ip.replace('.', "-")), target(cluster.ip)] {
            wait_for_answers(at, &name, std::slice::from_ref(&ip));
        }
        let record = format!("WeB.Service.COTERIE. 0 IN A {ip}");
        let parts = ["flags: qr aa rd;", "ANSWER: 1,", ";WeB.Service.COTERIE. IN A", &record];
        assert_dig(at, "WeB.Service.COTERIE", &parts);
        assert_dig(at, "web.service.coterie SRV", &[&format!("{} 0 IN A {ip}", target(cluster.ip))]);
        assert_dig(
            at,
            "web.service.coterie AAAA",
            &["NOERROR", "ANSWER: 0,", "coterie. 0 IN SOA", " 3600 0\n"],
        );
        assert_dig(at, "api.service.coterie", &["NXDOMAIN", "coterie. 0 IN SOA"]);
        assert_dig(at, "name.invalid", &["REFUSED", "flags: qr rd;"]);
    }
    cluster.kill(first);
    for at in servers {
        wait_for_answers(at, "web.service.coterie SRV", &srv(&cluster, &[82]));
        wait_for_answers(at, "jobs.leader.coterie SRV", &srv(&cluster, &[second_port]));
        wait_for_answers(at, "first.member.coterie", &[]);
    }
    let metrics = get(http_address(&cluster, 0), "/metrics").2;
    assert!(metrics.contains("coterie_dns_refusals_total 1\n"), "{metrics}");
    assert!(!metrics.contains("coterie_dns_queries_total 0\n"), "{metrics}");
}

#[test]
fn consul_names_have_weights_and_prefer_the_zone() {
    let mut cluster = TestCluster::form_seeds(1, "--dns 0 --dns-domain consul --dns-prefer zone=b");
    let far =
        add_peer(&mut cluster, "--tag zone=b,name=far --service web:81,address=127.0.0.9,tag=v2,weight=5");
    let options =
        "--dns-domain consul --consul-datacenter eu --dns-prefer zone --tag zone=a --service web:82";
    let near = add_peer(&mut cluster, options);
    let [seed, peer] = [0, near].map(|node| cluster.server_address(node, "dns"));
    let far_record = ["1 5 81 127-0-0-9.addr.consul.".to_owned()];
    let near_record = [format!("1 1 82 {}", target(cluster.ip).replace("coterie", "consul"))];
    wait_for_answers(peer, "_web._v2.service.eu.consul SRV", &far_record);
    wait_for_answers(peer, "web.service.consul SRV", &near_record);
    wait_for_answers(peer, "far.node.eu.consul", &[cluster.ip.to_string()]);
    wait_for_answers(seed, "zone=a.web.service.dc1.consul SRV", &near_record);
    wait_for_answers(seed, "web.service.consul SRV", &far_record);
    cluster.kill(far);
    wait_for_answers(seed, "web.service.consul SRV", &near_record);
    assert_dig(seed, "v2.web.service.consul", &["NXDOMAIN"]);
}

#[test]
fn ipv6_instance_has_an_aaaa_record_under_another_domain() {
    let ip = IpAddr::V6(Ipv6Addr::LOCALHOST);
    let seed_options = ["--dns", "[::1]:0", "--dns-domain", "Prod.Internal."];
    let mut cluster = TestCluster::prepare_at(ip, 1, 1, &seed_options, &["--service", "web:80"]);
    cluster.start_all();
    let at = cluster.server_address(0, "dns");
    wait_for_answers(at, "web.service.prod.internal AAAA", &["::1".to_owned()]);
    assert_dig(at, "web.service.prod.internal SRV", &["0001.addr.prod.internal. 0 IN AAAA ::1"]);
    assert_dig(at, "web.service.coterie", &["REFUSED"]);
}

#[test]
fn last_view_is_served_without_a_quorum() {
    let mut cluster = TestCluster::form_seeds(3, "--dns 0");
    let peer = add_peer(&mut cluster, "--service web:80 --tag name=one --campaign jobs");
    let servers = [0, peer].map(|node| cluster.server_address(node, "dns"));
    let names = ["web.service.coterie", "one.member.coterie", "jobs.leader.coterie"];
    let ip = cluster.ip.to_string();
    for name in names {
        servers.iter().for_each(|at| wait_for_answers(*at, name, std::slice::from_ref(&ip)));
    }
    let mark = cluster.mark();
    cluster.kill(1);
    cluster.kill(2);
    cluster.wait_for("the loss of the quorum", mark, &[0], |_, event| event.event == "QUORUM_LOST");
    for name in names {
        servers.iter().for_each(|at| assert_dig(*at, name, &[&format!("IN A {ip}")]));
    }
    cluster.kill(0);
    for name in names {
        assert_dig(servers[1], name, &[&format!("IN A {ip}")]);
    }
}

#[test]
fn node_without_a_view_answers_servfail() {
    let mut cluster = TestCluster::prepare(3, 0, &["--dns", "0"], &["--dns", "0"]);
    let peer = cluster.cluster.add(Role::Peer).unwrap();
    cluster.start(0);
    cluster.start(peer);
    cluster.wait_for_all("LISTENING", &[0, peer]);
    let servers = [0, peer].map(|node| cluster.server_address(node, "dns"));
    for name in ["web.service.coterie", "one.member.coterie", "+tcp jobs.leader.coterie"] {
        servers.iter().for_each(|at| assert_dig(*at, name, &["SERVFAIL"]));
    }
    cluster.start_all();
    for at in servers {
        wait_until("a view", || dig(at, "web.service.coterie").contains("NXDOMAIN"));
    }
}

#[test]
fn node_that_waits_to_start_answers_servfail() {
    let files = tempfile::tempdir().unwrap();
    let stderr = files.path().join("stderr");
    // An outbound connection holds the peer's port, so the peer waits for it.
    let listener = TcpListener::bind((crate::common::unique_ip(), 0)).unwrap();
    let seed = listener.local_addr().unwrap();
    let connection = TcpStream::connect(seed).unwrap();
    let held = connection.local_addr().unwrap();
    std::fs::write(files.path().join("seeds.csv"), format!("{},{}\n", seed.ip(), seed.port())).unwrap();
    let mut peer = command();
    peer.args([
        "peer",
        &held.ip().to_string(),
        &held.port().to_string(),
        "--config",
        "seeds.csv",
        "--dns",
        "0",
    ]);
    peer.env("RUST_LOG", "info");
    peer.current_dir(files.path()).stderr(std::fs::File::create(&stderr).unwrap());
    let mut peer = coterie_local_cluster::NodeProcess::spawn(&mut peer).unwrap();
    let mut at = None;
    wait_until("the DNS address", || {
        let text = std::fs::read_to_string(&stderr).unwrap();
        let address = text.split_once("--dns listens at ").and_then(|(_, rest)| rest.split_once('\n'));
        at = address.map(|(address, _)| address.parse::<SocketAddr>().unwrap());
        at.is_some()
    });
    assert_dig(at.unwrap(), "web.service.coterie", &["SERVFAIL"]);
    wait_until("the peer to report its wait", || {
        std::fs::read_to_string(&stderr).unwrap().contains("cannot listen")
    });
    assert!(peer.is_alive());
}

#[test]
fn truncated_answer_is_completed_over_tcp() {
    // The long domain makes three SRV records exceed 512 bytes.
    let domain = format!("{0}.{0}", "d".repeat(63));
    let mut cluster = TestCluster::form_seeds(1, &format!("--dns 0 --dns-domain {domain}"));
    for port in 81..=83 {
        add_peer(&mut cluster, &format!("--service web:{port}"));
    }
    let (at, query) = (cluster.server_address(0, "dns"), format!("web.service.{domain} SRV"));
    wait_until("three instances", || dig(at, &query).contains("ANSWER: 3,"));
    assert_dig(at, &format!("+ignore +bufsize=1232 {query}"), &["flags: qr aa rd;", "ANSWER: 3,", "(UDP)"]);
    assert_dig(at, &format!("+ignore +noedns {query}"), &["flags: qr aa tc rd;", "ANSWER: 2,"]);
    assert_dig(at, &format!("+bufsize=512 {query}"), &["flags: qr aa rd;", "ANSWER: 3,", "(TCP)"]);
}
