//! Tests of `coterie up`.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::output::{stderr, stdout};
use crate::common::{command, run, wait_for_success, wait_until};

fn signal(pid: u64, signal: Signal) {
    kill_process(Pid::from_raw(i32::try_from(pid).unwrap()).unwrap(), signal).unwrap();
}

/// Starts `up` and returns its output lines. `up` exits after a minute, so that no test waits for a line for ever.
pub(crate) fn spawn(run_dir: &Path, options: &[&str]) -> (Child, impl Iterator<Item = String> + use<>) {
    let mut up = command()
        .args(["up", "--for", "60s", "--dir", run_dir.to_str().unwrap()])
        .args(options)
        // `up` must not pass this on: it reads the logs of its nodes as text.
        .env("COTERIE_LOG_FORMAT", "json")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(up.stdout.take().unwrap()).lines().map(Result::unwrap);
    (up, lines)
}

/// Starts `up` with two peers.
fn start(run_dir: &Path, options: &[&str]) -> (Child, impl Iterator<Item = String> + use<>) {
    spawn(run_dir, &[&["--peers", "2"], options].concat())
}

/// Runs `up` until it prints a line that starts with `last`, stops it, and returns all of its output.
fn run_until(run_dir: &Path, options: &[&str], last: &str) -> String {
    let (up, mut lines) = spawn(run_dir, options);
    let mut output = String::new();
    let found = lines.any(|line| {
        output.extend([&line, "\n"]);
        line.starts_with(last)
    });
    assert!(found, "no line starts with {last:?}:\n{output}");
    stop_up(up);
    lines.fold(output, |output, line| output + &line + "\n")
}

/// Starts `up` with two peers and waits until the cluster has formed.
fn form(run_dir: &Path) -> (Child, impl Iterator<Item = String>) {
    let (up, mut lines) = start(run_dir, &[]);
    assert!(lines.any(|line| line.starts_with("formed in ")));
    (up, lines)
}

#[test]
fn secure_demo_shows_broadcasts() {
    let directory = tempfile::tempdir().unwrap();
    let run_dir = directory.path().join("run");
    let (up, mut lines) = start(&run_dir, &["--secure"]);
    assert!(lines.any(|line| line.starts_with("formed in ")));
    assert!(send_control(&run_dir, "send typed").starts_with("done\n"));
    let records = records(&run_dir);
    let first_peer = records.as_array().unwrap().iter().find(|node| node["role"] == "peer").unwrap();
    wait_until("the typed line and a demo message", || {
        let log = std::fs::read_to_string(first_peer["log"].as_str().unwrap()).unwrap();
        log.contains(" content=typed ") && log.matches(" GOSSIP_SENT ").count() > 1
    });
    stop_up(up);
}

/// Returns the node records in `cluster.json`.
pub(crate) fn records(run_dir: impl AsRef<Path>) -> Value {
    let text = std::fs::read_to_string(run_dir.as_ref().join("cluster.json")).unwrap();
    serde_json::from_str(&text).unwrap()
}

/// Stops `up` with SIGTERM and asserts that it exits with 0.
pub(crate) fn stop_up(mut up: Child) {
    signal(up.id().into(), Signal::TERM);
    assert_eq!(up.wait().unwrap().code(), Some(0));
}

#[test]
fn up_prints_death_timeline_and_resumes() {
    let directory = tempfile::tempdir().unwrap();
    let run_dir = directory.path().join("run");
    let printed = run_until(&run_dir, &["--kill-after", "3s"], "confirmed everywhere ");
    for step in [
        "formed in ",
        "kill -9 peer ",
        "link broken",
        "suspicion: connection_lost",
        " votes dead",
        "reports the death with ",
        "opens ballot ",
        "vote of seed ",
        "committed and confirmed",
        "view updated: 5 members remain",
        "confirmed everywhere ",
    ] {
        assert!(printed.contains(step), "{step:?} is missing in:\n{printed}");
    }
    let records = records(&run_dir);
    assert_eq!(records.as_array().unwrap().len(), 9);
    let other = run(&["up", "--dir", run_dir.to_str().unwrap(), "--peers", "9"]);
    assert_eq!(other.status.code(), Some(2));
    assert!(stderr(&other).contains("--peers 9: the cluster in ") && stderr(&other).contains(" has 6 "));
    assert!(!printed.contains("not secure"), "{printed}");
    let printed = run_until(&run_dir, &["--secure"], "formed in ");
    assert!(printed.contains("warning: this cluster is not secure"), "{printed}");
    assert!(printed.starts_with("resuming 3 seeds and 6 peers"), "{printed}");
    let same = records[0]["address"].as_str().unwrap();
    assert!(printed.contains(same), "the cluster must reuse its address {same}");
}

