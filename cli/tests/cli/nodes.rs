//! Node startup and shutdown: addresses, directories, log files and their error messages.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Stdio;

use super::output::{stderr, stdout};
use crate::common::{
    ClusterLogs, DEADLINE, TestCluster, command, run, status, unique_ip, wait_for_success, wait_until,
};

#[test]
fn usage_errors_exit_with_2() {
    for (args, expected) in [
        (&["seed"][..], "missing address"),
        (&["peer", "70000"], "port 70000 is not between 1 and 65535"),
        (&["peer", "10.0.0.999", "6001"], "\"10.0.0.999\" is not an IP address or a host name"),
        (&["peer", "6001", "--failure-timeout", "5ms"], "must be between 50ms and 60s"),
        (&["peer", "6001", "--overlay", "ring"], "[possible values: pareto, zipf, random]"),
        (&["seed", "6001", "--listen", "127.0.0.1:0"], "port 0 is not between 1 and 65535"),
        (&["seed-add", "127.0.0.1", "--seed", "127.0.0.1:6001"], "\"127.0.0.1\" is not `ip:port`"),
        (&["seed-remove", "0.0.0.0:6001", "--seed", "127.0.0.1:6001"], "\"0.0.0.0\" is a wildcard address"),
        (&["up", "--base-port", "0"], "0 is not in 1..=65535"),
        (&["seed", "6001", "--log-format", "xml"], "[possible values: text, json]"),
        (&["seed", "6001", "--log-events", "some"], "[possible values: all, membership, none]"),
        (&["peer", "6001", "--tag", "nothing"], "expected KEY=VALUE"),
        (&[], "coterie: missing command; see --help"),
        (&["dance"], "coterie: unrecognized subcommand 'dance'"),
        (&["member"], "'members'"),
        (&["members", "--json"], "; see --help"),
        (&["seed", "0.0.0.0", "5011"], "use --listen"),
        (
            &["members"],
            "coterie: no seed list: pass --config FILE, or create one of config.csv, config.txt, config.json",
        ),
        (
            &["seed", "1500"],
            "seed: no seed list: pass --config FILE, or create one of config.csv, config.txt, config.json",
        ),
        (&["seed", "6001", "--log-file", "{host}.txt"], "unknown placeholder; use {role}, {ip}, {port}"),
        (&["peer", "--on-death=", "6001"], "--on-death"),
        (&["up", "--for", "3s", "--kill-after", "5s"], "--kill-after 5s must be shorter than --for 3s"),
    ] {
        let output = run(args);
        assert_eq!(output.status.code(), Some(2), "{args:?}: {}", stderr(&output));
        assert!(stderr(&output).contains(expected), "{args:?}: {}", stderr(&output));
        assert_eq!(stderr(&output).lines().count(), 1, "{args:?}: {}", stderr(&output));
    }
}

#[test]
fn failure_timeout_flag_overrides_its_variable() {
    // Each value is out of range, so the error shows which one was read.
    for (args, expected) in [(&["peer"][..], "'2ms'"), (&["peer", "--failure-timeout", "3ms"], "'3ms'")] {
        let output = command().env("COTERIE_FAILURE_TIMEOUT", "2ms").args(args).output().unwrap();
        assert!(stderr(&output).contains(expected), "{}", stderr(&output));
    }
}

#[test]
fn unwritable_help_exits_with_1() {
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", "\"$0\" peer --help >/dev/full"]).arg(crate::common::program());
    let output = shell.output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{}", stderr(&output));
    assert!(stderr(&output).contains("stdout: No space left on device"), "{}", stderr(&output));
}

#[test]
fn low_descriptor_limit_is_reported() {
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", "ulimit -n 8; exec \"$0\" peer 6001"]).arg(crate::common::program());
    let output = shell.current_dir(tempfile::tempdir().unwrap().path()).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{}", stderr(&output));
    assert_eq!(stderr(&output), "peer: the open file limit is 8; raise it to at least 32 (ulimit -n)\n");
}

