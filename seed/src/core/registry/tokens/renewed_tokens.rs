//! The tokens that members have presented after their admission, from the sixth cluster version on.
//!
//! An address has at most one record, which readmits it and takes one use of the token. A removal keeps the record,
//! because that is when the member needs it. The next join at the address ends it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coterie_common::base::limits::{ALL_SCOPE_BYTES_MAX, RENEWALS_KEPT};
use coterie_common::wire::codec::{from_trusted_bytes, to_bytes};
use coterie_common::{Address, PublicKey, RejectReason, Rejection, Restriction, Token, TokenId};
use serde::{Deserialize, Serialize};

/// The name of the snapshot's section.
const SECTION: &str = "renewed tokens";

/// The renewals of current and former members.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RenewedTokens {
    records: BTreeMap<Address, Record>,
    /// The tokens that have a record.
    tokens: BTreeMap<TokenId, RenewedToken>,
    /// The records of former members, by token and then by the index of the removal. Only these are evicted.
    former: BTreeSet<(TokenId, u64, Address)>,
    /// The size of the restrictions in `tokens`, in bytes.
    scope_bytes: usize,
    /// The sequence number of each current member's last renewal.
    sequences: BTreeMap<Address, u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Record {
    token: TokenId,
    /// The index of the entry that removed the member.
    removed_at: Option<u64>,
}

/// A token without its signature.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RenewedToken {
    pub(crate) signer: PublicKey,
    pub(crate) uses: u32,
    pub(crate) restriction: Option<Arc<Restriction>>,
    /// The number of its records.
    records: u32,
    /// The number of those that belong to current members.
    members: u32,
}

fn size_of_scope(restriction: Option<&Restriction>) -> usize {
    restriction.map_or(0, Restriction::size)
}

impl RenewedTokens {
    /// Returns the snapshot's section. There is none without a renewal, so snapshots of version 5 keep their bytes.
    pub(crate) fn section(&self) -> Option<(String, Vec<u8>)> {
        (*self != Self::default()).then(|| (SECTION.to_owned(), to_bytes(self)))
    }

    /// Removes the section from those of a snapshot, and decodes it.
    pub(crate) fn take_from(sections: &mut BTreeMap<String, Vec<u8>>) -> Result<Self, String> {
        let Some(bytes) = sections.remove(SECTION) else { return Ok(Self::default()) };
        from_trusted_bytes(&bytes).map_err(|error| error.to_string())
    }

