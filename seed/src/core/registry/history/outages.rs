//! Finds the work that has stopped because the seeds had no quorum.
//!
//! A member can report its lost lease only after the outage, and its entry may precede the note of that outage. A query
//! therefore makes the connection, and the stored events keep their causes.

use std::time::Duration;

use coterie_common::codec::from_bytes;
use coterie_common::history::{
    Claims, ClusterEvent, EventCause, EventKind, HistoryEvent, HistoryPart, MemberEvent, UpdateKind,
};

use super::{Class, OUTAGES, Stream};
use crate::core::registry::Registry;

/// How long after an outage a member's report of it can arrive. The member must reconnect first.
const REPORT_TIME: Duration = Duration::from_secs(10);

impl Registry {
    /// Names an outage as the cause of each end of a lease that it explains.
    pub fn attribute_to_outages(&self, part: &mut HistoryPart) {
        let stream = self.history.logs[Class::Cluster as usize]
            .streams
            .get(OUTAGES)
            .filter(|_| !self.lease().is_zero());
        for (_, bytes) in stream.into_iter().flat_map(Stream::events) {
            let Ok(HistoryEvent { kind: EventKind::Cluster(ClusterEvent::Outage(outage)), .. }) =
                from_bytes(bytes)
            else {
                continue;
            };
            let is_long = outage.until.since(outage.from) >= self.lease() / 4;
            for (moment, event) in &mut part.events {
                let (member, may_be_lapse) = match event.cause {
                    EventCause::Update(member, UpdateKind::Failed) => {
                        (member, event.claim.as_ref().map_or(is_long, |it| it == Claims::LEASE_LAPSED))
                    }
                    // A later outage takes precedence.
                    EventCause::Member(member, MemberEvent::NoLease) | EventCause::Outage(member, ..) => {
                        (member, is_long)
                    }
                    _ => continue,
                };
                if may_be_lapse && (outage.from..=outage.until.after(REPORT_TIME)).contains(&moment.at) {
                    event.cause = EventCause::Outage(member, outage.from, outage.until);
                }
            }
        }
    }
}
