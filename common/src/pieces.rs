//! A long message in several frames.
//!
//! A whole view, a snapshot or a message of the longest kind would keep a connection busy for as long as it takes to
//! cross the network, and what keeps its end from being taken for dead would wait. So our own nodes say it in pieces,
//! between which something else may be said. JSON programs know of no pieces: what they say and hear is one frame a
//! message.
//!
//! ```text
//! length | MORE | bytes       length | 1 | a PING       length | LAST | bytes
//! ```

use bytes::{Bytes, BytesMut};

use crate::codec::VERSION;
use crate::limits::MESSAGE_BYTES_MAX;

/// The longest piece, in bytes: some 5 ms of 100 Mbit/s.
pub const PIECE_BYTES: usize = 64 << 10;

/// The first byte of a payload that is a piece, after which more of the message come.
const MORE: u8 = 0xfe;

/// The same of the last piece.
const LAST: u8 = 0xff;

/// The length of a frame, in bytes.
const LENGTH: usize = 4;

/// A piece as it is written: its length and what it is, then a part of the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// In front of it.
    pub head: [u8; LENGTH + 1],
    /// A part of the message's payload.
    pub part: Bytes,
}

impl Piece {
    /// So many bytes it takes.
    pub fn bytes(&self) -> usize {
        self.head.len() + self.part.len()
    }
}

/// The pieces of a frame of ours. None, if it is to go as it is: it is short, or another program's.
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

/// More was said in pieces than a message may have.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("fragmented message exceeds the limit of {MESSAGE_BYTES_MAX} bytes")]
pub struct TooLong;

/// Puts them together again.
#[derive(Debug, Default)]
pub struct Pieces(BytesMut);

impl Pieces {
    /// Whether a message has begun and not ended.
    pub fn is_inside_message(&self) -> bool {
        !self.0.is_empty()
    }

    /// A payload came: the whole message, once it is there. One that is no piece is a message by itself.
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

    /// A frame of ours with so long a payload.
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
