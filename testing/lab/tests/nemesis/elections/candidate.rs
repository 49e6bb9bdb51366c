//! The candidates. Each is a copy of this test program that runs only `candidate_process`.

use std::fs::File;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use coterie::{Leadership, LocalMember};
use coterie_common::base::clock::time_including_suspend;
use coterie_lab::Lab;
use coterie_local_cluster::NodeProcess;
use coterie_local_cluster::directory::seed_list_path;

use super::record::Write;
use crate::harness::{socket_path, test_on};

/// The variables that give a candidate its address and the lab's directory.
const ADDRESS: &str = "COTERIE_NEMESIS_CANDIDATE";
const DIRECTORY: &str = "COTERIE_NEMESIS_DIRECTORY";

/// The variable with a candidate's own lease in milliseconds, if it has one.
const LEASE_MS: &str = "COTERIE_NEMESIS_LEASE_MS";

/// The time between a leader's check and its write. A pause almost always begins within it.
const WORK_TIME: Duration = Duration::from_millis(5);

/// Starts a candidate on a host of the lab. Without `own_lease`, its campaign asks for the seeds' length.
pub(super) fn start(lab: &Lab, host: usize, own_lease: Option<Duration>) -> NodeProcess {
    let output = File::options().create(true).append(true).open(output_path(lab, host)).unwrap();
    let mut command = test_on(lab, host, "elections::candidate::candidate_process");
    command
        .env(ADDRESS, lab.hosts[host].address.to_string())
        .env(DIRECTORY, lab.path())
        .envs(own_lease.map(|time| (LEASE_MS, time.as_millis().to_string())))
        .stdout(Stdio::null())
        .stderr(output);
    NodeProcess::spawn(&mut command).expect("the candidate starts")
}

/// Returns the file with a candidate's stderr.
pub(super) fn output_path(lab: &Lab, host: usize) -> PathBuf {
    lab.path().join(format!("{}.stderr", lab.hosts[host].name))
}

/// Returns the file whose creation asks the leader to resign.
pub(super) fn resignation_path(directory: &Path) -> PathBuf {
    directory.join("resign")
}

/// The main function of a candidate. It does nothing in an ordinary run of the tests.
#[test]
fn candidate_process() {
    let (Ok(address), Some(directory)) = (std::env::var(ADDRESS), std::env::var_os(DIRECTORY)) else {
        return;
    };
    let directory = PathBuf::from(directory);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let log = directory.join(format!("candidate-{address}.log")).display().to_string();
        let mut join = coterie::join(address).seed_list(seed_list_path(&directory)).log_file(log);
        if let Ok(millis) = std::env::var(LEASE_MS) {
            join = join.lease(Duration::from_millis(millis.parse().unwrap()));
        }
        let member = join.timeout(Duration::from_secs(600)).await.expect("the candidate joins");
        loop {
            lead_once(&member, &directory).await;
        }
    });
}

/// Campaigns, and then writes until the leadership ends or the test asks for a resignation.
async fn lead_once(member: &LocalMember, directory: &Path) {
    let socket = UnixDatagram::unbound().unwrap();
    let campaigned_at = time_including_suspend();
    let leadership = member.election("writer").campaign().await.expect("the campaign is accepted");
    while let Some(mut write) = check(&leadership, campaigned_at) {
        tokio::time::sleep(WORK_TIME).await;
        write.resigns = std::fs::remove_file(resignation_path(directory)).is_ok();
        socket.send_to(write.encode().as_bytes(), socket_path(directory)).expect("the store runs");
        if write.resigns {
            // Without a quorum this times out, and the member retries in the background.
            return drop(leadership.resign().await);
        }
    }
}

/// Returns the next write if `is_leader()` is true.
fn check(leadership: &Leadership, campaigned_at: Duration) -> Option<Write> {
    let before = time_including_suspend();
    let is_leader = leadership.is_leader();
    let after = time_including_suspend();
    let (member, token) = (leadership.id().to_string(), leadership.token());
    is_leader.then_some(Write { member, token, campaigned_at, before, after, resigns: false })
}
