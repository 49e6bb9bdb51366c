//! DER encoding of an Ed25519 key, raw or in a self-signed X.509 certificate.
//!
//! Only the certificate's key matters. It has a fixed name, never expires and has no issuer but itself. The TLS
//! handshake proves that the presenter holds the key.

use crate::{PublicKey, SecretKey};

const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;

/// The serial number, 1. Each key has only one certificate.
const SERIAL: [u8; 3] = [0x02, 0x01, 0x01];

/// The algorithm identifier of Ed25519.
const ED25519: [u8; 7] = [SEQUENCE, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70];

/// The bytes that precede the key in a `SubjectPublicKeyInfo`.
const KEY_HEAD: [u8; 12] = [SEQUENCE, 0x2a, SEQUENCE, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

/// The bytes that precede the signature in its bit string.
const SIGNATURE_HEAD: [u8; 3] = [0x03, 0x41, 0x00];

/// The object identifier of the common name.
const COMMON_NAME: [u8; 5] = [0x06, 0x03, 0x55, 0x04, 0x03];

/// Encodes `key` as a raw public key (`SubjectPublicKeyInfo`).
pub(super) fn encode_raw_key(key: PublicKey) -> Vec<u8> {
    [&KEY_HEAD[..], key.as_bytes()].concat()
}

/// Returns the first Ed25519 key in a raw key or a certificate.
///
/// The input may contain several keys. That is safe, because the remote end has to prove the one that is returned.
pub(super) fn find_key(der: &[u8]) -> Option<PublicKey> {
    let at = der.windows(KEY_HEAD.len()).position(|head| head == KEY_HEAD)? + KEY_HEAD.len();
    PublicKey::from_bytes(*der.get(at..)?.first_chunk()?)
}

/// Returns a self-signed certificate for `key`.
pub(super) fn certificate(key: &SecretKey) -> Vec<u8> {
    let name = der_element(0x0c, &[b"coterie"]);
    let name = der_element(SEQUENCE, &[&der_element(SET, &[&der_element(SEQUENCE, &[&COMMON_NAME, &name])])]);
    let from = der_element(0x17, &[b"700101000000Z"]);
    let until = der_element(0x18, &[b"99991231235959Z"]);
    let validity = der_element(SEQUENCE, &[&from, &until]);
    let to_be_signed =
        der_element(SEQUENCE, &[&SERIAL, &ED25519, &name, &validity, &name, &encode_raw_key(key.public())]);
    der_element(SEQUENCE, &[&to_be_signed, &ED25519, &SIGNATURE_HEAD, &key.sign(&to_be_signed).to_bytes()])
}

/// Encodes a DER element with the tag `kind` and the concatenated `content`.
fn der_element(kind: u8, content: &[&[u8]]) -> Vec<u8> {
    let content = content.concat();
    let Ok(length) = u8::try_from(content.len()) else { panic!("a certificate has {} bytes", content.len()) };
    // A length of 128 or more needs the long form, whose first byte counts the length bytes.
    let head = if length < 0x80 { vec![kind, length] } else { vec![kind, 0x81, length] };
    [head, content].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A Python test checks that another TLS implementation accepts the certificate.
    #[test]
    fn key_is_found_in_both_encodings() {
        let key = SecretKey::from_bytes([7; 32]);
        let bare = encode_raw_key(key.public());
        let certified = certificate(&key);
        assert_eq!([find_key(&bare), find_key(&certified)], [Some(key.public()); 2]);
        assert_eq!([find_key(&bare[..43]), find_key(&bare[1..]), find_key(b"")], [None; 3]);
    }
}
