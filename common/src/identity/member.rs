//! The identity of a member: its address, run ID and incarnation.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Address;
use crate::base::log_event::{Value, quoted};

/// A run ID: the random number that identifies one run of a member.
///
/// A peer generates a new run ID at every start and every rejoin, by hashing a new key and its address. Probes use it
/// to distinguish successive processes at one address. A JSON client that sends no run ID has [`NONE`](Self::NONE).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RunId(pub u64);

impl RunId {
    /// The run ID of a JSON client that does not send one.
    pub const NONE: RunId = RunId(0);
}

impl fmt::Display for RunId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// The number of one admission to the cluster: the index of the Raft log entry that admitted the member.
///
/// A member that joins later has a higher incarnation. Numbers repeat only if all data directories are rolled back to
/// older copies, or if a new cluster starts below them, because of `--first-epoch` or a clock that was set back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Incarnation(pub u64);

impl Incarnation {
    /// No incarnation. A registration at a free address replaces this value.
    pub const NONE: Incarnation = Incarnation(0);
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The version number of a view: the index of the Raft log entry that produced it.
///
/// Epochs increase, with gaps, so they can serve as fencing tokens. They go back only if all data directories are
/// rolled back to older copies, or if a new cluster starts below them, because of `--first-epoch` or a clock that was
/// set back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Epoch(pub u64);

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The wire protocol with which a member registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Wire {
    /// The binary protocol of the Rust library and the Coterie binaries.
    Native,
    /// The JSON protocol for clients in other languages.
    Json,
}

/// The identity of a member: its address and incarnation, displayed as `10.0.0.7:6001#4`.
///
/// A process that restarts or rejoins at the same address gets a new ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberId {
    /// The address at which the member is reached.
    pub address: Address,
    /// The number that distinguishes this member from earlier and later ones at the same address.
    pub incarnation: Incarnation,
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.address, self.incarnation)
    }
}

/// A member's key-value metadata, which every member sees in its view.
pub type Tags = BTreeMap<String, String>;

/// Returns the size of `tags` that counts against the limits: keys and values, plus two bytes per pair.
pub fn tag_bytes(tags: &Tags) -> usize {
    tags.iter().map(|(key, value)| key.len() + value.len() + 2).sum()
}

/// Formats tags with a space before each pair, as in `role=cache zone=b`.
///
/// Tags are untrusted input, so a key or value with special characters is quoted and escaped.
pub fn format_tags(tags: &Tags) -> String {
    let word = |text: &String| Value::from(text.as_str()).to_string();
    // Unquoted, the key `role=db` would look like the key `role`.
    let key_word = |key: &String| if key.contains('=') { quoted(key) } else { word(key) };
    tags.iter().map(|(key, value)| format!(" {}={}", key_word(key), word(value))).collect()
}

impl From<Epoch> for Value {
    fn from(epoch: Epoch) -> Self {
        Value::Number(epoch.0)
    }
}

impl From<Incarnation> for Value {
    fn from(incarnation: Incarnation) -> Self {
        Value::Number(incarnation.0)
    }
}

/// One member of the cluster, as it appears in a view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The member's address and incarnation.
    pub id: MemberId,
    /// The member's run ID.
    pub life: RunId,
    /// The wire protocol that the member uses.
    pub wire: Wire,
    /// The member's tags.
    pub tags: Tags,
    /// The epoch at which the tags or services last changed, or at which the member joined if they never changed.
    pub updated: Epoch,
}

impl fmt::Display for Member {
    /// Formats the member as `10.0.0.7:6001#4 role=cache zone=b`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.id, format_tags(&self.tags))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_in_tags_are_escaped() {
        let tags = [("role", "cache"), ("x", "1\n10.0.0.66:6001"), ("y", "\u{1b}[2J")];
        let tags = tags.map(|(key, value)| (key.to_owned(), value.to_owned()));
        assert_eq!(format_tags(&tags.into()), r#" role=cache x="1\n10.0.0.66:6001" y="\u001b[2J""#);
        assert_eq!(format_tags(&[("role=db".to_owned(), "a=b".to_owned())].into()), r#" "role=db"=a=b"#);
    }
}
