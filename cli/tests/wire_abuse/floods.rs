//! Floods of requests and of partial frames.

use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use coterie_common::limits::WRITE_TIME_MAX;
use coterie_local_cluster::LogEvent;
use coterie_test_support::DEADLINE;
use socket2::{Domain, Socket, Type};

use super::shared::{
    GROWTH_MAX, assert_detects_death, assert_memory_bounded, assert_no_panics, assert_serves, counter,
    native_cluster, resident_kib, resident_kib_per_node, wait_for_links,
};
use super::sockets::{connect, json_frame, ping, read_message, wait_for_close};
use crate::common::ClusterLogs;
use crate::common::wait_until;

/// Opens a connection on which the kernel buffers few answers. By default it takes about 50,000 before the node's own
/// queue starts to fill. The node's send buffer follows the segment size.
fn connect_with_small_buffers(to: SocketAddr) -> TcpStream {
    let socket = Socket::new(Domain::for_address(to), Type::STREAM, None).unwrap();
    socket.set_tcp_mss(536).unwrap();
    socket.set_recv_buffer_size(4_096).unwrap();
    socket.set_tcp_nodelay(true).unwrap();
    socket.connect(&to.into()).unwrap();
    socket.into()
}

#[test]
fn client_that_never_reads_is_disconnected() {
    let mut cluster = native_cluster(1, 2);
    wait_for_links(&mut cluster);
    let seed = cluster.socket(0);
    let before = counter(seed, "connections_cut_off");
    let floods: Vec<JoinHandle<()>> = [0, cluster.peers()[0]]
        .map(|node| {
            let address = cluster.socket(node);
            std::thread::spawn(move || {
                let mut stream = connect_with_small_buffers(address);
                stream
                    .set_write_timeout(Some(Duration::from_millis(100)))
                    .expect("the socket option is supported");
                let many: Vec<u8> = json_frame(&ping()).repeat(500);
                let mut left = &many[..];
                // Send only whole frames, so that the client's only fault is that it does not read.
                wait_until(&format!("node {node} to close the connection"), || match stream.write(left) {
                    Ok(count) => {
                        left = if count == left.len() { &many[..] } else { &left[count..] };
                        false
                    }
                    Err(error) => {
                        !matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
                    }
                });
            })
        })
        .into();
    wait_until("the seed to count the closed connection", || counter(seed, "connections_cut_off") > before);
    let _newcomer = assert_serves(&mut cluster, "with a stalled reader");
    let ends: Vec<bool> = floods.into_iter().map(|flood| flood.join().is_ok()).collect();
    assert_eq!(ends, [true, true], "both the seed and the peer must close the connection");
    assert_no_panics(&mut cluster);
}

#[test]
fn ping_flood_does_not_block_others() {
    let mut cluster = native_cluster(3, 3);
    wait_for_links(&mut cluster);
    let memory = resident_kib_per_node(&cluster);
    let stopped = Arc::new(AtomicBool::new(false));
    let floods: Vec<JoinHandle<u64>> = [0, 0, cluster.peers()[0], cluster.peers()[0]]
        .map(|node| {
            let address = cluster.socket(node);
            let stopped = Arc::clone(&stopped);
            std::thread::spawn(move || {
                let mut stream = connect(address);
                let many: Vec<u8> = json_frame(&ping()).repeat(200);
                let mut answers = 0;
                while !stopped.load(Ordering::SeqCst) {
                    stream.write_all(&many).expect("the node reads the data");
                    for _ in 0..200 {
                        assert_eq!(read_message(&stream).expect("the node answers")["type"], "PONG");
                        answers += 1;
                    }
                }
                answers
            })
        })
        .into();
    let _newcomer = assert_serves(&mut cluster, "during the ping flood");
    assert_detects_death(&mut cluster);
    stopped.store(true, Ordering::SeqCst);
    for flood in floods {
        assert!(flood.join().expect("every ping was answered") > 0);
    }
    let false_deaths: Vec<&LogEvent> = {
        let victim = cluster.address(5).to_string();
        cluster.poll_logs();
        let dead = cluster.seen.iter().map(|(_, e)| e).filter(|e| e.event == "DEAD_CONFIRMED");
        dead.filter(|e| e.get("dead") != victim).collect()
    };
    assert_eq!(false_deaths, Vec::<&LogEvent>::new(), "the flood caused a false death");
    assert_memory_bounded(&cluster, &memory[..5]);
}

#[test]
fn partial_frames_use_bounded_memory() {
    let mut cluster = native_cluster(1, 2);
    wait_for_links(&mut cluster);
    const CONNECTIONS: u64 = 32;
    const BYTES: u64 = (2 << 20) - 1;
    let targets = [0, cluster.peers()[0]];
    let before = targets.map(|node| resident_kib(&cluster, node));
    let mut open = Vec::new();
    for node in targets {
        for _ in 0..CONNECTIONS {
            let mut stream = connect(cluster.socket(node));
            stream.write_all(&0x0020_0000_u32.to_be_bytes()).expect("the node reads the data");
            stream
                .write_all(&vec![b' '; usize::try_from(BYTES).expect("the length fits in usize")])
                .expect("the node reads the data");
            open.push(stream);
        }
    }
    let _newcomer = assert_serves(&mut cluster, "with partial frames");
    for (node, before) in targets.iter().zip(before) {
        // A buffer that grows by doubling may be twice as large as its content.
        let limit = before + 2 * CONNECTIONS * BYTES / 1024 + GROWTH_MAX;
        assert!(
            resident_kib(&cluster, *node) <= limit,
            "node {node}: {} KiB, {before} before",
            resident_kib(&cluster, *node)
        );
    }
    for stream in &open {
        // A frame that has made this much progress may pause for the longest time.
        stream.set_read_timeout(Some(WRITE_TIME_MAX + DEADLINE)).expect("the socket is open");
        wait_for_close("a frame without its last byte", stream);
    }
}
