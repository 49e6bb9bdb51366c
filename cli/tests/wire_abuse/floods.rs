//! Floods of requests and of partial frames.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use coterie_common::base::clock::sleep_thread;
use coterie_common::base::limits::WRITE_TIME_MAX;
use coterie_local_cluster::LogEvent;
use coterie_test_support::{DEADLINE, POLL_INTERVAL};
use socket2::{Domain, Socket, Type};

use super::shared::{
    GROWTH_MAX, assert_detects_death, assert_memory_bounded, assert_no_panics, assert_serves, counter,
    native_cluster, resident_kib, resident_kib_per_node, wait_for_links,
};
use super::sockets::{connect, json_frame, ping, read_message, wait_for_close};
use crate::common::ClusterLogs;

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

/// Sends pings until the node closes the connection. Each write has a deadline of its own.
fn ping_until_closed(mut stream: TcpStream) {
    stream.set_write_timeout(Some(DEADLINE)).expect("the socket option is supported");
    let many: Vec<u8> = json_frame(&ping()).repeat(500);
    let write = |_| {
        // A closing node discards its input for half a second. Without a pause, it could discard all pings.
        sleep_thread(POLL_INTERVAL);
        stream.write_all(&many).err()
    };
    let error = (0..2_000).find_map(write).expect("a node must not queue a million answers");
    let is_closed = matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe);
    assert!(is_closed, "the node did not close the connection: {error}");
}

#[test]
fn client_that_never_reads_is_disconnected() {
    let mut cluster = native_cluster(1, 2);
    wait_for_links(&mut cluster);
    let (seed, peer) = (cluster.socket(0), cluster.socket(cluster.peers()[0]));
    let floods = [seed, peer]
        .map(|node| std::thread::spawn(move || ping_until_closed(connect_with_small_buffers(node))));
    let _newcomer = assert_serves(&mut cluster, "with a stalled reader");
    let ends = floods.map(|flood| flood.join().is_ok());
    assert_eq!(ends, [true, true], "both the seed and the peer must close the connection");
    assert_no_panics(&mut cluster);
}

/// If the client read nothing, the kernel could close the connection before a slow seed has filled its queue.
#[test]
fn overflow_of_a_slow_reader_is_counted() {
    let cluster = native_cluster(1, 0);
    let stream = connect_with_small_buffers(cluster.socket(0));
    let mut reader = stream.try_clone().unwrap();
    std::thread::spawn(move || {
        while reader.read_exact(&mut [0; 512]).is_ok() {
            sleep_thread(Duration::from_millis(100));
        }
    });
    ping_until_closed(stream);
    assert_eq!(counter(cluster.socket(0), "connections_cut_off"), 1);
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
