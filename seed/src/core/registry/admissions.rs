//! Who may join a closed cluster, and which token has let in whom.
//!
//! A token lets in so many addresses until its time is over, and each of them again at any time: a member that was
//! removed, or started again, needs no other.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::limits::LET_IN_KEPT;
use coterie_common::message::{Candidate, Seat, SeedId};
use coterie_common::{Address, Refusal, Timestamp, Token, TokenId, Why};
use serde::{Deserialize, Serialize};

const REVOKED: &str = "the token was revoked";

/// The tokens that were used, or revoked.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Admissions {
    /// In the order in which their time is over.
    tokens: BTreeMap<TokenId, UsedToken>,
    /// What is kept of all of them.
    count: usize,
}

/// What became of a token.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct UsedToken {
    let_in: BTreeSet<Address>,
    /// Then it lets in nobody new.
    is_revoked: bool,
}

impl UsedToken {
    fn count(&self) -> usize {
        self.let_in.len() + usize::from(self.is_revoked)
    }
}

impl Admissions {
    /// Whether that token has let in that address before.
    fn knows(&self, token: &Token, address: Address) -> bool {
        self.tokens.get(&token.id()).is_some_and(|used| used.let_in.contains(&address))
    }

    /// The same, of a token that was not revoked.
    pub(super) fn still_knows(&self, token: &Token, address: Address) -> bool {
        self.knows(token, address) && self.tokens.get(&token.id()).is_some_and(|used| !used.is_revoked)
    }

    /// Whether somebody may join at that time, where a token is wanted. Whoever votes asks this; that a token lets in
    /// no more than it may is checked again when the entry is applied.
    pub(super) fn judge(
        &self,
        seeds: &BTreeMap<SeedId, Seat>,
        joiner: &Candidate,
        now: Timestamp,
    ) -> Result<(), Refusal> {
        let refused = |why: String| Err(Refusal::new(Why::NotAllowed, why));
        let Some(token) = joiner.token.as_deref() else {
            return refused(
                "this cluster is secure and requires a token; create one with `coterie token`".to_owned(),
            );
        };
        if self.knows(token, joiner.address) {
            return Ok(());
        }
        self.is_good(seeds, token, now)?;
        self.check(token, joiner.address)
    }

    /// Whether that token is good at that time, for somebody whom it has not let in.
    pub(super) fn is_good(
        &self,
        seeds: &BTreeMap<SeedId, Seat>,
        token: &Token,
        now: Timestamp,
    ) -> Result<(), Refusal> {
        let refused = |why: String| Err(Refusal::new(Why::NotAllowed, why));
        if !seeds.values().any(|seat| seat.key == Some(token.seed)) || !token.is_genuine() {
            return refused("the token was not signed by a seed of this cluster".to_owned());
        }
        if token.until < now {
            return refused(format!(
                "the token expired at {}; create a new one with `coterie token`",
                token.until
            ));
        }
        match self.tokens.get(&token.id()).is_some_and(|used| used.is_revoked) {
            true => refused(REVOKED.to_owned()),
            false => Ok(()),
        }
    }

    /// Whether it may let it in, by how many it has.
    pub(super) fn check(&self, token: &Token, address: Address) -> Result<(), Refusal> {
        let refused = |why: String| Err(Refusal::new(Why::NotAllowed, why));
        let Some(UsedToken { let_in, is_revoked }) = self.tokens.get(&token.id()) else { return Ok(()) };
        let may = usize::try_from(token.uses).unwrap_or(usize::MAX);
        match let_in.contains(&address) || !is_revoked && let_in.len() < may {
            true => Ok(()),
            false if *is_revoked => refused(REVOKED.to_owned()),
            false => refused(format!(
                "the token has reached its use limit ({}); create a new one with `coterie token`",
                let_in.len()
            )),
        }
    }

    /// It has let in that address.
    pub(super) fn add(&mut self, token: &Token, address: Address) {
        self.change(token.id(), |used| used.let_in.insert(address));
    }

    /// It lets in nobody new any more.
    pub(super) fn revoke(&mut self, token: TokenId) {
        self.change(token, |used| !std::mem::replace(&mut used.is_revoked, true));
    }

    /// Whoever comes from that address needs another token, and the one that has let it in lets in nobody new; nor
    /// anybody from another port of that host, but those who are `members`.
    pub(super) fn forbid(&mut self, address: Address, members: &BTreeSet<Address>) {
        let by = self.tokens.iter().filter(|(_, used)| used.let_in.contains(&address));
        let is_out =
            |other: &Address| other.ip() == address.ip() && (*other == address || !members.contains(other));
        for token in by.map(|(token, _)| *token).collect::<Vec<_>>() {
            self.revoke(token);
            self.change(token, |used| used.let_in.retain(|other| !is_out(other)));
        }
    }

    /// Whether it can be; if not, why.
    pub(super) fn check_count(&self) -> Result<(), String> {
        let count: usize = self.tokens.values().map(UsedToken::count).sum();
        match count == self.count && count <= LET_IN_KEPT {
            true => Ok(()),
            false => Err(format!("invalid token record count: stored {}, actual {count}", self.count)),
        }
    }

    fn change<T>(&mut self, token: TokenId, change: impl FnOnce(&mut UsedToken) -> T) {
        let used = self.tokens.entry(token).or_default();
        self.count -= used.count();
        change(used);
        self.count += used.count();
        while self.count > LET_IN_KEPT
            && let Some((_, forgotten)) = self.tokens.pop_first()
        {
            assert!(forgotten.count() <= self.count, "{} of {} are forgotten", forgotten.count(), self.count);
            self.count -= forgotten.count();
        }
        assert!(self.count <= LET_IN_KEPT, "{} kept of tokens, {LET_IN_KEPT} are the most", self.count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::SecretKey;

    #[test]
    fn the_token_whose_time_is_over_first_is_forgotten_first() {
        let until = |micros| {
            Token::signed(&SecretKey::from_bytes([1; 32]), 1, Timestamp::from_micros(micros), u32::MAX)
        };
        let first = until(1);
        let second = until(2);
        let address = |number: usize| {
            let [.., high, middle, low] = number.to_be_bytes();
            Address::new([10, high, middle, low].into(), 1)
        };
        let mut admissions = Admissions::default();
        admissions.add(&first, address(0));
        (1..LET_IN_KEPT).for_each(|number| admissions.add(&second, address(number)));
        assert!(admissions.knows(&first, address(0)));
        admissions.add(&second, address(LET_IN_KEPT));
        assert!(!admissions.knows(&first, address(0)) && admissions.knows(&second, address(1)));
    }

    #[test]
    fn a_token_that_was_revoked_lets_in_nobody_new() {
        let [one, other] = [1, 2].map(|number| {
            Token::signed(&SecretKey::from_bytes([1; 32]), number, Timestamp::from_micros(9), 3)
        });
        let [first, second, third] = [1, 2, 3].map(|host| Address::new([10, 0, 0, host].into(), 1));
        let mut admissions = Admissions::default();
        admissions.add(&one, first);
        admissions.add(&one, second);
        admissions.revoke(other.id());
        admissions.forbid(first, &BTreeSet::new());
        let may = |token, address| admissions.check(token, address).is_ok();
        assert!(may(&one, second), "who came by it stays");
        assert!(!may(&one, first) && !may(&one, third) && !may(&other, third));
        assert_eq!(admissions.count, 3);
    }
}
