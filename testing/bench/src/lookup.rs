//! Asks a node's DNS server for the backends.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use coterie_common::Timestamp;
use coterie_common::base::clock::{sleep_thread, wall};
use coterie_common::net::Failure;
use coterie_integrations::dns::{service_ports, service_query};

/// The pause between two queries. Without it, they would take a core from the nodes that are detecting the fault.
const QUERY_INTERVAL: Duration = Duration::from_micros(200);

/// The timeout for an answer, and for the removal of a backend.
const TIME_MAX: Duration = Duration::from_secs(30);

/// A DNS client.
pub(super) struct Lookup {
    socket: UdpSocket,
    query: Vec<u8>,
}

impl Lookup {
    pub(super) fn connect(server: SocketAddr, service: &str) -> Result<Self, Failure> {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        socket.connect(server)?;
        socket.set_read_timeout(Some(TIME_MAX))?;
        Ok(Lookup { socket, query: service_query(service) })
    }

    /// Returns the ports of the listed backends, or `None` if the server has no answer yet.
    pub(super) fn ports(&self) -> Result<Option<Vec<u16>>, Failure> {
        let mut answer = [0; 512];
        let length = self.socket.send(&self.query).and_then(|_| self.socket.recv(&mut answer));
        let length = length.map_err(|error| Failure::running(format!("the DNS query failed: {error}")))?;
        Ok(service_ports(&answer[..length]))
    }

    /// Returns the time from `fault` to the first answer without `port`. That answer must list `others` backends.
    pub(super) fn time_until_gone(
        &self,
        port: u16,
        others: usize,
        fault: Timestamp,
    ) -> Result<Duration, Failure> {
        loop {
            let ports = self.ports()?.unwrap_or_default();
            let time = wall().since(fault);
            if !ports.contains(&port) {
                let problem =
                    || Failure::running(format!("DNS lists {} of {others} live backends", ports.len()));
                return (ports.len() == others).then_some(time).ok_or_else(problem);
            }
            if time > TIME_MAX {
                return Err(Failure::running(format!(
                    "DNS still lists a backend {TIME_MAX:?} after its kill"
                )));
            }
            sleep_thread(QUERY_INTERVAL);
        }
    }
}
