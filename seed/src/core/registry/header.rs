//! The first field of a snapshot: the cluster's ID, its version, and the state that versions after the first add.
//!
//! A snapshot of the first version begins with an `Option<ClusterId>`, and ca2e877 must be able to read it until the
//! cluster is upgraded. The first two variants of `Stored` have the bytes of that option.

use coterie_common::Version;
use coterie_common::message::ClusterId;
use serde::{Deserialize, Serialize};

use super::bars::Bars;
use super::elections::Elections;
use super::reusable::ReusableTokens;
use super::services::Services;

/// The part of the registry whose encoding depends on the cluster version.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub(super) struct Header {
    /// `None` before the bootstrap.
    pub(super) cluster: Option<ClusterId>,
    pub(super) version: Version,
    /// Empty before the third version.
    pub(super) elections: Elections,
    /// Empty before the fourth version.
    pub(super) fourth: FourthState,
}

/// The state that the fourth version adds. Its encoding is released, so it never changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct FourthState {
    pub(super) reusable: ReusableTokens,
    pub(super) bars: Bars,
    pub(super) services: Services,
}

#[derive(Serialize, Deserialize)]
enum Stored {
    Empty,
    First(ClusterId),
    Versioned(ClusterId, Version),
    WithElections(ClusterId, Version, Elections),
    Fourth(ClusterId, Version, Elections, FourthState),
}

impl From<Stored> for Header {
    fn from(stored: Stored) -> Self {
        match stored {
            Stored::Empty => Header::default(),
            Stored::First(cluster) => Header { cluster: Some(cluster), ..Header::default() },
            Stored::Versioned(cluster, version) => {
                Header { cluster: Some(cluster), version, ..Header::default() }
            }
            Stored::WithElections(cluster, version, elections) => {
                Header { cluster: Some(cluster), version, elections, ..Header::default() }
            }
            Stored::Fourth(cluster, version, elections, fourth) => {
                Header { cluster: Some(cluster), version, elections, fourth }
            }
        }
    }
}

impl From<Header> for Stored {
    fn from(Header { cluster, version, elections, fourth }: Header) -> Self {
        match cluster {
            None => Stored::Empty,
            Some(cluster) if version == Version::FIRST => Stored::First(cluster),
            Some(cluster) if version == Version::SECOND => Stored::Versioned(cluster, version),
            Some(cluster) if version == Version::THIRD => Stored::WithElections(cluster, version, elections),
            Some(cluster) => Stored::Fourth(cluster, version, elections, fourth),
        }
    }
}
