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
    /// Names a member's death as the cause of the lapse that it has followed.
    pub fn attribute_to_deaths(&self, part: &mut HistoryPart) {
        let lapses = part.events.iter_mut().filter_map(|(moment, event)| match (&event.kind, event.cause) {
            (&EventKind::Member(member, MemberEvent::NoLease), _)
            | (_, EventCause::Member(member, MemberEvent::NoLease)) => Some((member, moment.at, event)),
            _ => None,
        });
        let lapses: Vec<_> = lapses.collect();
        if lapses.is_empty() {
            return;
        }
        let stream = self.history.logs[Class::Members as usize].streams.get("");
        let deaths = stream.into_iter().flat_map(Stream::events).filter_map(|(moment, bytes)| {
            match from_bytes::<HistoryEvent>(bytes).ok()?.kind {
                EventKind::Member(member, death @ MemberEvent::Died(..)) => {
                    Some((member, (moment.at, death)))
                }
                _ => None,
            }
        });
        let deaths: BTreeMap<_, _> = deaths.collect();
        for (member, at, event) in lapses {
            if let Some((_, death)) =
                deaths.get(&member).filter(|(died_at, _)| *died_at <= at.after(DEATH_WITHIN))
            {
                event.cause = EventCause::Member(member, *death);
            }
        }
    }
}
