//! A reader's position in the stream of view changes.

use std::fmt;
use std::str::FromStr;

use coterie_common::Epoch;

/// The position up to which a reader has received all changes. The reader presents it to resume.
///
/// The epoch alone is not enough, because seeds that lost their data reuse epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) epoch: Epoch,
    /// The random ID that `KnownMembers` generated when it last reset its history.
    pub(crate) history_id: u64,
}

impl fmt::Display for Cursor {
    /// Formats the cursor as the epoch and the history ID in hex, such as `9-4f2a77c01b3e6d58`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:x}", self.epoch, self.history_id)
    }
}

impl FromStr for Cursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (epoch, history_id) = text.split_once('-').ok_or(())?;
        let epoch = Epoch(epoch.parse().map_err(drop)?);
        Ok(Cursor { epoch, history_id: u64::from_str_radix(history_id, 16).map_err(drop)? })
    }
}
