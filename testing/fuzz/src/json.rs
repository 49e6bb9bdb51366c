//! Fuzzes the JSON protocol. Nodes forward such a message in binary form, which must not change it.

use coterie_common::wire::codec::{decode, encode, from_bytes, to_bytes};
use coterie_common::{Address, Message, Wire};

pub(crate) fn target(input: &[u8]) {
    // `codecs` covers the binary protocol.
    if !input.starts_with(b"{") {
        return;
    }
    let Some(message) = decode(input).ok().and_then(|decoded| decoded.message) else { return };
    let me = Address::new([127, 0, 0, 1].into(), 6_001);
    drop(encode(&message, Wire::Json, me));
    // Even native nodes send their versions as JSON.
    if !matches!(message, Message::Versions(_)) {
        assert_eq!(from_bytes::<Message>(&to_bytes(&message)).ok(), Some(message));
    }
}
