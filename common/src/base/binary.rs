//! The binary form of messages, stored data and signed values. No other module names bincode.

use bytes::{BufMut, BytesMut};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

use crate::base::limits::{BACKUP_BYTES_MAX, MESSAGE_BYTES_MAX};

/// An error in deserializing a value from its binary form.
#[derive(Debug, thiserror::Error)]
#[error("malformed message: {0}")]
pub struct MalformedError(String);

/// The limit on bincode's own byte count, which bounds the memory that a false length can make it reserve.
///
/// bincode counts integers at their size in memory, up to eight bytes per encoded byte. With a limit of
/// `MESSAGE_BYTES_MAX`, a view of 20,000 members could be sent but not decoded.
const COUNTED_MAX: usize = 8 * MESSAGE_BYTES_MAX;

/// The same limit for the largest input, which is a backup.
const LARGE_COUNTED_MAX: usize = 8 * BACKUP_BYTES_MAX;

const CONFIG: bincode::config::Configuration<
    bincode::config::LittleEndian,
    bincode::config::Varint,
    bincode::config::Limit<COUNTED_MAX>,
> = bincode::config::standard().with_limit::<COUNTED_MAX>();

/// Serializes a value in binary form, such as a log entry, a snapshot or a Raft message.
///
/// # Panics
///
/// Panics if the value cannot be serialized, which is a bug in its type.
pub fn to_bytes<T: Serialize>(value: &T) -> Vec<u8> {
    bincode::serde::encode_to_vec(value, bincode::config::standard())
        .unwrap_or_else(|error| panic!("cannot serialize a value: {error}"))
}

/// Returns the length of [`to_bytes`] without copying the value.
pub fn encoded_size<T: Serialize>(value: &T) -> usize {
    let mut size = bincode::enc::write::SizeWriter::default();
    let result = bincode::serde::encode_into_writer(value, &mut size, bincode::config::standard());
    assert!(result.is_ok(), "cannot serialize a value: {result:?}");
    size.bytes_written
}

/// Returns the SHA-256 hash of encoded `bytes`.
pub fn digest(bytes: &[u8]) -> [u8; 32] {
    Sha256::digest(bytes).into()
}

/// Appends the binary form of a message to `out`.
pub(crate) fn append<T: Serialize>(message: &T, out: &mut BytesMut) {
    let result = bincode::serde::encode_into_std_write(message, &mut out.writer(), CONFIG);
    assert!(result.is_ok(), "cannot serialize a message: {result:?}");
}

/// Appends the result of [`to_bytes`] to `out`.
pub fn append_bytes<T: Serialize>(value: &T, out: &mut Vec<u8>) {
    struct Appender<'a>(&'a mut Vec<u8>);

    impl bincode::enc::write::Writer for Appender<'_> {
        #[inline]
        fn write(&mut self, bytes: &[u8]) -> Result<(), bincode::error::EncodeError> {
            // Most writes are one byte, for which a copy costs far more than a push.
            match bytes {
                [byte] => self.0.push(*byte),
                _ => self.0.extend_from_slice(bytes),
            }
            Ok(())
        }
    }

    let result = bincode::serde::encode_into_writer(value, Appender(out), bincode::config::standard());
    assert!(result.is_ok(), "cannot serialize a value: {result:?}");
}

/// Deserializes a value from untrusted `bytes`. Trailing bytes are an error.
pub fn from_bytes<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, MalformedError> {
    finish(bytes, bincode::serde::decode_from_slice(bytes, CONFIG))
}

/// Like [`from_bytes`], for a value that borrows from `bytes`.
pub fn from_borrowed_bytes<'a, T: serde::Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, MalformedError> {
    finish(bytes, bincode::serde::borrow_decode_from_slice(bytes, CONFIG))
}

/// Like [`from_bytes`], for a value that may exceed `MESSAGE_BYTES_MAX`: a large view, a large catalog or a backup.
///
/// Only such input gets the higher limit, so a short message cannot make a node reserve more memory.
pub fn from_large_bytes<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, MalformedError> {
    if bytes.len() <= MESSAGE_BYTES_MAX {
        return from_bytes(bytes);
    }
    from_trusted_bytes(bytes)
}

/// Like [`from_bytes`], but with the limit of a backup, for data that a seed wrote.
///
/// Such data can be damaged. Without a limit, a false length would abort the process in the allocator.
pub fn from_trusted_bytes<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, MalformedError> {
    finish(bytes, bincode::serde::decode_from_slice(bytes, CONFIG.with_limit::<LARGE_COUNTED_MAX>()))
}

fn finish<T>(
    bytes: &[u8],
    result: Result<(T, usize), bincode::error::DecodeError>,
) -> Result<T, MalformedError> {
    match result {
        Ok((value, read)) if read == bytes.len() => Ok(value),
        Ok((_, read)) => Err(MalformedError(format!("{} trailing bytes", bytes.len() - read))),
        Err(error) => Err(MalformedError(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn false_length_is_an_error_in_every_decoder() {
        for length in [LARGE_COUNTED_MAX as u64, 1 << 56, u64::MAX] {
            let bytes = to_bytes(&length);
            assert!(from_bytes::<String>(&bytes).is_err());
            assert!(from_borrowed_bytes::<String>(&bytes).is_err());
            assert!(from_large_bytes::<String>(&bytes).is_err());
            assert!(from_trusted_bytes::<String>(&bytes).is_err());
        }
    }
}
