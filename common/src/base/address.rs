//! The network address of a node.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The IP address and port at which a node is reached, written `ip:port` with IPv6 in brackets.
///
/// Addresses are ordered by the bytes of the IP, then by port. On a link between two neighbours, the one with the lower
/// address sends the pings.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Address(SocketAddr);

impl Address {
    /// Creates an address from `ip` and `port`.
    ///
    /// An IPv4-mapped IPv6 address is converted to IPv4, so that each node has exactly one address.
    pub fn new(ip: IpAddr, port: u16) -> Self {
        Address(SocketAddr::new(ip.to_canonical(), port))
    }

    /// Returns the IP address.
    pub fn ip(self) -> IpAddr {
        self.0.ip()
    }

    /// Returns the port.
    pub fn port(self) -> u16 {
        self.0.port()
    }

    /// Returns the address as a [`SocketAddr`].
    pub fn socket(self) -> SocketAddr {
        self.0
    }

    /// Returns whether this can be a node's address: the IP is neither unspecified nor multicast, and the port is not
    /// 0.
    pub fn is_reachable_in_principle(self) -> bool {
        self.port() != 0 && !self.ip().is_unspecified() && !self.ip().is_multicast()
    }
}

impl From<SocketAddr> for Address {
    fn from(socket: SocketAddr) -> Self {
        Address::new(socket.ip(), socket.port())
    }
}

impl FromStr for Address {
    type Err = std::net::AddrParseError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse::<SocketAddr>().map(Address::from)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Returns `text` with every character outside `[A-Za-z0-9.]` replaced by `-`, for use in a file name.
pub fn file_name_part(text: &str) -> String {
    text.chars().map(|c| if c.is_ascii_alphanumeric() || c == '.' { c } else { '-' }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mapped_ipv4_address_is_canonicalized() {
        let mapped: Address = "[::ffff:127.0.0.1]:6001".parse().unwrap();
        assert_eq!(mapped.to_string(), "127.0.0.1:6001");
        assert_eq!("[::1]:6001".parse::<Address>().unwrap().to_string(), "[::1]:6001");
    }

    #[test]
    fn order_is_by_ip_then_port() {
        let address = |text: &str| text.parse::<Address>().unwrap();
        assert!(address("10.0.0.2:9") < address("10.0.0.10:1"));
        assert!(address("10.0.0.2:1") < address("10.0.0.2:9"));
    }

    #[test]
    fn unspecified_and_multicast_are_unreachable() {
        for text in ["0.0.0.0:1", "127.0.0.1:0", "[::]:1", "224.0.0.1:1"] {
            assert!(!text.parse::<Address>().unwrap().is_reachable_in_principle(), "{text}");
        }
    }

    #[test]
    fn file_name_part_replaces_punctuation() {
        assert_eq!(file_name_part("[::1]"), "---1-");
        assert_eq!(file_name_part("10.0.0.1"), "10.0.0.1");
    }
}
