//! The scope of each member, and what the members of a token hold.
//!
//! A member's scope is that of the token that its process presented. Neither it nor the rules here come from the
//! registry or from the methods of [`Scope`], so a fault in those cannot hide itself.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use coterie_common::wire::message::SessionMessage;
use coterie_common::{
    Address, Advertisement, Amounts, Member, Pattern, Quota, Rejection, RunId, Scope, ServiceInstance,
    Timestamp, TokenId,
};
use coterie_peer::core::Peer;
use coterie_seed::core::Registry;

use super::observed::Observed;

/// Returns whether a token's scope or quota caused `rejection`.
pub(crate) fn is_by_token(rejection: &Rejection) -> bool {
    ["the token does not allow", "the token fixes", "the token's quota"]
        .iter()
        .any(|words| rejection.detail.contains(words))
}

fn matches(pattern: &Pattern, text: &str) -> bool {
    match pattern.as_str().split_once('*') {
        Some((prefix, _)) => text.starts_with(prefix),
        None => text == pattern.as_str(),
    }
}

/// Returns whether one of `patterns` matches `name`.
pub(crate) fn is_listed(patterns: &[Pattern], name: &str) -> bool {
    patterns.iter().any(|pattern| matches(pattern, name))
}

/// Returns whether the member at `own` may register `instance`. The simulated scopes list only IPv4 networks.
pub(crate) fn allows_instance(scope: &Scope, own: IpAddr, instance: &ServiceInstance) -> bool {
    let covers = |rule: &str, address: &str| {
        let (network, bits) = rule.split_once('/')?;
        let prefix =
            |ip: &str| Some(ip.parse::<Ipv4Addr>().ok()?.to_bits() >> (32 - bits.parse::<u32>().ok()?));
        Some(prefix(network)? == prefix(address)?)
    };
    let is_allowed = |address: &str| {
        address == own.to_string() || scope.addresses.iter().any(|rule| covers(rule, address) == Some(true))
    };
    is_listed(&scope.services, &instance.service) && instance.address.as_deref().is_none_or(is_allowed)
}

/// What one member holds, as far as a node knows.
pub(crate) struct Holdings<'a> {
    member: &'a Member,
    advertisement: Option<&'a Advertisement>,
    instances: &'a [Arc<ServiceInstance>],
    elections: Vec<&'a str>,
    /// The group of each candidacy, with its number of shards.
    candidacies: Vec<(String, u32)>,
}

impl<'a> Holdings<'a> {
    pub(crate) fn in_registry(registry: &'a Registry, member: &'a Member) -> Self {
        let queues = registry.campaigns().iter();
        let elections = queues.filter(|(_, queue)| queue.iter().any(|it| it.member == member.id));
        let mut candidacies = Vec::new();
        for group in registry.records().shard_groups().summaries(Timestamp::default()) {
            let own = group.candidates.iter().filter(|it| it.id.member == member.id);
            candidacies.extend(own.map(|_| (group.name.clone(), group.shards)));
        }
        Holdings {
            member,
            advertisement: registry.services_of(member.id).map(|(_, update)| &update.advertisement),
            instances: registry.registered_by(member.id),
            elections: elections.map(|(name, _)| name.as_str()).collect(),
            candidacies,
        }
    }

    /// A peer knows only the leaders of elections. `shard_watchers` compares its shard groups with the log.
    pub(crate) fn at_peer(core: &'a Peer, member: &'a Member) -> Self {
        let led = core.leaders().elections.iter().filter(|(_, leader)| leader.member == member.id);
        Holdings {
            member,
            advertisement: core.catalog().and_then(|catalog| catalog.advertised_by(member.id)),
            instances: core.catalog().map_or(&[], |catalog| catalog.registered_by(member.id)),
            elections: led.map(|(name, _)| name.as_str()).collect(),
            candidacies: Vec::new(),
        }
    }

    fn services(&self) -> impl Iterator<Item = &String> {
        self.advertisement.into_iter().flat_map(|it| it.services.keys())
    }

    /// Describes an item that `scope` does not allow.
    fn find_forbidden(&self, scope: &Scope) -> Option<String> {
        let (tags, own) = (&self.member.tags, self.member.id.address.ip());
        let is_allowed = |(key, value): (&String, &String)| {
            scope.fixed_tags.contains_key(key)
                || scope.allowed_tags.iter().any(|it| matches(&it.0, key) && matches(&it.1, value))
        };
        let has_fixed = scope.fixed_tags.iter().all(|(key, value)| tags.get(key) == Some(value));
        let tags = (!has_fixed || !tags.iter().all(is_allowed)).then(|| format!("the tags {tags:?}"));
        let service = self.services().find(|name| !is_listed(&scope.services, name));
        let instance = self.instances.iter().find(|it| !allows_instance(scope, own, it));
        let election = self.elections.iter().find(|name| !is_listed(&scope.elections, name));
        let group = self.candidacies.iter().find(|(name, _)| !is_listed(&scope.shard_groups, name));
        tags.or_else(|| service.map(|name| format!("the service {name}")))
            .or_else(|| instance.map(|instance| format!("{instance:?}")))
            .or_else(|| election.map(|name| format!("a campaign in {name}")))
            .or_else(|| group.map(|(name, _)| format!("a candidacy in {name}")))
    }
}

