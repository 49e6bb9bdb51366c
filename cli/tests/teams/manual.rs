//! Runs the commands of `docs/operate/teams.md`, in the page's order.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

use coterie_local_cluster::directory::seed_list_path;
use coterie_local_cluster::process::DIES_WITH;
use coterie_local_cluster::{NodeProcess, free_base_port};

use crate::cluster::secure::key_of;
use crate::common::{DEADLINE, LONG_TIMEOUTS, TestCluster, program, wait_until};

const PAGE: &str = include_str!("../../../docs/operate/teams.md");

/// Returns the lines of the page's code blocks in `language`.
fn lines_in(language: &str) -> Vec<String> {
    let blocks = PAGE.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix(language));
    let text = blocks.collect::<String>().replace("\\\n", "");
    text.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

/// Returns a shell that runs `line` in `directory`, and that the program replaces.
fn shell(directory: &Path, line: &str) -> Command {
    let mut command = Command::new("sh");
    command.arg("-c").arg(line.replacen("coterie", "exec \"$0\"", 1)).arg(program());
    command.current_dir(directory).env(DIES_WITH, std::process::id().to_string()).stdin(Stdio::null());
    command
}

/// Runs `line`, asserts its exit status, and returns its stdout followed by its stderr.
fn output(directory: &Path, line: &str, status: i32) -> String {
    let output = shell(directory, line).output().unwrap();
    assert_eq!(output.status.code(), Some(status), "{line}: {output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

/// Starts a peer, whose stderr goes to the file `name`.
fn start(directory: &Path, line: &str, name: &str) -> NodeProcess {
    let stderr = File::create(directory.join(name)).unwrap();
    NodeProcess::spawn(shell(directory, line).stdout(Stdio::null()).stderr(stderr)).unwrap()
}

#[test]
fn two_teams_follow_the_manual() {
    let cluster = TestCluster::form_secure_with(1, 0, &LONG_TIMEOUTS);
    let (here, ip) = (cluster.path(), cluster.ip);
    let key = key_of(&cluster, 0);
    let port = free_base_port(ip, 3).unwrap();
    let [of_a, of_b, of_renewed] = [port, port + 1, port + 2].map(|port| format!("{ip}:{port}"));
    let mut commands = lines_in("sh").into_iter().map(|line| {
        let line = line.replace("seed_10.0.0.1_5011.key", key.to_str().unwrap());
        line.replace("10.0.0.7 6001", &of_a).replace("10.0.0.8 6001", &of_b)
    });
    let mut next = |start: &str| {
        let line = commands.next().unwrap();
        assert!(line.starts_with(&format!("coterie {start}")), "expected {start}: {line}");
        line
    };
    let wait_for = |line: &str, part: &str| {
        let mut printed = String::new();
        wait_until(&format!("{part:?} from {line}"), || {
            printed = output(here, line, 0);
            printed.contains(part)
        });
        printed
    };

    output(here, &next("token "), 0);
    output(here, &next("token "), 0);
    let inspected = output(here, &next("token --inspect"), 0);
    assert!(inspected.contains("team=b") && inspected.contains("members=50"), "{inspected}");

    let _team_a = start(here, &next("peer"), "a.stderr");
    let peer_of_b = next("peer");
    let mut team_b = start(here, &peer_of_b, "b.stderr");
    let refusals: Vec<_> = lines_in("text").into_iter().filter(|line| line.contains("refused")).collect();
    assert_eq!(refusals.len(), 2);
    for refusal in refusals {
        wait_until(&refusal, || fs::read_to_string(here.join("b.stderr")).unwrap().contains(&refusal));
    }
    let services = wait_for(&next("services"), "2 instances, 2 available");
    for (service, member) in [("b-api", &of_b), ("web", &of_a)] {
        assert!(services.contains(&format!("\n{service} {ip}:8000 member={member} ")), "{services}");
    }
    wait_for(&next("elections"), "name=a-1");
    let members = output(here, &next("members"), 0);
    assert!(members.contains("name=b-1") && !members.contains("name=a-1"), "{members}");

    output(here, &next("token "), 0);
    let without_key = tempfile::tempdir().unwrap();
    let elsewhere = without_key.path();
    fs::copy(seed_list_path(here), seed_list_path(elsewhere)).unwrap();
    fs::copy(here.join("support.token"), elsewhere.join("support.token")).unwrap();
    assert!(output(elsewhere, &next("members"), 0).contains("name=a-1"));
    assert!(output(elsewhere, &next("send"), 1).contains("the token is read-only"));

    let listed = output(here, &next("tokens"), 0);
    assert!(["team-a", "team-b", "support"].iter().all(|name| listed.contains(name)), "{listed}");
    assert!(output(here, &next("tokens team-b"), 0).contains("members=1/50"));
    // The exit status of `doctor` also depends on the load of this host.
    let findings = shell(here, &next("doctor")).output().unwrap();
    let findings = String::from_utf8(findings.stdout).unwrap();
    assert!(findings.contains(&cluster.address(0).to_string()) && !findings.contains("team-"), "{findings}");

    output(here, &next("token "), 0);
    team_b.terminate();
    assert_eq!(team_b.wait_or_kill(DEADLINE), Some(0));
    let renewed = peer_of_b.replace("team-b.token", "team-b-new.token").replace("web:8000", "search:8000");
    let _renewed = start(here, &renewed.replace(&of_b, &of_renewed), "renewed.stderr");
    wait_for("coterie services", "\nsearch ");
    output(here, &next("revoke"), 0);
    let rejection = output(here, &peer_of_b, 1);
    assert!(rejection.contains("the token was revoked"), "{rejection}");
    assert_eq!(commands.next(), None);
}
