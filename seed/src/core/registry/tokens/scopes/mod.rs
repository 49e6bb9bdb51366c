//! Enforces the scope and the quotas of each member's token.
//!
//! A join or a tag update beyond the scope is rejected as a whole. Of any other update, only the offending items are
//! refused, so that a member can always report a failure, resign or release a shard.
//!
//! The registry stores little about a refusal, because a member could otherwise fill it with long texts. The seed that
//! answers the member builds the reason from the update and the scope.

use std::collections::BTreeSet;
use std::sync::Arc;

use coterie_common::state::record::{Record, RecordUpdate, Refusals};
use coterie_common::wire::message::Joiner;
use coterie_common::{
    Address, Amounts, CampaignUpdate, Member, MemberId, Quota, RejectReason, Rejection, Scope, ServiceUpdate,
    Tags, tag_bytes,
};

use super::known_tokens::Bounds;
use crate::core::registry::Registry;

impl Registry {
    /// Returns the scope of a current member, if it has one.
    pub fn scope_of(&self, member: MemberId) -> Option<&Arc<Scope>> {
        self.member(member).and(self.known_tokens.bounds(member.address)).map(|bounds| bounds.scope)
    }

    // ---- joins ----

    /// Checks that this cluster can admit a member with the joiner's kind of token.
    pub fn check_restriction(&self, joiner: &Joiner) -> Result<(), Rejection> {
        let Some(restriction) = joiner.token.as_ref().and_then(|token| token.restriction.as_ref()) else {
            return Ok(());
        };
        restriction.check().map_err(|detail| Rejection::new(RejectReason::BadRequest, detail))?;
        if restriction.scope().is_none() {
            let kind = if restriction.operator().is_some() { "an operator's" } else { "read-only" };
            let detail =
                format!("the token is {kind}, so it cannot join; create a join token with `coterie token`");
            Err(Rejection::new(RejectReason::NotAllowed, detail))
        } else if !self.is_secure() {
            Err(Rejection::new(RejectReason::NotAllowed, "a scoped token needs a secure cluster"))
        } else {
            Ok(())
        }
    }

    /// Checks that the joiner's tags are within its scope, and that it fits within the quotas.
    pub fn check_scope(&self, joiner: &Joiner) -> Result<(), Rejection> {
        let Some(token) = joiner.token.as_deref() else { return Ok(()) };
        let id = token.id();
        let known = self.known_tokens.get(id);
        // A known ID readmits an address without a check of the signature.
        if known.is_some_and(|known| known.restriction != token.restriction) {
            return Err(Rejection::new(RejectReason::NotAllowed, "the token differs from the recorded one"));
        }
        let Some(scope) = token.scope() else { return Ok(()) };
        let tags = joiner.member_tags();
        scope.check_tags(&tags)?;
        let usage = known.map_or_default(|known| known.usage);
        let has_same_token = self.known_tokens.members().get(&joiner.address) == Some(&id);
        let replaced = self.at(joiner.address).filter(|_| has_same_token);
        let freed = replaced.map_or(0, |member| tag_bytes(&member.tags));
        scope.check_quota(
            Quota::Members,
            usage[Quota::Members] + usize::from(replaced.is_none()),
            "another member",
        )?;
        scope.check_quota(Quota::TagBytes, usage[Quota::TagBytes] - freed + tag_bytes(&tags), "the tags")?;
        self.known_tokens.check_capacity(id, token)
    }

    // ---- usage ----

    /// Returns what the member at `address` holds of the quotas that are sums over members.
    pub(in crate::core::registry) fn holdings_at(&self, address: Address) -> Option<Amounts> {
        let member = self.at(address)?;
        let advertised = self.services_of(member.id).map_or(0, |(_, it)| it.advertisement.services.len());
        let (registered, bytes) = self.records.instances().usage_of(member.id);
        let mut holdings = Amounts::default();
        holdings[Quota::TagBytes] = tag_bytes(&member.tags);
        holdings[Quota::Instances] = advertised + registered;
        holdings[Quota::InstanceBytes] = bytes;
        holdings[Quota::Candidacies] = self.records.shard_groups().candidacies_of(member.id);
        Some(holdings)
    }

    /// Returns the holdings of the member at `address`, if they count against a quota.
    fn scoped_holdings_at(&self, address: Address) -> Option<Amounts> {
        self.known_tokens.bounds(address).and_then(|_| self.holdings_at(address))
    }

    /// Runs `change`, and charges the changed holdings of the members at `addresses` to their tokens.
    pub(in crate::core::registry) fn charging<T>(
        &mut self,
        addresses: impl IntoIterator<Item = Address>,
        change: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let holdings = |address| Some((address, self.scoped_holdings_at(address)?));
        let before: Vec<(Address, Amounts)> = addresses.into_iter().filter_map(holdings).collect();
        let result = change(self);
        for (address, old) in before {
            let new = self.holdings_at(address).unwrap_or_default();
            self.known_tokens.replace_holdings(address, &old, &new);
        }
        result
    }

