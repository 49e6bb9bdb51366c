//! The registry's record of each token that has admitted a member, from the fifth cluster version on.
//!
//! A member keeps the scope of the token that admitted it for as long as it is a member. The record of a token with
//! members is therefore never evicted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coterie_common::base::limits::{ALL_SCOPE_BYTES_MAX, IDLE_TOKENS_KEPT};
use coterie_common::{
    Address, Amounts, PublicKey, Quota, RejectReason, Rejection, Restriction, Scope, Token, TokenId,
};
use serde::{Deserialize, Serialize};

/// The tokens, and the members that they have admitted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct KnownTokens {
    tokens: BTreeMap<TokenId, KnownToken>,
    /// The token of each current member that joined with one.
    members: BTreeMap<Address, TokenId>,
    /// The tokens without a member, ordered by expiry.
    idle: BTreeSet<TokenId>,
    /// The size of the restrictions of the other tokens, in bytes.
    scope_bytes: usize,
    /// The numbers of the campaigns that each member's last update had beyond its scope or quota. No set is empty.
    pub(crate) refused_campaigns: BTreeMap<Address, BTreeSet<u64>>,
}

/// A token without its signature.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct KnownToken {
    pub(crate) signer: PublicKey,
    pub(crate) uses: u32,
    pub(crate) restriction: Option<Arc<Restriction>>,
    /// The number of members. For a scoped token, also the sum of their holdings.
    pub(crate) usage: Amounts,
}

impl KnownToken {
    pub(crate) fn scope(&self) -> Option<&Arc<Scope>> {
        self.restriction.as_ref()?.scope()
    }

    fn size(&self) -> usize {
        self.restriction.as_deref().map_or(0, Restriction::size)
    }
}

/// The scope of one member, and what the members of its token hold.
#[derive(Clone, Copy)]
pub(crate) struct Bounds<'a> {
    pub(crate) scope: &'a Arc<Scope>,
    pub(crate) usage: &'a Amounts,
    token: TokenId,
    members: &'a BTreeMap<Address, TokenId>,
}

impl Bounds<'_> {
    /// Returns whether the member at `address` has the same token.
    pub(crate) fn includes(&self, address: Address) -> bool {
        self.members.get(&address) == Some(&self.token)
    }

    /// Returns how much of `quota` the members do not hold.
    pub(crate) fn remaining(&self, quota: Quota) -> usize {
        self.scope.quotas[quota].saturating_sub(self.usage[quota])
    }
}

impl KnownTokens {
    /// The name of the snapshot's section.
    pub(crate) const SECTION: &str = "tokens";

    pub(crate) fn get(&self, token: TokenId) -> Option<&KnownToken> {
        self.tokens.get(&token)
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = TokenId> {
        self.tokens.keys().copied()
    }

    /// Returns the token of each member that has a record.
    pub(crate) fn members(&self) -> &BTreeMap<Address, TokenId> {
        &self.members
    }

    pub(crate) fn has_scoped_members(&self) -> bool {
        self.scope_bytes > 0
    }

    /// Returns the bounds of the member at `address`, if it has a scope.
    pub(crate) fn bounds(&self, address: Address) -> Option<Bounds<'_>> {
        self.bounds_of(*self.members.get(&address)?)
    }

