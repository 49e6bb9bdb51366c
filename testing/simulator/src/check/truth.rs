//! The ground truth of a run: the registry that the committed log defines, and which seeds can reach which peers.
//!
//! The checker owns it and every invariant reads it. Only commits and fault injection change it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coterie_common::state::record::{Topic, TopicState};
use coterie_common::state::shard_group::{CandidateSummary, ShardTable};
use coterie_common::wire::message::SeedId;
use coterie_common::{
    Address, Catalog, Change, Ending, Epoch, Event, Incarnation, Instant, Leaders, Member, MemberId, RunId,
    Timestamp, View,
};
use coterie_seed::core::entry::Outcome;
use coterie_seed::core::{Commit, Payload, Registry};

/// The incarnation of the member at an address, and the epoch at which its tags or services last changed.
pub type MemberVersion = (Incarnation, Epoch);

/// Returns the incarnation of `member` and the epoch at which its tags or services last changed.
pub fn member_version(member: &Member) -> MemberVersion {
    (member.id.incarnation, member.updated)
}

/// The shard groups that the log has, by name.
pub type LoggedGroups = BTreeMap<String, LoggedGroup>;

/// The state of a shard group in the log.
#[derive(Clone, Debug)]
pub struct LoggedGroup {
    /// The candidates.
    pub candidates: Vec<CandidateSummary>,
    /// The owners.
    pub table: Arc<ShardTable>,
    /// Whether a candidate declines a shard.
    pub has_declines: bool,
}

impl LoggedGroup {
    /// Returns whether every shard has an owner, no move is under way, none is declined, and the counts differ by at most one.
    pub fn is_balanced(&self) -> bool {
        let counts = || self.candidates.iter().map(|it| it.owned);
        self.table.owners().filter(|(_, it)| !it.is_release_requested).count() == self.table.count() as usize
            && !self.has_declines
            && self.candidates.iter().all(|it| !it.is_withdrawing)
            && counts().max() <= counts().min().map(|least| least + 1)
    }
}

/// Everything that follows from the committed log. A restore of all seeds sets it back, and so does a recovery from a
/// seed that lags.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// The registry with every committed entry applied.
    registry: Registry,
    /// The number of members at each epoch.
    sizes: BTreeMap<Epoch, usize>,
    /// The successive members at each address, each with its first epoch.
    versions: BTreeMap<Address, Vec<(Epoch, Option<MemberVersion>)>>,
    /// The addresses that each epoch changed.
    changes: BTreeMap<Epoch, Vec<Address>>,
    /// The epoch and reason of each member's removal.
    ended: BTreeMap<MemberId, (Epoch, Ending)>,
    /// The member record that each join or change of tags made, by its epoch and address.
    records: BTreeMap<(Epoch, Address), Arc<Member>>,
    /// The leaders of the elections at each of their epochs.
    leaders: BTreeMap<Epoch, Leaders>,
    /// The catalog at each of its epochs.
    catalogs: BTreeMap<Epoch, Catalog>,
    shard_groups: LoggedGroups,
    /// The owners of each shard group at each of its epochs.
    shard_tables: BTreeMap<String, BTreeMap<Epoch, Arc<ShardTable>>>,
}

impl History {
    /// Returns the history of a log that has these commits.
    pub(crate) fn of(commits: impl Iterator<Item = Commit>) -> History {
        let mut truth = Truth::default();
        commits.for_each(|commit| drop(truth.commit(&commit)));
        truth.history
    }
}

/// The ground truth against which invariants compare the nodes.
#[derive(Debug, Default)]
pub struct Truth {
    history: History,
    /// The peers that ran when the history was set back, and may still act on the discarded part.
    stale: BTreeSet<Address>,
    /// The run ID at each peer's address, and the time since which each seed can reach that process.
    reached: BTreeMap<Address, (RunId, BTreeMap<SeedId, Instant>)>,
    /// The run ID of each peer that nothing keeps from getting a lease, and the time since which that holds.
    unhindered: BTreeMap<Address, (RunId, Instant)>,
    /// The time since which the network has no faults and no node is paused or down.
    calm_since: Option<Instant>,
}

