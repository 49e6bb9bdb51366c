//! The size of a UDP response, and the records of one that cannot hold them all.
//!
//! Most clients repeat a truncated query over TCP. HAProxy does not, and drops each server that an answer omits. A client
//! therefore always gets the same part of a large service, and other clients get other parts.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::clock::Clock;
use hickory_server::proto::rr::{Name, RData};
use ipnet::IpNet;

use super::addresses::rotated;
use super::response::{Mark, Response};

/// The maximum size of a UDP response to a client without EDNS.
const PLAIN_UDP_BYTES_MAX: u16 = 512;

/// The maximum size of a UDP response to an unknown client, whatever it offers. It limits the amplification of a forged query.
pub(super) const UDP_BYTES_MAX: u16 = 4_096;

/// The same for a known client: the largest datagram of IPv4. By default, macOS sends no more than 9,216 bytes.
const KNOWN_UDP_BYTES_MAX: u16 = if cfg!(target_os = "linux") { 65_507 } else { 9_216 };

/// The minimum time between two warnings about truncated answers.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// Returns the maximum size of a UDP response to `client`, which has `offered` a size.
///
/// A client is known if it is on the loopback or in an `allowed` network. A network of all addresses names no client.
pub(super) fn udp_bytes_max(client: IpAddr, offered: u16, allowed: &[IpNet]) -> u16 {
    let is_known =
        client.is_loopback() || allowed.iter().any(|it| it.prefix_len() > 0 && it.contains(&client));
    offered.clamp(PLAIN_UDP_BYTES_MAX, if is_known { KNOWN_UDP_BYTES_MAX } else { UDP_BYTES_MAX })
}

/// Returns the rotation for the truncated answers to the host `client`. It is the same on every node.
pub(super) fn client_rotation(client: IpAddr) -> u32 {
    let mut hasher = DefaultHasher::new();
    client.hash(&mut hasher);
    hasher.finish() as u32
}

/// Replaces the answers after `start` by as many of `records` as fit, in the order that `rotation` selects.
pub(super) fn refill(
    response: &mut Response<'_>,
    start: Mark,
    records: impl Iterator<Item = RData>,
    rotation: u32,
) {
    response.rewind(start);
    let fitting: Vec<RData> = records.take_while(|record| response.add_answer(record)).collect();
    response.rewind(start);
    for record in rotated(&fitting, rotation) {
        response.add_answer(record);
    }
}

/// Warns of truncated answers to clients that probably do not repeat the query over TCP.
#[derive(Debug)]
pub(super) struct TruncationWarnings {
    clock: Clock,
    next_at: Mutex<Instant>,
}

impl TruncationWarnings {
    pub(super) fn new() -> Self {
        TruncationWarnings { clock: Clock::start(), next_at: Mutex::new(Instant::START) }
    }

    /// Returns the warning for an answer that was cut at `bytes_max`, if one is due.
    ///
    /// Resolvers offer less than `UDP_BYTES_MAX`, and use TCP for the rest.
    pub(super) fn take(&self, name: &Name, client: IpAddr, offered: u16, bytes_max: u16) -> Option<String> {
        let (mut next_at, now) =
            (self.next_at.lock().unwrap_or_else(PoisonError::into_inner), self.clock.now());
        if offered < UDP_BYTES_MAX || now < *next_at {
            return None;
        }
        *next_at = now + WARNING_INTERVAL;
        let remedy = if offered > bytes_max && bytes_max == UDP_BYTES_MAX {
            "list the networks of all clients in --dns-allow"
        } else {
            "raise its accepted_payload_size"
        };
        Some(format!(
            "--dns: the answer for {name} to {client} was cut at {bytes_max} bytes; a client that does not retry over \
             TCP, such as HAProxy, sees only some instances; {remedy}, or make it use TCP"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_client_gets_the_size_that_it_offers() {
        for (client, allowed, expected) in [
            ("127.0.0.1", None, 8_192),
            ("::1", None, 8_192),
            ("10.0.0.1", Some("10.0.0.0/24"), 8_192),
            ("10.0.0.1", None, 4_096),
            ("10.0.1.1", Some("10.0.0.0/24"), 4_096),
            ("10.0.0.1", Some("0.0.0.0/0"), 4_096),
            ("fd00::1", Some("::/0"), 4_096),
        ] {
            let allowed = Vec::from_iter(allowed.map(|network| network.parse().unwrap()));
            assert_eq!(
                udp_bytes_max(client.parse().unwrap(), 8_192, &allowed),
                expected,
                "{client} {allowed:?}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn warning_spares_resolvers_and_is_rare() {
        let warnings = TruncationWarnings::new();
        let take = |offered, cut| warnings.take(&Name::root(), [10, 0, 0, 1].into(), offered, cut);
        assert_eq!(take(1_232, 1_232), None);
        assert!(take(8_192, 4_096).unwrap().contains("--dns-allow"));
        assert_eq!(take(8_192, 4_096), None);
        tokio::time::sleep(WARNING_INTERVAL).await;
        assert!(take(4_096, 4_096).unwrap().contains("accepted_payload_size"));
    }
}
