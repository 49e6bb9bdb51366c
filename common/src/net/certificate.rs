//! A key as X.509 writes it, bare or in a certificate.
//!
//! In such a certificate nothing counts but the key: it says no name, it lasts for ever, and nobody vouches for it but
//! itself. Whoever shows it proves the key when the connection begins.

use crate::{PublicKey, SecretKey};

const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;

/// A number: the only certificate of its key.
const SERIAL: [u8; 3] = [0x02, 0x01, 0x01];

/// That a key, or a signature, is one of Ed25519.
const ED25519: [u8; 7] = [SEQUENCE, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70];

/// What stands before such a key.
const KEY_HEAD: [u8; 12] = [SEQUENCE, 0x2a, SEQUENCE, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

/// What stands before such a signature.
const SIGNATURE_HEAD: [u8; 3] = [0x03, 0x41, 0x00];

/// That a name, for people, follows.
const COMMON_NAME: [u8; 5] = [0x06, 0x03, 0x55, 0x04, 0x03];

/// A bare key.
pub(super) fn written(key: PublicKey) -> Vec<u8> {
    [&KEY_HEAD[..], key.as_bytes()].concat()
}

/// The key in what another end has shown: bare, or in a certificate. If there are several, it is the first; the other
/// end has to prove whichever is taken.
pub(super) fn key_in(shown: &[u8]) -> Option<PublicKey> {
    let at = shown.windows(KEY_HEAD.len()).position(|head| head == KEY_HEAD)? + KEY_HEAD.len();
    PublicKey::from_bytes(*shown.get(at..)?.first_chunk()?)
}

/// The key in a certificate that it has signed itself.
pub(super) fn certificate(key: &SecretKey) -> Vec<u8> {
    let name = part(0x0c, &[b"coterie"]);
    let name = part(SEQUENCE, &[&part(SET, &[&part(SEQUENCE, &[&COMMON_NAME, &name])])]);
    let from = part(0x17, &[b"700101000000Z"]);
    let until = part(0x18, &[b"99991231235959Z"]);
    let lasts = part(SEQUENCE, &[&from, &until]);
    let told = part(SEQUENCE, &[&SERIAL, &ED25519, &name, &lasts, &name, &written(key.public())]);
    part(SEQUENCE, &[&told, &ED25519, &SIGNATURE_HEAD, &key.sign(&told).to_bytes()])
}

/// A part of that kind, which holds these.
fn part(kind: u8, content: &[&[u8]]) -> Vec<u8> {
    let content = content.concat();
    let Ok(length) = u8::try_from(content.len()) else { panic!("a certificate has {} bytes", content.len()) };
    // From 128 on, a byte says first how many follow that tell the length.
    let head = if length < 0x80 { vec![kind, length] } else { vec![kind, 0x81, length] };
    [head, content].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// That other programs take it for a certificate is tested with one, in Python.
    #[test]
    fn a_key_is_found_bare_and_in_its_certificate() {
        let key = SecretKey::from_bytes([7; 32]);
        let bare = written(key.public());
        let certified = certificate(&key);
        assert_eq!([key_in(&bare), key_in(&certified)], [Some(key.public()); 2]);
        assert_eq!([key_in(&bare[..43]), key_in(&bare[1..]), key_in(b"")], [None; 3]);
    }
}
