//! Splits a byte stream into frames: a four-byte big-endian length, then the payload.
//!
//! The decoder does no I/O. Its memory grows with the bytes received, never with the length that a header announces.

use bytes::{Bytes, BytesMut};

use crate::limits::FRAME_BYTES_MAX;

/// The size of the length prefix, in bytes.
const HEADER: usize = 4;

/// An error that prevents reading further frames from a stream.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The remote end started a TLS handshake on a plain connection.
    #[error("started a TLS handshake, but this cluster is insecure (its seed list has no keys)")]
    Tls,
    /// The remote end replied in HTTP. It is probably a web server or a proxy.
    #[error("replied in HTTP, not in the Coterie protocol")]
    Http,
    /// The length exceeds the limit, or the bytes are not a length prefix.
    #[error("announced a frame of {0} bytes; the limit is {FRAME_BYTES_MAX} bytes")]
    TooLong(u32),
}

/// A frame decoder, which buffers the bytes that were received and not yet returned.
#[derive(Debug, Default)]
pub struct Frames {
    buffer: BytesMut,
}

impl Frames {
    /// Returns the buffer to which the caller appends received bytes.
    pub fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// Returns whether the buffer holds bytes of a frame that has not been returned.
    pub fn is_inside_frame(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Returns the payload of the next frame, or `None` if the frame is incomplete.
    pub fn next_frame(&mut self) -> Result<Option<Bytes>, FrameError> {
        // The first byte identifies most foreign protocols, so do not wait for the other three.
        match self.buffer.first() {
            None | Some(0) => {}
            Some(0x16) => return Err(FrameError::Tls),
            Some(b'H') => return Err(FrameError::Http),
            Some(&byte) => return Err(FrameError::TooLong(u32::from(byte) << 24)),
        }
        let Some(header) = self.buffer.first_chunk::<HEADER>() else { return Ok(None) };
        let length = u32::from_be_bytes(*header);
        if length as usize > FRAME_BYTES_MAX {
            return Err(FrameError::TooLong(length));
        }
        let whole = HEADER + length as usize;
        if self.buffer.len() < whole {
            return Ok(None);
        }
        let frame = self.buffer.split_to(whole).freeze();
        Ok(Some(frame.slice(HEADER..)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn framed(payloads: &[Vec<u8>]) -> Vec<u8> {
        let frame = |p: &Vec<u8>| [&(p.len() as u32).to_be_bytes()[..], p].concat();
        payloads.iter().flat_map(frame).collect()
    }

    proptest! {
        #[test]
        fn frames_survive_any_chunking(
            payloads in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 0..6),
            cut in 1_usize..9,
        ) {
            let mut frames = Frames::default();
            let mut out = Vec::new();
            for chunk in framed(&payloads).chunks(cut) {
                frames.buffer().extend_from_slice(chunk);
                while let Some(payload) = frames.next_frame().unwrap() {
                    out.push(payload.to_vec());
                }
            }
            prop_assert_eq!(out, payloads);
            prop_assert!(!frames.is_inside_frame());
        }
    }

    #[test]
    fn partial_frame_is_not_an_error() {
        let whole = framed(&[b"hello".to_vec()]);
        for cut in 0..whole.len() {
            let mut frames = Frames::default();
            frames.buffer().extend_from_slice(&whole[..cut]);
            assert_eq!(frames.next_frame(), Ok(None), "cut at {cut}");
            assert_eq!(frames.is_inside_frame(), cut > 0);
        }
    }

    #[test]
    fn foreign_protocols_are_detected_early() {
        let error = |bytes: &[u8]| {
            let mut frames = Frames::default();
            frames.buffer().extend_from_slice(bytes);
            frames.next_frame().unwrap_err()
        };
        assert_eq!(error(&[0x16, 3, 1]), FrameError::Tls);
        assert_eq!(error(b"HTTP/1.1 400 Bad Request"), FrameError::Http);
        assert_eq!(error(b"GET / HTTP/1.1"), FrameError::TooLong(u32::from(b'G') << 24));
        assert_eq!(error(&[0, 0x20, 0, 1]), FrameError::TooLong((2 << 20) + 1));
        let mut at_the_limit = Frames::default();
        at_the_limit.buffer().extend_from_slice(&[0, 0x20, 0, 0, 7]);
        assert_eq!(at_the_limit.next_frame(), Ok(None));
    }
}
