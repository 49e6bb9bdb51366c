//! A member receives each broadcast, or a notice that it may have missed some.
//!
//! The check covers the broadcasts during faults whose process is a member at the end, and the receivers that then
//! have a path to it. Notices that name the origin must count every message that did not arrive.
//! If the sender has rejoined since, any later notice that names its address is enough.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use coterie_common::{Address, Instant, MemberId, RunId};
use coterie_peer::core::Missed;

use super::overlay::overlay_components;
use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct DeliveredOrMissed {
    /// The processes that have been admitted.
    receivers: BTreeMap<Address, Receiver>,
}

#[derive(Default)]
struct Receiver {
    /// The origin of each broadcast that has not arrived, by content.
    absent: BTreeMap<Bytes, (MemberId, RunId)>,
    /// The sum of the notices for each origin.
    reported: BTreeMap<MemberId, u64>,
    /// The absent broadcasts after which a notice has named their sender's address.
    noticed: BTreeSet<Bytes>,
}

impl Invariant for DeliveredOrMissed {
    fn name(&self) -> &'static str {
        "delivered_or_missed"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, _truth: &Truth) -> Result<(), String> {
        match *observed {
            Observed::Started { host } => {
                self.receivers.remove(&host.address());
                for receiver in self.receivers.values_mut() {
                    receiver.absent.retain(|_, (origin, _)| origin.address != host.address());
                }
            }
            Observed::ViewChanged { peer, .. } => _ = self.receivers.entry(peer).or_default(),
            Observed::Broadcasting { origin, run_id, content } => {
                for (_, receiver) in self.receivers.iter_mut().filter(|(peer, _)| **peer != origin.address) {
                    receiver.absent.insert(content.clone(), (origin, run_id));
                }
            }
            Observed::Delivered { peer, content, .. } => {
                self.receivers.entry(peer).or_default().absent.remove(content);
            }
            Observed::Missed { peer, missed: Missed { origin: Some(origin), count, .. } } => {
                let Receiver { absent, reported, noticed } = self.receivers.entry(peer).or_default();
                noticed.extend(
                    absent
                        .iter()
                        .filter(|(_, (it, _))| it.address == origin.address)
                        .map(|(content, _)| content.clone()),
                );
                let reported = reported.entry(origin).or_default();
                *reported = reported.saturating_add(count);
            }
            Observed::Missed { peer, .. } => drop(self.receivers.insert(peer, Receiver::default())),
            _ => {}
        }
        Ok(())
    }

    fn find_unconverged(&self, processes: &Processes<'_>, _: &Truth) -> Option<String> {
        let peers = || processes.peers.iter().copied();
        let members: BTreeSet<_> =
            peers().filter_map(|(_, core)| Some((core?.member()?, core?.run_id()))).collect();
        for component in overlay_components(peers()) {
            for (peer, receiver) in component.iter().filter_map(|peer| self.receivers.get_key_value(peer)) {
                let mut unused = receiver.reported.clone();
                for (content, sender @ (origin, _)) in &receiver.absent {
                    let has_rejoined = || members.iter().any(|(id, _)| id.address == origin.address);
                    let is_owed =
                        members.contains(sender) || (has_rejoined() && !receiver.noticed.contains(content));
                    if is_owed && component.contains(&origin.address) {
                        let Some(count @ 1..) = unused.get_mut(origin) else {
                            let content = String::from_utf8_lossy(content.trim_ascii_end());
                            return Some(format!(
                                "{peer} lacks {content:?} from {origin}, and got no notice"
                            ));
                        };
                        *count -= 1;
                    }
                }
            }
        }
        None
    }
}
