//! Rotation of a seed's key.
//!
//! The old key signs the new one. A node that knows an earlier key of the seed can therefore verify the current one.
//! Examples are a seed that was down during the rotation and a peer with an old seed list.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::base::binary::{from_bytes, to_bytes};
use crate::base::limits::KEY_CHANGES_KEPT;
use crate::base::log_event::{hex, unhex};
use crate::{PublicKey, SecretKey, Signature};

/// A signed record of one key rotation, written in hexadecimal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChange {
    /// The old key.
    pub former: PublicKey,
    /// The new key.
    pub key: PublicKey,
    /// The old key's signature of the new key.
    pub signature: Signature,
}

/// A seed's secret key and its rotation history.
#[derive(Clone, Debug)]
pub struct SeedKey {
    /// The current key.
    pub secret: SecretKey,
    /// The rotations that led to the current key, oldest first.
    pub changes: Vec<KeyChange>,
}

impl KeyChange {
    /// Returns whether the old key signed this rotation.
    pub fn has_valid_signature(&self) -> bool {
        self.former.has_signed(&signed_bytes(self.key), &self.signature)
    }

    /// Follows the valid `changes`, oldest first, from the key `known`, and returns the resulting key.
    pub fn latest(known: PublicKey, changes: &[KeyChange]) -> PublicKey {
        let follow = |key, change: &KeyChange| {
            if change.former == key && change.has_valid_signature() { change.key } else { key }
        };
        changes.iter().take(KEY_CHANGES_KEPT).fold(known, follow)
    }
}

impl SeedKey {
    /// Returns this key rotated to `secret`.
    #[must_use]
    pub fn rotated(&self, secret: SecretKey) -> Self {
        let former = self.secret.public();
        let key = secret.public();
        let change = KeyChange { former, key, signature: self.secret.sign(&signed_bytes(key)) };
        let mut changes = self.changes.clone();
        changes.push(change);
        let excess = changes.len().saturating_sub(KEY_CHANGES_KEPT);
        SeedKey { secret, changes: changes.split_off(excess) }
    }

    /// Returns whether the current key is `known` or a successor of it.
    pub fn is_or_succeeds(&self, known: PublicKey) -> bool {
        KeyChange::latest(known, &self.changes) == self.secret.public()
    }
}

impl From<SecretKey> for SeedKey {
    fn from(secret: SecretKey) -> Self {
        SeedKey { secret, changes: Vec::new() }
    }
}

fn signed_bytes(key: PublicKey) -> Vec<u8> {
    to_bytes(&("coterie: the next key of a seed", key))
}

impl fmt::Display for KeyChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&to_bytes(self)))
    }
}

impl FromStr for KeyChange {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        unhex(text).and_then(|bytes| from_bytes(&bytes).ok()).ok_or(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u8) -> SecretKey {
        SecretKey::from_bytes([number; 32])
    }

    #[test]
    fn rotation_chain_leads_to_latest_key() {
        let first = SeedKey::from(key(1));
        let third = first.rotated(key(2)).rotated(key(3));
        assert!([1, 2, 3].into_iter().all(|known| third.is_or_succeeds(key(known).public())));
        assert!(!third.is_or_succeeds(key(4).public()) && !first.is_or_succeeds(key(3).public()));
        // A rotation is invalid unless the old key signed it.
        let mut forged = first.rotated(key(4));
        forged.changes[0].former = key(2).public();
        assert!(!forged.is_or_succeeds(key(2).public()));
        let change = third.changes[0];
        assert_eq!(change.to_string().parse(), Ok(change));
        assert!("12".parse::<KeyChange>().is_err());
    }

    #[test]
    fn rotation_history_is_bounded() {
        let last = (2..=KEY_CHANGES_KEPT as u8 + 2).fold(key(1).into(), |it: SeedKey, n| it.rotated(key(n)));
        assert_eq!(last.changes.len(), KEY_CHANGES_KEPT);
        assert!(last.is_or_succeeds(key(2).public()) && !last.is_or_succeeds(key(1).public()));
    }
}
