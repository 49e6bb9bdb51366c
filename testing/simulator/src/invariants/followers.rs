//! An application that applies every reported change, and starts over after a reset of the epochs, has the peer's view.

use std::collections::BTreeMap;
use std::sync::Arc;

use coterie_common::{Address, Change, Epoch, Event, Instant, Member, MemberId, View};
use coterie_peer::core::Effect;

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;
use crate::model::host::Host;

/// The maximum number of peers whose reported changes are replayed. Each replay keeps a whole view, which takes too
/// much memory in large clusters.
const FOLLOWERS_MAX: usize = 32;

#[derive(Default)]
pub(super) struct Followers {
    by_peer: BTreeMap<Address, Follower>,
}

/// A view that is built from reported changes alone.
#[derive(Default)]
struct Follower {
    epoch: Epoch,
    members: BTreeMap<Address, Arc<Member>>,
}

impl Follower {
    fn apply(&mut self, change: &Change) {
        let known = |id: MemberId| self.members.get(&id.address).is_some_and(|member| member.id == id);
        match &change.event {
            Event::Updated(member) if !known(member.id) => {}
            Event::Left(id) | Event::Died(id, _) if !known(*id) => {}
            Event::Joined(new) | Event::Replaced { new, .. } | Event::Updated(new) => {
                self.members.insert(new.id.address, Arc::clone(new));
            }
            Event::Left(id) | Event::Died(id, _) => drop(self.members.remove(&id.address)),
        }
    }

    fn compare(&self, peer: Address, view: &View) -> Result<(), String> {
        if self.epoch == view.epoch && self.members.values().eq(view.members()) {
            return Ok(());
        }
        let followed = View::new(self.epoch, self.members.values().cloned());
        Err(format!("{peer} has the view [{view}], but its events add up to [{followed}]"))
    }
}

impl Invariant for Followers {
    fn name(&self) -> &'static str {
        "followers"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, _truth: &Truth) -> Result<(), String> {
        match observed {
            Observed::Started { host: host @ Host::Peer(index) } if *index < FOLLOWERS_MAX => {
                self.by_peer.insert(host.address(), Follower::default());
            }
            Observed::ChangesReported { peer, effects, view } => {
                let Some(follower) = self.by_peer.get_mut(peer) else { return Ok(()) };
                for effect in *effects {
                    match effect {
                        Effect::EpochsReset => *follower = Follower::default(),
                        Effect::Changed { epoch, changes } => {
                            // The library and the integrations skip the changes that are not newer than their view.
                            let known = std::mem::replace(&mut follower.epoch, *epoch);
                            changes
                                .iter()
                                .filter(|change| change.epoch > known)
                                .for_each(|change| follower.apply(change));
                        }
                        _ => {}
                    }
                }
                return follower.compare(*peer, view);
            }
            _ => {}
        }
        Ok(())
    }
}
