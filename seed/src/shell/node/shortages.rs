//! What the process lacks, for the seed's status.

use std::time::Duration;

use coterie_common::net::listener::connections_max;
use coterie_common::net::shortages::shortages;

use super::Node;

/// Between two looks at least: a little less than between two wakes of a seed to which nothing happens. With each frame
/// they would cost more than the frame.
const LOOKS_EVERY: Duration = Duration::from_millis(90);

impl Node {
    /// Tells the core what is wrong below it, if it is time.
    pub(super) fn look_around(&mut self) {
        let now = self.clock.now();
        if now >= self.log.next_look {
            self.log.next_look = now + LOOKS_EVERY;
            self.note_shortages();
            self.look_at_log();
            self.watch_commits();
        }
    }

    /// Says what it lacks.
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
