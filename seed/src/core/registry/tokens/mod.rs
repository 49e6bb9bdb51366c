//! The rules for join tokens. They combine the records in `admissions`, `reusable`, `bars`,
//! `known_tokens`, `renewed_tokens` and `records`.
//!
//! The checks that take a time depend on one seed's clock, so each seed runs them when it votes or answers a client.

pub(super) mod admissions;
pub(super) mod bars;
pub(super) mod known_tokens;
pub(super) mod operators;
pub(super) mod records;
mod renewals;
pub(super) mod renewed_tokens;
pub(super) mod reusable;
pub(super) mod revocations;
mod scopes;

use std::collections::BTreeMap;

use coterie_common::wire::message::{Credentials, Joiner};
use coterie_common::{
    Address, PublicKey, RejectReason, Rejection, Timestamp, Token, TokenId, TokenRenewals, TokenSummary,
};

use super::Registry;
use super::replay::Rule;

const WITHDRAWN: &str = "the token was revoked for this address; create a new one with `coterie token`";

fn reject(detail: impl Into<String>) -> Result<(), Rejection> {
    Err(Rejection::new(RejectReason::NotAllowed, detail))
}

impl Registry {
    /// Checks that a seed signed `token`, and that it is neither expired nor revoked at time `now`.
    pub fn check_valid(&self, token: &Token, now: Timestamp) -> Result<(), Rejection> {
        if self.seeds.is_empty() {
            return reject("this seed is in no running cluster yet, so it cannot check the token");
        }
        if !self.accepts_signer_of(token) || !token.has_valid_signature() {
            return reject("the token was not signed by a seed of this cluster");
        }
        if token.until < now {
            return Err(token.expiry_rejection());
        }
        if self.admissions.is_revoked(token.id()) { reject(admissions::REVOKED) } else { Ok(()) }
    }

    /// Returns whether `token` names the key of a seed, or was kept when its signer was removed.
    fn accepts_signer_of(&self, token: &Token) -> bool {
        self.seeds.values().any(|record| record.key == Some(token.seed))
            || self.recorded_tokens.kept(token.id()) == Some(&token.record())
    }

    /// Checks that the joiner's token admits it at time `now`.
    pub fn check_token(&self, joiner: &Joiner, now: Timestamp) -> Result<(), Rejection> {
        let Some(token) = joiner.token.as_deref() else {
            return reject("this cluster is secure and requires a token; create one with `coterie token`");
        };
        if self.readmits(token.id(), joiner.address) {
            return self.renewed_tokens.check_unchanged(token);
        }
        if self.bars.is_withdrawn(token.id(), joiner.address) {
            return reject(WITHDRAWN);
        }
        self.check_valid(token, now)?;
        self.check_uses(token, joiner.address)
    }

    /// Checks that no revocation bars `address` at time `now`.
    pub fn check_bar(&self, address: Address, now: Timestamp) -> Result<(), Rejection> {
        match self.bars.end_for(address).filter(|until| now < *until) {
            Some(until) => reject(format!(
                "a member at this address was revoked, so it is barred until {until}; wait, or use another address"
            )),
            None => Ok(()),
        }
    }

    /// Checks that a client that has proved `key` and presents `pass` may send requests. It must be a member, or have a
    /// valid token.
    pub fn check_access(&self, key: PublicKey, pass: &Credentials, now: Timestamp) -> Result<(), Rejection> {
        match &pass.token {
            _ if self.is_member_key(key, pass) => Ok(()),
            Some(token) => self.check_valid(token, now),
            None => reject("the client is not a member and has no token"),
        }
    }

    /// Returns the address that `pass` names, if its token readmits that address even after an expiry.
    ///
    /// The client has not proved the address, so this allows only the requests of a rejoin.
    pub fn readmitted_address(&self, pass: &Credentials) -> Option<Address> {
        let token = pass.token.as_ref().filter(|token| token.can_join())?.id();
        pass.member.filter(|address| self.readmits(token, *address) && !self.admissions.is_revoked(token))
    }

