//! Who a node is beyond doubt: a key, and what is signed with it.
//!
//! Ed25519. Each signature is over a text of its own kind, so that none means anything elsewhere (`message/ballot`).

use std::cell::RefCell;
use std::fmt;
use std::str::FromStr;

use ed25519_dalek::{Signer, SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::line::{hex, unhex};
use crate::{Address, Life};

/// What everybody may know of a node's key. Written as 64 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PublicKey([u8; 32]);

/// A node's key, which nobody else knows.
#[derive(Clone)]
pub struct SecretKey(SigningKey);

/// What a key has signed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Signature([[u8; 32]; 2]);

impl SecretKey {
    /// The key that these bytes are. Whoever draws them draws a key.
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        SecretKey(SigningKey::from_bytes(&bytes))
    }

    /// The key that a life goes by, from what it has drawn: so much chance is enough.
    pub fn drawn(chance: [u8; 16]) -> Self {
        SecretKey::from_bytes(Sha256::digest(chance).into())
    }

    /// Its public half.
    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.verifying_key().to_bytes())
    }

    /// Signs a text.
    pub fn sign(&self, text: &[u8]) -> Signature {
        let signature = self.0.sign(text);
        Signature([*signature.r_bytes(), *signature.s_bytes()])
    }

    /// As it is kept in a file.
    pub fn to_text(&self) -> String {
        hex(self.0.as_bytes())
    }
}

impl Signature {
    /// As it is written.
    pub fn to_bytes(&self) -> [u8; 64] {
        std::array::from_fn(|place| self.0[place / 32][place % 32])
    }

    /// As it was written, if it can be one.
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        let (halves, []) = bytes.as_chunks() else { return None };
        halves.try_into().ok().map(Signature)
    }
}

impl PublicKey {
    /// As it is written.
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// As it was written; none, if nobody can have it.
    pub fn from_bytes(bytes: [u8; 32]) -> Option<Self> {
        let key = VerifyingKey::from_bytes(&bytes).ok().filter(|key| !key.is_weak());
        key.map(|_| PublicKey(bytes))
    }

    /// The life that goes by this key at that address. Everybody may know it, for it stands in the view and every probe
    /// asks for it; who proves its key is that life itself. To find another key with that hash takes 2^64 attempts, for
    /// each address anew. Never [`Life::NONE`], which is that of programs that have none.
    pub fn life(self, address: Address) -> Life {
        let hash: [u8; 32] =
            Sha256::new().chain_update(self.0).chain_update(address.to_string()).finalize().into();
        let first = hash.first_chunk().copied().map(u64::from_be_bytes);
        Life(first.unwrap_or_default().max(1))
    }

    /// Whether it has signed that text. Strictly: of one text there is one signature, which nobody can turn into
    /// another.
    pub fn has_signed(self, text: &[u8], signature: &Signature) -> bool {
        let name = Sha256::new().chain_update(self.0).chain_update(signature.to_bytes()).chain_update(text);
        let name: [u8; 32] = name.finalize().into();
        let place = usize::from(name[0]);
        if GENUINE.with_borrow(|known| known[place] == name) {
            return true;
        }
        let [r, s] = signature.0;
        let signature = ed25519_dalek::Signature::from_components(r, s);
        let key = VerifyingKey::from_bytes(&self.0);
        let is_genuine = key.is_ok_and(|key| key.verify_strict(text, &signature).is_ok());
        if is_genuine {
            GENUINE.with_borrow_mut(|known| known[place] = name);
        }
        is_genuine
    }
}

thread_local! {
    /// Signatures that were found genuine on this thread, by a hash of key, signature and text. To check one takes
    /// fifty times as long, and many come again: a message from each neighbour, a vote once more in the log.
    static GENUINE: RefCell<[[u8; 32]; 256]> = const { RefCell::new([[0; 32]; 256]) };
}

fn bytes_of(text: &str) -> Option<[u8; 32]> {
    unhex(text)?.try_into().ok()
}

impl FromStr for PublicKey {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bytes =
            bytes_of(text).ok_or_else(|| format!("{text:?} is not a key; expected 64 hexadecimal digits"))?;
        PublicKey::from_bytes(bytes).ok_or_else(|| format!("{text:?} is not a valid Ed25519 public key"))
    }
}

impl FromStr for SecretKey {
    type Err = ();

    /// The text is not repeated in the error: it may be a key with one digit too many.
    fn from_str(text: &str) -> Result<Self, ()> {
        bytes_of(text).map(SecretKey::from_bytes).ok_or(())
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

    /// The first vector of RFC 8032.
    #[test]
    fn keys_and_signatures_are_those_of_the_standard() {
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
    fn a_life_is_the_hash_of_its_key_at_its_address() {
        let here = "10.0.0.1:6001".parse().unwrap();
        let there = "10.0.0.2:6001".parse().unwrap();
        let [one, other] = [1, 2].map(|chance| SecretKey::drawn([chance; 16]).public());
        assert_eq!(one.life(here), one.life(here));
        assert_ne!(one.life(here), other.life(here));
        assert_ne!(one.life(here), one.life(there));
    }

    #[test]
    fn what_is_no_key_is_refused() {
        for text in ["", "d75a98", &"g".repeat(64), &"é".repeat(32)] {
            assert!(
                text.parse::<PublicKey>().unwrap_err().ends_with("expected 64 hexadecimal digits"),
                "{text}"
            );
            assert!(text.parse::<SecretKey>().is_err());
        }
        // Whatever is signed by it, anybody could have signed.
        assert!("0".repeat(64).parse::<PublicKey>().unwrap_err().ends_with("a valid Ed25519 public key"));
    }
}
