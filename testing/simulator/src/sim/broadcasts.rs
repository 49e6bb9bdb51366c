//! Unique contents for broadcasts, and the record of those that every peer must receive.

use bytes::Bytes;
use coterie_common::Address;

/// The broadcasts that the simulation has made peers send.
#[derive(Debug, Default)]
pub(super) struct Broadcasts {
    count: u64,
    /// The final broadcasts, which every peer must receive.
    finals: Vec<(Address, Bytes)>,
}

impl Broadcasts {
    /// Returns a content that no other broadcast of this run has.
    pub(super) fn next_content(&mut self, prefix: &str) -> Bytes {
        self.count += 1;
        format!("{prefix} {}", self.count).into()
    }

    /// Like [`next_content`](Self::next_content), but pads every seventh content to a size that peers only announce.
    pub(super) fn next_mixed_content(&mut self) -> Bytes {
        let content = self.next_content("message");
        if self.count.is_multiple_of(7) {
            [&content[..], &vec![b' '; 64 << 10]].concat().into()
        } else {
            content
        }
    }

    pub(super) fn record_final(&mut self, origin: Address, content: Bytes) {
        self.finals.push((origin, content));
    }

    pub(super) fn finals(&self) -> &[(Address, Bytes)] {
        &self.finals
    }
}
