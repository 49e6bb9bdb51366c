//! A seed's report on how full the view and the catalog are.

use serde::{Deserialize, Serialize};

/// The use of the limits that all members share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    /// Whether an operator has enabled large views.
    pub has_large_views: bool,
    /// One item for each limit.
    pub resources: Vec<ResourceUse>,
    /// The number of this seed's sessions with members that get each withdrawal of an instance at once.
    pub service_readers: u64,
}

/// The use of one limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceUse {
    /// The name in metrics and other output, such as `view_bytes`.
    pub name: String,
    /// The amount in use.
    pub used: u64,
    /// The amount beyond which the seeds reject requests.
    pub limit: u64,
}
