//! The addresses that reusable tokens have admitted, from the fourth cluster version on.
//!
//! A valid reusable token admits any address, so these records matter only once it has expired or is revoked. A member
//! that is then removed by mistake can still rejoin. A removal therefore never drops a record. Instead, a new address
//! replaces the oldest former address of its own token, so a workload's churn displaces only its own records.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::base::limits::{FORMER_ADDRESSES_KEPT, REUSABLE_ADDRESSES_KEPT};
use coterie_common::{Address, TokenId};
use serde::{Deserialize, Serialize};

/// The members that joined with a reusable token, and the addresses that such members had.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ReusableTokens {
    /// The token of each current member. These records are never evicted.
    members: BTreeMap<Address, TokenId>,
    /// The index of the entry that removed each former member. Ordered by the token's expiry.
    former: BTreeMap<(TokenId, Address), u64>,
}

impl ReusableTokens {
    /// Returns whether `token` is known to have admitted `address`.
    pub(crate) fn has_admitted(&self, token: TokenId, address: Address) -> bool {
        self.members.get(&address) == Some(&token) || self.former.contains_key(&(token, address))
    }

    /// Records that `token` has admitted `address`, which has no other member.
    pub(crate) fn add(&mut self, token: TokenId, address: Address) {
        self.members.insert(address, token);
        if self.former.remove(&(token, address)).is_some() {
            return;
        }
        let is_full = self.members.len() + self.former.len() > REUSABLE_ADDRESSES_KEPT;
        let lowest = (token, Address::new([0; 4].into(), 0));
        let own = self.former.range(lowest..).take_while(|((other, _), _)| *other == token);
        if is_full || own.clone().nth(FORMER_ADDRESSES_KEPT).is_some() {
            // A token without former addresses is growing, and takes its room from the token that expires first.
            let evicted = own.min_by_key(|(_, removed_at)| **removed_at).or(self.former.first_key_value());
            if let Some((&key, _)) = evicted {
                self.former.remove(&key);
            }
        }
    }

    /// Records that the entry at `index` has removed the member at `address`.
    pub(crate) fn remove_member(&mut self, index: u64, address: Address) {
        if let Some(token) = self.members.remove(&address) {
            self.former.insert((token, address), index);
        }
    }

    /// Forgets `address` for every token. Returns the token of its current member.
    pub(crate) fn forget_address(&mut self, address: Address) -> Option<TokenId> {
        self.former.retain(|(_, other), _| *other != address);
        self.members.remove(&address)
    }

    /// Forgets the former addresses of `token`.
    pub(crate) fn forget_former(&mut self, token: TokenId) {
        self.former.retain(|(other, _), _| *other != token);
    }

    /// Returns the token of each current member that joined with a reusable one.
    pub(crate) fn members(&self) -> &BTreeMap<Address, TokenId> {
        &self.members
    }

    /// Returns the tokens that have a record.
    pub(crate) fn tokens(&self) -> BTreeSet<TokenId> {
        self.members.values().chain(self.former.keys().map(|(token, _)| token)).copied().collect()
    }

    /// Checks that only members are recorded as current, and that the records are within their limit.
    pub(crate) fn check(&self, is_member: impl Fn(Address) -> bool) -> Result<(), String> {
        if let Some(address) = self.members.keys().find(|address| !is_member(**address)) {
            Err(format!("{address} is recorded as a member with a reusable token, but is not a member"))
        } else if !self.former.is_empty() && self.members.len() + self.former.len() > REUSABLE_ADDRESSES_KEPT
        {
            Err(format!("too many former addresses of reusable tokens ({})", self.former.len()))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use coterie_common::{SecretKey, Timestamp, Token};

    use super::*;

    fn token(until: u64) -> TokenId {
        let until = Timestamp::from_micros(until);
        Token::signed(&SecretKey::from_bytes([1; 32]), 1, until, Token::REUSABLE).id()
    }

    fn address(number: usize) -> Address {
        let [.., high, middle, low] = number.to_be_bytes();
        Address::new([10, high, middle, low].into(), 1)
    }

    /// Admits and removes one address after another.
    fn churn(records: &mut ReusableTokens, token: TokenId, numbers: Range<usize>) {
        for number in numbers {
            records.add(token, address(number));
            records.remove_member(number as u64, address(number));
        }
    }

    /// Admits all addresses, and then removes them together.
    fn remove_together(records: &mut ReusableTokens, token: TokenId, numbers: Range<usize>) {
        numbers.clone().for_each(|number| records.add(token, address(number)));
        numbers.for_each(|number| records.remove_member(0, address(number)));
    }

    #[test]
    fn churn_replaces_only_the_oldest_addresses_of_its_own_token() {
        let (quiet, busy) = (token(1), token(2));
        let mut records = ReusableTokens::default();
        churn(&mut records, quiet, 0..1);
        records.add(busy, address(1));
        let end = 2 * FORMER_ADDRESSES_KEPT;
        churn(&mut records, busy, 2..end);
        assert_eq!(records.former.len(), 1 + FORMER_ADDRESSES_KEPT + 1);
        assert!(records.has_admitted(quiet, address(0)) && records.has_admitted(busy, address(1)));
        assert!(!records.has_admitted(busy, address(2)));
        assert!(records.has_admitted(busy, address(end - FORMER_ADDRESSES_KEPT)));
    }

    #[test]
    fn mass_removal_and_rejoin_lose_no_address() {
        let (token, count) = (token(1), 3 * FORMER_ADDRESSES_KEPT);
        let mut records = ReusableTokens::default();
        remove_together(&mut records, token, 0..count);
        for number in 0..count {
            assert!(records.has_admitted(token, address(number)), "{number}");
            records.add(token, address(number));
        }
        assert!(records.former.is_empty());
    }

    #[test]
    fn full_table_takes_from_another_token_only_for_growth() {
        let (old, new) = (token(1), token(2));
        let mut records = ReusableTokens::default();
        let end = REUSABLE_ADDRESSES_KEPT;
        remove_together(&mut records, old, 0..end);
        churn(&mut records, new, end..end + 100);
        assert_eq!((records.former.len(), records.check(|_| false)), (end, Ok(())));
        assert!(!records.has_admitted(old, address(0)) && records.has_admitted(old, address(1)));
    }
}
