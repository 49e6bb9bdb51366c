//! The tokens with which non-members have read from this seed.
//!
//! A read is not an entry, so the registry does not know a token that is used only for reads. This record is in memory, and
//! differs between the seeds.

use std::collections::BTreeMap;
use std::sync::Arc;

use coterie_common::{
    Amounts, PublicKey, Restriction, Timestamp, Token, TokenId, TokenRenewals, TokenSummary,
};

/// The number of tokens in the record. Beyond it, the seed forgets the token with the oldest read.
const TOKENS_KEPT: usize = 256;

/// A token without its signature, and its last read.
#[derive(Clone, Debug)]
struct TokenReader {
    signer: PublicKey,
    uses: u32,
    restriction: Option<Arc<Restriction>>,
    last_read: Timestamp,
}

/// The verified tokens that non-members have presented.
#[derive(Clone, Debug, Default)]
pub(super) struct TokenReaders(BTreeMap<TokenId, TokenReader>);

impl TokenReaders {
    /// Records a read with `token` at time `now`.
    pub(super) fn record(&mut self, token: &Token, now: Timestamp) {
        let restriction = token.restriction.clone();
        let reader = TokenReader { signer: token.seed, uses: token.uses, restriction, last_read: now };
        self.0.insert(token.id(), reader);
        if self.0.len() > TOKENS_KEPT
            && let Some(oldest) = self.0.iter().min_by_key(|(_, reader)| reader.last_read).map(|(id, _)| *id)
        {
            self.0.remove(&oldest);
        }
    }

    /// Adds the record to the registry's `summaries`, and returns them ordered by expiry.
    pub(super) fn merge(&self, summaries: Vec<TokenSummary>) -> Vec<TokenSummary> {
        let mut merged: BTreeMap<_, _> = summaries.into_iter().map(|summary| (summary.id, summary)).collect();
        for (id, reader) in &self.0 {
            // The registry lists every revoked token and every token with a member.
            let summary = merged.entry(*id).or_insert_with(|| TokenSummary {
                id: *id,
                signer: None,
                uses: None,
                used: 0,
                restriction: None,
                is_revoked: false,
                members: Vec::new(),
                usage: Amounts::default(),
                last_read: None,
                renewals: TokenRenewals::default(),
            });
            summary.signer = Some(reader.signer);
            summary.uses = Some(reader.uses);
            summary.restriction.clone_from(&reader.restriction);
            summary.last_read = Some(reader.last_read);
        }
        merged.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::SecretKey;

    use super::*;

    #[test]
    fn token_with_oldest_read_is_evicted() {
        let key = SecretKey::from_bytes([1; 32]);
        let token = |number| Token::signed(&key, number, Timestamp::from_micros(9_000), 1);
        let mut readers = TokenReaders::default();
        for number in 0..TOKENS_KEPT as u64 {
            readers.record(&token(number), Timestamp::from_micros(number));
        }
        readers.record(&token(0), Timestamp::from_micros(1_000));
        readers.record(&token(1_000), Timestamp::from_micros(1_001));
        let summaries = readers.merge(Vec::new());
        let last_read = |number| summaries.iter().find(|it| it.id == token(number).id())?.last_read;
        assert_eq!(summaries.len(), TOKENS_KEPT);
        let expected = [Some(1_000), None, Some(2)].map(|micros| micros.map(Timestamp::from_micros));
        assert_eq!([0, 1, 2].map(last_read), expected);
    }
}
