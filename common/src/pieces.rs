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

use crate::codec::VERSION;
use crate::limits::MESSAGE_BYTES_MAX;

/// The maximum data in one fragment, in bytes. It takes about 5 ms at 100 Mbit/s.
pub const PIECE_BYTES: usize = 64 << 10;

/// The first payload byte of every fragment but the last.
const MORE: u8 = 0xfe;

/// The first payload byte of the last fragment.
const LAST: u8 = 0xff;

/// The size of a frame's length prefix, in bytes.
const LENGTH: usize = 4;

/// One fragment of a message, ready to be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// The length prefix, followed by the `MORE` or `LAST` marker.
    pub head: [u8; LENGTH + 1],
    /// A slice of the message's payload.
    pub part: Bytes,
}

impl Piece {
    /// Returns the fragment's size on the wire.
    pub fn bytes(&self) -> usize {
        self.head.len() + self.part.len()
    }
}

/// Splits a long binary frame into fragments. Returns `None` if the frame is short or JSON.
pub fn cut(frame: &Bytes) -> Option<Vec<Piece>> {
    if frame.len() <= LENGTH + PIECE_BYTES || frame[LENGTH] != VERSION {
        return None;
    }
    let payload = frame.slice(LENGTH..);
    let count = payload.len().div_ceil(PIECE_BYTES);
    let piece = |number: usize| {
        let part = payload.slice(number * PIECE_BYTES..payload.len().min((number + 1) * PIECE_BYTES));
        let [a, b, c, d] = (part.len() as u32 + 1).to_be_bytes();
        Piece { head: [a, b, c, d, if number + 1 == count { LAST } else { MORE }], part }
    };
    Some((0..count).map(piece).collect())
}

/// The error for a fragmented message that exceeds the size limit.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("fragmented message exceeds the limit of {MESSAGE_BYTES_MAX} bytes")]
pub struct TooLong;

/// Reassembles fragmented messages.
#[derive(Debug, Default)]
pub struct Pieces(BytesMut);

impl Pieces {
    /// Returns whether a message is partly reassembled.
    pub fn is_inside_message(&self) -> bool {
        !self.0.is_empty()
    }

    /// Adds a frame's payload, and returns the message if it is complete. An unfragmented payload is returned as it is.
    pub fn take(&mut self, payload: Bytes) -> Result<Option<Bytes>, TooLong> {
        let is_last = match payload.first() {
            Some(&MORE) => false,
            Some(&LAST) => true,
            Some(_) | None => return Ok(Some(payload)),
        };
        if self.0.len() + payload.len() > MESSAGE_BYTES_MAX + 1 {
            return Err(TooLong);
        }
        self.0.extend_from_slice(&payload[1..]);
        Ok(is_last.then(|| std::mem::take(&mut self.0).freeze()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a binary frame with a payload of `length` bytes.
    fn frame(length: usize) -> Bytes {
        let payload = (0..length).map(|place| if place == 0 { VERSION } else { place as u8 });
        (length as u32).to_be_bytes().into_iter().chain(payload).collect()
    }

    #[test]
    fn what_is_cut_is_put_together_again_whatever_is_said_between() {
        for length in [PIECE_BYTES + 1, 2 * PIECE_BYTES, MESSAGE_BYTES_MAX] {
            let frame = frame(length);
            let mut pieces = Pieces::default();
            let cut = cut(&frame).unwrap();
            let (last, others) = cut.split_last().unwrap();
            let payload = |piece: &Piece| [&piece.head[LENGTH..], &piece.part].concat().into();
            for piece in others {
                assert_eq!(piece.part.len(), PIECE_BYTES);
                assert_eq!(pieces.take(payload(piece)), Ok(None));
                let between = Bytes::from_static(&[VERSION, 7]);
                assert_eq!(pieces.take(between.clone()), Ok(Some(between)));
            }
            assert_eq!(pieces.take(payload(last)), Ok(Some(frame.slice(LENGTH..))));
        }
    }

    #[test]
    fn what_is_short_or_anothers_goes_as_it_is() {
        assert_eq!(cut(&frame(PIECE_BYTES)), None);
        let json = [&[0, 2, 0, 0][..], &[b'{'; 2 << 16]].concat();
        assert_eq!(cut(&json.into()), None);
    }

    #[test]
    fn no_more_is_gathered_than_a_message_may_have() {
        let mut pieces = Pieces::default();
        let part = Bytes::from(vec![MORE; MESSAGE_BYTES_MAX / 2 + 1]);
        assert_eq!(pieces.take(part.clone()), Ok(None));
        assert_eq!(pieces.take(part.clone()), Ok(None));
        assert_eq!(pieces.take(part), Err(TooLong));
    }
}
