//! Finds the work that has stopped because the seeds had no quorum, or because too few of them granted leases.
//!
//! A member can report its lost lease only after the outage, and its entry may precede the note of that outage. A query
//! therefore makes the connection, and the stored events keep their causes.

use std::time::Duration;

use coterie_common::history::{
    ClusterEvent, EventCause, EventKind, HistoryEvent, HistoryPart, MemberEvent, UpdateKind,
};
use coterie_common::state::pinned::ClaimKind;
use coterie_common::wire::codec::from_bytes;
use coterie_common::{MemberId, Timestamp};

use super::{Class, OUTAGES, Stream};
use crate::core::registry::Registry;

/// How long after an outage a member's report of it can arrive. The member must reconnect first.
const REPORT_TIME: Duration = Duration::from_secs(10);

/// How long the leader needs to notice a silent seed, and to note that too few grant leases.
const NOTICE_TIME: Duration = Duration::from_secs(5);

impl Registry {
    /// Names an outage as the cause of each end of a lease that it explains. A later outage takes precedence.
    pub fn attribute_to_outages(&self, part: &mut HistoryPart) {
        if self.lease().is_zero() {
            return;
        }
        let attribute_to_stop = |part: &mut HistoryPart, from: Timestamp, until: Option<Timestamp>| {
            let covers = |at| at >= from.before(NOTICE_TIME) && until.is_none_or(|until| at <= until);
            attribute(part, covers, true, |member| EventCause::LeasesStopped(member, from));
        };
        let mut stopped_at = None;
        for (noted_at, event) in self.outage_events() {
            match event {
                ClusterEvent::Outage(outage) => {
                    let (from, until) = (outage.from, outage.until);
                    let covers = |at| (from..=until.after(REPORT_TIME)).contains(&at);
                    let is_long = until.since(from) >= self.lease() / 4;
                    attribute(part, covers, is_long, |member| EventCause::Outage(member, from, until));
                }
                ClusterEvent::LeasesStopped(_) => stopped_at = stopped_at.or(Some(noted_at)),
                ClusterEvent::LeasesResumed => {
                    if let Some(from) = stopped_at.take() {
                        attribute_to_stop(part, from, Some(noted_at));
                    }
                }
                _ => {}
            }
        }
        // Only a leader of 0.5.0 writes these notes, so the last one may lack its end. From version 9, every seed grants leases.
        if let Some(from) = stopped_at.filter(|_| !self.names_holders()) {
            attribute_to_stop(part, from, None);
        }
    }

    /// Returns the time of the newest event before `time`.
    pub(crate) fn last_event_before(&self, time: Timestamp) -> Option<Timestamp> {
        let streams = self.history.logs.iter().flat_map(|log| log.streams.values());
        streams.filter_map(|it| it.index.iter().map(|(moment, _)| moment.at).rfind(|at| *at < time)).max()
    }

    /// Returns the current seeds among `names`, which bounds what a note can store.
    pub(super) fn seeds_among(&self, names: &[String]) -> Vec<String> {
        self.seeds.values().map(|it| it.address.clone()).filter(|it| names.contains(it)).collect()
    }

    fn outage_events(&self) -> impl Iterator<Item = (Timestamp, ClusterEvent)> {
        let stream = self.history.logs[Class::Cluster as usize].streams.get(OUTAGES);
        stream.into_iter().flat_map(Stream::events).filter_map(|(moment, bytes)| match from_bytes(bytes) {
            Ok(HistoryEvent { kind: EventKind::Cluster(event), .. }) => Some((moment.at, event)),
            Ok(_) | Err(_) => None,
        })
    }
}

/// Replaces the cause of the lost leases at the times that an outage `covers`. Unless it `is_long`, the member must have
/// claimed that loss.
fn attribute(
    part: &mut HistoryPart,
    covers: impl Fn(Timestamp) -> bool,
    is_long: bool,
    cause: impl Fn(MemberId) -> EventCause,
) {
    for (_, event) in part.events.iter_mut().filter(|(moment, _)| covers(moment.at)) {
        let (member, may_be_lapse) = match event.cause {
            EventCause::Update(member, UpdateKind::Failed) => (
                member,
                event.claim.as_ref().map_or(is_long, |it| ClaimKind::of(it) == Some(ClaimKind::LeaseLapsed)),
            ),
            EventCause::Member(member, MemberEvent::NoLease)
            | EventCause::Outage(member, ..)
            | EventCause::LeasesStopped(member, _) => (member, is_long),
            _ => continue,
        };
        if may_be_lapse {
            event.cause = cause(member);
        }
    }
}
