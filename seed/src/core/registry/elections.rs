//! The campaigns of all elections.
//!
//! Each election is a queue in commit order, and its first campaign leads. A campaign leaves the queue only when its
//! member ends it, is removed or has no lease, so a later campaign never displaces a leader.
//!
//! A campaign's token is the index of the entry that added it, and one entry can add several to a queue. From version 6,
//! a campaign that would lead without a higher token than its predecessor gets the index of the entry that makes it lead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::limits::{
    ALL_CAMPAIGNS_MAX, EIGHTH_ELECTIONS_MAX, ELECTIONS_MAX, GUARANTEED_CANDIDATES,
};
use coterie_common::wire::message::InheritedWork;
use coterie_common::{
    Campaign, CampaignUpdate, Epoch, Leaders, MemberId, RejectReason, Rejection, Timestamp, Version,
};
use serde::{Deserialize, Serialize};

use super::replay::Rule;
use super::stopped_elections::StoppedElections;

/// The replicated state of the elections.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Elections {
    /// The index of the entry that last changed a leader.
    epoch: Epoch,
    /// The campaigns of each election, oldest first. No queue is empty.
    queues: BTreeMap<String, Vec<Campaign>>,
    /// The sequence number of the last update from each current member that has sent one.
    sequences: BTreeMap<MemberId, u64>,
    /// Empty below version 6. The encoding of this type is released, so it has a section of its own.
    #[serde(skip)]
    pub(super) stopped: StoppedElections,
    /// The elections whose leader the current entry has changed, each with the former one. It is empty between entries.
    #[serde(skip)]
    changed: BTreeMap<String, Option<Campaign>>,
}

impl Elections {
    /// Applies a member's update from the entry at `index`. A rejected or outdated update changes nothing.
    /// `failed` has the numbers of the omitted campaigns that have not ended on purpose.
    pub(super) fn update(
        &mut self,
        index: u64,
        version: Version,
        update: &CampaignUpdate,
        failed: &[u64],
    ) -> Result<(), Rejection> {
        let CampaignUpdate { member, sequence, campaigns } = update;
        let is_large = campaigns.len() > GUARANTEED_CANDIDATES;
        if !update.is_valid() || is_large && version < Version::NINTH {
            return Err(Rejection::new(
                RejectReason::BadRequest,
                "invalid election name, or too many campaigns",
            ));
        }
        if self.sequences.get(member) >= Some(sequence) {
            return Ok(());
        }
        let new: BTreeSet<&String> =
            campaigns.values().filter(|name| !self.queues.contains_key(*name)).collect();
        let limit = if version < Version::NINTH { EIGHTH_ELECTIONS_MAX } else { ELECTIONS_MAX };
        if self.queues.len() + new.len() > limit {
            let detail = format!("the cluster already has the maximum of {limit} elections");
            return Err(Rejection::new(RejectReason::Limit, detail));
        }
        let all = || self.queues.values().flatten();
        if is_large
            && self.queues.values().map(Vec::len).sum::<usize>() + campaigns.len() > ALL_CAMPAIGNS_MAX
            && let added @ 1.. =
                campaigns.len().saturating_sub(all().filter(|it| it.member == *member).count())
            && all().count() + added > ALL_CAMPAIGNS_MAX
        {
            let detail = format!("the elections already have the maximum of {ALL_CAMPAIGNS_MAX} candidates");
            return Err(Rejection::new(RejectReason::Limit, detail));
        }
        self.sequences.insert(*member, *sequence);
        let is_kept = |name: &str, campaign: &Campaign| {
            campaign.member != *member || campaigns.get(&campaign.number).is_some_and(|listed| listed == name)
        };
        self.retain(index, version, is_kept, |campaign| failed.contains(&campaign.number));
        for (number, name) in campaigns {
            self.stopped.remove(name);
            let queue = self.queues.entry(name.clone()).or_default();
            if queue.is_empty() {
                self.epoch = Epoch(index);
                self.changed.entry(name.clone()).or_default();
            }
            if !queue.iter().any(|campaign| campaign.member == *member && campaign.number == *number) {
                queue.push(Campaign { member: *member, number: *number, token: index });
            }
        }
        Ok(())
    }

    /// Ends the campaigns of a member that the entry at `index` has removed. Only its own leave `is_planned`.
    pub(super) fn remove_member(&mut self, index: u64, version: Version, member: MemberId, is_planned: bool) {
        if self.sequences.remove(&member).is_some() {
            self.end_campaigns(index, version, member, !is_planned);
        }
    }

