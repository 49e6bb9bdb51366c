//! One key of a seed in place of another.
//!
//! The former key signs the next one. So whoever knew the seed by any of its keys knows it again by that alone: a seed
//! that was away while the key was exchanged, or a peer whose list is old.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::codec::{from_bytes, to_bytes};
use crate::limits::KEY_CHANGES_KEPT;
use crate::line::{hex, unhex};
use crate::{PublicKey, SecretKey, Signature};

/// A seed goes by another key from now on. Written as hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChange {
    /// The key that it has gone by.
    pub former: PublicKey,
    /// The one in its place.
    pub key: PublicKey,
    /// That one, signed by the former.
    pub signature: Signature,
}

/// The key of a seed, and how it came by it.
#[derive(Clone, Debug)]
pub struct SeedKey {
    /// The key.
    pub secret: SecretKey,
    /// The changes that have led to it, the oldest first.
    pub changes: Vec<KeyChange>,
}

impl KeyChange {
    /// Whether the former key has signed it.
    pub fn is_genuine(&self) -> bool {
        self.former.has_signed(&text(self.key), &self.signature)
    }

    /// The key to which these changes lead, the oldest first, from one that is known.
    pub fn latest(known: PublicKey, changes: &[KeyChange]) -> PublicKey {
        let follow = |key, change: &KeyChange| match change.former == key && change.is_genuine() {
            true => change.key,
            false => key,
        };
        changes.iter().take(KEY_CHANGES_KEPT).fold(known, follow)
    }
}

impl SeedKey {
    /// This one exchanged for another.
    #[must_use]
    pub fn exchanged(&self, secret: SecretKey) -> Self {
        let former = self.secret.public();
        let key = secret.public();
        let change = KeyChange { former, key, signature: self.secret.sign(&text(key)) };
        let mut changes = self.changes.clone();
        changes.push(change);
        let forgotten = changes.len().saturating_sub(KEY_CHANGES_KEPT);
        SeedKey { secret, changes: changes.split_off(forgotten) }
    }

    /// Whether it is that key, or has come in its place.
    pub fn follows(&self, known: PublicKey) -> bool {
        KeyChange::latest(known, &self.changes) == self.secret.public()
    }
}

impl From<SecretKey> for SeedKey {
    fn from(secret: SecretKey) -> Self {
        SeedKey { secret, changes: Vec::new() }
    }
}

fn text(key: PublicKey) -> Vec<u8> {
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
    fn whoever_knew_a_seed_by_one_of_its_keys_knows_it_by_the_last() {
        let first = SeedKey::from(key(1));
        let third = first.exchanged(key(2)).exchanged(key(3));
        assert!([1, 2, 3].into_iter().all(|known| third.follows(key(known).public())));
        assert!(!third.follows(key(4).public()) && !first.follows(key(3).public()));
        // Nobody else can say that it is the next.
        let mut forged = first.exchanged(key(4));
        forged.changes[0].former = key(2).public();
        assert!(!forged.follows(key(2).public()));
        let change = third.changes[0];
        assert_eq!(change.to_string().parse(), Ok(change));
        assert!("12".parse::<KeyChange>().is_err());
    }

    #[test]
    fn so_many_changes_are_kept_and_no_more() {
        let last =
            (2..=KEY_CHANGES_KEPT as u8 + 2).fold(key(1).into(), |it: SeedKey, n| it.exchanged(key(n)));
        assert_eq!(last.changes.len(), KEY_CHANGES_KEPT);
        assert!(last.follows(key(2).public()) && !last.follows(key(1).public()));
    }
}
