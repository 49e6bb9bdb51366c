//! Selects the events of the history that a query asks for.

use coterie_common::history::{
    ClusterEvent, EventCause, EventKind, Gap, HistoryEvent, HistoryPart, HistoryQuery, HistorySubject,
    MemberEvent, Moment, ShardsChange,
};
use coterie_common::wire::codec::from_bytes;
use coterie_common::wire::message::Witness;
use coterie_common::{Address, MemberId, Version};

use super::{Class, History, OUTAGES, Stream};
use crate::core::registry::Registry;

/// Names the seeds as the cause of an upgrade that their leader has proposed by itself, which has no actor. Neither has an
/// operator's upgrade of a log without a history, but an event among `stored` then records the request.
///
/// The stored cause must stay an operator, because seeds of the previous release derive it from the same entry.
fn attribute_raise(mut event: HistoryEvent, stored: &[(Moment, &[u8])]) -> HistoryEvent {
    let request = EventKind::Cluster(ClusterEvent::UpgradeRequested(Version::OLDEST));
    let is_requested = || {
        stored.iter().any(|(_, bytes)| from_bytes::<HistoryEvent>(bytes).is_ok_and(|it| it.kind == request))
    };
    let is_automatic = match event.kind {
        EventKind::Cluster(ClusterEvent::Upgraded(Version::OLDEST)) => !is_requested(),
        EventKind::Cluster(ClusterEvent::LargeViewsEnabled) => true,
        _ => false,
    };
    if is_automatic && event.actor.is_none() {
        event.cause = EventCause::Seeds;
    }
    event
}

impl Registry {
    /// Answers a query of the history.
    pub fn history(&self, query: &HistoryQuery) -> HistoryPart {
        let history = &self.history;
        let streams = || history.streams_of(&query.subject);
        let mut stored: Vec<(Moment, &[u8])> = streams().flat_map(|(_, _, stream)| stream.events()).collect();
        stored.retain(|(moment, _)| query.until.is_none_or(|until| moment.at <= until));
        // The sort is stable, so the events of one entry keep the order of their classes.
        stored.sort_by_key(|(moment, _)| moment.epoch);
        let decode = |(moment, bytes): &(Moment, &[u8])| {
            Some((*moment, select(attribute_raise(from_bytes(bytes).ok()?, &stored), &query.subject)?))
        };
        let is_in_range = |moment: &Moment| query.since.is_none_or(|since| moment.at >= since);
        let mut newest_first =
            stored.iter().rev().filter(|(moment, _)| is_in_range(moment)).filter_map(decode);
        let limit = query.limit.map_or(usize::MAX, |limit| limit as usize);
        let mut events: Vec<_> = newest_first.by_ref().take(limit).collect();
        let has_more = newest_first.next().is_some();
        if !has_more
            && matches!(query.subject, HistorySubject::Election(_) | HistorySubject::Shards(_, Some(_)))
        {
            let mut earlier =
                stored.iter().rev().filter(|(moment, _)| !is_in_range(moment)).filter_map(decode);
            let keeps_holder = |kind: &EventKind| {
                matches!(
                    kind,
                    EventKind::Shards { change: ShardsChange::Requested(_), .. }
                        | EventKind::Cluster(
                            ClusterEvent::Outage(_)
                                | ClusterEvent::LeasesStopped(_)
                                | ClusterEvent::LeasesResumed
                        )
                )
            };
            events.extend(earlier.find(|(_, event)| !keeps_holder(&event.kind)));
        }
        events.reverse();
        let mut gaps = history.gaps(&query.subject);
        // A gap before the range hides who held the election or the shard at its start, unless an event shows that.
        let start = events.first().map(|(moment, _)| *moment).filter(|moment| !is_in_range(moment));
        let needs_start =
            matches!(query.subject, HistorySubject::Election(_) | HistorySubject::Shards(_, Some(_)));
        gaps.retain(|gap| {
            is_in_range(&gap.until) || (needs_start && start.is_none_or(|it| it.epoch <= gap.until.epoch))
        });
        HistoryPart { starts: history.starts, gaps, has_more, events, holder: self.holder_of(&query.subject) }
    }

    fn holder_of(&self, subject: &HistorySubject) -> Option<(MemberId, u64)> {
        match subject {
            HistorySubject::Election(name) => {
                self.elections.queues().get(name)?.first().map(|it| (it.member, it.token))
            }
            HistorySubject::Shards(name, Some(shard)) => self.records.shard_owner(name, *shard),
            _ => None,
        }
    }

    /// Returns the witness that has proved the exit of `dead`, while the seeds keep the evidence and the event.
    pub fn witness_of(&self, dead: MemberId) -> Option<Witness> {
        let epoch = self.deaths.iter().rfind(|it| it.record.dead == dead)?.epoch;
        let events = self.history.logs[Class::Members as usize].streams.get("")?.events();
        events.filter(|(moment, _)| moment.epoch == epoch).find_map(|(_, bytes)| {
            match from_bytes::<HistoryEvent>(bytes).ok()?.kind {
                EventKind::Member(member, MemberEvent::ExitProved(witness)) if member == dead => {
                    Some(witness)
                }
                _ => None,
            }
        })
    }

    /// Returns the number of events that a query of `subject` reads.
    pub fn history_cost(&self, subject: &HistorySubject) -> usize {
        self.history.streams_of(subject).map(|(_, _, stream)| stream.index.len()).sum()
    }
}