    /// Ends the campaigns of `member` at `index`. Its sequence number stays, so a delayed update revives none of them.
    pub(super) fn end_campaigns(&mut self, index: u64, version: Version, member: MemberId, has_failed: bool) {
        self.retain(index, version, |_, campaign| campaign.member != member, |_| has_failed);
    }

    /// Gives `heir` the campaigns of `former`, with their places and tokens. Returns whether there is one.
    pub(super) fn inherit(&mut self, index: u64, former: MemberId, heir: MemberId) -> bool {
        self.republish(index, |leader| leader.member == former);
        let campaigns = self.queues.values_mut().flatten().filter(|it| it.member == former);
        let has_any = campaigns.map(|it| it.member = heir).count() > 0;
        self.sequences.extend(has_any.then_some((heir, 0)));
        has_any
    }

    /// Raises the epoch to `index` if the description of a leader `has_changed`.
    pub(super) fn republish(&mut self, index: u64, has_changed: impl Fn(&Campaign) -> bool) {
        if self.queues.values().filter_map(|queue| queue.first()).any(has_changed) {
            self.epoch = Epoch(index);
        }
    }

    /// Returns the campaigns of `member`, without their programs.
    pub(super) fn work_of(&self, member: MemberId) -> impl Iterator<Item = InheritedWork> {
        let all =
            self.queues.iter().flat_map(|(name, queue)| queue.iter().enumerate().map(move |it| (name, it)));
        all.filter(move |(_, (_, it))| it.member == member).map(|(name, (place, it))| InheritedWork {
            number: it.number,
            name: name.clone(),
            shards: 0,
            is_withdrawing: false,
            holdings: Vec::from_iter((place == 0).then_some((0, it.token))),
            secret: None,
            renewal: Duration::ZERO,
        })
    }

    /// Completes an entry that was proposed at `at`.
    pub(super) fn finish_entry(&mut self, at: Timestamp) {
        self.stopped.finish_entry(at);
    }

    /// Returns the elections whose leader the current entry has changed, each with the former one. Call it for each entry.
    pub(super) fn take_changes(&mut self) -> BTreeMap<String, Option<Campaign>> {
        std::mem::take(&mut self.changed)
    }

    /// Ends every campaign, because the cluster continues under a new ID at `index`.
    pub(super) fn clear(&mut self, index: u64) {
        self.stopped = StoppedElections::default();
        if !std::mem::take(&mut self.queues).is_empty() {
            self.epoch = Epoch(index);
        }
    }

    /// Ends the campaigns that are not kept. Every hand-over within a queue happens here.
    fn retain(
        &mut self,
        index: u64,
        version: Version,
        is_kept: impl Fn(&str, &Campaign) -> bool,
        has_failed: impl Fn(&Campaign) -> bool,
    ) {
        self.queues.retain(|name, queue| {
            if Rule::StoppedElections.applies_at(version)
                && !queue.iter().any(|it| is_kept(name, it))
                && queue.iter().any(&has_failed)
            {
                self.stopped.insert(name);
            }
            let former = queue.first().copied().filter(|leader| !is_kept(name, leader));
            queue.retain(|campaign| is_kept(name, campaign));
            if let Some(former) = former {
                self.epoch = Epoch(index);
                self.changed.entry(name.clone()).or_insert(Some(former));
                if let Some(next) = queue.first_mut()
                    && next.token <= former.token
                    && Rule::RisingTokens.applies_at(version)
                {
                    next.token = index;
                }
            }
            !queue.is_empty()
        });
    }

    pub(super) fn sequence(&self, member: MemberId) -> Option<u64> {
        self.sequences.get(&member).copied()
    }

    pub(super) fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub(super) fn leaders(&self) -> Leaders {
        let leaders = self.queues.iter().filter_map(|(name, queue)| Some((name.clone(), *queue.first()?)));
        Leaders::new(self.epoch, leaders.collect())
    }

    pub(super) fn queues(&self) -> &BTreeMap<String, Vec<Campaign>> {
        &self.queues
    }

