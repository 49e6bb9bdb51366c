//! Compression of the long messages that a seed sends on a session.
//!
//! ```text
//! length | COMPRESSED | size of the original payload (4 bytes) | n (1 byte) | n plain bytes | the rest, deflated
//! ```
//!
//! The admissions of one batch differ only in their first bytes. Those stay plain, so the batch shares one compression.
//! No other module names the compression library.

use bytes::{BufMut, Bytes, BytesMut};
use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::inflate::decompress_to_vec_with_limit;

use crate::base::limits::COMPRESSED_MESSAGE_BYTES_MAX;
use crate::wire::codec::VERSION;

/// The first byte of a compressed payload.
pub const COMPRESSED: u8 = 0xfd;

/// The size of the shortest payload that is compressed. A shorter one fits into one packet anyway.
const PAYLOAD_BYTES_MIN: usize = 1 << 10;

/// The number of plain bytes. It covers the type of an admission and its incarnation.
const PLAIN_BYTES: usize = 16;

/// The level of deflate. A seed compresses on the thread that serves its sessions, and higher levels gain little. Level 1
/// is hardly faster, and misses the tags that members of one application share.
const LEVEL: u8 = 2;

/// The size of a frame's length prefix, in bytes.
const LENGTH: usize = 4;

/// Compresses frames, and keeps the last result for the next frame with the same end.
#[derive(Debug, Default)]
pub struct Compressor {
    /// The end of the last payload, and its compressed form.
    last: Option<(Bytes, Vec<u8>)>,
}

impl Compressor {
    /// Returns the compressed form of a binary frame, or the frame itself if it is short, too long or incompressible.
    pub fn compress(&mut self, frame: Bytes) -> Bytes {
        let payload = frame.slice(LENGTH.min(frame.len())..);
        if !(PAYLOAD_BYTES_MIN..=COMPRESSED_MESSAGE_BYTES_MAX).contains(&payload.len())
            || payload[0] != VERSION
        {
            return frame;
        }
        let is_reusable = |(end, _): &(Bytes, _)| {
            payload.len() <= end.len() + usize::from(u8::MAX) && payload.ends_with(end)
        };
        let last = self.last.take().filter(is_reusable);
        let (end, deflated) = self.last.insert(last.unwrap_or_else(|| {
            let end = payload.slice(PLAIN_BYTES..);
            let deflated = compress_to_vec(&end, LEVEL);
            (end, deflated)
        }));
        let plain = &payload[..payload.len() - end.len()];
        let length = 6 + plain.len() + deflated.len();
        if length >= payload.len() {
            return frame;
        }
        let mut out = BytesMut::with_capacity(LENGTH + length);
        out.put_u32(length as u32);
        out.put_u8(COMPRESSED);
        out.put_u32(payload.len() as u32);
        out.put_u8(plain.len() as u8);
        out.put_slice(plain);
        out.put_slice(deflated);
        out.freeze()
    }
}

/// The error for a compressed payload that is damaged, or that claims a size above the limit.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("compressed message is damaged, or expands to more than {COMPRESSED_MESSAGE_BYTES_MAX} bytes")]
pub struct Undecodable;

/// Returns the original of a compressed payload. Any other payload is returned as it is.
pub fn expand(payload: Bytes) -> Result<Bytes, Undecodable> {
    let Some((&COMPRESSED, body)) = payload.split_first() else { return Ok(payload) };
    let [a, b, c, d, plain_bytes, rest @ ..] = body else { return Err(Undecodable) };
    let size = u32::from_be_bytes([*a, *b, *c, *d]) as usize;
    let (plain, deflated) = rest.split_at_checked(usize::from(*plain_bytes)).ok_or(Undecodable)?;
    let expected = size.checked_sub(plain.len()).filter(|_| size <= COMPRESSED_MESSAGE_BYTES_MAX);
    let expected = expected.ok_or(Undecodable)?;
    let end = decompress_to_vec_with_limit(deflated, expected).map_err(|_| Undecodable)?;
    if end.len() == expected { Ok([plain, &end].concat().into()) } else { Err(Undecodable) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(start: &[u8], size: usize) -> Bytes {
        let body = (0..size - 1 - start.len()).rev().map(|index| (index % 251) as u8);
        let payload = [VERSION].into_iter().chain(start.iter().copied()).chain(body);
        (size as u32).to_be_bytes().into_iter().chain(payload).collect()
    }

    #[test]
    fn only_sizes_within_the_limits_are_compressed() {
        let (least, most) = (PAYLOAD_BYTES_MIN, COMPRESSED_MESSAGE_BYTES_MAX);
        for (size, is_compressed) in
            [(1, false), (least - 1, false), (least, true), (most, true), (most + 1, false)]
        {
            let original = frame(&[], size);
            let sent = Compressor::default().compress(original.clone());
            assert_eq!(sent.len() < original.len(), is_compressed, "{size}");
            assert_eq!(sent[..LENGTH], ((sent.len() - LENGTH) as u32).to_be_bytes());
            assert!(expand(sent.slice(LENGTH..)) == Ok(original.slice(LENGTH..)), "{size}");
        }
    }

    #[test]
    fn frames_with_the_same_end_share_one_compression() {
        let mut compressor = Compressor::default();
        let mut compress = |original: Bytes| {
            assert_eq!(
                expand(compressor.compress(original.clone()).slice(LENGTH..)).unwrap(),
                original[LENGTH..]
            );
            compressor.last.as_ref().unwrap().0.clone()
        };
        let first = compress(frame(&[7], 5_000));
        assert_eq!(compress(frame(&[8, 9, 10], 5_002)).as_ptr(), first.as_ptr());
        assert_eq!(compress(frame(&[], 4_999)).as_ptr(), first.as_ptr());
        assert_ne!(compress(frame(&[1; 20], 5_000)).as_ptr(), first.as_ptr());
        compress(frame(&[], 9_000));
    }

    #[test]
    fn false_size_or_damage_is_an_error() {
        let claiming = |size: usize, zeros: usize| {
            let deflated = compress_to_vec(&vec![0; zeros], LEVEL);
            Bytes::from([&[COMPRESSED][..], &(size as u32).to_be_bytes(), &[0], &deflated].concat())
        };
        let (good, too_long) = (claiming(9_000, 9_000), COMPRESSED_MESSAGE_BYTES_MAX + 1);
        assert!(expand(good.clone()).is_ok());
        for (size, zeros) in [(8_999, 9_000), (9_001, 9_000), (0, 9_000), (too_long, too_long)] {
            assert_eq!(expand(claiming(size, zeros)).err(), Some(Undecodable), "{size}");
        }
        assert!((1..good.len()).all(|end| expand(good.slice(..end)).is_err()));
    }
}
