//! Reads fuzz input as a stream of choices. Every byte string is valid, because missing bytes read as zero.

use std::borrow::Cow;

/// The unread rest of an input.
pub(crate) struct Stream<'a>(&'a [u8]);

impl<'a> Stream<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Stream(bytes)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the next byte.
    pub(crate) fn byte(&mut self) -> u8 {
        let Some((first, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        *first
    }

    /// Returns a number below `bound`.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        u64::from(self.byte()) % bound
    }

    /// Reads a length byte, and returns up to that many of the following bytes.
    pub(crate) fn slice(&mut self) -> &'a [u8] {
        let length = usize::from(self.byte()).min(self.0.len());
        let (slice, rest) = self.0.split_at(length);
        self.0 = rest;
        slice
    }
}

/// Splits `input` at its first zero byte into a text and the remaining bytes.
pub(crate) fn text_and_rest(input: &[u8]) -> (Cow<'_, str>, &[u8]) {
    let mut parts = input.splitn(2, |byte| *byte == 0);
    (String::from_utf8_lossy(parts.next().unwrap_or_default()), parts.next().unwrap_or_default())
}