    /// Frees what the member at `address` holds of its token's quotas. It must precede the removal of its records.
    pub(in crate::core::registry) fn release_quotas(&mut self, address: Address) {
        let holdings = self.scoped_holdings_at(address).unwrap_or_default();
        self.known_tokens.remove_member(address, &holdings);
    }

    /// Returns what the members within `bounds` hold of every quota.
    pub(in crate::core::registry) fn usage(&self, bounds: Bounds<'_>) -> Amounts {
        let mut usage = *bounds.usage;
        usage[Quota::Elections] = self.elections_within(bounds).count();
        (usage[Quota::ShardGroups], usage[Quota::Shards]) = self.records.shard_groups().usage(bounds);
        usage
    }

    /// Returns the elections in which a member within `bounds` campaigns.
    fn elections_within(&self, bounds: Bounds<'_>) -> impl Iterator<Item = &String> {
        let queues = self.elections.queues().iter();
        queues
            .filter(move |(_, queue)| queue.iter().any(|it| bounds.includes(it.member.address)))
            .map(|(name, _)| name)
    }

    // ---- updates ----

    /// Checks that `member` may replace its tags with `tags`.
    pub(in crate::core::registry) fn check_tag_update(
        &self,
        member: &Member,
        tags: &Tags,
    ) -> Result<(), Rejection> {
        let Some(Bounds { scope, usage, .. }) = self.known_tokens.bounds(member.id.address) else {
            return Ok(());
        };
        scope.check_tags(tags)?;
        let total = usage[Quota::TagBytes] - tag_bytes(&member.tags) + tag_bytes(tags);
        scope.check_quota(Quota::TagBytes, total, "the tags")
    }

    /// Applies the campaigns of `update` that its member's token allows, and records the others.
    pub(in crate::core::registry) fn update_campaigns(
        &mut self,
        index: u64,
        update: &CampaignUpdate,
        failed: &[u64],
    ) -> Result<(), Rejection> {
        let address = update.member.address;
        let is_new = update.is_valid() && self.campaign_sequence(update.member) < Some(update.sequence);
        let bounds = self.known_tokens.bounds(address).filter(|_| is_new);
        let Some(refused) = bounds.map(|bounds| self.campaigns_beyond(bounds, update)) else {
            return self.elections.update(index, self.version, update, failed);
        };
        if refused.is_empty() {
            self.elections.update(index, self.version, update, failed)?;
            self.known_tokens.refused_campaigns.remove(&address);
        } else {
            let mut allowed = update.clone();
            allowed.campaigns.retain(|number, _| !refused.contains(number));
            self.elections.update(index, self.version, &allowed, failed)?;
            self.known_tokens.refused_campaigns.insert(address, refused);
        }
        Ok(())
    }

    /// Returns the numbers of the campaigns that exceed the scope or the quota.
    fn campaigns_beyond(&self, bounds: Bounds<'_>, update: &CampaignUpdate) -> BTreeSet<u64> {
        let queues = self.elections.queues();
        let is_held = |name: &String| {
            queues.get(name).into_iter().flatten().any(|it| bounds.includes(it.member.address))
        };
        // An election stays held if the update keeps it, or if another member of the token campaigns in it.
        let stays_held = |name: &&String| {
            let is_other = |member: MemberId| member != update.member && bounds.includes(member.address);
            update.campaigns.values().any(|listed| listed == *name)
                || queues[*name].iter().any(|it| is_other(it.member))
        };
        // Counting visits every campaign, so it waits until an update names a further election.
        let mut held: Option<BTreeSet<&String>> = None;
        let mut refused = BTreeSet::new();
        for (number, name) in &update.campaigns {
            if bounds.scope.check_election(name).is_err() {
                refused.insert(*number);
            } else if !is_held(name) {
                let held =
                    held.get_or_insert_with(|| self.elections_within(bounds).filter(stays_held).collect());
                if held.len() < bounds.scope.quotas[Quota::Elections] {
                    held.insert(name);
                } else if !held.contains(name) {
                    refused.insert(*number);
                }
            }
        }
        refused
    }

    /// Removes the services that the member's token does not allow from `update`. Those that it has already stay.
    pub(in crate::core::registry) fn drop_refused_services(&self, update: &mut ServiceUpdate) {
        let Some(bounds) = self.known_tokens.bounds(update.member.address) else { return };
        let old = self.services_of(update.member).map(|(_, old)| &old.advertisement.services);
        let services = &mut update.advertisement.services;
        let withdrawn = old.into_iter().flatten().filter(|(name, _)| !services.contains_key(*name)).count();
        let mut remaining = bounds.remaining(Quota::Instances).min(self.remaining_instances()) + withdrawn;
        services.retain(|name, _| {
            if old.is_some_and(|old| old.contains_key(name)) {
                return true;
            }
            let is_admitted = remaining > 0 && bounds.scope.check_service(name).is_ok();
            remaining -= usize::from(is_admitted);
            is_admitted
        });
    }

