//! The programs behind the members' campaigns and candidacies, and the inheritance of their work.
//!
//! A program can act for one renewal after its peer has ended. The peer's successor may join as its *heir*: the join
//! moves all campaigns and candidacies to the new member, with their numbers and tokens. Such a join need not wait for the
//! predecessor's lease, because it frees nothing. The heir inherits that lease too, so no seed moves the work before the
//! predecessor's renewals have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::limits::{INHERITANCES_IN_A_ROW_MAX, LISTED_PROGRAM_BYTES_MAX, LISTED_WAITING_MAX};
use coterie_common::state::program::{Participant, Participants};
use coterie_common::state::record::{Topic, TopicChanges};
use coterie_common::state::shard_group::{CandidateId, ShardTable};
use coterie_common::wire::codec::encoded_size;
use coterie_common::wire::message::{
    ExitStatement, Heir, Inheritance, InheritedWork, Joiner, OwnAction, OwnRequest, Waiting,
};
use coterie_common::{Campaign, Epoch, Extensions, MemberId, Program};
use serde::{Deserialize, Serialize};

use super::Registry;

/// What the members have stated about their work, and what the heirs have inherited.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Programs {
    /// No map is empty.
    stated: BTreeMap<(MemberId, Work), BTreeMap<u64, Option<Participant>>>,
    /// The longest lease of each heir's predecessors, until the heir states that it has outlasted them. The number counts
    /// the inheritances since a member last did.
    inherited_leases: BTreeMap<MemberId, (Duration, u32)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Work {
    Campaigns,
    Candidacies,
}

impl Work {
    const ALL: [Work; 2] = [Work::Campaigns, Work::Candidacies];
}

impl Programs {
    /// The name of the snapshot's section.
    pub(super) const SECTION: &str = "programs";

    fn statement(&self, member: MemberId, work: Work, number: u64) -> Option<&Option<Participant>> {
        self.stated.get(&(member, work))?.get(&number)
    }

    fn program(&self, member: MemberId, work: Work, number: u64) -> Option<&Program> {
        Some(&self.statement(member, work, number)?.as_ref()?.program)
    }

    pub(super) fn of_campaign(&self, campaign: &Campaign) -> Option<&Program> {
        self.program(campaign.member, Work::Campaigns, campaign.number)
    }

    pub(super) fn of_candidacy(&self, id: CandidateId) -> Option<&Program> {
        self.program(id.member, Work::Candidacies, id.number)
    }

    /// Keeps the statements about the `listed` numbers, and adds the new ones. Returns the numbers of the added programs.
    fn update(
        &mut self,
        key: (MemberId, Work),
        listed: &BTreeSet<u64>,
        new: Option<&Participants>,
    ) -> BTreeSet<u64> {
        let (mut stated, mut added) = (self.stated.remove(&key).unwrap_or_default(), BTreeSet::new());
        stated.retain(|number, _| listed.contains(number));
        for (number, participant) in
            new.iter().flat_map(|it| &it.by_number).filter(|it| listed.contains(it.0))
        {
            stated.entry(*number).or_insert_with(|| {
                added.extend(participant.as_ref().map(|_| *number));
                participant.clone()
            });
        }
        self.stated.extend((!stated.is_empty()).then_some((key, stated)));
        added
    }

    /// Forgets the statements of a member whose work has ended.
    pub(super) fn end_work(&mut self, member: MemberId) {
        Work::ALL.into_iter().for_each(|work| drop(self.stated.remove(&(member, work))));
    }

    pub(super) fn end_all_work(&mut self) {
        self.stated.clear();
    }

    pub(super) fn remove_member(&mut self, member: MemberId) {
        self.end_work(member);
        self.inherited_leases.remove(&member);
    }

    pub(super) fn check(&self, is_member: impl Fn(MemberId) -> bool) -> Result<(), String> {
        let mut all = self.stated.keys().map(|(member, _)| member).chain(self.inherited_leases.keys());
        all.find(|member| !is_member(**member))
            .map_or(Ok(()), |former| Err(format!("{former} was removed but still has programs")))
    }
}