    pub(crate) fn get(&self, token: TokenId) -> Option<&RenewedToken> {
        self.tokens.get(&token)
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = TokenId> {
        self.tokens.keys().copied()
    }

    /// Returns the token that readmits `address`.
    pub(crate) fn token_at(&self, address: Address) -> Option<TokenId> {
        self.records.get(&address).map(|record| record.token)
    }

    /// Returns the number of addresses that `token` readmits.
    pub(crate) fn used(&self, token: TokenId) -> u32 {
        self.get(token).map_or(0, |it| it.records)
    }

    /// Returns each current member that has a record, with its token.
    pub(crate) fn members(&self) -> impl Iterator<Item = (Address, TokenId)> {
        let current = self.records.iter().filter(|(_, record)| record.removed_at.is_none());
        current.map(|(address, record)| (*address, record.token))
    }

    /// Returns the sequence number of the last renewal of the member at `address`.
    pub(crate) fn sequence(&self, address: Address) -> Option<u64> {
        self.sequences.get(&address).copied()
    }

    /// Checks that `token` has the recorded rights, because a recorded ID needs no valid signature.
    pub(crate) fn check_unchanged(&self, token: &Token) -> Result<(), Rejection> {
        if self.get(token.id()).is_some_and(|known| known.restriction != token.restriction) {
            return Err(Rejection::new(RejectReason::NotAllowed, "the token differs from the recorded one"));
        }
        Ok(())
    }

    /// Checks that the scope of `token` fits beside those that current members have presented.
    pub(crate) fn check_capacity(&self, token: &Token) -> Result<(), Rejection> {
        let size = size_of_scope(token.restriction.as_deref());
        let fits = |held: usize| held + size <= ALL_SCOPE_BYTES_MAX;
        let held = self.tokens.values().filter(|it| it.members > 0);
        if self.tokens.contains_key(&token.id())
            || fits(self.scope_bytes)
            || fits(held.map(|it| size_of_scope(it.restriction.as_deref())).sum())
        {
            return Ok(());
        }
        let detail = format!(
            "the scopes of all renewed tokens would exceed the limit of {ALL_SCOPE_BYTES_MAX} bytes; let the members \
             of a team share one token"
        );
        Err(Rejection::new(RejectReason::Limit, detail))
    }

    /// Replaces the record of the member at `address`. Without a `token`, the member needs no record.
    pub(crate) fn renew(&mut self, address: Address, sequence: u64, token: Option<&Token>) {
        self.forget_address(address);
        self.sequences.insert(address, sequence);
        let Some(token) = token else { return };
        let id = token.id();
        let known = self.tokens.entry(id).or_insert_with(|| {
            let restriction = token.restriction.clone();
            self.scope_bytes += size_of_scope(restriction.as_deref());
            RenewedToken { signer: token.seed, uses: token.uses, restriction, records: 0, members: 0 }
        });
        known.records += 1;
        known.members += 1;
        self.records.insert(address, Record { token: id, removed_at: None });
        self.evict_for(id);
    }

    /// Evicts records of former members until the limits hold. A workload's churn displaces its own records first.
    fn evict_for(&mut self, token: TokenId) {
        if self.records.len() > RENEWALS_KEPT {
            let oldest = self.former_of(token).next().or_else(|| self.former.first().map(|it| it.2));
            oldest.into_iter().for_each(|address| self.forget_address(address));
        }
        let is_idle = |it: &RenewedToken| it.members == 0 && it.restriction.is_some();
        while self.scope_bytes > ALL_SCOPE_BYTES_MAX
            && let Some(idle) = self.tokens.iter().find(|(_, it)| is_idle(it)).map(|(id, _)| *id)
        {
            let addresses: Vec<Address> = self.former_of(idle).collect();
            addresses.into_iter().for_each(|address| self.forget_address(address));
        }
    }

    /// Returns the addresses of the former members that presented `token`, oldest first.
    fn former_of(&self, token: TokenId) -> impl Iterator<Item = Address> {
        let lowest = (token, 0, Address::new([0; 4].into(), 0));
        self.former.range(lowest..).take_while(move |it| it.0 == token).map(|it| it.2)
    }

    /// Records that the entry at `index` has removed the member at `address`.
    pub(crate) fn remove_member(&mut self, index: u64, address: Address) {
        self.sequences.remove(&address);
        let Some(record) = self.records.get_mut(&address) else { return };
        record.removed_at = Some(index);
        self.former.insert((record.token, index, address));
        self.tokens.entry(record.token).and_modify(|known| known.members -= 1);
    }

    /// Drops the record of `address`, and frees its use.
    pub(crate) fn forget_address(&mut self, address: Address) {
        let Some(Record { token, removed_at }) = self.records.remove(&address) else { return };
        let Some(known) = self.tokens.get_mut(&token) else { return };
        known.records -= 1;
        match removed_at {
            Some(index) => _ = self.former.remove(&(token, index, address)),
            None => known.members -= 1,
        }
        if known.records == 0 {
            self.scope_bytes -= size_of_scope(known.restriction.as_deref());
            self.tokens.remove(&token);
        }
    }

    /// Drops every record of `token`.
    pub(crate) fn forget_token(&mut self, token: TokenId) {
        let records = self.records.iter().filter(|(_, record)| record.token == token);
        let addresses: Vec<Address> = records.map(|(address, _)| *address).collect();
        addresses.into_iter().for_each(|address| self.forget_address(address));
    }

    /// Checks the totals and the limits, and that exactly the records of members are current.
    pub(crate) fn check(&self, is_member: impl Fn(Address) -> bool) -> Result<(), String> {
        let mut counts = BTreeMap::<TokenId, (u32, u32)>::new();
        let mut former = BTreeSet::new();
        for (address, record) in &self.records {
            if is_member(*address) != record.removed_at.is_none() {
                return Err(format!("the renewed token of {address} belongs to another incarnation"));
            }
            let (records, members) = counts.entry(record.token).or_default();
            *records += 1;
            *members += u32::from(record.removed_at.is_none());
            former.extend(record.removed_at.map(|index| (record.token, index, *address)));
        }
        let stored = self.tokens.iter().map(|(id, it)| (*id, (it.records, it.members)));
        let scope_bytes: usize =
            self.tokens.values().map(|it| size_of_scope(it.restriction.as_deref())).sum();
        if !stored.eq(counts) || former != self.former || scope_bytes != self.scope_bytes {
            Err("wrong totals of the renewed tokens".to_owned())
        } else if self.records.len() > RENEWALS_KEPT || scope_bytes > ALL_SCOPE_BYTES_MAX {
            Err(format!("too many renewed tokens ({} records, {scope_bytes} bytes)", self.records.len()))
        } else if let Some(address) = self.sequences.keys().find(|address| !is_member(**address)) {
            Err(format!("{address} has the sequence number of a renewal, but is not a member"))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Rights, Scope, SecretKey, Timestamp};

    use super::*;

    fn token(until: u64) -> Token {
        Token::signed(&SecretKey::from_bytes([1; 32]), 1, Timestamp::from_micros(until), Token::REUSABLE)
    }

    fn address(number: usize) -> Address {
        let [.., high, middle, low] = number.to_be_bytes();
        Address::new([10, high, middle, low].into(), 1)
    }

    #[test]
    fn churn_evicts_only_the_oldest_records_of_its_own_token() {
        let (quiet, busy) = (token(1), token(2));
        let mut renewed = RenewedTokens::default();
        renewed.renew(address(0), 1, Some(&quiet));
        renewed.remove_member(1, address(0));
        renewed.renew(address(1), 1, Some(&busy));
        for number in 2..RENEWALS_KEPT + 2 {
            renewed.renew(address(number), 1, Some(&busy));
            renewed.remove_member(number as u64, address(number));
        }
        let is_kept = |number| renewed.token_at(address(number)).is_some();
        assert_eq!([0, 1, 2, 3, 4].map(is_kept), [true, true, false, false, true]);
        assert_eq!(renewed.check(|it| it == address(1)), Ok(()));
    }

    #[test]
    fn scope_displaces_only_those_of_former_members() {
        let services = (0..60).map(|number| format!("{number:060}").as_str().into()).collect();
        let rights = Rights::Scoped(Arc::new(Scope { services, ..Scope::default() }));
        let restriction = Arc::new(Restriction { name: None, rights });
        let scoped = |number| Token { restriction: Some(Arc::clone(&restriction)), ..token(number as u64) };
        let fitting = ALL_SCOPE_BYTES_MAX / restriction.size();
        let mut renewed = RenewedTokens::default();
        (0..fitting).for_each(|number| renewed.renew(address(number), 1, Some(&scoped(number))));
        let next = scoped(fitting);
        assert_eq!(renewed.check_capacity(&next).unwrap_err().reason, RejectReason::Limit);
        assert_eq!(renewed.check_capacity(&scoped(0)), Ok(()));

        renewed.remove_member(9, address(5));
        assert_eq!(renewed.check_capacity(&next), Ok(()));
        renewed.renew(address(fitting), 1, Some(&next));
        assert_eq!((renewed.token_at(address(5)), renewed.check(|it| it != address(5))), (None, Ok(())));
    }

    #[test]
    fn check_detects_record_of_another_incarnation() {
        let mut renewed = RenewedTokens::default();
        renewed.renew(address(0), 1, Some(&token(1)));
        assert!(renewed.check(|_| false).unwrap_err().contains("another incarnation"));
        renewed.remove_member(9, address(0));
        assert_eq!(renewed.check(|_| false), Ok(()));
        assert!(renewed.check(|_| true).unwrap_err().contains("another incarnation"));
    }
}
