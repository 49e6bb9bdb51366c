//! What keeps a member out after a revocation that left its token valid, from the fourth cluster version on.
//!
//! An orchestrator gives the member's address to another process later, so the address is barred only for a time. A
//! token with a use limit belongs to fixed addresses, so it never readmits that address.

use std::collections::{BTreeSet, VecDeque};

use coterie_common::limits::{ADDRESS_BAR_TIME, ADMISSIONS_KEPT, BARS_KEPT};
use coterie_common::{Address, Timestamp, TokenId};
use serde::{Deserialize, Serialize};

use super::admissions::Admissions;

/// The barred addresses.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Bars {
    /// The latest addresses that no token admits, each with the end of its bar, oldest first.
    addresses: VecDeque<(Address, Timestamp)>,
    /// The recorded admissions that no longer readmit their address. Their uses stay taken, or the revoked member could
    /// spend them on another port.
    withdrawn: BTreeSet<(TokenId, Address)>,
}

impl Bars {
    /// Bars `address` from time `at`, and withdraws its `admissions`.
    pub(crate) fn add(&mut self, address: Address, at: Timestamp, admissions: &Admissions) {
        self.addresses.push_back((address, at.after(ADDRESS_BAR_TIME)));
        if self.addresses.len() > BARS_KEPT {
            self.addresses.pop_front();
        }
        self.withdrawn.retain(|(token, address)| admissions.has_admitted(*token, *address));
        self.withdrawn.extend(admissions.tokens_of(address).map(|token| (token, address)));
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
    use super::*;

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
