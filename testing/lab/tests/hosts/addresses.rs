//! Tests of a node's own name and address. Each runs on isolated hosts, whose names and addresses it changes.

use std::fs::File;
use std::process::{Command, Stdio};

use coterie_local_cluster::process::NodeProcess;
use tempfile::TempDir;

use super::common::{DEADLINE, became_true, program, wait_until};

/// A network namespace with only a loopback interface, and with its own `/etc/hosts` as the only source of names.
struct Host {
    keeper: NodeProcess,
    files: TempDir,
    nodes: Vec<NodeProcess>,
    /// The value of `COTERIE_INSECURE` for the nodes.
    is_insecure: bool,
}

impl Host {
    fn new(addresses: &[&str], seed_list: &str) -> Self {
        let files = tempfile::tempdir().unwrap();
        for (name, text) in [("hosts", ""), ("nsswitch.conf", "hosts: files\n"), ("host.conf", "multi on\n")]
        {
            std::fs::write(files.path().join(name), text).unwrap();
        }
        std::fs::write(files.path().join("config.csv"), seed_list).unwrap();
        let script = "for f in hosts nsswitch.conf host.conf; do mount --bind $f /etc/$f; done; ip link set lo up; \
                      touch ready; exec cat";
        let mut keeper = Command::new("unshare");
        keeper.args(["-mn", "sh", "-ec", script]).current_dir(files.path()).stdin(Stdio::piped());
        let host = Host {
            keeper: NodeProcess::spawn(&mut keeper).unwrap(),
            files,
            nodes: Vec::new(),
            is_insecure: true,
        };
        wait_until("the namespace", || host.files.path().join("ready").exists());
        addresses.iter().for_each(|address| host.ip(&format!("address add {address} dev lo")));
        host
    }

    fn command(&self) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["-m", "-n", "-w", "-t", &self.keeper.id().to_string()]).stdin(Stdio::null());
        command
    }

    fn ip(&self, args: &str) {
        assert!(self.command().arg("ip").args(args.split(' ')).status().unwrap().success(), "ip {args}");
    }

    /// Runs a shell script in which `$0` is the program, and returns its stdout.
    fn sh(&self, script: &str) -> String {
        let output = self.command().args(["sh", "-ec", script]).arg(program()).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Gives both hosts an `eth0` that leads to the other.
    fn connect(&self, other: &Host) {
        self.ip(&format!("link add eth0 type veth peer name eth0 netns {}", other.keeper.id()));
        for host in [self, other] {
            host.sh("echo 0 >/proc/sys/net/ipv6/conf/eth0/accept_dad; ip link set eth0 up");
        }
    }

    fn set_names(&self, hosts: &str) {
        std::fs::write(self.files.path().join("hosts"), hosts).unwrap();
    }

    /// Starts a node that writes its stdout and stderr to the file `log`.
    fn start(&mut self, log: &str, args: &str) {
        let log = File::options().create(true).append(true).open(self.files.path().join(log)).unwrap();
        let mut command = self.command();
        command.env("COTERIE_INSECURE", self.is_insecure.to_string());
        command.arg(program()).args(args.split(' ')).stdout(log.try_clone().unwrap()).stderr(log);
        self.nodes.push(NodeProcess::spawn(&mut command).unwrap());
    }

    fn wait_for(&self, log: &str, text: &str) {
        let read = || std::fs::read_to_string(self.files.path().join(log)).unwrap();
        assert!(became_true(|| read().contains(text)), "{log} lacks {text:?}:\n{}", read());
    }

    fn wait_until_ready(&self, role: &str, address: &str) {
        let check = || self.command().arg(program()).args([role, "--check", address]).output().unwrap();
        assert!(became_true(|| check().status.success()), "{:?}", check());
    }

    fn wait_for_http_ready(&self, ip: &str, port: u16) {
        let host = if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() };
        let script = format!(
            "exec 3<>/dev/tcp/{ip}/{port} && printf 'GET /ready HTTP/1.0\\r\\nHost: {host}:{port}\\r\\n\\r\\n' >&3 && cat <&3"
        );
        let get = || self.command().args(["bash", "-c", &script]).output().unwrap();
        assert!(became_true(|| String::from_utf8_lossy(&get().stdout).contains(" 200 OK")), "{:?}", get());
    }
}

