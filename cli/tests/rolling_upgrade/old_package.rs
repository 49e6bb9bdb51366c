//! Upgrades the seeds of 0.5.0 under a leader and shard owner that uses the Python package of 0.5.0.
//!
//! Its successor uses this commit's package, and joins while all seeds are old. The secure clusters have leases and a scoped
//! token. The tests need `python3` with `cryptography`, and put no load on the nodes.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use coterie_local_cluster::{Layout, NodeProcess};

use crate::common::{ClusterLogs, TestCluster, unique_ip, wait_until};
use crate::python::{CLIENT, ROOT};
use crate::raft::old_and_new_programs;
use crate::{RELEASE, node_args, start_seed, text};

const REMEDY: &str = "install the Python package of 0.6.0 or later";

/// The election and the shard group that both candidates want.
const WORK: [&str; 2] = ["jobs", "work"];

/// A line of `candidate.py`. Its times are seconds on the host's monotonic clock.
#[derive(Clone, Copy, Debug)]
struct Act {
    before: f64,
    after: f64,
    token: u64,
    deadline: f64,
}

/// A process of `candidate.py`.
struct Candidate {
    process: NodeProcess,
    stdout: PathBuf,
}

impl Candidate {
    fn start(cluster: &TestCluster, name: &str, package: &Path, elections: &[&str]) -> Self {
        let stdout = cluster.path().join(format!("{name}.acts"));
        let mut command = Command::new("python3");
        command
            .args(["-B", &format!("{ROOT}/cli/tests/rolling_upgrade/candidate.py"), &cluster.ip.to_string()])
            .args(elections)
            .env("PYTHONPATH", package)
            .current_dir(cluster.path())
            .stdin(Stdio::null())
            .stdout(File::create(&stdout).unwrap())
            .stderr(File::create(stdout.with_extension("stderr")).unwrap());
        Candidate { process: NodeProcess::spawn(&mut command).unwrap(), stdout }
    }

    fn acts(&self, work: &str) -> Vec<Act> {
        let act = |line: &str| {
            let [_, before, after, token, deadline] = line.split_whitespace().collect::<Vec<_>>()[..] else {
                panic!("{line}")
            };
            let [before, after, deadline] = [before, after, deadline].map(|time| time.parse().unwrap());
            Act { before, after, token: token.parse().unwrap(), deadline }
        };
        let text = fs::read_to_string(&self.stdout).unwrap();
        text.split_inclusive('\n')
            .filter(|line| line.starts_with(work) && line.ends_with('\n'))
            .map(act)
            .collect()
    }

    fn stderr(&self) -> String {
        fs::read_to_string(self.stdout.with_extension("stderr")).unwrap()
    }

    /// Waits until the candidate acts once more on each of `work`.
    fn wait_for_acts(&mut self, work: &[&str]) {
        for work in work {
            let before = self.acts(work).len();
            wait_until(&format!("an act on {work} in {}", self.stdout.display()), || {
                assert!(self.process.is_alive(), "{}", self.stderr());
                self.acts(work).len() > before
            });
        }
    }
}

struct Upgrade {
    cluster: TestCluster,
    new_program: PathBuf,
    old_package: PathBuf,
    old: Candidate,
    new: Candidate,
}

impl Upgrade {
    /// Starts three old seeds and both candidates. The cluster is secure if it has a `lease`.
    fn start(lease: Option<&str>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let [old_program, new_program] = old_and_new_programs(directory.path());
        let layout = Layout {
            ip: unique_ip(),
            seed_args: node_args(&lease.map_or_default(|lease| vec!["--lease", lease])),
            program: old_program.clone(),
            secure: lease.is_some(),
            ..Layout::for_current_exe(3, 0).unwrap()
        };
        let mut cluster = TestCluster::from_layout(directory, layout);
        cluster.start_all();
        if lease.is_some() {
            let key = format!("seed_{}_{}.key", cluster.ip, cluster.address(0).port());
            let scope = "--election jobs --election spare --shard-group work";
            let line = format!("token --key-file {key} --reusable --to team.token --name team {scope}");
            let output = Command::new(old_program).args(line.split(' ')).current_dir(cluster.path()).output();
            assert!(output.as_ref().unwrap().status.success(), "{output:?}");
        }
        let old_package = cluster.path().join("python");
        fs::create_dir(&old_package).unwrap();
        let archive = format!("{ROOT}/testing/released/{RELEASE}/python-client.tar.gz");
        assert!(
            Command::new("tar")
                .args(["-xzf", &archive])
                .current_dir(&old_package)
                .status()
                .unwrap()
                .success()
        );

        let mut old = Candidate::start(&cluster, "old", &old_package, &["jobs"]);
        old.wait_for_acts(&WORK);
        let mut new = Candidate::start(&cluster, "new", CLIENT.as_ref(), &["jobs", "spare"]);
        cluster.wait("both joins", 0, |events| {
            events.iter().filter(|(node, event)| *node == 0 && event.event == "REGISTERED").count() >= 2
        });
        if lease.is_some() {
            new.wait_for_acts(&["spare"]);
        }
        Upgrade { cluster, new_program, old_package, old, new }
    }

