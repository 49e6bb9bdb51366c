//! The tokens of a secure cluster. They admit peers, readers and operators.

mod encoding;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::base::binary::{from_bytes, to_bytes};
use crate::base::limits::SCOPE_BYTES_MAX;
use crate::base::log_event::{hex, unhex};
use crate::state::election::check_name;
use crate::{Address, Amounts, PublicKey, RejectReason, Rejection, Scope, SecretKey, Signature, Timestamp};

/// A join token, written in hexadecimal.
///
/// Any holder of a seed's secret key can create a token, and every seed can verify it. It is a bearer
/// credential, so keep it as secret as a password.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    /// A number that distinguishes this token from others.
    pub number: u64,
    /// The time after which the token admits no new peers.
    pub until: Timestamp,
    /// The number of addresses that the token may admit, or [`Token::REUSABLE`].
    pub uses: u32,
    /// The public key of the signing seed.
    pub seed: PublicKey,
    /// The seed's signature over `number`, `until`, `uses` and `restriction`.
    pub signature: Signature,
    /// The token's restriction. Without it, the holder may join, read, and do everything that a member can.
    pub restriction: Option<Arc<Restriction>>,
}

/// The name and the rights of a token that does not allow everything.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restriction {
    /// A name for operators. It follows the rule for the name of an election. A scoped token's name is its team.
    pub name: Option<String>,
    /// The holder's rights.
    pub rights: Rights,
}

/// The rights of a restricted token's holder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rights {
    /// Read, but neither join nor broadcast.
    ReadOnly,
    /// Read, broadcast, and join within a scope.
    Scoped(Arc<Scope>),

    // ---- version 7 ----
    /// Read, and do an operator's daily work.
    Operator(OperatorRights),
}

/// What an operator's token allows beside reads. It has no optional fields, because a node must not ignore a limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorRights {
    /// Whether the holder may save backups.
    pub may_back_up: bool,
    /// Whether the holder may drain members and change their tags.
    pub may_drain: bool,
    /// Limits `may_drain` to the members that have joined with a scoped token of this name.
    pub team: Option<String>,
}

impl Restriction {
    /// Returns the scope, unless the token cannot join.
    pub fn scope(&self) -> Option<&Arc<Scope>> {
        match &self.rights {
            Rights::ReadOnly | Rights::Operator(_) => None,
            Rights::Scoped(scope) => Some(scope),
        }
    }

    /// Returns the rights of an operator's token.
    pub fn operator(&self) -> Option<&OperatorRights> {
        if let Rights::Operator(rights) = &self.rights { Some(rights) } else { None }
    }

    /// Returns the size that counts against the limits, in bytes.
    pub fn size(&self) -> usize {
        to_bytes(self).len()
    }

    /// Checks the size, the name and the scope.
    pub fn check(&self) -> Result<(), String> {
        let size = self.size();
        if size > SCOPE_BYTES_MAX {
            return Err(format!(
                "the scope takes {size} bytes; the limit is {SCOPE_BYTES_MAX}, so use prefixes"
            ));
        }
        if self.operator().is_some() && self.name.is_none() {
            return Err("an operator's token needs --name, which the logs and the history show".to_owned());
        }
        let team = self.operator().and_then(|rights| rights.team.as_ref());
        if let Some(name) = self.name.iter().chain(team).find(|name| check_name(name).is_err()) {
            return Err(format!(
                "invalid token name {name:?}: use 1 to 63 ASCII letters, digits, '-', '_' and '.', and start with a \
                 letter or a digit"
            ));
        }
        self.scope().map_or(Ok(()), |scope| scope.check())
    }
}

/// A seed's record of a token. It is not enough to use the token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSummary {
    /// The token's ID, which includes its expiry.
    pub id: TokenId,
    /// The key that signed the token. It is `None`, like `uses`, if the seeds recorded only the ID, as they did
    /// in an old log.
    pub signer: Option<PublicKey>,
    /// The number of addresses that the token may admit, or [`Token::REUSABLE`].
    pub uses: Option<u32>,
    /// The number of uses that are taken. It is 0 for a reusable token.
    pub used: u32,
    /// The token's name and rights.
    pub restriction: Option<Arc<Restriction>>,
    /// Whether the token is revoked.
    pub is_revoked: bool,
    /// The current members that the token admitted.
    pub members: Vec<Address>,
    /// The usage of each quota of a scoped token.
    pub usage: Amounts,
    /// When a client that is not a member last presented the token to the answering seed.
    pub last_read: Option<Timestamp>,
    /// The renewals that concern the token. They have a message of their own.
    #[serde(skip)]
    pub renewals: TokenRenewals,
    /// Whether the token has outlived the removal of its signer. This has a message of its own.
    #[serde(skip)]
    pub is_kept: bool,
}

/// The signer and the rights of a token. It is not enough to use the token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// The key that signed the token.
    pub signer: PublicKey,
    /// The number of addresses that the token may admit, or [`Token::REUSABLE`].
    pub uses: u32,
    /// The token's name and rights.
    pub restriction: Option<Arc<Restriction>>,
}

/// The current members that have changed to a token, or from it, since their admission.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRenewals {
    /// The members of other tokens that have presented this one. If it is revoked, they cannot rejoin with it.
    pub incoming: Vec<Address>,
    /// The number of this token's members that have presented another.
    pub outgoing: usize,
}

/// An identifier of a token that cannot be used as the token. IDs are ordered by expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TokenId {
    until: Timestamp,
    hash: u64,
}

impl TokenId {
    /// Returns the token's expiry.
    pub fn until(self) -> Timestamp {
        self.until
    }
}

impl Token {
    /// The value of `uses` that marks a reusable token.
    pub const REUSABLE: u32 = u32::MAX;

