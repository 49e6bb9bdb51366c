//! ICMP pings to a suspect's host. The result is informational, because a host also answers for a paused process.
//!
//! The pinger uses an unprivileged socket if the system allows it, and a raw socket otherwise. The kernel delivers
//! every echo to every raw socket on the host. A socket is therefore open only during a ping; otherwise hundreds of
//! nodes on one host would wake each other at every suspicion.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use surge_ping::{Client, Config, ICMP, IcmpPacket, PingIdentifier, PingSequence, SurgeError};

use crate::HostEvidence;
use crate::net::lock;

/// Sends ICMP echo requests, if the system permits it.
pub struct Pinger {
    v4: Socket,
    v6: Socket,
    /// One counter for all pings, because unprivileged sockets match replies only by address and sequence number.
    sequence: AtomicU16,
}

/// The socket for one address family, shared by concurrent pings.
#[derive(Default)]
struct Socket {
    open: Mutex<Weak<Client>>,
}

impl Socket {
    /// Returns the open socket, or opens one. It closes when the last reference is dropped.
    fn open(&self, config: &Config) -> io::Result<Arc<Client>> {
        let mut open = lock(&self.open);
        if let Some(client) = open.upgrade() {
            return Ok(client);
        }
        let client = Arc::new(Client::new(config)?);
        *open = Arc::downgrade(&client);
        Ok(client)
    }
}

fn config(kind: ICMP) -> Config {
    let any: IpAddr = match kind {
        ICMP::V4 => Ipv4Addr::UNSPECIFIED.into(),
        ICMP::V6 => Ipv6Addr::UNSPECIFIED.into(),
    };
    let builder = Config::builder().kind(kind);
    // On Windows, an unbound socket has no local address, and the library panics when it asks for that.
    if cfg!(windows) { builder.bind((any, 0).into()) } else { builder }.build()
}

impl Pinger {
    /// Creates a pinger. If ICMP is unavailable, also returns a warning that the caller should log once.
    pub fn new() -> (Self, Option<String>) {
        let pinger = Pinger { v4: Socket::default(), v6: Socket::default(), sequence: AtomicU16::new(0) };
        // A simulated network has no ICMP.
        let opened =
            if cfg!(coterie_simulated) { Ok(()) } else { pinger.v4.open(&config(ICMP::V4)).map(drop) };
        (pinger, opened.err().map(|error| warning(&error)))
    }

    /// Pings `ip`, and waits up to `timeout` for the reply.
    pub async fn ping(&self, ip: IpAddr, timeout: Duration) -> HostEvidence {
        if cfg!(coterie_simulated) {
            return HostEvidence::Unknown;
        }
        let client = match ip {
            IpAddr::V4(_) => self.v4.open(&config(ICMP::V4)),
            IpAddr::V6(_) => self.v6.open(&config(ICMP::V6)),
        };
        let Ok(client) = client else { return HostEvidence::Unknown };
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
        let mut pinger = client.pinger(ip, PingIdentifier(std::process::id() as u16)).await;
        pinger.timeout(timeout);
        match pinger.ping(PingSequence(sequence), &[0; 8]).await {
            Ok((packet, _)) if is_echo_reply(&packet) => HostEvidence::Answers,
            Ok(_) | Err(SurgeError::Timeout { .. }) => HostEvidence::Silent,
            Err(_) => HostEvidence::Unknown,
        }
    }
}

/// Returns whether `packet` is an echo reply, and not an error such as "destination unreachable".
fn is_echo_reply(packet: &IcmpPacket) -> bool {
    const V4_ECHO_REPLY: u8 = 0;
    const V6_ECHO_REPLY: u8 = 129;
    match packet {
        IcmpPacket::V4(packet) => packet.get_icmp_type().0 == V4_ECHO_REPLY,
        IcmpPacket::V6(packet) => packet.get_icmpv6_type().0 == V6_ECHO_REPLY,
    }
}

fn warning(error: &io::Error) -> String {
    // The library words a missing permission as several lines of advice.
    let error = match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "permission denied; add this user's group to net.ipv4.ping_group_range".to_owned()
        }
        _ => error.to_string(),
    };
    format!("ICMP is unavailable ({error}); failure detection continues with TCP probes only")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn loopback_ping_answers_or_warns() {
        let (pinger, warning) = Pinger::new();
        let local = pinger.ping([127, 0, 0, 1].into(), Duration::from_secs(30)).await;
        match warning {
            None => {
                assert_eq!(local, HostEvidence::Answers);
                let is_open = pinger.v4.open.lock().unwrap().upgrade().is_some();
                assert!(!is_open, "the socket stayed open after the ping");
            }
            Some(warning) => {
                assert!(warning.starts_with("ICMP is unavailable ("), "{warning}");
                assert_eq!(local, HostEvidence::Unknown);
            }
        }
    }
}
