//! What really is: the registry of a reader of the log who is never late, and who reaches whom.
//!
//! Owned by the checker of a run, read by every invariant, written only by what is committed and by who makes networks
//! fail.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coterie_common::message::SeedId;
use coterie_common::{
    Address, Change, Ending, Epoch, Event, Incarnation, Instant, Life, Member, MemberId, View,
};
use coterie_seed::core::entry::Outcome;
use coterie_seed::core::{Commit, Payload, Registry};

/// Which life is at an address, and since which epoch it carries its tags.
pub type Tenant = (Incarnation, Epoch);

/// A member, as the tenant of its address.
pub fn tenant(member: &Member) -> Tenant {
    (member.id.incarnation, member.updated)
}

/// Everything that follows from the committed log. A restore of all seeds sets it back.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// The registry of a reader of the log who is never late.
    registry: Registry,
    /// How many members there were at each epoch.
    sizes: BTreeMap<Epoch, usize>,
    /// Who was at each address, from which epoch on.
    tenants: BTreeMap<Address, Vec<(Epoch, Option<Tenant>)>>,
    /// The changes that each epoch made.
    changes: BTreeMap<Epoch, Vec<Address>>,
    /// How and when lives ended.
    ended: BTreeMap<MemberId, (Epoch, Ending)>,
    /// The member record that each join or change of tags made, by its epoch.
    records: BTreeMap<Epoch, Arc<Member>>,
}

/// What really is.
#[derive(Debug, Default)]
pub struct Truth {
    history: History,
    /// The peers that ran during a restore of all seeds and may still act on the discarded history.
    stale: BTreeSet<Address>,
    /// The life that runs at each peer's address, and since when each seed reaches it without hindrance.
    reached: BTreeMap<Address, (Life, BTreeMap<SeedId, Instant>)>,
    /// Since when nothing is wrong with the network and nobody is paused or down.
    calm_since: Option<Instant>,
}

impl Truth {
    /// The log has grown; returns what an entry did.
    pub(super) fn commit(&mut self, commit: &Commit) -> Option<Outcome> {
        let Commit { index, payload } = commit;
        match payload {
            Payload::Entry(entry) => {
                let outcome = self.history.registry.apply(*index, entry);
                self.note(&outcome.changes);
                Some(outcome)
            }
            Payload::Seeds(sets) => {
                self.history.registry.set_seeds(*index, sets.clone());
                None
            }
            Payload::Blank => {
                self.history.registry.skip(*index);
                None
            }
        }
    }

    fn note(&mut self, changes: &[Change]) {
        for change in changes {
            if let Event::Joined(new) | Event::Updated(new) | Event::Replaced { new, .. } = &change.event {
                self.history.records.insert(change.epoch, Arc::clone(new));
            }
            let (address, now_there) = match &change.event {
                Event::Joined(member) | Event::Updated(member) => (member.id.address, Some(tenant(member))),
                Event::Replaced { old, new } => {
                    self.history.ended.insert(*old, (change.epoch, Ending::Replaced));
                    (new.id.address, Some(tenant(new)))
                }
                Event::Left(id) => {
                    self.history.ended.insert(*id, (change.epoch, Ending::Left));
                    (id.address, None)
                }
                Event::Died(id, certainty) => {
                    self.history.ended.insert(*id, (change.epoch, Ending::Died(*certainty)));
                    (id.address, None)
                }
            };
            self.history.tenants.entry(address).or_default().push((change.epoch, now_there));
            self.history.changes.entry(change.epoch).or_default().push(address);
            self.history.sizes.insert(change.epoch, self.history.registry.members().len());
        }
    }

    /// The registry of a reader of the log who is never late.
    pub fn registry(&self) -> &Registry {
        &self.history.registry
    }

    /// The present history, for a backup.
    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    /// Goes back to `history`. The `running` peers may be stale from now on.
    pub(crate) fn restore(&mut self, history: History, running: impl Iterator<Item = Address>) {
        self.history = history;
        self.stale = running.collect();
    }

