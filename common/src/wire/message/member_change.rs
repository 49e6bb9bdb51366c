//! Changes that an operator asks a member to make to its own state.
//!
//! Only a member can sign its state, so the operator's command connects to the member and not to a seed.
//!
//! The holder of an operator's token shows it only to a seed. The member gets a permit, which is useless elsewhere and later:
//!
//! ```text
//! member                     operator                         seed
//!   | <---- ChallengeRequest    |                               |
//!   | Challenge(nonce) -------> | PermitRequest(token, nonce) > |   checks the token after a linearizable read
//!   | <--- Request(permit)      | <-------------------- Permit  |
//!   | ChangeResult -----------> |                               |
//! ```

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::base::binary::to_bytes;
use crate::state::pinned::{BEFORE_DRAIN_REASON, drain_reason};
use crate::{Extensions, MemberId, Proof, PublicKey, Rejection, RunId, SecretKey, Timestamp, Token};

/// Edits of a member's tags, by key. `None` removes the tag.
pub type TagEdits = BTreeMap<String, Option<String>>;

/// A change of a member's own state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// Starts or ends maintenance mode.
    Draining(bool),
    /// Sets and removes some tags, and keeps the others.
    Tags(TagEdits),

    // ---- version 5 ----
    /// Starts maintenance mode. The member lists its campaigns before it sends the result.
    Drain {
        /// Whether the member also gives up its leaderships, and wins no others until the mode ends.
        resigns: bool,
    },
}

impl MemberChange {
    /// Returns the name of the change in event logs and permits.
    pub fn name(&self) -> &'static str {
        match self {
            MemberChange::Draining(true) | MemberChange::Drain { resigns: false } => "drain",
            MemberChange::Drain { resigns: true } => "drain_and_resign",
            MemberChange::Draining(false) => "undo_drain",
            MemberChange::Tags(_) => "tags",
        }
    }
}

/// A message between an operator and a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeMessage {
    /// Operator: requests a nonce for a permit.
    ChallengeRequest,
    /// Member: answers with a nonce that is valid for one request on this connection.
    Challenge(u64),
    /// Operator: requests a change.
    Request(Box<ChangeRequest>),
    /// Member: precedes the result, and explains why a restart would undo the change.
    NotSaved(String),
}

/// A change with its options.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRequest {
    /// The change.
    pub change: MemberChange,
    /// Why the operator requests a drain. It may be empty.
    pub reason: String,
    /// Whether a drain should outlast a restart.
    pub persists: bool,
    /// The permit, unless the connection proves a seed's key.
    pub permit: Option<Permit>,
    /// Optional fields.
    pub extensions: Extensions,
}

impl From<MemberChange> for ChangeRequest {
    fn from(change: MemberChange) -> Self {
        ChangeRequest {
            change,
            reason: String::new(),
            persists: false,
            permit: None,
            extensions: Extensions::default(),
        }
    }
}

/// A message between an operator and a seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperatorMessage {
    /// Operator: asks the seed to confirm that the token allows a change.
    PermitRequest(Box<(Token, PermitSubject)>),
    /// Seed: answers `PermitRequest`.
    Permit(Result<Box<Permit>, Rejection>),
    /// Observer: requests the causes of the current drains.
    DrainsRequest,
    /// Seed: answers `DrainsRequest`.
    Drains(BTreeMap<MemberId, DrainCause>),
    /// Observer: requests the candidates that wait behind each leader.
    QueuesRequest,
    /// Seed: answers `QueuesRequest`, by election.
    Queues(BTreeMap<String, super::Affected>),
}

/// What a permit allows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PermitSubject {
    /// The member to change.
    pub member: MemberId,
    /// Its run ID.
    pub run_id: RunId,
    /// The nonce of its challenge.
    pub nonce: u64,
    /// The [name](MemberChange::name) of the change.
    pub action: String,
}

impl PermitSubject {
    /// Returns whether `action` is the name of a change.
    pub fn has_known_action(&self) -> bool {
        use MemberChange::{Drain, Draining, Tags};
        let all = [Draining(true), Draining(false), Drain { resigns: true }, Tags(TagEdits::new())];
        all.iter().any(|change| change.name() == self.action)
    }

    fn signed_bytes(&self, operator: &str) -> Vec<u8> {
        to_bytes(&("coterie: a permit", self, operator))
    }
}

/// A seed's signed statement that an operator may make one change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permit {
    /// The name and the ID of the operator's token, for people.
    pub operator: String,
    /// The seed's signature of the subject and `operator`.
    pub proof: Proof,
}

impl Permit {
    /// Signs a permit for the holder of `token`.
    pub fn new(key: &SecretKey, token: &Token, subject: &PermitSubject) -> Self {
        let operator = format!("{} (token {})", token.name().unwrap_or_default(), token.id());
        Permit { proof: Proof::new(key, &subject.signed_bytes(&operator)), operator }
    }

    /// Returns the key that has signed this permit for `subject`, if the signature is valid.
    pub fn signer(&self, subject: &PermitSubject) -> Option<PublicKey> {
        self.proof.verified_key(&subject.signed_bytes(&self.operator))
    }
}

/// The origin of a member's drain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainCause {
    /// When the drain was committed, by the leader's clock.
    pub since: Timestamp,
    /// The member's claim, from [`DrainCause::claim`].
    pub claim: String,
    /// Optional fields.
    pub extensions: Extensions,
}

impl DrainCause {
    /// Joins the parts of a claim. The reason comes last, so it can neither imitate the requester nor push it out.
    pub fn claim(requester: &str, reason: &str) -> String {
        if reason.is_empty() {
            requester.to_owned()
        } else {
            format!("{requester}{BEFORE_DRAIN_REASON}{reason}")
        }
    }

    /// Returns the operator's reason, if there is one.
    pub fn reason(&self) -> Option<&str> {
        Self::reason_in(&self.claim)
    }

    /// Returns the reason in `claim`, if it has one.
    pub fn reason_in(claim: &str) -> Option<&str> {
        drain_reason(claim)
    }
}