impl Truth {
    /// Applies a committed entry and returns its outcome.
    pub(super) fn commit(&mut self, commit: &Commit) -> Option<Outcome> {
        let Commit { index, payload } = commit;
        match payload {
            Payload::Entry(entry) => {
                let outcome = self.history.registry.apply(*index, entry);
                self.record_changes(&outcome.changes);
                self.record_leaders();
                self.record_catalog();
                self.record_shard_groups();
                Some(outcome)
            }
            Payload::Seeds(sets) => {
                self.history.registry.set_voter_sets(*index, sets.clone());
                None
            }
            Payload::Blank => {
                self.history.registry.skip(*index);
                None
            }
        }
    }

    fn record_leaders(&mut self) {
        let History { registry, leaders, .. } = &mut self.history;
        leaders.entry(registry.leaders_epoch()).or_insert_with(|| registry.leaders());
    }

    fn record_catalog(&mut self) {
        let History { registry, catalogs, .. } = &mut self.history;
        let Some(whole) = registry.whole_catalog() else { return };
        catalogs.entry(whole.epoch).or_insert_with(|| {
            let mut catalog = Catalog::default();
            catalog.merge(&whole, |_| true);
            catalog
        });
    }

    /// Returns the catalog that belongs to the view at `epoch`, or `None` if no member had advertised anything.
    pub fn catalog_at(&self, epoch: Epoch) -> Option<&Catalog> {
        self.history.catalogs.range(..=epoch).next_back().map(|(_, catalog)| catalog)
    }

    /// Continues the history with `successor`, the registry that `--force-new-cluster` made from the present one.
    pub(crate) fn recover(&mut self, successor: Registry) {
        self.history.sizes.insert(successor.epoch(), successor.members().len());
        self.history.registry = successor;
        self.record_catalog();
        self.record_leaders();
        self.record_shard_groups();
    }

    fn record_shard_groups(&mut self) {
        let History { registry, shard_groups, shard_tables, .. } = &mut self.history;
        let groups = registry.records().shard_groups();
        shard_groups.clear();
        let failures = groups.failures();
        for summary in groups.summaries(Timestamp::default()) {
            let table = Arc::new(registry.shard_table(&summary.name));
            let tables = shard_tables.entry(summary.name.clone()).or_default();
            tables.entry(summary.epoch).or_insert_with(|| Arc::clone(&table));
            let has_declines = failures.iter().any(|it| it.name == summary.name);
            shard_groups
                .insert(summary.name, LoggedGroup { candidates: summary.candidates, table, has_declines });
        }
    }

    /// Returns the present shard groups.
    pub fn shard_groups(&self) -> &LoggedGroups {
        &self.history.shard_groups
    }

    /// Returns the owners of `group`, if the log changed them at `epoch`.
    pub fn shard_table_at(&self, group: &str, epoch: Epoch) -> Option<&ShardTable> {
        self.history.shard_tables.get(group)?.get(&epoch).map(Arc::as_ref)
    }

    /// Returns whether the present history has this state of a shard group. For a group that does not exist, only the
    /// latest state counts, because its earlier epochs are not recorded.
    pub(crate) fn has_topic(&self, topic: &Topic, state: &TopicState) -> bool {
        match self.shard_table_at(&topic.name, state.epoch) {
            Some(table) => state
                .shard_table()
                .is_some_and(|it| it.count() == table.count() && it.owners().eq(table.owners())),
            None => {
                state.shard_table() == Some(&ShardTable::default())
                    && state.epoch == self.registry().records().epoch(topic)
            }
        }
    }

    /// Returns whether the present history has granted `shard` of `group` to `member` with `token`, or has let it inherit that.
    pub fn has_granted(&self, group: &str, shard: u32, member: MemberId, token: u64) -> bool {
        let owner = self
            .shard_table_at(group, Epoch(token.max(member.incarnation.0)))
            .and_then(|table| table.owner(shard));
        owner.is_some_and(|it| (it.candidate.member, it.token) == (member, token))
    }

