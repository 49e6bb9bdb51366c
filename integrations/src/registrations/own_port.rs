//! Finds the address of a check that names no host, and so tests a port at the peer's advertised address.

use std::net::SocketAddr;
use std::time::Duration;

use coterie_common::Address;
use coterie_common::net::dial::dial;
use coterie_common::net::tcp;
use coterie_supervision::{CheckFailure, FailureKind, Target};

use super::InstanceHost;

/// How long a NAT may take to lead a connection back to this host. Each check behind a NAT that drops it takes this long.
const HAIRPIN_TIME_MAX: Duration = Duration::from_millis(250);

/// The port of a service at the peer's IP address, which can change.
pub(super) struct OwnPort {
    port: u16,
    /// Whether this host has reached the service or the peer at an advertised address that it does not have.
    was_reached: bool,
}

impl OwnPort {
    pub(super) fn new(port: u16) -> Self {
        OwnPort { port, was_reached: false }
    }

    /// Runs `target` at the advertised address, or at the local one behind a NAT. Returns `None` if the peer has stopped.
    pub(super) async fn probe(
        &mut self,
        host: &dyn InstanceHost,
        target: &Target,
        timeout: Duration,
    ) -> Option<Result<String, CheckFailure>> {
        let (peer, local) = host.addresses().await?;
        let address = SocketAddr::new(peer.ip(), self.port);
        if !self.is_out_of_reach(address, peer, timeout).await {
            return Some(target.at(address).run(timeout).await);
        }
        let explain = |CheckFailure { kind, reason }| {
            let advice = "behind NAT, give --health-check the service's inner address";
            let reason = format!("{reason}, and this host does not reach {address}; {advice}");
            CheckFailure { kind, reason }
        };
        let result = target.at(SocketAddr::new(local.ip(), self.port)).run(timeout).await;
        Some(result.map_err(|it| if it.kind == FailureKind::NoConnection { explain(it) } else { it }))
    }

    /// Returns whether a NAT keeps this host from the service's `address`.
    ///
    /// If the service or the `peer` has ever accepted a connection at that IP address, a failure there is the service's.
    /// The service may run in another container, and another program may have its port on the loopback.
    async fn is_out_of_reach(&mut self, address: SocketAddr, peer: Address, timeout: Duration) -> bool {
        if self.was_reached || tcp::is_local(address.ip()) {
            return false;
        }
        let timeout = timeout.min(HAIRPIN_TIME_MAX);
        let (service, peer) = tokio::join!(dial(address.into(), timeout), dial(peer, timeout));
        self.was_reached = service.is_ok() || peer.is_ok();
        !self.was_reached
    }
}