    /// Checks that the waiting campaigns are in commit order, and that all campaigns belong to members.
    pub(super) fn check(&self, is_member: impl Fn(MemberId) -> bool) -> Result<(), String> {
        if let Some(former) = self.sequences.keys().find(|member| !is_member(**member)) {
            return Err(format!("{former} was removed but still has campaigns"));
        }
        if let Some(name) = self.stopped.names().find(|name| self.queues.contains_key(*name)) {
            return Err(format!("election {name:?} is stopped but has a candidate"));
        }
        let is_sound = |queue: &[Campaign]| {
            !queue.is_empty()
                && queue[1..].is_sorted_by_key(|campaign| campaign.token)
                && queue.iter().all(|campaign| self.sequences.contains_key(&campaign.member))
        };
        match self.queues.iter().find(|(_, queue)| !is_sound(queue)) {
            Some((name, _)) => Err(format!("the campaigns of election {name:?} are inconsistent")),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::base::limits::CAMPAIGNS_PER_MEMBER_MAX;
    use coterie_common::{Address, Incarnation};

    use super::*;

    fn member(number: u16) -> MemberId {
        MemberId { address: Address::new([10, 0, 0, 1].into(), number), incarnation: Incarnation(1) }
    }

    fn update(from: u16, sequence: u64, campaigns: &[(u64, &str)]) -> CampaignUpdate {
        let campaigns = campaigns.iter().map(|(number, name)| (*number, (*name).to_owned())).collect();
        CampaignUpdate { member: member(from), sequence, campaigns }
    }

    /// Returns the epoch of the leaders, and the member and token that lead election `a`.
    fn leader(elections: &Elections) -> (u64, Option<(u16, u64)>) {
        let leaders = elections.leaders();
        (leaders.epoch.0, leaders.elections.get("a").map(|it| (it.member.address.port(), it.token)))
    }

    #[test]
    fn candidates_lead_in_commit_order() {
        let mut elections = Elections::default();
        for (index, from) in [(10, 3), (11, 1), (12, 2)] {
            elections.update(index, Version::LATEST, &update(from, 1, &[(1, "a")]), &[]).unwrap();
            assert_eq!(leader(&elections), (10, Some((3, 10))));
        }
        elections.update(13, Version::LATEST, &update(3, 2, &[]), &[]).unwrap();
        assert_eq!(leader(&elections), (13, Some((1, 11))));
        elections.remove_member(14, Version::LATEST, member(1), true);
        assert_eq!(leader(&elections), (14, Some((2, 12))));
        elections.clear(15);
        assert_eq!(leader(&elections), (15, None));
    }

    /// Returns the leaders' tokens when a queue with a repeated token is worked off.
    fn tokens_after_shared_entry() -> Vec<u64> {
        let version = Version::LATEST;
        let mut elections = Elections::default();
        elections.update(10, Version::LATEST, &update(1, 1, &[(1, "a"), (2, "a")]), &[]).unwrap();
        elections.update(11, Version::LATEST, &update(2, 1, &[(1, "a")]), &[]).unwrap();
        let mut leaders = vec![leader(&elections)];
        elections.update(12, version, &update(1, 2, &[(2, "a")]), &[]).unwrap();
        leaders.push(leader(&elections));
        elections.check(|_| true).unwrap();
        elections.update(13, version, &update(3, 1, &[(1, "a")]), &[]).unwrap();
        elections.end_campaigns(14, version, member(1), true);
        leaders.push(leader(&elections));
        elections.remove_member(15, version, member(2), true);
        leaders.push(leader(&elections));
        let (members, tokens): (Vec<u16>, Vec<u64>) =
            leaders.iter().filter_map(|(_, leader)| *leader).unzip();
        assert_eq!(members, [1, 1, 2, 3]);
        tokens
    }

    #[test]
    fn campaigns_of_one_entry_get_rising_tokens() {
        assert_eq!(tokens_after_shared_entry(), [10, 12, 14, 15]);
    }

    /// Tries every series of four updates, in which one of two members lists any subset of three campaigns.
    #[test]
    fn tokens_rise_whatever_members_send() {
        fn explore(before: &Elections, index: u64, highest: u64) {
            for choice in (0..16).filter(|_| index <= 4) {
                let listed: Vec<_> =
                    (0..3).filter(|bit| (choice >> bit) & 1 == 1).map(|it| (it, "a")).collect();
                let mut after = before.clone();
                after.update(index, Version::LATEST, &update(choice / 8, index, &listed), &[]).unwrap();
                let [old, new] = [before, &after].map(|it| it.queues.get("a").map(|queue| queue[0]));
                assert!(new == old || new.is_none_or(|it| it.token > highest), "{before:?} became {after:?}");
                explore(&after, index + 1, new.map_or(highest, |it| it.token));
            }
        }
        explore(&Elections::default(), 1, 0);
    }

    #[test]
    fn late_update_does_not_revive_a_campaign() {
        let mut elections = Elections::default();
        elections.update(10, Version::LATEST, &update(1, 1, &[(1, "a")]), &[]).unwrap();
        elections.update(11, Version::LATEST, &update(1, 2, &[]), &[]).unwrap();
        elections.update(12, Version::LATEST, &update(1, 1, &[(1, "a")]), &[]).unwrap();
        assert_eq!(leader(&elections), (11, None));
    }

    #[test]
    fn update_keeps_the_place_of_listed_campaigns() {
        let mut elections = Elections::default();
        elections.update(10, Version::LATEST, &update(1, 1, &[(1, "a")]), &[]).unwrap();
        elections.update(11, Version::LATEST, &update(2, 1, &[(1, "a")]), &[]).unwrap();
        elections.update(12, Version::LATEST, &update(1, 2, &[(1, "a"), (2, "b")]), &[]).unwrap();
        assert_eq!(leader(&elections), (12, Some((1, 10))));
        elections.update(13, Version::LATEST, &update(1, 3, &[(3, "a")]), &[]).unwrap();
        assert_eq!(leader(&elections), (13, Some((2, 11))));
    }

    #[test]
    fn updates_beyond_the_limits_change_nothing() {
        let mut elections = Elections::default();
        for from in 0..ELECTIONS_MAX as u16 {
            elections
                .update(10, Version::LATEST, &update(from, 1, &[(1, &format!("e{from}"))]), &[])
                .unwrap();
        }
        let full = elections.clone();
        let too_many: Vec<(u64, &str)> =
            (0..=CAMPAIGNS_PER_MEMBER_MAX as u64).map(|number| (number, "e0")).collect();
        for (campaigns, reason) in [
            (&[(2, "new")][..], RejectReason::Limit),
            (&[(2, "a b")], RejectReason::BadRequest),
            (&too_many, RejectReason::BadRequest),
        ] {
            assert_eq!(
                elections.update(11, Version::LATEST, &update(1, 2, campaigns), &[]).unwrap_err().reason,
                reason
            );
            assert_eq!(elections, full);
        }
        elections.update(11, Version::LATEST, &update(1, 2, &too_many[1..]), &[]).unwrap();
    }

    #[test]
    fn eighth_version_keeps_its_limits() {
        let mut elections = Elections::default();
        let many: Vec<(u64, &str)> = (0..=GUARANTEED_CANDIDATES as u64).map(|number| (number, "a")).collect();
        let mut apply = |version, update| elections.update(10, version, &update, &[]).map_err(|it| it.reason);
        assert_eq!(apply(Version::EIGHTH, update(0, 1, &many)), Err(RejectReason::BadRequest));
        for from in 0..=EIGHTH_ELECTIONS_MAX as u16 {
            let result = apply(Version::EIGHTH, update(from, 1, &[(1, &format!("e{from}"))]));
            assert_eq!(result.is_ok(), usize::from(from) < EIGHTH_ELECTIONS_MAX);
        }
        assert_eq!(apply(Version::NINTH, update(0, 2, &many)), Ok(()));
    }

    #[test]
    fn full_elections_still_give_each_member_its_guaranteed_campaigns() {
        let mut elections = Elections::default();
        let names: Vec<String> = (0..CAMPAIGNS_PER_MEMBER_MAX).map(|number| format!("e{number}")).collect();
        let most: Vec<(u64, &str)> = (0..).zip(names.iter().map(String::as_str)).collect();
        let mut apply = |update| elections.update(10, Version::LATEST, &update, &[]).map_err(|it| it.reason);
        (1..=ALL_CAMPAIGNS_MAX / most.len()).for_each(|from| apply(update(from as u16, 1, &most)).unwrap());
        assert_eq!(apply(update(0, 1, &most[..=GUARANTEED_CANDIDATES])), Err(RejectReason::Limit));
        assert_eq!(apply(update(0, 1, &most[..GUARANTEED_CANDIDATES])), Ok(()));
        assert_eq!(apply(update(1, 2, &most[1..])), Ok(()), "a member can always resign");
    }

    #[test]
    fn check_detects_campaign_of_a_removed_member() {
        let mut elections = Elections::default();
        elections.update(10, Version::LATEST, &update(1, 1, &[(1, "a")]), &[]).unwrap();
        assert_eq!(elections.check(|_| true), Ok(()));
        assert!(elections.check(|_| false).unwrap_err().contains("still has campaigns"));
    }
}
