//! Periodic checks of the process's resources, the disk and Raft, reported as health warnings.

use std::time::Duration;

use coterie_common::net::listener::connections_max;
use coterie_common::net::shortages::shortages;

use super::Node;

/// The minimum interval between checks. It is slightly shorter than an idle seed's wake-up interval. A check on every
/// frame would cost more than handling the frame.
const LOOKS_EVERY: Duration = Duration::from_millis(90);

impl Node {
    /// Runs the checks if they are due, and reports the results to the core.
    pub(super) fn look_around(&mut self) {
        let now = self.clock.now();
        if now >= self.log.next_look {
            self.log.next_look = now + LOOKS_EVERY;
            self.note_shortages();
            self.look_at_log();
            self.watch_commits();
        }
    }

    /// Sets or clears the warnings about exhausted resources and failed Raft connections.
    fn note_shortages(&mut self) {
        let open = self.connections.len();
        let most = connections_max();
        let full = (open >= most).then(|| format!("{open} connections are open, and the limit is {most}"));
        self.core.trouble("connection limit reached", full);
        self.core
            .trouble("a seed is connected, but its Raft connection is down", self.mesh.trouble_with_logs());
        for (what, why) in shortages(self.clock.now(), &self.journal) {
            self.core.trouble(&what, why);
        }
    }
}
