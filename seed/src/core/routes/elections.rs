//! Announces the leaders of the elections among members. `records` handles the campaigns.

use coterie_common::EventLine;

use crate::core::Seed;

impl Seed {
    /// Pushes and logs the leaders that have changed. A seed that is catching up logs none.
    pub(super) fn announce_leaders(&mut self) {
        let Some(previous) = self.sessions.push_leaders(&mut self.cx, &self.registry) else { return };
        let leaders = self.registry.leaders();
        if !self.leadership.is_new_entry(leaders.epoch.0) {
            return;
        }
        for (name, leader) in previous.changes(&leaders) {
            let line = match leader {
                Some(leader) => EventLine::new("ELECTED")
                    .with("election", name)
                    .with("peer", leader.member.address)
                    .with("incarnation", leader.member.incarnation)
                    .with("token", leader.token),
                None => EventLine::new("ELECTION_VACANT").with("election", name),
            };
            self.cx.log(line.with("leaders_epoch", leaders.epoch));
        }
    }
}
