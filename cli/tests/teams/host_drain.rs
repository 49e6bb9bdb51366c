//! `coterie drain --host`.

use std::process::Stdio;

use coterie_local_cluster::{NodeProcess, free_base_port};

use super::named_tokens::wait_for_event;
use super::read_only::run_with;
use super::{create_token, run_with_keys};
use crate::common::http::{http_address, json};
use crate::common::{ClusterLogs, TestCluster, command, unique_ip, wait_until};

#[test]
fn host_leaves_service_with_its_work_and_stays_out_after_a_reboot() {
    let mut cluster = TestCluster::form_secure_with(1, 0, &["--http", "0", "--failure-timeout", "4s"]);
    let work = ["--campaign=cron", "--shard-group=jobs:6", "--service=web:80"];
    cluster.cluster.layout.peer_args.extend(work.map(str::to_owned));
    cluster.cluster.layout.peer_args.push("--state-dir=none".to_owned());
    let plain = cluster.add_peer();
    cluster.cluster.layout.peer_args.pop();
    let lasting = cluster.add_peer();
    let other_ip = unique_ip();
    let other = format!("{other_ip}:{}", free_base_port(other_ip, 1).unwrap());
    let mut peer = command();
    peer.current_dir(cluster.path()).args(["peer", &other, "--token-file=join.token"]).args(work);
    let process = NodeProcess::spawn(peer.stdout(Stdio::null())).unwrap();
    let owned =
        |cluster: &TestCluster| run_with_keys(cluster, "shards jobs --owners").matches(&other).count();
    wait_until("the balance", || owned(&cluster) == 2);

    let token = create_token(&cluster, "alice", "--drain --name alice");
    // The change of the leader has the drain and its operator as the cause.
    run_with_keys(&cluster, &format!("drain {}", cluster.address(plain)));
    let (is_done, text) =
        run_with(&cluster, &token, &format!("drain --host {} --reason new-kernel", cluster.ip));
    assert!(is_done && text.contains("is out of service, with 2 members"), "{text}");
    let returns =
        |node| text.contains(&format!("{} returns to service when it restarts", cluster.address(node)));
    assert!(returns(plain) && !returns(lasting), "{text}");
    assert!(run_with_keys(&cluster, "elections").contains(&other) && owned(&cluster) == 6);
    for event in ["started its drain", "must release", "has the leader"] {
        wait_for_event(&cluster, &[event, "requested by alice", "new-kernel"]);
    }

    // A repetition keeps the reason.
    run_with_keys(&cluster, &format!("drain --host {}", cluster.ip));
    drop(process);
    cluster.kill(plain);
    let restart = |cluster: &mut TestCluster| {
        cluster.kill(lasting);
        let mark = cluster.mark();
        cluster.start(lasting);
        cluster.wait_for("the services", mark, &[lasting], |_, it| it.event == "SERVICES");
        wait_until("one member", || run_with_keys(cluster, "members").contains(", 1 members"));
    };
    restart(&mut cluster);
    assert!(run_with_keys(&cluster, "members").contains(" drain_reason=new-kernel draining"));
    let address = cluster.address(lasting).to_string();
    assert!(!run_with_keys(&cluster, "elections").contains(&address));
    run_with_keys(&cluster, &format!("drain {address} --reason new-disk"));
    assert_eq!(json(http_address(&cluster, 0), "/v1/seeds")["drains"][&address]["reason"], "new-disk");

    run_with_keys(&cluster, &format!("drain --host {} --undo", cluster.ip));
    restart(&mut cluster);
    assert!(!run_with_keys(&cluster, "members").contains("drain"));
    wait_until("the leadership", || run_with_keys(&cluster, "elections").contains(&address));
}

#[test]
fn host_drain_names_what_it_could_not_do() {
    let mut cluster = TestCluster::form_secure(1, 1);
    cluster.cluster.layout.peer_args.push("--accept-changes-from=nowhere".to_owned());
    cluster.add_peer();
    let token = create_token(&cluster, "alice", "--drain --name alice");
    for (options, error) in [
        ("--host 192.0.2.1".to_owned(), "no member has the IP address 192.0.2.1"),
        (format!("--host {} --reason {}", cluster.ip, "x".repeat(81)), "at most 80 bytes"),
        (format!("--host {} --reason {}", cluster.ip, "x".repeat(80)), "failed for 1 of 2 members"),
    ] {
        let (is_done, text) = run_with(&cluster, &token, &format!("drain {options}"));
        assert!(!is_done && text.contains(error), "{text}");
    }
    assert_eq!(run_with_keys(&cluster, "members").matches(&"x".repeat(80)).count(), 1);
}

#[test]
fn host_drain_fails_while_a_removed_member_may_return() {
    let mut cluster = TestCluster::form_secure(1, 2);
    let token = create_token(&cluster, "alice", "--drain --name alice");
    let (paused, mark) = (cluster.peers()[0], cluster.mark());
    let (address, drain) = (cluster.address(paused).to_string(), format!("drain --host {}", cluster.ip));
    cluster.pause(paused);
    cluster
        .wait_for("the death", mark, &[0], |_, it| it.event == "DEAD_CONFIRMED" && it.get("dead") == address);
    let (is_done, text) = run_with(&cluster, &token, &drain);
    assert!(!is_done && text.contains(&format!("{address}: was removed")), "{text}");
    cluster.resume(paused);
    cluster.wait_for("the return", mark, &[paused], |_, it| it.event == "JOINED");
    let (is_done, text) = run_with(&cluster, &token, &drain);
    assert!(is_done && text.contains("is out of service, with 2 members"), "{text}");
}