/// Returns a function that copies programs until they would exceed the limit of one list.
fn within_list_limit() -> impl FnMut(&Program) -> Option<Program> {
    let mut room = LISTED_PROGRAM_BYTES_MAX;
    move |program| {
        room = room.checked_sub(encoded_size(program))?;
        Some(program.clone())
    }
}

impl Registry {
    // ---- statements ----

    /// Records the participants in a `request` that the entry at `index` has just applied.
    pub(super) fn record_participants(&mut self, index: u64, request: &OwnRequest) {
        let (member, new) = (request.member(), request.participants.as_deref().filter(|it| it.is_valid()));
        if new.is_none() && Work::ALL.iter().all(|work| !self.programs.stated.contains_key(&(member, *work)))
        {
            return;
        }
        if new.is_some_and(|it| it.has_outlasted_predecessors) {
            self.programs.inherited_leases.remove(&member);
        }
        match &request.action {
            OwnAction::Campaigns(update) | OwnAction::FailedCampaigns { update, .. } => {
                let added = self.programs.update(
                    (member, Work::Campaigns),
                    &update.campaigns.keys().copied().collect(),
                    new,
                );
                self.elections
                    .republish(index, |leader| leader.member == member && added.contains(&leader.number));
            }
            OwnAction::Record(update) if update.record.kind().has_topics() => {
                let listed = update.record.candidacies().iter().map(|it| it.number).collect();
                for number in self.programs.update((member, Work::Candidacies), &listed, new) {
                    self.records.republish(index, CandidateId { member, number });
                }
            }
            OwnAction::Leave(_) | OwnAction::Update(_) | OwnAction::Services(_) | OwnAction::Record(_) => {}
        }
    }

    /// Returns the changes of `topic` after `since`, with the programs of the new owners. See [`Records::changes`](super::Records::changes).
    pub(crate) fn topic_changes(
        &self,
        topic: &Topic,
        since: Option<Epoch>,
    ) -> Option<(Option<Epoch>, TopicChanges)> {
        let (previous, changes) = self.records.changes(topic, since)?;
        let TopicChanges::ShardGroup(shards) = changes else { return Some((previous, changes)) };
        let programs: Vec<_> = shards
            .owned
            .iter()
            .filter_map(|(id, _)| Some((*id, self.programs.of_candidacy(*id)?.clone())))
            .collect();
        if programs.is_empty() {
            return Some((previous, TopicChanges::ShardGroup(shards)));
        }
        Some((previous, TopicChanges::ShardGroupWithPrograms(shards, programs)))
    }

    /// Returns the owners of the shard group `name`, with their programs.
    pub fn shard_table(&self, name: &str) -> ShardTable {
        let mut table = self.records.shard_groups().table(name);
        let owners: BTreeSet<CandidateId> = table.owners().map(|(_, owner)| owner.candidate).collect();
        table.update_programs(&Vec::from_iter(self.programs_of(owners.into_iter())));
        table
    }

    /// Returns the programs of the `candidacies` that have one, as far as they fit in one list.
    pub(crate) fn programs_of(
        &self,
        candidacies: impl Iterator<Item = CandidateId>,
    ) -> BTreeMap<CandidateId, Program> {
        let mut copy = within_list_limit();
        candidacies.filter_map(|id| Some((id, copy(self.programs.of_candidacy(id)?)?))).collect()
    }

    /// Returns the candidates that wait in `election`, or in each.
    pub(crate) fn waiting(&self, election: Option<&str>) -> BTreeMap<String, Waiting> {
        let limit = if election.is_some() { LISTED_WAITING_MAX.0 } else { LISTED_WAITING_MAX.1 };
        let mut copy = within_list_limit();
        let selected = self.campaigns().iter().filter(|(name, _)| election.is_none_or(|it| it == *name));
        let waiting = selected.map(|(name, queue)| {
            let first = queue.iter().skip(1).take(limit);
            let first =
                first.map(|it| (it.member.address, self.programs.of_campaign(it).and_then(&mut copy)));
            (name.clone(), Waiting { count: queue.len() as u64 - 1, first: first.collect() })
        });
        waiting.collect()
    }