pub(crate) fn nodes_wait_for_late_and_stale_names() {
    let mut host = Host::new(&["10.9.0.1", "10.9.0.2", "10.9.0.3"], "a:5011\nb:5012\nc:5013\n");
    host.start("a", "seed a 5011");
    host.start("b", "seed b 5012 --listen 0.0.0.0:5012");
    host.start("c", "seed 10.9.0.3 5013");
    host.start("p", "peer p 6001");
    host.start("hurried", "peer p 6002 --join-timeout 1s");
    for name in ["a", "b", "p"] {
        host.wait_for(name, &format!("waiting to start: cannot resolve this node's name {name}"));
    }
    host.wait_for("c", "cannot find 10.9.0.3:5013 in the seed list yet");
    host.wait_for("hurried", "failed to join within 1s: cannot resolve this node's name p");
    assert_eq!(host.nodes[4].wait_or_kill(DEADLINE), Some(1));

    host.set_names("10.9.9.9 a b p\n");
    host.wait_for("a", "resolves to 10.9.9.9, which this host does not have; behind NAT");
    host.wait_for("b", "because the host may be behind NAT");

    host.set_names("10.9.0.1 a p\n10.9.0.2 b\n10.9.0.3 c\n");
    for seed in ["a:5011", "b:5012", "c:5013"] {
        host.wait_until_ready("seed", seed);
    }
    host.wait_until_ready("peer", "10.9.0.1:6001");
}

pub(crate) fn both_address_families_work() {
    let mut host = Host::new(&["10.9.0.1", "fd09::1", "fd09::2"], "a:5011\n");
    let only_v6 = host.command().args(["sh", "-c", "echo 1 >/proc/sys/net/ipv6/bindv6only"]).status();
    assert!(only_v6.unwrap().success());
    host.set_names("10.9.0.1 a\nfd09::1 a\n10.9.9.9 p\nfd09::2 p\n");
    host.start("a", "seed a 5011 --http [::]:8080");
    host.start("p", "peer p 6001 --http [::1]:8081");
    host.start("q", "peer fd09::2 6002 --listen 0.0.0.0:6002");
    host.wait_until_ready("seed", "10.9.0.1:5011");
    host.wait_until_ready("seed", "[fd09::1]:5011");
    host.wait_until_ready("peer", "[fd09::2]:6001");
    host.wait_for_http_ready("10.9.0.1", 8080);
    host.wait_for_http_ready("fd09::1", 8080);
    host.wait_for_http_ready("::1", 8081);
    host.wait_for("q", "accepts only IPv4; set --listen to [::]:6002");
}

pub(crate) fn peers_follow_the_address_of_their_host() {
    let mut host = Host::new(&["10.9.0.1", "10.9.0.2"], "10.9.0.1:5011\n");
    let reach_seed_from = |ip: &str| format!("route replace local 10.9.0.1 dev lo src {ip} table local");
    host.ip(&reach_seed_from("10.9.0.2"));
    host.set_names("10.9.0.2 p\n");
    host.start("seed", "seed 10.9.0.1 5011");
    host.start("auto", "peer auto 6001 --http 8080 --campaign jobs");
    host.start("name", "peer p 6002");
    host.start("wildcard", "peer p 6003 --listen 0.0.0.0:6003");
    (6001..=6003).for_each(|port| host.wait_until_ready("peer", &format!("10.9.0.2:{port}")));

    host.ip("address add 10.9.0.3 dev lo");
    host.ip(&reach_seed_from("10.9.0.3"));
    host.ip("address del 10.9.0.2/32 dev lo");
    host.wait_for("auto", "rejoining as 10.9.0.3:6001");
    host.wait_for("name", "this host no longer has the peer's address");
    host.set_names("10.9.0.3 p\n");
    for (log, port) in [("auto", 6001), ("name", 6002), ("wildcard", 6003)] {
        host.wait_for(log, &format!("10.9.0.3:{port} JOINED"));
        host.wait_until_ready("peer", &format!("10.9.0.3:{port}"));
    }
    host.wait_for_http_ready("127.0.0.1", 8080);
}

pub(crate) fn loopback_name_is_reported() {
    let mut host = Host::new(&[], "a:5011\nb:5011\n");
    host.set_names("127.0.1.1 a p\n10.9.9.9 b\n");
    host.start("a", "seed a 5011");
    host.start("p", "peer p 6001");
    host.wait_for("a", "resolves to the loopback address 127.0.1.1:5011");
    host.wait_for("p", "127.0.1.1:6001 (from p) is a loopback address, which seed b:5011");
}

pub(crate) fn keyless_seed_refuses_a_name_beyond_the_loopback() {
    let mut host = Host::new(&["10.9.0.1"], "early:5011\nlate:5012\n");
    host.is_insecure = false;
    host.set_names("127.0.1.1 early\n10.9.0.1 early\n");
    host.start("early", "seed early 5011");
    host.start("late", "seed late 5012");
    host.wait_for("late", "cannot resolve");
    host.set_names("127.0.1.1 early\n10.9.0.1 early late\n");
    for (node, name) in ["early", "late"].into_iter().enumerate() {
        host.wait_for(name, &format!("(from {name}) is not a loopback address"));
        assert_eq!(host.nodes[node].wait_or_kill(DEADLINE), Some(2));
    }
    assert!(!host.files.path().join("data").exists());
}

