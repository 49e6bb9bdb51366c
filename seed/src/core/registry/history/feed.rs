//! Passes the new events of the history to the monitor, which finds what fails again and again.

use coterie_common::Epoch;
use coterie_common::history::{HistoryEvent, Moment};
use coterie_common::wire::codec::from_bytes;

use super::{BACKUPS, Class};
use crate::core::registry::Registry;

impl Registry {
    /// Returns the events of backups, members, elections and groups after `epoch`. Those of one subject are in order.
    pub(crate) fn events_after(&self, epoch: Epoch) -> impl Iterator<Item = (Moment, HistoryEvent)> {
        let streams = |class: Class| &self.history.logs[class as usize].streams;
        let single = [streams(Class::Cluster).get(BACKUPS), streams(Class::Members).get("")];
        let of_work = streams(Class::Elections).values().chain(streams(Class::Shards).values());
        let all = single.into_iter().flatten().chain(of_work);
        all.filter(move |stream| stream.index.last().is_some_and(|(moment, _)| moment.epoch > epoch))
            .flat_map(move |stream| stream.events().skip_while(move |(moment, _)| moment.epoch <= epoch))
            .filter_map(|(moment, bytes)| Some((moment, from_bytes(bytes).ok()?)))
    }

    /// Returns the last event about an instance of `service`.
    pub(crate) fn last_instance_event(&self, service: &str) -> Option<HistoryEvent> {
        let stream = self.history.logs[Class::Instances as usize].streams.get(service)?;
        from_bytes(stream.events().last()?.1).ok()
    }
}