    // ---- inheritance ----

    /// Returns whether `statement` is the bequest of a current member.
    pub(crate) fn is_bequest(&self, statement: &ExitStatement) -> bool {
        self.names_holders()
            && self.cluster == Some(statement.cluster)
            && self.member(statement.member).is_some_and(|it| it.life == statement.run_id)
            && statement.extensions.is_empty()
            && statement.is_bequest()
    }

    /// Returns whether `joiner` may inherit from the member at its address. It needs the same scope, which allows all that work.
    pub(crate) fn is_heir(&self, joiner: &Joiner) -> bool {
        joiner.heir.as_ref().is_some_and(|heir| {
            let member = heir.bequest.member;
            member.address == joiner.address
                && self.scope_of(member) == joiner.scope()
                && self.inheritances_in_a_row(member) < INHERITANCES_IN_A_ROW_MAX
                && self.is_bequest(&heir.bequest)
        })
    }

    /// Moves the work of the member that has signed the bequest to `id`. The caller then removes that member, and adds `id`.
    pub(super) fn inherit(&mut self, index: u64, heir: &Heir, id: MemberId) {
        let former = heir.bequest.member;
        let lease = self.lease_limit(former).map(|own| own.min(self.longest_lease(Duration::ZERO)));
        let lease = lease.max(self.inherited_lease(former)).unwrap_or_default();
        self.release_quotas(former.address);
        if self.elections.inherit(index, former, id) | self.records.inherit(index, former, id) {
            self.programs.inherited_leases.insert(id, (lease, self.inheritances_in_a_row(former) + 1));
            self.add_holder(id, heir.lease);
            let Inheritance { campaigns, candidacies, .. } = self.work_of(id, lease);
            for (work, inherited) in [(Work::Campaigns, campaigns), (Work::Candidacies, candidacies)] {
                let stated = self.programs.stated.remove(&(former, work));
                self.programs.stated.extend(stated.map(|it| ((id, work), it)));
                // The heir may use the number of refused work for work of its own.
                self.programs.update((id, work), &inherited.iter().map(|it| it.number).collect(), None);
            }
        }
    }

    fn inheritances_in_a_row(&self, member: MemberId) -> u32 {
        self.programs.inherited_leases.get(&member).map_or(0, |(_, count)| *count)
    }

    /// Returns the longest lease of the predecessors of `member`, while their renewals may last.
    pub fn inherited_lease(&self, member: MemberId) -> Option<Duration> {
        self.programs.inherited_leases.get(&member).map(|(lease, _)| *lease)
    }

    /// Returns the work of `member`, if it is an heir.
    pub(crate) fn inheritance_of(&self, member: MemberId) -> Option<Inheritance> {
        Some(self.work_of(member, self.inherited_lease(member)?))
    }

    /// Returns whether a program may work for `member` after that member's exit.
    pub(crate) fn has_working_programs(&self, member: MemberId) -> bool {
        let Inheritance { campaigns, candidacies, .. } = self.work_of(member, Duration::MAX);
        campaigns.iter().chain(&candidacies).any(|it| !it.holdings.is_empty() && !it.renewal.is_zero())
    }

    /// Returns the work of `member`. Work without a statement may belong to a program, so its renewal is the whole `lease`.
    fn work_of(&self, member: MemberId, lease: Duration) -> Inheritance {
        let describe = |kind, mut work: InheritedWork| {
            let statement = self.programs.statement(member, kind, work.number);
            work.secret = statement.and_then(Option::as_ref).map(|it| it.secret);
            work.renewal = statement.map_or(lease, |it| it.as_ref().map_or(Duration::ZERO, |it| it.renewal));
            work
        };
        Inheritance {
            lease,
            campaigns: self.elections.work_of(member).map(|it| describe(Work::Campaigns, it)).collect(),
            candidacies: self
                .records
                .shard_groups()
                .work_of(member)
                .map(|it| describe(Work::Candidacies, it))
                .collect(),
            extensions: Extensions::default(),
        }
    }
}
