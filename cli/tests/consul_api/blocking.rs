//! Blocking queries: what wakes them, and how many the port holds.

use std::fs::File;
use std::net::TcpStream;
use std::process::Command;

use coterie_local_cluster::NodeProcess;

use super::{
    add_peer, begin, finish, form, free_address, metric, port, read, wait_for_items, wait_for_queries,
    wait_for_view,
};
use crate::common::{LONG_TIMEOUTS, is_open, program, wait_until};
use crate::http::backend::{Backend, block_on};

#[test]
fn query_returns_at_a_change_at_its_timeout_or_with_another_index() {
    let mut cluster = form(1);
    let reader = add_peer(&mut cluster, "");
    let at = port(&cluster, reader);
    let block = |cluster: &_, route: &str, index: u64| {
        let query = begin(at, &format!("{route}?index={index}"));
        wait_for_queries(cluster, reader, 1);
        query
    };
    let missing = read(at, "health/service/web");
    assert_eq!(missing.index(), 1);
    let query = block(&cluster, "health/service/web", 1);
    let victim = add_peer(&mut cluster, "--service web:80");
    let present = finish(query);
    assert!(present.index() > 1 && present.column("/Service/ID") == ["web"], "{present:?}");

    let present = wait_for_items(at, "health/service/web?passing", 1);
    let expired = read(at, &format!("health/service/web?index={}&wait=20ms", present.index()));
    assert_eq!((expired.index(), expired.json()), (present.index(), present.json()));
    // Each of these would wait for five minutes if it blocked.
    for other in [0, 1, present.index() + 1, u64::MAX] {
        assert_eq!(read(at, &format!("health/service/web?index={other}")).index(), present.index());
    }

    let query = block(&cluster, "catalog/service/web", present.index());
    cluster.kill(victim);
    let gone = finish(query);
    assert!(gone.index() > present.index() && gone.body == "[]", "{gone:?}");
    assert_eq!(metric(&cluster, reader, "wakeups_total"), 2);

    drop(block(&cluster, "kv/fabio/config", 1));
    wait_for_queries(&cluster, reader, 0);
    let expired = read(at, "kv/fabio/config?index=1&wait=20ms");
    assert_eq!((expired.status, expired.index()), (404, 1));
}

/// A load balancer passes each node the index of another.
#[test]
fn query_waits_with_the_higher_index_of_a_later_node() {
    let mut cluster = form(1);
    let early = add_peer(&mut cluster, "");
    let victim = add_peer(&mut cluster, "--service web:80");
    let own = wait_for_items(port(&cluster, early), "health/service/web?passing", 1).index();
    let late = add_peer(&mut cluster, "");
    wait_for_items(port(&cluster, early), "catalog/nodes", 3);
    let higher = read(port(&cluster, late), "health/service/web").index();
    assert!(higher > own);
    let query = begin(port(&cluster, early), &format!("health/service/web?index={higher}"));
    // This query ends after the first would have, if the node did not accept its index.
    read(port(&cluster, early), &format!("health/service/web?index={own}&wait=1.5s"));
    assert!(is_open(&query));
    cluster.kill(victim);
    assert_eq!(finish(query).body, "[]");
}

#[test]
fn change_wakes_none_of_a_thousand_other_queries() {
    let cluster = form(1);
    let at = port(&cluster, 0);
    let backend = Backend::start(&cluster, &[]);
    block_on(backend.member.register(coterie::ServiceInstance::new("db", 9)));
    let db = wait_for_items(at, "health/service/db", 1);
    let query = |number| match number % 2 {
        0 => begin(at, &format!("health/service/db?index={}", db.index())),
        _ => begin(at, &format!("health/service/other-{number}?index=1")),
    };
    let others: Vec<TcpStream> = (0..1_000).map(query).collect();
    let web = begin(at, &format!("health/service/web?index={}", read(at, "health/service/web").index()));
    wait_for_queries(&cluster, 0, 1_001);

    block_on(backend.member.set_instance_health("web", coterie::Health::Unhealthy));
    assert_eq!(finish(web).column("/Checks/1/Status"), ["critical"]);
    let _joined = Backend::start(&cluster, &[]);
    wait_for_items(at, "health/service/web", 2);
    assert_eq!((metric(&cluster, 0, "wakeups_total"), metric(&cluster, 0, "blocking_queries")), (1, 1_000));
    assert!(others.iter().all(is_open));
    assert_eq!(read(at, "health/service/db").body, db.body);

    block_on(backend.member.set_draining(true));
    wait_for_queries(&cluster, 0, 500);
    assert_eq!(metric(&cluster, 0, "wakeups_total"), 501);
    for query in others.into_iter().step_by(2) {
        assert_eq!(finish(query).column("/Checks/0/CheckID"), ["_node_maintenance"]);
    }
    wait_for_queries(&cluster, 0, 0);
}

#[test]
fn blocking_queries_are_limited_by_the_open_file_limit() {
    let cluster = form(1);
    let [log, errors] = ["limited.log", "limited.err"].map(|name| cluster.path().join(name));
    let mut peer = Command::new("sh");
    peer.args(["-c", "ulimit -n 128 && exec \"$@\"", "sh"]).arg(program());
    peer.args(["peer", &free_address(&cluster), "--seeds", &cluster.address(0).to_string()]);
    peer.args(["--messages", "0", "--consul", "0"]).args(LONG_TIMEOUTS).current_dir(cluster.path());
    peer.stdout(File::create(&log).unwrap()).stderr(File::create(&errors).unwrap());
    let _peer = NodeProcess::spawn(&mut peer).unwrap();
    let listening = || {
        let text = std::fs::read_to_string(&log).unwrap();
        text.split_once("consul=")?.1.split_once(['\n', ' '])?.0.parse().ok()
    };
    wait_until("the peer to listen", || listening().is_some());
    let at = listening().unwrap();
    wait_for_view(at);
    assert!(std::fs::read_to_string(&errors).unwrap().contains("holds only 56 blocking queries"));

    let mut queries: Vec<TcpStream> = (0..=56).map(|_| begin(at, "kv/a?index=1")).collect();
    wait_until("one query to be rejected", || !queries.iter().all(is_open));
    let rejected = finish(queries.swap_remove(queries.iter().position(|it| !is_open(it)).unwrap()));
    assert!(rejected.status == 503 && rejected.body.contains("(limit 56)"), "{rejected:?}");
    assert_eq!(read(at, "catalog/services?consistent").status, 200);
    assert!(queries.iter().all(is_open));
}
