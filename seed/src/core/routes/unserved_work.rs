//! Routes that list the services, elections and shards that no member serves, in the cases that only a seed can see.

use coterie_common::wire::message::{Failures, Outages, SessionMessage};

use crate::core::Seed;
use crate::core::effect::SessionId;
use crate::core::entry::Body;

impl Seed {
    /// Returns the outages that the catalog and the leaders do not show.
    pub fn outages(&mut self) -> Outages {
        let lacks_grant = |member| {
            self.lease_of(member).is_some()
                && (!self.has_granted(member) || self.monitor.stalls.is_stalled(member))
        };
        let queues = self.registry.campaigns().iter();
        let blocked =
            queues.filter(|(_, queue)| queue.first().is_some_and(|first| lacks_grant(first.member)));
        Outages {
            leaders_without_grant: blocked.map(|(election, _)| election.clone()).collect(),
            lost_services: self.lost_services.poll(self.cx.system_time(), &self.registry).cloned().collect(),
        }
    }

    /// Returns the unreachable members, the stopped elections and the declined shards.
    pub fn failures(&self) -> Failures {
        Failures {
            unreachable: self.registry.marks().unreachable().collect(),
            stopped_elections: self
                .registry
                .stopped_elections(self.cx.wall_time(self.cx.now))
                .cloned()
                .collect(),
            shard_groups: self.registry.records().shard_groups().failures(),
        }
    }

    /// Sends the failures to a session, if there are any.
    pub(super) fn send_failures(&mut self, id: SessionId) {
        let failures = self.failures();
        if failures != Failures::default() {
            self.sessions.send(&mut self.cx, id, SessionMessage::Failures(Box::new(failures)));
        }
    }

    /// Records the services of the members that a new entry declares dead. Call it before the registry drops them.
    pub(super) fn record_lost_instances(&mut self, index: u64, body: &Body) {
        if let Body::Deaths(deaths) = body
            && self.leadership.is_new_entry(index)
        {
            for dead in deaths.iter().map(|death| death.dead) {
                let advertised = self.registry.services_of(dead).map(|(_, it)| it.advertisement.clone());
                self.lost_services.record_death(
                    self.cx.system_time(),
                    &advertised.unwrap_or_default(),
                    self.registry.registered_by(dead),
                );
            }
        }
    }
}
