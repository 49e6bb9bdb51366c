//! Machine-readable command output, diagnostic commands, shell completions and manual pages.

use std::process::Output;

use serde_json::Value;

use super::output::{stderr, stdout};
use crate::common::{TestCluster, run, wait_for_success, wait_until};

fn json(output: &Output) -> Value {
    assert_eq!(output.status.code(), Some(0), "{}", stderr(output));
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn members_and_explain_print_machine_formats() {
    let mut cluster = TestCluster::form(3, 3, &["--messages", "0", "--tag", "name=a \"b\""]);
    let seed = cluster.address(0).to_string();
    let peers: Vec<String> =
        cluster.peers().iter().map(|index| cluster.address(*index).to_string()).collect();
    let members = |more: &[&str]| run(&[&["members", "--seed", &seed], more].concat());

    let reported = json(&members(&["--format", "json", "--tag", "name=a \"b\""]));
    assert_eq!(reported["members"].as_array().unwrap().len(), 3, "{reported}");
    assert_eq!(reported["members"][0]["tags"]["name"], "a \"b\"");
    assert_eq!(json(&members(&["--format", "json", "--tag", "name=c"]))["members"], Value::Array(Vec::new()));
    let rows = stdout(&members(&["--format", "csv"]));
    assert!(rows.starts_with("address,incarnation,degree,tags\n") && rows.lines().count() == 4, "{rows}");
    assert!(rows.lines().skip(1).all(|row| row.ends_with(r#","name=""a \""b\""""""#)), "{rows}");

    let reached = stdout(&wait_for_success(&["reach", "--seed", &seed]));
    assert!(reached.starts_with("6 of 6 nodes are ready; the slowest answered in "), "{reached}");

    let victim = cluster.peers()[0];
    cluster.kill(victim);
    let explain = |format: &str| run(&["explain", "--format", format, "--seed", &seed]);
    wait_until("the death", || explain("text").status.code() == Some(0));
    let death = json(&explain("json"));
    assert_eq!(death["address"], peers[0].as_str());
    let trace = json(&explain("perfetto"));
    let spans = trace["traceEvents"].as_array().unwrap().iter().filter(|event| event["ph"] == "X");
    let spans: Vec<&Value> = spans.collect();
    assert!(
        spans.len() >= 2 && spans.iter().all(|span| span["ts"].is_u64() && span["dur"].is_u64()),
        "{trace}"
    );
    // Each ShiViz event has two lines: the host with its vector clock, and the description.
    let log = stdout(&explain("shiviz"));
    let lines: Vec<&str> = log.lines().collect();
    for event in lines.chunks(2) {
        let (host, clock) = event[0].split_once(' ').unwrap();
        let clock: Value = serde_json::from_str(clock).unwrap();
        assert!(clock[host].as_u64() >= Some(1) && event.len() == 2, "{log}");
    }
    assert!(lines.last().unwrap().starts_with("commits epoch "), "{log}");
}

/// Without a terminal, `top` prints once and exits.
#[test]
fn top_summarises_seeds_and_members() {
    let mut cluster = TestCluster::form(3, 2, &["--messages", "0", "--tag", "zone=a"]);
    let seed = cluster.address(0).to_string();
    let other = cluster.address(2).to_string();
    let top = || stdout(&run(&["top", "--seed", &seed]));
    wait_until("all seeds", || top().contains("3 of 3 seeds answer, "));
    let printed = top();
    assert!(printed.contains(", 2 members, ") && printed.matches(" zone=a").count() == 2, "{printed}");
    cluster.kill(2);
    let printed = top();
    assert!(
        printed.lines().any(|line| line.starts_with(&other) && line.contains("refused the connection")),
        "{printed}"
    );
}

#[test]
fn reach_lists_unreachable_nodes() {
    let mut cluster = TestCluster::form(3, 1, &["--messages", "0"]);
    let seed = cluster.address(0).to_string();
    let other = cluster.address(2).to_string();
    cluster.kill(2);
    // The remaining seeds may have to elect a leader first.
    let mut output = run(&["reach", "--seed", &seed]);
    wait_until("three nodes to answer", || {
        output = run(&["reach", "--seed", &seed]);
        stderr(&output).starts_with("coterie: 3 of 4 nodes are ready")
    });
    assert_eq!(output.status.code(), Some(1));
    assert!(stdout(&output).starts_with(&format!("{other}: ")), "{}", stdout(&output));
}

#[test]
fn rtt_prints_round_trip_times() {
    let cluster = TestCluster::form(3, 3, &["--messages", "0"]);
    let [seed, one, other] = [0, 3, 5].map(|index| cluster.address(index).to_string());
    let rtt = |from: &str, to: &str| run(&["rtt", from, to, "--seed", &seed]);
    let output = wait_for_success(&["rtt", &one, &other, "--seed", &seed]);
    let printed = stdout(&output);
    let reported: Vec<f64> =
        printed.lines().map(|line| line.split(' ').nth(3).unwrap().parse().unwrap()).collect();
    assert!(printed.starts_with(&format!("{one} to {other}: ")), "{printed}{}", stderr(&output));
    assert!(reported.len() == 2 && reported.iter().all(|ms| ms.is_finite() && *ms >= 0.0), "{printed}");
    let non_member = rtt(&one, &seed);
    assert_eq!(stderr(&non_member), format!("coterie: {seed} is not a member; see `coterie members`\n"));
    assert_eq!(rtt(&one, "p9").status.code(), Some(2));
}

#[test]
fn doctor_detects_mismatched_seed_list() {
    let cluster = TestCluster::form(3, 0, &[]);
    let directory = tempfile::tempdir().unwrap();
    let list = directory.path().join("seeds.txt");
    let doctor = |seeds: &[usize]| {
        let lines: Vec<String> = seeds.iter().map(|seed| cluster.address(*seed).to_string()).collect();
        std::fs::write(&list, lines.join("\n")).unwrap();
        stdout(&run(&["doctor", "--config", list.to_str().unwrap()]))
    };
    let all_agree = || doctor(&[0, 1, 2]).matches(" answers and agrees with the seed list\n").count() == 3;
    wait_until("all seeds to agree with the list", all_agree);
    let printed = doctor(&[0, 1]);
    let expected = format!("FAIL  {} reports the seeds ", cluster.address(0));
    assert!(printed.contains(&expected) && printed.contains("Correct the list"), "{printed}");
}

#[test]
fn completions_and_man_pages_are_generated() {
    for shell in ["bash", "zsh", "fish"] {
        let printed = stdout(&run(&["completions", shell]));
        assert!(printed.contains("seed-replace") && printed.contains("linearizable"), "{shell}: {printed}");
    }
    assert!(stdout(&run(&["man"])).contains(".TH coterie 1"));
    assert!(stdout(&run(&["man", "seed-add"])).contains(".TH coterie-seed-add 1"));
    assert!(stdout(&run(&["man", "backup-save"])).contains(".TH coterie-backup-save 1"));
    let output = run(&["man", "dance"]);
    assert_eq!(output.status.code(), Some(2));
    assert_eq!(stderr(&output), "coterie: unknown command \"dance\"; see --help\n");
}

/// The terminal is not the controlling one, so no SIGHUP arrives.
#[test]
fn top_ends_when_its_terminal_closes() {
    use std::io::Read;

    use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
    let cluster = TestCluster::form(1, 1, &["--messages", "0"]);
    let keyboard = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
    grantpt(&keyboard).and_then(|()| unlockpt(&keyboard)).unwrap();
    let path = ptsname(&keyboard, Vec::new()).unwrap().into_string().unwrap();
    let flags = rustix::fs::OFlags::RDWR | rustix::fs::OFlags::NOCTTY | rustix::fs::OFlags::CLOEXEC;
    let open = || rustix::fs::open(&path, flags, rustix::fs::Mode::empty()).unwrap();
    let size = rustix::termios::Winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 };
    rustix::termios::tcsetwinsize(&keyboard, size).unwrap();
    let mut command = std::process::Command::new("setsid");
    command.arg(crate::common::program()).args(["top", "--seed", &cluster.address(0).to_string()]);
    let mut top = command.stdin(open()).stdout(open()).stderr(open()).spawn().unwrap();
    // Otherwise a read would block if `top` exited early.
    drop(command);
    let (mut screen, mut shown, mut byte) = (std::fs::File::from(keyboard), Vec::new(), [0]);
    while !shown.ends_with(b"quit") {
        screen.read_exact(&mut byte).unwrap();
        shown.extend(byte);
    }
    drop(screen);
    let has_ended = crate::common::became_true(|| top.try_wait().unwrap().is_some());
    let _ = top.kill().and_then(|()| top.wait());
    assert!(has_ended);
}