    fn replace_seed(&mut self, seed: usize) {
        assert_eq!(self.cluster.stop(seed), Some(0));
        start_seed(&mut self.cluster, seed, &self.new_program);
    }

    fn run(&self, line: &str) -> String {
        let mut command = Command::new(&self.new_program);
        text(&command.args(line.split(' ')).current_dir(self.cluster.path()).output().unwrap())
    }

    /// Returns the address of the member that has joined first.
    fn old_address(&mut self) -> String {
        self.cluster.mark();
        let (_, join) = self.cluster.seen.iter().find(|(_, event)| event.event == "REGISTERED").unwrap();
        join.get("peer").to_owned()
    }

    /// Waits for the successor, and checks that it has begun after the old member's last act. Returns both acts of each work.
    fn wait_for_takeover(&mut self) -> [(Act, Act); 2] {
        let (old, seeds) = (self.old_address(), self.cluster.seeds());
        self.cluster.wait_for("the removal of the old member", 0, &seeds, |_, event| {
            event.event == "DEAD_CONFIRMED" && event.get("dead") == old
        });
        self.new.wait_for_acts(&["jobs", "work", "spare"]);
        WORK.map(|work| {
            let (last, first) = (*self.old.acts(work).last().unwrap(), self.new.acts(work)[0]);
            assert!(
                last.before < first.after && last.token < first.token,
                "{work}: {last:?}, then {first:?}"
            );
            (last, first)
        })
    }
}

fn replace_seeds_in_turn(lease: Option<&str>) {
    let mut upgrade = Upgrade::start(lease);
    let address = upgrade.old_address();

    // Both old seeds serve the member, and the new one refuses it.
    upgrade.replace_seed(0);
    let problem = format!("WARN  {address} uses the Python package of 0.5.0 or older");
    let [new_seed, old_seed] = [0, 1].map(|seed| format!("doctor --seed {}", upgrade.cluster.address(seed)));
    wait_until("the problem at the new seed", || upgrade.run(&new_seed).contains(&problem));
    wait_until("the remedy at an old seed", || upgrade.run(&old_seed).contains(REMEDY));
    let drain = upgrade.run(&format!("drain {address}"));
    assert!(drain.contains("only its own program can change it"), "{drain}");
    upgrade.old.wait_for_acts(&WORK);
    assert!(WORK.iter().all(|work| upgrade.new.acts(work).is_empty()), "the old member has lost its work");

    upgrade.replace_seed(1);
    upgrade.replace_seed(2);
    if lease.is_none() {
        assert!(upgrade.new.acts("spare").is_empty(), "the successor has led without a lease");
        wait_until("the upgrade", || upgrade.run("upgrade").contains("from version 8 to version 9"));
    }
    wait_until("the end of the old member's run", || {
        upgrade.old.stderr().contains("was removed from the cluster")
    });
    upgrade.wait_for_takeover();
    wait_until("the remedy in the old member's log", || upgrade.old.stderr().contains(REMEDY));
    assert!(upgrade.old.process.is_alive(), "{}", upgrade.old.stderr());
    assert!(upgrade.run(&new_seed).contains(&problem));

    let mut late = Candidate::start(&upgrade.cluster, "late", &upgrade.old_package, &[]);
    wait_until("the refused join", || !late.process.is_alive());
    assert!(late.stderr().contains("ValueError") && late.stderr().contains(REMEDY), "{}", late.stderr());
    // The old member must not have resumed.
    upgrade.wait_for_takeover();
}

#[test]
fn python_leader_of_64252871_with_a_lease_hands_over() {
    replace_seeds_in_turn(Some("5s"));
}

/// The member leads until the last old seed stops, so it cannot resign. It also keeps answering probes. Its successor gets
/// a lease only from the upgrade, which the seeds refuse until they have removed the member.
#[test]
fn python_leader_of_64252871_without_a_lease_hands_over() {
    replace_seeds_in_turn(None);
}

/// The new seeds have granted nothing, and cannot distinguish the crash from a firewall in front of a leader that still works.
#[test]
fn new_seeds_wait_for_the_lease_of_a_python_leader_of_64252871() {
    let mut upgrade = Upgrade::start(Some("15s"));
    let seeds = upgrade.cluster.seeds();
    seeds.iter().for_each(|seed| upgrade.cluster.kill(*seed));
    upgrade.old.wait_for_acts(&WORK);
    upgrade.old.process.kill();
    upgrade.cluster.cluster.layout.program = upgrade.new_program.clone();
    seeds.iter().for_each(|seed| upgrade.cluster.start(*seed));
    for (last, first) in upgrade.wait_for_takeover() {
        assert!(last.before < last.deadline && last.deadline < first.after, "{last:?}, then {first:?}");
    }
}
