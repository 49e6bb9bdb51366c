//! Finds the leases that have ended because their holders had died.
//!
//! A holder's work moves when its lease ends, and the seeds commit its death afterwards. A query therefore makes the
//! connection, and the stored events keep their causes.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::history::{EventCause, EventKind, HistoryEvent, HistoryPart, MemberEvent};
use coterie_common::wire::codec::from_bytes;

use super::{Class, Stream};
use crate::core::registry::Registry;

/// How long after a lapse the death that explains it can follow. It covers the probes, and the pause tolerance of a
/// holder with a short lease in a cluster with the default lease.
const DEATH_WITHIN: Duration = Duration::from_secs(15);

impl Registry {
    /// Names a member's death as the cause of the lapse that it has followed, unless the member returned in between.
    pub fn attribute_to_deaths(&self, part: &mut HistoryPart) {
        let lapses = part.events.iter_mut().filter_map(|(moment, event)| match (&event.kind, event.cause) {
            (&EventKind::Member(member, MemberEvent::NoLease), _)
            | (_, EventCause::Member(member, MemberEvent::NoLease)) => Some((member, *moment, event)),
            _ => None,
        });
        let lapses: Vec<_> = lapses.collect();
        let Some(first) = lapses.iter().map(|(_, moment, _)| moment.epoch).min() else { return };
        let last = lapses.iter().map(|(_, moment, _)| moment.at).max().unwrap_or_default();
        let stream = self.history.logs[Class::Members as usize].streams.get("");
        let events = stream.into_iter().flat_map(Stream::events);
        // A member that lapses again, or whose mark is cleared, has outlived the earlier lapse.
        let mut outcomes: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (moment, bytes) in events.filter(|(it, _)| it.epoch > first && it.at <= last.after(DEATH_WITHIN))
        {
            if let Ok(HistoryEvent { kind: EventKind::Member(member, change), .. }) = from_bytes(bytes)
                && matches!(change, MemberEvent::Died(..) | MemberEvent::Reachable | MemberEvent::NoLease)
            {
                outcomes.entry(member).or_default().push((moment, change));
            }
        }
        for (member, lapse, event) in lapses {
            let next =
                outcomes.get(&member).and_then(|all| all.iter().find(|(it, _)| it.epoch > lapse.epoch));
            if let Some(&(moment, death @ MemberEvent::Died(..))) = next
                && moment.at <= lapse.at.after(DEATH_WITHIN)
            {
                event.cause = EventCause::Member(member, death);
            }
        }
    }
}
