//! Join tokens, which admit peers to a secure cluster.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::binary::{from_bytes, to_bytes};
use crate::log_event::{hex, unhex};
use crate::{PublicKey, SecretKey, Signature, Timestamp};

/// A join token, written in hexadecimal.
///
/// Any holder of a seed's secret key can create a token, and every seed can verify it. The seeds store only the
/// addresses that it has admitted. It is a bearer credential, so keep it as secret as a password.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// A number that distinguishes this token from others.
    pub number: u64,
    /// The time after which the token admits no new peers.
    pub until: Timestamp,
    /// The number of addresses that the token may admit, or [`Token::REUSABLE`].
    pub uses: u32,
    /// The public key of the signing seed.
    pub seed: PublicKey,
    /// The seed's signature over `number`, `until` and `uses`.
    pub signature: Signature,
}

/// An identifier of a token that cannot be used as the token. IDs are ordered by expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TokenId {
    until: Timestamp,
    hash: u64,
}

impl Token {
    /// The value of `uses` that marks a reusable token.
    pub const REUSABLE: u32 = u32::MAX;

    /// Returns whether the token admits any number of addresses. That needs the fourth cluster version.
    pub fn is_reusable(&self) -> bool {
        self.uses == Token::REUSABLE
    }

    /// Creates a token signed with `key`.
    pub fn signed(key: &SecretKey, number: u64, until: Timestamp, uses: u32) -> Self {
        let signature = key.sign(&signed_bytes(number, until, uses));
        Token { number, until, uses, seed: key.public(), signature }
    }

    /// Returns whether the key in `seed` signed the token.
    pub fn has_valid_signature(&self) -> bool {
        self.seed.has_signed(&signed_bytes(self.number, self.until, self.uses), &self.signature)
    }

    /// Returns the token's ID, which is safe to log.
    pub fn id(&self) -> TokenId {
        let hash: [u8; 32] = Sha256::digest(to_bytes(self)).into();
        let hash = hash.first_chunk().copied().map(u64::from_be_bytes).unwrap_or_default();
        TokenId { until: self.until, hash }
    }
}

fn signed_bytes(number: u64, until: Timestamp, uses: u32) -> Vec<u8> {
    to_bytes(&("coterie: a token to join", number, until, uses))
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
        unhex(text).and_then(|bytes| from_bytes(&bytes).ok()).ok_or(())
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
