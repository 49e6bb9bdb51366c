//! The candidacies in shard groups and their shards, as the applications see them.

use std::collections::BTreeMap;

use coterie_common::{Address, Instant, MemberId};
use coterie_peer::core::{CandidacyEvent, CandidacyId};

use super::observed::Observed;

/// A record of the observations about shard groups, for the invariants that need it.
#[derive(Debug, Default)]
pub(crate) struct Candidacies {
    open: BTreeMap<CandidacyId, OpenCandidacy>,
    /// The shards that the applications have not released, by candidacy, shard and token.
    holdings: BTreeMap<(CandidacyId, u32, u64), Holding>,
    /// The latest end of a lease that each member has published, in true time.
    deadlines: BTreeMap<MemberId, Instant>,
}

/// A candidacy that has not reached a final state.
#[derive(Debug)]
pub(crate) struct OpenCandidacy {
    pub(crate) peer: Address,
    pub(crate) group: String,
    pub(crate) has_joined: bool,
    pub(crate) has_withdrawn: bool,
}

/// A shard that an application has been granted and has not released.
#[derive(Debug)]
pub(crate) struct Holding {
    pub(crate) id: CandidacyId,
    pub(crate) group: String,
    pub(crate) shard: u32,
    pub(crate) token: u64,
    pub(crate) member: MemberId,
    pub(crate) is_requested: bool,
    /// If the shard is lost, the latest end of a lease that the application could read before.
    pub(crate) lost_with: Option<Instant>,
}

impl Candidacies {
    /// Records an observation if it is about shard groups or a lease.
    pub(crate) fn observe(&mut self, observed: &Observed<'_>) {
        match *observed {
            Observed::JoiningGroup { peer, id, group } => {
                let group = group.to_owned();
                self.open.insert(id, OpenCandidacy { peer, group, has_joined: false, has_withdrawn: false });
            }
            Observed::Withdrawing { id } => {
                self.open.entry(id).and_modify(|it| it.has_withdrawn = true);
            }
            Observed::CandidacyChanged { id, event } => self.handle_event(id, event),
            Observed::ShardsReleased { id, shards } => {
                shards.iter().for_each(|(shard, token)| drop(self.holdings.remove(&(id, *shard, *token))));
            }
            Observed::Active { member, until } => {
                let deadline = self.deadlines.entry(member).or_insert(until);
                *deadline = until.max(*deadline);
            }
            _ => {}
        }
    }

    fn handle_event(&mut self, id: CandidacyId, event: &CandidacyEvent) {
        let Some(candidacy) = self.open.get_mut(&id) else { return };
        let held = self.holdings.values_mut().filter(|it| it.id == id && it.lost_with.is_none());
        match *event {
            CandidacyEvent::Joined => candidacy.has_joined = true,
            CandidacyEvent::Granted { member, ref shards }
            | CandidacyEvent::Reclaimed { member, ref shards } => {
                for &(shard, token) in shards {
                    let (group, is_requested, lost_with) = (candidacy.group.clone(), false, None);
                    let holding = Holding { id, group, shard, token, member, is_requested, lost_with };
                    self.holdings.insert((id, shard, token), holding);
                }
            }
            CandidacyEvent::ReleaseRequested(ref shards) => {
                held.filter(|it| shards.contains(&it.shard)).for_each(|it| it.is_requested = true);
            }
            CandidacyEvent::Lost(_) => {
                held.for_each(|it| {
                    it.lost_with = Some(self.deadlines.get(&it.member).copied().unwrap_or_default());
                });
            }
            CandidacyEvent::Withdrawn | CandidacyEvent::Stopped | CandidacyEvent::Rejected(_) => {
                self.open.remove(&id);
            }
        }
    }

    /// Forgets the shards of the stopped candidacies of `member`, whose process has ended.
    pub(crate) fn forget_stopped(&mut self, member: MemberId) {
        self.holdings.retain(|_, it| it.member != member || self.open.contains_key(&it.id));
    }

    pub(crate) fn get(&self, id: CandidacyId) -> Option<&OpenCandidacy> {
        self.open.get(&id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &OpenCandidacy> {
        self.open.values()
    }

    pub(crate) fn by_id(&self) -> impl Iterator<Item = (CandidacyId, &OpenCandidacy)> {
        self.open.iter().map(|(id, candidacy)| (*id, candidacy))
    }

    pub(crate) fn holding(&self, id: CandidacyId, shard: u32, token: u64) -> Option<&Holding> {
        self.holdings.get(&(id, shard, token))
    }

    /// Returns the shards that are not released, including the lost ones.
    pub(crate) fn unreleased(&self) -> impl Iterator<Item = &Holding> {
        self.holdings.values()
    }

    /// Returns the shards that are neither released nor lost.
    pub(crate) fn held(&self) -> impl Iterator<Item = &Holding> {
        self.unreleased().filter(|it| it.lost_with.is_none())
    }

    /// Returns the latest end of a lease that `member` has published.
    pub(crate) fn deadline_of(&self, member: MemberId) -> Instant {
        self.deadlines.get(&member).copied().unwrap_or_default()
    }
}
