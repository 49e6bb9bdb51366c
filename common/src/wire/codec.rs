//! Encodes and decodes messages.
//!
//! A payload that begins with `{` is JSON. A payload that begins with [`VERSION`] is bincode, which native nodes use. A
//! node replies in the encoding of the request.
//!
//! [`Message::Versions`] is the exception: native nodes send it as JSON. A node of release 0.1.0 ignores a JSON
//! message that it does not know, but closes the connection on an unknown binary one.

use bytes::{BufMut, Bytes, BytesMut};

pub use crate::base::binary::{
    MalformedError, append_bytes, digest, encoded_size, from_borrowed_bytes, from_bytes, from_large_bytes,
    from_trusted_bytes, to_bytes,
};
use crate::wire::json::{self, JsonError};
use crate::{Address, Message, Wire, base::binary};

/// The first byte of each binary payload. It never changes, because [`crate::base::version`] describes how the protocol evolves.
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
    #[error(transparent)]
    Malformed(#[from] MalformedError),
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
        Some(b'{') => Ok(json::decode(payload).map(|(wire, message)| Decoded { wire, message })?),
        Some(&VERSION) => Ok(Decoded { wire: Wire::Native, message: Some(from_large_bytes(&payload[1..])?) }),
        Some(&other) => Err(CodecError::Version(other)),
    }
}

/// Decodes the payloads of one connection.
///
/// A seed refuses a client that announces the JSON extension of release 0.5.0. That client names itself only in its
/// `PING`, and with a scoped token it never registers after a `PONG`. At a seed, that `PING` therefore becomes a
/// registration, whose rejection the client shows to its user.
#[derive(Debug)]
pub struct Decoder {
    is_at_seed: bool,
    has_announced_extension: bool,
}

impl Decoder {
    /// Creates the decoder of a new connection.
    pub fn new(is_at_seed: bool) -> Self {
        Decoder { is_at_seed, has_announced_extension: false }
    }

    /// Decodes the payload of the next frame.
    pub fn decode(&mut self, payload: &[u8]) -> Result<Decoded, CodecError> {
        let mut decoded = decode(payload)?;
        match (decoded.wire, &decoded.message) {
            (Wire::Json, Some(Message::Versions(_))) => self.has_announced_extension = true,
            (Wire::Json, Some(Message::Ping { .. })) if self.is_at_seed && self.has_announced_extension => {
                decoded.message = json::decode_ping_as_registration(payload)?;
            }
            _ => {}
        }
        Ok(decoded)
    }
}

/// Encodes `message` from the sender `me` as length-prefixed frames.
///
/// The result is empty if `wire` is JSON and the message has no JSON form.
pub fn encode(message: &Message, wire: Wire, me: Address) -> Bytes {
    let mut out = BytesMut::new();
    let put_frame = |payload: Vec<u8>| {
        out.put_u32(payload.len() as u32);
        out.put_slice(&payload);
    };
    match (wire, message) {
        (Wire::Native, Message::Versions(build)) => {
            json::encode_versions(build).into_iter().for_each(put_frame);
        }
        (Wire::Native, _) => {
            out.put_u32(0);
            out.put_u8(VERSION);
            binary::append(message, &mut out);
            let length = out.len() - 4;
            out[..4].copy_from_slice(&(length as u32).to_be_bytes());
        }
        (Wire::Json, _) => json::encode(message, me).into_iter().for_each(put_frame),
    }
    out.freeze()
}