    /// Returns the bounds of the members of `token`, if it has a scope.
    pub(crate) fn bounds_of(&self, token: TokenId) -> Option<Bounds<'_>> {
        let known = self.tokens.get(&token)?;
        Some(Bounds { scope: known.scope()?, usage: &known.usage, token, members: &self.members })
    }

    /// Checks that the registry can hold the scope of `token`.
    pub(crate) fn check_capacity(&self, id: TokenId, token: &Token) -> Result<(), Rejection> {
        let has_members = self.tokens.contains_key(&id) && !self.idle.contains(&id);
        let size = token.restriction.as_deref().map_or(0, Restriction::size);
        if has_members || self.scope_bytes + size <= ALL_SCOPE_BYTES_MAX {
            return Ok(());
        }
        let detail = format!(
            "the scopes of all tokens in use would exceed the limit of {ALL_SCOPE_BYTES_MAX} bytes; let the members \
             of a team share one token"
        );
        Err(Rejection::new(RejectReason::Limit, detail))
    }

    /// Records that `token` has admitted a member that has `holdings`, at `address`, which has no other member.
    pub(crate) fn add_member(&mut self, token: &Token, address: Address, holdings: &Amounts) {
        let id = token.id();
        let known = self.tokens.entry(id).or_insert_with(|| KnownToken {
            signer: token.seed,
            uses: token.uses,
            restriction: token.restriction.clone(),
            usage: Amounts::default(),
        });
        if known.usage[Quota::Members] == 0 {
            self.idle.remove(&id);
            self.scope_bytes += known.size();
        }
        known.usage[Quota::Members] += 1;
        self.members.insert(address, id);
        self.replace_holdings(address, &Amounts::default(), holdings);
    }

    /// Forgets the member at `address`, which has `holdings`.
    pub(crate) fn remove_member(&mut self, address: Address, holdings: &Amounts) {
        self.replace_holdings(address, holdings, &Amounts::default());
        self.refused_campaigns.remove(&address);
        let Some(id) = self.members.remove(&address) else { return };
        let Some(known) = self.tokens.get_mut(&id) else { return };
        known.usage[Quota::Members] -= 1;
        if known.usage[Quota::Members] == 0 {
            self.scope_bytes -= known.size();
            self.idle.insert(id);
        }
        if self.idle.len() > IDLE_TOKENS_KEPT
            && let Some(evicted) = self.idle.pop_first()
        {
            self.tokens.remove(&evicted);
        }
    }

    /// Records a change of what the member at `address` holds. It does nothing for a member without a scope.
    pub(crate) fn replace_holdings(&mut self, address: Address, old: &Amounts, new: &Amounts) {
        let known = self.members.get(&address).and_then(|id| self.tokens.get_mut(id));
        if let Some(known) = known.filter(|known| known.scope().is_some()) {
            known.usage.replace(old, new);
        }
    }

    /// Checks the totals. `holdings_of` returns `None` for an address without a member.
    pub(crate) fn check(&self, holdings_of: impl Fn(Address) -> Option<Amounts>) -> Result<(), String> {
        let mut actual: BTreeMap<TokenId, Amounts> = self.ids().map(|id| (id, Amounts::default())).collect();
        for (address, id) in &self.members {
            let (Some(holdings), Some(usage)) = (holdings_of(*address), actual.get_mut(id)) else {
                return Err(format!(
                    "{address} is recorded with token {id}, but the member or the token is missing"
                ));
            };
            usage[Quota::Members] += 1;
            if self.bounds_of(*id).is_some() {
                usage.replace(&Amounts::default(), &holdings);
            }
        }
        let is_idle = |known: &KnownToken| known.usage[Quota::Members] == 0;
        let is_wrong = |(id, known): &(&TokenId, &KnownToken)| {
            actual.get(id) != Some(&known.usage) || is_idle(known) != self.idle.contains(id)
        };
        let scope_bytes: usize =
            self.tokens.values().filter(|known| !is_idle(known)).map(KnownToken::size).sum();
        if let Some((id, _)) = self.tokens.iter().find(is_wrong) {
            Err(format!("wrong usage of token {id}"))
        } else if scope_bytes != self.scope_bytes || self.idle.len() > IDLE_TOKENS_KEPT {
            Err("wrong totals of the known tokens".to_owned())
        } else if self.refused_campaigns.keys().any(|address| self.bounds(*address).is_none()) {
            Err("a member without a scope has refused campaigns".to_owned())
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::Rights;

    use super::*;
    use crate::core::registry::test_cluster::Cluster;

    #[test]
    fn token_with_a_known_id_cannot_drop_the_scope() {
        let mut cluster = Cluster::new();
        let restriction = Restriction { name: None, rights: Rights::Scoped(Arc::default()) };
        let scoped = cluster.token(1, 1).restricted(&cluster.keys[0], restriction);
        cluster.join(1, &scoped).unwrap();
        let unrestricted = cluster.token(2, 1);
        let joiner = cluster.joiner(1, &unrestricted);
        assert_eq!(cluster.registry.check_scope(&joiner), Ok(()));

        // The copy stands for a collision of the two IDs.
        let tokens = &mut cluster.registry.known_tokens.tokens;
        tokens.insert(unrestricted.id(), tokens[&scoped.id()].clone());
        assert_eq!(cluster.registry.check_scope(&joiner).unwrap_err().reason, RejectReason::NotAllowed);
    }
}
