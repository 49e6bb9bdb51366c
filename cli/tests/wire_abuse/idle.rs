//! Incomplete frames and idle connections.

use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::thread::JoinHandle;
use std::time::Duration;

use coterie_common::base::clock::sleep_thread;
use coterie_common::base::limits::{DESCRIPTORS_RESERVED, OVERFLOW_CONNECTIONS_MAX};
use coterie_local_cluster::LogEvent;

use super::descriptors::limit_descriptors;
use super::host_limit::connect_from;
use super::shared::{
    assert_detects_death, assert_memory_bounded, assert_serves, counter, descriptor_count, native_cluster,
    peer_counter, resident_kib_per_node, stderr_of, wait_for_links,
};
use super::sockets::{connect, json_frame, ping, read_message, wait_for_close};
use crate::common::ClusterLogs;
use crate::common::{NO_LINK_PINGS, TestCluster, is_open, wait_until};

#[test]
fn incomplete_frames_time_out_without_blocking() {
    let mut cluster = native_cluster(3, 3);
    wait_for_links(&mut cluster);
    let memory = resident_kib_per_node(&cluster);
    let broken = counter(cluster.socket(0), "connections_broken_off");
    let lines = stderr_of(&cluster, 0).lines().count();
    let mut open = Vec::new();
    for node in [0, cluster.peers()[0]] {
        let half = [&0x0010_0000_u32.to_be_bytes()[..], &[b'{'; 100_000]].concat();
        let second = [&json_frame(&ping())[..], &[0, 0, 1]].concat();
        for (description, bytes) in [
            ("one byte", vec![0]),
            ("a length", vec![0, 0, 1, 0]),
            ("half a frame", half),
            ("half of a second frame", second),
        ] {
            let mut stream = connect(cluster.socket(node));
            stream.write_all(&bytes).expect("the node reads the data");
            open.push((format!("{description} at node {node}"), stream));
        }
    }
    let _newcomer = assert_serves(&mut cluster, "with incomplete frames");
    assert_detects_death(&mut cluster);
    for (description, stream) in &open {
        wait_for_close(description, stream);
    }
    let timed_out = counter(cluster.socket(0), "connections_broken_off") - broken;
    assert_eq!(timed_out, 4, "each connection is counted");
    let new_lines = stderr_of(&cluster, 0).lines().count() - lines;
    assert!(new_lines <= 4, "expected at most one line per connection: {}", stderr_of(&cluster, 0));
    let survivors: Vec<u64> = memory[..5].to_vec();
    assert_memory_bounded(&cluster, &survivors);
    assert!(!cluster.stderr().contains("panicked"), "{}", cluster.stderr());
}

/// A frame must keep `TRANSFER_RATE_MIN`, so a byte now and then does not keep the connection open.
#[test]
fn slowly_sent_frame_times_out() {
    let cluster = native_cluster(1, 1);
    let drips: Vec<JoinHandle<()>> = [0, 1]
        .map(|node| {
            let address = cluster.socket(node);
            std::thread::spawn(move || {
                let mut stream = connect(address);
                stream.write_all(&0x0010_0000_u32.to_be_bytes()).expect("the node reads the data");
                // A write fails some time after the other end has closed.
                wait_until(&format!("the end of a dripping frame at node {node}"), || {
                    sleep_thread(Duration::from_millis(200));
                    stream.write_all(b"{").is_err()
                });
            })
        })
        .into();
    let ends: Vec<bool> = drips.into_iter().map(|drip| drip.join().is_ok()).collect();
    assert_eq!(ends, [true, true], "both the seed and the peer must close the connection");
}

#[test]
fn idle_connections_do_not_block_clients() {
    let mut cluster = native_cluster(3, 3);
    wait_for_links(&mut cluster);
    let memory = resident_kib_per_node(&cluster);
    let targets = [0, cluster.peers()[0]];
    let before: Vec<usize> = targets.iter().map(|node| descriptor_count(&cluster, *node)).collect();
    let lines: Vec<usize> = targets.iter().map(|node| stderr_of(&cluster, *node).lines().count()).collect();
    let broken = counter(cluster.socket(0), "connections_broken_off");
    // On a busy machine the node may close the first silent connections before it accepts the last.
    let held_open = |(node, before): (&usize, &usize)| {
        let streams: Vec<TcpStream> = (0..1_000).map(|_| connect(cluster.socket(*node))).collect();
        wait_until("a thousand accepted connections", || {
            let closed = streams.iter().filter(|stream| !is_open(stream)).count();
            // `before` may include a few connections of the cluster's own that have closed since.
            descriptor_count(&cluster, *node) + closed + 20 >= before + 1_000
        });
        streams
    };
    let open: Vec<Vec<TcpStream>> = targets.iter().zip(&before).map(held_open).collect();
    let _newcomer = assert_serves(&mut cluster, "with idle connections");
    assert_detects_death(&mut cluster);
    assert_memory_bounded(&cluster, &memory[..5]);
    // The node eventually closes silent connections.
    for (node, streams) in targets.iter().zip(&open) {
        streams.iter().for_each(|stream| wait_for_close(&format!("silence at node {node}"), stream));
    }
    assert_eq!(
        counter(cluster.socket(0), "connections_broken_off") - broken,
        1_000,
        "each connection is counted"
    );
    for ((node, before), lines) in targets.iter().zip(&before).zip(&lines) {
        wait_until("the descriptors to be released", || descriptor_count(&cluster, *node) <= before + 20);
        let new_lines = stderr_of(&cluster, *node).lines().count() - lines;
        assert!(new_lines <= 10, "rate-limited: {new_lines} lines at node {node}");
    }
}

