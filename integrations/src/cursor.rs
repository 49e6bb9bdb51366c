//! What a reader was told last.

use std::fmt;
use std::str::FromStr;

use coterie_common::Epoch;

/// Up to where a reader was told everything. It names this when it comes back. The epoch alone would not do: seeds that
/// have lost everything begin anew, and come to the same epochs again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bookmark {
    pub(crate) epoch: Epoch,
    /// The number that `KnownMembers` drew when its steps last began anew.
    pub(crate) story: u64,
}

impl fmt::Display for Bookmark {
    /// `9-4f2a77c01b3e6d58`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:x}", self.epoch, self.story)
    }
}

impl FromStr for Bookmark {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (epoch, story) = text.split_once('-').ok_or(())?;
        let epoch = Epoch(epoch.parse().map_err(drop)?);
        Ok(Bookmark { epoch, story: u64::from_str_radix(story, 16).map_err(drop)? })
    }
}
