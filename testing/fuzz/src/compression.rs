//! Fuzzes compression. Any payload expands within the limit, and any frame survives a round trip.

use bytes::Bytes;
use coterie_common::base::limits::COMPRESSED_MESSAGE_BYTES_MAX;
use coterie_common::wire::codec::VERSION;
use coterie_common::wire::compression::{COMPRESSED, Compressor, expand};

pub(crate) fn target(input: &[u8]) {
    if let Ok(expanded) = expand([&[COMPRESSED], input].concat().into()) {
        assert!(expanded.len() <= COMPRESSED_MESSAGE_BYTES_MAX);
    }
    // The later frames end like the first, so they may reuse its compression.
    let mut compressor = Compressor::default();
    let shift = input.first().map_or(0, |it| usize::from(*it).min(input.len()));
    for start in [&[][..], &input[..shift], &input[shift..]] {
        let payload = [&[VERSION], start, input].concat();
        let frame = Bytes::from([&(payload.len() as u32).to_be_bytes(), &payload[..]].concat());
        assert_eq!(expand(compressor.compress(frame).slice(4..)), Ok(payload.into()));
    }
}
