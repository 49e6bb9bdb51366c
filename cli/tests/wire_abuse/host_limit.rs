//! The per-host connection limit.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};

use socket2::{Domain, Socket, Type};

use super::descriptors::set_low_descriptor_limit;
use super::sockets::{json_frame, ping, read_message, round_trip};
use crate::common::{DEADLINE, TestCluster, is_open, run, wait_until};

/// Connects from another loopback address, which the node sees as another host.
pub(crate) fn connect_from(host: [u8; 4], to: SocketAddr) -> TcpStream {
    let stream = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    stream.bind(&SocketAddr::from((host, 0)).into()).unwrap();
    stream.connect(&to.into()).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream.into()
}

/// A node does not evict connections that have sent a message. Without a per-host limit, one host could therefore lock
/// out all others.
#[test]
fn one_host_cannot_take_all_connections() {
    let cluster = TestCluster::form(1, 1, &["--messages", "0"]);
    for node in [cluster.seeds()[0], cluster.peers()[0]] {
        set_low_descriptor_limit(&cluster, node);
        let to = cluster.socket(node);
        let ask_from_one = |_| {
            let mut stream = connect_from([127, 77, 0, 1], to);
            stream.write_all(&json_frame(&ping())).unwrap();
            assert_eq!(read_message(&stream).unwrap()["type"], "PONG");
            stream
        };
        let open: Vec<TcpStream> = (0..40).map(ask_from_one).collect();
        // The node closes the connections over the limit.
        wait_until("most connections to be closed", || {
            open.iter().filter(|stream| is_open(stream)).count() <= 20
        });
        assert_eq!(round_trip(to, &ping())["type"], "PONG", "another host is answered");
        assert!(is_open(&open[0]), "the first connection stays open");
    }
    let run_status = || run(&["status", "--seed", &cluster.socket(cluster.seeds()[0]).to_string()]);
    wait_until("the counter", || {
        String::from_utf8(run_status().stdout).unwrap().contains("connections_with_a_host_over_limit")
    });
}
