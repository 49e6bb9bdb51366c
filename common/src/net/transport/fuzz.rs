//! The entry points through which `testing/fuzz` reaches the transport's private parsers. They are not a stable API.

use super::certificate::{encode_raw_key, parse_key};
use super::ports::parse_listener;

/// Parses `der` as the certificate or raw key of a TLS handshake. Panics if it yields a key that it does not contain.
pub fn certificate(der: &[u8]) {
    let Some(key) = parse_key(der) else { return };
    let raw = encode_raw_key(key);
    assert!(der.windows(raw.len()).any(|window| window == raw));
    assert_eq!(parse_key(&raw), Some(key));
}

/// Parses `row` as a row of Linux's socket table.
pub fn socket_table_row(row: &str) {
    std::hint::black_box(parse_listener(row));
}
