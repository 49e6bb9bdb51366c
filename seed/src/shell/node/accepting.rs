//! Accepts inbound connections and enforces the connection limits.

use coterie_common::message::CloseReason;
use coterie_common::net::Stream;
use coterie_common::net::limiter::{Limit, host_of};

use super::Node;

impl Node {
    pub(super) fn handle_accepted(&mut self, stream: Stream) {
        // A connection without a remote address has already closed.
        let Some(host) = host_of(&stream) else { return };
        let admission = self.connections.admit(stream, host);
        match admission.exceeded {
            None => {}
            Some(Limit::PerHost) => self.core.count("connections_with_a_host_over_limit"),
            Some(Limit::Total) => self.core.count("connections_over_limit"),
        }
        if let Some(evicted) = admission.evict {
            self.close_with_reason(evicted, CloseReason::Full);
        }
    }
}
