//! `coterie peer -- COMMAND`, with real processes.

#![cfg(target_os = "linux")]

use std::fs::File;
use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use coterie::LocalMember;
use coterie_common::net::ports::free;
use coterie_common::{Address, Endpoint, Health};
use coterie_local_cluster::directory::seed_list_path;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::common::{ClusterLogs, TestCluster, became_true, command, wait_until};

/// Waits until a script's grandchild has set its traps and runs `sleep`, or has ended. Its ID is printed before that.
pub(crate) fn wait_for_traps(grandchild: i32) {
    wait_until("the grandchild's traps", || {
        let stat = std::fs::read_to_string(format!("/proc/{grandchild}/stat"));
        stat.ok().is_none_or(|stat| stat.contains("(sleep)") || stat.contains(") Z "))
    });
}

/// Starts a grandchild that ignores signals, and prints both process IDs. Then runs until a line arrives on stdin, and
/// exits with the status that the line holds.
const SERVE: &str = "(trap '' TERM INT HUP USR1; exec sleep 100) & echo run $$ $!
until read status; do :; done; exit $status";

/// A peer with this lease stays a member after its crash.
const LONG_LEASE: &str = "--lease=60s";

/// A service that is healthy from the start.
const SERVICE: [&str; 4] = ["--service", "web:8080", "--health-check", "cmd:true"];

fn form(seed_args: &[&str]) -> TestCluster {
    let mut cluster = TestCluster::prepare(1, 0, seed_args, &[]);
    cluster.start_all();
    cluster
}

fn free_address(cluster: &TestCluster) -> Address {
    free(cluster.ip, 1).unwrap().remove(0)
}

/// A member that reads the catalog.
struct Client {
    member: LocalMember,
    _runtime: Runtime,
}

impl Client {
    fn join(cluster: &TestCluster) -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let join = coterie::join(free_address(cluster).to_string()).seed_list(seed_list_path(cluster.path()));
        Client { member: runtime.block_on(join.into_future()).unwrap(), _runtime: runtime }
    }

    fn wait_for(&self, description: &str, condition: impl Fn(&Endpoint) -> bool) {
        wait_until(description, || self.member.catalog().endpoints("web").iter().any(&condition));
    }
}

/// Returns the name, the state and the parent of a process.
fn describe(process: i32) -> Option<(String, char, i32)> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    let (name, rest) = stat.split_once(" (")?.1.rsplit_once(") ")?;
    Some((name.to_owned(), rest.chars().next()?, rest.split(' ').nth(1)?.parse().ok()?))
}

fn is_alive(process: i32) -> bool {
    describe(process).is_some_and(|(_, state, _)| state != 'Z')
}

fn children(parent: i32) -> Vec<i32> {
    let all =
        std::fs::read_dir("/proc").unwrap().filter_map(|it| it.ok()?.file_name().to_str()?.parse().ok());
    all.filter(|process| describe(*process).is_some_and(|(_, _, of)| of == parent)).collect()
}

fn send(process: i32, signal: Signal) {
    kill_process(Pid::from_raw(process).unwrap(), signal).unwrap();
}

/// A peer in a process group and a directory of its own.
struct Peer {
    child: Child,
    files: TempDir,
}

impl Peer {
    fn spawn(mut command: Command, files: TempDir) -> Self {
        let output = |name: &str| File::create(files.path().join(name)).unwrap();
        command.current_dir(files.path()).process_group(0).stdin(Stdio::piped());
        Peer { child: command.stdout(output("stdout")).stderr(output("stderr")).spawn().unwrap(), files }
    }

    /// Starts a peer whose command runs `setup` and then serves.
    fn start(cluster: &TestCluster, options: &[&str], setup: &str) -> Self {
        let mut peer = command();
        peer.args(["peer", &free_address(cluster).to_string(), "--config"])
            .arg(seed_list_path(cluster.path()));
        peer.args(options).args(["--", "sh", "-c", &format!("{setup}\n{SERVE}")]);
        Self::spawn(peer, tempfile::tempdir().unwrap())
    }