    /// Whether `peer` may still act on a history that a restore has discarded. Always false without a restore.
    pub fn may_be_stale(&self, peer: Address) -> bool {
        self.stale.contains(&peer)
    }

    /// Records that `peer` knows the present history only.
    pub(crate) fn set_current(&mut self, peer: Address) {
        self.stale.remove(&peer);
    }

    /// Whether the present history has exactly this view at its epoch, including run IDs and tags.
    pub fn has_view(&self, view: &View) -> bool {
        let is_right = |member: &Arc<Member>| {
            self.tenant(view.epoch, member.id.address) == Some(tenant(member))
                && self.history.records.get(&member.updated) == Some(member)
        };
        self.is_epoch(view.epoch) && view.len() == self.size(view.epoch) && view.members().all(is_right)
    }

    /// How and when a life ended.
    pub fn end_of(&self, id: MemberId) -> Option<(Epoch, Ending)> {
        self.history.ended.get(&id).copied()
    }

    /// Whether some other life has ended at its address.
    pub fn has_another_life(&self, id: MemberId) -> bool {
        self.history.ended.keys().any(|ended| ended.address == id.address && *ended != id)
    }

    /// Since when nothing is wrong with the network and nobody is paused or down.
    pub fn calm_since(&self) -> Option<Instant> {
        self.calm_since
    }

    /// Whether that is so now.
    pub fn set_calm(&mut self, now: Instant, is_calm: bool) {
        self.calm_since = is_calm.then(|| self.calm_since.unwrap_or(now));
    }

    /// Who was a member at `address` at `epoch`.
    pub fn tenant(&self, epoch: Epoch, address: Address) -> Option<Tenant> {
        let history = self.history.tenants.get(&address)?;
        history.iter().rev().find(|(since, _)| *since <= epoch).and_then(|(_, tenant)| *tenant)
    }

    /// How many members there were at `epoch`.
    pub fn size(&self, epoch: Epoch) -> usize {
        self.history.sizes.range(..=epoch).next_back().map_or(0, |(_, size)| *size)
    }

    /// Whether a view was made at `epoch`.
    pub fn is_epoch(&self, epoch: Epoch) -> bool {
        epoch == Epoch(0) || self.history.sizes.contains_key(&epoch)
    }

    /// The addresses where something changed after `from`, up to `to`.
    pub fn changed(&self, from: Epoch, to: Epoch) -> impl Iterator<Item = Address> + '_ {
        let range = from.0 + 1..=to.0.max(from.0);
        self.history
            .changes
            .range(Epoch(*range.start())..)
            .take_while(move |(e, _)| e.0 <= to.0)
            .flat_map(|(_, a)| a.iter().copied())
    }

    /// Which seeds have reached that life, without anything in between, for so long.
    pub fn reached_by(&self, address: Address, life: Life, now: Instant, time: Duration) -> BTreeSet<SeedId> {
        let Some((well, since)) = self.reached.get(&address) else { return BTreeSet::new() };
        let long = |(seed, since): (&SeedId, &Instant)| (now.since(*since) >= time).then_some(*seed);
        if *well == life { since.iter().filter_map(long).collect() } else { BTreeSet::new() }
    }

    /// That seed has not reached who runs at `peer`, so far.
    pub fn does_not_reach(&mut self, seed: SeedId, peer: Address) {
        if let Some((_, since)) = self.reached.get_mut(&peer) {
            since.remove(&seed);
        }
    }

    /// The life that runs at `peer`, and the seeds that reach it now.
    pub fn reaches(&mut self, now: Instant, peer: Address, life: Option<(Life, BTreeSet<SeedId>)>) {
        let Some((life, seeds)) = life else {
            self.reached.remove(&peer);
            return;
        };
        let known = self.reached.entry(peer).or_insert_with(|| (life, BTreeMap::new()));
        if known.0 != life {
            *known = (life, BTreeMap::new());
        }
        known.1.retain(|seed, _| seeds.contains(seed));
        for seed in seeds {
            known.1.entry(seed).or_insert(now);
        }
    }
}
