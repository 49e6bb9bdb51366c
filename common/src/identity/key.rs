//! Ed25519 keys and signatures, which authenticate nodes.
//!
//! Each kind of signed data begins with its own label, so a signature cannot be reused for another purpose. See
//! `message/ballot.rs` for an example.

use std::cell::RefCell;
use std::fmt;
use std::str::FromStr;

use ed25519_dalek::{Signer, SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::base::log_event::{hex, unhex};
use crate::{Address, RunId};

/// A node's public key, written as 64 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PublicKey([u8; 32]);

/// A node's secret key.
#[derive(Clone)]
pub struct SecretKey(SigningKey);

/// An Ed25519 signature.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Signature([[u8; 32]; 2]);

impl SecretKey {
    /// Creates a key from its bytes. Any 32 random bytes are a valid key.
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        SecretKey(SigningKey::from_bytes(&bytes))
    }

    /// Derives the key for one run of a peer from 128 random bits.
    pub fn derive(random_bytes: [u8; 16]) -> Self {
        SecretKey::from_bytes(Sha256::digest(random_bytes).into())
    }

    /// Returns the public key.
    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.verifying_key().to_bytes())
    }

    /// Signs `text`.
    pub fn sign(&self, text: &[u8]) -> Signature {
        let signature = self.0.sign(text);
        Signature([*signature.r_bytes(), *signature.s_bytes()])
    }

    /// Returns the key in hexadecimal, as a key file stores it.
    pub fn to_text(&self) -> String {
        hex(self.0.as_bytes())
    }
}

impl Signature {
    /// Returns the signature's 64 bytes.
    pub fn to_bytes(&self) -> [u8; 64] {
        std::array::from_fn(|index| self.0[index / 32][index % 32])
    }

    /// Creates a signature from `bytes`, or returns `None` if there are not exactly 64.
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        let (halves, []) = bytes.as_chunks() else { return None };
        halves.try_into().ok().map(Signature)
    }
}

impl PublicKey {
    /// Returns the key's 32 bytes.
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Creates a key from `bytes`, or returns `None` if they are an invalid or weak key.
    pub fn from_bytes(bytes: [u8; 32]) -> Option<Self> {
        let key = VerifyingKey::from_bytes(&bytes).ok().filter(|key| !key.is_weak());
        key.map(|_| PublicKey(bytes))
    }

    /// Returns the run ID of the peer that uses this key at `address`.
    ///
    /// The run ID is public, because views and probes contain it. A peer proves that it owns the run ID by proving that
    /// it holds the key. Finding another key with the same hash takes 2^64 attempts per address. The result is never
    /// [`RunId::NONE`].
    pub fn run_id(self, address: Address) -> RunId {
        let hash: [u8; 32] =
            Sha256::new().chain_update(self.0).chain_update(address.to_string()).finalize().into();
        let first = hash.first_chunk().copied().map(u64::from_be_bytes);
        RunId(first.unwrap_or_default().max(1))
    }

    /// Returns whether `signature` is this key's signature of `text`.
    ///
    /// Verification is strict, so a third party cannot turn a valid signature into a different valid one.
    pub fn has_signed(self, text: &[u8], signature: &Signature) -> bool {
        let cache_key =
            Sha256::new().chain_update(self.0).chain_update(signature.to_bytes()).chain_update(text);
        let cache_key: [u8; 32] = cache_key.finalize().into();
        let index = usize::from(cache_key[0]);
        if VERIFIED.with_borrow(|known| known[index] == cache_key) {
            return true;
        }
        let [r, s] = signature.0;
        let signature = ed25519_dalek::Signature::from_components(r, s);
        let key = VerifyingKey::from_bytes(&self.0);
        let is_valid = key.is_ok_and(|key| key.verify_strict(text, &signature).is_ok());
        if is_valid {
            VERIFIED.with_borrow_mut(|known| known[index] = cache_key);
        }
        is_valid
    }
}

thread_local! {
    /// A cache of the signatures that this thread has verified, as hashes of key, signature and text.
    ///
    /// Verification takes 50 times as long as a lookup, and signatures repeat: each neighbour forwards the same rumor,
    /// and a vote appears again in the log.
    static VERIFIED: RefCell<[[u8; 32]; 256]> = const { RefCell::new([[0; 32]; 256]) };
}

fn parse_key_bytes(text: &str) -> Option<[u8; 32]> {
    unhex(text)?.try_into().ok()
}

impl FromStr for PublicKey {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bytes = parse_key_bytes(text)
            .ok_or_else(|| format!("{text:?} is not a key; expected 64 hexadecimal digits"))?;
        PublicKey::from_bytes(bytes).ok_or_else(|| format!("{text:?} is not a valid Ed25519 public key"))
    }
}

impl FromStr for SecretKey {
    type Err = ();

    /// Parses a key. The error omits the text, because it may be a real key with a typo.
    fn from_str(text: &str) -> Result<Self, ()> {
        parse_key_bytes(text).map(SecretKey::from_bytes).ok_or(())
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PublicKey({}..)", hex(&self.0[..4]))
    }
}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretKey(of {:?})", self.public())
    }
}

impl fmt::Debug for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Signature({}..)", hex(&self.0[0][..4]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the first test vector of RFC 8032.
    #[test]
    fn signature_matches_rfc_8032() {
        let secret = "9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60";
        let key: SecretKey = secret.parse().unwrap();
        let public = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a";
        assert_eq!((key.public().to_string(), key.to_text()), (public.to_owned(), secret.to_owned()));
        let signature = key.sign(b"");
        assert_eq!(hex(&signature.0[0][..8]), "e5564300c360ac72");
        assert!(key.public().has_signed(b"", &signature));
        assert!(!key.public().has_signed(b"x", &signature));
        assert!(!SecretKey::from_bytes([1; 32]).public().has_signed(b"", &signature));
        assert_eq!(format!("{key:?}"), "SecretKey(of PublicKey(d75a9801..))");
    }

    #[test]
    fn run_id_depends_on_key_and_address() {
        let here = "10.0.0.1:6001".parse().unwrap();
        let there = "10.0.0.2:6001".parse().unwrap();
        let [one, other] = [1, 2].map(|random_bytes| SecretKey::derive([random_bytes; 16]).public());
        assert_eq!(one.run_id(here), one.run_id(here));
        assert_ne!(one.run_id(here), other.run_id(here));
        assert_ne!(one.run_id(here), one.run_id(there));
    }

    #[test]
    fn invalid_keys_are_rejected() {
        for text in ["", "d75a98", &"g".repeat(64), &"é".repeat(32)] {
            assert!(
                text.parse::<PublicKey>().unwrap_err().ends_with("expected 64 hexadecimal digits"),
                "{text}"
            );
            assert!(text.parse::<SecretKey>().is_err());
        }
        // The all-zero key is weak: anyone can forge its signatures.
        assert!("0".repeat(64).parse::<PublicKey>().unwrap_err().ends_with("a valid Ed25519 public key"));
    }
}
