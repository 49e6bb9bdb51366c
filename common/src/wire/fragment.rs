//! Fragmentation of long messages.
//!
//! A whole view, a snapshot or a large broadcast would block its connection and delay the pings that show that the
//! sender is alive. Native nodes therefore send long messages in fragments, and may send other frames between them.
//! JSON messages are never fragmented.
//!
//! ```text
//! length | MORE | bytes       length | 1 | a PING       length | LAST | bytes
//! ```

use bytes::{Bytes, BytesMut};

use crate::base::limits::MESSAGE_BYTES_MAX;
use crate::wire::codec::VERSION;
use crate::wire::compression::COMPRESSED;

/// The maximum data in one fragment, in bytes. It takes about 5 ms at 100 Mbit/s.
pub const FRAGMENT_BYTES: usize = 64 << 10;

/// The first payload byte of every fragment but the last.
const MORE: u8 = 0xfe;

/// The first payload byte of the last fragment.
const LAST: u8 = 0xff;

/// The size of a frame's length prefix, in bytes.
const LENGTH: usize = 4;

/// One fragment of a message, ready to be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fragment {
    /// The length prefix, followed by the `MORE` or `LAST` marker.
    pub head: [u8; LENGTH + 1],
    /// A slice of the message's payload.
    pub part: Bytes,
}

impl Fragment {
    /// Returns the fragment's size on the wire.
    pub fn bytes(&self) -> usize {
        self.head.len() + self.part.len()
    }
}

/// Splits a long binary frame into fragments. Returns `None` if the frame is short or JSON.
pub fn split(frame: &Bytes) -> Option<Vec<Fragment>> {
    if frame.len() <= LENGTH + FRAGMENT_BYTES || ![VERSION, COMPRESSED].contains(&frame[LENGTH]) {
        return None;
    }
    let payload = frame.slice(LENGTH..);
    let count = payload.len().div_ceil(FRAGMENT_BYTES);
    let fragment = |number: usize| {
        let part = payload.slice(number * FRAGMENT_BYTES..payload.len().min((number + 1) * FRAGMENT_BYTES));
        let [a, b, c, d] = (part.len() as u32 + 1).to_be_bytes();
        Fragment { head: [a, b, c, d, if number + 1 == count { LAST } else { MORE }], part }
    };
    Some((0..count).map(fragment).collect())
}

/// The error for a fragmented message that exceeds the size limit.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("fragmented message exceeds the limit of {0} bytes")]
pub struct TooLong(usize);

/// Reassembles fragmented messages.
#[derive(Debug)]
pub struct Reassembler {
    partial: BytesMut,
    bytes_max: usize,
}

impl Default for Reassembler {
    fn default() -> Self {
        Reassembler::new(MESSAGE_BYTES_MAX)
    }
}

impl Reassembler {
    /// Creates a reassembler for messages of up to `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> Self {
        Reassembler { partial: BytesMut::new(), bytes_max }
    }

    /// Returns whether a message is partly reassembled.
    pub fn is_inside_message(&self) -> bool {
        !self.partial.is_empty()
    }

    /// Adds a frame's payload, and returns the message if it is complete. An unfragmented payload is returned as it is.
    pub fn push(&mut self, payload: Bytes) -> Result<Option<Bytes>, TooLong> {
        let is_last = match payload.first() {
            Some(&MORE) => false,
            Some(&LAST) => true,
            Some(_) | None => return Ok(Some(payload)),
        };
        if self.partial.len() + payload.len() > self.bytes_max + 1 {
            return Err(TooLong(self.bytes_max));
        }
        self.partial.extend_from_slice(&payload[1..]);
        Ok(is_last.then(|| std::mem::take(&mut self.partial).freeze()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a binary frame with a payload of `length` bytes.
    fn frame(length: usize) -> Bytes {
        let payload = (0..length).map(|index| if index == 0 { VERSION } else { index as u8 });
        (length as u32).to_be_bytes().into_iter().chain(payload).collect()
    }

    #[test]
    fn interleaved_fragments_are_reassembled() {
        for length in [FRAGMENT_BYTES + 1, 2 * FRAGMENT_BYTES, MESSAGE_BYTES_MAX] {
            let frame = frame(length);
            let mut reassembler = Reassembler::default();
            let split = split(&frame).unwrap();
            let (last, others) = split.split_last().unwrap();
            let payload = |fragment: &Fragment| [&fragment.head[LENGTH..], &fragment.part].concat().into();
            for fragment in others {
                assert_eq!(fragment.part.len(), FRAGMENT_BYTES);
                assert_eq!(reassembler.push(payload(fragment)), Ok(None));
                let between = Bytes::from_static(&[VERSION, 7]);
                assert_eq!(reassembler.push(between.clone()), Ok(Some(between)));
            }
            assert_eq!(reassembler.push(payload(last)), Ok(Some(frame.slice(LENGTH..))));
        }
    }

    #[test]
    fn short_and_json_frames_are_not_split() {
        assert_eq!(split(&frame(FRAGMENT_BYTES)), None);
        let json = [&[0, 2, 0, 0][..], &[b'{'; 2 << 16]].concat();
        assert_eq!(split(&json.into()), None);
    }

    #[test]
    fn oversized_message_is_rejected() {
        let mut reassembler = Reassembler::default();
        let part = Bytes::from(vec![MORE; MESSAGE_BYTES_MAX / 2 + 1]);
        assert_eq!(reassembler.push(part.clone()), Ok(None));
        assert_eq!(reassembler.push(part.clone()), Ok(None));
        assert_eq!(reassembler.push(part), Err(TooLong(MESSAGE_BYTES_MAX)));
    }
}
