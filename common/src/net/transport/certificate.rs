//! An Ed25519 key in the two forms that TLS can present: raw, or in a self-signed X.509 certificate.
//!
//! Only the certificate's key matters. It has a fixed name, never expires and has no issuer but itself. The TLS
//! handshake proves that the presenter holds the key.

use rcgen::{CertificateParams, DnType, PublicKeyData, SignatureAlgorithm, SigningKey, date_time_ymd};
use rustls::RootCertStore;

use crate::{PublicKey, SecretKey};

/// The bytes that precede an Ed25519 key in a `SubjectPublicKeyInfo` (RFC 8410). DER allows no other encoding.
const SPKI_PREFIX: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

/// Encodes `key` as a raw public key (`SubjectPublicKeyInfo`).
pub(super) fn encode_raw_key(key: PublicKey) -> Vec<u8> {
    [&SPKI_PREFIX[..], key.as_bytes()].concat()
}

/// Returns the Ed25519 key of a raw public key or a certificate, or `None` if `der` is neither.
pub(super) fn parse_key(der: &[u8]) -> Option<PublicKey> {
    if let Some(key) = der.strip_prefix(&SPKI_PREFIX) {
        return PublicKey::from_bytes(key.try_into().ok()?);
    }
    // Released nodes present X.509 v1 certificates. `ParsedCertificate` rejects those, but the parser for trust anchors
    // accepts them. The store serves only to reach that parser; nothing is verified against it.
    let mut store = RootCertStore::empty();
    store.add(der.into()).ok()?;
    // An anchor's `SubjectPublicKeyInfo` lacks the outer tag and length.
    let key = store.roots.first()?.subject_public_key_info.strip_prefix(&SPKI_PREFIX[2..])?;
    PublicKey::from_bytes(key.try_into().ok()?)
}

/// Returns a self-signed certificate for `key`.
pub(super) fn certificate(key: &SecretKey) -> Result<Vec<u8>, rcgen::Error> {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "coterie");
    params.serial_number = Some(1_u64.into());
    params.not_before = date_time_ymd(1970, 1, 1);
    params.not_after = date_time_ymd(9999, 12, 31);
    Ok(params.self_signed(&CertificateSigner { secret: key, public: key.public() })?.der().to_vec())
}

/// A key pair as an `rcgen` signer, so that `rcgen` needs no cryptography of its own.
struct CertificateSigner<'a> {
    secret: &'a SecretKey,
    public: PublicKey,
}

impl PublicKeyData for CertificateSigner<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.public.as_bytes()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &rcgen::PKCS_ED25519
    }
}