    /// Returns the predecessor and the heir, if the last entry has moved work from one to the other.
    pub(crate) fn last_inheritance(&self) -> Option<(MemberId, MemberId)> {
        let (registry, epoch) = (self.registry(), Epoch(self.registry().applied()));
        let heir = registry.at(*self.history.changes.get(&epoch)?.first()?)?.id;
        registry.inherited_lease(heir).filter(|_| heir.incarnation.0 == epoch.0)?;
        self.history.ended.iter().find(|(_, (at, _))| *at == epoch).map(|(former, _)| (*former, heir))
    }

    /// Returns the leaders that the log produced at `epoch`.
    pub fn leaders_at(&self, epoch: Epoch) -> Option<&Leaders> {
        self.history.leaders.get(&epoch)
    }

    /// Returns whether the present history has put the campaign of `member` with `token` first in `election`.
    pub fn has_led(&self, election: &str, member: MemberId, token: u64) -> bool {
        let later = self.history.leaders.range(Epoch(token)..);
        later
            .filter_map(|(_, leaders)| leaders.elections.get(election))
            .any(|leader| (leader.member, leader.token) == (member, token))
    }

    fn record_changes(&mut self, changes: &[Change]) {
        for change in changes {
            if let Event::Joined(new) | Event::Updated(new) | Event::Replaced { new, .. } = &change.event {
                self.history.records.insert((change.epoch, new.id.address), Arc::clone(new));
            }
            let (address, version) = match &change.event {
                Event::Joined(member) | Event::Updated(member) => {
                    (member.id.address, Some(member_version(member)))
                }
                Event::Replaced { old, new } => {
                    self.history.ended.insert(*old, (change.epoch, Ending::Replaced));
                    (new.id.address, Some(member_version(new)))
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
            self.history.versions.entry(address).or_default().push((change.epoch, version));
            self.history.changes.entry(change.epoch).or_default().push(address);
            self.history.sizes.insert(change.epoch, self.history.registry.members().len());
        }
    }

    /// Returns the registry with every committed entry applied.
    pub fn registry(&self) -> &Registry {
        &self.history.registry
    }

    /// Returns whether the cluster is at version 8 without `--lease`. Its seeds grant no leases, so no peer may work.
    pub(crate) fn grants_no_leases(&self) -> bool {
        !self.registry().names_holders() && self.registry().lease().is_zero()
    }

    /// Returns the present history, for a backup.
    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    /// Goes back to `history`. The `running` peers may be stale from now on.
    pub(crate) fn restore(&mut self, history: History, running: impl Iterator<Item = Address>) {
        self.history = history;
        self.stale = running.collect();
    }

    /// Returns whether `peer` may still act on a history that a restore has discarded.
    pub fn may_be_stale(&self, peer: Address) -> bool {
        self.stale.contains(&peer)
    }

    /// Records that `peer` no longer acts on a history that a restore has discarded.
    pub(crate) fn set_current(&mut self, peer: Address) {
        self.stale.remove(&peer);
    }

    /// Returns whether the present history has exactly this view at its epoch, including run IDs and tags.
    pub fn has_view(&self, view: &View) -> bool {
        let is_right = |member: &Arc<Member>| {
            self.version_at(view.epoch, member.id.address) == Some(member_version(member))
                && self.history.records.get(&(member.updated, member.id.address)) == Some(member)
        };
        self.is_epoch(view.epoch) && view.len() == self.size(view.epoch) && view.members().all(is_right)
    }

    /// Returns the epoch and reason of a member's removal.
    pub fn removal_of(&self, id: MemberId) -> Option<(Epoch, Ending)> {
        self.history.ended.get(&id).copied()
    }

    /// Returns whether another member was removed at the address of `id`.
    pub fn has_other_removed_member(&self, id: MemberId) -> bool {
        self.history.ended.keys().any(|ended| ended.address == id.address && *ended != id)
    }

    /// Returns the time since which the network has no faults and no node is paused or down.
    pub fn calm_since(&self) -> Option<Instant> {
        self.calm_since
    }

    /// Records whether the cluster is free of faults at `now`.
    pub fn set_calm(&mut self, now: Instant, is_calm: bool) {
        self.calm_since = is_calm.then(|| self.calm_since.unwrap_or(now));
    }

    /// Returns the member that was at `address` at `epoch`.
    pub fn version_at(&self, epoch: Epoch, address: Address) -> Option<MemberVersion> {
        let history = self.history.versions.get(&address)?;
        history
            .iter()
            .rev()
            .find(|(since, _)| *since <= epoch)
            .and_then(|(_, member_version)| *member_version)
    }

    /// Returns the number of members at `epoch`.
    pub fn size(&self, epoch: Epoch) -> usize {
        self.history.sizes.range(..=epoch).next_back().map_or(0, |(_, size)| *size)
    }

    /// Returns whether the log produced a view at `epoch`.
    pub fn is_epoch(&self, epoch: Epoch) -> bool {
        epoch == Epoch(0) || self.history.sizes.contains_key(&epoch)
    }

    /// Returns the addresses that changed after epoch `from`, up to and including `to`.
    pub fn changed(&self, from: Epoch, to: Epoch) -> impl Iterator<Item = Address> + '_ {
        let range = from.0 + 1..=to.0.max(from.0);
        self.history
            .changes
            .range(Epoch(*range.start())..)
            .take_while(move |(e, _)| e.0 <= to.0)
            .flat_map(|(_, a)| a.iter().copied())
    }

    /// Returns the seeds that have been able to reach this process without interruption for at least `time`.
    pub fn reached_by(
        &self,
        address: Address,
        run_id: RunId,
        now: Instant,
        time: Duration,
    ) -> BTreeSet<SeedId> {
        let Some((known_run_id, since)) = self.reached.get(&address) else { return BTreeSet::new() };
        let long = |(seed, since): (&SeedId, &Instant)| (now.since(*since) >= time).then_some(*seed);
        if *known_run_id == run_id { since.iter().filter_map(long).collect() } else { BTreeSet::new() }
    }

    /// Returns whether a process runs at `peer`, and is neither paused nor starved.
    pub fn is_running(&self, peer: Address) -> bool {
        self.reached.contains_key(&peer)
    }

    /// Returns the time since which this process runs, is not being revoked, and has working paths to all seeds.
    pub fn unhindered_since(&self, address: Address, run_id: RunId) -> Option<Instant> {
        self.unhindered.get(&address).filter(|(known, _)| *known == run_id).map(|(_, since)| *since)
    }

    /// Records the run ID at `peer` if nothing keeps that process from getting a lease, and otherwise `None`.
    pub(crate) fn set_unhindered(&mut self, now: Instant, peer: Address, run_id: Option<RunId>) {
        match run_id {
            Some(run_id) => {
                let since = self.unhindered_since(peer, run_id).unwrap_or(now);
                self.unhindered.insert(peer, (run_id, since));
            }
            None => drop(self.unhindered.remove(&peer)),
        }
    }

    /// Records that `seed` failed to reach the process at `peer`.
    pub fn set_unreachable(&mut self, seed: SeedId, peer: Address) {
        if let Some((_, since)) = self.reached.get_mut(&peer) {
            since.remove(&seed);
        }
    }

    /// Records the run ID at `peer` and the seeds that can reach it. `None` means that no process can answer there.
    pub fn set_reachable(&mut self, now: Instant, peer: Address, run_id: Option<(RunId, BTreeSet<SeedId>)>) {
        let Some((run_id, seeds)) = run_id else {
            self.reached.remove(&peer);
            return;
        };
        let known = self.reached.entry(peer).or_insert_with(|| (run_id, BTreeMap::new()));
        if known.0 != run_id {
            *known = (run_id, BTreeMap::new());
        }
        known.1.retain(|seed, _| seeds.contains(seed));
        for seed in seeds {
            known.1.entry(seed).or_insert(now);
        }
    }
}