    /// Returns whether `key` belongs to the member that `pass` names.
    pub fn is_member_key(&self, key: PublicKey, pass: &Credentials) -> bool {
        pass.member
            .is_some_and(|address| self.at(address).is_some_and(|member| member.life == key.run_id(address)))
    }

    /// Returns the keys whose tokens are valid.
    pub fn seed_keys(&self) -> Vec<PublicKey> {
        self.seeds.values().filter_map(|record| record.key).collect()
    }

    /// Returns whether any member has a scope.
    pub fn has_scoped_members(&self) -> bool {
        self.known_tokens.has_scoped_members()
    }

    /// Returns how many tokens the registry records as used or revoked, and how many of them are revoked.
    pub fn token_counts(&self) -> (usize, usize) {
        let mut tokens = self.reusable_tokens.tokens();
        tokens.extend(self.admissions.tokens().chain(self.renewed_tokens.ids()));
        (tokens.len(), tokens.iter().filter(|token| self.admissions.is_revoked(**token)).count())
    }

    /// Returns the tokens that have admitted a member, readmit one, have a record or are revoked, ordered by expiry.
    pub fn tokens(&self) -> Vec<TokenSummary> {
        let mut ids = self.reusable_tokens.tokens();
        ids.extend(self.admissions.tokens().chain(self.known_tokens.ids()).chain(self.renewed_tokens.ids()));
        ids.extend(self.recorded_tokens.ids());
        // An address may have had several tokens. Later entries name the current one, and overwrite the earlier ones.
        let counted = self.admissions.addresses().filter(|(address, _)| self.at(*address).is_some());
        let recorded = self.reusable_tokens.members().iter().chain(self.known_tokens.members());
        let mut token_of = BTreeMap::new();
        token_of.extend(counted.chain(recorded.map(|(address, token)| (*address, *token))));
        let mut renewals = BTreeMap::<TokenId, TokenRenewals>::new();
        let revoked = self.recorded_tokens.revoked_renewals.iter().map(|(address, token)| (*address, *token));
        for (address, token) in self.renewed_tokens.members().chain(revoked) {
            renewals.entry(token).or_default().incoming.push(address);
            if let Some(admitting) = token_of.get(&address) {
                renewals.entry(*admitting).or_default().outgoing += 1;
            }
        }
        let mut members = BTreeMap::<TokenId, Vec<Address>>::new();
        token_of.into_iter().for_each(|(address, token)| members.entry(token).or_default().push(address));
        let summary = |id| {
            let known = self.known_tokens.get(id).map(|it| (it.signer, it.uses, &it.restriction));
            let known = known.or(self.renewed_tokens.get(id).map(|it| (it.signer, it.uses, &it.restriction)));
            let known =
                known.or(self.recorded_tokens.get(id).map(|it| (it.signer, it.uses, &it.restriction)));
            let is_counted = known.is_some_and(|(_, uses, _)| uses != Token::REUSABLE);
            TokenSummary {
                id,
                signer: known.map(|(signer, ..)| signer),
                uses: known.map(|(_, uses, _)| uses),
                used: self.admissions.used(id) + if is_counted { self.renewed_tokens.used(id) } else { 0 },
                restriction: known.and_then(|(.., restriction)| restriction.clone()),
                is_revoked: self.admissions.is_revoked(id),
                members: members.remove(&id).unwrap_or_default(),
                usage: self.known_tokens.bounds_of(id).map_or_default(|bounds| self.usage(bounds)),
                last_read: None,
                renewals: renewals.remove(&id).unwrap_or_default(),
                is_kept: self.recorded_tokens.kept(id).is_some(),
            }
        };
        ids.into_iter().map(summary).collect()
    }

    /// Returns whether `token` admits `address` at any time, because it has admitted it before or a member there
    /// has presented it.
    pub(super) fn readmits(&self, token: TokenId, address: Address) -> bool {
        self.has_admitted(token, address) || self.renewed_tokens.token_at(address) == Some(token)
    }

