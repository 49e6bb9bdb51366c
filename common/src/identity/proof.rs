//! A member's signature, which any node with the view can attribute to a run ID.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::base::log_event::{hex, unhex};
use crate::{Address, PublicKey, RunId, SecretKey, Signature};

/// A signature, with the public key from which the signer's run ID is derived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Proof {
    key: PublicKey,
    signature: Signature,
}

impl Proof {
    /// Signs `text` with `key`.
    pub fn new(key: &SecretKey, text: &[u8]) -> Self {
        Proof { key: key.public(), signature: key.sign(text) }
    }

    /// Returns the signer's run ID at `address`, or `None` if the signature of `text` is invalid.
    pub fn signer(&self, address: Address, text: &[u8]) -> Option<RunId> {
        self.verified_key(text).map(|key| key.run_id(address))
    }

    /// Returns the signer's key, or `None` if the signature of `text` is invalid.
    pub fn verified_key(&self, text: &[u8]) -> Option<PublicKey> {
        self.key.has_signed(text, &self.signature).then_some(self.key)
    }
}

/// Formats the key and the signature in hexadecimal.
impl fmt::Display for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.key, hex(&self.signature.to_bytes()))
    }
}

impl FromStr for Proof {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let bytes = unhex(text).ok_or(())?;
        let (key, signature) = bytes.split_first_chunk().ok_or(())?;
        let key = PublicKey::from_bytes(*key).ok_or(())?;
        Ok(Proof { key, signature: Signature::from_slice(signature).ok_or(())? })
    }
}
