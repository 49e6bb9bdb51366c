//! `coterie lead` and `coterie peer --campaign`, with real processes.

#![cfg(target_os = "linux")]

mod descendants;
mod exits;
mod failures;
mod maintenance;

use std::fs::File;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::clock::Clock;
use coterie_common::base::limits::CAMPAIGNS_PER_MEMBER_MAX;
use coterie_local_cluster::directory::seed_list_path;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tempfile::TempDir;

use crate::common::{ClusterLogs, TestCluster, became_true, command, program, run, wait_until};

/// Starts a grandchild, and prints the token and both process IDs. The grandchild ignores SIGTERM.
const START: &str = "(trap '' TERM HUP USR1; exec sleep 100) & echo run $COTERIE_LEAD_TOKEN $$ $!";

/// Runs until a line arrives on stdin, and then exits with the status that the line holds.
const SERVE: &str = "until read status; do :; done; exit $status";

const LEASE: [&str; 2] = ["--lease", "2s"];

fn form(seed_args: &[&str]) -> TestCluster {
    let mut cluster = TestCluster::prepare(1, 0, seed_args, &["--messages", "0"]);
    cluster.start_all();
    cluster
}

/// Runs an operator's command, and returns its stdout, its stderr and its exit code.
fn operate(cluster: &TestCluster, args: &[&str]) -> (String, String, Option<i32>) {
    let output = run(&[args, &["--config", seed_list_path(cluster.path()).to_str().unwrap()]].concat());
    (
        String::from_utf8(output.stdout).unwrap(),
        String::from_utf8(output.stderr).unwrap(),
        output.status.code(),
    )
}

/// One run of the command.
#[derive(Clone, Copy, Debug)]
struct Run {
    token: u64,
    shell: i32,
    grandchild: i32,
}

impl Run {
    fn is_dead(self) -> bool {
        [self.shell, self.grandchild].iter().all(|process| matches!(state(*process), None | Some('Z')))
    }

    fn kill_grandchild(self) {
        kill_process(Pid::from_raw(self.grandchild).unwrap(), Signal::KILL).unwrap();
    }

    /// Returns a script that prints `overlap` if a process of this run is alive.
    fn overlap_check(self) -> String {
        let Run { shell, grandchild, .. } = self;
        format!("grep -qs '^State:.[RSDT]' /proc/{shell}/status /proc/{grandchild}/status && echo overlap")
    }
}

/// Returns the letter for a process's state, or `None` if there is no such process.
fn state(process: i32) -> Option<char> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.chars().next()
}

/// A `coterie lead` process in a process group and a directory of its own.
struct Wrapper {
    child: Child,
    files: TempDir,
}

impl Wrapper {
    fn start(cluster: &TestCluster, options: &[&str], program: &[&str]) -> Self {
        let files = tempfile::tempdir().unwrap();
        let child = command()
            .args(["lead", "jobs", "--config"])
            .arg(seed_list_path(cluster.path()))
            .args(options)
            .arg("--")
            .args(program)
            .current_dir(files.path())
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(File::create(files.path().join("stdout")).unwrap())
            .stderr(File::create(files.path().join("stderr")).unwrap())
            .spawn()
            .unwrap();
        Wrapper { child, files }
    }

    /// Starts a wrapper whose command runs `setup` and then serves, and waits until it has joined.
    fn serve(cluster: &TestCluster, options: &[&str], setup: &str) -> Self {
        let options = [&["--log-file", "log"], options].concat();
        let wrapper = Self::start(cluster, &options, &["sh", "-c", &format!("{setup}\n{START}\n{SERVE}")]);
        wrapper.wait_for("log", "JOINED");
        wrapper
    }

    fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.files.path().join(file)).unwrap_or_default()
    }

    fn wait_for(&self, file: &str, text: &str) {
        let has_text = became_true(|| self.read(file).contains(text));
        assert!(has_text, "no {text:?} in {file}: {}\nstderr: {}", self.read(file), self.read("stderr"));
    }

    fn runs(&self) -> Vec<Run> {
        let parse = |line: &str| {
            let mut words = line.strip_prefix("run ")?.split(' ');
            let token = words.next()?.parse().ok()?;
            Some(Run { token, shell: words.next()?.parse().ok()?, grandchild: words.next()?.parse().ok()? })
        };
        self.read("stdout").lines().filter_map(parse).collect()
    }

    fn wait_for_run(&self, index: usize) -> Run {
        let has_run = became_true(|| self.runs().len() > index);
        assert!(has_run, "no run {index}: {}\nstderr: {}", self.read("log"), self.read("stderr"));
        let run = self.runs()[index];
        crate::services::wrapped::wait_for_traps(run.grandchild);
        run
    }

    fn id(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    fn supervisor(&self) -> Pid {
        self.find_supervisor().expect("the wrapper has a supervisor")
    }

    fn find_supervisor(&self) -> Option<Pid> {
        let is_supervisor = |entry: std::io::Result<std::fs::DirEntry>| {
            let stat = std::fs::read_to_string(entry.ok()?.path().join("stat")).ok()?;
            let (process, rest) = stat.split_once(" (lead-supervisor) ")?;
            (rest.split(' ').nth(1)? == self.child.id().to_string())
                .then(|| Pid::from_raw(process.parse().ok()?))?
        };
        std::fs::read_dir("/proc").unwrap().find_map(is_supervisor)
    }

    fn signal(&self, signal: Signal) {
        kill_process(self.id(), signal).unwrap();
    }

    fn type_line(&mut self, line: &str) {
        writeln!(self.child.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    fn status(&mut self) -> Option<i32> {
        wait_until("the wrapper to exit", || self.child.try_wait().unwrap().is_some());
        self.child.wait().unwrap().code()
    }
}

impl Drop for Wrapper {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn lead_runs_the_command_and_exits_with_its_status() {
    let mut cluster = form(&[]);
    let script =
        "read line; echo $line $COTERIE_LEAD_ELECTION $COTERIE_LEAD_TOKEN $COTERIE_LEAD_MEMBER; exit 7";
    let mut wrapper = Wrapper::start(&cluster, &[], &["sh", "-c", script]);
    wrapper.type_line("hello");
    assert_eq!(wrapper.status(), Some(7), "{}", wrapper.read("stderr"));
    cluster.wait_for_all("ELECTION_VACANT", &[0]);
    let elected = &cluster.seen.iter().find(|(_, e)| e.event == "ELECTED").unwrap().1;
    let stdout = wrapper.read("stdout");
    let member = stdout.strip_prefix(&format!("hello jobs {} ", elected.get("token"))).expect(&stdout);
    assert!(
        elected.line.contains(member.split_once('#').unwrap().0) && stdout.lines().count() == 1,
        "{stdout}"
    );
    assert!(!wrapper.read("stderr").contains("lease"), "{}", wrapper.read("stderr"));
    assert_eq!(std::fs::read_dir(wrapper.files.path()).unwrap().count(), 2, "there is no log file");

    assert_eq!(Wrapper::start(&cluster, &[], &["sh", "-c", "kill -USR2 $$"]).status(), Some(140));
}

#[test]
fn group_is_dead_before_the_resignation() {
    let cluster = form(&[]);
    let mut first = Wrapper::serve(&cluster, &[], "");
    let run = first.wait_for_run(0);
    let second = Wrapper::serve(&cluster, &[], &run.overlap_check());
    assert!(second.runs().is_empty());
    first.type_line("0");
    assert!(second.wait_for_run(0).token > run.token);
    assert!(!second.read("stdout").contains("overlap"));
    assert_eq!(first.status(), Some(0));
}

#[test]
fn stopping_wrapper_leads_until_the_command_exits() {
    let cluster = form(&[]);
    let traps = "for name in TERM HUP USR1; do trap \"echo got $name\" $name; done";
    let mut first = Wrapper::serve(&cluster, &["--grace", "1m"], traps);
    let run = first.wait_for_run(0);
    // A service manager signals every process.
    kill_process(first.supervisor(), Signal::TERM).unwrap();
    for (signal, name) in [(Signal::HUP, "HUP"), (Signal::USR1, "USR1"), (Signal::TERM, "TERM")] {
        first.signal(signal);
        first.wait_for("stdout", &format!("got {name}"));
    }
    let mut waiting = Wrapper::serve(&cluster, &[], "");
    waiting.signal(Signal::USR1);
    waiting.signal(Signal::INT);
    assert_eq!((waiting.status(), waiting.read("stdout")), (Some(0), String::new()));
    let second = Wrapper::serve(&cluster, &[], &run.overlap_check());
    assert!(!first.read("log").contains("LEADERSHIP_ENDED"));
    first.type_line("3");
    wait_until("the shell to be reaped", || state(run.shell).is_none());
    assert!(operate(&cluster, &["elections", "--linearizable"]).0.contains(&format!("token={}", run.token)));
    run.kill_grandchild();
    assert_eq!(first.status(), Some(3));
    second.wait_for_run(0);
    assert!(!second.read("stdout").contains("overlap"));
}

#[test]
fn command_is_killed_after_the_grace_time() {
    let cluster = form(&[]);
    let mut wrapper = Wrapper::serve(&cluster, &["--grace", "100ms"], "trap '' TERM");
    let run = wrapper.wait_for_run(0);
    wrapper.signal(Signal::TERM);
    assert_eq!(wrapper.status(), Some(137));
    assert!(run.is_dead() && wrapper.read("stderr").contains("did not exit within 100ms"));
}

#[test]
fn end_of_the_lease_cuts_the_grace_time_short() {
    let mut cluster = form(&LEASE);
    let mut wrapper = Wrapper::serve(&cluster, &["--grace", "10m"], "trap 'echo got TERM' TERM");
    let run = wrapper.wait_for_run(0);
    wrapper.signal(Signal::TERM);
    wrapper.wait_for("stdout", "got TERM");
    assert!(!run.is_dead());
    cluster.kill(0);
    let since_seeds_stopped = Clock::start();
    wait_until("the command's group to die", || run.is_dead());
    // The lease lasts 2 s. The rest is slack for a loaded machine.
    assert!(since_seeds_stopped.now() < Instant::START + Duration::from_secs(4));
    assert_eq!(wrapper.status(), Some(137));
    let stderr = wrapper.read("stderr");
    assert!(stderr.contains("(lease_lapsed)") && !stderr.contains("did not exit within"), "{stderr}");
}

#[test]
fn waiting_wrapper_replaces_a_dead_supervisor() {
    let cluster = form(&[]);
    let mut first = Wrapper::serve(&cluster, &[], "");
    first.wait_for_run(0);
    let second = Wrapper::serve(&cluster, &[], "");
    wait_until("the supervisor to start", || second.find_supervisor().is_some());
    // The supervisor takes its name just before it reports that it is ready, and sleeps only afterwards.
    let supervisor = second.supervisor();
    wait_until("the supervisor to be ready", || state(supervisor.as_raw_nonzero().get()) == Some('S'));
    kill_process(supervisor, Signal::KILL).unwrap();
    second.wait_for("stderr", "the supervisor died; started a new one");
    first.type_line("0");
    let run = second.wait_for_run(0);
    second.signal(Signal::KILL);
    wait_until("the new supervisor to kill the group", || run.is_dead());
}

#[test]
fn group_dies_with_the_wrapper_or_the_supervisor() {
    let cluster = form(&[]);
    let mut wrapper = Wrapper::serve(&cluster, &[], "");
    let run = wrapper.wait_for_run(0);
    kill_process(wrapper.supervisor(), Signal::KILL).unwrap();
    assert_eq!(wrapper.status(), Some(1));
    assert!(run.is_dead() && wrapper.read("stderr").contains("supervisor failed"));

    let wrapper = Wrapper::serve(&cluster, &[], "");
    let run = wrapper.wait_for_run(0);
    kill_process_group(wrapper.id(), Signal::KILL).unwrap();
    wait_until("the command's group to die", || run.is_dead());
}

#[test]
fn paused_wrapper_with_a_lease_overlaps_no_successor() {
    let cluster = form(&LEASE);
    let first = Wrapper::serve(&cluster, &[], "");
    let run = first.wait_for_run(0);
    let mut second = Wrapper::serve(&cluster, &[], &run.overlap_check());
    first.signal(Signal::STOP);
    let successor = second.wait_for_run(0);
    assert!(!second.read("stdout").contains("overlap"));
    first.signal(Signal::CONT);
    first.wait_for("stderr", "lost the leadership of jobs");
    second.type_line("0");
    assert!(first.wait_for_run(1).token > successor.token);
}

#[test]
fn renewals_keep_the_command_alive_until_the_seeds_fail() {
    let mut cluster = form(&LEASE);
    let script = format!("{START}; sleep 2.5; echo outlived; {SERVE}");
    let mut wrapper = Wrapper::start(&cluster, &["--exit-on-loss"], &["sh", "-c", &script]);
    wrapper.wait_for("stdout", "outlived");
    cluster.kill(0);
    assert_eq!(wrapper.status(), Some(1));
    assert!(wrapper.wait_for_run(0).is_dead());
    wrapper.wait_for("stderr", "(lease_lapsed)");
}

#[test]
fn paused_wrapper_with_its_own_lease_overlaps_with_no_successor_and_campaigns_again() {
    let cluster = form(&[]);
    let first = Wrapper::serve(&cluster, &LEASE, "");
    let run = first.wait_for_run(0);
    let mut second = Wrapper::serve(&cluster, &[], "");
    first.signal(Signal::STOP);
    second.wait_for_run(0);
    assert!(run.is_dead(), "the commands overlap");
    first.signal(Signal::CONT);
    first.wait_for("stderr", "(lease_lapsed)");
    second.type_line("0");
    first.wait_for_run(1);
}

#[test]
fn suspending_the_wrapper_suspends_the_command() {
    let cluster = form(&[]);
    let mut wrapper = Wrapper::serve(&cluster, &[], "");
    let run = wrapper.wait_for_run(0);
    wrapper.signal(Signal::TSTP);
    let processes = [wrapper.id().as_raw_nonzero().get(), run.shell, run.grandchild];
    wait_until("all to pause", || processes.iter().all(|process| state(*process) == Some('T')));
    wrapper.signal(Signal::CONT);
    wrapper.type_line("4");
    assert_eq!(wrapper.status(), Some(4));
}

#[test]
fn command_inherits_the_open_file_limit_and_nohup() {
    let cluster = form(&[]);
    let script =
        "ulimit -Sn 200; exec nohup \"$0\" lead jobs --config \"$1\" -- sh -c 'kill -HUP $$; ulimit -Sn'";
    let arguments: [PathBuf; 2] = [program(), seed_list_path(cluster.path())];
    let output = Command::new("sh").args(["-c", script]).args(arguments).output().unwrap();
    assert_eq!(output.stdout, b"200\n", "{output:?}");
}

#[test]
fn lead_reports_why_it_cannot_run() {
    let mut cluster = form(&[]);
    let fails = |cluster: &TestCluster, options: &[&str], program: &str, status: i32, cause: &str| {
        let mut wrapper = Wrapper::start(cluster, options, &[program]);
        assert_eq!(wrapper.status(), Some(status), "{}", wrapper.read("stderr"));
        wrapper.wait_for("stderr", cause);
    };
    fails(&cluster, &[], "no-such-program", 2, "command not found");
    fails(&cluster, &[], "./stdout", 2, "not an executable file");
    cluster.kill(0);
    fails(&cluster, &["--join-timeout", "100ms"], "true", 1, "no seed was reachable");

    let cluster = form(&[]);
    let script = cluster.path().join("script");
    // Another thread's child could inherit a file that this process is writing, which would prevent its execution.
    let write = r#"printf '#!/no/such/interpreter\n' >"$0"; chmod 755 "$0""#;
    assert!(Command::new("sh").args(["-ec", write]).arg(&script).status().unwrap().success());
    fails(&cluster, &[], script.to_str().unwrap(), 127, "cannot run");
}

#[test]
fn invalid_elections_are_usage_errors() {
    let too_many: Vec<String> = (0..=CAMPAIGNS_PER_MEMBER_MAX).map(|number| number.to_string()).collect();
    for (args, cause) in [
        (&["lead", "a/b", "--", "true"][..], "invalid election name"),
        (&["lead", "jobs"], "COMMAND"),
        (&["lead", "jobs", "true"], "put `--` before the command"),
        (&["peer", "6001", "--campaign", "a/b"], "invalid election name"),
        (&["peer", "6001", "--campaign", &too_many.join(",")], "the limit is"),
    ] {
        let output = run(args);
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(cause), "{output:?}");
    }
}

#[test]
fn peer_campaigns_again_after_a_loss() {
    let peer_args = ["--messages", "0", "--campaign", "a", "--campaign", "b"];
    let mut cluster = TestCluster::prepare(1, 1, &["--lease", "500ms"], &peer_args);
    cluster.start_all();
    let wait_to_lead = |cluster: &mut TestCluster, mark| {
        for name in ["a", "b"] {
            cluster.wait_for(name, mark, &[1], |_, e| e.event == "LEADING" && e.get("election") == name);
        }
    };
    wait_to_lead(&mut cluster, 0);
    let mark = cluster.mark();
    cluster.pause(0);
    cluster.wait_for("the loss", mark, &[1], |_, e| e.event == "LEADERSHIP_ENDED");
    cluster.resume(0);
    wait_to_lead(&mut cluster, mark);
}
