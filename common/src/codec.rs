//! Encodes and decodes messages.
//!
//! A payload that begins with `{` is JSON. A payload that begins with [`VERSION`] is bincode, which native nodes use. A
//! node replies in the encoding of the request. No other module names bincode.

use bytes::{BufMut, Bytes, BytesMut};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::json::{self, JsonError};
use crate::limits::MESSAGE_BYTES_MAX;
use crate::{Address, Message, Wire};

/// The version of the binary protocol, and the first byte of each payload. Other versions are rejected.
pub const VERSION: u8 = 5;

/// An error in decoding a payload. The connection cannot be read any further.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// The payload is empty.
    #[error("empty payload")]
    Empty,
    /// The payload is neither JSON nor a supported protocol version.
    #[error("unsupported protocol version {0}; this node supports version {VERSION}")]
    Version(u8),
    /// The binary message is malformed.
    #[error("malformed message: {0}")]
    Malformed(String),
    /// The JSON message is malformed.
    #[error("{0}")]
    Json(#[from] JsonError),
}

/// A decoded payload.
#[derive(Clone, Debug, PartialEq)]
pub struct Decoded {
    /// The payload's encoding.
    pub wire: Wire,
    /// The message, or `None` for a JSON message of a type that nodes ignore.
    pub message: Option<Message>,
}

/// Decodes the payload of one frame.
pub fn decode(payload: &[u8]) -> Result<Decoded, CodecError> {
    match payload.first() {
        None => Err(CodecError::Empty),
        Some(b'{') => Ok(Decoded { wire: Wire::Json, message: json::decode(payload)? }),
        Some(&VERSION) => Ok(Decoded { wire: Wire::Native, message: Some(from_bytes(&payload[1..])?) }),
        Some(&other) => Err(CodecError::Version(other)),
    }
}

/// Encodes `message` from the sender `me` as length-prefixed frames.
///
/// The result is empty if `wire` is JSON and the message has no JSON form.
pub fn encode(message: &Message, wire: Wire, me: Address) -> Bytes {
    let mut out = BytesMut::new();
    match wire {
        Wire::Native => {
            out.put_u32(0);
            out.put_u8(VERSION);
            let mut writer = out.writer();
            let result = bincode::serde::encode_into_std_write(message, &mut writer, CONFIG);
            assert!(result.is_ok(), "cannot serialize a message: {result:?}");
            out = writer.into_inner();
            let length = out.len() - 4;
            out[..4].copy_from_slice(&(length as u32).to_be_bytes());
        }
        Wire::Json => {
            for payload in json::encode(message, me) {
                out.put_u32(payload.len() as u32);
                out.put_slice(&payload);
            }
        }
    }
    out.freeze()
}

/// The limit on bincode's own byte count, which bounds the memory that a false length can make it reserve.
///
/// bincode counts integers at their size in memory, up to eight bytes per encoded byte. With a limit of
/// `MESSAGE_BYTES_MAX`, a view of 20,000 members could be sent but not decoded.
const COUNTED_MAX: usize = 8 * MESSAGE_BYTES_MAX;

const CONFIG: bincode::config::Configuration<
    bincode::config::LittleEndian,
    bincode::config::Varint,
    bincode::config::Limit<COUNTED_MAX>,
> = bincode::config::standard().with_limit::<COUNTED_MAX>();

/// Serializes a value in binary form, such as a log entry, a snapshot or an openraft message.
///
/// # Panics
///
/// Panics if the value cannot be serialized, which is a bug in its type.
pub fn to_bytes<T: Serialize>(value: &T) -> Vec<u8> {
    let result = bincode::serde::encode_to_vec(value, bincode::config::standard());
    match result {
        Ok(bytes) => bytes,
        Err(error) => panic!("cannot serialize a value: {error}"),
    }
}

/// Deserializes a value from untrusted `bytes`. Trailing bytes are an error.
pub fn from_bytes<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    finish(bytes, bincode::serde::decode_from_slice(bytes, CONFIG))
}

/// Like [`from_bytes`], but without a size limit, for data that this node wrote itself.
pub fn from_trusted_bytes<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    finish(bytes, bincode::serde::decode_from_slice(bytes, bincode::config::standard()))
}

fn finish<T>(bytes: &[u8], result: Result<(T, usize), bincode::error::DecodeError>) -> Result<T, CodecError> {
    match result {
        Ok((value, read)) if read == bytes.len() => Ok(value),
        Ok((_, read)) => Err(CodecError::Malformed(format!("{} trailing bytes", bytes.len() - read))),
        Err(error) => Err(CodecError::Malformed(error.to_string())),
    }
}