#[test]
fn up_exits_with_0_after_duration() {
    let directory = tempfile::tempdir().unwrap();
    let run_dir = directory.path().to_str().unwrap();
    // `up` exits with 1 if the cluster has not formed by then. The next attempt resumes the cluster.
    let output = wait_for_success(&["up", "--seeds", "1", "--peers", "1", "--for", "3s", "--dir", run_dir]);
    assert!(stdout(&output).contains("formed in "), "{}", stdout(&output));
}

#[test]
fn up_locks_directory_and_leaves_no_orphans() {
    let directory = tempfile::tempdir().unwrap();
    let run_dir = directory.path().join("run");
    let (mut up, _lines) = form(&run_dir);
    let second = run(&["up", "--dir", run_dir.to_str().unwrap(), "--for", "1s"]);
    assert_eq!(second.status.code(), Some(1));
    assert!(
        stderr(&second).contains(&format!("in use by a running cluster, pid {};", up.id())),
        "{}",
        stderr(&second)
    );
    let records = records(&run_dir);
    let pids: Vec<u64> =
        records.as_array().unwrap().iter().map(|node| node["pid"].as_u64().unwrap()).collect();
    assert_eq!(pids.len(), 5);
    up.kill().unwrap();
    up.wait().unwrap();
    // An exited process remains a zombie until its new parent reaps it. A zombie has an empty command line.
    let is_running =
        |pid: &u64| std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| !line.is_empty());
    wait_until("all nodes to exit", || !pids.iter().any(is_running));
}

#[test]
fn up_survives_loss_of_all_seeds() {
    let directory = tempfile::tempdir().unwrap();
    let run_dir = directory.path().join("run");
    let (up, mut lines) = form(&run_dir);
    let records = records(&run_dir);
    let of = |role: &str| {
        let nodes = records.as_array().unwrap().iter().filter(|node| node["role"] == role);
        nodes.map(|node| node["pid"].as_u64().unwrap()).collect::<Vec<_>>()
    };
    let seeds = of("seed");
    seeds[..2].iter().for_each(|seed| signal(*seed, Signal::KILL));
    assert!(lines.any(|line| line.contains(" QUORUM_LOST ")), "`up` must print the quorum loss");
    signal(seeds[2], Signal::KILL);
    signal(of("peer")[0], Signal::TERM);
    assert!(lines.any(|line| line.contains(" SHUTTING_DOWN")), "`up` must print events without any seed");
    stop_up(up);
}

