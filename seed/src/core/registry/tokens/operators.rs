//! The tokens of people and jobs: what they allow, and which of them the seeds have seen.
//!
//! Such a token admits no member, so no join records it. A note does, or it could not be revoked by its ID after the seeds
//! have restarted.

use std::collections::BTreeMap;
use std::sync::Arc;

use coterie_common::wire::message::PermitSubject;
use coterie_common::{PublicKey, RejectReason, Rejection, Restriction, Timestamp, Token, TokenId};
use serde::{Deserialize, Serialize};

use super::reject;
use crate::core::registry::Registry;

/// The number of recorded tokens. Beyond it, the one that expires first is dropped.
const TOKENS_KEPT: usize = 1_024;

/// The signer and the restriction of each named token that cannot join.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::core::registry) struct NamedTokens(pub(super) BTreeMap<TokenId, (PublicKey, Arc<Restriction>)>);

impl NamedTokens {
    /// The name of the snapshot's section.
    pub(in crate::core::registry) const SECTION: &str = "named tokens";

    pub(in crate::core::registry) fn insert(
        &mut self,
        id: TokenId,
        signer: PublicKey,
        restriction: &Arc<Restriction>,
    ) {
        if restriction.scope().is_none() && restriction.check().is_ok() {
            self.0.entry(id).or_insert((signer, Arc::clone(restriction)));
        }
        if self.0.len() > TOKENS_KEPT {
            self.0.pop_first();
        }
    }
}

impl Registry {
    /// Returns whether a note about the token `id` would add it to the list.
    pub fn lacks_named_token(&self, id: TokenId) -> bool {
        let all = &self.named_tokens.0;
        !all.contains_key(&id) && (all.len() < TOKENS_KEPT || all.keys().next() < Some(&id))
    }

    /// Checks that `token` names a person or a job, and is valid at time `now`.
    pub fn check_named_token(&self, token: &Token, now: Timestamp) -> Result<(), Rejection> {
        if token.holder().is_none() {
            return reject(
                "this is a join token or has no name; create one with `coterie token --read-only --name NAME`",
            );
        }
        self.admissions.check_valid(&self.seeds, token, now)?;
        token.restriction.iter().try_for_each(|restriction| restriction.check().or_else(reject))
    }

    /// Checks that `token` allows a backup at time `now`.
    pub fn check_backup(&self, token: &Token, now: Timestamp) -> Result<(), Rejection> {
        if !token.operator().is_some_and(|rights| rights.may_back_up) {
            return reject("the token does not allow backups; create one with `coterie token --backup`");
        }
        self.check_named_token(token, now)
    }

    /// Checks that `token` allows the change of `subject` at time `now`.
    pub fn check_permit(
        &self,
        token: &Token,
        subject: &PermitSubject,
        now: Timestamp,
    ) -> Result<(), Rejection> {
        let Some(rights) = token.operator().filter(|rights| rights.may_drain) else {
            return reject(
                "the token does not allow drains or tag changes; create one with `coterie token --drain`",
            );
        };
        self.check_named_token(token, now)?;
        if !subject.has_known_action() {
            return Err(Rejection::new(RejectReason::BadRequest, "unknown kind of change"));
        }
        if self.member(subject.member).is_none_or(|member| member.life != subject.run_id) {
            return Err(Rejection::new(RejectReason::NotMember, "the member is gone; see `coterie members`"));
        }
        let admitting = self.known_tokens.members().get(&subject.member.address);
        let own_team =
            admitting.and_then(|id| self.known_tokens.get(*id)?.restriction.as_ref()?.name.as_ref());
        match &rights.team {
            Some(team) if Some(team) != own_team => reject(format!(
                "the token allows only the members of {team}, and {} has joined with another token",
                subject.member.address
            )),
            Some(_) | None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Rights, SecretKey};

    use super::*;

    #[test]
    fn full_list_asks_for_no_note_that_it_would_drop() {
        let key = SecretKey::from_bytes([1; 32]);
        let id = |expiry: usize| Token::signed(&key, 0, Timestamp::from_micros(expiry as u64), 1).id();
        let restriction = Arc::new(Restriction { name: Some("alice".to_owned()), rights: Rights::ReadOnly });
        let mut registry = Registry::default();
        (0..=TOKENS_KEPT)
            .for_each(|expiry| registry.named_tokens.insert(id(expiry), key.public(), &restriction));
        assert_eq!((registry.tokens().len(), registry.tokens()[0].id), (TOKENS_KEPT, id(1)));
        assert_eq!(
            [0, 1, TOKENS_KEPT + 1].map(|expiry| registry.lacks_named_token(id(expiry))),
            [false, false, true]
        );
    }
}
