//! All seeds are restored from an older copy while peers and other readers keep running.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use coterie_local_cluster::directory::seed_list_path;

use super::directories::copy_dir;
use crate::common::http::{get, http_address, json, member_count};
use crate::common::{ClusterLogs, TestCluster, command, wait_until};

#[test]
fn peers_and_readers_follow_restored_seeds() {
    let files = tempfile::tempdir().unwrap();
    let fenced = files.path().join("fenced");
    let checkpoint = files.path().join("done");
    let plain = ["--messages", "0", "--http", "0"];
    let fence = format!("cat >> {}", fenced.display());
    let mut cluster = TestCluster::prepare(
        3,
        1,
        &["--http", "0"],
        &[&plain[..], &["--on-death", &fence, "--on-death-file", checkpoint.to_str().unwrap()]].concat(),
    );
    cluster.start_all();
    cluster.cluster.layout.peer_args = plain.map(str::to_owned).to_vec();
    let old = 3;
    let victim = cluster.add_peer();
    let seeds = cluster.seeds();
    seeds.iter().for_each(|seed| cluster.kill(*seed));
    for seed in &seeds {
        copy_dir(&cluster.data_dir(*seed), &files.path().join(seed.to_string()));
        cluster.start(*seed);
    }
    // Commit enough epochs that the restored seeds do not reach the same epoch again during this test.
    let was_fenced = |address: String| {
        std::fs::read_to_string(&fenced)
            .is_ok_and(|text| text.contains(&format!("{{\"address\":\"{address}\"")))
    };
    for _ in 0..5 {
        let brief = cluster.add_peer();
        cluster.kill(brief);
        wait_until("--on-death", || was_fenced(cluster.address(brief).to_string()));
    }
    let young = cluster.add_peer();
    let young_http = http_address(&cluster, young);

    let mut watch = command();
    watch
        .arg("watch")
        .arg("--config")
        .arg(seed_list_path(cluster.path()))
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let mut watch = watch.spawn().unwrap();
    let lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let watched = Arc::new(Mutex::new(String::new()));
    let collected = Arc::clone(&watched);
    std::thread::spawn(move || {
        lines.map_while(Result::ok).for_each(|line| *collected.lock().unwrap() += &line);
    });
    wait_until("watch to show the view", || watched.lock().unwrap().contains("3 members"));

    let mark = cluster.mark();
    seeds.iter().for_each(|seed| cluster.kill(*seed));
    for seed in &seeds {
        copy_dir(&files.path().join(seed.to_string()), &cluster.data_dir(*seed));
        cluster.start(*seed);
    }
    cluster.wait_for("the reset", mark, &[old, victim, young], |_, event| event.event == "EPOCHS_RESET");
    cluster.wait_for("the rejoin", mark, &[old, victim, young], |_, event| event.event == "JOINED");
    wait_until("watch to report the reset", || watched.lock().unwrap().contains("epochs were reset"));
    cluster.kill(victim);
    let dead = cluster.address(victim).to_string();
    wait_until("--on-death at a reused epoch", || was_fenced(dead.clone()));
    wait_until("watch to report the death", || watched.lock().unwrap().contains(&format!("{dead} died")));
    let seed_http = http_address(&cluster, 0);
    wait_until("one view", || {
        let views = [seed_http, http_address(&cluster, old), young_http].map(|at| get(at, "/v1/view").2);
        member_count(seed_http) == 2 && views.iter().all(|view| *view == views[0])
    });
    let [of_seed, of_peer] = [seed_http, young_http].map(|at| json(at, "/v1/agreement"));
    assert_eq!((&of_seed["digest"], &of_peer["diverged"]), (&of_peer["digest"], &serde_json::json!([])));
    watch.kill().unwrap();
    watch.wait().unwrap();
}
