//! The tokens that the seeds know without a join, and those that outlive their signer.
//!
//! A note records a token when `coterie token` creates it, or when a client reads with it. The token is then listed, so an
//! operator can revoke it without its file.
//!
//! `seed-remove --keep-tokens` copies the listed tokens of the removed key into a second table. Nothing else adds to that
//! table, so the removed key cannot add a token.

use std::collections::BTreeMap;
use std::sync::Arc;

use coterie_common::base::limits::TOKEN_RECORDS_KEPT;
use coterie_common::wire::message::Note;
use coterie_common::{Address, PublicKey, Restriction, Token, TokenId, TokenRecord};

use crate::core::entry::Body;
use crate::core::registry::Registry;
use crate::core::registry::sections::{section, take_section};

type Records = BTreeMap<TokenId, TokenRecord>;

/// The records of the first section, whose encoding is released.
type NamedTokens = BTreeMap<TokenId, (PublicKey, Arc<Restriction>)>;

/// The names of the snapshot's sections.
const NAMED_SECTION: &str = "named tokens";
const OTHER_SECTION: &str = "recorded tokens";

/// The records. Each table drops the token that expires first when it exceeds `TOKEN_RECORDS_KEPT`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::core::registry) struct RecordedTokens {
    noted: Records,
    /// The tokens that stay valid although no seed has their signer's key.
    kept: Records,
    /// The current members that have renewed to a token that is now revoked. They cannot rejoin after a restart.
    pub(in crate::core::registry) revoked_renewals: BTreeMap<Address, TokenId>,
}

fn add(table: &mut Records, id: TokenId, record: TokenRecord) {
    if record.restriction.as_ref().is_none_or(|restriction| restriction.check().is_ok()) {
        table.entry(id).or_insert(record);
    }
    if table.len() > TOKEN_RECORDS_KEPT {
        table.pop_first();
    }
}

impl RecordedTokens {
    pub(in crate::core::registry) fn insert(&mut self, id: TokenId, record: TokenRecord) {
        add(&mut self.noted, id, record);
    }

    /// Adds `tokens` to the kept ones. A token whose signer is among `seed_keys` depends on that seed, also if it was kept before.
    pub(in crate::core::registry) fn keep(&mut self, tokens: Records, seed_keys: &[PublicKey]) {
        let has_signer = |record: &TokenRecord| seed_keys.contains(&record.signer);
        for (id, record) in self.kept.extract_if(.., |_, record| has_signer(record)) {
            add(&mut self.noted, id, record);
        }
        for (id, record) in tokens.into_iter().filter(|(_, record)| !has_signer(record)) {
            add(&mut self.kept, id, record);
        }
    }

    pub(super) fn kept(&self, id: TokenId) -> Option<&TokenRecord> {
        self.kept.get(&id)
    }

    pub(super) fn get(&self, id: TokenId) -> Option<&TokenRecord> {
        self.kept(id).or(self.noted.get(&id))
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = TokenId> {
        self.noted.keys().chain(self.kept.keys()).copied()
    }

    /// Splits the noted tokens into those of the first section and the others.
    fn split(&self) -> (NamedTokens, Records) {
        let (mut named, mut others) = (NamedTokens::new(), Records::new());
        for (id, record) in &self.noted {
            match &record.restriction {
                Some(it) if it.scope().is_none() && record.uses == Token::REUSABLE => {
                    named.insert(*id, (record.signer, Arc::clone(it)));
                }
                Some(_) | None => _ = others.insert(*id, record.clone()),
            }
        }
        (named, others)
    }

    pub(in crate::core::registry) fn sections(&self) -> impl Iterator<Item = (String, Vec<u8>)> {
        let (named, others) = self.split();
        let later = (others, self.kept.clone(), self.revoked_renewals.clone());
        section(NAMED_SECTION, &named).into_iter().chain(section(OTHER_SECTION, &later))
    }

    /// Removes the sections from those of a snapshot, and decodes them.
    pub(in crate::core::registry) fn take_from(
        sections: &mut BTreeMap<String, Vec<u8>>,
    ) -> Result<Self, String> {
        let named: NamedTokens = take_section(sections, NAMED_SECTION)?;
        let (mut noted, kept, revoked_renewals): (Records, _, _) = take_section(sections, OTHER_SECTION)?;
        noted.extend(named.into_iter().filter_map(|(id, (signer, it))| Note::Token(id, signer, it).token()));
        Ok(RecordedTokens { noted, kept, revoked_renewals })
    }

    pub(in crate::core::registry) fn check(&self, is_member: impl Fn(Address) -> bool) -> Result<(), String> {
        if self.noted.len().max(self.kept.len()) > TOKEN_RECORDS_KEPT {
            Err("too many recorded tokens".to_owned())
        } else if let Some(address) = self.revoked_renewals.keys().find(|address| !is_member(**address)) {
            Err(format!("{address} is recorded as a member with a revoked token, but is not a member"))
        } else {
            Ok(())
        }
    }
}

impl Registry {
    /// Returns whether the token `id` has a record that does not depend on a join.
    pub fn has_token_record(&self, id: TokenId) -> bool {
        self.recorded_tokens.get(id).is_some()
    }

    /// Returns whether a note about the token `id` would add a record.
    pub fn lacks_token_record(&self, id: TokenId) -> bool {
        let all = &self.recorded_tokens.noted;
        !self.has_token_record(id) && (all.len() < TOKEN_RECORDS_KEPT || all.keys().next() < Some(&id))
    }

    /// Returns the tokens that stay valid if `body` removes their signer.
    pub(in crate::core::registry) fn tokens_kept_by(&self, body: &Body) -> Records {
        let Body::SeedRemoveKeepingTokens(seed) = body else { return Records::new() };
        let key = self.seeds.get(seed).and_then(|record| record.key);
        let signed = self.tokens().into_iter().filter(|token| token.signer == key && !token.is_revoked);
        signed
            .filter_map(|it| {
                Some((it.id, TokenRecord { signer: it.signer?, uses: it.uses?, restriction: it.restriction }))
            })
            .collect()
    }
}

#[cfg(test)]
mod tests;
