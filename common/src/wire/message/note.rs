//! What one seed has seen, and records in the log for operators.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::history::{Actor, SeedOutage};
use crate::{PublicKey, Restriction, Token, TokenId, TokenRecord, Version};

/// A seed's statement. No other seed can verify it, so it grants no right by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Note {
    /// The seed has sent a backup.
    Backup(Actor),
    /// An operator has requested this version while the log could not name an actor yet.
    Upgrade(Version, Actor),
    /// A person or a job has presented this token, which this key has signed.
    Token(TokenId, PublicKey, Arc<Restriction>),
    /// This seed has become the leader, in this term.
    Leader(super::SeedId, u64),
    /// The leader has found that no seed was ready for a time.
    Outage(SeedOutage),
    /// A leader of 0.5.0 has found that too few seeds grant leases. These seeds lack `--lease`.
    LeasesStopped(Vec<String>),
    /// A leader of 0.5.0 has found that enough seeds grant leases again.
    LeasesResumed,

    // ---- version 8 ----
    /// A client has created or presented this token, which `Token` cannot express.
    OtherToken(TokenId, TokenRecord),
}

impl Note {
    /// Returns the note that records a token, in the lowest version that can express it.
    pub fn of_token(id: TokenId, record: TokenRecord) -> Self {
        match &record.restriction {
            Some(it) if it.scope().is_none() && it.name.is_some() => {
                Note::Token(id, record.signer, Arc::clone(it))
            }
            Some(_) | None => Note::OtherToken(id, record),
        }
    }

    /// Returns the token that the note records.
    pub fn token(&self) -> Option<(TokenId, TokenRecord)> {
        match self {
            Note::Token(id, signer, restriction) if restriction.scope().is_none() => {
                let restriction = Some(Arc::clone(restriction));
                Some((*id, TokenRecord { signer: *signer, uses: Token::REUSABLE, restriction }))
            }
            Note::OtherToken(id, record) => Some((*id, record.clone())),
            _ => None,
        }
    }
}
