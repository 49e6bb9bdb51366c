//! `peer --socket`: its access rules, and the members that name it as their witness.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use coterie_common::base::limits::WITNESSED_MEMBERS_MAX;
use coterie_common::net::platform::{Process, raise_descriptor_limit};
use coterie_common::net::witness::WitnessLink;
use coterie_common::wire::message::{ClusterId, ExitStatement};
use coterie_common::{Address, Incarnation, MemberId, SecretKey};
use coterie_local_cluster::directory::seed_list_path;
use rustix::process::{Pid, Signal, kill_process};

use super::{add_peer, assert_lease_holds, explain, form};
use crate::common::{ClusterLogs, DEADLINE, TestCluster, run, wait_until};

/// Sends `request`, and returns the whole answer.
fn exchange(socket: &Path, request: &str) -> String {
    let (mut stream, mut answer) = (UnixStream::connect(socket).unwrap(), String::new());
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    // The peer resets a connection that has unread bytes.
    let _ = stream.read_to_string(&mut answer);
    answer
}

fn option(socket: &Path) -> String {
    format!("--socket={}", socket.display())
}

#[test]
fn socket_allows_programs_without_a_secret_and_no_operator() {
    let (mut cluster, files) = (form(true), tempfile::tempdir().unwrap());
    let socket = files.path().join("peer.sock");
    let peer = add_peer(&mut cluster, &[&option(&socket)]);
    wait_until("the peer's first view", || {
        exchange(&socket, "GET /ready HTTP/1.0\r\n\r\n").contains("200 OK")
    });
    let (web, pid) = (r#"{"service":"web","port":80}"#, std::process::id());
    let declare = |pid| format!("POST /v1/elections/a/candidates?ends_with_pid={pid}");
    for (line, header, body, expected) in [
        ("GET /v1/members", "", "", "200 OK"),
        ("PUT /v1/registrations/a", "", web, "204 No Content"),
        ("DELETE /v1/registrations/a", "", "", "204 No Content"),
        ("POST /v1/attachments", "", web, "exactly one check"),
        ("POST /v1/candidates/00/renew", "", "", "this candidate has ended or is unknown"),
        (&declare(pid + 1), "", "", &format!("but process {pid} has connected")),
        ("POST /v1/leave", "", "", "--socket allows only"),
        ("POST //v1/leave", "", "", "--socket allows only"),
        ("PUT /v1/drain", "", "", "--socket allows only"),
        ("DELETE /v1/drain", "", "", "--socket allows only"),
        ("PATCH /v1/tags", "", "{}", "--socket allows only"),
        ("POST /v1/broadcast", "", "text", "--socket allows only"),
        ("GET /v1/members", "Via: proxy\r\n", "", "403 Forbidden"),
        (&declare(pid), "Via: proxy\r\n", "", "403 Forbidden"),
    ] {
        let request = format!("{line} HTTP/1.0\r\n{header}Content-Length: {}\r\n\r\n{body}", body.len());
        let answer = exchange(&socket, &request);
        assert!(answer.contains(expected), "{line}: {answer}");
    }
    assert!(cluster.cluster.is_alive(peer));

    let seeds = seed_list_path(cluster.path());
    let second = run(&["peer", "127.0.0.1:1", "--config", seeds.to_str().unwrap(), &option(&socket)]);
    assert!(String::from_utf8(second.stderr).unwrap().contains("another process listens there"));
}

#[test]
fn deleted_socket_returns_with_its_mode() {
    let (mut cluster, files) = (form(true), tempfile::tempdir().unwrap());
    let socket = files.path().join("peer.sock");
    // The peer keeps the mode of an abandoned socket.
    drop(UnixListener::bind(&socket).unwrap());
    fs::set_permissions(&socket, Permissions::from_mode(0o666)).unwrap();
    add_peer(&mut cluster, &[&option(&socket)]);
    for _ in 0..2 {
        fs::remove_file(&socket).unwrap();
        wait_until("the new socket", || UnixStream::connect(&socket).is_ok());
        assert!(exchange(&socket, "GET /health HTTP/1.0\r\n\r\n").contains("200 OK"));
        assert_eq!(socket.metadata().unwrap().mode() & 0o777, 0o666);
    }
}

#[test]
fn declaration_over_tcp_is_refused() {
    let mut cluster = form(false);
    let peer = add_peer(&mut cluster, &["--http=0"]);
    let head = format!("POST /v1/elections/a/candidates?ends_with_pid={} HTTP/1.1", std::process::id());
    let (status, _, text) =
        crate::common::http::http_request(cluster.server_address(peer, "http"), &head, "");
    assert!(status == 403 && text.contains("needs a direct connection"), "{text}");
}

#[tokio::test]
async fn witness_names_the_cause_of_each_refusal() {
    let (files, process) = (tempfile::tempdir().unwrap(), Process::own().unwrap());
    let socket = files.path().join("peer.sock");
    // Without seeds the peer has no cluster, and accepts any statement.
    let mut cluster = TestCluster::prepare(1, 1, &[], &[&option(&socket)]);
    cluster.start(1);
    cluster.wait_for_all("LISTENING", &[1]);
    let member = MemberId { address: cluster.address(1), incarnation: Incarnation(9) };
    let statement = ExitStatement::new(ClusterId([1; 16]), member, &SecretKey::from_bytes([1; 32]));
    for (request, cause) in [
        (format!("EXIT {statement}\n"), "no pidfd has arrived"),
        ("EXIT nonsense\n".to_owned(), "expected CLUSTER"),
        (format!("EXIT {}\n", "a".repeat(600)), "expected one line"),
    ] {
        let answer = exchange(&socket, &request);
        assert!(answer.starts_with(&format!("ERROR {cause}")), "{answer}");
    }
    raise_descriptor_limit();
    let open = async || WitnessLink::open(&socket, &statement, &process).await;
    let mut links = vec![crate::common::eventually("the peer to start", open).await];
    while links.len() < WITNESSED_MEMBERS_MAX {
        links.push(open().await.unwrap());
    }
    assert!(open().await.unwrap_err().to_string().contains("maximum of 1024 members"));
    assert!(exchange(&socket, "GET /health HTTP/1.0\r\n\r\n").contains("200 OK"));

    cluster.start(0);
    cluster.wait_for_all("JOINED", &[1]);
    let is_foreign =
        async || open().await.err().filter(|it| it.to_string().contains("another cluster")).ok_or(());
    crate::common::eventually("the refusal of another cluster", is_foreign).await;
}

/// The variable that makes this test program a member. It holds the cluster's directory and the witness's socket.
const AS_MEMBER: &str = "TEST_WITNESSED_MEMBER";

/// A Rust member in a process of its own, which campaigns and names a witness.
struct Member {
    child: Child,
    address: Address,
}

impl Member {
    fn start(cluster: &TestCluster, socket: &Path) -> Self {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "exits::socket::rust_member_is_witnessed_across_a_restart_of_the_peer",
                "--nocapture",
            ])
            .env(AS_MEMBER, format!("{}\n{}", cluster.path().display(), socket.display()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.as_mut().unwrap()).lines();
        let address = lines.find_map(|line| line.unwrap().rsplit_once("member at ")?.1.parse().ok()).unwrap();
        Member { child, address }
    }

    /// Runs the member until its stdin closes.
    async fn run(paths: &str) {
        let (directory, socket) = paths.split_once('\n').unwrap();
        let join = coterie::join("127.0.0.1:0").seed_list(seed_list_path(Path::new(directory)));
        let member = join.token_file(Path::new(directory).join("join.token")).witness(socket).await.unwrap();
        wait_until("the lease", || member.is_active());
        println!("member at {}", member.address());
        let _ = std::io::stdin().read_line(&mut String::new());
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = (self.child.kill(), self.child.wait());
    }
}