impl History {
    /// Returns the streams that can have events of `subject`, each with its class and its name.
    fn streams_of<'a>(
        &'a self,
        subject: &'a HistorySubject,
    ) -> impl Iterator<Item = (Class, &'a str, &'a Stream)> {
        let classes = Class::ALL.into_iter().zip(&self.logs).filter(|(class, _)| has_class(subject, *class));
        let all = classes
            .flat_map(|(class, log)| log.streams.iter().map(move |(name, it)| (class, name.as_str(), it)));
        all.filter(move |(class, name, _)| match subject {
            HistorySubject::All | HistorySubject::Cluster => true,
            _ if *class == Class::Cluster => name.is_empty() || *name == OUTAGES,
            HistorySubject::Member(_) => true,
            HistorySubject::Service(wanted)
            | HistorySubject::Election(wanted)
            | HistorySubject::Shards(wanted, _) => name == wanted,
        })
    }

    fn gaps(&self, subject: &HistorySubject) -> Vec<Gap> {
        let classes = Class::ALL.into_iter().filter(|class| has_class(subject, *class));
        let of_classes = classes.map(|class| (class, None, self.logs[class as usize].dropped));
        let of_streams = self.streams_of(subject).map(|(class, name, stream)| {
            (class, Some(name), stream.dropped.filter(|it| Some(*it) > self.logs[class as usize].dropped))
        });
        let gap = |(class, name, until): (Class, Option<&str>, Option<Moment>)| {
            Some(Gap { subject: describe(class, name), until: until? })
        };
        of_classes.chain(of_streams).filter_map(gap).collect()
    }
}

/// Names the events of a class, or of one of its streams.
fn describe(class: Class, name: Option<&str>) -> String {
    match (class, name) {
        (Class::Cluster | Class::Members, Some(name)) if !name.is_empty() => name.to_owned(),
        (Class::Cluster, _) => "the seeds".to_owned(),
        (Class::Members, _) => "the members".to_owned(),
        (Class::Drains, None) => "all drains".to_owned(),
        (Class::Drains, Some("")) => "the drains of members".to_owned(),
        (Class::Drains, Some(name)) => format!("the drains of service {name}"),
        (Class::Instances, None) => "all services".to_owned(),
        (Class::Instances, Some(name)) => format!("service {name}"),
        (Class::Elections, None) => "all elections".to_owned(),
        (Class::Elections, Some(name)) => format!("election {name}"),
        (Class::Shards, None) => "all shard groups".to_owned(),
        (Class::Shards, Some(name)) => format!("shard group {name}"),
    }
}

/// Returns whether `class` can have events of `subject`. A recovery concerns every subject.
fn has_class(subject: &HistorySubject, class: Class) -> bool {
    class == Class::Cluster
        || match subject {
            HistorySubject::All | HistorySubject::Member(_) => true,
            HistorySubject::Cluster => matches!(class, Class::Members | Class::Drains),
            HistorySubject::Service(_) => matches!(class, Class::Drains | Class::Instances),
            HistorySubject::Election(_) => class == Class::Elections,
            HistorySubject::Shards(..) => class == Class::Shards,
        }
}

/// Returns the part of an event in the streams of `subject` that concerns it.
fn select(mut event: HistoryEvent, subject: &HistorySubject) -> Option<HistoryEvent> {
    let is_selected = match (subject, &mut event.kind) {
        (
            _,
            EventKind::Cluster(
                ClusterEvent::Recovered
                | ClusterEvent::Restored
                | ClusterEvent::Outage(_)
                | ClusterEvent::LeasesStopped(_)
                | ClusterEvent::LeasesResumed,
            ),
        )
        | (HistorySubject::All | HistorySubject::Cluster, _) => true,
        (HistorySubject::Member(address), _) => concerns(&event, *address),
        (HistorySubject::Shards(_, Some(shard)), EventKind::Shards { shards, change, .. }) => {
            shards.retain(|it| it == shard);
            !shards.is_empty() || *change == ShardsChange::GroupEnded
        }
        (_, kind) => !matches!(kind, EventKind::Cluster(_) | EventKind::Member(..)),
    };
    is_selected.then_some(event)
}

fn concerns(event: &HistoryEvent, address: Address) -> bool {
    let of_kind: [Option<MemberId>; 2] = match &event.kind {
        EventKind::Cluster(ClusterEvent::Revocation { revoked, .. }) => [revoked.member(), None],
        EventKind::Member(member, _)
        | EventKind::Shards {
            change: ShardsChange::Granted(member) | ShardsChange::Requested(member), ..
        } => [Some(*member), None],
        EventKind::Instance(instance) => [Some(instance.member), None],
        EventKind::Leader { leader, former, .. } => [leader.map(|(member, _)| member), *former],
        EventKind::Cluster(_) | EventKind::Shards { .. } => [None, None],
    };
    let of_cause = match event.cause {
        EventCause::Member(member, _)
        | EventCause::Update(member, _)
        | EventCause::Outage(member, ..)
        | EventCause::LeasesStopped(member, _) => Some(member),
        EventCause::Operator | EventCause::Seeds | EventCause::Own => None,
    };
    of_kind.into_iter().chain([of_cause]).flatten().any(|member| member.address == address)
}
