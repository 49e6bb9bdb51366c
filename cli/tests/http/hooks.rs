//! When hooks run, and how a node reports a failing hook.

use std::net::TcpStream;

use crate::common::http::{get, http_address};
use crate::common::{TestCluster, status, wait_until};

fn add_peer(cluster: &mut TestCluster, tags: &[&str]) -> usize {
    cluster.cluster.layout.peer_args =
        tags.iter().flat_map(|tag| ["--tag", tag]).map(str::to_owned).collect();
    cluster.add_peer()
}

#[test]
fn failing_hook_warns_until_it_succeeds() {
    let files = tempfile::tempdir().unwrap();
    let repaired = files.path().join("repaired");
    let hook = format!("test -e {}", repaired.display());
    let mut cluster = TestCluster::prepare(1, 1, &["--http", "0", "--on-event", &hook], &[]);
    cluster.start_all();
    let at = http_address(&cluster, 0);
    let seed = cluster.socket(0);
    wait_until("the metric", || get(at, "/metrics").2.contains("coterie_hooks_failing 1\n"));
    wait_until("the warning", || status(seed).contains("--on-event is failing"));
    std::fs::write(&repaired, "").unwrap();
    wait_until("the metric to clear", || get(at, "/metrics").2.contains("coterie_hooks_failing 0\n"));
    wait_until("the warning to clear", || !status(seed).contains("is failing"));
    assert!(!get(at, "/metrics").2.contains("coterie_hook_failures_total 0\n"));
}

#[test]
fn commands_of_hooks_keep_the_priority_of_the_node() {
    let files = tempfile::tempdir().unwrap();
    let at = |name: &str| files.path().join(name).display().to_string();
    let hooks = ["--on-event", "--on-file-change", "--on-death"];
    let mut options = Vec::from(["--http", "0", "--hosts-file", &at("hosts")].map(str::to_owned));
    options.extend(hooks.iter().flat_map(|hook| [(*hook).to_owned(), format!("nice >>{}", at(hook))]));
    let mut cluster = TestCluster::prepare(1, 2, &Vec::from_iter(options.iter().map(String::as_str)), &[]);
    cluster.start_all();
    let own = String::from_utf8(std::process::Command::new("nice").output().unwrap().stdout).unwrap();
    let read = |hook: &str| std::fs::read_to_string(at(hook)).unwrap_or_default();
    wait_until("a view at the hooks", || !read("--on-event").is_empty());
    cluster.kill(1);
    for hook in hooks {
        wait_until(hook, || read(hook).ends_with('\n'));
        assert!(read(hook).starts_with(&own), "{hook}: {}", read(hook));
    }
}

#[test]
fn file_hook_runs_only_for_new_text_and_may_finish_at_a_stop() {
    let files = tempfile::tempdir().unwrap();
    let directory = files.path().display();
    let template = "{% for m in members if m.tags.role == 'web' %}web {% endfor %}end";
    std::fs::write(files.path().join("a,b.j2"), template).unwrap();
    let hook = format!(
        "cd {directory} && test -e repaired && echo $(cat out) >> runs && while test -e busy; do sleep 0.02; done && echo >> ends"
    );
    let options = [
        "--http",
        "0",
        "--template",
        &format!("{directory}/a,b.j2:{directory}/out"),
        "--on-file-change",
        &hook,
    ];
    let mut cluster = TestCluster::prepare(1, 1, &options, &[]);
    cluster.start_all();
    let read = |name: &str| std::fs::read_to_string(files.path().join(name)).unwrap_or_default();
    let at = http_address(&cluster, 0);
    wait_until("a failure", || get(at, "/metrics").2.contains("coterie_hooks_failing 1\n"));
    std::fs::write(files.path().join("repaired"), "").unwrap();
    wait_until("the retry", || read("ends").len() == 1);
    add_peer(&mut cluster, &["role=db"]);
    std::fs::write(files.path().join("busy"), "").unwrap();
    add_peer(&mut cluster, &["role=web"]);
    wait_until("the second run", || read("runs").contains("web"));
    assert_eq!(read("runs"), "end\nweb end\n");

    let mut seed = cluster.cluster.nodes[0].process.take().unwrap();
    seed.terminate();
    wait_until("the seed to close its port", || TcpStream::connect(cluster.socket(0)).is_err());
    std::fs::remove_file(files.path().join("busy")).unwrap();
    assert_eq!((seed.wait_or_kill(crate::common::DEADLINE), read("ends").len()), (Some(0), 2));
}
