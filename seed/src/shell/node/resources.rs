//! Periodic checks of the process's resources, the disk and Raft, reported as health warnings.

use std::time::Duration;

use coterie_common::net::listener::connections_max;
use coterie_common::net::resources::resource_warnings;

use super::Node;

/// The minimum interval between checks. It is slightly shorter than an idle seed's wake-up interval. A check on every
/// frame would cost more than handling the frame.
const CHECK_INTERVAL: Duration = Duration::from_millis(90);

impl Node {
    /// Runs the checks if they are due, and reports the results to the core.
    pub(super) fn poll_health(&mut self) {
        let now = self.clock.now();
        if now >= self.log.next_check {
            self.log.next_check = now + CHECK_INTERVAL;
            self.check_resources();
            self.check_disk_and_quorum();
            self.watch_commits();
        }
    }

    /// Sets or clears the warnings about exhausted resources and failed Raft connections.
    fn check_resources(&mut self) {
        let open = self.connections.len();
        let limit = connections_max();
        let full = (open >= limit).then(|| format!("{open} connections are open, and the limit is {limit}"));
        self.core.set_warning("connection limit reached", full);
        self.core.set_warning(
            "a seed is connected, but its Raft connection is down",
            self.mesh.raft_connection_warning(),
        );
        for (subject, reason) in resource_warnings(self.clock.now(), &self.event_log) {
            self.core.set_warning(&subject, reason);
        }
    }
}