#[tokio::test]
async fn rust_member_is_witnessed_across_a_restart_of_the_peer() {
    if let Ok(paths) = std::env::var(AS_MEMBER) {
        return Member::run(&paths).await;
    }
    let (mut cluster, files) = (form(true), tempfile::tempdir().unwrap());
    let socket = files.path().join("peer.sock");
    let member = Member::start(&cluster, &socket);
    let config = seed_list_path(cluster.path());
    let wait_for_warning = |is_wanted: bool| {
        wait_until("the warning to change", || {
            let report = run(&["doctor", "--config", config.to_str().unwrap()]);
            let text = String::from_utf8(report.stdout).unwrap();
            text.contains(" answers") && text.contains("has no witness") == is_wanted
        });
    };
    wait_for_warning(true);
    let peer = add_peer(&mut cluster, &[&option(&socket)]);
    wait_for_warning(false);
    cluster.stop(peer);
    wait_for_warning(true);
    cluster.start(peer);
    wait_for_warning(false);

    kill_process(Pid::from_child(&member.child), Signal::STOP).unwrap();
    let address = member.address;
    assert_lease_holds(&mut cluster, address);
    drop(member);
    cluster.wait_for_death(0, address, &cluster.seeds());
    let proof = format!("the peer {} on its host", cluster.address(peer));
    assert!(explain(&cluster, &["last"]).contains(&format!("its exit was proved by {proof}")));
    assert!(
        explain(&cluster, &["last", "--format", "json"]).contains(&format!(r#""exit_proved_by":"{proof}""#))
    );
}
