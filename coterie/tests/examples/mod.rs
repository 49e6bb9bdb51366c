//! Runs each example as a process and checks its documented behaviour.

#![cfg(target_os = "linux")]

mod cache;
mod queue;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use coterie::testing::TestCluster;
use coterie_common::base::clock::Clock;
use coterie_test_support::DEADLINE;
use coterie_test_support::http::{get, http_request, send};
use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};

/// A timer that expires after `DEADLINE`.
struct Deadline(Clock);

impl Deadline {
    fn new() -> Self {
        Deadline(Clock::start())
    }

    fn left(&self) -> Duration {
        DEADLINE.saturating_sub(Duration::from_nanos(self.0.now().as_nanos()))
    }
}

/// A cluster and a directory with its seed list, which the examples find through `COTERIE_CONFIG`.
struct ExampleCluster {
    cluster: TestCluster,
    directory: tempfile::TempDir,
}

impl ExampleCluster {
    async fn new() -> Self {
        let cluster = TestCluster::start(1).await.unwrap();
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("config.txt"), cluster.seeds[0].address().to_string()).unwrap();
        ExampleCluster { cluster, directory }
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    fn run(&self, name: &str, arguments: &[&str]) -> Example {
        let mut command = Command::new(program(name));
        // Tests pause examples, and the kernel may send SIGHUP to a whole process group that has a paused member.
        command.process_group(0);
        #[expect(
            unsafe_code,
            reason = "Ctrl-C does not reach that group, so the example must end with the test"
        )]
        // SAFETY: The closure makes one system call and allocates nothing.
        unsafe {
            command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?));
        }
        let mut child = command
            .args(arguments)
            .env("COTERIE_CONFIG", self.path().join("config.txt"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("{name}: {error}"));
        let (sender, output) = channel();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        std::thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Example { name: name.to_owned(), child, output }
    }
}

/// Returns the path of an example's binary. A plain `cargo test` builds the examples, but `--test` does not.
fn program(name: &str) -> PathBuf {
    let program = coterie_test_support::built(&format!("examples/{name}")).unwrap_or_default();
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples").join(name).with_extension("rs");
    let changed = |path: &Path| std::fs::metadata(path).and_then(|about| about.modified()).ok();
    assert!(changed(&program) >= changed(&source), "{name} is missing or stale; run cargo build --examples");
    program
}

struct Example {
    name: String,
    child: Child,
    output: Receiver<String>,
}

impl Example {
    /// Waits for an output line that contains `text`, and returns the rest of that line.
    fn wait_for_output(&self, text: &str) -> String {
        let deadline = Deadline::new();
        loop {
            let line = self.output.recv_timeout(deadline.left());
            let line = line.unwrap_or_else(|_| panic!("{} never printed {text:?}", self.name));
            if let Some((_, rest)) = line.split_once(text) {
                return rest.to_owned();
            }
        }
    }