#[test]
fn help_has_examples_and_version_prints() {
    for command in ["seed", "peer", "up"] {
        let output = run(&[command, "--help"]);
        assert_eq!(output.status.code(), Some(0));
        assert!(stdout(&output).contains(&format!("Example:\n  coterie {command} ")), "{command}");
    }
    assert!(stdout(&run(&["--version"])).starts_with("coterie 0."));
}

#[test]
fn help_groups_the_commands_and_short_help_fits_two_screens() {
    let overview = stdout(&run(&["--help"]));
    assert!(
        overview.contains("\nRun nodes:\n  up ") && overview.contains("\nSecure a cluster:\n  keygen "),
        "{overview}"
    );
    assert_eq!(overview.lines().filter(|line| line.ends_with(':')).count(), 9, "{overview}");
    let [short, long] = ["-h", "--help"].map(|flag| stdout(&run(&["peer", flag])));
    assert!(short.lines().count() <= 48 && short.contains("--service "), "{short}");
    assert!(long.contains("--kill-mode") && !short.contains("--kill-mode") && short.contains("--socket "));
    let [short, long] = ["-h", "--help"].map(|flag| stdout(&run(&["seed", flag])));
    assert!(short.lines().count() <= 36 && short.contains("--lease "), "{short}");
    assert!(long.contains("--first-epoch") && !short.contains("--first-epoch"));
    assert!(stdout(&run(&["man", "peer"])).contains("Time between demo messages"));
}

#[test]
fn bind_failure_exits_with_1() {
    let ip = unique_ip();
    let taken = TcpListener::bind((ip, 0)).unwrap();
    let port = taken.local_addr().unwrap().port();
    let directory = tempfile::tempdir().unwrap();
    let list = directory.path().join("config.csv");
    std::fs::write(&list, format!("{ip},{port}\n192.0.2.1,{port}\n")).unwrap();
    for (address, problem) in
        [(format!("{ip}:{port}"), "Address already in use"), (format!("192.0.2.1:{port}"), "Cannot assign")]
    {
        let output = run(&["seed", &address, "--insecure", "--config", list.to_str().unwrap()]);
        assert_eq!(output.status.code(), Some(1));
        assert!(
            stderr(&output).starts_with(&format!("seed: cannot listen on {address}: {problem}")),
            "{}",
            stderr(&output)
        );
        assert_eq!(stderr(&output).lines().count(), 1);
    }
    // The port above is taken only at this test's address, but `up` binds to 127.0.0.1.
    let taken = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let port = taken.local_addr().unwrap().port();
    let run_directory = directory.path().join("run");
    let output = run(&[
        "up",
        "--base-port",
        &port.to_string(),
        "--dir",
        run_directory.to_str().unwrap(),
        "--for",
        "1s",
    ]);
    assert_eq!(output.status.code(), Some(1));
    assert!(
        stderr(&output).starts_with(&format!("coterie: 127.0.0.1:{port}: Address already in use")),
        "{}",
        stderr(&output)
    );
}