pub(crate) fn keyless_cluster_spans_hosts_if_its_seeds_opt_out() {
    let list = "10.9.0.1,5011\n10.9.0.1,5012\n10.9.0.2,5013\n";
    let [mut first, mut second] = [(); 2].map(|()| Host::new(&[], list));
    first.connect(&second);
    for (host, number) in [(&mut first, 1), (&mut second, 2)] {
        host.ip(&format!("address add 10.9.0.{number}/24 dev eth0"));
        host.is_insecure = false;
    }
    first.start("refused", "seed 10.9.0.1 5011");
    assert_eq!(first.nodes[0].wait_or_kill(DEADLINE), Some(2));
    first.start("a", "seed 10.9.0.1 5011 --insecure");
    first.start("b", "seed 10.9.0.1 5012 --insecure");
    second.start("c", "seed 10.9.0.2 5013 --insecure");
    first.start("p", "peer 10.9.0.1 6001 --messages 1000 --message-interval 200ms");
    first.wait_for("p", " JOINED ");

    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/hosts/json_peer.py");
    let mut json_peer = second.command();
    json_peer.args(["python3", "-B", script, "10.9.0.2:7001", "10.9.0.1:5011"]);
    json_peer.stdout(File::create(second.files.path().join("json")).unwrap());
    let mut json_peer = NodeProcess::spawn(&mut json_peer).unwrap();
    first.wait_for("p", "content=hello");
    second.wait_for("json", "GOSSIP from 10.9.0.1");
    json_peer.kill();
    first.wait_for("p", " DEAD_CONFIRMED dead=10.9.0.2:7001 ");
}

pub(crate) fn running_cluster_outlasts_its_name_server() {
    for sources in ["files", "files dns"] {
        let mut host = Host::new(&["10.9.0.1", "10.9.0.2", "10.9.0.3"], "a:5011\nb:5011\nc:5011\n");
        host.set_names("10.9.0.1 a\n10.9.0.2 b\n10.9.0.3 c\n");
        for seed in ["a", "b", "c"] {
            host.start(seed, &format!("seed {seed} 5011 --pause-tolerance 0s"));
        }
        // Each peer has dialled only two of the seeds.
        for port in 6001..=6004 {
            host.start(&format!("p{port}"), &format!("peer 10.9.0.1 {port}"));
            host.wait_until_ready("peer", &format!("10.9.0.1:{port}"));
        }
        // With `dns`, a lookup hangs. Without it, a lookup fails at once.
        host.sh(&format!(
            "echo nameserver 127.0.0.1 >resolv.conf; mount --bind resolv.conf /etc/resolv.conf; \
             iptables -A INPUT -p udp --dport 53 -j DROP; echo hosts: {sources} >nsswitch.conf; : >hosts"
        ));
        host.nodes[0].kill();
        host.sh(&format!("kill -STOP {}", host.nodes[1].id()));
        host.wait_for("c", "SEED_LOST");
        host.wait_for("c", "dialling that seed at its last address");
        host.sh(&format!("kill -CONT {}", host.nodes[1].id()));
        for (node, port) in (3..).zip(6001..=6004) {
            host.wait_until_ready("peer", &format!("10.9.0.1:{port}"));
            host.sh(&format!("kill -STOP {}", host.nodes[node].id()));
            host.wait_for("c", &format!("DEAD_CONFIRMED dead=10.9.0.1:{port}"));
            host.sh(&format!("kill -CONT {}", host.nodes[node].id()));
            let joins = || host.sh(&format!("cat p{port}")).matches(" JOINED ").count();
            wait_until("the second join", || joins() >= 2);
        }
    }
}

pub(crate) fn auto_prefers_a_stable_address() {
    let [mut first, mut second] = [(); 2].map(|()| Host::new(&[], "[fd09::1]:5011\n"));
    first.connect(&second);
    first.ip("address add fd09::1/64 dev eth0 nodad");
    second.sh("echo 2 >/proc/sys/net/ipv6/conf/eth0/use_tempaddr");
    second.ip("address add fd09::2/64 dev eth0 nodad mngtmpaddr");
    wait_until("a temporary source", || !second.sh("ip route get fd09::1").contains("src fd09::2 "));
    first.start("seed", "seed fd09::1 5011");
    second.start("peer", "peer auto 6001");
    second.wait_for("peer", "[fd09::2]:6001 JOINED");
}

