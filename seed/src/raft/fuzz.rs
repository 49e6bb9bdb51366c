//! The entry point through which `testing/fuzz` reaches the encoding of Raft's data. It is not a stable API.

use coterie_common::wire::codec::from_bytes;

use super::encoding::rpc::{Reply, Request};
use super::encoding::{Row, decode_row, encode_row};
pub use super::store::migration::fuzz::migrate;
use super::{LogEntry, SnapshotMeta, Vote};

/// Decodes `input` as each message and each kind of row. Panics if a row changes in a round trip.
pub fn decode(input: &[u8]) {
    let _ = (from_bytes::<Request>(input), from_bytes::<Reply>(input));
    check_row::<LogEntry>(input);
    check_row::<SnapshotMeta>(input);
    check_row::<Vote>(input);
}

/// Takes a row as another seed sends it, stores it, and reads it back.
fn check_row<T: Row>(input: &[u8]) {
    let Ok(received) = from_bytes::<T::Encoded>(input) else { return };
    let stored = encode_row::<T>(&received.into());
    assert_eq!(decode_row::<T>(&stored).ok().as_ref().map(encode_row), Some(stored));
}