#[test]
fn up_rejects_file_as_directory() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let output = run(&["up", "--dir", file.path().to_str().unwrap(), "--for", "1s"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(
        stderr(&output).starts_with(&format!("coterie: {}", file.path().display())),
        "{}",
        stderr(&output)
    );
    assert_eq!(stderr(&output).lines().count(), 1);
}

#[test]
fn seeds_with_different_lists_reject_each_other() {
    let ip = unique_ip();
    let directory = tempfile::tempdir().unwrap();
    let ports: Vec<u16> = {
        let held: Vec<TcpListener> = (0..3).map(|_| TcpListener::bind((ip, 0)).unwrap()).collect();
        held.iter().map(|listener| listener.local_addr().unwrap().port()).collect()
    };
    let list = |name: &str, ports: &[u16]| {
        let file = directory.path().join(name);
        std::fs::write(&file, ports.iter().map(|port| format!("{ip},{port}\n")).collect::<String>()).unwrap();
        file
    };
    let first = list("a.csv", &ports[..2]);
    let second = list("b.csv", &ports);
    let mut children = Vec::new();
    for (index, file) in [(0, &first), (1, &second)] {
        let log = std::fs::File::create(directory.path().join(format!("stderr-{index}"))).unwrap();
        let child = command()
            .args(["seed", &format!("{ip}:{}", ports[index]), "--config", file.to_str().unwrap()])
            .current_dir(directory.path())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        children.push(child);
    }
    let printed =
        |index: usize| std::fs::read_to_string(directory.path().join(format!("stderr-{index}"))).unwrap();
    wait_until("both seeds to reject each other", || {
        printed(0).contains("seed lists differ") && printed(1).contains("seed lists differ")
    });
    assert!(
        printed(0).contains(&format!("{ip}:{}", ports[2])),
        "the message omits the differing seed: {}",
        printed(0)
    );
    for mut child in children {
        assert!(child.try_wait().unwrap().is_none(), "the seeds must keep waiting");
        child.kill().unwrap();
        child.wait().unwrap();
    }
}

#[test]
fn health_check_passes_only_for_ready_nodes() {
    let mut cluster = TestCluster::form(3, 1, &["--messages", "0"]);
    let check = |role: &str, address: String| run(&[role, "--check", &address]).status.code();
    let seed = cluster.address(cluster.seeds()[0]);
    let peer = cluster.address(cluster.peers()[0]);
    wait_for_success(&["seed", "--check", &seed.to_string()]);
    wait_for_success(&["peer", "--check", &peer.to_string()]);
    assert_eq!(check("peer", seed.to_string()), Some(1), "a seed is not a peer");
    assert_eq!(check("seed", peer.to_string()), Some(1), "a peer is not a seed");
    cluster.kill(cluster.peers()[0]);
    assert_eq!(check("peer", peer.to_string()), Some(1));
    // A seed without a quorum fails its health check.
    cluster.kill(cluster.seeds()[1]);
    cluster.kill(cluster.seeds()[2]);
    wait_until("the seed to notice the quorum loss", || check("seed", seed.to_string()) == Some(1));
}

#[test]
fn peer_keeps_running_after_console_exit() {
    let mut cluster = TestCluster::form(3, 2, &["--messages", "0"]);
    let peers = cluster.peers();
    cluster.write_stdin(peers[0], "exit");
    cluster.write_stdin(peers[0], "sent after exit");
    let mark = cluster.mark();
    cluster.write_stdin(peers[1], "from the other peer");
    cluster.wait_for("the message", mark, &peers[..1], |_, e| {
        e.event == "GOSSIP" && e.get("content") == "from the other peer"
    });
    let was_sent = cluster.seen.iter().any(|(_, e)| e.get("content") == "sent after exit");
    assert!(!was_sent);
    cluster.write_stdin(peers[1], "/neighbours");
    wait_until("the answer on stderr", || cluster.stderr().contains("1 links, "));
}

#[test]
fn sigint_stops_node_gracefully() {
    let mut cluster = TestCluster::form(3, 2, &["--messages", "0"]);
    for index in [cluster.peers()[0], cluster.seeds()[0]] {
        let mut process = cluster.cluster.nodes[index].process.take().unwrap();
        let pid = rustix::process::Pid::from_raw(i32::try_from(process.id()).unwrap()).unwrap();
        rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
        assert_eq!(process.wait_or_kill(DEADLINE), Some(0));
        let last = cluster.whole_log(index).last().cloned().unwrap();
        assert_eq!((last.event.as_str(), last.get("message")), ("SHUTTING_DOWN", "Shutting down."));
    }
}

#[test]
fn two_log_files_hold_the_same_lines() {
    let directory = tempfile::tempdir().unwrap();
    let one = directory.path().join("{role}_{ip}_{port}.log");
    let two = directory.path().join("output.txt");
    let args = ["--messages", "0", "--log-file", one.to_str().unwrap(), "--log-file", two.to_str().unwrap()];
    let mut cluster = TestCluster::prepare(1, 1, &[], &args);
    cluster.cluster.start_all().unwrap();
    let peer = cluster.peers()[0];
    cluster.wait_for_all("JOINED", &[peer]);
    let address = cluster.address(peer);
    assert_eq!(cluster.stop(peer), Some(0));
    let own = directory.path().join(format!("peer_{}_{}.log", address.ip(), address.port()));
    let own = std::fs::read_to_string(own).unwrap();
    let shared = std::fs::read_to_string(two).unwrap();
    assert!(own.contains(" JOINED ") && own.ends_with("SHUTTING_DOWN message=\"Shutting down.\"\n"), "{own}");
    assert_eq!(own, shared);
}

#[test]
fn nodes_accept_host_names() {
    let directory = tempfile::tempdir().unwrap();
    let free = coterie_common::net::ports::free([127, 0, 0, 1].into(), 2).unwrap();
    let port = free[0].port();
    let peer_port = free[1].port();
    std::fs::write(directory.path().join("config.csv"), format!("localhost,{port}\n")).unwrap();
    let spawn = |args: &[&str]| {
        command()
            .args(args)
            .current_dir(directory.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap()
    };
    let mut seed = spawn(&["seed", "localhost", &port.to_string()]);
    let mut peer = spawn(&["peer", "auto", &peer_port.to_string()]);
    wait_until("membership", || {
        run(&["peer", "--check", &format!("127.0.0.1:{peer_port}")]).status.success()
    });
    for child in [&mut peer, &mut seed] {
        child.kill().unwrap();
        child.wait().unwrap();
    }
    // The data directory is named after the host name, so the seed still finds it when its IP address changes.
    assert!(directory.path().join(format!("data/seed_localhost_{port}/log.redb")).exists());
}

/// The message distinguishes a closed port, a silent listener and a web server.
#[test]
fn peer_reports_each_seed_connection_error() {
    let ip = unique_ip();
    let listeners = [(); 2].map(|()| TcpListener::bind((ip, 0)).unwrap());
    let [web, silent] = listeners.each_ref().map(|listener| listener.local_addr().unwrap());
    let [closed, own] =
        [(); 2].map(|()| TcpListener::bind((ip, 0)).unwrap()).map(|held| held.local_addr().unwrap());
    let [web_listener, _silent_listener] = listeners;
    std::thread::spawn(move || {
        for stream in web_listener.incoming() {
            let Ok(mut stream) = stream else { return };
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
        }
    });
    let directory = tempfile::tempdir().unwrap();
    let list = [web, silent, closed].map(|seed| format!("{},{}\n", seed.ip(), seed.port())).concat();
    std::fs::write(directory.path().join("config.csv"), list).unwrap();
    let mut peer = command()
        .args(["peer", &ip.to_string(), &own.port().to_string()])
        .current_dir(directory.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(peer.stderr.take().unwrap()).lines();
    let printed =
        lines.find_map(|line| line.ok().filter(|line| line.contains("waiting for the seeds"))).unwrap();
    for reason in [
        format!("{web} replied in HTTP, not in the Coterie protocol"),
        format!("{silent} timed out"),
        format!("{closed} refused the connection"),
    ] {
        assert!(printed.contains(&reason), "{reason} is missing in {printed}");
    }
    peer.kill().unwrap();
    peer.wait().unwrap();
}

#[test]
fn data_directory_of_another_cluster_is_rejected() {
    let mut cluster = TestCluster::form(3, 0, &[]);
    let seeds = cluster.seeds();
    let data = |cluster: &TestCluster, seed: usize| cluster.cluster.nodes[seed].record.data.clone().unwrap();
    // A seed that is killed earlier would have an empty directory, as if it had lost its disk.
    let first = cluster.socket(seeds[0]);
    wait_until("the cluster's first entries", || status(first).contains(" of 3 voters"));
    // Bootstrap a second cluster on the same seeds, then give one seed its store from the first.
    seeds.iter().for_each(|&seed| cluster.kill(seed));
    let former = cluster.path().join("former.redb");
    std::fs::rename(data(&cluster, seeds[0]).join("log.redb"), &former).unwrap();
    seeds.iter().for_each(|&seed| std::fs::remove_dir_all(data(&cluster, seed)).unwrap());
    let mark = cluster.mark();
    seeds.iter().for_each(|&seed| cluster.start(seed));
    cluster.wait_for("another cluster", mark, &seeds, |_, e| e.event == "LEADER");
    cluster.kill(seeds[0]);
    std::fs::rename(&former, data(&cluster, seeds[0]).join("log.redb")).unwrap();
    cluster.start(seeds[0]);
    let mut printed = String::new();
    wait_until("the rejection", || {
        if cluster.stderr() != printed {
            printed = cluster.stderr();
            // If the test fails, this shows what the seeds printed instead.
            eprintln!("{printed}");
        }
        printed.contains("does not match cluster")
    });
}

/// logrotate moves the file. It may then send SIGHUP, which must not stop the node.
#[test]
fn node_reopens_rotated_log_file() {
    let mut cluster = TestCluster::form(1, 1, &["--messages", "0"]);
    let peer = cluster.peers()[0];
    let node = &cluster.cluster.nodes[peer];
    let log = node.record.log.clone();
    let pid = node.process.as_ref().unwrap().id();
    let moved = log.with_extension("1");
    std::fs::rename(&log, &moved).unwrap();
    let pid = rustix::process::Pid::from_raw(i32::try_from(pid).unwrap()).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::HUP).unwrap();
    let mut sent = 0;
    wait_until("a line in the new file", || {
        sent += 1;
        cluster.write_stdin(peer, &format!("message {sent}"));
        std::fs::read_to_string(&log).is_ok_and(|text| text.contains(" GOSSIP_SENT content=\"message "))
    });
    let before = std::fs::read_to_string(&moved).unwrap();
    assert!(before.contains(" JOINED "), "the old file must keep its lines: {before}");
    assert!(cluster.cluster.is_alive(peer));
    assert_eq!(cluster.stop(peer), Some(0));
}

/// The peer must leave on the terminal's SIGHUP. Otherwise its neighbours would report it dead.
#[test]
fn peer_leaves_when_terminal_closes() {
    use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
    let mut cluster = TestCluster::form(1, 1, &["--messages", "0"]);
    let directory = tempfile::tempdir().unwrap();
    let address = TcpListener::bind((cluster.ip, 0)).unwrap().local_addr().unwrap();
    let keyboard = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
    grantpt(&keyboard).unwrap();
    unlockpt(&keyboard).unwrap();
    let terminal = ptsname(&keyboard, Vec::new()).unwrap().into_string().unwrap();
    let mut peer = std::process::Command::new("setsid")
        .arg("--ctty")
        .arg(crate::common::program())
        .args(["peer", &address.to_string(), "--messages", "0", "--config"])
        .arg(cluster.path().join("config.csv"))
        .current_dir(directory.path())
        .stdin(std::fs::File::open(terminal).unwrap())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mark = cluster.mark();
    let name = address.to_string();
    // The seed logs the admission before the peer learns of it, and a peer that is still joining has nothing to leave.
    let log = directory.path().join(format!("outputfile_peer_{}.txt", address.port()));
    wait_until("the peer to join", || {
        std::fs::read_to_string(&log).is_ok_and(|text| text.contains("JOINED"))
    });
    drop(keyboard);
    cluster.wait_for("the peer to leave", mark, &[0], |_, e| e.event == "LEFT" && e.get("peer") == name);
    assert_eq!(peer.wait().unwrap().code(), Some(0));
}

#[test]
fn seed_prompts_for_missing_address() {
    use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
    let directory = tempfile::tempdir().unwrap();
    let ip = unique_ip();
    let list = directory.path().join("config.csv");
    std::fs::write(&list, format!("{ip},5011\n")).unwrap();
    let keyboard = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
    grantpt(&keyboard).unwrap();
    unlockpt(&keyboard).unwrap();
    let terminal = ptsname(&keyboard, Vec::new()).unwrap().into_string().unwrap();
    let mut seed = command()
        .args(["seed", "--config", list.to_str().unwrap()])
        .current_dir(directory.path())
        .stdin(std::fs::File::open(terminal).unwrap())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut keyboard = std::fs::File::from(keyboard);
    keyboard.write_all(format!("{ip} 5011\n").as_bytes()).unwrap();
    let mut lines = BufReader::new(seed.stdout.take().unwrap()).lines();
    let first = lines.next().unwrap().unwrap();
    assert!(first.contains(&format!("SEED {ip}:5011 LISTENING")), "{first}");
    seed.kill().unwrap();
    let printed = String::from_utf8(seed.wait_with_output().unwrap().stderr).unwrap();
    assert!(printed.starts_with("address of this seed"), "{printed}");
    drop(keyboard);
}
