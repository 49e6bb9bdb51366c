//! The datacenter and the limits of the port.

use coterie_common::base::limits::CONSUL_CONNECTIONS_MAX;
use coterie_common::net::platform::descriptor_limit;

/// The lowest open file limit at which the port holds 1,000 blocking queries.
const DESCRIPTORS_ADVISED: u64 = 2_300;

/// The settings of the port.
#[derive(Clone, Debug)]
pub(crate) struct ConsulSettings {
    pub(super) datacenter: String,
    pub(super) connections_max: usize,
}

impl ConsulSettings {
    pub(super) fn new(datacenter: &str) -> Result<Self, String> {
        let descriptors = descriptor_limit().unwrap_or(u64::MAX);
        // The other half is for the cluster's connections, whose loss would get this node removed.
        let connections_max =
            CONSUL_CONNECTIONS_MAX.min(usize::try_from(descriptors / 2).unwrap_or(usize::MAX));
        let settings = ConsulSettings { datacenter: datacenter.to_owned(), connections_max };
        if descriptors < DESCRIPTORS_ADVISED {
            tracing::warn!(
                "the open file limit is {descriptors}, so --consul holds only {} blocking queries; raise the limit to \
                 at least {DESCRIPTORS_ADVISED} (ulimit -n)",
                settings.blocking_queries_max()
            );
        }
        Ok(settings)
    }

    /// Returns the maximum number of blocking queries. An eighth of the connections stays available for other requests.
    pub(super) fn blocking_queries_max(&self) -> usize {
        self.connections_max - self.connections_max / 8
    }
}
