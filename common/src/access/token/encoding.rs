//! The binary form of a token.
//!
//! An unrestricted token has the released bytes: five fields, with `uses` as a variable-length integer of 32 bits. A
//! restricted token sets bit 32 of `uses`, and appends its restriction. An older node cannot decode that integer, so it
//! never forwards or stores bytes that a newer node would read differently.

use std::fmt;

use serde::de::{Error, SeqAccess, Visitor};
use serde::ser::SerializeTuple;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Token;
use crate::{PublicKey, Signature, Timestamp};

/// The bit of `uses` that announces a restriction.
const IS_RESTRICTED: u64 = 1 << 32;

/// The fields that every token has.
#[derive(Serialize, Deserialize)]
struct Head {
    number: u64,
    until: Timestamp,
    uses: u64,
    seed: PublicKey,
    signature: Signature,
}

impl Serialize for Token {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Token { number, until, uses, seed, signature, restriction } = self.clone();
        let uses = u64::from(uses) | if restriction.is_some() { IS_RESTRICTED } else { 0 };
        let mut tuple = serializer.serialize_tuple(1 + usize::from(restriction.is_some()))?;
        tuple.serialize_element(&Head { number, until, uses, seed, signature })?;
        restriction.iter().try_for_each(|restriction| tuple.serialize_element(restriction))?;
        tuple.end()
    }
}

impl<'de> Deserialize<'de> for Token {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(2, TokenVisitor)
    }
}

struct TokenVisitor;

impl<'de> Visitor<'de> for TokenVisitor {
    type Value = Token;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a token")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<Token, A::Error> {
        let Head { number, until, uses, seed, signature } =
            parts.next_element()?.ok_or_else(|| A::Error::invalid_length(0, &self))?;
        let restriction = if uses & IS_RESTRICTED == 0 {
            None
        } else {
            Some(parts.next_element()?.ok_or_else(|| A::Error::invalid_length(1, &self))?)
        };
        let uses = u32::try_from(uses & !IS_RESTRICTED).map_err(A::Error::custom)?;
        Ok(Token { number, until, uses, seed, signature, restriction })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SecretKey;
    use crate::access::token::{Restriction, Rights};
    use crate::base::binary::{from_bytes, to_bytes};

    type Released = (u64, Timestamp, u32, PublicKey, Signature);

    #[test]
    fn older_decoder_reads_only_unrestricted_tokens() {
        let key = SecretKey::from_bytes([1; 32]);
        for uses in [0, 1, 251, 70_000, Token::REUSABLE] {
            let token = Token::signed(&key, 7, Timestamp::from_micros(5), uses);
            let released: Released = (token.number, token.until, uses, token.seed, token.signature);
            assert_eq!(to_bytes(&token), to_bytes(&released));
            let read_only = token.restricted(&key, Restriction { name: None, rights: Rights::ReadOnly });
            // The decoder must fail within the token, whatever follows it.
            assert!(from_bytes::<(Released, Restriction)>(&to_bytes(&read_only)).is_err());
            assert_eq!(from_bytes::<Token>(&to_bytes(&read_only)).unwrap(), read_only);
        }
    }
}