/// The operator's host has neither a seed nor a member.
pub(crate) fn secure_members_accept_a_drain_from_any_host() {
    let [mut server, laptop] = [(); 2].map(|()| Host::new(&[], "10.9.0.1,5011\n"));
    server.connect(&laptop);
    server.sh("ip address add 10.9.0.1/24 dev eth0");
    laptop.sh("ip address add 10.9.0.2/24 dev eth0");
    let to = laptop.files.path().display();
    server.sh(&format!(
        r#""$0" keygen; "$0" token --key-file seed_*.key --reusable --to token; cp config.csv {to}
           "$0" token --key-file seed_*.key --drain --name alice --to {to}/alice"#
    ));
    server.start("seed", "seed 10.9.0.1 5011");
    server.start("peer", "peer 10.9.0.1 6001 --token-file token");
    server.start("near", "peer 10.9.0.1 6002 --token-file token --accept-changes-from host");
    server.start("lead", "lead job --address 10.9.0.1:6003 --token-file token -- sleep 600");
    server.wait_for("peer", " JOINED ");
    server.wait_for("near", " JOINED ");
    let operate = |line: &str| laptop.sh(&format!(r#""$0" {line} --token-file alice 2>&1 || true"#));
    assert!(became_true(|| operate("elections job").contains("10.9.0.1:6003")));
    for (port, text) in
        [(6001, "is draining"), (6002, "does not accept changes from 10.9.0.2"), (6003, "is draining")]
    {
        let printed = operate(&format!("drain 10.9.0.1:{port}"));
        assert!(printed.contains(text), "{port}: {printed}");
    }
}

/// Each host forwards its outer address in 10.8.0.0/24 to its own, and has no route to that address.
pub(crate) fn nodes_behind_nat_reach_themselves() {
    let [mut first, mut second] = [(); 2].map(|()| Host::new(&[], "10.8.0.1,5011\n"));
    first.connect(&second);
    for (host, own, other) in [(&first, 1, 2), (&second, 2, 1)] {
        host.sh(&format!(
            "ip address add 10.9.0.{own}/24 dev eth0; ip route add 10.8.0.{other} via 10.9.0.{other}; \
             iptables -t nat -A PREROUTING -d 10.8.0.{own} -j DNAT --to 10.9.0.{own}"
        ));
    }
    let to = second.files.path().display().to_string();
    first.sh(&format!(
        r#""$0" keygen; "$0" token --key-file seed_*.key --to {to}/token; cp config.csv *.key {to}; echo secret >reads"#
    ));
    first.start("seed", "seed 10.8.0.1 5011 --listen 0.0.0.0:5011 --http 8080 --http-read-token reads");
    second.start(
        "peer",
        "peer 10.8.0.2 6001 --listen 0.0.0.0:6001 --lease 10s --token-file token --http-monitor 0.0.0.0:8000 \
         --service web:8000,db:5432 --health-check web=http:/health --health-check db=tcp",
    );
    second.wait_for("peer", "SERVICE_HEALTHY service=web");
    second.wait_for("peer", "behind NAT, give --health-check the service's inner address");
    second.wait_for("peer", " JOINED ");
    assert!(first.sh(r#""$0" backup save nightly"#).contains("was saved"));
    assert!(first.sh(r#""$0" top"#).contains("1 of 1 seeds answer"));
    assert!(first.sh(r#""$0" tokens"#).contains(" unscoped "));
    assert!(second.sh(r#""$0" drain 10.8.0.2:6001"#).contains("is draining"));
    let seeds = first.sh(r#"bash -c 'exec 3<>/dev/tcp/127.0.0.1/8080; printf "GET /v1/seeds HTTP/1.0\r\nCoterie-Token: secret\r\n\r\n" >&3; cat <&3'"#);
    assert!(seeds.contains(" 200 OK") && seeds.contains(r#""error":null"#), "{seeds}");
    first.sh(&format!(r#""$0" revoke --token {to}/token"#));
}

/// The NAT leads back to the peer, but nothing listens behind the service's outer port.
pub(crate) fn check_behind_hairpinning_nat_ignores_the_loopback() {
    let mut host = Host::new(&["10.9.0.1"], "10.9.0.1:5011\n");
    host.sh(
        "ip route add 10.8.0.2 dev lo src 10.9.0.1; iptables -t nat -A OUTPUT -d 10.8.0.2 -j DNAT --to 10.9.0.1",
    );
    host.start("seed", "seed 10.9.0.1 5011 --http 127.0.0.1:8000");
    host.wait_for_http_ready("127.0.0.1", 8000);
    host.start("peer", "peer 10.8.0.2 6001 --listen 0.0.0.0:6001 --service web:8000 --health-check web=tcp");
    host.wait_for("peer", "CHECK_FAILED service=web");
    assert!(!host.sh("cat peer").contains("SERVICE_HEALTHY"));
}
