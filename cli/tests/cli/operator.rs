//! Operator commands against a running cluster.

use std::io::{BufRead, BufReader, Lines, Write};
use std::net::TcpListener;
use std::process::{Child, ChildStderr, ChildStdout, Stdio};

use coterie_common::wire::codec::encode;
use coterie_common::{Address, Message, Wire};

use super::output::{stderr, stdout};
use crate::common::{ClusterLogs, TestCluster, command, run, unique_ip, wait_until};

/// Spawns `coterie watch` with `args`. Returns the process, its stdout lines and its stderr lines.
fn spawn_watch(args: &[&str]) -> (Child, Lines<BufReader<ChildStdout>>, Lines<BufReader<ChildStderr>>) {
    let mut command = command();
    command.arg("watch").args(args).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut watch = command.spawn().unwrap();
    let printed = BufReader::new(watch.stdout.take().unwrap()).lines();
    let problems = BufReader::new(watch.stderr.take().unwrap()).lines();
    (watch, printed, problems)
}

fn assert_next_line_ends_with<R: BufRead>(lines: &mut Lines<R>, expected: &str) {
    let line = lines.next().unwrap().unwrap();
    assert!(line.ends_with(expected), "{line:?} does not end with {expected:?}");
}

#[test]
fn operator_commands_work_on_running_cluster() {
    let mut cluster = TestCluster::form(3, 2, &["--messages", "0", "--tag", "zone=a"]);
    let seed = cluster.address(cluster.seeds()[1]).to_string();
    for args in [vec!["members", "--seed", &seed], vec!["members", "--linearizable", "--seed", &seed]] {
        let output = run(&args);
        assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
        assert!(
            stdout(&output).contains("2 members") && stdout(&output).contains("zone=a"),
            "{}",
            stdout(&output)
        );
    }
    let output = run(&["status", "--seed", &seed]);
    assert!(stdout(&output).starts_with(&format!("seed {seed}: leader ")), "{}", stdout(&output));
    let mark = cluster.mark();
    wait_until("a seed to accept the broadcast", || {
        let any = cluster.seeds().into_iter().map(|index| cluster.address(index).to_string());
        any.into_iter()
            .any(|seed| run(&["send", "--seed", &seed, "from", "outside"]).status.code() == Some(0))
    });
    cluster.wait("the message everywhere", mark, |events| {
        let received = events
            .iter()
            .filter(|(_, e)| e.event.starts_with("GOSSIP") && e.get("content") == "from outside");
        received.filter(|(_, e)| !e.get("via").is_empty()).count() >= 2
    });
    let mut watch =
        command().args(["watch", "--seed", &seed, "--for", "60s"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    assert!(lines.next().unwrap().unwrap().ends_with("2 members"));
    let victim = cluster.peers()[0];
    cluster.kill(victim);
    let expected = format!("{} died; 1 members", cluster.address(victim));
    assert!(lines.any(|line| line.unwrap().ends_with(&expected)));
    // The timeline of the detection follows, in chronological order.
    let mut printed: Vec<String> = Vec::new();
    while printed.last().is_none_or(|line| !line.contains(" ms  the leader proposes the removal as epoch ")) {
        printed.push(lines.next().unwrap().unwrap());
    }
    let mut steps = printed.iter();
    for step in [
        ", detected by ",
        " suspects it: its connection broke",
        " votes dead",
        " jurors that had answered voted dead",
        " the leader opens ballot ",
        " probes it: refused",
        " ms  the ballot passes ",
    ] {
        assert!(steps.any(|line| line.contains(step)), "{step:?} is missing in {printed:?}");
    }
    watch.kill().unwrap();
    watch.wait().unwrap();
    // `explain` prints the same timeline later.
    for which in ["last", &cluster.address(victim).to_string()] {
        // `explain` also summarises the propagation in its first line and appends one line per node.
        let mut lines: Vec<String> = Vec::new();
        wait_until("all four survivors to report the death", || {
            lines = stdout(&run(&["explain", which, "--seed", &seed])).lines().map(str::to_owned).collect();
            lines.iter().skip(printed.len()).filter(|line| line.ends_with(" learns of the death")).count()
                == 4
        });
        assert_eq!(lines[1..printed.len()], printed[1..]);
    }
    let output = run(&["explain", "999999", "--seed", &seed]);
    assert_eq!(
        stderr(&output),
        format!(
            "coterie: {seed}: has no record of that death; `coterie members` shows whether it is still a member\n"
        )
    );
}

#[test]
fn commands_fail_over_to_next_seed() {
    let mut cluster = TestCluster::form(3, 2, &["--messages", "0"]);
    let seeds = cluster.seeds();
    let victim = cluster.peers()[0];
    let list = cluster.path().join("config.csv").display().to_string();
    let (mut watch, mut printed, _problems) = spawn_watch(&["--config", &list]);
    assert_next_line_ends_with(&mut printed, "2 members");
    // `watch` is connected to the first seed of the list.
    cluster.kill(seeds[0]);
    let shown = run(&["members", "--config", &list]);
    assert!(stdout(&shown).contains("2 members"), "{}{}", stdout(&shown), stderr(&shown));
    let shown = run(&["status", "--config", &list]);
    assert!(
        stdout(&shown).starts_with(&format!("seed {}: ", cluster.address(seeds[1]))),
        "{}",
        stdout(&shown)
    );
    wait_until("a seed to accept the broadcast", || {
        run(&["send", "--config", &list, "hello"]).status.code() == Some(0)
    });
    let mark = cluster.mark();
    cluster.kill(victim);
    cluster.wait_for_death(mark, cluster.address(victim), &seeds[1..]);
    let expected = format!("{} died; 1 members", cluster.address(victim));
    assert!(printed.any(|line| line.unwrap().ends_with(&expected)), "`watch` must continue at another seed");
    watch.kill().unwrap();
    watch.wait().unwrap();
}

/// The kernel still accepts connections for a stalled seed, so only a timeout reveals the stall.
#[test]
fn watch_fails_over_from_stalled_seed() {
    let mut cluster = TestCluster::form(3, 2, &["--messages", "0"]);
    let seeds = cluster.seeds();
    let victim = cluster.peers()[0];
    let list = cluster.path().join("config.csv").display().to_string();
    let (mut watch, mut printed, mut problems) = spawn_watch(&["--for", "60s", "--config", &list]);
    assert_next_line_ends_with(&mut printed, "2 members");
    cluster.pause(seeds[0]);
    let stalled = cluster.address(seeds[0]).to_string();
    let expected = format!("coterie: {stalled}: no answer; trying again");
    assert!(problems.any(|line| line.unwrap() == expected));
    let mark = cluster.mark();
    cluster.kill(victim);
    cluster.wait_for_death(mark, cluster.address(victim), &seeds[1..]);
    let expected = format!("{} died; 1 members", cluster.address(victim));
    assert!(printed.any(|line| line.unwrap().ends_with(&expected)), "`watch` must continue at another seed");
    watch.kill().unwrap();
    watch.wait().unwrap();
    // A command for the stalled seed alone times out. A change is not sent to it.
    let run_failing = |args: &[&str]| {
        let output = run(&[args, &["--seed", &stalled]].concat());
        assert_eq!(output.status.code(), Some(1), "{args:?}: {}", stdout(&output));
        stderr(&output)
    };
    assert_eq!(
        run_failing(&["watch", "--for", "1s"]),
        format!("coterie: {stalled}: did not send the member list in time\n")
    );
    assert_eq!(run_failing(&["seed-add", "127.0.0.1:9"]), format!("coterie: {stalled}: no answer\n"));
    cluster.resume(seeds[0]);
}

/// The seed answers the first ping, and then stalls.
#[test]
fn unanswered_change_may_still_take_effect() {
    let listener = TcpListener::bind((unique_ip(), 0)).unwrap();
    let seed = Address::from(listener.local_addr().unwrap());
    let stalling = std::thread::spawn(move || {
        let (mut session, _) = listener.accept().unwrap();
        let pong = Message::Pong { nonce: 1, address: seed, run_id: None, incarnation: None, ready: false };
        session.write_all(&encode(&pong, Wire::Native, seed)).unwrap();
        session
    });
    let output = run(&["seed-add", "127.0.0.1:9", "--seed", &seed.to_string()]);
    let waits = format!("{seed} has not answered yet; it waits up to 10 s for a leader with a quorum");
    let error =
        format!("coterie: {seed}: no answer; the change may still take effect, so check `coterie status`");
    assert_eq!((output.status.code(), stderr(&output)), (Some(1), format!("{waits}\n{error}\n")));
    stalling.join().unwrap();
}

/// `watch` must also handle Ctrl-C between two connection attempts.
#[test]
fn watch_reconnects_and_reports_missed_death() {
    let mut cluster = TestCluster::form(3, 2, &["--messages", "0"]);
    let seeds = cluster.seeds();
    let victim = cluster.peers()[0];
    let seed = cluster.address(seeds[0]).to_string();
    let (mut watch, mut printed, mut problems) = spawn_watch(&["--seed", &seed]);
    assert_next_line_ends_with(&mut printed, "2 members");
    let mark = cluster.mark();
    cluster.kill(seeds[0]);
    assert_next_line_ends_with(&mut problems, "; trying again");
    // The peer dies while `watch` is disconnected. `watch` reports the death when the seed is back.
    cluster.kill(victim);
    cluster.wait_for_death(mark, cluster.address(victim), &seeds[1..]);
    cluster.start(seeds[0]);
    let expected = format!("{} died; 1 members", cluster.address(victim));
    assert!(printed.any(|line| line.unwrap().ends_with(&expected)));
    assert_next_line_ends_with(&mut problems, &format!("coterie: reconnected to {seed}"));
    // The remaining seed has no quorum, so `watch` warns that the view may be stale.
    cluster.kill(seeds[1]);
    cluster.kill(seeds[2]);
    let expected = format!(" s, {seed} has been out of sync with the cluster");
    assert_next_line_ends_with(&mut problems, &expected);
    cluster.kill(seeds[0]);
    assert_next_line_ends_with(&mut problems, "; trying again");
    let pid = rustix::process::Pid::from_raw(i32::try_from(watch.id()).unwrap()).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    assert_eq!(watch.wait().unwrap().code(), Some(0));
}