    /// Returns whether the token admits any number of addresses.
    pub fn is_reusable(&self) -> bool {
        self.uses == Token::REUSABLE
    }

    /// Creates an unrestricted token signed with `key`.
    pub fn signed(key: &SecretKey, number: u64, until: Timestamp, uses: u32) -> Self {
        let signature = key.sign(&signed_bytes(number, until, uses, None));
        Token { number, until, uses, seed: key.public(), signature, restriction: None }
    }

    /// Returns this token with `restriction`, signed with `key`.
    #[must_use]
    pub fn restricted(self, key: &SecretKey, restriction: Restriction) -> Self {
        let signature = key.sign(&signed_bytes(self.number, self.until, self.uses, Some(&restriction)));
        Token { seed: key.public(), signature, restriction: Some(Arc::new(restriction)), ..self }
    }

    /// Returns the scope of the token's members, if they have one.
    pub fn scope(&self) -> Option<&Arc<Scope>> {
        self.restriction.as_ref()?.scope()
    }

    /// Returns the token's name.
    pub fn name(&self) -> Option<&str> {
        self.restriction.as_ref()?.name.as_deref()
    }

    /// Returns the rights of an operator's token.
    pub fn operator(&self) -> Option<&OperatorRights> {
        self.restriction.as_ref()?.operator()
    }

    /// Returns whether this is a join token. The other kinds can neither join nor broadcast.
    pub fn can_join(&self) -> bool {
        self.restriction.is_none() || self.scope().is_some()
    }

    /// Returns the name of the person or job that holds the token. A join token's name is that of a team instead.
    pub fn holder(&self) -> Option<&str> {
        self.name().filter(|_| !self.can_join())
    }

    /// Returns whether the token allows only reads.
    pub fn is_read_only(&self) -> bool {
        self.restriction.as_ref().is_some_and(|restriction| restriction.rights == Rights::ReadOnly)
    }

    /// Returns whether the key in `seed` signed the token.
    pub fn has_valid_signature(&self) -> bool {
        let signed = signed_bytes(self.number, self.until, self.uses, self.restriction.as_deref());
        self.seed.has_signed(&signed, &self.signature)
    }

    /// Returns the rejection of this token after its expiry.
    pub fn expiry_rejection(&self) -> Rejection {
        let detail = format!("the token expired at {}; create a new one with `coterie token`", self.until);
        Rejection::new(RejectReason::NotAllowed, detail)
    }

    /// Returns the token's signer and rights.
    pub fn record(&self) -> TokenRecord {
        let uses = if self.can_join() { self.uses } else { Token::REUSABLE };
        TokenRecord { signer: self.seed, uses, restriction: self.restriction.clone() }
    }

    /// Returns the token's ID, which is safe to log.
    pub fn id(&self) -> TokenId {
        let hash: [u8; 32] = Sha256::digest(to_bytes(self)).into();
        let hash = hash.first_chunk().copied().map_or_default(u64::from_be_bytes);
        TokenId { until: self.until, hash }
    }
}

/// A restricted token has its own label, so removing the restriction invalidates the signature.
fn signed_bytes(number: u64, until: Timestamp, uses: u32, restriction: Option<&Restriction>) -> Vec<u8> {
    match restriction {
        None => to_bytes(&("coterie: a token to join", number, until, uses)),
        Some(restriction) => to_bytes(&("coterie: a restricted token", number, until, uses, restriction)),
    }
}

impl fmt::Display for TokenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.hash)
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&to_bytes(self)))
    }
}

impl FromStr for Token {
    type Err = ();

    /// Parses a token. The error omits the text, because it may be a real token with a typo.
    fn from_str(text: &str) -> Result<Self, ()> {
        let is_valid = |token: &Token| token.restriction.as_ref().is_none_or(|it| it.check().is_ok());
        unhex(text).and_then(|bytes| from_bytes(&bytes).ok()).filter(is_valid).ok_or(())
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token({} until {})", self.uses, self.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restriction_cannot_be_removed_or_changed() {
        let key = SecretKey::from_bytes([1; 32]);
        let scoped = |service: &str| Restriction {
            name: None,
            rights: Rights::Scoped(Arc::new(Scope { services: vec![service.into()], ..Scope::default() })),
        };
        let plain = Token::signed(&key, 7, Timestamp::from_micros(5), Token::REUSABLE);
        let token = plain.clone().restricted(&key, scoped("web"));
        assert!(token.has_valid_signature() && token.is_reusable() && token.id() != plain.id());
        assert_eq!(token.to_string().parse(), Ok(token.clone()));
        for other in [None, Some(scoped("*")), Some(Restriction { name: None, rights: Rights::ReadOnly })] {
            assert!(!Token { restriction: other.map(Arc::new), ..token.clone() }.has_valid_signature());
        }
        assert_eq!(plain.restricted(&key, scoped("Web")).to_string().parse::<Token>(), Err(()));
    }

    #[test]
    fn token_round_trips_and_detects_tampering() {
        let token = Token::signed(&SecretKey::from_bytes([1; 32]), 7, Timestamp::from_micros(5), 3);
        let text = token.to_string();
        assert_eq!(text.parse(), Ok(token.clone()));
        assert!(token.has_valid_signature() && !Token { uses: 4, ..token.clone() }.has_valid_signature());
        assert!(
            !Token { seed: SecretKey::from_bytes([2; 32]).public(), ..token.clone() }.has_valid_signature()
        );
        assert_ne!(token.id(), Token { uses: 4, ..token.clone() }.id());
        assert_eq!(format!("{token:?}"), "Token(3 until 1970-01-01T00:00:00.000005Z)");
        for text in [&text[1..], &text[2..], "", "xy"] {
            assert_eq!(text.parse::<Token>(), Err(()), "{text}");
        }
    }
}