    fn remaining_instances(&self) -> usize {
        self.limits().instances.saturating_sub(self.services.count() + self.records.instances().count())
    }

    // ---- refusals ----

    /// Returns the campaigns of a committed `update` that its member's token does not allow.
    pub fn refused_campaigns(&self, update: &CampaignUpdate) -> Refusals {
        let numbers = self.known_tokens.refused_campaigns.get(&update.member.address);
        let Some((scope, numbers)) = self.scope_of(update.member).zip(numbers) else {
            return Refusals::new();
        };
        let reason = |name: &String| {
            let exceeded =
                || Quota::Elections.exceeded(&format!("election {name}"), scope.quotas[Quota::Elections]);
            scope.check_election(name).err().unwrap_or_else(exceeded)
        };
        let refused = update.campaigns.iter().filter(|(number, _)| numbers.contains(number));
        refused.map(|(number, name)| (*number, reason(name))).collect()
    }

    /// Returns the services of `update` that the catalog lacks, if that is its member's last applied update.
    pub fn refused_services(&self, update: &ServiceUpdate) -> Vec<(String, Rejection)> {
        let applied =
            self.services_of(update.member).filter(|(_, applied)| applied.sequence == update.sequence);
        let Some((scope, (_, applied))) = self.scope_of(update.member).zip(applied) else {
            return Vec::new();
        };
        let reason = |name: &String| match scope.check_service(name) {
            Err(rejection) => rejection,
            Ok(()) if self.remaining_instances() == 0 => self.limits().too_many_instances(),
            Ok(()) => Quota::Instances.exceeded(&format!("service {name}"), scope.quotas[Quota::Instances]),
        };
        let names = update.advertisement.services.keys();
        let refused = names.filter(|name| !applied.advertisement.services.contains_key(*name));
        refused.map(|name| (name.clone(), reason(name))).collect()
    }

    /// Returns the refused items of the record of the member and the kind of `update`.
    pub fn refusals(&self, update: &RecordUpdate) -> Refusals {
        let scope = self.scope_of(update.member).map(AsRef::as_ref);
        match &update.record {
            Record::ShardGroups(_) | Record::FailingShardGroups(_) => {
                let candidacies = update.record.candidacies();
                let mut refused = self.records.shard_groups().refusals(update.member, candidacies, scope);
                // A later update may be applied already. Only its own answer can explain the candidacies that it adds.
                refused.retain(|(number, _)| candidacies.iter().any(|it| it.number == *number));
                refused
            }
            Record::PauseTolerance(_) => Refusals::new(),
            Record::InstanceChanges(changes) => {
                self.records.instances().refusals(update.member, &changes.changed, scope, self.limits())
            }
            Record::Instances(instances) => {
                self.records.instances().refusals(update.member, instances, scope, self.limits())
            }
        }
    }

    /// Checks that no member holds anything beyond its scope, and that no token exceeds a quota.
    pub(in crate::core::registry) fn check_scopes(&self) -> Result<(), String> {
        self.known_tokens.check(|address| self.holdings_at(address))?;
        let describe =
            |member: MemberId| move |rejection: Rejection| format!("{member}: {}", rejection.detail);
        for member in self.known_tokens.members().keys().filter_map(|address| self.at(*address)) {
            self.scope_of(member.id)
                .map_or(Ok(()), |scope| self.check_member(member, scope))
                .map_err(describe(member.id))?;
        }
        for (name, queue) in self.elections.queues() {
            for member in queue.iter().map(|campaign| campaign.member) {
                self.scope_of(member)
                    .map_or(Ok(()), |scope| scope.check_election(name))
                    .map_err(describe(member))?;
            }
        }
        for (id, bounds) in
            self.known_tokens.ids().filter_map(|id| Some((id, self.known_tokens.bounds_of(id)?)))
        {
            let usage = self.usage(bounds);
            if let Some(quota) =
                Quota::ALL.into_iter().find(|quota| usage[*quota] > bounds.scope.quotas[*quota])
            {
                return Err(format!("token {id} exceeds its quota {}", quota.name()));
            }
        }
        Ok(())
    }

    fn check_member(&self, member: &Member, scope: &Scope) -> Result<(), Rejection> {
        let id = member.id;
        scope.check_tags(&member.tags)?;
        let mut advertised =
            self.services_of(id).into_iter().flat_map(|(_, it)| it.advertisement.services.keys());
        advertised.try_for_each(|name| scope.check_service(name))?;
        self.registered_by(id).iter().try_for_each(|it| scope.check_instance(id.address.ip(), it))?;
        self.records.shard_groups().groups_of(id).try_for_each(|name| scope.check_shard_group(name))
    }
}

#[cfg(test)]
mod tests;
