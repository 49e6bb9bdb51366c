//! A model of Raft's read index, on which linearizable reads rest.

use std::time::Duration;

use coterie_seed::core::Input;

use super::{SeedHost, SimEvent, Simulation};
use crate::model::host::Host;

/// How long a seed waits for a read index before the read fails.
const READ_INDEX_TIME_MAX: Duration = Duration::from_secs(2);

impl Simulation {
    /// Answers a seed's request for a read index. The read fails unless the seed reaches a leader that has a quorum
    /// and knows of every committed entry.
    pub(super) fn read_index(&mut self, index: usize, read: u64) {
        let host = Host::Seed(index);
        let seed = &self.seeds[index];
        let start = seed.process.start;
        let leader = self.leader().filter(|leader| {
            let SeedHost { id, replica, .. } = &self.seeds[*leader];
            seed.replica.leader == Some(*id)
                && replica.committed == self.log.committed
                && self.followers(*leader).is_some_and(|followers| followers.contains(&seed.id))
        });
        let (delay, read_index) = match leader {
            Some(leader) => {
                (self.handshake(host, Host::Seed(leader).address()), self.log.committed.checked_sub(1))
            }
            None => {
                self.tally.marks.hit("reads_failed");
                (READ_INDEX_TIME_MAX, None)
            }
        };
        let ready = Input::ReadReady { read, index: read_index.map(|index| index as u64) };
        self.after(delay, SimEvent::Seed(index, start, Box::new(ready)));
    }
}