/// Returns what `team` holds of each quota.
fn usage(team: &[Holdings<'_>]) -> Amounts {
    let elections: BTreeSet<_> = team.iter().flat_map(|it| &it.elections).collect();
    let groups: BTreeSet<_> = team.iter().flat_map(|it| &it.candidacies).collect();
    let mut usage = Amounts::default();
    usage[Quota::Members] = team.len();
    usage[Quota::Elections] = elections.len();
    usage[Quota::ShardGroups] = groups.len();
    usage[Quota::Shards] = groups.iter().map(|(_, shards)| *shards as usize).sum();
    for holdings in team {
        usage[Quota::TagBytes] += coterie_common::tag_bytes(&holdings.member.tags);
        usage[Quota::Instances] += holdings.services().count() + holdings.instances.len();
        usage[Quota::InstanceBytes] += holdings.instances.iter().map(|it| it.size()).sum::<usize>();
        usage[Quota::Candidacies] += holdings.candidacies.len();
    }
    usage
}

/// A record of the scoped tokens that peers have presented, for the invariants that need it.
#[derive(Debug, Default)]
pub(crate) struct ScopedMembers {
    tokens: BTreeMap<(Address, RunId), TokenId>,
    scopes: BTreeMap<TokenId, Arc<Scope>>,
}

impl ScopedMembers {
    /// Records an observation if it is a registration with a scoped token.
    pub(crate) fn observe(&mut self, observed: &Observed<'_>) {
        if let Observed::Requested { request: SessionMessage::Register(joiner), .. } = observed
            && let Some((token, scope)) = joiner.token.as_ref().zip(joiner.scope())
        {
            self.tokens.insert((joiner.address, joiner.run_id), token.id());
            self.scopes.insert(token.id(), Arc::clone(scope));
        }
    }

    fn token_of(&self, member: &Member) -> Option<TokenId> {
        self.tokens.get(&(member.id.address, member.life)).copied()
    }

    /// Returns the scope of the peer at `address`. A peer keeps its team for the whole run.
    pub(crate) fn scope_at(&self, address: Address) -> Option<&Scope> {
        let (_, token) = self.tokens.iter().find(|((other, _), _)| *other == address)?;
        self.scopes.get(token).map(AsRef::as_ref)
    }

    /// Returns the scope of the member at `address`, and what the members of its token hold in `registry`.
    pub(crate) fn bounds_at(&self, registry: &Registry, address: Address) -> Option<(&Scope, Amounts)> {
        let token = self.token_of(registry.at(address)?)?;
        let team = registry.members().filter(|member| self.token_of(member) == Some(token));
        let team: Vec<_> = team.map(|member| Holdings::in_registry(registry, member)).collect();
        Some((self.scopes.get(&token)?, usage(&team)))
    }

    /// Describes how one of `members` exceeds its scope, or a token one of its quotas.
    pub(crate) fn find_excess<'a>(
        &self,
        members: impl Iterator<Item = &'a Arc<Member>>,
        holdings_of: impl Fn(&'a Member) -> Holdings<'a>,
    ) -> Option<String> {
        if self.scopes.is_empty() {
            return None;
        }
        let mut teams = BTreeMap::<TokenId, Vec<Holdings<'a>>>::new();
        for (token, member) in members.filter_map(|member| Some((self.token_of(member)?, member))) {
            teams.entry(token).or_default().push(holdings_of(member));
        }
        teams.iter().find_map(|(token, team)| {
            let (scope, usage) = (self.scopes.get(token)?, usage(team));
            let forbidden = team.iter().find_map(|it| Some((it.member.id, it.find_forbidden(scope)?)));
            if let Some((member, item)) = forbidden {
                return Some(format!("{member} has {item}, beyond its scope"));
            }
            let quota = Quota::ALL.into_iter().find(|quota| usage[*quota] > scope.quotas[*quota])?;
            let (name, limit) = (quota.name(), scope.quotas[quota]);
            Some(format!("token {token} holds {}, beyond its quota {name}={limit}", usage[quota]))
        })
    }
}
