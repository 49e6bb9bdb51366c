//! Finds free ports, and explains why a port cannot be bound.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::ops::{Range, RangeInclusive};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use rand::seq::SliceRandom;

use super::tcp;
use crate::base::clock::entropy;
use crate::{Address, SeededRng};

/// The ports to choose from. They are below the ephemeral range, so an outbound connection cannot take a node's port
/// before the node listens.
pub const LISTENING: Range<u16> = 10_000..32_000;

/// Returns the next port of a random order that the whole process shares. A port recurs only after all others.
fn next_candidate() -> u16 {
    static ORDER: LazyLock<Vec<u16>> = LazyLock::new(|| {
        let mut ports: Vec<u16> = LISTENING.collect();
        ports.shuffle(&mut SeededRng::new(entropy()));
        ports
    });
    static TAKEN: AtomicUsize = AtomicUsize::new(0);
    ORDER[TAKEN.fetch_add(1, Ordering::Relaxed) % ORDER.len()]
}

/// Returns `count` addresses on `ip` whose ports are free now. It binds all of them at once, so they are distinct.
///
/// Later calls return other ports until the range is used up. One test therefore cannot get the port of a node that
/// another test of the same process has stopped.
pub fn free(ip: IpAddr, count: usize) -> io::Result<Vec<Address>> {
    let tries = (0..count * 4 + 100).map(|_| Address::new(ip, next_candidate()));
    let held =
        tries.filter_map(|address| tcp::bind(address.socket()).ok().map(|listener| (address, listener)));
    let held: Vec<_> = held.take(count).collect();
    if held.len() < count {
        return Err(io::Error::other(format!("cannot find {count} free ports in {LISTENING:?} on {ip}")));
    }
    Ok(held.into_iter().map(|(address, _)| address).collect())
}

/// Returns the ports that the kernel gives to outgoing connections. Only Linux exposes them.
pub fn ephemeral_range() -> Option<RangeInclusive<u16>> {
    let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").ok()?;
    let mut ends = range.split_whitespace().map(str::parse);
    Some(ends.next()?.ok()?..=ends.next()?.ok()?)
}

/// Keeps the kernel from giving the port of `address` to another socket, until the result is dropped. A node can still
/// listen there. Returns `None` if the port is outside the ephemeral range or is in use.
pub fn reserve(address: Address) -> Option<tokio::net::TcpSocket> {
    use tokio::net::TcpSocket;

    ephemeral_range().filter(|range| range.contains(&address.port()))?;
    let socket = if address.ip().is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }.ok()?;
    socket.set_reuseaddr(true).and_then(|()| socket.bind(address.socket())).ok().map(|()| socket)
}

/// Returns whether `address`, which is in use, is held by an outgoing connection and not by a listener.
pub(in crate::net) fn is_held_by_connection(address: SocketAddr) -> bool {
    ephemeral_range().is_some_and(|range| range.contains(&address.port())) && !has_listener(address)
}

/// Returns whether a listener of this host overlaps with `address`.
fn has_listener(address: SocketAddr) -> bool {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().filter_map(|table| File::open(table).ok());
    let rows = tables.flat_map(|table| BufReader::new(table).lines().map_while(Result::ok));
    let overlaps = |ip: IpAddr| ip == address.ip() || ip.is_unspecified() || address.ip().is_unspecified();
    rows.filter_map(|row| parse_listener(&row)).any(|at| at.port() == address.port() && overlaps(at.ip()))
}

/// Returns the local address in a row of Linux's socket table, if the socket listens.
pub(super) fn parse_listener(row: &str) -> Option<Address> {
    /// The code of the state LISTEN.
    const LISTEN: &str = "0A";
    let columns: Vec<&str> = row.split_whitespace().take(4).collect();
    let [_, local, _, LISTEN] = columns[..] else { return None };
    let (ip, port) = local.split_once(':')?;
    // The IP address is a sequence of 32-bit words in the host's byte order.
    let word = |at: usize| u32::from_str_radix(ip.get(at..at + 8)?, 16).ok().map(u32::to_ne_bytes);
    let bytes = (0..ip.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let v4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    let ip = v4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok()?;
    Some(Address::new(ip, u16::from_str_radix(port, 16).ok()?))
}

/// Returns what to do about a failure to bind `address`. The text is empty or begins with a semicolon.
pub fn bind_advice(address: SocketAddr, error: &io::Error) -> String {
    /// The lowest port that needs no privilege on Unix.
    const UNPRIVILEGED: u16 = 1_024;
    let port = address.port();
    match (error.kind(), ephemeral_range()) {
        (io::ErrorKind::AddrInUse, Some(range)) if range.contains(&port) => format!(
            "; port {port} is in the ephemeral range ({} to {}), so the kernel can give it to any socket; choose a port \
             outside that range, or add it to net.ipv4.ip_local_reserved_ports",
            range.start(),
            range.end()
        ),
        (io::ErrorKind::AddrInUse, _) => {
            "; stop the process that uses the port, or choose another".to_owned()
        }
        (io::ErrorKind::PermissionDenied, _) if port < UNPRIVILEGED => {
            format!("; choose a port from {UNPRIVILEGED} up, which needs no privilege")
        }
        _ => String::new(),
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    /// Among 1,000 independent random ports, about 23 would repeat.
    #[test]
    fn free_ports_do_not_repeat() {
        let ports = (0..1_000).map(|_| free([127, 0, 0, 1].into(), 1).unwrap()[0].port());
        assert_eq!(ports.collect::<std::collections::BTreeSet<_>>().len(), 1_000);
    }

    #[tokio::test]
    async fn node_can_listen_on_a_reserved_port() {
        let first = tokio::net::TcpSocket::new_v4().unwrap();
        first.set_reuseaddr(true).unwrap();
        first.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = first.local_addr().unwrap();
        let _reserved = reserve(address.into()).unwrap();
        drop(first);
        assert!(tokio::net::TcpSocket::new_v4().unwrap().bind(address).is_err());
        tcp::bind(address).unwrap();
    }

    #[tokio::test]
    async fn node_can_listen_on_the_port_of_its_outgoing_connection() {
        let server = tcp::bind(([127, 0, 0, 1], 0).into()).unwrap();
        assert!(has_listener(server.local_addr().unwrap()));
        // The kernel may share a port with other programs' connections, which do prevent the bind.
        let mut clients = Vec::new();
        for _ in 0..20 {
            clients.push(tcp::connect(server.local_addr().unwrap()).await.unwrap());
        }
        assert!(clients.iter().any(|client| tcp::bind(client.local_addr().unwrap()).is_ok()));
    }
}
