//! A node whose control group gives it less processor time than it needs.
//!
//! The members are the light ones of the benchmark `fleet`. They load the machine, so `.ci/full` runs this test alone.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, PipeReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use coterie_common::base::clock::{Clock, sleep_thread};
use coterie_common::health::warnings::CPU_THROTTLED;
use coterie_lab::ControlGroup;
use coterie_local_cluster::{Layout, NodeProcess};
use serde_json::{Value, json};

use crate::common::http::{get, http_address};
use crate::common::{self, TestCluster, unique_ip, wait_until};
use crate::{benchmark_command, report_skipped};

const MEMBERS: u32 = 1_000;

const PERIOD: Duration = Duration::from_millis(100);

/// A process of light members that read services.
struct Members {
    process: NodeProcess,
    answers: BufReader<PipeReader>,
}

impl Members {
    fn join(test: &TestCluster) -> Self {
        let mut command = benchmark_command();
        command.args(["light-members", "--reads-services", "--token-file"]);
        command.arg(test.cluster.directory.token_path());
        for node in test.cluster.nodes.iter().map(|node| &node.record) {
            match &node.key {
                Some(key) => command.arg(format!("--seed={}", node.address)).arg(format!("--seed-key={key}")),
                None => command.arg(format!("--link={}", node.address)),
            };
        }
        let (answers, stdout) = std::io::pipe().unwrap();
        let process = NodeProcess::spawn(command.stdin(Stdio::piped()).stdout(stdout)).unwrap();
        let mut members = Members { process, answers: BufReader::new(answers) };
        for number in 1..=MEMBERS {
            members.send(&json!({ "Start": number }));
            if number % 100 == 0 {
                members.wait_until_settled();
            }
        }
        members
    }

    fn send(&mut self, order: &Value) {
        self.process.write_line(&order.to_string()).unwrap();
    }

    /// Waits until every member has its sessions, its lease and its commits. Returns the number of lapsed leases.
    fn wait_until_settled(&mut self) -> u64 {
        let mut status = Value::Null;
        wait_until("the light members to settle", || {
            self.send(&json!("Status"));
            let mut line = String::new();
            self.answers.read_line(&mut line).unwrap();
            status = serde_json::from_str::<Result<Value, String>>(&line).unwrap().unwrap();
            !status[0].is_null()
        });
        status[1].as_u64().unwrap()
    }

    /// Changes the health of about 50 instances per second. Ten fail, and then the same ten recover.
    fn change_health(&mut self, changes: u32) {
        for change in 0..changes {
            self.send(&json!({ "Act": [(change / 20 * 10 + change % 10) % MEMBERS + 1, "ToggleHealth"] }));
            sleep_thread(Duration::from_millis(20));
        }
    }
}

fn processor_time(process: u32) -> Duration {
    let threads = fs::read_dir(format!("/proc/{process}/task")).unwrap();
    let texts = threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("schedstat")).ok());
    texts.map(|text| Duration::from_nanos(text.split(' ').next().unwrap().parse().unwrap())).sum()
}

fn sockets(process: u32) -> BTreeSet<PathBuf> {
    let files = fs::read_dir(format!("/proc/{process}/fd")).unwrap();
    let targets = files.filter_map(|file| fs::read_link(file.ok()?.path()).ok());
    targets.filter(|target| target.to_string_lossy().starts_with("socket:")).collect()
}

#[test]
fn throttled_follower_keeps_its_sessions() {
    // The group must outlive the seed, because only an empty one can be removed.
    let Some(group) = ControlGroup::create("follower") else {
        return report_skipped("a CPU quota: it requires root and a writable cgroup file system");
    };
    let layout = Layout {
        ip: unique_ip(),
        seed_args: vec!["--lease=10s".to_owned()],
        peer_args: vec!["--messages=0".to_owned()],
        program: common::program(),
        secure: true,
        ..Layout::for_current_exe(3, 1).unwrap()
    };
    let mut test = TestCluster::from_layout(tempfile::tempdir().unwrap(), layout);
    test.start_all();
    let mut members = Members::join(&test);
    let leader = test.leader();
    let follower = test.seeds().into_iter().find(|seed| *seed != leader).unwrap();
    let process = test.cluster.nodes[follower].process.as_ref().unwrap().id();

    let clock = Clock::start();
    let (began, used) = (clock.now(), processor_time(process));
    members.change_health(400);
    let needed_cores = (processor_time(process) - used).div_duration_f64(clock.now().since(began));
    let before = sockets(process);
    group.limit(Some(0.6 * needed_cores), PERIOD).unwrap();
    group.add(process).unwrap();
    members.change_health(1_000);

    assert!(group.throttled_periods() > Some(20), "the quota did not throttle the seed");
    let kept = sockets(process).intersection(&before).count();
    assert!(kept > MEMBERS as usize, "the seed kept {kept} of {} connections", before.len());
    assert_eq!(members.wait_until_settled(), 0, "leases have lapsed");
}

#[test]
fn throttled_seed_and_peer_warn_until_the_load_ends() {
    let Some(group) = ControlGroup::create("warning") else {
        return report_skipped("a CPU quota: it requires root and a writable cgroup file system");
    };
    let test = common::http::cluster(1, 1);
    // A busy neighbour uses up the quota, whatever the speed of the machine.
    let neighbour = NodeProcess::spawn(Command::new("sh").args(["-c", "while :; do :; done"])).unwrap();
    let nodes = test.cluster.nodes.iter().map(|node| node.process.as_ref().unwrap());
    group.limit(Some(0.2), PERIOD).unwrap();
    nodes.chain([&neighbour]).for_each(|process| group.add(process.id()).unwrap());
    let problems = || get(http_address(&test, 0), "/v1/problems").2;
    wait_until("both warnings", || {
        sleep_thread(PERIOD);
        let list: Value = serde_json::from_str(&problems()).unwrap();
        ["seed", "member"].iter().all(|subject| {
            list["problems"].as_array().into_iter().flatten().any(|it| {
                let detail = it["detail"].as_str().unwrap();
                it["subject"] == *subject
                    && detail.contains(CPU_THROTTLED.key)
                    && detail.contains("of 0.2 CPU")
            })
        })
    });
    drop(neighbour);
    wait_until("the end of the warnings", || {
        sleep_thread(5 * PERIOD);
        let list = problems();
        list.contains("\"problems\"") && !list.contains(CPU_THROTTLED.key)
    });
}