    /// Like `start`, and waits until the peer has joined and the command runs.
    fn serve(cluster: &TestCluster, options: &[&str], setup: &str) -> Self {
        let peer = Self::start(cluster, options, setup);
        peer.wait_for("stdout", "JOINED");
        peer.processes();
        peer
    }

    fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.files.path().join(file)).unwrap_or_default()
    }

    fn wait_for(&self, file: &str, text: &str) {
        let has_text = became_true(|| self.read(file).contains(text));
        assert!(has_text, "no {text:?} in {file}: {}\nstderr: {}", self.read(file), self.read("stderr"));
    }

    /// Returns the IDs of the shell and its grandchild.
    fn processes(&self) -> Vec<i32> {
        self.wait_for("stdout", "run ");
        let stdout = self.read("stdout");
        let ids = stdout.lines().find_map(|line| line.strip_prefix("run ")).unwrap();
        let ids: Vec<i32> = ids.split(' ').map(|id| id.parse().unwrap()).collect();
        wait_for_traps(ids[1]);
        ids
    }

    fn is_group_dead(&self) -> bool {
        !self.processes().into_iter().any(is_alive)
    }

    fn id(&self) -> i32 {
        self.child.id().cast_signed()
    }

    /// Sends a signal to the peer's process group, as a terminal does.
    fn signal(&self, signal: Signal) {
        kill_process_group(Pid::from_child(&self.child), signal).unwrap();
    }

    fn type_line(&mut self, line: &str) {
        writeln!(self.child.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    fn assert_exits_with(&mut self, status: i32) {
        wait_until("the peer to exit", || self.child.try_wait().unwrap().is_some());
        assert_eq!(self.child.wait().unwrap().code(), Some(status), "{}", self.read("stderr"));
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Waits until the seed has recorded the end of a membership, and returns whether it was a death.
fn has_died(cluster: &mut TestCluster, mark: usize) -> bool {
    cluster.wait_for("an ending", mark, &[0], |_, e| e.event == "LEFT" || e.event == "DEAD_CONFIRMED");
    cluster.events_of(mark, 0).iter().any(|e| e.event == "DEAD_CONFIRMED")
}

#[test]
fn clean_exit_is_a_leave_and_any_other_is_a_death() {
    let mut cluster = form(&[]);
    let client = Client::join(&cluster);
    for status in [0, 7, 137] {
        let mut peer = Peer::serve(&cluster, &SERVICE, "");
        client.wait_for("a healthy instance", Endpoint::is_available);
        let mark = cluster.mark();
        if status == 137 {
            send(peer.processes()[0], Signal::KILL);
        } else {
            peer.type_line(&status.to_string());
        }
        peer.assert_exits_with(status);
        assert!(peer.is_group_dead());
        assert_eq!(has_died(&mut cluster, mark), status != 0, "status {status}");
        assert_eq!(peer.read("stderr").contains(&format!("failed with status {status}")), status != 0);
        wait_until("the instance to go", || client.member.catalog().endpoints("web").is_empty());
    }
}

#[test]
fn crash_is_known_before_a_lease_allows_the_death() {
    let cluster = form(&["--lease", "60s"]);
    let client = Client::join(&cluster);
    let mut peer = Peer::serve(&cluster, &[&SERVICE[..], &[LONG_LEASE]].concat(), "");
    client.wait_for("a healthy instance", Endpoint::is_available);
    peer.type_line("1");
    client.wait_for("an unhealthy instance", |it| it.instance.health == Health::Unhealthy);
}

#[test]
fn crash_makes_a_registered_instance_unhealthy_and_keeps_its_file() {
    let cluster = form(&["--lease", "60s"]);
    let client = Client::join(&cluster);
    let (http, file) = (free_address(&cluster), cluster.path().join("registrations.json"));
    let options = ["--http", &http.to_string(), "--registrations-file", file.to_str().unwrap(), LONG_LEASE];
    let mut peer = Peer::serve(&cluster, &options, "");
    crate::registrations::register(http.socket(), "web", &serde_json::json!({"service": "web", "port": 80}));
    client.wait_for("a healthy instance", Endpoint::is_available);
    peer.type_line("1");
    client.wait_for("an unhealthy instance", |it| it.instance.health == Health::Unhealthy);
    peer.assert_exits_with(1);
    assert!(std::fs::read_to_string(file).unwrap().contains(r#""id": "web""#));
}

#[test]
fn detailed_instances_drain_and_fail_with_the_command() {
    let cluster = form(&["--lease", "60s"]);
    let client = Client::join(&cluster);
    let count = |service: &str, condition: fn(&Endpoint) -> bool| {
        client.member.catalog().endpoints(service).iter().filter(|it| condition(it)).count()
    };
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let services = |name: &str| format!("{name}:{port},id=checked,address=127.0.0.1,{name}:none");

    let mut failing = Peer::serve(&cluster, &["--service", &services("web"), LONG_LEASE], "");
    wait_until("both instances", || count("web", Endpoint::is_available) == 2);
    failing.type_line("1");
    wait_until("their failure", || count("web", |it| it.instance.health == Health::Unhealthy) == 2);

    let stopping = Peer::serve(&cluster, &["--service", &services("api"), "--drain-time", "10m"], "");
    wait_until("both instances", || count("api", Endpoint::is_available) == 2);
    stopping.signal(Signal::TERM);
    wait_until("their drain", || count("api", Endpoint::is_draining) == 2);
}

#[test]
fn service_is_unhealthy_until_its_port_accepts() {
    let cluster = form(&[]);
    let client = Client::join(&cluster);
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::new(cluster.ip, 0).into()).unwrap();
    let service = format!("web:{}", socket.local_addr().unwrap().as_socket().unwrap().port());
    let _peer = Peer::serve(&cluster, &["--service", &service], "");
    client.wait_for("an instance", |_| true);
    assert!(client.member.catalog().available_endpoints("web").is_empty());
    socket.listen(64).unwrap();
    let _listener = TcpListener::from(socket);
    client.wait_for("a healthy instance", Endpoint::is_available);
}

#[test]
fn stop_drains_before_it_signals_the_command() {
    let mut cluster = form(&[]);
    let client = Client::join(&cluster);
    let options = [&SERVICE[..], &["--drain-time", "10m", "--stop-timeout", "10m"]].concat();
    let traps = "for name in TERM INT HUP USR1; do trap \"echo got $name\" $name; done";
    let mut peer = Peer::serve(&cluster, &options, traps);
    client.wait_for("a healthy instance", Endpoint::is_available);
    let mark = cluster.mark();
    peer.signal(Signal::TERM);
    client.wait_for("a draining instance", Endpoint::is_draining);
    peer.signal(Signal::TERM);
    for (signal, name) in [(Signal::HUP, "got HUP"), (Signal::USR1, "got USR1")] {
        peer.signal(signal);
        peer.wait_for("stdout", name);
    }
    assert!(!peer.read("stdout").contains("got TERM"));
    peer.signal(Signal::INT);
    peer.wait_for("stdout", "got TERM");
    assert!(!peer.read("stdout").contains("got INT"));
    client.wait_for("the member to stay while the command stops", |_| true);
    peer.type_line("3");
    send(peer.processes()[1], Signal::KILL);
    peer.assert_exits_with(3);
    assert!(peer.is_group_dead() && !has_died(&mut cluster, mark));
}

#[test]
fn command_that_dies_of_the_stop_signal_is_a_success() {
    let mut cluster = form(&[]);
    for signal in [Signal::TERM, Signal::QUIT] {
        let mut peer = Peer::serve(&cluster, &["--stop-timeout", "1s"], "ulimit -c 0; trap 'exit 131' QUIT");
        let mark = cluster.mark();
        peer.signal(signal);
        peer.assert_exits_with(0);
        assert!(peer.is_group_dead() && !has_died(&mut cluster, mark));
    }
}

#[test]
fn stop_waits_for_the_whole_group() {
    let mut cluster = form(&[]);
    let mut peer = Peer::serve(&cluster, &["--stop-timeout", "10m"], "");
    let [shell, grandchild] = peer.processes()[..] else { panic!("the command prints two IDs") };
    let mark = cluster.mark();
    peer.signal(Signal::TERM);
    wait_until("the shell to be reaped", || describe(shell).is_none());
    // A peer that did not wait would have killed the group by the end of this join.
    let _client = Client::join(&cluster);
    assert!(is_alive(grandchild) && peer.child.try_wait().unwrap().is_none());
    send(grandchild, Signal::KILL);
    peer.assert_exits_with(0);
    assert!(!has_died(&mut cluster, mark) && !peer.read("stderr").contains("killing"));

    let mut peer = Peer::serve(&cluster, &["--stop-timeout", "2s"], "");
    peer.signal(Signal::TERM);
    peer.assert_exits_with(0);
    assert!(
        peer.is_group_dead() && peer.read("stderr").contains("killing the rest of the command's processes")
    );
}

/// Starts a worker that has no signal handlers and ends when the file `done` exists.
pub(crate) const WORKER: &str = "(until test -e done; do sleep 0.05; done; echo worker finished) &
for name in TERM HUP; do trap \"echo got $name\" $name; done";

#[test]
fn mixed_kill_mode_signals_only_the_command() {
    let cluster = form(&[]);
    let peer = Peer::serve(&cluster, &["--kill-mode", "mixed", "--stop-timeout", "10m"], WORKER);
    for (signal, name) in [(Signal::HUP, "got HUP"), (Signal::TERM, "got TERM")] {
        peer.signal(signal);
        peer.wait_for("stdout", name);
    }
    File::create(peer.files.path().join("done")).unwrap();
    peer.wait_for("stdout", "worker finished");
}

#[test]
fn stop_is_bounded_without_a_quorum() {
    let mut cluster = form(&[]);
    let options = [&SERVICE[..], &["--drain-time", "0s", "--stop-timeout", "100ms"]].concat();
    let mut stubborn = Peer::serve(&cluster, &options, "trap '' TERM");
    let mut crashing = Peer::serve(&cluster, &options, "");
    cluster.pause(0);
    stubborn.signal(Signal::TERM);
    crashing.type_line("5");
    crashing.assert_exits_with(5);
    stubborn.assert_exits_with(137);
    assert!(stubborn.is_group_dead() && stubborn.read("stderr").contains("did not exit within 100ms"));
}

/// The drain and the command take 8 s, so the limit of the whole stop cuts the leave short.
#[test]
fn one_limit_covers_all_steps_of_a_stop() {
    let mut cluster = form(&[]);
    let mut peer = Peer::serve(&cluster, &SERVICE, "trap '' TERM");
    cluster.pause(0);
    peer.signal(Signal::TERM);
    peer.assert_exits_with(137);
    assert!(peer.read("stderr").contains("the stop has taken 9.5s"), "{}", peer.read("stderr"));
}

/// The seed rejects the peer, because another peer answers at its address. The seed starts only when the shell has set
/// its trap. `join_timeout_exits_with_failure` shows on simulated time that `--join-timeout` causes the same exit.
#[test]
fn failed_join_stops_the_command() {
    let mut cluster = TestCluster::prepare(1, 1, &[], &["--messages", "0"]);
    cluster.start(1);
    cluster.wait_for_all("LISTENING", &[1]);
    let mut peer = command();
    peer.args(["peer", &cluster.address(1).to_string(), "--listen", &free_address(&cluster).to_string()]);
    peer.arg("--config").arg(seed_list_path(cluster.path()));
    peer.args(["--", "sh", "-c", &format!("trap 'echo got TERM; exit' TERM\n{SERVE}")]);
    let mut peer = Peer::spawn(peer, tempfile::tempdir().unwrap());
    peer.processes();
    cluster.start(0);
    peer.assert_exits_with(1);
    assert!(peer.read("stderr").contains("rejected: address_in_use"), "{}", peer.read("stderr"));
    assert!(peer.is_group_dead() && peer.read("stdout").contains("got TERM"));
}

/// Starts a peer whose command has left a daemon that ignores SIGTERM, and returns that daemon's ID too.
fn serve_with_daemon(cluster: &TestCluster, options: &[&str]) -> (Peer, i32) {
    let peer =
        Peer::serve(cluster, options, r#"(setsid sh -c 'trap "" TERM; echo $$ > daemon; exec sleep 100' &)"#);
    peer.wait_for("daemon", "\n");
    let daemon = peer.read("daemon").trim().parse().unwrap();
    (peer, daemon)
}

#[test]
fn descendants_end_before_the_peer_does() {
    let cluster = form(&[]);
    let kill_supervisor = |peer: &mut Peer| {
        let is_supervisor =
            |child: &i32| describe(*child).is_some_and(|(name, ..)| name == "peer-supervisor");
        send(children(peer.id()).into_iter().find(is_supervisor).unwrap(), Signal::KILL);
        peer.wait_for("stderr", "its supervisor has died");
    };
    type Ending = fn(&mut Peer);
    let endings: [(Ending, i32); 3] =
        [(|peer| peer.type_line("4"), 4), (|peer| peer.signal(Signal::TERM), 0), (kill_supervisor, 137)];
    for (end, status) in endings {
        let (mut peer, daemon) = serve_with_daemon(&cluster, &["--stop-timeout", "1s"]);
        end(&mut peer);
        peer.assert_exits_with(status);
        assert!(peer.is_group_dead() && !is_alive(daemon));
    }
}

#[test]
fn killed_peer_takes_the_descendants_with_it() {
    let cluster = form(&[]);
    let (peer, daemon) = serve_with_daemon(&cluster, &[]);
    peer.signal(Signal::KILL);
    wait_until("all to die", || peer.is_group_dead() && !is_alive(daemon));
}

#[test]
fn daemon_of_a_hook_outlives_the_command() {
    let cluster = form(&[]);
    let hook = "test -e hook || { setsid sleep 100 & echo $! > hook; }";
    let (mut peer, daemon) = serve_with_daemon(&cluster, &["--on-event", hook]);
    let _client = Client::join(&cluster);
    peer.wait_for("hook", "\n");
    peer.type_line("0");
    peer.assert_exits_with(0);
    let of_hook = peer.read("hook").trim().parse().unwrap();
    assert!(is_alive(of_hook) && !is_alive(daemon));
    send(of_hook, Signal::KILL);
}

#[test]
fn suspending_the_peer_suspends_the_command() {
    let cluster = form(&[]);
    let mut peer = Peer::serve(&cluster, &[], "");
    peer.signal(Signal::TSTP);
    let processes = [peer.processes(), vec![peer.id()]].concat();
    wait_until("all to pause", || processes.iter().all(|it| describe(*it).unwrap().1 == 'T'));
    peer.signal(Signal::CONT);
    peer.type_line("4");
    peer.assert_exits_with(4);
}

#[test]
fn wrapper_leaves_the_statuses_of_checks_to_their_tasks() {
    let cluster = form(&[]);
    let client = Client::join(&cluster);
    let check =
        ["--health-check", "cmd:echo pass >> checks", "--health-interval", "100ms", "--health-fall", "1"];
    let peer = Peer::serve(&cluster, &[&SERVICE[..2], &check, &["--health-timeout", "20s"]].concat(), "");
    client.wait_for("a healthy instance", Endpoint::is_available);
    let epoch = client.member.catalog().epoch;
    wait_until("ten checks", || peer.read("checks").lines().count() > 10);
    assert_eq!(client.member.catalog().epoch, epoch, "{}", peer.read("stderr"));
}

#[test]
fn demo_messages_need_their_option() {
    let cluster = form(&[]);
    let quiet = Peer::serve(&cluster, &["--message-interval", "1ms"], "");
    let sending = Peer::serve(&cluster, &["--message-interval", "50ms", "--messages", "1000"], "");
    sending.wait_for("stdout", "GOSSIP_SENT");
    assert!(!quiet.read("stdout").contains("GOSSIP_SENT"));
}

/// Starts a peer with `words` in a directory that has seed lists and scripts.
fn start_with_files(cluster: &TestCluster, words: &str) -> Peer {
    let files = tempfile::tempdir().unwrap();
    let list = std::fs::read_to_string(seed_list_path(cluster.path())).unwrap();
    let write = |name: &str, text: &str, mode: u32| {
        let path = files.path().join(name);
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(path, PermissionsExt::from_mode(mode)).unwrap();
    };
    write("config.csv", &list, 0o644);
    write("list.csv", &list, 0o644);
    write("true", &list, 0o755);
    write("invalid.csv", "ip,port\nx,y\n", 0o644);
    write("unmarked", "#!/bin/sh\n", 0o644);
    // Another thread's child could inherit a file that this process is writing, which would prevent its execution.
    let scripts = r"printf '#!/bin/sh\nexit 42\n' >script; printf '#!/no/such/interpreter\n' >broken; chmod 755 script broken";
    assert!(Command::new("sh").args(["-ec", scripts]).current_dir(files.path()).status().unwrap().success());
    let address = free_address(cluster);
    let words = words.replace("IP", &address.ip().to_string()).replace("PORT", &address.port().to_string());
    let mut peer = command();
    peer.arg("peer").args(words.split(' '));
    let mut peer = Peer::spawn(peer, files);
    // The peer may have exited already.
    let _ = peer.child.stdin.take().unwrap().write_all(list.as_bytes());
    peer
}

#[test]
fn separator_within_the_address_starts_no_command() {
    let cluster = form(&[]);
    for (words, list) in [
        ("-- PORT", "config.csv"),
        ("-- IP:PORT", "config.csv"),
        ("-- IP PORT list.csv", "list.csv"),
        ("IP -- PORT", "config.csv"),
        ("IP -- PORT list.csv", "list.csv"),
        ("IP --messages 0 PORT -- list.csv", "list.csv"),
        ("IP:PORT -- list.csv", "list.csv"),
        ("IP:PORT -- true", "true"),
        ("IP:PORT -- ./true", "./true"),
        ("IP:PORT -- /dev/stdin", "/dev/stdin"),
        ("IP PORT list.csv --", "list.csv"),
    ] {
        let peer = start_with_files(&cluster, words);
        peer.wait_for("stdout", &format!("config={list} "));
        assert_eq!(children(peer.id()), [0; 0], "{words}");
    }
}

#[test]
fn words_after_a_complete_address_are_a_command() {
    let cluster = form(&[]);
    for (words, status, message) in [
        ("IP:PORT -- ./script", 42, "failed with status 42"),
        ("IP PORT -- false", 1, "failed with status 1"),
        ("IP PORT list.csv -- ./script --help -- x", 42, "failed with status 42"),
        ("IP:PORT -- ./broken", 127, "cannot run"),
        ("IP:PORT -- no-such-program", 2, "command not found"),
        ("IP:PORT -- ./unmarked", 2, "not an executable file"),
        ("IP:PORT -- missing.csv", 2, "missing.csv: No such file"),
        ("IP:PORT -- invalid.csv", 2, "peer: invalid.csv"),
        ("-- ./script", 2, "put it before `--`"),
        ("-- 70000", 2, "port 70000"),
        ("--check IP:PORT -- ./script", 2, "cannot be used with"),
        ("IP:PORT --drain-time 3 -- ./script", 2, "a duration with a unit"),
    ] {
        let mut peer = start_with_files(&cluster, words);
        peer.assert_exits_with(status);
        assert!(peer.read("stderr").contains(message), "{words}: {}", peer.read("stderr"));
    }
}