/// The rejected command must leave no cluster that the next `up` would resume.
#[test]
fn kill_after_requires_a_peer() {
    let directory = tempfile::tempdir().unwrap();
    let run_dir = directory.path().join("run");
    let output = run(&["up", "--peers", "0", "--kill-after", "5s", "--dir", run_dir.to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(2), "{}", stderr(&output));
    assert!(stderr(&output).contains("--kill-after needs at least one peer"), "{}", stderr(&output));
    assert!(!run_dir.join("cluster.json").exists());
}

/// Users keep the seed list of their real cluster under the same file name.
#[test]
fn up_does_not_overwrite_foreign_seed_list() {
    let directory = tempfile::tempdir().unwrap();
    let list = directory.path().join("config.csv");
    std::fs::write(&list, "10.0.0.1,5011\n").unwrap();
    for fresh in [&["--fresh"][..], &[]] {
        let args = [&["up", "--for", "1s", "--dir", directory.path().to_str().unwrap()], fresh].concat();
        let output = run(&args);
        assert_eq!(output.status.code(), Some(1), "{}", stdout(&output));
        let expected = "would overwrite a config.csv that `coterie up` did not create; use another --dir\n";
        assert!(stderr(&output).ends_with(expected), "{}", stderr(&output));
    }
    assert_eq!(std::fs::read_to_string(&list).unwrap(), "10.0.0.1,5011\n");
}

/// A seed that lost its directory exits when the cluster resumes. The other two still have a quorum.
#[test]
fn up_resumes_despite_emptied_seed() {
    let directory = tempfile::tempdir().unwrap();
    let run_dir = directory.path().join("run");
    run_until(&run_dir, &["--peers", "2"], "formed in ");
    let records = records(&run_dir);
    let data = records[0]["data"].as_str().unwrap();
    let port = records[0]["address"].as_str().unwrap();
    let port = port.rsplit_once(':').unwrap().1;
    std::fs::remove_dir_all(data).unwrap();
    let (up, _lines) = form(&run_dir);
    let seed_stderr = run_dir.join(format!("outputfile_seed_{port}.stderr.txt"));
    wait_until("the emptied seed to give its reason", || {
        std::fs::read_to_string(&seed_stderr)
            .unwrap()
            .contains("data directory is empty, but this seed previously held data of cluster ")
    });
    stop_up(up);
}

/// The records in a copied directory name the original's files, which `--fresh` must not delete.
#[test]
fn up_fresh_in_a_copy_leaves_the_original_intact() {
    let directory = tempfile::tempdir().unwrap();
    let [original, copy] = ["run", "copy"].map(|name| directory.path().join(name));
    run_until(&original, &["--peers", "1"], "formed in ");
    let files = |run_dir: &Path| {
        let found = std::fs::read_dir(run_dir).unwrap().map(|entry| entry.unwrap());
        found.map(|entry| (entry.file_name(), entry.metadata().unwrap().len())).collect::<BTreeMap<_, _>>()
    };
    let before = files(&original);
    let copied = Command::new("cp").arg("-r").args([&original, &copy]).status().unwrap();
    assert!(copied.success());
    run_until(&copy, &["--peers", "1", "--fresh"], "formed in ");
    assert_eq!(files(&original), before);
}

#[test]
fn up_fails_if_cluster_forms_too_late() {
    let directory = tempfile::tempdir().unwrap();
    let output = run(&["up", "--for", "1ms", "--dir", directory.path().join("run").to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(1), "{}", stdout(&output));
    assert!(
        stderr(&output).ends_with("the cluster did not form within 1ms; increase --for\n"),
        "{}",
        stderr(&output)
    );
}

#[test]
fn explain_accepts_node_names() {
    let directory = tempfile::tempdir().unwrap();
    let run_dir = directory.path().join("run");
    let (up, mut lines) = form(&run_dir);
    assert_eq!(send_control(&run_dir, "kill p1"), "done\n");
    assert!(lines.any(|line| line.starts_with("confirmed everywhere ")));
    let list = run_dir.join("config.csv");
    let explain = |name| run(&["explain", name, "--config", list.to_str().unwrap()]);
    let dead = records(&run_dir)[3]["address"].as_str().unwrap().to_owned();
    let explained = explain("p1");
    assert!(stdout(&explained).contains(&dead), "{}{}", stdout(&explained), stderr(&explained));
    let unknown = explain("p9");
    assert_eq!(unknown.status.code(), Some(2));
    assert!(stderr(&unknown).contains("\"p9\" is not an address"), "{}", stderr(&unknown));
    stop_up(up);
}

/// Sends a control command to `up`, as the web page does, and returns the reply.
fn send_control(run_dir: &Path, line: &str) -> String {
    let address = std::fs::read_to_string(run_dir.join("orders.txt")).unwrap();
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(format!("{line}\n").as_bytes()).unwrap();
    std::io::read_to_string(stream).unwrap()
}

/// A restarted seed keeps its HTTP port, so that an open web page keeps working.
#[test]
fn up_forms_without_killed_peer_and_keeps_http_port() {
    let directory = tempfile::tempdir().unwrap();
    let run_dir = directory.path().join("run");
    let (up, mut lines) = start(&run_dir, &[]);
    assert!(lines.next().unwrap().starts_with("starting 3 seeds and 2 peers"));
    assert_eq!(send_control(&run_dir, "kill p1"), "done\n");
    wait_until("p1 to have exited", || send_control(&run_dir, "kill p1") == "refused\np1 is not running");
    let mut expected = vec!["kill -9 peer ", "formed in "];
    while !expected.is_empty() {
        let line = lines.next().expect("the cluster forms without the killed peer");
        expected.retain(|start| !line.contains(start));
    }
    let http = || records(&run_dir)[0]["http"].as_str().unwrap().to_owned();
    let before = http();
    for _ in 0..2 {
        assert_eq!(send_control(&run_dir, "restart s1"), "done\ns1 restarted");
        assert!(lines.any(|line| line.ends_with("s1 restarted")));
    }
    wait_until("the seed to serve HTTP", || TcpStream::connect(&before).is_ok());
    assert_eq!(http(), before);
    stop_up(up);
}

#[test]
fn up_passes_network_and_lease_options() {
    let run_dir = tempfile::tempdir().unwrap();
    let (up, mut lines) =
        start(run_dir.path(), &["--network", "lan", "--lease", "500ms", "--election", "jobs"]);
    assert!(lines.any(|line| line.contains(" ACTIVE ")));
    for node in records(&run_dir).as_array().unwrap() {
        let command_line = std::fs::read_to_string(format!("/proc/{}/cmdline", node["pid"])).unwrap();
        assert!(command_line.contains("--network\0lan"), "{command_line}");
        assert!(!command_line.contains("\0seed\0") || command_line.contains("500ms"), "{command_line}");
    }
    stop_up(up);
}

#[test]
fn up_shows_shards_move_after_a_kill() {
    let directory = tempfile::tempdir().unwrap();
    let options = ["--seeds", "1", "--peers", "3", "--shard-group", "jobs:6", "--kill-after", "1ms"];
    let (up, mut lines) = spawn(&directory.path().join("run"), &options);
    assert!(
        lines.any(|line| line.starts_with("shard group jobs: 2 shards moved")
            && line.contains(" ms after the kill"))
    );
    stop_up(up);
}

#[test]
fn up_proves_a_kill_but_not_a_pause() {
    let directory = tempfile::tempdir().unwrap();
    let run_dir = directory.path().join("run");
    let (up, lines) =
        spawn(&run_dir, &["--seeds", "1", "--peers", "3", "--lease", "60s", "--election", "jobs"]);
    let mut summaries = lines.filter_map(|line| Some(line.strip_prefix("election jobs: ")?.to_owned()));
    summaries.next().unwrap();
    wait_until("the statement of each peer", || {
        let entries = std::fs::read_dir(run_dir.join("data")).unwrap();
        let records =
            entries.filter_map(|it| std::fs::read_to_string(it.unwrap().path().join("peer.lock")).ok());
        records.filter(|it| it.contains("\nexit ")).count() == 3
    });
    assert!(send_control(&run_dir, "kill leader").starts_with("done\n"));
    assert!(summaries.next().unwrap().contains(" ms after the kill of "));
    let mut files =
        std::fs::read_dir(&run_dir).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
    let name = files.find(|it| it.starts_with("outputfile_seed_") && !it.contains("stderr")).unwrap();
    let seed_log = || std::fs::read_to_string(run_dir.join(&name)).unwrap();
    let mark = seed_log().len();
    assert!(send_control(&run_dir, "stop leader").starts_with("done\n"));
    wait_until("the withheld vote", || seed_log()[mark..].contains("MEMBER_UNREACHABLE"));
    assert_eq!(
        (seed_log().matches("EXIT_PROVED").count(), seed_log().matches("DEAD_CONFIRMED").count()),
        (1, 1)
    );
    assert!(send_control(&run_dir, "resume leader").starts_with("done\n"));
    stop_up(up);
}

#[test]
fn up_shows_the_takeover_of_an_election() {
    let directory = tempfile::tempdir().unwrap();
    let run_dir = directory.path().join("run");
    let options = ["--seeds", "1", "--peers", "3", "--election", "jobs", "--kill-after", "1ms"];
    let (up, lines) = spawn(&run_dir, &options);
    let mut summaries = lines.filter_map(|line| Some(line.strip_prefix("election jobs: ")?.to_owned()));
    let first = summaries.next().unwrap();
    assert!(first.contains(" leads (token "), "{first}");
    let second = summaries.next().unwrap();
    assert!(second.contains(&format!(" ms after the kill of {} ", &first[..2])), "{second}");
    assert!(send_control(&run_dir, "leave leader").starts_with("done\n"));
    let third = summaries.next().unwrap();
    assert!(third.contains(&format!(" ms after the shutdown of {} ", &second[..2])), "{third}");
    assert_eq!(send_control(&run_dir, "kill leader"), "done\n");
    wait_until("no leader", || {
        send_control(&run_dir, "kill leader") == "refused\nno peer leads the election now"
    });
    stop_up(up);

    for (options, error) in [
        (&["--election", "a b"][..], "invalid election name"),
        (&["--election", "jobs", "--peers", "0"], "--election needs at least one peer"),
    ] {
        let output = run(&[&["up", "--dir", run_dir.to_str().unwrap()], options].concat());
        assert!(output.status.code() == Some(2) && stderr(&output).contains(error), "{output:?}");
    }
}

#[test]
fn up_names_a_socket_and_runs_without_one_in_a_long_path() {
    let directory = tempfile::tempdir().unwrap();
    let (up, mut lines) = start(&directory.path().join("run"), &[]);
    let socket = lines.find_map(|line| Some(line.strip_prefix("socket for programs: ")?.to_owned())).unwrap();
    UnixStream::connect(socket).unwrap();
    stop_up(up);
    let long = directory.path().join("a".repeat(120));
    assert!(run_until(&long, &["--peers", "1"], "web page").contains("no socket for programs: "));
}

#[test]
fn up_runs_a_command_against_a_new_cluster_and_returns_its_status() {
    let program = command().get_program().to_str().unwrap().to_owned();
    let script =
        r#"test -S "$COTERIE_SOCKET" && "$0" members --format csv >&2 && echo "$COTERIE_SOCKET"; exit 7"#;
    for options in [&[][..], &["--secure", "--seeds=3", "--peers=2"]] {
        let output = run(&[&["up"], options, &["--", "sh", "-c", script, &program]].concat());
        assert_eq!(output.status.code(), Some(7), "{}", stderr(&output));
        assert!(stderr(&output).contains("name=p1"), "{}", stderr(&output));
        let socket = stdout(&output);
        assert!(socket.ends_with("/p1.sock\n") && socket.lines().count() == 1, "{socket}");
        assert!(!Path::new(&socket).parent().unwrap().exists(), "the directory is temporary");
    }
    let missing = run(&["up", "--", "no-such-program"]);
    assert!(missing.status.code() == Some(127) && stderr(&missing).contains("cannot run no-such-program"));
}

#[test]
fn up_with_a_command_keeps_an_existing_cluster_and_forwards_a_stop() {
    let directory = tempfile::tempdir().unwrap();
    let with_directory = ["up", "--dir", directory.path().to_str().unwrap(), "--"];
    let mut up = command();
    up.args(with_directory).args(["sh", "-c", "echo started; exec sleep 60"]).stdout(Stdio::piped());
    let mut up = up.spawn().unwrap();
    assert_eq!(BufReader::new(up.stdout.take().unwrap()).lines().next().unwrap().unwrap(), "started");
    signal(up.id().into(), Signal::TERM);
    assert_eq!(up.wait().unwrap().code(), Some(143));
    let again = run(&[&with_directory[..], &["true"]].concat());
    assert!(again.status.code() == Some(2) && stderr(&again).contains("already holds a cluster"));
}