    /// Returns whether `token` readmits `address` because of an earlier join.
    pub(super) fn has_admitted(&self, token: TokenId, address: Address) -> bool {
        self.reusable_tokens.has_admitted(token, address)
            || self.admissions.has_admitted(token, address) && !self.bars.is_withdrawn(token, address)
    }

    /// Checks again, for a join that is being applied, that `token` is not used up or revoked.
    pub(super) fn check_uses(&self, token: &Token, address: Address) -> Result<(), Rejection> {
        let id = token.id();
        if self.reusable_tokens.has_admitted(id, address) || self.renewed_tokens.token_at(address) == Some(id)
        {
            return self.renewed_tokens.check_unchanged(token);
        }
        // The seeds may have voted before the revocation.
        if Rule::WithdrawnTokens.applies_at(self.version)
            && self.bars.is_withdrawn(id, address)
            && !self.admissions.has_admitted(id, address)
        {
            return reject(WITHDRAWN);
        }
        self.admissions.check_uses(token, address, self.renewed_tokens.used(id))
    }

    /// Records that `token` has admitted the member at `address`.
    pub(super) fn record_admission(&mut self, token: &Token, address: Address) {
        let was_admitted = self.readmits(token.id(), address);
        if token.is_reusable() && Rule::ReusableTokens.applies_at(self.version) {
            self.reusable_tokens.add(token.id(), address);
        } else {
            self.admissions.add(token, address);
        }
        // Under `--admit open`, no seed has verified an unrestricted token, and it may name any key.
        if Rule::KnownTokens.applies_at(self.version)
            && (self.accepts_signer_of(token) || was_admitted || token.scope().is_some())
        {
            let holdings = self.holdings_at(address).unwrap_or_default();
            self.known_tokens.add_member(token, address, &holdings);
        }
    }

    /// Stops `token` from admitting new addresses. A reusable token also stops readmitting its former addresses,
    /// because other processes have them now. No token keeps an address that has only presented it.
    pub(super) fn revoke_token(&mut self, token: TokenId) {
        self.admissions.revoke(token);
        self.reusable_tokens.forget_former(token);
        self.drop_renewals(token);
    }

    /// Drops the renewals to a revoked token. The current members among them stay listed, because they still hold it.
    fn drop_renewals(&mut self, token: TokenId) {
        if Rule::RevokedRenewals.applies_at(self.version) {
            let holders = self.renewed_tokens.members().filter(|(_, held)| *held == token);
            self.recorded_tokens.revoked_renewals.extend(holders);
        }
        self.renewed_tokens.forget_token(token);
    }

    /// Revokes the tokens of the member at `address`. A reusable token that admitted only an earlier member at that
    /// address stays valid, because it may belong to another workload. So does a token that the member has only
    /// presented, but it no longer readmits the address. From the seventh version on, it is barred there.
    pub(super) fn revoke_tokens_of(&mut self, address: Address) {
        let host_range = Address::new(address.ip(), 0)..=Address::new(address.ip(), u16::MAX);
        let members = self.members.range(host_range).map(|(address, _)| *address).collect();
        if let Some(token) =
            self.renewed_tokens.token_at(address).filter(|_| Rule::WithdrawnTokens.applies_at(self.version))
        {
            self.bars.withdraw(token, address);
            self.bars.prune(&self.admissions, self.version());
        }
        self.renewed_tokens.forget_address(address);
        for token in self.admissions.tokens_of(address).collect::<Vec<_>>() {
            self.drop_renewals(token);
        }
        self.admissions.ban(address, &members);
        if let Some(token) = self.reusable_tokens.forget_address(address) {
            self.revoke_token(token);
        }
    }

    /// Keeps the member at `address` from rejoining after time `at`, and leaves its token valid for others.
    pub(super) fn bar(&mut self, address: Address, at: Timestamp) {
        self.reusable_tokens.forget_address(address);
        self.renewed_tokens.forget_address(address);
        self.bars.add(address, at, &self.admissions);
        self.bars.prune(&self.admissions, self.version());
    }
}

#[cfg(test)]
mod tests;