impl SigningKey for CertificateSigner<'_> {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        Ok(self.secret.sign(message).to_bytes().to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The X.509 v1 certificate that a released node presents for `key()`.
    const RELEASED_NODE: &[u8] = b"\
        \x30\x81\xcd\x30\x81\x80\x02\x01\x01\x30\x05\x06\x03\x2b\x65\x70\x30\x12\x31\x10\x30\x0e\x06\x03\x55\
        \x04\x03\x0c\x07\x63\x6f\x74\x65\x72\x69\x65\x30\x20\x17\x0d\x37\x30\x30\x31\x30\x31\x30\x30\x30\x30\
        \x30\x30\x5a\x18\x0f\x39\x39\x39\x39\x31\x32\x33\x31\x32\x33\x35\x39\x35\x39\x5a\x30\x12\x31\x10\x30\
        \x0e\x06\x03\x55\x04\x03\x0c\x07\x63\x6f\x74\x65\x72\x69\x65\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\
        \x21\x00\xea\x4a\x6c\x63\xe2\x9c\x52\x0a\xbe\xf5\x50\x7b\x13\x2e\xc5\xf9\x95\x47\x76\xae\xbe\xbe\x7b\
        \x92\x42\x1e\xea\x69\x14\x46\xd2\x2c\x30\x05\x06\x03\x2b\x65\x70\x03\x41\x00\xe8\xee\x40\x17\x41\x9b\
        \x69\x42\xc5\x43\xb8\x86\x28\x57\xea\x3c\x53\x1f\x74\x26\xc9\xcd\x69\xf7\x14\x46\xf9\x06\x65\x14\xe1\
        \x50\x0b\x58\xec\x6a\x47\x40\x36\x3d\x9f\x38\xf5\x27\x6b\x74\x02\x38\x82\x7c\xa6\x76\xbc\x09\x97\xa5\
        \x5b\x31\x88\x85\xaf\xa2\x7f\x08";

    /// The X.509 v3 certificate that the released Python client presents for `key()`.
    const RELEASED_PYTHON: &[u8] = b"\
        \x30\x81\xd2\x30\x81\x85\xa0\x03\x02\x01\x02\x02\x01\x01\x30\x05\x06\x03\x2b\x65\x70\x30\x12\x31\x10\
        \x30\x0e\x06\x03\x55\x04\x03\x0c\x07\x63\x6f\x74\x65\x72\x69\x65\x30\x20\x17\x0d\x30\x30\x30\x31\x30\
        \x31\x30\x30\x30\x30\x30\x30\x5a\x18\x0f\x39\x39\x39\x39\x30\x31\x30\x31\x30\x30\x30\x30\x30\x30\x5a\
        \x30\x12\x31\x10\x30\x0e\x06\x03\x55\x04\x03\x0c\x07\x63\x6f\x74\x65\x72\x69\x65\x30\x2a\x30\x05\x06\
        \x03\x2b\x65\x70\x03\x21\x00\xea\x4a\x6c\x63\xe2\x9c\x52\x0a\xbe\xf5\x50\x7b\x13\x2e\xc5\xf9\x95\x47\
        \x76\xae\xbe\xbe\x7b\x92\x42\x1e\xea\x69\x14\x46\xd2\x2c\x30\x05\x06\x03\x2b\x65\x70\x03\x41\x00\x5f\
        \x8e\x74\x23\x0c\xf3\x94\x95\x77\x7b\x5e\xec\x05\x79\x5b\x5b\x23\x40\x74\xe0\x56\x34\xa9\x2f\x54\x73\
        \xf8\xca\x17\x13\x59\x6f\x77\x48\x7f\x74\xc8\x5c\x8e\x6d\x0f\x9f\x1b\x70\xd8\xcf\x29\xd2\xe9\x46\x31\
        \x3b\x7e\x70\xf4\xa3\xa8\x04\x8d\x80\xb5\x2f\x7a\x0a";

    fn key() -> SecretKey {
        SecretKey::from_bytes([7; 32])
    }

    /// A Python test checks that another TLS implementation accepts the certificate.
    #[test]
    fn key_is_parsed_from_new_and_released_encodings() {
        let raw = encode_raw_key(key().public());
        let new = certificate(&key()).unwrap();
        for der in [&raw[..], &new[..], RELEASED_NODE, RELEASED_PYTHON] {
            assert_eq!(parse_key(der), Some(key().public()));
        }
    }

    #[test]
    fn truncated_or_padded_input_is_rejected() {
        let raw = encode_raw_key(key().public());
        for der in [&raw[..], RELEASED_NODE, RELEASED_PYTHON] {
            assert!((0..der.len()).all(|length| parse_key(&der[..length]).is_none()));
            assert_eq!(parse_key(&[der, b"x"].concat()), None);
            assert_eq!(parse_key(&[&b"x"[..], der].concat()), None);
        }
    }

    /// Released nodes take the 32 bytes after the first occurrence of the prefix.
    #[test]
    fn released_nodes_find_key_in_new_certificate() {
        let prefix = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
        let der = certificate(&key()).unwrap();
        let at = der.windows(prefix.len()).position(|window| window == prefix).unwrap() + prefix.len();
        assert_eq!(der[at..].first_chunk(), Some(key().public().as_bytes()));
    }
}
