//! The first field of a snapshot: the cluster's ID and version.
//!
//! A snapshot of the first version begins with an `Option<ClusterId>`, and ca2e877 must be able to read it until the
//! cluster is upgraded. The first two variants of `Stored` have the bytes of that option.

use coterie_common::Version;
use coterie_common::message::ClusterId;
use serde::{Deserialize, Serialize};

/// The cluster's ID and version.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub(super) struct Header {
    /// `None` before the bootstrap.
    pub(super) cluster: Option<ClusterId>,
    pub(super) version: Version,
}

#[derive(Serialize, Deserialize)]
enum Stored {
    Empty,
    First(ClusterId),
    Versioned(ClusterId, Version),
}

impl From<Stored> for Header {
    fn from(stored: Stored) -> Self {
        match stored {
            Stored::Empty => Header::default(),
            Stored::First(cluster) => Header { cluster: Some(cluster), version: Version::FIRST },
            Stored::Versioned(cluster, version) => Header { cluster: Some(cluster), version },
        }
    }
}

impl From<Header> for Stored {
    fn from(Header { cluster, version }: Header) -> Self {
        match cluster {
            None => Stored::Empty,
            Some(cluster) if version == Version::FIRST => Stored::First(cluster),
            Some(cluster) => Stored::Versioned(cluster, version),
        }
    }
}
