//! What keeps a member out after a revocation that left its token valid, from the fourth cluster version on.
//!
//! An orchestrator gives the member's address to another process later, so the address is barred only for a time. A
//! token with a use limit belongs to fixed addresses, so it never readmits that address.
//!
//! From the seventh version on, a revoked member's renewed token is barred for its address too.

use std::collections::{BTreeSet, VecDeque};

use coterie_common::base::limits::{ADDRESS_BAR_TIME, ADMISSIONS_KEPT, BARS_KEPT};
use coterie_common::{Address, Timestamp, TokenId, Version};
use serde::{Deserialize, Serialize};

use super::admissions::Admissions;
use crate::core::registry::replay::Rule;

/// The barred addresses.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Bars {
    /// The latest addresses that no token admits, each with the end of its bar, oldest first.
    addresses: VecDeque<(Address, Timestamp)>,
    /// The recorded admissions that no longer readmit their address. Their uses stay taken, or the revoked member could
    /// spend them on another port. The barred renewals are here too.
    withdrawn: BTreeSet<(TokenId, Address)>,
}

impl Bars {
    /// Bars `address` from time `at`, and withdraws its `admissions`.
    pub(crate) fn add(&mut self, address: Address, at: Timestamp, admissions: &Admissions) {
        self.addresses.push_back((address, at.after(ADDRESS_BAR_TIME)));
        if self.addresses.len() > BARS_KEPT {
            self.addresses.pop_front();
        }
        self.withdrawn.extend(admissions.tokens_of(address).map(|token| (token, address)));
    }

    /// Keeps `token` from admitting `address`.
    pub(crate) fn withdraw(&mut self, token: TokenId, address: Address) {
        self.withdrawn.insert((token, address));
    }

    /// Drops the withdrawals that have no recorded admission. From the seventh `version` on, it drops them only beyond
    /// the limit, in the order of expiry.
    pub(crate) fn prune(&mut self, admissions: &Admissions, version: Version) {
        let kept = if Rule::WithdrawnTokens.applies_at(version) { ADMISSIONS_KEPT } else { 0 };
        let excess = self.withdrawn.len().saturating_sub(kept);
        let unrecorded =
            self.withdrawn.extract_if(.., |(token, address)| !admissions.has_admitted(*token, *address));
        unrecorded.take(excess).for_each(drop);
    }

    /// Returns when the latest bar on `address` ends or ended.
    pub(crate) fn end_for(&self, address: Address) -> Option<Timestamp> {
        self.addresses.iter().rev().find(|(other, _)| *other == address).map(|(_, until)| *until)
    }

    /// Returns whether `token` must not readmit `address`.
    pub(crate) fn is_withdrawn(&self, token: TokenId, address: Address) -> bool {
        self.withdrawn.contains(&(token, address))
    }

    /// Checks that the records are within their limits.
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.addresses.len() > BARS_KEPT || self.withdrawn.len() > ADMISSIONS_KEPT {
            Err(format!("too many barred addresses ({})", self.addresses.len().max(self.withdrawn.len())))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{SecretKey, Token};

    use super::*;

    #[test]
    fn barred_renewal_that_expires_first_is_dropped_at_the_limit() {
        let address = |number: usize| Address::new(u32::try_from(number).unwrap().to_be_bytes().into(), 1);
        let [admitting, early, late] = [1, 2, 3]
            .map(|until| Token::signed(&SecretKey::from_bytes([1; 32]), 1, Timestamp::from_micros(until), 1));
        let (mut bars, mut admissions) = (Bars::default(), Admissions::default());
        admissions.add(&admitting, address(1));
        let ids = [admitting.id(), early.id(), late.id()];
        ids.iter().for_each(|id| bars.withdraw(*id, address(1)));
        (2..ADMISSIONS_KEPT).for_each(|number| bars.withdraw(ids[2], address(number)));
        bars.prune(&admissions, Version::LATEST);
        assert_eq!(ids.map(|id| bars.is_withdrawn(id, address(1))), [true, false, true]);
        assert_eq!(bars.check(), Ok(()));
    }

    #[test]
    fn oldest_bar_is_dropped_at_the_limit() {
        let address = |port: usize| Address::new([10, 0, 0, 1].into(), u16::try_from(port).unwrap());
        let mut bars = Bars::default();
        (0..=BARS_KEPT)
            .for_each(|port| bars.add(address(port), Timestamp::default(), &Admissions::default()));
        assert!(bars.end_for(address(0)).is_none() && bars.end_for(address(1)).is_some());
        assert_eq!(bars.check(), Ok(()));
    }
}