#[test]
fn connection_limit_evicts_only_overflow() {
    let mut cluster = native_cluster(3, 2);
    wait_for_links(&mut cluster);
    let mark = cluster.mark();
    // A node keeps three quarters of its descriptors for connections, less those set aside. The limit is low because
    // this process holds the other ends and shares its descriptors with other tests.
    const DESCRIPTORS: u64 = 1_024;
    let limit = usize::try_from(DESCRIPTORS * 3 / 4 - DESCRIPTORS_RESERVED).unwrap();
    for node in [0, cluster.peers()[0]] {
        limit_descriptors(&cluster, node, DESCRIPTORS);
        let before = descriptor_count(&cluster, node);
        let held: Vec<TcpStream> = (0..limit)
            .map(|number| {
                // Use several source addresses, so that the per-host limit does not apply first.
                let mut stream = connect_from([127, 79, 0, (number % 3) as u8], cluster.socket(node));
                stream.write_all(&json_frame(&ping())).expect("the node reads the ping");
                stream
            })
            .collect();
        // The node's existing connections also count, so the last few of these exceed the limit.
        wait_until("all connections to be used", || descriptor_count(&cluster, node) >= before + limit - 20);
        // The node answers on an overflow connection, so that a probe finds a busy node alive. Newer overflow
        // connections evict older ones.
        let ask = |_| {
            let mut stream = connect_from([127, 79, 0, 3], cluster.socket(node));
            stream.write_all(&json_frame(&ping())).expect("the node reads the ping");
            assert_eq!(read_message(&stream).expect("the node answers")["type"], "PONG", "node {node}");
            stream
        };
        let overflow: Vec<TcpStream> = (0..OVERFLOW_CONNECTIONS_MAX + 20).map(ask).collect();
        // A few more may stay open, in place of cluster connections that have closed.
        wait_until("the older overflow connections to be closed", || {
            overflow.iter().filter(|connection| is_open(connection)).count() <= OVERFLOW_CONNECTIONS_MAX + 10
        });
        assert_eq!(read_message(&held[0]).expect("the first connection is still open")["type"], "PONG");
        drop(held);
        wait_until("the descriptors to be released", || descriptor_count(&cluster, node) <= before + 20);
        let over_limit = match node {
            0 => counter(cluster.socket(0), "connections_over_limit"),
            peer => peer_counter(&mut cluster, peer, "connections_over_limit"),
        };
        assert!(over_limit > 0, "node {node} must count connections over the limit");
    }
    let _newcomer = assert_serves(&mut cluster, "after the eviction");
    let killed = cluster.address(*cluster.peers().last().expect("there are peers")).to_string();
    assert_detects_death(&mut cluster);
    let others = |event: &LogEvent| event.event == "DEAD_CONFIRMED" && event.get("dead") != killed;
    let is_any_dead = cluster.seen[mark..].iter().any(|(_, event)| others(event));
    assert!(!is_any_dead, "a busy node was declared dead:\n{}", cluster.format_events(mark));
}

#[test]
fn empty_connection_logs_nothing() {
    let mut cluster = TestCluster::form_with_long_timeouts(1, 2, &NO_LINK_PINGS);
    cluster.wait_for_all("NEIGHBOURS", &cluster.peers());
    wait_for_links(&mut cluster);
    let observe = |cluster: &TestCluster| {
        // A busy machine can cause this warning, whatever the nodes receive.
        let stderr = cluster.stderr();
        let lines = stderr.lines().filter(|line| !line.contains("the disk is slow")).map(str::to_owned);
        (lines.collect::<Vec<_>>(), counter(cluster.socket(0), "connections_broken_off"))
    };
    let before = observe(&cluster);
    let descriptors_before: Vec<usize> = (0..3).map(|node| descriptor_count(&cluster, node)).collect();
    let mark = cluster.mark();
    for node in 0..3 {
        for round in 0..500 {
            let stream = connect(cluster.socket(node));
            if round % 2 == 0 {
                stream.shutdown(Shutdown::Write).expect("the connection is open");
            }
        }
    }
    for (node, before) in descriptors_before.iter().enumerate() {
        wait_until("the descriptors to be released", || descriptor_count(&cluster, node) <= before + 5);
    }
    assert_eq!(observe(&cluster), before);
    let newcomer = assert_serves(&mut cluster, "after empty connections");
    let name = newcomer.me.to_string();
    let others = |e: &&LogEvent| {
        !e.line.contains(&name) && !["GOSSIP", "GOSSIP_SENT", "VIEW"].contains(&e.event.as_str())
    };
    let log: Vec<&LogEvent> = cluster.seen[mark..].iter().map(|(_, e)| e).filter(others).collect();
    assert_eq!(log, Vec::<&LogEvent>::new());
}
