//! Cluster versions, and how two nodes agree on one.
//!
//! A version names a set of messages, log entries and rules. A program supports a range of versions.
//!
//! - The Raft log holds the *cluster version*. It governs the seeds, the log and the store. Only an operator raises it.
//! - Each session and each link uses the highest version that both of its ends support, whatever the cluster version.
//!
//! A program supports the versions from [`Version::OLDEST`], so it runs beside the previous release only. A node states its
//! range in a [`Message::Versions`] frame before any other. Pings, pongs, closes and that frame are the same in every
//! version, so a probe needs no range.
//!
//! The versions up to [`Version::EIGHTH`] are frozen, so new messages, entries and rules of the registry go into version 9.
//! Append variants, and never change a released type. A new feature adds one variant to `SessionMessage`, which wraps an
//! enum of the feature's messages. Each new struct ends with [`Extensions`], so that it can gain optional fields.
//!
//! [`Extensions`]: crate::base::extensions::Extensions
//! [`Message::Versions`]: crate::Message::Versions

use std::fmt;

use serde::{Deserialize, Serialize};

/// The maximum length of a release name, in bytes.
pub const RELEASE_BYTES_MAX: usize = 64;

/// A version of the protocol, the log and the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Version(pub u8);

impl Version {
    /// The highest version of release 0.5.0.
    pub const EIGHTH: Version = Version(8);
    /// The version of release 0.6.0.
    pub const NINTH: Version = Version(9);
    /// The lowest version that this program supports: the highest version of the previous release.
    pub const OLDEST: Version = Version::EIGHTH;
    /// The highest version that this program supports.
    pub const LATEST: Version = Version::NINTH;
}

impl Default for Version {
    /// Returns the version of a node that states no range, as release 0.1.0 does.
    fn default() -> Self {
        Version(1)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The versions that a program supports, from `min` to `max` inclusive. The default is that of a node that states none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionRange {
    /// The lowest supported version.
    pub min: Version,
    /// The highest supported version.
    pub max: Version,
}

impl VersionRange {
    /// Returns the range from [`Version::OLDEST`] to `max`.
    pub fn up_to(max: Version) -> Self {
        VersionRange { min: Version::OLDEST, max }
    }

    /// Returns whether `version` is in the range.
    pub fn contains(self, version: Version) -> bool {
        (self.min..=self.max).contains(&version)
    }

    /// Returns the highest version in both ranges. The error is for the node that has `theirs`. It names both ranges and
    /// the remedy.
    pub fn negotiate(self, theirs: VersionRange) -> Result<Version, String> {
        let version = self.max.min(theirs.max);
        if self.contains(version) && theirs.contains(version) {
            return Ok(version);
        }
        let remedy = if theirs.max < self.min {
            concat!("install release ", env!("CARGO_PKG_VERSION"), " on the rejected node")
        } else {
            "install the rejected node's release on the rejecting node"
        };
        Err(format!(
            "incompatible versions: the rejected node supports {theirs}, and the rejecting node supports {self}; {remedy}"
        ))
    }
}

impl fmt::Display for VersionRange {
    /// Formats the range as `1-2`, or as `1` if it has one version.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.min == self.max { self.min.fmt(f) } else { write!(f, "{}-{}", self.min, self.max) }
    }
}

/// A node's statement about its program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Build {
    /// The versions that the node supports.
    pub versions: VersionRange,
    /// The release number, such as `0.1.1`. It is informational.
    pub release: String,
}

impl Build {
    /// Returns the statement of this program, limited to the versions up to `max`.
    pub fn own(max: Version) -> Self {
        Build { versions: VersionRange::up_to(max), release: env!("CARGO_PKG_VERSION").to_owned() }
    }

    /// Returns the versions of a node that sent `build`, or that sent no statement.
    pub fn versions_of(build: Option<&Build>) -> VersionRange {
        build.map_or_default(|build| build.versions)
    }

    /// Returns whether the range is not empty and the release name is safe to print.
    pub(crate) fn is_valid(&self) -> bool {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".+-".contains(&byte);
        (Version::default()..=self.versions.max).contains(&self.versions.min)
            && (1..=RELEASE_BYTES_MAX).contains(&self.release.len())
            && self.release.bytes().all(is_plain)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::codec::{decode, encode};
    use crate::{Address, Message, Wire};

    fn range(min: u8, max: u8) -> VersionRange {
        VersionRange { min: Version(min), max: Version(max) }
    }

    #[test]
    fn negotiation_picks_highest_shared_version() {
        assert_eq!(range(1, 2).negotiate(VersionRange::default()), Ok(Version(1)));
        assert_eq!(range(1, 2).negotiate(range(2, 5)), Ok(Version(2)));
        assert_eq!(range(1, 5).negotiate(range(1, 3)), Ok(Version(3)));
    }

    #[test]
    fn negotiation_error_names_both_ranges_and_the_node_to_upgrade() {
        let error = range(1, 2).negotiate(range(3, 4)).unwrap_err();
        assert!(error.contains("supports 3-4") && error.contains("supports 1-2"), "{error}");
        assert!(error.ends_with("on the rejecting node"), "{error}");
        let error = range(3, 4).negotiate(range(1, 2)).unwrap_err();
        assert!(error.ends_with(concat!(env!("CARGO_PKG_VERSION"), " on the rejected node")), "{error}");
    }

    /// ca2e877 ignores JSON frames of unknown types, and closes the connection on an unknown binary variant.
    #[test]
    fn versions_frame_is_json_on_native_connections() {
        let me: Address = "127.0.0.1:1".parse().unwrap();
        let message = Message::Versions(Build { versions: range(1, 2), release: "0.1.1".to_owned() });
        let frame = encode(&message, Wire::Native, me);
        assert_eq!(&frame[4..], br#"{"type":"COTERIE_VERSIONS","min":1,"max":2,"release":"0.1.1"}"#);
        let decoded = decode(&frame[4..]).unwrap();
        assert_eq!((decoded.wire, decoded.message), (Wire::Native, Some(message.clone())));
        assert!(encode(&message, Wire::Json, me).is_empty());
    }

    #[test]
    fn versions_frame_may_have_unknown_fields() {
        let frame = br#"{"type":"COTERIE_VERSIONS","min":1,"max":9,"release":"7.0.0-rc.1","more":[1]}"#;
        std::assert_matches!(decode(frame).unwrap().message, Some(Message::Versions(_)));
    }

    #[test]
    fn invalid_versions_frame_is_an_error() {
        let longest = "1".repeat(RELEASE_BYTES_MAX);
        let frame = |min: u8, max: u8, release: &str| {
            let frame =
                format!(r#"{{"type":"COTERIE_VERSIONS","min":{min},"max":{max},"release":"{release}"}}"#);
            decode(frame.as_bytes())
        };
        assert!(frame(1, 2, &longest).is_ok());
        for (min, max, release) in
            [(0, 2, "1"), (3, 2, "1"), (1, 2, ""), (1, 2, "<b>"), (1, 2, &format!("{longest}1"))]
        {
            assert!(frame(min, max, release).is_err(), "{min} {max} {release}");
        }
    }
}
