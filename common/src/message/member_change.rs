//! Changes that an operator asks a member to make to its own state.
//!
//! Only a member can sign its state, so the operator's command connects to the member and not to a seed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Edits of a member's tags, by key. `None` removes the tag.
pub type TagEdits = BTreeMap<String, Option<String>>;

/// A change of a member's own state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// Starts or ends maintenance mode.
    Draining(bool),
    /// Sets and removes some tags, and keeps the others.
    Tags(TagEdits),

    // ---- version 5 ----
    /// Starts maintenance mode. The member lists its campaigns before it sends the result.
    Drain {
        /// Whether the member also gives up its leaderships, and wins no others until the mode ends.
        resigns: bool,
    },
}
