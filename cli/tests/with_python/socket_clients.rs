//! Candidates at a peer's socket that declare that their work ends with their process.

#![cfg(target_os = "linux")]

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use coterie_local_cluster::LogEvent;
use coterie_local_cluster::directory::seed_list_path;
use coterie_test_support::{ClusterLogs, TestCluster, wait_for_success, wait_until};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

/// A cluster whose lease, like the clients' TTL, outlasts every wait of a test.
struct Host {
    cluster: TestCluster,
    files: TempDir,
    /// The clients. Each exits when its stdin closes.
    clients: Vec<Child>,
}

impl Host {
    fn start() -> Self {
        let files = tempfile::tempdir().unwrap();
        let socket = format!("--socket={}", files.path().join("peer.sock").display());
        let mut cluster = TestCluster::prepare(1, 1, &["--lease=60s"], &["--messages=0", &socket]);
        cluster.start_all();
        Host { cluster, files, clients: Vec::new() }
    }

    /// Runs a client until it has played `scenario`. Returns its working process.
    fn play(&mut self, target: &str, scenario: &str) -> Pid {
        let mut client = Command::new("python3")
            .arg(format!("{}/cli/tests/with_python/socket_client.py", super::ROOT))
            .arg(self.files.path().join("peer.sock"))
            .args([target, scenario])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(client.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        self.clients.push(client);
        Pid::from_raw(line.trim().strip_prefix("ready ").expect(scenario).parse().unwrap()).unwrap()
    }

    /// Waits for the end of the last candidate.
    fn ended(&mut self) -> LogEvent {
        let number = Some(self.clients.len() as u64);
        let is_end = |it: &LogEvent| it.event == "HTTP_CANDIDATE_ENDED" && it.number("candidate") == number;
        self.cluster.wait_for("the candidate to end", 0, &[1], |_, it| is_end(it));
        self.cluster.seen.iter().map(|(_, it)| it).find(|it| is_end(it)).unwrap().clone()
    }

    fn output(&self, args: &[&str]) -> String {
        let config = seed_list_path(self.cluster.path());
        let output = wait_for_success(&[args, &["--config", config.to_str().unwrap()]].concat());
        String::from_utf8(output.stdout).unwrap()
    }

    fn leads(&self, election: &str) -> bool {
        let leaders = self.output(&["elections", "--linearizable"]);
        leaders
            .lines()
            .any(|line| line.split_whitespace().next() == Some(election) && line.contains("token="))
    }
}

fn election(name: &str) -> String {
    format!("/v1/elections/{name}/candidates?ttl=60s")
}

#[test]
fn exit_of_a_declared_client_frees_its_leadership_and_its_shards() {
    let mut host = Host::start();
    let group = "/v1/shard-groups/jobs/candidates?shards=2&ttl=60s".to_owned();
    for (target, subject) in [(election("jobs"), "--election"), (group, "--shard-group")] {
        kill_process(host.play(&target, "killed"), Signal::KILL).unwrap();
        let claim = "its kernel has proved the exit of the client's process";
        wait_until(subject, || host.output(&["explain", subject, "jobs"]).contains(claim));
        // The successor gets the work.
        host.play(&target, "killed");
    }
}

#[test]
fn only_the_exit_of_the_whole_process_ends_the_wait() {
    let mut host = Host::start();
    for (name, scenario) in [("a", "closes its stream"), ("b", "child exits"), ("c", "thread exits")] {
        let client = host.play(&election(name), scenario);
        let ended = host.ended();
        assert!(ended.number("wait_ms") > Some(0) && ended.get("exit").is_empty(), "{}", ended.line);
        assert!(host.leads(name), "{scenario}");
        kill_process(client, Signal::KILL).unwrap();
        wait_until(scenario, || !host.leads(name));
    }
}

#[test]
fn daemon_and_undeclared_client_keep_the_full_wait() {
    let mut host = Host::start();
    let scenarios = [("a", "daemon connects"), ("b", "daemon inherits"), ("c", "undeclared")];
    for (name, scenario) in scenarios {
        kill_process(host.play(&election(name), scenario), Signal::KILL).unwrap();
        let ended = host.ended();
        assert!(ended.number("wait_ms") > Some(0) && ended.get("exit").is_empty(), "{}", ended.line);
    }
    // The peer has handled a later exit.
    kill_process(host.play(&election("control"), "killed"), Signal::KILL).unwrap();
    wait_until("the control", || !host.leads("control"));
    assert!(scenarios.iter().all(|(name, _)| host.leads(name)));
}