    fn write_stdin(&mut self, line: &str) {
        writeln!(self.child.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }
}

impl Drop for Example {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Sends `lines`, closes the write half, and returns the response.
fn send_lines(address: &str, lines: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(lines.as_bytes()).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

/// The README shows the three lines that distinguish `words.rs` from `words_alone.rs`.
#[tokio::test]
async fn words_example_joins_in_three_lines() {
    let source = |name: &str| {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples").join(name);
        std::fs::read_to_string(path).unwrap()
    };
    let alone = source("words_alone.rs");
    let joined = source("words.rs");
    let before: Vec<&str> = alone.lines().skip(1).collect();
    let added: Vec<&str> = joined.lines().skip(1).filter(|line| !before.contains(line)).collect();
    assert_eq!((added.len(), before.len() + 3), (3, joined.lines().count() - 1));
    for line in added {
        assert!(
            include_str!("../../README.md").contains(&format!("+{line}\n")),
            "missing from the README: {line}"
        );
    }
    let cluster = ExampleCluster::new().await;
    let one = cluster.run("words", &[]);
    let other = cluster.run("words", &[]);
    let one = one.wait_for_output("listening on ");
    let other = other.wait_for_output("listening on ");
    assert_eq!(send_lines(&one, "set a b\nget a\n"), "\nb\n");
    let deadline = Deadline::new();
    while !send_lines(&one, "servers\n").contains(&format!("endpoint={other}")) {
        assert!(!deadline.left().is_zero(), "{other} never appeared in the view");
    }
}

#[tokio::test]
async fn chat_example_delivers_messages_and_changes() {
    let cluster = ExampleCluster::new().await;
    let mut ada = cluster.run("chat", &["ada"]);
    ada.wait_for_output("members online: ");
    let mut bob = cluster.run("chat", &["bob"]);
    ada.wait_for_output(" joined");
    bob.write_stdin("hello");
    ada.wait_for_output("bob: hello");
    bob.write_stdin("a\u{1b}[2J\rb");
    assert_eq!(ada.wait_for_output("bob: a"), "?[2J?b");
    ada.write_stdin("hi");
    bob.wait_for_output("ada: hi");
    drop(bob.child.stdin.take());
    ada.wait_for_output(" left; 1 member");
}

#[tokio::test]
async fn ring_example_moves_only_dead_members_keys() {
    // Returns the shards and the lowest token in the next `count` lines, which must start with `verb`.
    let read = |example: &Example, verb: &str, count: usize| {
        let event = |_| {
            let line = example.wait_for_output("");
            let words: Vec<&str> = line.split([' ', ',']).collect();
            assert_eq!(words[0], verb, "{line}");
            (words[2].parse::<u32>().unwrap(), words[5].parse::<u64>().unwrap())
        };
        let (shards, tokens): (Vec<u32>, Vec<u64>) = (0..count).map(event).unzip();
        (shards, tokens.into_iter().min().unwrap())
    };
    // The hash is fixed, so the name `b` always takes these shards from `a`.
    let moved = [0, 2, 3, 4, 6, 8, 11, 13, 14, 15];
    let cluster = ExampleCluster::new().await;
    let one = cluster.run("ring", &["a"]);
    let (all, mut token) = read(&one, "gained", 16);
    assert_eq!(all, Vec::from_iter(0..16), "the first member owns all shards");
    for _restart in 0..2 {
        let other = cluster.run("ring", &["b"]);
        let (gained, others_token) = read(&other, "gained", moved.len());
        let (lost, _) = read(&one, "lost", moved.len());
        drop(other);
        let (regained, next_token) = read(&one, "gained", moved.len());
        assert_eq!([gained, lost, regained], [moved; 3]);
        assert!(token < others_token && others_token < next_token);
        token = next_token;
    }
}

#[tokio::test]
async fn fenced_store_rejects_former_leader() {
    let cluster = ExampleCluster::new().await;
    let store = cluster.run("fenced_store", &[]);
    let address = store.wait_for_output("listening on ");
    let first = cluster.run("leader", &[&address]);
    let (own, _) = first
        .wait_for_output("")
        .split_once(' ')
        .map(|(own, rest)| (own.to_owned(), rest.to_owned()))
        .unwrap();
    let stale = first.wait_for_output("leading with token ");
    first.wait_for_output(&format!("stored with token {stale}: by {own}"));
    let second = cluster.run("leader", &[&address]);
    second.wait_for_output(" joined the cluster");
    first.signal(Signal::STOP);
    // The second process leads once the first one's lease has ended. Whether the first writes again before it notices
    // that depends on timing, so the test sends the stale write itself.
    let token = |leader: &Example| leader.wait_for_output("leading with token ").parse::<u64>().unwrap();
    let kept = token(&second);
    second.wait_for_output(&format!("stored with token {kept}: "));
    assert!(send_lines(&address, &format!("{stale} too late\n")).starts_with("rejected: token "));
    first.signal(Signal::CONT);
    assert_eq!(first.wait_for_output("lost the leadership: "), "lease_lapsed");
    // The former leader campaigns again, and takes over when its successor is killed.
    drop(second);
    assert!(token(&first) > kept);
    first.wait_for_output("stored with token ");
    assert!(send_lines(&address, "none\n").starts_with("rejected: expected TOKEN VALUE"));
}

#[tokio::test]
async fn cache_example_invalidates_on_write() {
    let cluster = ExampleCluster::new().await;
    let directory = cluster.path().to_str().unwrap().to_owned();
    let mut one = cluster.run("cache", &[&directory]);
    let mut other = cluster.run("cache", &[&directory]);
    one.wait_for_output("get NAME");
    other.wait_for_output("get NAME");
    one.write_stdin("set fruit pear");
    one.wait_for_output("pear (written)");
    let deadline = Deadline::new();
    let mut answer = String::new();
    while !answer.contains("(cached)") {
        assert!(!deadline.left().is_zero(), "the value was never cached: {answer}");
        other.write_stdin("get fruit");
        answer = other.wait_for_output("pear ");
    }
    one.write_stdin("set fruit plum");
    one.wait_for_output("plum (written)");
    while !answer.contains("plum") {
        assert!(!deadline.left().is_zero(), "the value was never invalidated: {answer}");
        other.write_stdin("get fruit");
        answer = other.wait_for_output("");
    }
}

#[tokio::test]
async fn service_example_answers_as_member() {
    let cluster = ExampleCluster::new().await;
    let service = cluster.run("service", &[]);
    let address = service.wait_for_output("listening on ");
    assert!(get(address.parse().unwrap(), "/").2.contains("hello from a cluster of 1 at epoch "));
}

#[tokio::test]
async fn balancer_example_moves_requests_off_a_killed_backend() {
    let cluster = ExampleCluster::new().await;
    let client = cluster.run("balancer", &["client"]);
    client.wait_for_output("no backend answered");
    let [killed, survivor] = [(); 2].map(|()| cluster.run("balancer", &["backend"]));
    let greetings = [&killed, &survivor]
        .map(|backend| format!("hello from {}", backend.wait_for_output("listening on ")));
    for greeting in &greetings {
        client.wait_for_output(greeting);
    }
    drop(killed);
    // A balancer that still had both backends would pass this once in a million tries.
    let deadline = Deadline::new();
    while !(0..20).all(|_| client.wait_for_output("") == greetings[1]) {
        assert!(!deadline.left().is_zero(), "requests still go to the killed backend");
    }
}

#[tokio::test]
async fn whiteboard_example_shares_strokes() {
    let cluster = ExampleCluster::new().await;
    let one = cluster.run("whiteboard", &[]);
    let other = cluster.run("whiteboard", &[]);
    let [one, other] = [&one, &other].map(|it| it.wait_for_output("open http://").parse().unwrap());
    assert!(get(one, "/").2.contains("<canvas"));
    let strokes = send(other, "GET /strokes HTTP/1.1", "");
    let stroke = "[1.0,2.0,3.0,4.0]";
    assert_eq!(http_request(one, "POST /draw HTTP/1.1\r\nContent-Type: application/json", stroke).0, 200);
    let mut lines = BufReader::new(strokes).lines().map_while(Result::ok);
    assert!(lines.any(|line| line == format!("data: {stroke}")), "the stroke never reached the other page");
}
